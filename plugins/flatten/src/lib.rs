//! The plugin `flatten`: moves the fields of nested JSON objects to the top level. `README.md` is its reference.

use millrace::describe::{Description, Help, Layout, Property};
use millrace::{Change, Record};
use toolkit::types::Field;
use toolkit::{
    Fallbacks, Kind, Retyping, Scanner, Table, ValueError, check_growth, check_names, push_name, push_string,
};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    /// The delimiter with the escapes of JSON.
    delimiter: Vec<u8>,
    plain_delimiter: String,
    retyping: Retyping,
    fallbacks: Fallbacks,
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["delimiter", "invalid", "tombstones"])?;
        let mut quoted = Vec::new();
        let plain_delimiter = table.take("delimiter").as_ref().map_or(Ok("."), |setting| setting.text())?.to_owned();
        push_string(&mut quoted, &plain_delimiter);
        Ok(Self {
            delimiter: quoted[1..quoted.len() - 1].to_vec(),
            plain_delimiter,
            retyping: Retyping::default(),
            fallbacks: Fallbacks::take(&mut table)?,
        })
    }
}

fn describe(config: &Config) -> Description {
    let layout = Layout::Flattened(config.plain_delimiter.clone());
    Description { layout, ..Description::new(&[Property::ReadsJson, Property::KeepsKeys, Property::Reshapes]) }
}

fn help() -> Help {
    let example = r#"config = { delimiter = "_" }"#;
    Help::new("Moves nested fields to the top level.", include_str!("../config.schema.json"), example)
}

#[millrace::transform(describe = config.fallbacks.described(describe(config)), help = help())]
fn flatten(record: &Record, config: &Config) -> Change {
    let change = config.fallbacks.with_object(record, &|scanner| {
        let mut out = Vec::with_capacity(scanner.text().len() + 64);
        out.push(b'{');
        write_fields(scanner, &config.delimiter, &mut Vec::new(), &mut out)?;
        out.push(b'}');
        let collision = "two fields would get the same name; choose a delimiter that no name contains";
        check_names(&out).map_err(|_| ValueError::Rejected(collision.to_owned()))?;
        Ok(Change::Value(out))
    });
    config.retyping.apply(record, change, &|types| {
        types.value = types.value.iter().flat_map(|field| flattened(field, &config.plain_delimiter)).collect();
    })
}

/// Returns the fields that one can become. Its names are joined up to the first array, and its path does not say which that is.
fn flattened<'a>(field: &'a Field, delimiter: &'a str) -> impl Iterator<Item = Field> + 'a {
    (1..=field.path.len()).map(move |joined| {
        let (outer, inner) = field.path.split_at(joined);
        Field { path: [&[outer.join(delimiter)], inner].concat(), ..field.clone() }
    })
}

/// Appends the fields of an object. `path` has the names that lead to the object, each followed by the delimiter.
fn write_fields(
    scanner: &mut Scanner,
    delimiter: &[u8],
    path: &mut Vec<u8>,
    out: &mut Vec<u8>,
) -> Result<(), ValueError> {
    let prefix = path.len();
    scanner.enter()?;
    while let Some(name) = scanner.next_field()? {
        path.truncate(prefix);
        path.extend_from_slice(name.written);
        if scanner.kind()? == Kind::Object && !scanner.is_at_unavailable() {
            path.extend_from_slice(delimiter);
            write_fields(scanner, delimiter, path, out)?;
        } else {
            push_name(out, path);
            out.extend_from_slice(scanner.value()?.text);
            check_growth(scanner.text(), out)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use toolkit::testing::{CONTENT, Tested};

    #[test]
    fn the_examples_of_the_readme_are_true() {
        Tested(flatten).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn awkward_values_become_flat() {
        Tested(flatten)
            .check_awkward("{}", |result| result == "unchanged" || result.contains(CONTENT) && !result.contains(":{"));
    }

    #[test]
    fn a_long_name_above_many_fields_is_rejected() {
        let value = format!(
            r#"{{"{}":{{{}}}}}"#,
            "a".repeat(100_000),
            Vec::from_iter((0..100_000).map(|at| format!(r#""{at}":0"#))).join(",")
        );
        assert!(Tested(flatten).run("{}", &value).starts_with("rejected: the value would grow"));
    }
}

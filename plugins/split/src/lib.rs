//! The plugin `split`: replaces a record by one for each element of a JSON array. `README.md` is its reference.

use millrace::describe::{Action, Description, Field, Help, Layout, Property, Relocation};
use millrace::{Change, NewRecord, Record};
use toolkit::{Fallbacks, Json, Kind, Path, Retyping, Scanner, Table, ValueError};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    field: Option<Path>,
    retyping: Retyping,
    fallbacks: Fallbacks,
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["field", "invalid", "tombstones"])?;
        let field = table.take("field").map(|field| field.path()).transpose()?;
        Ok(Self { field, retyping: Retyping::default(), fallbacks: Fallbacks::take(&mut table)? })
    }
}

fn describe(config: &Config) -> Description {
    let old = config.field.as_ref().map_or_else(Vec::new, |path| path.names.clone());
    Description {
        layout: Layout::Moved(vec![Relocation { old, new: Vec::new() }]),
        fields: config.field.iter().map(|path| Field::new(&path.names, Action::Reads)).collect(),
        ..Description::new(&[Property::ReadsJson, Property::KeepsKeys, Property::Reshapes])
    }
}

fn help() -> Help {
    let example = r#"config = { field = "FIELD" }"#;
    Help::new("Makes a record of each element of an array.", include_str!("../config.schema.json"), example)
}

#[millrace::transform(describe = config.fallbacks.described(describe(config)), help = help())]
fn split(record: &Record, config: &Config) -> Change {
    let change = config.fallbacks.with_value(record, &|value| {
        let whole = Json::parse(value)?;
        let array =
            config.field.as_ref().map_or(Ok(Some(whole)), |path| toolkit::find_available(path, whole, record))?;
        let array = array.filter(|array| array.kind == Kind::Array);
        let array = array.ok_or_else(|| ValueError::Invalid("there is no array to split".to_owned()))?;
        // A record takes many times the memory of a short element, so the list must not have spare capacity.
        let mut records = Vec::with_capacity(count_elements(array)?);
        let mut scanner = Scanner::new(array.text)?;
        scanner.enter()?;
        while scanner.next_element()? {
            records.push(NewRecord::new().value(Some(scanner.value()?.text.to_vec())));
        }
        Ok(Change::Records(records))
    });
    let array = config.field.as_ref().map_or(&[][..], |path| &path.names);
    config.retyping.apply(record, change, &|types| types.value = toolkit::types::below(&types.value, array))
}

fn count_elements(array: Json) -> Result<usize, ValueError> {
    let mut scanner = Scanner::new(array.text)?;
    let mut count = 0;
    scanner.enter()?;
    while scanner.next_element()? {
        scanner.skip()?;
        count += 1;
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use toolkit::testing::{Tested, objects};

    #[test]
    fn the_examples_of_the_readme_are_true() {
        Tested(split).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn awkward_elements_are_copied_as_they_were_written() {
        Tested(split).check_invalid("{}");
        for (name, value) in objects() {
            let value = String::from_utf8(value).unwrap();
            let result = Tested(split).run("{}", &format!("[{value},1]"));
            if name.starts_with("deep") {
                // They have the greatest depth without the array around them.
                assert!(result.starts_with("rejected"), "{name}");
            } else {
                assert!(result == format!("{} + 1", value.trim()), "{name}");
            }
        }
    }

    #[test]
    fn each_element_of_a_long_array_becomes_a_record() {
        let result = Tested(split).run("{}", &format!("[{}0]", "0,".repeat(50_000)));
        assert_eq!(result.split(" + ").count(), 50_001);
    }
}

//! The plugin `cast-fields`: converts fields of JSON objects to other types. `README.md` is its reference.

use millrace::describe::{Action, Description, Help, Property, WantedTypes};
use millrace::{Change, Record};
use toolkit::types::{self, AMBIGUOUS, Type};
use toolkit::{Fallbacks, Json, Kind, Paths, Retyping, Table, push_string, time};

/// Appends a value as one of another type.
type Cast = fn(Json, &mut Vec<u8>) -> Result<(), &'static str>;

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    fields: Paths,
    /// For each field, its new type and the conversion to that.
    casts: Vec<(Type, Cast)>,
    retyping: Retyping,
    fallbacks: Fallbacks,
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["fields", "invalid", "tombstones"])?;
        let types: [(_, (_, Cast)); 4] = [
            ("string", (Type::String, string)),
            ("integer", (Type::Integer, |value, out| unless_blank(integer, value, out))),
            ("float", (Type::Float, |value, out| unless_blank(float, value, out))),
            ("boolean", (Type::Boolean, |value, out| unless_blank(boolean, value, out))),
        ];
        let (paths, settings) = table.require("fields")?.by_path()?;
        let casts = settings.iter().map(|setting| setting.one_of(&types)).collect::<Result<_, _>>()?;
        Ok(Self {
            fields: Paths::disjoint(paths)?,
            casts,
            retyping: Retyping::default(),
            fallbacks: Fallbacks::take(&mut table)?,
        })
    }
}

fn describe(config: &Config) -> Description {
    let value = config.fields.list.iter().map(|path| path.names.clone()).collect();
    Description {
        fields: config.fields.described(&Action::Converts),
        types: Some(WantedTypes { value, ..WantedTypes::default() }),
        ..Description::in_place(&[Property::ReadsJson, Property::KeepsKeys])
    }
}

fn help() -> Help {
    let example = r#"config = { fields = { FIELD = "string" } }"#;
    Help::new("Converts fields to other types.", include_str!("../config.schema.json"), example)
}

#[millrace::transform(describe = config.fallbacks.described(describe(config)), help = help())]
fn cast(record: &Record, config: &Config) -> Change {
    let types = toolkit::types_of(record);
    let change = config.fallbacks.with_object(record, &|scanner| {
        let replaced = config.fields.replace(scanner, &|at, value, out| {
            let (path, target) = (&config.fields.list[at].names, config.casts[at]);
            match types.as_ref().map_or(Ok(None), |types| types.meaning(path, value)) {
                Ok(Some(of)) => cast_logical(of, target, value, out),
                Err(_) if target.0 == Type::String => Err(AMBIGUOUS),
                _ => target.1(value, out),
            }
        });
        replaced.map(Change::Value)
    });
    config.retyping.apply(record, change, &|types| {
        let all = config.fields.list.iter().zip(&config.casts);
        all.for_each(|(path, (of, _))| types::retype(&mut types.value, &path.names, *of));
    })
}

/// Casts a decimal as its number. A date or a time becomes a text of ISO 8601, or else its number of days or units.
fn cast_logical(of: Type, (to, cast): (Type, Cast), value: Json, out: &mut Vec<u8>) -> Result<(), &'static str> {
    let as_number = |text: &[u8], out: &mut Vec<u8>| cast(Json { kind: Kind::Number, text }, out);
    let time = || time::read(of, value).ok_or("is no complete date or time");
    match (value.kind, to) {
        (Kind::String, Type::String) => cast(value, out),
        _ if of == Type::Decimal => as_number(&value.content_bytes(), out),
        (_, Type::String) => {
            push_string(out, &time::text(of, time()?).ok_or("is not in the years 1 to 9999")?);
            Ok(())
        }
        (Kind::Number, _) => cast(value, out),
        _ => {
            let unit = if of.is_date() { time::DAY } else { time::MILLISECOND };
            as_number(time()?.div_euclid(unit).to_string().as_bytes(), out)
        }
    }
}

/// CSV has no null, and writes an empty cell for it.
fn unless_blank(cast: Cast, value: Json, out: &mut Vec<u8>) -> Result<(), &'static str> {
    if value.kind == Kind::String && value.content().trim().is_empty() {
        out.extend_from_slice(b"null");
        return Ok(());
    }
    cast(value, out)
}

fn string(value: Json, out: &mut Vec<u8>) -> Result<(), &'static str> {
    match value.kind {
        Kind::String => out.extend_from_slice(value.text),
        _ => push_string(out, &value.content()),
    }
    Ok(())
}

fn integer(value: Json, out: &mut Vec<u8>) -> Result<(), &'static str> {
    let (number, text) = (number(value)?, value.content());
    let is_decimal = matches!(value.kind, Kind::String | Kind::Number) && !text.contains(['e', 'E']);
    // A double has only 53 bits, so the digits are used where possible.
    let digits = text.trim().split('.').next().filter(|_| is_decimal).and_then(|digits| digits.parse::<i64>().ok());
    let integer = digits.or((number.abs() < (1_u64 << 53) as f64).then_some(number as i64));
    out.extend_from_slice(integer.ok_or("is too large for an integer")?.to_string().as_bytes());
    Ok(())
}

fn float(value: Json, out: &mut Vec<u8>) -> Result<(), &'static str> {
    out.extend_from_slice(format!("{:?}", number(value)?).as_bytes());
    Ok(())
}

fn boolean(value: Json, out: &mut Vec<u8>) -> Result<(), &'static str> {
    let is_true = match value.content().trim() {
        _ if value.kind == Kind::Number => number(value)? != 0.0,
        text if text.eq_ignore_ascii_case("true") => true,
        text if text.eq_ignore_ascii_case("false") => false,
        _ => return Err("is neither true nor false"),
    };
    out.extend_from_slice(if is_true { b"true" } else { b"false" });
    Ok(())
}

fn number(value: Json) -> Result<f64, &'static str> {
    match value.kind {
        Kind::True => Ok(1.0),
        Kind::False => Ok(0.0),
        _ => {
            let text = value.content();
            text.trim().parse().ok().filter(|number: &f64| number.is_finite()).ok_or_else(|| no_number(text.trim()))
        }
    }
}

/// Returns the reason why a text is no number.
fn no_number(text: &str) -> &'static str {
    let digits = text.replace(|next: char| next == ',' || next.is_whitespace(), "");
    match digits.parse::<f64>().is_ok_and(f64::is_finite) {
        true => "has a comma or a space between its digits, which is ambiguous; write it like 1234.5",
        false => "is not a finite number",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use toolkit::testing::{CONTENT, Tested};

    #[test]
    fn the_examples_of_the_readme_are_true() {
        Tested(cast).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn a_logical_type_is_cast_by_its_meaning() {
        for (of, json, to, expected) in [
            ("date", "19000", "string", r#""2022-01-08""#),
            ("timestamp-micros", "1000001", "string", r#""1970-01-01T00:00:01.000001Z""#),
            ("timestamp-text", r#""1970-01-01T00:00:01Z""#, "integer", "1000"),
            ("date-message", r#"{"year":2022,"month":1,"day":8}"#, "integer", "19000"),
            ("decimal", r#""0.00""#, "boolean", "false"),
            ("decimal", r#""-12.90""#, "integer", "-12"),
        ] {
            let types = format!(r#"{{"value":[{{"path":["a"],"type":"{of}"}}]}}"#);
            let result = Tested(cast).run_typed(
                &format!("{{ fields = {{ a = '{to}' }} }}"),
                &types,
                &format!(r#"{{"a":{json}}}"#),
            );
            assert_eq!(result, format!(r#"{{"a":{expected}}}"#), "{of} to {to}");
        }
    }

    #[test]
    fn the_field_is_cast_in_awkward_values() {
        Tested(cast).check_awkward(r#"{ fields = { a = "integer" } }"#, |result| {
            result.contains(CONTENT) && !result.contains(&format!("\"{CONTENT}"))
        });
    }
}

//! The plugin `cast-fields`: converts fields of JSON objects to other types. `README.md` is its reference.

use millrace::{Change, Record};
use toolkit::{Fallbacks, Json, Kind, Paths, Table, push_string};

/// Appends a value as one of another type.
type Cast = fn(Json, &mut Vec<u8>) -> Result<(), &'static str>;

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    fields: Paths,
    casts: Vec<Cast>,
    fallbacks: Fallbacks,
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["fields", "invalid", "tombstones"])?;
        let types: [(_, Cast); 4] = [
            ("string", string),
            ("integer", |value, out| unless_blank(integer, value, out)),
            ("float", |value, out| unless_blank(float, value, out)),
            ("boolean", |value, out| unless_blank(boolean, value, out)),
        ];
        let (paths, settings) = table.require("fields")?.by_path()?;
        let casts = settings.iter().map(|setting| setting.one_of(&types)).collect::<Result<_, _>>()?;
        Ok(Self { fields: Paths::disjoint(paths)?, casts, fallbacks: Fallbacks::take(&mut table)? })
    }
}

#[millrace::transform]
fn cast(record: &Record, config: &Config) -> Change {
    config.fallbacks.with_object(record, &|scanner| {
        config.fields.replace(scanner, &|at, value, out| config.casts[at](value, out)).map(Change::Value)
    })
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
    fn the_field_is_cast_in_awkward_values() {
        Tested(cast).check_awkward(r#"{ fields = { a = "integer" } }"#, |result| {
            result.contains(CONTENT) && !result.contains(&format!("\"{CONTENT}"))
        });
    }
}

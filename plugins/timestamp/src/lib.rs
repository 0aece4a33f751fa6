//! The plugin `timestamp`: converts times in fields, and copies them from or to the timestamp of the record. `README.md` is its reference.

mod format;

use format::{Format, MILLISECOND, SECOND};
use millrace::{Change, NewRecord, Record};
use toolkit::{Fallbacks, Path, Paths, Setting, Table, add_fields};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    conversion: Conversion,
    /// The offset from UTC of the times that have none.
    zone: Option<i128>,
    fallbacks: Fallbacks,
}

#[expect(clippy::large_enum_variant, reason = "there is only one")]
enum Conversion {
    InPlace { field: Paths, from: Format, to: Format },
    ToRecord { field: Path, from: Format },
    FromRecord { field: Path, to: Format },
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["field", "from", "to", "zone", "invalid", "tombstones"])?;
        let formats = [
            ("record", None),
            ("rfc3339", Some(Format::Rfc3339)),
            ("date", Some(Format::Date)),
            ("unix-s", Some(Format::Unix(SECOND))),
            ("unix-ms", Some(Format::Unix(MILLISECOND))),
            ("unix-us", Some(Format::Unix(1000))),
            ("unix-ns", Some(Format::Unix(1))),
        ];
        let field = table.require("field")?.path()?;
        let conversion = match (table.require("from")?.one_of(&formats)?, table.require("to")?.one_of(&formats)?) {
            // From RFC 3339 to itself, the time zone changes.
            (Some(from), Some(to)) if from != to || to == Format::Rfc3339 => {
                Conversion::InPlace { field: Paths::new(vec![field])?, from, to }
            }
            (Some(from), None) => Conversion::ToRecord { field, from },
            (None, Some(to)) if field.names.len() == 1 => Conversion::FromRecord { field, to },
            (None, Some(_)) => return Err("`field`: a new field must be at the top level".to_owned()),
            _ => return Err("`from` and `to` are the same".to_owned()),
        };
        let offset = |zone: Setting| {
            format::offset(zone.text()?).ok_or_else(|| zone.error("expected Z, or an offset such as +01:00"))
        };
        let zone = table.take("zone").map(offset).transpose()?;
        Ok(Self { conversion, zone, fallbacks: Fallbacks::take(&mut table)? })
    }
}

#[millrace::transform]
fn convert(record: &Record, config: &Config) -> Change {
    config.fallbacks.with_object(record, &|scanner| match &config.conversion {
        Conversion::InPlace { field, from, to } => {
            let converted = field.replace(scanner, &|_, value, out| {
                let text = value.content();
                if from.is_infinite(&text) && to.is_infinite(&text) {
                    out.extend_from_slice(value.text);
                    return Ok(());
                }
                to.write(from.read(&text, config.zone)?, out)
            });
            converted.map(Change::Value)
        }
        Conversion::ToRecord { field, from } => {
            match from.read(&field.require(scanner.value()?)?.content(), config.zone) {
                Ok(..0) => Err(field.rejects("is before 1970, which the timestamp of a record cannot be")),
                Ok(time) => Ok(Change::Record(NewRecord::new().timestamp((time / MILLISECOND) as i64))),
                Err(reason) => Err(field.rejects(reason)),
            }
        }
        Conversion::FromRecord { field, to } => {
            let mut time = Vec::new();
            match record.timestamp() {
                -1 => time.extend_from_slice(b"null"),
                ms => to.write(i128::from(ms) * MILLISECOND, &mut time).map_err(|reason| field.rejects(reason))?,
            }
            add_fields(scanner, &[(field.name(), &time)]).map(Change::Value)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use toolkit::testing::{CONTENT, Tested};

    #[test]
    fn the_examples_of_the_readme_are_true() {
        Tested(convert).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn times_are_converted_and_added_in_awkward_values() {
        for config in
            [r#"{ field = "a", from = "unix-s", to = "date" }"#, r#"{ field = "a", from = "record", to = "date" }"#]
        {
            Tested(convert).check_awkward(config, |result| result.contains("\"20") && !result.contains(CONTENT));
        }
    }
}

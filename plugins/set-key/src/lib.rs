//! The plugin `set-key`: makes the key of a record from fields of its value. `README.md` is its reference.

use millrace::{Change, NewRecord, Record};
use toolkit::{Fallbacks, Json, Kind, Path, Table, ValueError, push_plain_name, push_string};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    key: Key,
    fallbacks: Fallbacks,
}

enum Key {
    /// The content of one field.
    Field(Path),
    /// An object with these fields.
    Object(Vec<Path>),
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["field", "fields", "invalid", "tombstones"])?;
        let key = match (table.take("field"), table.take("fields")) {
            (Some(field), None) => Key::Field(field.path()?),
            (None, Some(fields)) => Key::Object(fields.paths()?.list),
            _ => return Err("give either `field` or `fields`".to_owned()),
        };
        Ok(Self { key, fallbacks: Fallbacks::take(&mut table)? })
    }
}

#[millrace::transform]
fn set_key(record: &Record, config: &Config) -> Change {
    let with_key = |key| Change::Record(NewRecord::new().key(Some(key)));
    let change = config.fallbacks.with_object(record, &|scanner| config.key.of(scanner.value()?).map(with_key));
    let (Change::Keep, Some(old), None) = (&change, record.key(), record.value()) else { return change };
    // The keys of change events are objects with the columns of the primary key.
    Json::parse(old).and_then(|old| config.key.of(old)).map_or(Change::Keep, with_key)
}

impl Key {
    fn of(&self, object: Json) -> Result<Vec<u8>, ValueError> {
        let paths = match self {
            Self::Field(path) => return Ok(path.require(object)?.content_bytes().into_owned()),
            Self::Object(paths) => paths,
        };
        let mut key = vec![b'{'];
        for path in paths {
            push_plain_name(&mut key, &path.names.join("."));
            match path.require(object)? {
                // Equal texts must give equal keys, whichever escapes the producer chose.
                value if value.kind == Kind::String => push_string(&mut key, &value.content()),
                value => key.extend_from_slice(value.text),
            }
        }
        key.push(b'}');
        Ok(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use toolkit::testing::{CONTENT, Tested};

    #[test]
    fn the_examples_of_the_readme_are_true() {
        Tested(set_key).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn the_field_is_found_in_awkward_values() {
        Tested(set_key).check_awkward(r#"{ field = "a" }"#, |result| result == format!("key: {CONTENT}"));
    }
}

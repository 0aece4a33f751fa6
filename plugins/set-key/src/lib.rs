//! The plugin `set-key`: makes the key of a record from fields of its value. `README.md` is its reference.

use millrace::describe::{self, Action, Description, Help, Property};
use millrace::{Change, NewRecord, Record};
use toolkit::types::{Field, below, within};
use toolkit::{Fallbacks, Json, Kind, Path, Retyping, Table, ValueError, push_plain_name, push_string};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    key: Key,
    /// Whether the operator has said what becomes of tombstones.
    names_tombstones: bool,
    retyping: Retyping,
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
        let names_tombstones = table.has("tombstones");
        Ok(Self { key, names_tombstones, retyping: Retyping::default(), fallbacks: Fallbacks::take(&mut table)? })
    }
}

fn describe(config: &Config) -> Description {
    let copied = match &config.key {
        Key::Field(path) => std::slice::from_ref(path),
        Key::Object(paths) => paths,
    };
    let warning = "a tombstone has no fields for its new key, so it keeps the old one unless that is an object with these \
                   fields; set `tombstones` to \"keep\" or \"drop\"";
    Description {
        fields: copied.iter().map(|path| describe::Field::new(&path.names, Action::CopiesToKey)).collect(),
        table_warning: (!config.names_tombstones).then(|| warning.to_owned()),
        ..Description::in_place(&[Property::ReadsJson, Property::ReplacesKeys, Property::KeepsValues])
    }
}

fn help() -> Help {
    let example = r#"config = { field = "FIELD" }"#;
    Help::new("Makes the key from a field.", include_str!("../config.schema.json"), example)
}

#[millrace::transform(describe = config.fallbacks.described(describe(config)), help = help())]
fn set_key(record: &Record, config: &Config) -> Change {
    let with_key = |key| Change::Record(NewRecord::new().key(Some(key)));
    let change = config.fallbacks.with_object(record, &|scanner| config.key.of(scanner.value()?, record).map(with_key));
    let (Change::Keep, Some(old), None) = (&change, record.key(), record.value()) else {
        return config.retyping.apply(record, change, &|types| types.key = config.key.types(&types.value));
    };
    // The keys of change events are objects with the columns of the primary key.
    Json::parse(old).and_then(|old| config.key.of(old, record)).map_or(Change::Keep, with_key)
}

impl Key {
    fn types(&self, value: &[Field]) -> Vec<Field> {
        match self {
            Self::Field(path) => below(value, &path.names),
            Self::Object(paths) => {
                paths.iter().flat_map(|it| within(&it.names.join("."), &below(value, &it.names))).collect()
            }
        }
    }

    fn of(&self, object: Json, record: &Record) -> Result<Vec<u8>, ValueError> {
        let paths = match self {
            Self::Field(path) => return Ok(toolkit::require(path, object, record)?.content_bytes().into_owned()),
            Self::Object(paths) => paths,
        };
        let mut key = vec![b'{'];
        for path in paths {
            push_plain_name(&mut key, &path.names.join("."));
            match toolkit::require(path, object, record)? {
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

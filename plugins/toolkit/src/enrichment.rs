//! The implementation of `enrich` and `enrich-as-of`. Each of them supplies only its look-up.
//!
//! They are two components, because the broker decides by the imports of a component whether its table must have a `history`.

use crate::{Fallbacks, Json, Kind, Path, Scanner, Table, ValueError, add_fields, find_available, object_key};
use millrace::describe::{Action, Description, Field, Property};
use millrace::{Change, Record};

/// Returns the row of a key if the table has one, or the reason for which the record is rejected.
pub type LookUp<'a> = dyn Fn(&[u8]) -> Result<Option<Vec<u8>>, String> + 'a;

/// The config of both plugins.
#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
pub struct Config {
    /// The field with the key, if it is not that of the record.
    field: Option<Path>,
    /// The name of the only field in the keys of the table, if they are JSON objects.
    key_field: Option<String>,
    into: String,
    /// The answer for records whose key is not in the table.
    missing: Change,
    fallbacks: Fallbacks,
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["field", "key-field", "into", "missing", "invalid", "tombstones"])?;
        let reject = Change::Reject("the table does not have the key".to_owned());
        let answers = [("keep", &Change::Keep), ("drop", &Change::Drop), ("reject", &reject)];
        let field = table.take("field").map(|field| field.path()).transpose()?;
        let key_field = match table.take("key-field") {
            Some(name) if field.is_none() => return Err(name.error("it needs `field`")),
            Some(name) => Some(name.text()?.to_owned()),
            None => None,
        };
        Ok(Self {
            field,
            key_field,
            into: table.require("into")?.text()?.to_owned(),
            missing: table.take("missing").map_or(Ok(&reject), |missing| missing.one_of(&answers))?.clone(),
            fallbacks: Fallbacks::take(&mut table)?,
        })
    }
}

/// Returns the description of both plugins.
pub fn describe(config: &Config) -> Description {
    // The row of a table mostly has its key, too.
    let key = config.field.iter().map(|path| Field::new(&path.names, Action::Copies));
    let description = Description::in_place(&[Property::ReadsJson, Property::KeepsKeys, Property::Reshapes])
        .with_fields(key)
        .with_fields([Field::new([&config.into], Action::Adds)]);
    config.fallbacks.described(description)
}

/// Adds the row that `look_up` finds to a record.
pub fn add(record: &Record, config: &Config, look_up: &LookUp<'_>) -> Change {
    config.fallbacks.with_object(record, &|scanner| {
        let object = scanner.value()?;
        let found = match &config.field {
            Some(path) => {
                let key = find_available(path, object, record)?.filter(|key| key.kind != Kind::Null);
                key.map(|key| match &config.key_field {
                    Some(name) => look_up(object_key(name, key).as_slice()),
                    None => look_up(key.content().as_bytes()),
                })
            }
            None => record.key().map(look_up),
        };
        let found = found.transpose().map_err(ValueError::Rejected)?.flatten();
        let Some(found) = found else { return Ok(config.missing.clone()) };
        let found = Json::parse(&found).map_err(|error| {
            ValueError::Rejected(match error {
                ValueError::Invalid(_) => "the value in the table is not JSON".to_owned(),
                ValueError::Rejected(reason) => format!("the value in the table is {reason}"),
            })
        })?;
        Ok(Change::Value(add_fields(&mut Scanner::new(object.text)?, &[(&config.into, found.text)])?))
    })
}

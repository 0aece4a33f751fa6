//! The plugin `enrich`: adds the value that a key has in a compacted topic to a record. `README.md` is its reference.

use millrace::{Change, Record};
use toolkit::effects::{self, Effects};
use toolkit::{Fallbacks, Json, Kind, Path, Scanner, Table, ValueError, add_fields, object_key};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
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
        // The row of a table mostly has its key, too.
        effects::declare(&Effects::copying(&field));
        Ok(Self {
            field,
            key_field,
            into: table.require("into")?.text()?.to_owned(),
            missing: table.take("missing").map_or(Ok(&reject), |missing| missing.one_of(&answers))?.clone(),
            fallbacks: Fallbacks::take(&mut table)?,
        })
    }
}

#[millrace::transform]
fn enrich(record: &Record, config: &Config) -> Change {
    config.fallbacks.with_object(record, &|scanner| {
        let object = scanner.value()?;
        let found = match &config.field {
            Some(path) => {
                let key = path.find_available(object)?.filter(|key| key.kind != Kind::Null);
                key.and_then(|key| match &config.key_field {
                    Some(name) => millrace::look_up(object_key(name, key).as_slice()),
                    None => millrace::look_up(key.content().as_bytes()),
                })
            }
            None => record.key().and_then(millrace::look_up),
        };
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

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::testing::set_table;
    use toolkit::testing::{CONTENT, Tested};

    #[test]
    fn the_examples_of_the_readme_are_true() {
        set_table(&[
            ("7", r#"{"name":"Ada"}"#),
            ("k", "true"),
            ("8", "Bob"),
            (r#"{"no":9}"#, "1"),
            (r#"{"no":"a"}"#, "2"),
        ]);
        Tested(enrich).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn the_field_is_found_in_awkward_values() {
        set_table(&[(CONTENT, "1")]);
        Tested(enrich).check_awkward(r#"{ field = "a", into = "found" }"#, |result| result.ends_with(r#""found":1}"#));
    }
}

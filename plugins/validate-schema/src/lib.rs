//! The plugin `validate-schema`: rejects records whose value does not match a schema of Avro, Protobuf or JSON Schema.
//! `README.md` is its reference. The tests that need the broker's codecs are in `tests/plugins/codecs.rs`.

#[path = "../../validate-json/src/reason.rs"]
mod reason;
mod references;

use millrace::describe::{Description, Help, Property};
use millrace::{Change, Codec, Record, serde_json};
use references::References;
use std::collections::BTreeMap;
use toolkit::{Fallbacks, Table, ValueError, is_kept, parse_tree, schemas};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    schemas: Schemas,
    fallbacks: Fallbacks,
}

enum Schemas {
    One(Schema),
    /// Values begin with the id of their schema, as in Confluent's wire format.
    ById(BTreeMap<u32, Schema>),
}

enum Schema {
    /// Avro or Protobuf.
    Binary(Codec),
    /// It has the rules of `validate-json`. The broker's JSON Schema has those of Confluent's registry, which differ.
    Json(jsonschema::Validator),
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["avro", "protobuf", "message", "json", "references", "schemas", "invalid", "tombstones"])?;
        let fallbacks = Fallbacks::take(&mut table)?;
        let Some(setting) = table.take("schemas") else {
            return Ok(Self { schemas: Schemas::One(Schema::read(table)?), fallbacks });
        };
        table.allow(&["schemas", "invalid", "tombstones"])?;
        let mut by_id = BTreeMap::new();
        for (id, mut schema) in schemas::tables(&setting, &["avro", "protobuf", "message", "json", "references"])? {
            schema.set("id", id.into());
            by_id.insert(id, Schema::read(schema)?);
        }
        Ok(Self { schemas: Schemas::ById(by_id), fallbacks })
    }
}

impl Schema {
    fn read(mut table: Table) -> Result<Self, String> {
        let is_binary = ["avro", "protobuf", "message"].iter().any(|key| table.has(key));
        match table.take("json") {
            None if is_binary => table.into_codec().map(Self::Binary),
            Some(json) if !is_binary => {
                let schema = serde_json::from_str(json.text()?).map_err(|error| json.error(&error.to_string()))?;
                let options = jsonschema::options().should_validate_formats(false);
                let validator = options.with_retriever(References::take(&mut table)?).build(&schema);
                validator.map(Self::Json).map_err(|error| json.error(&reason::mistake(&error)))
            }
            _ => Err("a schema has one of `avro`, `json`, and `protobuf` with an optional `message`".to_owned()),
        }
    }

    /// `payload` is the value without the id of its schema.
    fn check(&self, value: &[u8], payload: &[u8]) -> Result<(), ValueError> {
        let checked = match self {
            Self::Binary(codec) => codec.validate(value).map_err(|error| format!("invalid value: {error}")),
            Self::Json(schema) => {
                let json = parse_tree(payload)?;
                schema.validate(&json).map_err(|error| reason::violation(&error, &json))
            }
        };
        checked.map_err(ValueError::Invalid)
    }
}

impl Schemas {
    fn check(&self, value: &[u8]) -> Result<(), ValueError> {
        match (self, schemas::split_id(value)) {
            (Self::One(schema), _) => schema.check(value, value),
            (Self::ById(by_id), Some((id, payload))) => {
                let unknown = || ValueError::Invalid(format!("the topic does not accept the schema {id}"));
                by_id.get(&id).ok_or_else(unknown)?.check(value, payload)
            }
            _ => Err(ValueError::Invalid("the value does not begin with a zero and the id of a schema".to_owned())),
        }
    }
}

fn help() -> Help {
    let summary = "Rejects records that do not match a schema of Avro, Protobuf or JSON Schema.";
    Help::new(summary, include_str!("../config.schema.json"), r#"config = { avro = '"string"' }"#)
}

#[millrace::filter(describe = config.fallbacks.described(Description::new(&[Property::ReadsFrames])), help = help())]
fn keep(record: &Record, config: &Config) -> Result<bool, String> {
    is_kept(validate(record, config))
}

fn validate(record: &Record, config: &Config) -> Change {
    config.fallbacks.with_value(record, &|value| config.schemas.check(value).map(|()| Change::Keep))
}

#[cfg(test)]
mod tests {
    use super::*;
    use toolkit::testing::Tested;

    #[test]
    fn awkward_values_that_are_not_json_match_no_json_schema() {
        Tested(validate).check_invalid("{ json = 'true' }");
    }
}

//! The plugin `validate-schema`: rejects records whose value does not match a schema of Avro, Protobuf or JSON Schema. `README.md` is its
//! reference.

mod avro;
mod proto_file;
mod protobuf;
#[path = "../../../validate-json/src/reason.rs"]
mod reason;
mod references;

use avro_datum::Avro;
use millrace::describe::{Description, Property};
use millrace::{Change, Record, serde_json};
use references::References;
use std::collections::BTreeMap;
use toolkit::{Fallbacks, Table, ValueError, is_kept, parse_tree};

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
    Avro(Avro),
    Protobuf(protobuf::Protobuf),
    Json(jsonschema::Validator),
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        let schemas = if let Some(schemas) = table.take("schemas") {
            table.allow(&["schemas", "invalid", "tombstones"])?;
            let mut by_id = BTreeMap::new();
            for (id, schema) in schemas.entries()? {
                let id = id.parse().map_err(|_| schema.error("expected the number of the schema in its registry"))?;
                let mut schema = schema.table()?;
                schema.allow(&["avro", "protobuf", "message", "json", "references"])?;
                by_id.insert(id, Schema::take(&mut schema)?);
            }
            Schemas::ById(by_id)
        } else {
            table.allow(&["avro", "protobuf", "message", "json", "references", "schemas", "invalid", "tombstones"])?;
            match Schema::take(&mut table)? {
                Schema::Protobuf(protobuf::Protobuf { message: None, .. }) => {
                    return Err("`message`: \"*\" is only for `schemas`, whose values name their message".to_owned());
                }
                schema => Schemas::One(schema),
            }
        };
        Ok(Self { schemas, fallbacks: Fallbacks::take(&mut table)? })
    }
}

impl Schema {
    fn take(table: &mut Table) -> Result<Self, String> {
        let references = References::take(table)?;
        let (schema, setting) = match ["avro", "protobuf", "message", "json"].map(|key| table.take(key)) {
            [Some(avro), None, None, None] => (Avro::parse(avro.text()?, &references.0).map(Self::Avro), avro),
            [None, Some(file), message, None] => {
                let message = message.as_ref().map(|message| message.text()).transpose()?;
                (protobuf::Protobuf::parse(file.text()?, message, references).map(Self::Protobuf), file)
            }
            [None, None, None, Some(json)] => {
                let schema = serde_json::from_str(json.text()?).map_err(|error| json.error(&error.to_string()))?;
                let validator =
                    jsonschema::options().should_validate_formats(false).with_retriever(references).build(&schema);
                (validator.map(Self::Json).map_err(|error| reason::mistake(&error)), json)
            }
            _ => return Err("a schema has one of `avro`, `json`, and `protobuf` with an optional `message`".to_owned()),
        };
        schema.map_err(|reason| setting.error(&reason))
    }

    fn check(&self, value: &[u8], has_prefix: bool) -> Result<(), ValueError> {
        let checked = match self {
            Self::Avro(schema) => avro::check(schema, value, has_prefix),
            Self::Protobuf(schema) => schema.check(value, has_prefix),
            Self::Json(schema) => {
                let value = parse_tree(value)?;
                schema.validate(&value).map_err(|error| reason::violation(&error, &value))
            }
        };
        checked.map_err(ValueError::Invalid)
    }
}

impl Schemas {
    fn check(&self, value: &[u8]) -> Result<(), ValueError> {
        match (self, value.split_first_chunk::<5>()) {
            (Self::One(schema), _) => schema.check(value, false),
            (Self::ById(schemas), Some(([0, id @ ..], rest))) => {
                let id = u32::from_be_bytes(*id);
                let unknown = || ValueError::Invalid(format!("the topic does not accept the schema {id}"));
                schemas.get(&id).ok_or_else(unknown)?.check(rest, true)
            }
            _ => Err(ValueError::Invalid("the value does not begin with a zero and the id of a schema".to_owned())),
        }
    }
}

#[millrace::filter(describe = config.fallbacks.described(Description::new(&[Property::ReadsFrames])))]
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
    fn the_examples_of_the_readme_are_true() {
        Tested(validate).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn awkward_values_that_are_not_json_match_no_json_schema() {
        Tested(validate).check_invalid("{ json = 'true' }");
    }
}

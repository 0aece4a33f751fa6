//! The plugin `convert-schema`: converts between JSON and Avro or Protobuf in Confluent's wire format. `README.md` is its reference.

mod avro;
#[path = "../../validate-schema/src/proto_file.rs"]
mod proto_file;
mod protobuf;

use avro_datum::Avro;
use millrace::describe::{Description, Property};
use millrace::{Change, NewRecord, Record};
use protobuf::Protobuf;
use std::collections::BTreeMap;
use toolkit::{Setting, Table, ValueError, parse_tree};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    conversion: Conversion,
    is_of_key: bool,
}

enum Conversion {
    ToJson(BTreeMap<u32, Schema>),
    FromJson(u32, Schema),
}

enum Schema {
    Avro(Avro),
    Protobuf(Protobuf),
}

/// The names and texts of the schemas that a schema uses. Each comes after those that it uses itself.
type References = Vec<(String, String)>;

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["to", "part", "schemas", "id", "message"])?;
        let to_json = table.require("to")?.one_of(&[("json", true), ("schema", false)])?;
        let is_of_key = table.take("part").map_or(Ok(false), |it| it.one_of(&[("value", false), ("key", true)]))?;
        let mut schemas = BTreeMap::new();
        for (id, schema) in table.require("schemas")?.entries()? {
            let id = id.parse().map_err(|_| schema.error("expected the number of the schema in its registry"))?;
            schemas.insert(id, Schema::read(&schema)?);
        }
        let conversion = if to_json { Conversion::ToJson(schemas) } else { Conversion::writing(schemas, table)? };
        Ok(Self { conversion, is_of_key })
    }
}

impl Schema {
    /// Reads the table of a schema. It has the same keys as for `validate-schema`.
    fn read(setting: &Setting) -> Result<Self, String> {
        let mut table = setting.table()?;
        table.allow(&["avro", "protobuf", "message", "references"])?;
        let reference = |reference: &Setting| {
            let mut table = reference.table()?;
            table.allow(&["name", "text"])?;
            Ok::<_, String>((table.require("name")?.text()?.to_owned(), table.require("text")?.text()?.to_owned()))
        };
        let references = table.take("references").map_or(Ok(Vec::new()), |list| list.list())?;
        let references: References = references.iter().map(reference).collect::<Result<_, _>>()?;
        match ["avro", "protobuf", "message"].map(|key| table.take(key)) {
            [Some(text), None, None] => {
                Avro::parse(text.text()?, &references).map(Self::Avro).map_err(|reason| text.error(&reason))
            }
            [None, Some(text), message] => {
                let mut file = Protobuf::parse(text.text()?, references).map_err(|reason| text.error(&reason))?;
                message.map_or(Ok(()), |message| file.choose(&message))?;
                Ok(Self::Protobuf(file))
            }
            _ => Err(setting.error("a schema has `avro`, or `protobuf` with an optional `message`")),
        }
    }
}

impl Conversion {
    /// Chooses the schema and the message that are written.
    fn writing(mut schemas: BTreeMap<u32, Schema>, mut table: Table) -> Result<Self, String> {
        let wanted = table.take("id").map(|id| id.number()).transpose()?;
        let id = schemas.keys().copied().rfind(|id| wanted.is_none_or(|wanted| f64::from(*id) == wanted));
        let (id, mut schema) =
            id.and_then(|id| schemas.remove_entry(&id)).ok_or("`id`: `schemas` has no schema with this id")?;
        match (&mut schema, table.take("message")) {
            (Schema::Protobuf(file), Some(message)) => file.choose(&message)?,
            (Schema::Avro(_), Some(message)) => return Err(message.error("only a schema of Protobuf has messages")),
            (_, None) => {}
        }
        Ok(Self::FromJson(id, schema))
    }

    fn convert(&self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        match (self, bytes.split_first_chunk::<5>()) {
            (Self::ToJson(schemas), Some(([0, id @ ..], rest))) => {
                let id = u32::from_be_bytes(*id);
                match schemas.get(&id).ok_or_else(|| format!("the config has no schema with the id {id}"))? {
                    Schema::Avro(schema) => avro::decode(schema, rest),
                    Schema::Protobuf(file) => file.decode(rest),
                }
            }
            (Self::ToJson(_), _) => Err("it does not begin with a zero and the id of a schema".to_owned()),
            (Self::FromJson(id, schema), _) => {
                let json = parse_tree(bytes).map_err(|(ValueError::Invalid(why) | ValueError::Rejected(why))| why)?;
                let mut out = [&[0][..], &id.to_be_bytes()].concat();
                match schema {
                    Schema::Avro(schema) => avro::encode(schema, &json, &mut out)?,
                    Schema::Protobuf(file) => file.encode(&json, &mut out)?,
                }
                Ok(out)
            }
        }
    }
}

#[millrace::transform(describe = Description::new(&[Property::ReadsFrames]))]
fn convert(record: &Record, config: &Config) -> Change {
    let (part, bytes) = if config.is_of_key { ("key", record.key()) } else { ("value", record.value()) };
    match bytes.map(|bytes| config.conversion.convert(bytes)) {
        None => Change::Keep,
        Some(Ok(key)) if config.is_of_key => Change::Record(NewRecord::new().key(Some(key))),
        Some(Ok(value)) => Change::Value(value),
        Some(Err(reason)) => Change::Reject(format!("the {part} cannot be converted: {reason}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use toolkit::testing::Tested;

    #[test]
    fn the_examples_of_the_readme_are_true() {
        Tested(convert).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn raw_bytes_and_message_indexes_are_written_as_confluent_reads_them() {
        let written =
            |schema, json: &str| Conversion::FromJson(7, schema).convert(json.as_bytes()).unwrap().split_off(5);
        assert_eq!(written(Schema::Avro(Avro::parse("\"bytes\"", &[]).unwrap()), "\"YWI=\""), b"ab");
        let config = serde_json::json!({"to": "schema", "message": "A.B", "schemas": {"7": {
            "protobuf": "message A { map<int32, bool> m = 1; message B {} }",
        }}});
        let config: Config = serde_json::from_value(config).unwrap();
        assert_eq!(config.conversion.convert(b"{}").unwrap(), [0, 0, 0, 0, 7, 4, 0, 0]);
    }
}

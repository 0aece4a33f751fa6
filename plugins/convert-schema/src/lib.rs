//! The plugin `convert-schema`: converts between JSON and Avro or Protobuf in Confluent's wire format. `README.md` is its
//! reference. Its tests need the broker's codecs, and are in `tests/plugins/codecs.rs`.

use millrace::describe::{Description, Help, Property};
use millrace::{Change, Codec, NewRecord, Record};
use std::collections::BTreeMap;
use toolkit::{Table, schemas};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    conversion: Conversion,
    is_of_key: bool,
}

enum Conversion {
    ToJson(BTreeMap<u32, Codec>),
    FromJson(Codec),
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["to", "part", "schemas", "id", "message"])?;
        let to_json = table.require("to")?.one_of(&[("json", true), ("schema", false)])?;
        let is_of_key = table.take("part").map_or(Ok(false), |part| part.one_of(&[("value", false), ("key", true)]))?;
        let by_id = schemas::tables(&table.require("schemas")?, &["avro", "protobuf", "message", "references"])?;
        let conversion = if to_json { Conversion::reading(by_id)? } else { Conversion::writing(by_id, table)? };
        Ok(Self { conversion, is_of_key })
    }
}

impl Conversion {
    fn reading(by_id: BTreeMap<u32, Table>) -> Result<Self, String> {
        let mut codecs = BTreeMap::new();
        for (id, mut schema) in by_id {
            // Each value names its own message.
            if schema.has("protobuf") {
                schema.set("message", "*".into());
            }
            schema.set("id", id.into());
            codecs.insert(id, schema.into_codec()?);
        }
        Ok(Self::ToJson(codecs))
    }

    /// Chooses the schema and the message that are written.
    fn writing(by_id: BTreeMap<u32, Table>, mut table: Table) -> Result<Self, String> {
        let wanted = table.take("id").map(|id| id.number()).transpose()?;
        let chosen = by_id.into_iter().rfind(|(id, _)| wanted.is_none_or(|wanted| f64::from(*id) == wanted));
        let (id, mut schema) = chosen.ok_or("`id`: `schemas` has no schema with this id")?;
        if let Some(message) = table.take("message") {
            schema.set("message", message.text()?.into());
        }
        schema.set("id", id.into());
        schema.into_codec().map(Self::FromJson)
    }

    fn convert(&self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let converted = match self {
            Self::ToJson(codecs) => {
                let (id, _) = schemas::split_id(bytes).ok_or("it does not begin with a zero and the id of a schema")?;
                let codec = codecs.get(&id).ok_or_else(|| format!("the config has no schema with the id {id}"))?;
                codec.decode(bytes)
            }
            Self::FromJson(codec) => codec.encode(bytes),
        };
        converted.map_err(|error| error.to_string())
    }
}

fn help() -> Help {
    let summary = "Converts between JSON and Avro or Protobuf in Confluent's wire format.";
    let example = r#"config = { to = "json", schemas.1.avro = '"string"' }"#;
    Help::new(summary, include_str!("../config.schema.json"), example)
}

#[millrace::transform(describe = Description::new(&[Property::ReadsFrames]), help = help())]
fn convert(record: &Record, config: &Config) -> Change {
    let part = if config.is_of_key { "key" } else { "value" };
    let bytes = if config.is_of_key { record.key() } else { record.value() };
    match bytes.map(|bytes| config.conversion.convert(bytes)) {
        None => Change::Keep,
        Some(Ok(key)) if config.is_of_key => Change::Record(NewRecord::new().key(Some(key))),
        Some(Ok(value)) => Change::Value(value),
        Some(Err(reason)) => Change::Reject(format!("the {part} cannot be converted: {reason}")),
    }
}

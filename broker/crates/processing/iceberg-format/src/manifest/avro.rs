//! Avro schemas with field ids.
//!
//! millrace-schema converts between Avro and JSON. It gets a schema with the same binary encoding as that of the file,
//! in which each field is named after its id, as in `f100`. Serde then finds the fields by id.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::{Value, json};

pub fn required(id: i32, name: &str, of: impl Into<Value>) -> Value {
    Value::from_iter([("name", name.into()), ("type", of.into()), ("field-id", id.into())])
}

pub fn optional(id: i32, name: &str, of: impl Into<Value>) -> Value {
    let of = Value::Array(vec!["null".into(), of.into()]);
    Value::from_iter([("name", name.into()), ("type", of), ("default", Value::Null), ("field-id", id.into())])
}

pub fn record(name: &str, fields: Vec<Value>) -> Value {
    Value::from_iter([("type", "record".into()), ("name", name.into()), ("fields", Value::Array(fields))])
}

pub fn list(element_id: i32, of: Value) -> Value {
    json!({"type": "array", "items": of, "element-id": element_id})
}

/// Returns a map from the ids of columns. The id of its value follows that of its key.
pub fn column_map(key_id: i32, of: &str) -> Value {
    let fields = vec![required(key_id, "key", "int"), required(key_id + 1, "value", of)];
    json!({"type": "array", "logicalType": "map", "items": record(&format!("k{key_id}_v{}", key_id + 1), fields)})
}

/// Returns the codec for an array of the records of a file, which is how a block is converted.
pub(crate) fn block_codec(mut schema: Value) -> Result<millrace_schema::Schema, String> {
    name_by_id(&mut schema, &mut 0);
    let text = format!(r#"{{"type":"array","items":{schema}}}"#);
    millrace_schema::Schema::parse(millrace_schema::Format::Avro, &text, &[]).map_err(|error| error.to_string())
}

/// Also removes logical types, and turns floats into their bytes, so that JSON changes no value.
fn name_by_id(schema: &mut Value, floats: &mut usize) {
    if let Some(name @ ("float" | "double")) = schema.get("type").unwrap_or(schema).as_str() {
        *floats += 1;
        *schema =
            json!({"type": "fixed", "name": format!("ieee754_{floats}"), "size": if name == "float" { 4 } else { 8 }});
    }
    match schema {
        Value::Array(branches) => branches.iter_mut().for_each(|it| name_by_id(it, floats)),
        Value::Object(members) => {
            members.remove("logicalType");
            if let Some(items) = members.get_mut("items") {
                name_by_id(items, floats);
            }
            let fields = members.get_mut("fields").and_then(Value::as_array_mut);
            for (position, field) in fields.into_iter().flatten().enumerate() {
                let id = field.get("field-id").and_then(Value::as_u64);
                let name = match id {
                    // The maps of statistics share one type.
                    Some(117 | 119 | 121 | 126 | 129 | 138) => "key".into(),
                    Some(118 | 120 | 122 | 127 | 130 | 139) => "value".into(),
                    Some(id) => format!("f{id}"),
                    None => format!("unknown{position}"),
                };
                let mut of = field.get_mut("type").map(Value::take).unwrap_or_default();
                name_by_id(&mut of, floats);
                *field = Value::from_iter([("name", name.into()), ("type", of)]);
            }
        }
        _ => {}
    }
}

/// Bytes, which are Base64 in JSON.
pub struct Binary(pub Vec<u8>);

impl Serialize for Binary {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Binary {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        STANDARD.decode(<&str>::deserialize(deserializer)?).map(Self).map_err(de::Error::custom)
    }
}

/// Lets Serde treat optional bytes as [`Binary`].
pub mod optional_binary {
    use super::{Binary, Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(bytes: &Option<Vec<u8>>, serializer: S) -> Result<S::Ok, S::Error> {
        bytes.clone().map(Binary).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<u8>>, D::Error> {
        Ok(Option::<Binary>::deserialize(deserializer)?.map(|it| it.0))
    }
}

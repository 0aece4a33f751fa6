//! The schemas of Debezium's keys and events, in the JSON of Kafka Connect. The broker translates and registers them.

use serde_json::{Value, json};

/// The parameter with the number of a field in Protobuf.
const NUMBER: &str = "io.confluent.connect.protobuf.Tag";

/// Returns a type of Kafka Connect with the name of its logical type, which may be empty.
pub fn logical(kind: &str, name: &str) -> Value {
    if name.is_empty() { json!({"type": kind}) } else { json!({"type": kind, "name": name, "version": 1}) }
}

/// Returns a type as a field of a struct. `number` is that for Protobuf.
pub fn field(mut schema: Value, name: &str, is_optional: bool, number: Option<usize>) -> Value {
    (schema["field"], schema["optional"]) = (name.into(), is_optional.into());
    if let Some(number) = number {
        schema["parameters"][NUMBER] = number.to_string().into();
    }
    schema
}

/// Returns a struct whose fields are numbered in order. The name of an optional one ends with `?`.
pub fn fixed<const N: usize>(name: &str, fields: [(&str, Value); N]) -> Value {
    let numbered = |((name, schema), number): ((&str, Value), usize)| {
        field(schema, name.trim_end_matches('?'), name.ends_with('?'), Some(number))
    };
    json!({"type": "struct", "name": name, "fields": Vec::from_iter(fields.into_iter().zip(1..).map(numbered))})
}

/// Returns the schema of the keys of a topic.
pub fn key(topic: &str, columns: Vec<Value>) -> String {
    json!({"type": "struct", "name": format!("{topic}.Key"), "fields": columns}).to_string()
}

/// Returns the schema of the events of a topic. `source` is the struct that differs between databases.
pub fn envelope(topic: &str, columns: Vec<Value>, source: Value) -> String {
    let row = json!({"type": "struct", "name": format!("{topic}.Value"), "fields": columns});
    let text = || logical("string", "");
    let long = || logical("int64", "");
    let block = fixed("event.block", [("id", text()), ("total_order", long()), ("data_collection_order", long())]);
    #[rustfmt::skip]
    let fields = [
        ("before?", row.clone()), ("after?", row), ("source", source), ("transaction?", block), ("op", text()),
        ("ts_ms?", long()), ("ts_us?", long()), ("ts_ns?", long()),
    ];
    fixed(&format!("{topic}.Envelope"), fields).to_string()
}

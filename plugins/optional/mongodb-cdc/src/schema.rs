//! The schemas of Debezium's keys and events for MongoDB. Documents are strings, so all collections have the same.

use change_events::schema::{fixed, logical};
use serde_json::{Value, json};

fn text() -> Value {
    logical("string", "")
}

fn long() -> Value {
    logical("int64", "")
}

fn document() -> Value {
    logical("string", "io.debezium.data.Json")
}

fn array(items: Value) -> Value {
    json!({"type": "array", "items": items})
}

pub fn key(topic: &str) -> String {
    fixed(&format!("{topic}.Key"), [("id", text())]).to_string()
}

#[rustfmt::skip]
pub fn envelope(topic: &str) -> String {
    let truncated = fixed("io.debezium.connector.mongodb.changestream.truncatedarray", [
        ("field", text()), ("size", logical("int32", "")),
    ]);
    let description = fixed("io.debezium.connector.mongodb.changestream.updatedescription", [
        ("removedFields?", array(text())), ("updatedFields?", document()), ("truncatedArrays?", array(truncated)),
    ]);
    let source = fixed("io.debezium.connector.mongo.Source", [
        ("version", text()), ("connector", text()), ("name", text()), ("ts_ms", long()),
        ("snapshot?", logical("string", "io.debezium.data.Enum")), ("db", text()), ("sequence?", text()),
        ("ts_us?", long()), ("ts_ns?", long()), ("collection", text()), ("ord", logical("int32", "")),
        ("lsid?", text()), ("txnNumber?", long()), ("wallTime?", long()),
    ]);
    let block = fixed("event.block", [("id", text()), ("total_order", long()), ("data_collection_order", long())]);
    let envelope = fixed(&format!("{topic}.Envelope"), [
        ("before?", document()), ("after?", document()), ("updateDescription?", description), ("source", source),
        ("op?", text()), ("ts_ms?", long()), ("transaction?", block),
    ]);
    envelope.to_string()
}

//! The schemas of Debezium's keys and events, in the JSON of Kafka Connect. The broker translates and registers them.

use crate::types::{ColumnType, ENUM, JSON, Scalar, Unit};
use serde_json::{Value, json};

/// The parameter with the number of a field in Protobuf.
const NUMBER: &str = "io.confluent.connect.protobuf.Tag";

fn logical(kind: &str, name: &str) -> Value {
    if name.is_empty() { json!({"type": kind}) } else { json!({"type": kind, "name": name, "version": 1}) }
}

fn field(mut schema: Value, name: &str, is_optional: bool, number: Option<usize>) -> Value {
    (schema["field"], schema["optional"]) = (name.into(), is_optional.into());
    if let Some(number) = number {
        schema["parameters"][NUMBER] = number.to_string().into();
    }
    schema
}

/// Returns a struct whose fields are numbered in order. The name of an optional one ends with `?`.
fn fixed<const N: usize>(name: &str, fields: [(&str, Value); N]) -> Value {
    let numbered = |((name, schema), number): ((&str, Value), usize)| {
        field(schema, name.trim_end_matches('?'), name.ends_with('?'), Some(number))
    };
    json!({"type": "struct", "name": name, "fields": Vec::from_iter(fields.into_iter().zip(1..).map(numbered))})
}

fn of_scalar(scalar: Scalar) -> Value {
    let plain = |kind| logical(kind, "");
    let time = |unit, name: &str, kind| match unit {
        Unit::Millis => logical(kind, &format!("io.debezium.time.{name}")),
        Unit::Micros => logical("int64", &format!("io.debezium.time.Micro{name}")),
        Unit::Connect => logical(kind, &format!("org.apache.kafka.connect.data.{name}")),
    };
    let mut schema = match scalar {
        Scalar::Boolean => plain("boolean"),
        Scalar::Integer(kind) | Scalar::Float(kind) => plain(kind),
        Scalar::Decimal(_) => logical("bytes", "org.apache.kafka.connect.data.Decimal"),
        Scalar::Bytes => plain("bytes"),
        Scalar::Bits(_) => logical("bytes", "io.debezium.data.Bits"),
        Scalar::Date(unit) => time(unit, "Date", "int32"),
        Scalar::Time(unit) => time(unit, "Time", "int32"),
        Scalar::Timestamp(unit) => time(unit, "Timestamp", "int64"),
        Scalar::ZonedTime => logical("string", "io.debezium.time.ZonedTime"),
        Scalar::ZonedTimestamp => logical("string", "io.debezium.time.ZonedTimestamp"),
        Scalar::Duration => logical("int64", "io.debezium.time.MicroDuration"),
        Scalar::Point => fixed(
            "io.debezium.data.geometry.Point",
            [("x", plain("double")), ("y", plain("double")), ("wkb?", plain("bytes")), ("srid?", plain("int32"))],
        ),
        Scalar::Hstore => logical("string", JSON),
        Scalar::Text(name) => logical("string", name),
    };
    match scalar {
        Scalar::Decimal(Some((precision, scale))) => {
            schema["parameters"] =
                json!({"scale": scale.to_string(), "connect.decimal.precision": precision.to_string()});
        }
        Scalar::Bits(length) => schema["parameters"] = json!({"length": length.to_string()}),
        _ => {}
    }
    schema
}

fn of_column((name, of): (&str, &ColumnType), number: Option<usize>) -> Value {
    let mut schema = of_scalar(of.scalar);
    if of.is_array {
        schema["optional"] = true.into();
        schema = json!({"type": "array", "items": schema});
    }
    field(schema, name, !of.is_required.get(), number)
}

/// Returns the schema of the keys of a topic.
pub fn key<'a>(topic: &str, columns: impl Iterator<Item = (&'a str, &'a ColumnType)>) -> String {
    let fields = Vec::from_iter(columns.zip(1..).map(|(column, number)| of_column(column, Some(number))));
    json!({"type": "struct", "name": format!("{topic}.Key"), "fields": fields}).to_string()
}

/// Returns the schema of its events. PostgreSQL never gives the number of a column to another one, so it also serves Protobuf.
pub fn envelope<'a>(topic: &str, columns: impl Iterator<Item = (&'a str, &'a ColumnType)>) -> String {
    let fields = columns.map(|column| of_column(column, column.1.number.and_then(|it| it.try_into().ok())));
    let row = json!({"type": "struct", "name": format!("{topic}.Value"), "fields": Vec::from_iter(fields)});
    let (text, long) = (|| logical("string", ""), || logical("int64", ""));
    #[rustfmt::skip]
    let source = fixed("io.debezium.connector.postgresql.Source", [
        ("version", text()), ("connector", text()), ("name", text()), ("ts_ms", long()), ("snapshot?", logical("string", ENUM)),
        ("db", text()), ("sequence?", text()), ("ts_us?", long()), ("ts_ns?", long()), ("schema", text()), ("table", text()),
        ("txId?", long()), ("lsn?", long()), ("xmin?", long()),
    ]);
    let block = fixed("event.block", [("id", text()), ("total_order", long()), ("data_collection_order", long())]);
    #[rustfmt::skip]
    let fields = [
        ("before?", row.clone()), ("after?", row), ("source", source), ("transaction?", block), ("op", text()),
        ("ts_ms?", long()), ("ts_us?", long()), ("ts_ns?", long()),
    ];
    fixed(&format!("{topic}.Envelope"), fields).to_string()
}

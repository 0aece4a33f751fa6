//! The types of PostgreSQL's columns and of the field `source`, in the JSON of Kafka Connect.

use crate::types::{ColumnType, ENUM, JSON, Scalar, Unit};
use change_events::schema::{self, field, fixed, logical};
use serde_json::{Value, json};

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
    let fields = columns.zip(1..).map(|(column, number)| of_column(column, Some(number)));
    schema::key(topic, fields.collect())
}

/// Returns the schema of its events. PostgreSQL never gives the number of a column to another one, so it also serves Protobuf.
pub fn envelope<'a>(topic: &str, columns: impl Iterator<Item = (&'a str, &'a ColumnType)>) -> String {
    let fields = columns.map(|column| of_column(column, column.1.number.and_then(|it| it.try_into().ok())));
    let (text, long) = (|| logical("string", ""), || logical("int64", ""));
    #[rustfmt::skip]
    let source = fixed("io.debezium.connector.postgresql.Source", [
        ("version", text()), ("connector", text()), ("name", text()), ("ts_ms", long()), ("snapshot?", logical("string", ENUM)),
        ("db", text()), ("sequence?", text()), ("ts_us?", long()), ("ts_ns?", long()), ("schema", text()), ("table", text()),
        ("txId?", long()), ("lsn?", long()), ("xmin?", long()),
    ]);
    schema::envelope(topic, fields.collect(), source)
}

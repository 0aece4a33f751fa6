//! The settings `key.converter` and `value.converter`. The broker converts JSON itself. Avro and Protobuf become a step of the transforms,
//! because their libraries would add minutes to its build.

use super::{Reader, Step, Transform};
use millrace_metadata::ConnectorKind;
use serde_json::{Map, Value};

/// The plugin that converts Avro and Protobuf.
pub const SCHEMA_PLUGIN: &str = "convert-schema";

/// A format of keys or values that the broker converts itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Converter {
    /// The bytes that the connector reads or writes.
    Bytes,
    /// JSON, as Kafka's `JsonConverter` writes it.
    Json {
        /// Whether it is the field `payload` of an object that also has the field `schema`.
        envelope: bool,
    },
}

impl Step {
    /// Returns Kafka Connect's name for its stage if it is a converter.
    pub fn converter_stage(&self) -> Option<&'static str> {
        match self.key.as_str() {
            "key.converter" => Some("KEY_CONVERTER"),
            "value.converter" => Some("VALUE_CONVERTER"),
            _ => None,
        }
    }
}

impl Reader<'_> {
    /// Returns the converters of keys and values, and all steps. A source converts after its transforms, and a sink before them.
    pub(super) fn conversions(&mut self, kind: ConnectorKind) -> ([Converter; 2], Vec<Transform>) {
        let [(of_key, key_step), (of_value, value_step)] = ["key", "value"].map(|part| self.converter(kind, part));
        let mut transforms = self.transforms();
        let at = if kind == ConnectorKind::Source { transforms.len() } else { 0 };
        let steps = key_step.into_iter().chain(value_step);
        transforms.splice(at..at, steps.map(|step| Transform { step, predicate: None, negate: false }));
        ([of_key, of_value], transforms)
    }

    fn converter(&mut self, kind: ConnectorKind, part: &str) -> (Converter, Option<Step>) {
        let key = format!("{part}.converter");
        let envelope = self.flag(&format!("{key}.schemas.enable")).unwrap_or(true);
        let class = self.text(&key).unwrap_or("bytes");
        match class.rsplit('.').next().unwrap_or(class).trim_end_matches("Converter") {
            "ByteArray" | "String" | "bytes" | "string" => {}
            "Json" | "json" => return (Converter::Json { envelope }, None),
            "Avro" | "avro" | "Protobuf" | "protobuf" => return (Converter::Bytes, self.schema_step(kind, part, key)),
            _ => self.complain(
                &key,
                "the converters are ByteArrayConverter, StringConverter, JsonConverter, AvroConverter and ProtobufConverter",
            ),
        }
        (Converter::Bytes, None)
    }

    fn schema_step(&mut self, kind: ConnectorKind, part: &str, key: String) -> Option<Step> {
        let of_schemas = format!("{key}.schemas");
        if self.text(&of_schemas).is_none() {
            let reason = "missing: the converter asks no registry; plugins/optional/validate-schema/fetch-schemas copies the schemas from one";
            self.complain(&of_schemas, reason);
        }
        let object = |text: &str| serde_json::from_str(text).map_err(|error| format!("must be a JSON object: {error}"));
        let schemas: Map<_, _> = self.parsed(&of_schemas, object)?;
        // Confluent's default of -1 chooses no schema.
        let id = self.integer::<i64>(&format!("{key}.use.schema.id"), -1, i32::MAX.into()).filter(|id| *id >= 0);
        let writes = kind == ConnectorKind::Source;
        let fields = [
            ("id", id.filter(|_| writes).map(Value::from)),
            ("message", self.text(&format!("{key}.message")).filter(|_| writes).map(Value::from)),
            ("part", Some(part.into())),
            ("schemas", Some(schemas.into())),
            ("to", Some(if writes { "schema" } else { "json" }.into())),
        ];
        let config: Value = fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        Some(Step { key, config: config.to_string() })
    }
}

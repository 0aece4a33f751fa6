//! Tests of Protobuf through the crate's interface.

mod compatibility;
mod editions;
mod grammar;
mod proto_json;
mod random;
mod schemas;
mod unknown;
mod values;

use crate::{Format, Reference, Schema};

fn parse_with(text: &str, references: &[(&str, &str)]) -> Result<Schema, String> {
    let references: Vec<_> = references.iter().map(|(name, text)| Reference { name, text }).collect();
    Schema::parse(Format::Protobuf, text, &references).map_err(|error| error.to_string())
}

fn parse(text: &str) -> Schema {
    parse_with(text, &[]).unwrap()
}

fn proto3(definitions: &str) -> Schema {
    parse(&format!("syntax = 'proto3'; {definitions}"))
}

fn hex(text: &str) -> Vec<u8> {
    let digits = text.replace(' ', "");
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}

/// Returns the JSON of the first message, and checks that validation agrees.
fn decode(schema: &Schema, payload: &[u8]) -> Result<String, String> {
    let (root, mut json) = (schema.root(&[]).unwrap(), Vec::new());
    let decoded = schema.decode(root, payload, &mut json);
    assert_eq!(schema.validate(root, payload).is_ok(), decoded.is_ok(), "{decoded:?}");
    decoded.map(|()| String::from_utf8(json).unwrap()).map_err(|error| error.to_string())
}

fn encode(schema: &Schema, json: &str, original: Option<&[u8]>) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    let encoded = schema.encode(schema.root(&[]).unwrap(), json.as_bytes(), original, &mut out);
    encoded.map(|()| out).map_err(|error| error.to_string())
}

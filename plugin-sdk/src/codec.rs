//! The broker's codecs for Avro and Protobuf.

use crate::bindings::codecs;
use serde::Deserialize;
use serde_json::Value;
use std::fmt;

/// A schema of Avro or Protobuf, with which the broker checks and converts keys and values. A plugin on a typed topic needs
/// none, because it gets JSON.
///
/// It can be a part of the config, whose table then has the keys of [`Codec::new`]:
///
/// ```
/// use millrace::{Change, Codec, CodecError, Record};
///
/// #[derive(serde::Deserialize)]
/// struct Config {
///     schema: Codec,
/// }
///
/// #[millrace::transform]
/// fn to_json(record: &Record, config: &Config) -> Result<Change, CodecError> {
///     let Some(value) = record.value() else { return Ok(Change::Keep) };
///     config.schema.decode(value).map(Change::Value)
/// }
/// # fn main() {}
/// ```
///
/// Unit tests have no broker, so test such a plugin with `millrace plugin test`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "Value")]
pub struct Codec(u32);

/// The reason why a schema or a value is refused. It names the field, and never contains the value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CodecError(String);

impl Codec {
    /// Parses a schema. Call it once, for the config: the schema counts towards the memory of the instance until that ends.
    ///
    /// `schema` is an object with `avro` or `protobuf`, which has the text, and optionally `message`, `references` and
    /// `id`. With an `id`, values are in Confluent's wire format. `wit/codecs.wit` describes these keys.
    pub fn new(schema: &Value) -> Result<Self, CodecError> {
        if cfg!(not(target_arch = "wasm32")) {
            return Err(CodecError("the codecs are in the broker; test them with `millrace plugin test`".to_owned()));
        }
        codecs::parse(&schema.to_string()).map(Self).map_err(CodecError)
    }

    /// Checks a key or a value. A field of Protobuf that the schema lacks is an error.
    pub fn validate(&self, bytes: &[u8]) -> Result<(), CodecError> {
        codecs::validate(self.0, bytes).map_err(CodecError)
    }

    /// Returns the JSON of a key or a value. A field of Protobuf that the schema lacks is left out.
    pub fn decode(&self, bytes: &[u8]) -> Result<Vec<u8>, CodecError> {
        codecs::decode(self.0, bytes).map_err(CodecError)
    }

    /// Returns the key or the value for JSON. A field that the schema lacks is an error.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, CodecError> {
        codecs::encode(self.0, json).map_err(CodecError)
    }
}

impl TryFrom<Value> for Codec {
    type Error = CodecError;

    fn try_from(schema: Value) -> Result<Self, CodecError> {
        Self::new(&schema)
    }
}

impl fmt::Display for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for CodecError {}

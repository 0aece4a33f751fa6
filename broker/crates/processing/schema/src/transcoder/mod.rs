//! Checks and converts values with one schema that a plugin brings itself, without a registry.
//!
//! `wit/codecs.wit` describes the config and the results.

#[cfg(test)]
mod tests;

use crate::avro::{AvroSchema, Input, write_prefixed};
use crate::protobuf::StandardMapping;
use crate::schema::{Codec as _, Parsed};
use crate::{Format, Reference, Schema, SchemaError, SchemaId, TypeId, ValueError, wire};
use serde::Deserialize;
use thiserror::Error;

/// The `message` that accepts each message of the file.
const ANY_MESSAGE: &str = "*";
/// The estimated memory for each byte of a config, and for each type, field or constant besides its names.
const MEMORY_PER_BYTE: usize = 4;
const MEMORY_PER_PART: usize = 256;

/// The reason why a config describes no [`Transcoder`].
#[derive(Debug, Error)]
pub enum TranscoderError {
    /// It is no JSON object, or has a wrong key or type.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// It has no format or both, or a message for Avro.
    #[error("a schema has `avro`, or `protobuf` with an optional `message`")]
    Keys,
    /// The schema is invalid.
    #[error("`{key}`: {error}")]
    Schema {
        /// The key that has its text.
        key: &'static str,
        /// What is wrong with it.
        error: SchemaError,
    },
    /// The `.proto` file declares no message.
    #[error("`protobuf`: the file has no message")]
    NoMessage,
    /// The file lacks the chosen message.
    #[error("`message`: no message of the file has this full name")]
    UnknownMessage,
    /// It accepts each message, but its values have no frame.
    #[error("`message`: \"*\" is only for values that begin with an id, because only those name their message")]
    AnyMessageWithoutId,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    avro: Option<String>,
    protobuf: Option<String>,
    message: Option<String>,
    #[serde(default)]
    references: Vec<NamedText>,
    id: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NamedText {
    name: String,
    text: String,
}

/// A schema of Avro or Protobuf, with the form that its values have in records.
#[derive(derive_more::Debug)]
#[debug("Transcoder({id:?})")]
pub struct Transcoder {
    encoding: Encoding,
    /// The type that is written, and that a value must have.
    root: TypeId,
    /// Whether a value can also be another message of the file.
    accepts_any_message: bool,
    /// The id with which values begin, if they are in Confluent's wire format.
    id: Option<i32>,
    /// The bytes that are written before a payload.
    frame: Vec<u8>,
    config_bytes: usize,
}

enum Encoding {
    Avro(Box<AvroSchema>),
    Protobuf(Box<StandardMapping>),
}

impl Config {
    /// Parses its schema.
    fn encoding(&self) -> Result<Encoding, TranscoderError> {
        let (key, format, text) = match (&self.avro, &self.protobuf) {
            (Some(text), None) if self.message.is_none() => ("avro", Format::Avro, text),
            (None, Some(text)) => ("protobuf", Format::Protobuf, text),
            _ => return Err(TranscoderError::Keys),
        };
        let invalid = |error| TranscoderError::Schema { key, error };
        let references = self.references.iter().map(|NamedText { name, text }| Reference { name, text });
        match Schema::parse(format, text, &Vec::from_iter(references)).map_err(invalid)?.0 {
            Parsed::Avro(schema) => Ok(Encoding::Avro(schema)),
            Parsed::Protobuf(schema) => {
                let messages = StandardMapping::new(*schema, self.chosen_message()).map_err(invalid)?;
                Ok(Encoding::Protobuf(messages.into()))
            }
            Parsed::Json(_) => Err(TranscoderError::Keys),
        }
    }

    fn chosen_message(&self) -> Option<&str> {
        self.message.as_deref().filter(|name| *name != ANY_MESSAGE)
    }
}

impl Transcoder {
    /// Parses a config. Like [`Schema::parse`], this can take some hundred milliseconds.
    ///
    /// # Errors
    /// Fails if the config or its schema is invalid.
    pub fn parse(text: &str) -> Result<Self, TranscoderError> {
        let config: Config = serde_json::from_str(text)?;
        let encoding = config.encoding()?;
        let id = config.id.map(u32::cast_signed);
        let accepts_any_message = config.message.as_deref() == Some(ANY_MESSAGE);
        if accepts_any_message && id.is_none() {
            return Err(TranscoderError::AnyMessageWithoutId);
        }

        let root = match (&encoding, config.chosen_message()) {
            (Encoding::Avro(schema), _) => schema.root_type(),
            (Encoding::Protobuf(messages), None) => messages.root(&[]).or(Err(TranscoderError::NoMessage))?,
            (Encoding::Protobuf(messages), Some(name)) => {
                messages.named(name).ok_or(TranscoderError::UnknownMessage)?
            }
        };
        let frame = match (&encoding, id) {
            (_, None) => Vec::new(),
            (Encoding::Avro(_), Some(id)) => wire::frame(id, None),
            (Encoding::Protobuf(messages), Some(id)) => {
                let indexes = messages.indexes(root).ok_or(TranscoderError::UnknownMessage)?;
                wire::frame(id, Some(&indexes))
            }
        };
        Ok(Self { encoding, root, accepts_any_message, id, frame, config_bytes: text.len() })
    }

    /// Returns an estimate of the bytes that it occupies. They do not grow while it is used.
    pub fn memory(&self) -> usize {
        // Each name is also in an index.
        let of_part = |bytes: usize| MEMORY_PER_PART + 2 * bytes;
        let of_parts: usize = match &self.encoding {
            Encoding::Avro(schema) => schema.parts().map(of_part).sum(),
            Encoding::Protobuf(messages) => messages.parts().map(of_part).sum(),
        };
        of_parts + MEMORY_PER_BYTE * self.config_bytes
    }

    /// Checks a key or a value.
    ///
    /// # Errors
    /// Fails if it does not match the schema, or has a field of Protobuf that the schema lacks.
    pub fn validate(&self, bytes: &[u8]) -> Result<(), ValueError> {
        let (root, payload) = self.open(bytes)?;
        match &self.encoding {
            Encoding::Avro(schema) => schema.validate(root, payload),
            Encoding::Protobuf(messages) => messages.validate(root, payload),
        }
    }

    /// Returns the JSON of a key or a value.
    ///
    /// # Errors
    /// Fails if it does not match the schema.
    pub fn decode(&self, bytes: &[u8]) -> Result<Vec<u8>, ValueError> {
        let (root, payload) = self.open(bytes)?;
        let mut json = Vec::new();
        match &self.encoding {
            Encoding::Avro(schema) => schema.decode(root, payload, &mut json)?,
            Encoding::Protobuf(messages) => messages.decode(root, payload, &mut json)?,
        }
        Ok(json)
    }

    /// Returns the key or the value for JSON.
    ///
    /// # Errors
    /// Fails if the JSON does not fit the schema.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, ValueError> {
        let mut bytes = self.frame.clone();
        match &self.encoding {
            Encoding::Avro(schema) => schema.encode(self.root, json, None, &mut bytes)?,
            Encoding::Protobuf(messages) => messages.encode(self.root, json, &mut bytes)?,
        }
        if self.has_length() {
            let payload = std::mem::take(&mut bytes);
            write_prefixed(&payload, &mut bytes);
        }
        Ok(bytes)
    }

    /// Returns true if a length precedes the payload. If the whole schema is `bytes`, only Confluent's wire format
    /// leaves that out.
    fn has_length(&self) -> bool {
        self.id.is_none() && matches!(&self.encoding, Encoding::Avro(schema) if schema.is_bytes())
    }

    /// Returns the type and the payload of a key or a value.
    fn open<'a>(&self, bytes: &'a [u8]) -> Result<(TypeId, &'a [u8]), ValueError> {
        if self.has_length() {
            let mut input = Input(bytes);
            let payload = input.prefixed()?;
            input.end()?;
            return Ok((self.root, payload));
        }
        let Some(id) = self.id else { return Ok((self.root, bytes)) };
        let Some((_, rest)) = wire::read_id(bytes).filter(|(found, _)| *found == SchemaId::Number(id)) else {
            return Err(ValueError::new(format!("it does not begin with a zero and the id {}", id.cast_unsigned())));
        };
        let Encoding::Protobuf(messages) = &self.encoding else { return Ok((self.root, rest)) };
        let (indexes, payload) = wire::read_indexes(rest)?;
        let root = messages.root(&indexes)?;
        if root != self.root && !self.accepts_any_message {
            let wanted = messages.name(self.root);
            return Err(ValueError::new(format!("the indexes after the id do not name the message {wanted}")));
        }
        Ok((root, payload))
    }
}

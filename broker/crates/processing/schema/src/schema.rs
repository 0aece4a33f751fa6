//! A parsed schema of any format.

use crate::avro::AvroSchema;
use crate::json_schema::JsonSchema;
use crate::protobuf::ProtobufSchema;
use crate::{SchemaError, Type, TypeId, Types, ValueError, limits};
use json_scan::types::Field as Described;

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl Format {
    /// Returns the `schemaType` of the registry's API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    /// Returns the format with this `schemaType`.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Avro, Self::Protobuf, Self::Json].into_iter().find(|format| format.name() == name)
    }
}

/// A schema that another one uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reference<'a> {
    /// The name of the Avro type, the path of the `import`, or the URL of the `$ref`.
    pub name: &'a str,
    /// Its text.
    pub text: &'a str,
}

/// A reason why one schema cannot read the values of another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// Its name in Confluent's registry, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub kind: &'static str,
    /// Its place in the schema, as Confluent's registry writes it.
    pub location: String,
    /// A sentence that names the field and the change.
    pub description: String,
}

/// Where a field of the outermost record ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldEnd {
    pub(crate) json: usize,
    pub(crate) payload: usize,
}

/// A payload with what [`Schema::decode_fields`] has made of it.
#[derive(Clone, Copy, Debug)]
pub struct Earlier<'a> {
    /// The payload.
    pub payload: &'a [u8],
    /// Its JSON.
    pub json: &'a [u8],
    /// The ends of its fields.
    pub ends: &'a [FieldEnd],
}

/// What each format implements. The methods of [`Schema`] describe it.
pub(crate) trait Codec {
    fn canonical(&self) -> String;
    fn normalized(&self) -> String;
    fn types(&self) -> &Types;
    fn root(&self, indexes: &[i32]) -> Result<TypeId, ValueError>;
    fn validate(&self, root: TypeId, payload: &[u8]) -> Result<(), ValueError>;
    fn decode(&self, root: TypeId, payload: &[u8], json: &mut Vec<u8>) -> Result<(), ValueError>;
    fn encode(&self, root: TypeId, json: &[u8], original: Option<&[u8]>, out: &mut Vec<u8>) -> Result<(), ValueError>;

    fn decode_fields(
        &self,
        root: TypeId,
        payload: &[u8],
        json: &mut Vec<u8>,
        _: &mut Vec<FieldEnd>,
    ) -> Result<(), ValueError> {
        self.decode(root, payload, json)
    }

    /// Like `encode` without an original, for JSON that a person or another library has written.
    fn encode_input(&self, root: TypeId, json: &[u8], out: &mut Vec<u8>) -> Result<(), ValueError> {
        self.encode(root, json, None, out)
    }

    /// Like `decode`, but the JSON names the branches of unions.
    fn decode_named(&self, root: TypeId, payload: &[u8], json: &mut Vec<u8>) -> Result<(), ValueError> {
        self.decode(root, payload, json)
    }

    /// Like `encode`, for the JSON of `decode_named`.
    fn encode_named(
        &self,
        root: TypeId,
        json: &[u8],
        original: Option<&[u8]>,
        out: &mut Vec<u8>,
    ) -> Result<(), ValueError> {
        self.encode(root, json, original, out)
    }

    fn encode_changed(
        &self,
        root: TypeId,
        json: &[u8],
        earlier: &Earlier<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), ValueError> {
        self.encode(root, json, Some(earlier.payload), out)
    }
}

/// A valid schema, with all that it refers to.
#[derive(derive_more::Debug)]
#[debug("Schema({:?})", self.format())]
pub struct Schema(pub(crate) Parsed);

pub(crate) enum Parsed {
    Avro(Box<AvroSchema>),
    Protobuf(Box<ProtobufSchema>),
    Json(Box<JsonSchema>),
}

impl Schema {
    /// Parses a schema. `references` has all schemas that it uses, directly or not, each after those that it uses itself.
    /// A large schema can take some hundred milliseconds.
    ///
    /// # Errors
    /// Fails if the schema is invalid, or exceeds the [`limits`].
    pub fn parse(format: Format, text: &str, references: &[Reference<'_>]) -> Result<Self, SchemaError> {
        let all = text.len() + references.iter().map(|reference| reference.text.len()).sum::<usize>();
        for (found, limit, what) in [
            (text.len(), limits::SCHEMA_BYTES, "bytes"),
            (references.len(), limits::REFERENCES, "references"),
            (all, limits::REFERENCED_BYTES, "bytes with its references"),
        ] {
            if found > limit {
                return Err(SchemaError::new(format!("the schema has {found} {what}, and the limit is {limit}")));
            }
        }
        // A client that has read the schema from a file can leave its byte order mark in the request.
        let text = text_lines::text_without_mark(text);
        Ok(Self(match format {
            Format::Avro => Parsed::Avro(AvroSchema::parse(text, references)?.into()),
            Format::Protobuf => Parsed::Protobuf(ProtobufSchema::parse(text, references)?.into()),
            Format::Json => Parsed::Json(JsonSchema::parse(text, references)?.into()),
        }))
    }

    pub(crate) fn codec(&self) -> &dyn Codec {
        match &self.0 {
            Parsed::Avro(schema) => &**schema,
            Parsed::Protobuf(schema) => &**schema,
            Parsed::Json(schema) => &**schema,
        }
    }

    /// Returns its format.
    pub const fn format(&self) -> Format {
        match self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// Returns the text that Confluent's registry stores and returns for it. Schemas count as the same if this text and their references are equal.
    pub fn canonical(&self) -> String {
        self.codec().canonical()
    }

    /// Like [`Self::canonical`], for a request with `normalize=true`. It has the meaning of the schema.
    pub fn normalized(&self) -> String {
        self.codec().normalized()
    }

    /// Returns the normal form of a Protobuf schema in Confluent's registry, which a stored schema can have, too. It
    /// has the same values, but can have other defaults and options.
    pub fn normalized_like_confluent(&self) -> Option<String> {
        if let Parsed::Protobuf(schema) = &self.0 { Some(schema.normalized_like_confluent()) } else { None }
    }

    /// Returns a Protobuf schema as a `FileDescriptorProto` in Base64, for a request with `format=serialized`.
    pub fn serialized(&self) -> Option<String> {
        if let Parsed::Protobuf(schema) = &self.0 { Some(schema.serialized()) } else { None }
    }

    /// Returns the reasons why a reader with this schema cannot read all values of a writer. For backward compatibility the reader is the new schema.
    pub fn incompatibilities(&self, writer: &Self) -> Vec<Incompatibility> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.incompatibilities(writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.incompatibilities(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.incompatibilities(writer),
            _ => {
                let description = "Incompatible because of different schema type".to_owned();
                vec![Incompatibility { kind: "SCHEMA_TYPE_MISMATCH", location: String::new(), description }]
            }
        }
    }

    /// Returns what a cache that counts the bytes of texts must add for it. A parsed schema takes about eight times its text, but a short pattern can
    /// take megabytes.
    pub fn surcharge(&self) -> usize {
        if let Parsed::Json(schema) = &self.0 { schema.compiled_bytes() / 8 } else { 0 }
    }

    /// Returns the `format` that a JSON Schema gives the strings of a type, such as `date`.
    pub fn string_format(&self, id: TypeId) -> Option<&str> {
        if let Parsed::Json(schema) = &self.0 { schema.formats.get(&id).map(String::as_str) } else { None }
    }

    /// Returns the size of a `fixed` of Avro.
    pub(crate) fn fixed_size(&self, id: TypeId) -> Option<usize> {
        if let Parsed::Avro(schema) = &self.0 { schema.fixed_size(id) } else { None }
    }

    /// Like [`crate::FieldTypes::described`] for a JSON Schema, whose rules say more than its types.
    pub(crate) fn described_by_rules(
        &self,
        path: &[String],
        texts: &[String],
        named: &[Described],
    ) -> Option<Vec<Described>> {
        if let Parsed::Json(schema) = &self.0 { Some(schema.describe(path, texts, named)) } else { None }
    }

    /// Returns its types.
    pub fn types(&self) -> &Types {
        self.codec().types()
    }

    /// Returns the type of a whole value. `indexes` choose the message of a Protobuf schema; without any, it is the first one.
    ///
    /// # Errors
    /// Fails if the indexes name no message.
    pub fn root(&self, indexes: &[i32]) -> Result<TypeId, ValueError> {
        self.codec().root(indexes)
    }

    /// Returns the indexes of the Protobuf message with this full name.
    pub fn indexes(&self, message: &str) -> Option<Vec<i32>> {
        if let Parsed::Protobuf(schema) = &self.0 { schema.indexes(message) } else { None }
    }

    /// Returns the name that Confluent's `RecordNameStrategy` gives values of a type, if it is a record with a name.
    pub fn record_name(&self, root: TypeId) -> Option<&str> {
        match self.types().get(root) {
            Type::Record { name, .. } if !name.is_empty() => Some(name),
            _ => None,
        }
    }

    /// Checks a payload: the bytes of a value after the id of its schema and the indexes.
    ///
    /// # Errors
    /// Fails if it is not a value of the type.
    pub fn validate(&self, root: TypeId, payload: &[u8]) -> Result<(), ValueError> {
        self.codec().validate(root, payload)
    }

    /// Appends the JSON of a payload, without white space.
    ///
    /// # Errors
    /// Fails if it is not a value of the type, or exceeds the [`limits`]. `json` then has a part of it.
    pub fn decode(&self, root: TypeId, payload: &[u8], json: &mut Vec<u8>) -> Result<(), ValueError> {
        self.codec().decode(root, payload, json)
    }

    /// Like [`Self::decode`], but also appends the ends of the fields, if the format can use those in [`Self::encode_changed`].
    ///
    /// # Errors
    /// Fails like [`Self::decode`].
    pub fn decode_fields(
        &self,
        root: TypeId,
        payload: &[u8],
        json: &mut Vec<u8>,
        ends: &mut Vec<FieldEnd>,
    ) -> Result<(), ValueError> {
        self.codec().decode_fields(root, payload, json, ends)
    }

    /// Like [`Self::encode`] with an original, but faster if few fields have changed.
    ///
    /// # Errors
    /// Fails like [`Self::encode`].
    pub fn encode_changed(
        &self,
        root: TypeId,
        json: &[u8],
        earlier: &Earlier<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), ValueError> {
        self.codec().encode_changed(root, json, earlier, out)
    }

    /// Appends the payload for JSON. `original` is the payload of which the JSON was made before it was changed. It supplies what JSON lacks:
    /// the branches of unions, and unknown fields of Protobuf.
    ///
    /// # Errors
    /// Fails if the JSON does not fit the type. Nothing is rounded, cut or left out. `out` then has a part of the payload.
    pub fn encode(
        &self,
        root: TypeId,
        json: &[u8],
        original: Option<&[u8]>,
        out: &mut Vec<u8>,
    ) -> Result<(), ValueError> {
        self.codec().encode(root, json, original, out)
    }
}

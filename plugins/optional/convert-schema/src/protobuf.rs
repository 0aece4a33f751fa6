//! Converts messages of Protobuf from and to their JSON mapping.

use crate::{References, varint};
use prost_reflect::{
    Cardinality, DynamicMessage, FileDescriptor, MessageDescriptor, ReflectMessage as _, SerializeOptions, Value,
};
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::prost::Message as _;
use toolkit::Setting;

const FILE: &str = "schema.proto";
/// A sink needs the names of the schema, and also the fields that have their default: a missing one keeps its old value in a table.
const JSON: SerializeOptions =
    SerializeOptions::new().use_proto_field_name(true).skip_default_fields(false).stringify_64_bit_integers(false);

/// A `.proto` file.
pub struct Protobuf {
    file: FileDescriptor,
    /// The message that is written.
    message: MessageDescriptor,
    /// Its message indexes.
    prefix: Vec<u8>,
}

/// The text of the file, which may import its references and the well-known types.
struct Source(String, References);

impl FileResolver for Source {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let text = if name == FILE { Some(&self.0) } else { self.1.iter().find(|it| it.0 == name).map(|it| &it.1) };
        text.map_or_else(|| GoogleFileResolver::new().open_file(name), |text| File::from_source(name, text))
    }
}

impl Protobuf {
    pub fn parse(text: &str, references: References) -> Result<Self, String> {
        let mut compiler = protox::Compiler::with_file_resolver(Source(text.to_owned(), references));
        // Only this format has the line and the column.
        let pool = compiler.open_file(FILE).map_err(|error| format!("{error:?}"))?.descriptor_pool();
        let file = pool.get_file_by_name(FILE).ok_or("the file was not compiled")?;
        let message = file.messages().next().ok_or("the file has no message")?;
        Ok(Self { file, prefix: prefix(&message), message })
    }

    /// Sets the message that is written. `fetch-schemas` writes `*`, which chooses none.
    pub fn choose(&mut self, name: &Setting) -> Result<(), String> {
        if name.text()? != "*" {
            let found = self.file.parent_pool().get_message_by_name(name.text()?);
            let found = found.filter(|message| message.parent_file() == self.file);
            self.message = found.ok_or_else(|| name.error("no message of the file has this full name"))?;
            self.prefix = prefix(&self.message);
        }
        Ok(())
    }

    pub fn decode(&self, mut bytes: &[u8]) -> Result<Vec<u8>, String> {
        let descriptor = self.named(&mut bytes).ok_or("its prefix names no message of the schema")?;
        let message = DynamicMessage::decode(descriptor.clone(), bytes).map_err(|error| error.to_string())?;
        let mut out = Vec::new();
        // The library's errors can contain values.
        let written = message.serialize_with_options(&mut serde_json::Serializer::new(&mut out), &JSON);
        written.map_err(|_| format!("a well-known type in {} has a value without JSON", descriptor.full_name()))?;
        for field in descriptor.fields().filter(|field| field.supports_presence() && !message.has_field(field)) {
            if out.pop_if(|last| *last == b'}').is_some() {
                let comma = if out == b"{" { "" } else { "," };
                out.extend(format!("{comma}\"{}\":null}}", field.name()).bytes());
            }
        }
        Ok(out)
    }

    pub fn encode(&self, json: &serde_json::Value, out: &mut Vec<u8>) -> Result<(), String> {
        let message = DynamicMessage::deserialize(self.message.clone(), json).map_err(|_| self.mismatch(json))?;
        check_required(&message)?;
        out.extend(&self.prefix);
        message.encode(out).map_err(|error| error.to_string())
    }

    /// Describes JSON that does not fit the message. The library's errors contain values, so each field is tried alone.
    fn mismatch(&self, json: &serde_json::Value) -> String {
        let is_refused = |(name, value): &(&String, &serde_json::Value)| {
            DynamicMessage::deserialize(self.message.clone(), serde_json::json!({*name: value})).is_err()
        };
        let field = json.as_object().into_iter().flatten().find(is_refused).map_or("", |(name, _)| name);
        format!("the JSON at /{field:.200} does not fit the message {}", self.message.full_name())
    }

    /// Reads the message indexes: their number, and the position of the message at each level of the file. None mean the first message.
    fn named(&self, rest: &mut &[u8]) -> Option<MessageDescriptor> {
        let mut number = || varint::read_size(rest).ok();
        let count = number()?;
        let outermost = self.file.messages().nth(if count == 0 { 0 } else { number()? })?;
        (1..count).try_fold(outermost, |message, _| message.child_messages().nth(number()?))
    }
}

/// Returns the message indexes of a message.
fn prefix(message: &MessageDescriptor) -> Vec<u8> {
    // A path alternates between the number of a field of the descriptor and a position in that field.
    let indexes: Vec<_> = message.path().iter().skip(1).step_by(2).copied().collect();
    if indexes == [0] {
        return vec![0];
    }
    let mut out = Vec::new();
    varint::write_size(indexes.len(), &mut out);
    indexes.into_iter().for_each(|index| varint::write(index.into(), &mut out));
    out
}

/// The library would write a message without its required fields, which other implementations refuse to read.
fn check_required(message: &DynamicMessage) -> Result<(), String> {
    fn check(value: &Value) -> Result<(), String> {
        match value {
            Value::Message(message) => check_required(message),
            Value::List(values) => values.iter().try_for_each(check),
            Value::Map(entries) => entries.values().try_for_each(check),
            _ => Ok(()),
        }
    }
    let descriptor = message.descriptor();
    let mut required = descriptor.fields().filter(|field| field.cardinality() == Cardinality::Required);
    match required.find(|field| !message.has_field(field)) {
        Some(missing) => Err(format!("the required field {} is missing", missing.full_name())),
        None => message.fields().try_for_each(|(_, value)| check(value)),
    }
}

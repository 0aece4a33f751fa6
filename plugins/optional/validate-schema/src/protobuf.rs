//! Checks messages of Protobuf against the text of a `.proto` file.

use crate::long;
use crate::references::References;
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::prost_reflect::{Cardinality, DynamicMessage, FileDescriptor, MessageDescriptor, ReflectMessage, Value};

const FILE: &str = "schema.proto";

/// The messages that a value may be.
pub enum Protobuf {
    One(MessageDescriptor),
    /// The prefix of the value chooses a message of the file.
    Any(FileDescriptor),
}

/// The text of the file, which may import its references and the well-known types.
struct Source(String, References);

impl FileResolver for Source {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let text = if name == FILE { Some(self.0.as_str()) } else { self.1.get(name) };
        text.map_or_else(|| GoogleFileResolver::new().open_file(name), |text| File::from_source(name, text))
    }
}

impl Protobuf {
    pub fn parse(text: &str, message: Option<&str>, references: References) -> Result<Self, String> {
        let mut compiler = protox::Compiler::with_file_resolver(Source(text.to_owned(), references));
        // Only this format has the line and the column.
        let pool = compiler.open_file(FILE).map_err(|error| format!("{error:?}"))?.descriptor_pool();
        let file = pool.get_file_by_name(FILE).ok_or("the file was not compiled")?;
        match message {
            Some("*") => Ok(Self::Any(file)),
            Some(name) => pool
                .get_message_by_name(name)
                .map(Self::One)
                .ok_or_else(|| format!("no message has the full name {name}")),
            None => file.messages().next().map(Self::One).ok_or_else(|| "the file has no message".to_owned()),
        }
    }

    pub fn check(&self, mut value: &[u8], has_prefix: bool) -> Result<(), String> {
        let message = match self {
            Self::One(message) if has_prefix && named(&message.parent_file(), &mut value).as_ref() != Some(message) => {
                return Err(format!("the prefix of the value does not name the message {}", message.full_name()));
            }
            Self::One(message) => message.clone(),
            Self::Any(file) => {
                named(file, &mut value).ok_or("the prefix of the value names no message of the schema")?
            }
        };
        check_fields(&DynamicMessage::decode(message, value).map_err(|error| error.to_string())?)
    }
}

/// Reads the message indexes of Confluent's wire format: their number, and the position of the message at each level of the file. No
/// indexes mean the first message.
fn named(file: &FileDescriptor, rest: &mut &[u8]) -> Option<MessageDescriptor> {
    let mut number = || usize::try_from(long(rest).ok()?).ok();
    let count = number()?;
    let outermost = file.messages().nth(if count == 0 { 0 } else { number()? })?;
    (1..count).try_fold(outermost, |message, _| message.child_messages().nth(number()?))
}

/// Checks what the decoder tolerates. The decoder has limited the depth.
fn check_fields(message: &DynamicMessage) -> Result<(), String> {
    let descriptor = message.descriptor();
    if let Some(unknown) = message.unknown_fields().next() {
        return Err(format!(
            "the message {} has no field with the number {}",
            descriptor.full_name(),
            unknown.number()
        ));
    }
    let mut required = descriptor.fields().filter(|field| field.cardinality() == Cardinality::Required);
    if let Some(missing) = required.find(|field| !message.has_field(field)) {
        return Err(format!("the required field {} is missing", missing.full_name()));
    }
    let fields = message.fields().map(|(_, value)| value);
    fields.chain(message.extensions().map(|(_, value)| value)).try_for_each(check_value)
}

fn check_value(value: &Value) -> Result<(), String> {
    match value {
        Value::Message(message) => check_fields(message),
        Value::List(values) => values.iter().try_for_each(check_value),
        Value::Map(entries) => entries.values().try_for_each(check_value),
        _ => Ok(()),
    }
}

//! Checks messages of Protobuf against the text of a `.proto` file.

use crate::long;
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::prost_reflect::{Cardinality, DynamicMessage, MessageDescriptor, ReflectMessage, Value};

const FILE: &str = "schema.proto";

pub struct Protobuf {
    message: MessageDescriptor,
}

/// The text of the file, which may import the well-known types.
struct Source(String);

impl FileResolver for Source {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if name == FILE { File::from_source(name, &self.0) } else { GoogleFileResolver::new().open_file(name) }
    }
}

impl Protobuf {
    pub fn parse(text: &str, message: Option<&str>) -> Result<Self, String> {
        let mut compiler = protox::Compiler::with_file_resolver(Source(text.to_owned()));
        // Only this format has the line and the column.
        let pool = compiler.open_file(FILE).map_err(|error| format!("{error:?}"))?.descriptor_pool();
        let message = match message {
            Some(name) => {
                pool.get_message_by_name(name).ok_or_else(|| format!("no message has the full name {name}"))?
            }
            None => {
                pool.get_file_by_name(FILE).and_then(|file| file.messages().next()).ok_or("the file has no message")?
            }
        };
        Ok(Self { message })
    }

    pub fn check(&self, mut value: &[u8], has_prefix: bool) -> Result<(), String> {
        if has_prefix && !self.is_named_by(&mut value) {
            return Err(format!("the prefix of the value does not name the message {}", self.message.full_name()));
        }
        check_fields(&DynamicMessage::decode(self.message.clone(), value).map_err(|error| error.to_string())?)
    }

    /// Reads the message indexes of Confluent's wire format: their number, and the position of the message at each level of the file. No
    /// indexes mean the first message.
    fn is_named_by(&self, rest: &mut &[u8]) -> bool {
        // The path has a field number of the descriptor before each position.
        let mut positions = self.message.path().iter().skip(1).step_by(2).map(|position| i64::from(*position));
        match long(rest) {
            Ok(0) => positions.eq([0]),
            count => count == Ok(positions.len() as i64) && positions.all(|position| long(rest) == Ok(position)),
        }
    }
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

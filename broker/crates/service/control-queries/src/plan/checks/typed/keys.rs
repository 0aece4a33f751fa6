//! Refuses an aggregate whose inputs have keys of different types. Equal keys would look different to it, and lie in different partitions.

use super::upstream;
use crate::plan::SchemaChecks;
use millrace_config::kafka_keys::{RecordFormat, TopicSchemas};
use millrace_metadata::{Attachment, Image, Property, Topic, topic_of_file};
use millrace_model::{Message, message};
use millrace_schema::{Part, Type, TypeId, Types};

/// The depth to which the types of keys are compared.
const DEPTH: usize = 8;
const UNTYPED: &str = "bytes without a schema";

impl SchemaChecks {
    /// Returns the reason why the keys of an aggregate's inputs cannot be compared.
    pub(super) async fn reason_against_inputs(
        &self,
        image: &Image,
        topic: &Topic,
        attachment: &Attachment,
    ) -> Option<Message> {
        let follow = attachment.follow.as_ref()?;
        let own = topic_of_file(&topic.name);
        // Other steps before the aggregate can give the records of the file's topic any keys.
        let earlier = upstream(image, topic).1;
        let keeps_keys = !earlier.is_empty() && earlier.iter().all(|step| step.has(Property::KeepsKeys));
        let inputs = follow.open_inputs().filter(|input| !input.broadcast).map(|input| input.topic.as_str());
        let inputs: Vec<_> = keeps_keys.then_some(own).into_iter().chain(inputs).collect();
        let mut first = None::<(&str, Message)>;
        for input in inputs {
            // It has only the names of types and of fields.
            let Some(kind) = self.kind_of_keys(image, image.topic(input)?).await.map(Message::own) else { continue };
            let (other, expected) = first.get_or_insert_with(|| (input, kind.clone()));
            if *expected != kind {
                let name = &follow.name;
                return Some(message!(
                    "{name} would find no equal keys, because those of {other} are {expected} and those of {input} are \
                     {kind}; put a step before it that gives the records of {own} other keys, or set \
                     \"millrace.key.format\" = \"json\" for a topic whose keys are JSON without a schema"
                ));
            }
        }
        None
    }

    /// Returns the type of the keys of a topic as plugins see them, if it is known.
    async fn kind_of_keys(&self, image: &Image, topic: &Topic) -> Option<String> {
        match TopicSchemas::of(&topic.name, &topic.config).key.format {
            RecordFormat::Registry => {
                let latest = self.schema_versions(image, topic, Part::Key, 1).await.pop()?;
                shape(latest.registered.schema.types(), latest.root, DEPTH)
            }
            RecordFormat::Json => None,
            RecordFormat::Bytes => Some(UNTYPED.to_owned()),
        }
    }
}

/// Describes the JSON of a type, unless that can have several forms. The names of records and the widths of numbers do not show there.
fn shape(types: &Types, id: TypeId, depth: usize) -> Option<String> {
    let branches: Vec<_> = types.branches(id).into_iter().filter(|it| **it != Type::Null).collect();
    let ([only], Some(depth)) = (&branches[..], depth.checked_sub(1)) else { return None };
    Some(match only {
        Type::Boolean => "booleans".to_owned(),
        Type::Integer { .. } | Type::Date | Type::Time(_) | Type::Timestamp { .. } => "integers".to_owned(),
        Type::Float { .. } => "floating-point numbers".to_owned(),
        Type::Text | Type::Uuid | Type::Bytes | Type::Enum(_) | Type::Decimal { .. } | Type::TimestampText => {
            "strings".to_owned()
        }
        Type::Array(inner) => format!("arrays of {}", shape(types, *inner, depth)?),
        Type::Record { fields, .. } => {
            let fields = fields.iter().map(|field| Some(format!("{}: {}", field.name, shape(types, field.of, depth)?)));
            format!("objects {{{}}}", fields.collect::<Option<Vec<_>>>()?.join(", "))
        }
        _ => return None,
    })
}

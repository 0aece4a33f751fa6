//! Tells operators when plugins that read JSON get typed records as bytes, because the topic does not say what they are, and when a schema lacks
//! the tags that a plugin selects.

use millrace_metadata::Attachment;
use millrace_model::record::{RecordView, Records};
use millrace_model::{Message, ProblemSubject, message};
use millrace_problems::{Code, Problems, Slot};
use millrace_schema::{Part, SchemaId, wire};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The time for which the problem stays after the last such batch.
const LISTED: Duration = Duration::from_secs(600);
const SETTING: &str = "add \"millrace.value.format\" = \"registry\" to \
     [topic.config] of the topic that stores the records";

/// Says what the value of the first of these records looks like, if it seems to name a schema. Other binary values rarely have so small an id.
fn looks(records: &[u8]) -> Option<Message> {
    let record: RecordView<'_> = Records::new(records, 1).next()?.ok()?;
    let (bytes, header) = super::part_of(&record, Part::Value)?;
    let (id, _) = wire::read_id(header.unwrap_or(bytes))?;
    (header.is_some() || matches!(id, SchemaId::Number(1..0x0100_0000)))
        .then(|| message!("looks like Avro, Protobuf or JSON Schema in the format of a schema registry (schema {id})"))
}

/// Returns the reason for which a plugin has refused a record, with the next step if the value of the record seems to be typed.
pub(crate) fn with_hint(record: &[u8], reason: Message) -> Message {
    let Some(looks) = looks(record) else { return reason };
    message!("{reason}; the value {looks}: {SETTING}")
}

/// The problems of a pipeline with its schemas. They end with it.
#[derive(Debug)]
pub(crate) struct TypingProblems {
    problems: Problems,
    topic: Arc<str>,
    attachments: Arc<[Attachment]>,
    // Most of the many topics of a policy never need these.
    format: OnceLock<Box<Slot>>,
    untagged: OnceLock<Box<Slot>>,
}

impl TypingProblems {
    pub fn new(problems: &Problems, topic: &str, attachments: &Arc<[Attachment]>) -> Self {
        let attachments = Arc::clone(attachments);
        Self {
            problems: problems.clone(),
            topic: topic.into(),
            attachments,
            format: OnceLock::new(),
            untagged: OnceLock::new(),
        }
    }

    /// Looks at the first record of a batch whose topic does not say what its values are. The caller has checked
    /// that the first plugin reads JSON.
    pub fn observe(&self, records: &[u8]) {
        if let Some(plugin) = self.attachments.first().map(|first| &first.plugin.name)
            && let Some(looks) = looks(records)
        {
            let next = message!(
                "{setting}; if the plugin does not need to read the value, set millrace.value.format to \"bytes\" \
                 instead",
                setting = Message::from(SETTING)
            );
            let subject = || ProblemSubject::plugin(millrace_metadata::topic_of_file(&self.topic), plugin);
            let slot = self.format.get_or_init(|| self.problems.slot(Code::FormatNotSet, subject()).into());
            slot.report_for(
                LISTED,
                message!("the plugin {plugin} expects JSON, but received a value that {looks}"),
                next,
            );
        }
    }

    /// Notes a record whose schema has none of the selected tags. An earlier version may have had them, but the node does not know that.
    pub fn untagged(&self, id: i32) {
        let cause = message!(
            "a record uses the schema {id}, which has none of the tags that a plugin is \
             configured to hide, so all its fields pass in clear text"
        );
        let next = "register a schema version with the plugin's `tags` in the outside schema registry, or list the \
            paths of the fields under `fields` in the plugin's config";
        let new = || self.problems.slot(Code::FieldNotFound, ProblemSubject::topic(&self.topic)).into();
        self.untagged.get_or_init(new).report_for(LISTED, cause, next);
    }

    /// Removes the problem of the format, because the topic has said what its values are.
    pub fn clear(&self) {
        self.format.get().into_iter().for_each(|slot| slot.clear());
    }
}

//! The rights to send a dead letter back. Each is decided once in a plan, so that a refusal is audited once.

use super::verdict::{Reader, Target};
use millrace_access::{Caller, Denied, Operation, RecordHolder, Resource, ResourceType, Right, origins, rights};
use millrace_dead_letter_format::DeadLetter;
use millrace_metadata::Image;
use millrace_topic_io::TopicIo;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The decisions about the caller of a redrive.
pub(super) struct RightsCheck<'a> {
    io: &'a TopicIo,
    image: Arc<Image>,
    caller: &'a Caller,
    decided: BTreeMap<(Operation, ResourceType, String), Result<(), Denied>>,
}

impl<'a> RightsCheck<'a> {
    pub fn new(io: &'a TopicIo, caller: &'a Caller) -> Self {
        Self { io, image: io.cluster.image(), caller, decided: BTreeMap::new() }
    }

    /// Decides whether the topic that a dead letter names may be looked at. It supplies the record if the dead letter
    /// has only a part.
    pub fn for_dead_letter(&mut self, dead_letter: &DeadLetter) -> Result<(), Denied> {
        match dead_letter.is_whole {
            true => self.require(Right::topic(Operation::Describe, rights::topic_of_file(&dead_letter.topic))),
            false => self.for_records(&dead_letter.topic),
        }
    }

    /// Decides whether the records of a topic may be read.
    pub fn for_records(&mut self, topic: &str) -> Result<(), Denied> {
        let needed = origins(&self.image, RecordHolder::Topic(topic));
        needed.iter().try_for_each(|topic| self.require(Right::topic(Operation::Read, topic)))
    }

    /// Decides whether a recipient may be given records.
    pub fn for_target(&mut self, Target { topic, reader }: &Target) -> Result<(), Denied> {
        let (image, of_file) = (Arc::clone(&self.image), rights::topic_of_file(topic));
        match reader {
            Reader::All | Reader::AllInPart | Reader::AllAgain => self.require(Right::topic(Operation::Write, of_file)),
            Reader::Source { name, .. } => {
                self.require(Right::new(Operation::Alter, Resource::connector(name)))?;
                self.require(Right::topic(Operation::Write, of_file))
            }
            Reader::Sink { name, .. } => self.require(Right::new(Operation::AlterConfigs, Resource::connector(name))),
            Reader::Queue { group } => {
                self.require(Right::new(Operation::Read, Resource::group(group)))?;
                self.for_records(topic)
            }
            Reader::Plugin { name, .. } => {
                let last = image.topic(topic).and_then(|it| it.chain_of(name).pop());
                if let Some(mark) = last.and_then(|step| step.query_mark()) {
                    self.require(Right::topic(Operation::Alter, &mark.topic))?;
                    return self.require(Right::topic(Operation::Write, &mark.topic));
                }
                self.require(Right::topic(Operation::Alter, of_file))?;
                let Some(attachment) = last else { return Ok(()) };
                let own = rights::own_outputs(topic, attachment).map(|it| Right::topic(Operation::Write, it));
                own.chain(rights::of_later_steps(&image, topic, attachment)).try_for_each(|it| self.require(it))
            }
        }
    }

    fn require(&mut self, right: Right) -> Result<(), Denied> {
        let key = (right.operation, right.kind, format!("{:.300}", right.name));
        let decide = || self.io.authorizer.require(&self.image, self.caller, &[right]);
        self.decided.entry(key).or_insert_with(decide).clone()
    }
}

//! Holds what a dead letter says about itself against the metadata. Its headers are data from a client, like the rest
//! of it.
//!
//! Two questions decide:
//! - Has its sender ever had this dead-letter topic, and records of the topic that the dead letter names? Otherwise it
//!   goes nowhere.
//! - Has its recipient chosen this dead-letter topic, and with it those who may write there? Otherwise the dead letter
//!   must be a copy of the record in its topic. So nobody writes through a sink or a plugin of their own that somebody
//!   else replaces or reprocesses.

use super::verdict::{Reader, Target};
use millrace_access::{Caller, Operation, Resource};
use millrace_api::RedriveRequest;
use millrace_config::kafka_keys::declared_topics;
use millrace_connect::{is_sink_of, is_source_of};
use millrace_dead_letter_format::times::name_in_dead_letter;
use millrace_dead_letter_format::{DeadLetter, Sender};
use millrace_metadata::{Attachment, Connector, DEAD_LETTER_TOPIC, Image, Relation};
use millrace_model::record::OwnedRecord;
use millrace_topic_io::TopicIo;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What a person can do about a dead letter that is not confirmed.
pub(super) const TRUST: &str =
    "find out who has written the dead letter; only if it is genuine, add --trust with its topic";

/// What the metadata says about the dead letters of one topic.
pub(super) struct Provenance<'a> {
    io: &'a TopicIo,
    image: Arc<Image>,
    /// The name of the dead-letter topic.
    dead_letter_topic: &'a str,
    trusted: &'a BTreeSet<String>,
    /// Whether plugins copy records there. They keep the headers that a client has chosen, and add what it may not read.
    is_output: bool,
    linked: BTreeMap<Relation, BTreeSet<String>>,
}

impl<'a> Provenance<'a> {
    pub fn new(io: &'a TopicIo, dead_letter_topic: &'a str, request: &'a RedriveRequest) -> Self {
        let image = io.cluster.image();
        let writes_here = |attachment: &Attachment| attachment.outputs.iter().any(|output| output == dead_letter_topic);
        let is_output = image.topics().any(|it| it.attachments.iter().chain(&it.previous_attachments).any(writes_here));
        let is_output = is_output || image.topic(dead_letter_topic).is_some_and(|topic| topic.build.is_some());
        Self { io, image, dead_letter_topic, trusted: &request.trust, is_output, linked: BTreeMap::new() }
    }

    /// Fails with the reason unless such dead letters have come from where this one says. `polled` is its topic before
    /// the routers of a source.
    pub(crate) fn check(&mut self, dead_letter: &DeadLetter, polled: &str) -> Result<(), String> {
        let (topic, dead_letter_topic) = (&dead_letter.topic, self.dead_letter_topic);
        if self.trusted.contains(topic) {
            return Ok(());
        }
        let (relation, sender) = match &dead_letter.sender {
            Sender::Produce(_) => (Relation::LettersOfProduce(topic.clone()), "the produce stage".to_owned()),
            Sender::Follow { mark, plugin, .. } => {
                let name = mark.as_ref().map(|mark| mark.name.clone());
                let sender = format!("the plugin {:.64}", name.as_ref().unwrap_or(plugin));
                (Relation::LettersOfFollow(topic.clone(), name), sender)
            }
            Sender::Sink(name) | Sender::Source { connector: name, .. } => {
                (Relation::LettersOfConnector(name.clone()), format!("the connector {name:.250}"))
            }
            Sender::Queue { group, .. } => {
                (Relation::LettersOfQueue(group.clone()), format!("the share group {group:.250}"))
            }
        };
        match self.has(relation, dead_letter_topic) && self.has_had_records(dead_letter, polled) {
            true => Ok(()),
            false => Err(format!(
                "the broker does not know that {sender} has ever sent records of {topic} to {dead_letter_topic}"
            )),
        }
    }

    /// Fails with the reason unless a share group that does not read a topic now has done so before.
    pub(crate) fn check_former_queue(&mut self, group: &str, topic: &str) -> Result<(), String> {
        let is_declared = self.image.group_config(group).is_some_and(|it| declared_topics(it).any(|it| it == topic));
        match is_declared || self.trusted.contains(topic) || self.has(Relation::GivenUpByQueue(group.to_owned()), topic)
        {
            true => Ok(()),
            false => Err(format!("the broker does not know that the share group {group:.250} has ever read {topic}")),
        }
    }

    /// Returns true if a recipient may get the record that a dead letter has, whatever its topic has. Without ACLs,
    /// everybody can write everywhere.
    pub fn accepts_copy(&self, dead_letter: &DeadLetter, Target { topic, reader }: &Target) -> bool {
        let is_chosen = || match reader {
            // Such a record is in no topic. Whoever has named the dead-letter topic for it had WRITE on the topic.
            Reader::All | Reader::AllInPart => true,
            Reader::AllAgain | Reader::Queue { .. } => false,
            Reader::Sink { name, .. } | Reader::Source { name, .. } => {
                let configured = self.image.connector(name).and_then(|it| it.spec.settings.get(DEAD_LETTER_TOPIC));
                configured.is_some_and(|it| it.trim() == self.dead_letter_topic)
            }
            Reader::Plugin { name, .. } => {
                let mut plugins = self.image.topic(topic).into_iter().flat_map(|topic| topic.followers());
                plugins.any(|(it, follow)| follow.name == *name && it.dead_letters() == Some(self.dead_letter_topic))
            }
        };
        !self.io.authorizer.is_enforced() || self.trusted.contains(&dead_letter.topic) || !self.is_output && is_chosen()
    }

    /// Returns true if the connector of a dead letter can have had records of its topic. Other senders belong to one
    /// topic, or are checked later.
    fn has_had_records(&mut self, dead_letter: &DeadLetter, polled: &str) -> bool {
        let (Sender::Sink(name) | Sender::Source { connector: name, .. }) = &dead_letter.sender else { return true };
        let is_used = self.has(Relation::UsedByConnector(name.clone()), &dead_letter.topic);
        match (self.image.connector(name), &dead_letter.sender) {
            (Some(sink), Sender::Sink(_)) => is_used || is_sink_of(sink, &dead_letter.topic),
            (Some(source), _) => {
                (is_used || is_source_of(source, polled)) && self.may_write(source, &dead_letter.topic)
            }
            // Nothing is sent without the source, and the judge says so.
            (None, sender) => is_used || matches!(sender, Sender::Source { .. }),
        }
    }

    /// Returns true if a source could write to a topic itself. Its config can cover topics on which its owner has no right.
    fn may_write(&self, source: &Connector, topic: &str) -> bool {
        let may = |it| self.io.authorizer.would_allow(&self.image, &it, Operation::Write, Resource::topic(topic));
        source.spec.owner.as_ref().map(Caller::from).is_none_or(may)
    }

    fn has(&mut self, relation: Relation, topic: &str) -> bool {
        if let Some(topics) = self.linked.get(&relation) {
            return topics.contains(topic);
        }
        let topics = self.image.linked(&relation);
        let is_linked = topics.contains(topic);
        // Dead letters can name any number of senders that do not exist.
        self.linked.extend((!topics.is_empty()).then_some((relation, topics)));
        is_linked
    }
}

/// Returns true if a dead letter has the key, the value and the headers of a stored record. The times of delivery and
/// expiry can have other names.
pub(super) fn is_copy_of(DeadLetter { record, .. }: &DeadLetter, stored: &OwnedRecord) -> bool {
    let mut headers = record.headers.iter().zip(&stored.headers);
    (&record.key, &record.value, record.headers.len()) == (&stored.key, &stored.value, stored.headers.len())
        && headers.all(|(copy, own)| copy.1 == own.1 && name_in_dead_letter(&copy.0) == name_in_dead_letter(&own.0))
}

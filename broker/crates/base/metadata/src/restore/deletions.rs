//! The topics that wait for their last restore point before they are deleted, and those that have got it.
//!
//! ```text
//! Begin ──▶ a restore point ──▶ DeleteTopics ──▶ End
//! ```
//!
//! A topic is *closed* from `Begin` to `End`: no leader acknowledges a record of it. So a restore point that is begun in
//! this time has all its records.

use crate::{BrokerEpoch, Image};
use millrace_model::TopicId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Maximum number of deleted topics that are remembered as saved.
const MAX_SAVED: usize = 1024;

/// A step around the deletion of topics in a cluster that owns a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", rename_all_fields = "kebab-case")]
pub enum DeletionStep {
    /// Closes topics. They open again if the broker is fenced or restarts, because nobody would end the deletion.
    Begin {
        /// The topics.
        topics: Vec<TopicId>,
        /// The process that deletes them.
        broker: BrokerEpoch,
    },
    /// Opens the topics that were not deleted after all.
    End {
        /// The topics.
        topics: Vec<TopicId>,
        /// Whether a restore point was made since they were closed.
        is_saved: bool,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Deletions {
    closed: BTreeMap<TopicId, BrokerEpoch>,
    /// The deleted topics whose last restore point has all their records, oldest first.
    saved: VecDeque<TopicId>,
}

impl Deletions {
    pub(super) fn is_empty(&self) -> bool {
        self.closed.is_empty() && self.saved.is_empty()
    }
}

impl Image {
    /// Returns false if no topic is closed. It is cheaper than [`Self::is_closed`].
    pub fn may_have_closed_topics(&self) -> bool {
        !self.restores.deletions.closed.is_empty()
    }

    /// Returns true if a topic takes no records, because it waits for the last restore point before its deletion.
    pub fn is_closed(&self, topic: TopicId) -> bool {
        self.restores.deletions.closed.get(&topic).is_some_and(|broker| self.is_alive(*broker))
    }

    /// Returns true if a restore point is known to have been made between the closing and the deletion of a topic.
    pub fn was_saved(&self, topic: TopicId) -> bool {
        self.restores.deletions.saved.contains(&topic)
    }

    /// Returns true if a topic does not exist yet, because its parts are being copied.
    pub fn is_being_restored(&self, topic: TopicId) -> bool {
        self.topics_being_restored().any(|(id, _)| id == topic)
    }

    pub(super) fn step_deletion(&mut self, step: &DeletionStep) {
        let mut deletions = self.restores.deletions.clone();
        deletions.closed.retain(|topic, _| self.is_closed(*topic));
        match step {
            DeletionStep::Begin { topics, broker } => {
                let existing = topics.iter().filter(|topic| self.topic_by_id(**topic).is_some());
                deletions.closed.extend(existing.map(|topic| (*topic, *broker)));
            }
            DeletionStep::End { topics, is_saved } => {
                for topic in topics {
                    let was_closed = deletions.closed.remove(topic).is_some();
                    if was_closed && *is_saved && self.topic_by_id(*topic).is_none() {
                        deletions.saved.push_back(*topic);
                    }
                }
                let excess = deletions.saved.len().saturating_sub(MAX_SAVED);
                deletions.saved.drain(..excess);
            }
        }
        Arc::make_mut(&mut self.restores).deletions = deletions;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BrokerRegistration, Command, MetadataVersion, NewTopic, Placement, RestoreChange};
    use millrace_model::NodeId;
    use uuid::Uuid;

    const ORDERS: TopicId = TopicId::new(Uuid::from_u128(7));
    const NODE: NodeId = NodeId::new(1);

    fn after(image: &Image, command: &Command) -> Image {
        let (next, result) = image.apply(image.index() + 1, command);
        assert!(result.is_ok(), "{result:?}");
        next
    }

    fn end(is_saved: bool) -> Command {
        Command::Restore(RestoreChange::Deletion(DeletionStep::End { topics: vec![ORDERS], is_saved }))
    }

    /// Returns a cluster whose topic is closed, and the process that has closed it.
    fn closed() -> (Image, BrokerEpoch) {
        let registration = BrokerRegistration {
            id: NODE,
            host: "localhost".to_owned(),
            port: 9092,
            listeners: BTreeMap::new(),
            rack: None,
            incarnation: Uuid::from_u128(1),
            node_address: None,
            lost_unsynced: false,
        };
        let topic = NewTopic {
            id: ORDERS,
            name: "orders".to_owned(),
            placement: Placement::Spread { partitions: 1, factor: 1, seed: 0 },
            config: BTreeMap::new(),
            attachments: Vec::new(),
        };
        let commands = vec![
            Command::Upgrade(MetadataVersion::V13),
            Command::RegisterBroker(registration),
            Command::CreateTopics { topics: vec![topic] },
        ];
        let image = after(&Image::default(), &Command::All(commands));
        let broker = image.broker(NODE).unwrap().broker_epoch();
        let begin = DeletionStep::Begin { topics: vec![ORDERS], broker };
        (after(&image, &Command::Restore(RestoreChange::Deletion(begin))), broker)
    }

    #[test]
    fn a_deleted_topic_counts_as_saved_only_if_it_has_got_its_point() {
        let (image, _) = closed();
        assert!(image.may_have_closed_topics() && image.is_closed(ORDERS));
        let deleted = after(&image, &Command::DeleteTopics { topics: vec![ORDERS] });
        for is_saved in [false, true] {
            let ended = after(&deleted, &end(is_saved));
            assert_eq!(ended.was_saved(ORDERS), is_saved);
            assert!(!ended.may_have_closed_topics());
        }
    }

    #[test]
    fn a_topic_that_was_not_deleted_opens_again() {
        let ended = after(&closed().0, &end(true));
        assert!(!ended.is_closed(ORDERS) && !ended.was_saved(ORDERS));
    }

    #[test]
    fn a_topic_opens_and_is_not_saved_if_its_broker_is_fenced() {
        let (image, broker) = closed();
        let fenced = after(&image, &Command::FenceBrokers { brokers: vec![broker] });
        assert!(!fenced.is_closed(ORDERS));
        let deleted = after(&fenced, &Command::DeleteTopics { topics: vec![ORDERS] });
        assert!(!after(&deleted, &end(true)).was_saved(ORDERS));
    }
}

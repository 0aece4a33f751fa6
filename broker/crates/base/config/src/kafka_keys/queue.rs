//! The settings of share groups: those of each group's delivery, and those of the coordinator that stores their state.

use super::group::GroupValues;
use super::keys::{BrokerKeys, Values};
use super::value::iso_duration;
use super::{KeyError, list_items, options::of_defaults};
use std::collections::BTreeMap;
use std::time::Duration;

pub use millrace_metadata::DEAD_LETTER_TOPIC;

/// The group config that says whether its dead letters have the records.
pub const COPIES_RECORD: &str = "errors.deadletterqueue.copy.record.enable";
/// The group config that lists the topics whose files describe it.
pub const DECLARED_TOPICS: &str = "millrace.topics";

/// Returns the topics that the configs of a group list in [`DECLARED_TOPICS`].
pub fn declared_topics(configs: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    configs.get(DECLARED_TOPICS).into_iter().flat_map(|list| list_items(list))
}

/// Where a share group begins to read a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueStart {
    /// At the first record.
    Earliest,
    /// After the last record.
    Latest,
    /// At the first record that is at most this old.
    Before(Duration),
}

/// How the records of a share group are delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueSettings {
    /// `share.auto.offset.reset`.
    pub start: QueueStart,
    /// `share.delivery.count.limit`.
    pub delivery_limit: i16,
    /// `share.isolation.level`.
    pub reads_committed: bool,
    /// `share.partition.max.record.locks`.
    pub max_locks: i64,
    /// `share.record.lock.duration.ms`.
    pub lock: Duration,
    /// `share.renew.acknowledge.enable`.
    pub may_renew: bool,
    /// `share.delivery.backoff.ms`.
    pub backoff_ms: i64,
    /// `share.delivery.backoff.max.ms`.
    pub longest_backoff_ms: i64,
    /// True if `share.delivery.order` is `key`.
    pub is_ordered: bool,
    /// `share.record.expiry.ms`.
    pub expiry_ms: i64,
    /// The settings of its dead letters, if it has a topic for them.
    pub dead_letters: Option<DeadLetterSettings>,
}

/// Where the records go that a share group gives up (KIP-1191).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterSettings {
    /// `errors.deadletterqueue.topic.name`.
    pub topic: String,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub copies_record: bool,
    /// The broker's `errors.deadletterqueue.topic.name.prefix`.
    pub prefix: String,
    /// The broker's `errors.deadletterqueue.auto.create.topics.enable`.
    pub creates_topic: bool,
}

impl QueueSettings {
    /// Resolves the settings of a group.
    ///
    /// # Errors
    /// Fails like [`super::validate_group`], never for configs that were accepted.
    pub fn resolve(configs: &BTreeMap<String, String>, broker: &BrokerKeys) -> Result<Self, KeyError> {
        let values = GroupValues { configs, broker };
        let start = match values.text("share.auto.offset.reset")?.as_str() {
            "earliest" => QueueStart::Earliest,
            other => {
                other.strip_prefix("by_duration:").and_then(iso_duration).map_or(QueueStart::Latest, QueueStart::Before)
            }
        };
        let dead_letters = DeadLetterSettings {
            topic: values.text(DEAD_LETTER_TOPIC)?,
            copies_record: values.flag(COPIES_RECORD)?,
            prefix: broker.text("errors.deadletterqueue.topic.name.prefix")?,
            creates_topic: broker.flag("errors.deadletterqueue.auto.create.topics.enable")?,
        };
        Ok(Self {
            start,
            delivery_limit: values.number("share.delivery.count.limit")?,
            reads_committed: values.text("share.isolation.level")? == "read_committed",
            max_locks: values.integer("share.partition.max.record.locks")?,
            lock: values.ms("share.record.lock.duration.ms")?,
            may_renew: values.flag("share.renew.acknowledge.enable")?,
            backoff_ms: values.integer("share.delivery.backoff.ms")?,
            longest_backoff_ms: values.integer("share.delivery.backoff.max.ms")?,
            is_ordered: values.text("share.delivery.order")? == "key",
            expiry_ms: values.integer("share.record.expiry.ms")?,
            dead_letters: Some(dead_letters).filter(|it| !it.topic.is_empty()),
        })
    }
}

impl Default for QueueSettings {
    fn default() -> Self {
        of_defaults(|broker| Self::resolve(&BTreeMap::new(), broker))
    }
}

/// The settings of a broker for all share groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareOptions {
    /// `group.share.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `group.share.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `group.share.record.lock.duration.ms`.
    pub lock_ms: i32,
    /// `group.share.max.size`.
    pub max_size: usize,
    /// `group.share.max.share.sessions`.
    pub max_sessions: usize,
    /// `share.coordinator.write.timeout.ms`.
    pub write_timeout: Duration,
    /// `share.coordinator.state.topic.num.partitions`.
    pub topic_partitions: i32,
    /// `share.coordinator.state.topic.replication.factor`.
    pub topic_replication_factor: i16,
    /// `share.coordinator.state.topic.min.isr`.
    pub topic_min_insync: i32,
    /// `share.coordinator.state.topic.segment.bytes`.
    pub topic_segment_bytes: i32,
}

impl ShareOptions {
    pub(super) fn resolve(keys: &BrokerKeys) -> Result<Self, KeyError> {
        Ok(Self {
            session_timeout_ms: keys.number("group.share.session.timeout.ms")?,
            heartbeat_interval_ms: keys.number("group.share.heartbeat.interval.ms")?,
            lock_ms: keys.number("group.share.record.lock.duration.ms")?,
            max_size: keys.number("group.share.max.size")?,
            max_sessions: keys.number("group.share.max.share.sessions")?,
            write_timeout: keys.ms("share.coordinator.write.timeout.ms")?,
            topic_partitions: keys.number("share.coordinator.state.topic.num.partitions")?,
            topic_replication_factor: keys.number("share.coordinator.state.topic.replication.factor")?,
            topic_min_insync: keys.number("share.coordinator.state.topic.min.isr")?,
            topic_segment_bytes: keys.number("share.coordinator.state.topic.segment.bytes")?,
        })
    }
}

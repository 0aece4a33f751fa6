//! The settings of share groups: those of each group's delivery, and those of the coordinator that stores their state.

use super::group::GroupValues;
use super::keys::{BrokerKeys, Values};
use super::value::iso_duration;
use super::{KeyError, list_items, options::of_defaults};
use millrace_metadata::{HOLD_RETENTION, default_dead_letter_topic};
use std::collections::BTreeMap;
use std::time::Duration;

pub use millrace_metadata::DEAD_LETTER_TOPIC;

/// The group config that says whether its dead letters have the records.
pub const COPIES_RECORD: &str = "errors.deadletterqueue.copy.record.enable";
/// The group config that lists the topics whose files describe it.
pub const DECLARED_TOPICS: &str = "millrace.topics";

/// The group config that lists the topics on which a first worker has created it as a queue. No file removes them.
pub const WORKER_TOPICS: &str = "millrace.worker.topics";
/// The group config that says where it begins to read.
pub const QUEUE_START: &str = "share.auto.offset.reset";
/// The pause before a queue's second delivery, unless its configs have another.
pub const DEFAULT_BACKOFF_MS: u64 = 1_000;
/// The limit up to which that pause doubles.
const DEFAULT_MAX_BACKOFF_MS: u64 = 300_000;
/// The size of a hold that only the disk limits. It is the largest value of its config.
pub const UNLIMITED_HOLD: u64 = i64::MAX.unsigned_abs();

/// Returns the topics in one of the lists [`DECLARED_TOPICS`] and [`WORKER_TOPICS`].
pub fn listed_topics<'a>(configs: &'a BTreeMap<String, String>, list: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    configs.get(list).into_iter().flat_map(|list| list_items(list))
}

/// Returns the topics of which a file or a first worker has made a group a queue.
pub fn declared_topics(configs: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    let of_files = || listed_topics(configs, DECLARED_TOPICS);
    let of_workers = listed_topics(configs, WORKER_TOPICS).filter(move |topic| of_files().all(|other| other != *topic));
    of_files().chain(of_workers)
}

/// Returns true if a group has the defaults of a queue. Any other share group has Kafka's.
pub fn is_queue(configs: &BTreeMap<String, String>) -> bool {
    declared_topics(configs).next().is_some()
}

/// Returns the configs of a group. If it is a queue, those that it lacks get the values with which it keeps its jobs.
///
/// These defaults are not stored, so they also hold for every stored queue that lacks the keys.
pub(super) fn with_queue_defaults(group: &str, configs: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut all = configs.clone();
    if !is_queue(configs) {
        return all;
    }
    let mut defaults = vec![
        (QUEUE_START, "earliest".to_owned()),
        ("share.isolation.level", "read_committed".to_owned()),
        (HOLD_RETENTION, UNLIMITED_HOLD.to_string()),
        (DEAD_LETTER_TOPIC, default_dead_letter_topic(group)),
    ];
    // A backoff that is set without a limit does not double.
    if !configs.contains_key("share.delivery.backoff.ms") {
        defaults.push(("share.delivery.backoff.ms", DEFAULT_BACKOFF_MS.to_string()));
        defaults.push(("share.delivery.backoff.max.ms", DEFAULT_MAX_BACKOFF_MS.to_string()));
    }
    for (name, value) in defaults {
        all.entry(name.to_owned()).or_insert(value);
    }
    all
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
    /// Returns the settings in force for a group: with the defaults of a queue if it is one, and else with Kafka's.
    ///
    /// # Errors
    /// Fails like [`Self::resolve`].
    pub fn of_group(group: &str, configs: &BTreeMap<String, String>, broker: &BrokerKeys) -> Result<Self, KeyError> {
        let mut settings = Self::resolve(&with_queue_defaults(group, configs), broker)?;
        if let Some(letters) = &mut settings.dead_letters
            && is_queue(configs)
            && letters.topic == default_dead_letter_topic(group)
        {
            // The broker has chosen this name, so its limits for the names of clients do not apply.
            letters.prefix.clear();
            letters.creates_topic = true;
        }
        Ok(settings)
    }

    /// Resolves configs with Kafka's defaults.
    ///
    /// # Errors
    /// Fails like [`super::validate_group`], never for configs that were accepted.
    pub fn resolve(configs: &BTreeMap<String, String>, broker: &BrokerKeys) -> Result<Self, KeyError> {
        let values = GroupValues { configs, broker };
        let start = match values.text(QUEUE_START)?.as_str() {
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

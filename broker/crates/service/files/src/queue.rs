//! The queues of a topic file. Each is a share group with the settings of its deliveries, which are stored as group configs.
//!
//! ```toml
//! [[queue]]
//! group = "workers"
//! from = "beginning"                   # or "end", or an age such as "1h"
//! lock = "30s"
//! deliveries = 5
//! backoff = "1s"                       # or "0s"
//! max-backoff = "5m"
//! hold-retention = "10GiB"             # or false
//! order = "key"
//! expire-after = "1d"
//! dead-letter-topic = "dlq.jobs"       # or false
//! ```

use super::document::{Located, Section};
use super::owner::NamedOwner;
use millrace_config::kafka_keys::{DEAD_LETTER_TOPIC, DEFAULT_BACKOFF_MS, QUEUE_START};
use millrace_config::topic_name::check_topic_name;
use millrace_config::units;
use millrace_metadata::HOLD_RETENTION;
use millrace_model::IntoOrdered as _;
use std::collections::BTreeMap;
use std::time::Duration;

type Reader = fn(&Section<'_, '_>, &'static str) -> Option<Located<String>>;

/// The keys of a queue, each with its group config.
const KEYS: [(&str, &str, Reader); 12] = [
    ("from", QUEUE_START, |it, key| it.parsed(key, start)),
    ("lock", "share.record.lock.duration.ms", milliseconds),
    ("renew", "share.renew.acknowledge.enable", |it, key| Some(text(it.flag(key)?, |flag| flag.to_string()))),
    ("deliveries", "share.delivery.count.limit", count),
    ("in-flight", "share.partition.max.record.locks", count),
    ("backoff", "share.delivery.backoff.ms", backoff),
    ("max-backoff", "share.delivery.backoff.max.ms", milliseconds),
    ("order", "share.delivery.order", |it, key| it.parsed(key, order)),
    ("expire-after", "share.record.expiry.ms", |it, key| {
        Some(text(it.quantity(key, units::duration, ["1ms", "366d"])?, |time: Duration| time.as_millis().to_string()))
    }),
    ("committed-only", "share.isolation.level", |it, key| {
        Some(text(it.flag(key)?, |flag| if flag { "read_committed" } else { "read_uncommitted" }.to_owned()))
    }),
    ("hold-retention", HOLD_RETENTION, hold),
    ("dead-letter-topic", DEAD_LETTER_TOPIC, dead_letter_topic),
];

/// Returns the keys of a queue, each with the name of its group config.
pub fn keys() -> impl Iterator<Item = (&'static str, &'static str)> {
    KEYS.into_iter().map(|(key, config, _)| (key, config))
}

/// One `[[queue]]` of a topic file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queue {
    /// The share group.
    pub group: Located<String>,
    /// The group configs that the file sets.
    pub configs: BTreeMap<&'static str, Located<String>>,
    /// The owner of its dead letters, if the file names one.
    pub owner: Option<NamedOwner>,
}

impl Queue {
    /// Returns the configs that a file decides about, each with its value, or with `None` if it is to have its default.
    pub fn changes(&self) -> BTreeMap<String, Option<String>> {
        let mut changes = KEYS
            .iter()
            .map(|(_, name, _)| ((*name).to_owned(), self.configs.get(name).map(|it| it.value.clone())))
            .into_map();
        // This default is stored, because the partitions may still have leaders that know only Kafka's.
        if !self.configs.contains_key(QUEUE_START) {
            changes.insert(QUEUE_START.to_owned(), Some("earliest".to_owned()));
        }
        changes
    }
}

pub(super) fn read(root: &Section<'_, '_>) -> Vec<Queue> {
    let read = |section: Section<'_, '_>| {
        section.require("group", "missing: write group = \"NAME\", the group.id of the consumers");
        let group = section.parsed("group", |name| match name.len() {
            1..=255 => Ok(name.to_owned()),
            _ => Err("the name of a group has 1 to 255 bytes".to_owned()),
        });
        let configs = KEYS.iter().filter_map(|(key, name, read)| Some((*name, read(&section, key)?))).into_map();
        let ms = |name| configs.get(name).and_then(|it| it.value.parse::<u64>().ok());
        if let Some(longest) = ms("share.delivery.backoff.max.ms")
            && ms("share.delivery.backoff.ms").unwrap_or(DEFAULT_BACKOFF_MS) > longest
        {
            section.complain("max-backoff", "it limits a backoff that doubles: set backoff to a shorter time");
        }
        let owner = NamedOwner::read(&section);
        if owner.is_some() && configs.get(DEAD_LETTER_TOPIC).is_none_or(|topic| topic.value.is_empty()) {
            section.complain("owner", "it is the owner of the dead letters: add dead-letter-topic");
        }
        section.finish();
        Some(Queue { group: group?, configs, owner })
    };
    root.tables("queue").into_iter().filter_map(read).collect()
}

fn text<T>(Located { value, place }: Located<T>, show: impl FnOnce(T) -> String) -> Located<String> {
    Located { value: show(value), place }
}

fn count(section: &Section<'_, '_>, key: &'static str) -> Option<Located<String>> {
    Some(text(section.integer(key, 1, i32::MAX.into())?, |count: i32| count.to_string()))
}

fn milliseconds(section: &Section<'_, '_>, key: &'static str) -> Option<Located<String>> {
    Some(text(section.quantity(key, units::duration, ["1ms", "7d"])?, |time: Duration| time.as_millis().to_string()))
}

fn backoff(section: &Section<'_, '_>, key: &'static str) -> Option<Located<String>> {
    Some(text(section.quantity(key, units::duration, ["0s", "7d"])?, |time: Duration| time.as_millis().to_string()))
}

fn hold(section: &Section<'_, '_>, key: &'static str) -> Option<Located<String>> {
    if section.is_false(key) {
        return Some(Located { value: "0".to_owned(), place: section.place_of(key) });
    }
    Some(text(section.quantity(key, units::bytes, ["1MiB", "1048576GiB"])?, |bytes: u64| bytes.to_string()))
}

fn dead_letter_topic(section: &Section<'_, '_>, key: &'static str) -> Option<Located<String>> {
    if section.is_false(key) {
        return Some(Located { value: String::new(), place: section.place_of(key) });
    }
    section.parsed(key, |name| check_topic_name(name).map(|()| name.to_owned()))
}

fn order(text: &str) -> Result<String, String> {
    match text {
        "key" | "none" => Ok(text.to_owned()),
        _ => Err(format!("{text:?} is not an order: write key or none")),
    }
}

fn start(text: &str) -> Result<String, String> {
    match (text, units::duration(text.strip_suffix("ago").unwrap_or(text))) {
        ("beginning", _) => Ok("earliest".to_owned()),
        ("end", _) => Ok("latest".to_owned()),
        (_, Ok(age)) => Ok(format!("by_duration:PT{}S", age.as_secs_f64())),
        _ => Err(format!("{text:?} is not a start: write beginning, end, or an age such as 1h")),
    }
}

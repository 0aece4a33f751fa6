//! The group configs of Kafka 4.4, sorted by name.
//!
//! The default of each comes from a broker config (`consumer.session.timeout.ms` from
//! `group.consumer.session.timeout.ms`), and two others limit its value (`group.consumer.min.session.timeout.ms` and
//! `group.consumer.max.session.timeout.ms`).

use super::Effect::{Acts, Ignored};
use super::Kind::{Bool, Int, List, Long, Str};
use super::Rule::{Any, AtLeast, Between, OffsetReset, OneOf};
use super::keys::{BrokerKeys, Values, topic_value};
use super::topic::key;
use super::{Key, KeyError, Value, broker_key, conflict, conflict_of, find, list_items, parse};
use millrace_model::delivery::LONGEST_DELAY_MS;
use std::collections::BTreeMap;
use std::time::Duration;

#[rustfmt::skip]
static GROUP: &[Key] = &[
    key("consumer.assignment.interval.ms", Int, "1000", AtLeast(0), Ignored, &[("group.consumer.assignment.interval.ms", 1)], ""),
    key("consumer.heartbeat.interval.ms", Int, "5000", AtLeast(1), Acts, &[("group.consumer.heartbeat.interval.ms", 1)],
        "The heartbeat interval of the members."),
    key("consumer.session.timeout.ms", Int, "45000", AtLeast(1), Acts, &[("group.consumer.session.timeout.ms", 1)],
        "The time without a heartbeat after which a member is removed."),
    key("errors.deadletterqueue.copy.record.enable", Bool, "true", Any, Acts, &[],
        "Whether a dead letter contains a copy of the record, or only the \
         headers that identify it. Kafka's default is false."),
    key("errors.deadletterqueue.topic.name", Str, "", Any, Acts, &[],
        "The dead-letter topic for the records that a share group rejects or cannot deliver."),
    key("share.assignment.interval.ms", Int, "1000", AtLeast(0), Ignored, &[("group.share.assignment.interval.ms", 1)], ""),
    key("share.auto.offset.reset", Str, "latest", OffsetReset, Acts, &[],
        "Where a share group begins to read a partition."),
    key("share.delivery.count.limit", Int, "5", AtLeast(2), Acts, &[("group.share.delivery.count.limit", 1)],
        "The maximum number of delivery attempts for a record."),
    key("share.heartbeat.interval.ms", Int, "5000", AtLeast(1), Acts, &[("group.share.heartbeat.interval.ms", 1)],
        "The heartbeat interval of the members."),
    key("share.isolation.level", Str, "read_uncommitted", OneOf(&["read_committed", "read_uncommitted"]), Acts, &[],
        "Whether the members get records of open and aborted transactions."),
    key("share.partition.max.record.locks", Int, "2000", AtLeast(100), Acts, &[("group.share.partition.max.record.locks", 1)],
        "The maximum number of records of a partition that the members hold at once."),
    key("share.record.lock.duration.ms", Int, "30000", AtLeast(1000), Acts, &[("group.share.record.lock.duration.ms", 1)],
        "The time after which a record that was not acknowledged is delivered again."),
    key("share.renew.acknowledge.enable", Bool, "true", Any, Acts, &[],
        "Whether members can renew their locks."),
    key("share.session.timeout.ms", Int, "45000", AtLeast(1), Acts, &[("group.share.session.timeout.ms", 1)],
        "The time without a heartbeat after which a member is removed."),
    key("streams.assignment.interval.ms", Int, "1000", AtLeast(0), Ignored, &[("group.streams.assignment.interval.ms", 1)], ""),
    key("streams.assignor.name", Str, "sticky", Any, Ignored, &[("group.streams.assignors", 1)], ""),
    key("streams.heartbeat.interval.ms", Int, "5000", AtLeast(1), Acts, &[("group.streams.heartbeat.interval.ms", 1)],
        "The heartbeat interval of the members."),
    key("streams.initial.rebalance.delay.ms", Int, "3000", AtLeast(0), Acts, &[("group.streams.initial.rebalance.delay.ms", 1)],
        "The time for which a group without members waits for further ones before it assigns tasks."),
    key("streams.num.standby.replicas", Int, "0", AtLeast(0), Acts, &[("group.streams.num.standby.replicas", 1)],
        "The standby tasks for each task with state."),
    key("streams.rack.aware.assignment.tags", List, "", Any, Acts, &[("group.streams.rack.aware.assignment.tags", 1)],
        "The tags of clients over whose values the copies of a task are spread."),
    key("streams.session.timeout.ms", Int, "45000", AtLeast(1), Acts, &[("group.streams.session.timeout.ms", 1)],
        "The time without a heartbeat after which a member is removed."),
];

/// The longest backoff: seven days, which is the default retention of a topic.
const LONGEST_BACKOFF: i64 = 7 * 86_400_000;

/// Millrace's own configs, and those that Kafka does not list. DescribeConfigs has them only if they are set.
#[rustfmt::skip]
static UNLISTED: &[Key] = &[
    key("millrace.hold.retention.bytes", Long, "0", AtLeast(0), Acts, &[],
        "Retention keeps the records that a queue has not finished, up to this size in each partition. A queue without this \
         config keeps them while the disk has room."),
    key("millrace.topics", List, "", Any, Acts, &[],
        "The topics whose files describe this share group. It reads them even while it has no members, and has the defaults of a queue."),
    key("millrace.worker.topics", List, "", Any, Acts, &[],
        "The same for the topics on which a first worker has created the queue. Deleting the group removes them."),
    key("share.delivery.backoff.max.ms", Long, "0", Between(0, LONGEST_BACKOFF), Acts, &[],
        "If it is longer than `share.delivery.backoff.ms`, the backoff doubles with each delivery up to this, and varies by a fifth."),
    key("share.delivery.backoff.ms", Long, "0", Between(0, LONGEST_BACKOFF), Acts, &[],
        "The time before a record that was released, or whose lock has expired, is delivered again."),
    key("share.delivery.order", Str, "none", OneOf(&["none", "key"]), Acts, &[],
        "With `key`, a record is delivered only when the earlier records of its key are done with."),
    key("share.record.expiry.ms", Long, "0", Between(0, LONGEST_DELAY_MS), Acts, &[],
        "The time after its timestamp, or after its delivery time, at which a record is given up. With 0, there is none."),
    key("streams.acceptable.recovery.lag", Long, "10000", AtLeast(0), Acts, &[],
        "The maximum changelog lag, in offsets, with which a warm-up task can become active."),
    key("streams.num.warmup.replicas", Int, "2", AtLeast(0), Acts, &[],
        "The maximum number of warm-up tasks of a group. With 0, tasks move at once."),
];

/// Returns the group configs that Kafka lists, sorted by name.
pub fn group_keys() -> &'static [Key] {
    GROUP
}

/// Returns the other group configs, sorted by name.
pub fn unlisted_group_keys() -> &'static [Key] {
    UNLISTED
}

/// Returns the group config with this name.
pub fn group_key(name: &str) -> Option<&'static Key> {
    find(GROUP, name).or_else(|| find(UNLISTED, name))
}

/// Returns a group's own config that is a number, or else the default of its broker.
pub fn own_config<T: std::str::FromStr>(configs: Option<&BTreeMap<String, String>>, name: &str, default: T) -> T {
    configs.and_then(|configs| configs.get(name)?.trim().parse().ok()).unwrap_or(default)
}

/// The values in force of a group's configs.
pub(super) struct GroupValues<'a> {
    pub configs: &'a BTreeMap<String, String>,
    pub broker: &'a BrokerKeys,
}

impl Values for GroupValues<'_> {
    fn required(&self, name: &str) -> Result<Value, KeyError> {
        let key = group_key(name).ok_or_else(|| KeyError::UnknownGroupKey { name: name.to_owned() })?;
        topic_value(key, self.configs, self.broker)
    }
}

/// The settings of streams groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsOptions {
    /// `streams.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `streams.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `streams.initial.rebalance.delay.ms`.
    pub initial_delay_ms: i32,
    /// `streams.num.standby.replicas`.
    pub standbys: usize,
    /// `streams.num.warmup.replicas`.
    pub warmups: usize,
    /// `streams.acceptable.recovery.lag`.
    pub acceptable_lag: i64,
    /// `streams.rack.aware.assignment.tags`.
    pub tags: Vec<String>,
    /// `group.streams.max.size`.
    pub max_size: usize,
}

impl StreamsOptions {
    pub(super) fn resolve(broker: &BrokerKeys) -> Result<Self, KeyError> {
        let values = GroupValues { configs: &BTreeMap::new(), broker };
        Ok(Self {
            session_timeout_ms: values.number("streams.session.timeout.ms")?,
            heartbeat_interval_ms: values.number("streams.heartbeat.interval.ms")?,
            initial_delay_ms: values.number("streams.initial.rebalance.delay.ms")?,
            standbys: values.number("streams.num.standby.replicas")?,
            warmups: values.number("streams.num.warmup.replicas")?,
            acceptable_lag: values.integer("streams.acceptable.recovery.lag")?,
            tags: items(&values.text("streams.rack.aware.assignment.tags")?),
            max_size: broker.number("group.streams.max.size")?,
        })
    }

    /// Returns these settings with the group's own configs applied.
    #[must_use]
    pub fn over(&self, configs: Option<&BTreeMap<String, String>>) -> Self {
        let tags = configs.and_then(|configs| configs.get("streams.rack.aware.assignment.tags"));
        Self {
            session_timeout_ms: own_config(configs, "streams.session.timeout.ms", self.session_timeout_ms),
            heartbeat_interval_ms: own_config(configs, "streams.heartbeat.interval.ms", self.heartbeat_interval_ms),
            initial_delay_ms: own_config(configs, "streams.initial.rebalance.delay.ms", self.initial_delay_ms),
            standbys: own_config(configs, "streams.num.standby.replicas", self.standbys),
            warmups: own_config(configs, "streams.num.warmup.replicas", self.warmups),
            acceptable_lag: own_config(configs, "streams.acceptable.recovery.lag", self.acceptable_lag),
            tags: tags.map_or_else(|| self.tags.clone(), |tags| items(tags)),
            max_size: self.max_size,
        }
    }
}

fn items(list: &str) -> Vec<String> {
    list_items(list).map(str::to_owned).collect()
}

/// The settings of a group that Millrace applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    /// `consumer.heartbeat.interval.ms`.
    pub consumer_heartbeat_interval: Duration,
    /// `consumer.session.timeout.ms`.
    pub consumer_session_timeout: Duration,
}

impl GroupSettings {
    /// Returns these settings with the group's own configs applied.
    #[must_use]
    pub fn over(self, configs: Option<&BTreeMap<String, String>>) -> Self {
        let ms = |name: &str, otherwise| {
            let value = configs.and_then(|configs| configs.get(name)).and_then(|value| value.trim().parse().ok());
            value.map_or(otherwise, Duration::from_millis)
        };
        Self {
            consumer_heartbeat_interval: ms("consumer.heartbeat.interval.ms", self.consumer_heartbeat_interval),
            consumer_session_timeout: ms("consumer.session.timeout.ms", self.consumer_session_timeout),
        }
    }
}

/// Checks a group's configs: names, types, ranges, the broker's limits, and the rules between them.
///
/// # Errors
/// Fails with the first error, with Kafka's message.
pub fn validate_group(configs: &BTreeMap<String, String>, broker: &BrokerKeys) -> Result<(), KeyError> {
    if let Some(name) = configs.keys().find(|name| group_key(name).is_none()) {
        return Err(KeyError::UnknownGroupKey { name: name.clone() });
    }
    let mut parsed = Vec::new();
    for (name, text) in configs {
        if let Some(key) = group_key(name) {
            parsed.push((name, parse(key, text)?));
        }
    }
    for (name, value) in parsed {
        if let Value::Int(number) = value {
            bounded(name, number, broker)?;
        }
    }
    let values = GroupValues { configs, broker };
    let name = "errors.deadletterqueue.topic.name";
    if values.text(name)?.starts_with("__") {
        return Err(conflict(name, format!("{name}: DLQ topic name must not start with '__'")));
    }
    for kind in ["consumer", "share", "streams"] {
        let (session, heartbeat) = (format!("{kind}.session.timeout.ms"), format!("{kind}.heartbeat.interval.ms"));
        if values.integer(&session)? <= values.integer(&heartbeat)? {
            return Err(conflict_of(&session, &format!("must be greater than {heartbeat}")));
        }
    }
    Ok(())
}

/// Checks the rules between the broker's configs for groups, as Kafka does when it starts.
///
/// # Errors
/// Fails with the first contradiction, with Kafka's message. The error names a key that is set.
pub(super) fn check_broker(broker: &BrokerKeys) -> Result<(), KeyError> {
    for kind in ["consumer", "share", "streams"] {
        let key = |word: &str, what: &str| format!("group.{kind}.{word}{what}");
        let (session, heartbeat) = (key("", "session.timeout.ms"), key("", "heartbeat.interval.ms"));
        for what in ["heartbeat.interval.ms", "session.timeout.ms", "assignment.interval.ms"] {
            let (least, value, most) = (key("min.", what), key("", what), key("max.", what));
            holds(broker, &most, "greater than or equal to", &least, |most, least| most >= least)?;
            holds(broker, &value, "greater than or equal to", &least, |value, least| value >= least)?;
            holds(broker, &value, "less than or equal to", &most, |value, most| value <= most)?;
        }
        holds(broker, &heartbeat, "less than", &session, |heartbeat, session| heartbeat < session)?;
    }
    let (value, most) = ("group.streams.num.standby.replicas", "group.streams.max.standby.replicas");
    holds(broker, value, "less than or equal to", most, |value, most| value <= most)
}

fn holds(
    broker: &BrokerKeys,
    one: &str,
    how: &str,
    other: &str,
    is_so: impl Fn(i64, i64) -> bool,
) -> Result<(), KeyError> {
    if is_so(broker.integer(one)?, broker.integer(other)?) {
        return Ok(());
    }
    let name = if broker.get(one).is_some() { one } else { other };
    Err(conflict(name, format!("{one} must be {how} {other}")))
}

/// Checks a group config against the limits in the broker's configs.
fn bounded(name: &str, number: i64, broker: &BrokerKeys) -> Result<(), KeyError> {
    let Some((kind, rest)) = name.split_once('.') else { return Ok(()) };
    let rest = rest.strip_prefix("num.").unwrap_or(rest);
    let bound = |word: &str| match broker_key(&format!("group.{kind}.{word}.{rest}")) {
        Some(key) => broker.value(key),
        None => Ok(None),
    };
    match (bound("min")?, bound("max")?) {
        (Some(Value::Int(low)), Some(Value::Int(high))) if !(low..=high).contains(&number) => {
            Err(KeyError::OutOfRange { name: name.to_owned(), low, high })
        }
        (_, Some(Value::Int(high))) if number > high => {
            Err(conflict_of(name, &format!("must be less than or equal to {high}")))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka_keys::Effect;

    fn said(name: &str, value: &str) -> String {
        let configs = BTreeMap::from([(name.to_owned(), value.to_owned())]);
        validate_group(&configs, &BrokerKeys::default()).map_or_else(|error| error.to_string(), |()| String::new())
    }

    #[test]
    fn a_groups_config_is_refused_in_the_words_of_kafka() {
        assert_eq!(said("consumer.session.timeout.ms", "50000"), "");
        assert_eq!(
            said("consumer.session.timeout.ms", "1"),
            "consumer.session.timeout.ms must be in the range 45000 to 60000 inclusive."
        );
        assert_eq!(
            said("consumer.heartbeat.interval.ms", "99999"),
            "consumer.heartbeat.interval.ms must be in the range 5000 to 15000 inclusive."
        );
        assert_eq!(said("foo", "2"), "Unknown group config name: foo");
        assert!(said("share.auto.offset.reset", "x").starts_with("Invalid value x for configuration share.auto"));
        assert_eq!(said("share.auto.offset.reset", "by_duration:PT1H"), "");
        assert_ne!(said("share.auto.offset.reset", "by_duration:P1H"), "");
        assert_eq!(said("share.delivery.backoff.ms", "60000"), "");
        assert!(said("share.delivery.backoff.ms", "3155760000000").ends_with("Value must be no more than 604800000"));
    }

    #[test]
    fn every_group_key_and_its_stand_in_have_the_same_default() {
        assert!(GROUP.is_sorted_by(|a, b| a.name < b.name));
        for key in GROUP {
            let stand_in = key.synonyms.first().and_then(|(name, _)| broker_key(name));
            assert!(stand_in.is_none_or(|stand_in| stand_in.default == key.default), "{}", key.name);
            assert!(key.effect != Effect::Acts || !key.doc.is_empty(), "{}", key.name);
        }
        assert!(UNLISTED.is_sorted_by(|a, b| a.name < b.name));
    }
}

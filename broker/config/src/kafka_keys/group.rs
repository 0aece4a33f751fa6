//! The group configs of Kafka 4.4, sorted by name.
//!
//! The default of each comes from a broker config (`consumer.session.timeout.ms` from
//! `group.consumer.session.timeout.ms`), and two others limit its value (`group.consumer.min.session.timeout.ms` and
//! `group.consumer.max.session.timeout.ms`).

use super::Effect::{Acts, Ignored};
use super::Kind::{Bool, Int, List, Str};
use super::Rule::{Any, AtLeast, OffsetReset, OneOf};
use super::keys::{BrokerKeys, Values, as_integer, topic_value};
use super::topic::key;
use super::{Key, KeyError, Value, broker_key, find, parse};
use std::collections::BTreeMap;
use std::time::Duration;

#[rustfmt::skip]
static GROUP: &[Key] = &[
    key("consumer.assignment.interval.ms", Int, "1000", AtLeast(0), Ignored, &[("group.consumer.assignment.interval.ms", 1)], ""),
    key("consumer.heartbeat.interval.ms", Int, "5000", AtLeast(1), Acts, &[("group.consumer.heartbeat.interval.ms", 1)],
        "The heartbeat interval of the members."),
    key("consumer.session.timeout.ms", Int, "45000", AtLeast(1), Acts, &[("group.consumer.session.timeout.ms", 1)],
        "The time without a heartbeat after which a member is removed."),
    key("errors.deadletterqueue.copy.record.enable", Bool, "false", Any, Ignored, &[], ""),
    key("errors.deadletterqueue.topic.name", Str, "", Any, Ignored, &[], ""),
    key("share.assignment.interval.ms", Int, "1000", AtLeast(0), Ignored, &[("group.share.assignment.interval.ms", 1)], ""),
    key("share.auto.offset.reset", Str, "latest", OffsetReset, Ignored, &[], ""),
    key("share.delivery.count.limit", Int, "5", AtLeast(2), Ignored, &[("group.share.delivery.count.limit", 1)], ""),
    key("share.heartbeat.interval.ms", Int, "5000", AtLeast(1), Ignored, &[("group.share.heartbeat.interval.ms", 1)], ""),
    key("share.isolation.level", Str, "read_uncommitted", OneOf(&["read_committed", "read_uncommitted"]), Ignored, &[], ""),
    key("share.partition.max.record.locks", Int, "2000", AtLeast(100), Ignored, &[("group.share.partition.max.record.locks", 1)], ""),
    key("share.record.lock.duration.ms", Int, "30000", AtLeast(1000), Ignored, &[("group.share.record.lock.duration.ms", 1)], ""),
    key("share.renew.acknowledge.enable", Bool, "true", Any, Ignored, &[], ""),
    key("share.session.timeout.ms", Int, "45000", AtLeast(1), Ignored, &[("group.share.session.timeout.ms", 1)], ""),
    key("streams.assignment.interval.ms", Int, "1000", AtLeast(0), Ignored, &[("group.streams.assignment.interval.ms", 1)], ""),
    key("streams.assignor.name", Str, "sticky", Any, Ignored, &[("group.streams.assignors", 1)], ""),
    key("streams.heartbeat.interval.ms", Int, "5000", AtLeast(1), Ignored, &[("group.streams.heartbeat.interval.ms", 1)], ""),
    key("streams.initial.rebalance.delay.ms", Int, "3000", AtLeast(0), Ignored, &[("group.streams.initial.rebalance.delay.ms", 1)], ""),
    key("streams.num.standby.replicas", Int, "0", AtLeast(0), Ignored, &[("group.streams.num.standby.replicas", 1)], ""),
    key("streams.rack.aware.assignment.tags", List, "", Any, Ignored, &[("group.streams.rack.aware.assignment.tags", 1)], ""),
    key("streams.session.timeout.ms", Int, "45000", AtLeast(1), Ignored, &[("group.streams.session.timeout.ms", 1)], ""),
];

/// Returns all group configs, sorted by name.
pub fn group_keys() -> &'static [Key] {
    GROUP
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

fn integer(name: &str, configs: &BTreeMap<String, String>, broker: &BrokerKeys) -> Result<i64, KeyError> {
    let key = find(GROUP, name).ok_or_else(|| KeyError::UnknownGroupKey { name: name.to_owned() })?;
    as_integer(name, topic_value(key, configs, broker)?)
}

/// Checks a group's configs: names, types, ranges, the broker's limits, and the rules between them.
///
/// # Errors
/// Fails with the first error, with Kafka's message.
pub fn validate_group(configs: &BTreeMap<String, String>, broker: &BrokerKeys) -> Result<(), KeyError> {
    if let Some(name) = configs.keys().find(|name| find(GROUP, name).is_none()) {
        return Err(KeyError::UnknownGroupKey { name: name.clone() });
    }
    let mut parsed = Vec::new();
    for (name, text) in configs {
        if let Some(key) = find(GROUP, name) {
            parsed.push((name, parse(key, text)?));
        }
    }
    for (name, value) in parsed {
        if let Value::Int(number) = value {
            bounded(name, number, broker)?;
        }
    }
    for kind in ["consumer", "share", "streams"] {
        let (session, heartbeat) = (format!("{kind}.session.timeout.ms"), format!("{kind}.heartbeat.interval.ms"));
        if integer(&session, configs, broker)? <= integer(&heartbeat, configs, broker)? {
            let reason = format!("{session} must be greater than {heartbeat}");
            return Err(KeyError::Conflict { name: session, reason });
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
    Err(KeyError::Conflict { name: name.to_owned(), reason: format!("{one} must be {how} {other}") })
}

/// Checks a group config against the limits in the broker's configs.
fn bounded(name: &str, number: i64, broker: &BrokerKeys) -> Result<(), KeyError> {
    let Some((kind, rest)) = name.split_once('.') else { return Ok(()) };
    let rest = rest.strip_prefix("num.").unwrap_or(rest);
    let bound = |word: &str| match broker_key(&format!("group.{kind}.{word}.{rest}")) {
        Some(key) => broker.value(key),
        None => Ok(None),
    };
    let rule = match (bound("min")?, bound("max")?) {
        (Some(Value::Int(low)), Some(Value::Int(high))) if !(low..=high).contains(&number) => {
            format!("in the range {low} to {high} inclusive.")
        }
        (_, Some(Value::Int(high))) if number > high => format!("less than or equal to {high}"),
        _ => return Ok(()),
    };
    Err(KeyError::Conflict { name: name.to_owned(), reason: format!("{name} must be {rule}") })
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
    }

    #[test]
    fn every_group_key_and_its_stand_in_have_the_same_default() {
        assert!(GROUP.is_sorted_by(|a, b| a.name < b.name));
        for key in GROUP {
            let stand_in = key.synonyms.first().and_then(|(name, _)| broker_key(name));
            assert!(stand_in.is_none_or(|stand_in| stand_in.default == key.default), "{}", key.name);
            assert!(key.effect != Effect::Acts || !key.doc.is_empty(), "{}", key.name);
        }
        assert_eq!(integer("consumer.session.timeout.ms", &BTreeMap::new(), &BrokerKeys::default()), Ok(45_000));
    }
}

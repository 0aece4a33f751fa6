//! The configs that are in force for a topic to which only the brokers write.

use super::keys::{BrokerKeys, topic_value};
use super::topic_key;
use millrace_metadata::{InternalTopic, Topic};
use std::borrow::Cow;
use std::collections::BTreeMap;

const TIME_AHEAD: &str = "message.timestamp.after.max.ms";

/// Returns the configs that are in force for a topic, given its `own` ones.
pub fn in_force<'a>(
    topic: &Topic,
    own: &'a BTreeMap<String, String>,
    broker: &BrokerKeys,
) -> Cow<'a, BTreeMap<String, String>> {
    let mut configs = within_limits(&topic.name, own, broker);
    // A result has the time of its row, and that can be a field with a wrong year. A refusal would stop the query.
    if topic.build.is_some() && !own.contains_key(TIME_AHEAD) {
        configs.to_mut().insert(TIME_AHEAD.to_owned(), i64::MAX.to_string());
    }
    configs
}

/// Returns the configs of a topic. An internal one gets its limits in place of the values beyond them, be these its own or the broker's.
fn within_limits<'a>(
    topic: &str,
    own: &'a BTreeMap<String, String>,
    broker: &BrokerKeys,
) -> Cow<'a, BTreeMap<String, String>> {
    let mut configs = Cow::Borrowed(own);
    for (name, limit) in InternalTopic::of(topic).into_iter().flat_map(InternalTopic::limits) {
        let value = topic_key(name).and_then(|key| topic_value(key, own, broker).ok());
        if !value.is_some_and(|value| limit.admits(&value.to_string())) {
            configs.to_mut().insert(name.to_owned(), limit.nearest());
        }
    }
    configs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka_keys::{GroupOptions, TopicSettings, TxnOptions};

    #[test]
    fn the_topics_of_the_coordinators_get_their_usual_segments_by_default() {
        let of_groups = GroupOptions::default().offsets_topic_segment_bytes;
        assert_eq!(InternalTopic::Groups.usual_segment_bytes(), Some(of_groups.unsigned_abs()));
        let of_transactions = TxnOptions::default().log_segment_bytes;
        assert_eq!(InternalTopic::Transactions.usual_segment_bytes(), Some(of_transactions.unsigned_abs()));
    }

    #[test]
    fn a_stored_config_beyond_the_limits_does_not_silence_the_audit_log() {
        let pairs = [("cleanup.policy", "compact"), ("max.message.bytes", "1"), ("retention.ms", "-1")];
        let (own, broker) = (pairs.map(|(key, text)| (key.to_owned(), text.to_owned())).into(), BrokerKeys::default());
        let settings = TopicSettings::resolve(&within_limits("__millrace_audit", &own, &broker), &broker).unwrap();
        assert_eq!((settings.compact, settings.max_message_bytes, settings.retention), (false, 1_048_588, None));
        assert_eq!(*within_limits("__of_a_user", &own, &broker), own);
    }

    #[test]
    fn the_topic_between_two_steps_accepts_any_time() {
        let own = [(TIME_AHEAD.to_owned(), "0".to_owned())].into();
        let broker = BrokerKeys::default();
        let configs = within_limits("__repartition.orders.to_count", &own, &broker);
        assert_eq!(TopicSettings::resolve(&configs, &broker).unwrap().timestamp_after_max_ms, i64::MAX);
    }
}

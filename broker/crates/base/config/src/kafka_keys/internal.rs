//! The configs that are in force for an internal topic.

use super::keys::{BrokerKeys, topic_value};
use super::topic_key;
use millrace_metadata::InternalTopic;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Returns the configs of a topic. An internal one gets its limits in place of the values beyond them, be these its own or the broker's.
pub fn within_limits<'a>(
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
}

//! When the internal topics are synced. A record is only as safe as the offsets, transactions and states that concern it.

use super::{BrokerKeys, TopicSettings};
use millrace_metadata::{InternalTopic, Topic};

pub(super) const FLUSH_MESSAGES: &str = "flush.messages";
pub(super) const BROKER_FLUSH_MESSAGES: &str = "log.flush.interval.messages";

/// Returns true if a topic of users has the config `flush.messages=1`.
pub fn is_synced_topic(topic: &Topic) -> bool {
    let every = topic.config.get(FLUSH_MESSAGES).and_then(|text| text.trim().parse::<i64>().ok());
    every == Some(1) && InternalTopic::of(&topic.name).is_none()
}

impl TopicSettings {
    /// Makes an internal topic as durable as the topics that it serves. `has_synced_topic` is true if any topic of the cluster
    /// [is synced](is_synced_topic).
    pub fn adapt_syncs(&mut self, topic: &Topic, broker: &BrokerKeys, has_synced_topic: bool) {
        use InternalTopic::*;
        match InternalTopic::of(&topic.name) {
            // All topics share these logs, and a commit that concerns a synced topic must survive whatever its records do.
            Some(Groups | Transactions | Queues | ConnectorOffsets) => {
                if has_synced_topic && !topic.config.contains_key(FLUSH_MESSAGES) {
                    self.flush_messages = Some(1);
                }
            }
            // These copy `flush.messages` from their source. But they are committed together with offsets and outputs, which
            // are synced even if the source is not.
            Some(Changelog | Repartition | QueryTable | Inbox | LateRecords) => {
                self.syncs_when_alone = broker.get(BROKER_FLUSH_MESSAGES).is_none();
            }
            Some(PluginLogs | Audit) | None => {}
        }
    }
}

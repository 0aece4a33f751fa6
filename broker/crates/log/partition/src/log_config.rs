//! Converts the settings of a topic to the config of its logs.

use millrace_config::kafka_keys::TopicSettings;
use millrace_model::millis;
use millrace_storage::{Cleanup, Compaction, LogConfig};

/// Returns the config of the topic's logs.
pub fn log_config(topic: &TopicSettings) -> LogConfig {
    LogConfig {
        segment_bytes: topic.segment_bytes,
        segment_ms: millis(topic.roll_age()),
        segment_jitter_ms: millis(topic.segment_jitter),
        segment_index_bytes: topic.segment_index_bytes,
        index_interval_bytes: topic.index_interval_bytes,
        retention_ms: topic.retention.map(millis),
        retention_bytes: topic.retention_bytes,
        cleanup: Cleanup { delete: topic.delete, compact: topic.compact },
        compaction: compaction(topic),
        preallocate: topic.preallocate,
        file_delete_delay_ms: millis(topic.file_delete_delay),
        producer_id_expiration_ms: millis(topic.producer_id_expiration),
    }
}

/// Returns the settings of log compaction.
fn compaction(topic: &TopicSettings) -> Compaction {
    Compaction {
        min_dirty_ratio: topic.min_cleanable_dirty_ratio,
        max_lag_ms: topic.max_compaction_lag.map_or(i64::MAX, millis),
        min_lag_ms: millis(topic.min_compaction_lag),
        delete_retention_ms: millis(topic.delete_retention),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_config::kafka_keys::BrokerKeys;
    use std::collections::BTreeMap;

    #[test]
    fn a_topic_without_configs_gives_the_log_its_defaults() {
        let topic = TopicSettings::resolve(&BTreeMap::new(), &BrokerKeys::default()).unwrap();
        assert_eq!(log_config(&topic), LogConfig::default());
    }

    #[test]
    fn how_long_idle_producers_are_remembered_may_change_while_the_broker_runs() {
        let changed = BTreeMap::from([("producer.id.expiration.ms".to_owned(), "5000".to_owned())]);
        let keys = BrokerKeys::default().with_dynamic(&changed, None);
        let topic = TopicSettings::resolve(&BTreeMap::new(), &keys).unwrap();
        assert_eq!(log_config(&topic).producer_id_expiration_ms, 5_000);
    }
}

//! The parts of the [`BrokerSettings`](super::BrokerSettings) that the coordinators, the replication and the quorum get.

use super::keys::{BrokerKeys, Values};
use super::{GroupSettings, KeyError, Value, invalid};
use millrace_model::Compression;
use std::time::Duration;

/// The settings of groups, with the names of Kafka's `server.properties`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOptions {
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: i32,
    /// `group.min.session.timeout.ms`.
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub max_session_timeout_ms: i32,
    /// `group.max.size`.
    pub max_size: usize,
    /// `group.consumer.session.timeout.ms` and `group.consumer.heartbeat.interval.ms`, which each group can override.
    pub consumer: GroupSettings,
    /// `group.consumer.max.size`.
    pub consumer_max_size: usize,
    /// `group.consumer.assignors`; the first one is the default.
    pub consumer_assignors: Vec<String>,
    /// `group.consumer.assignment.interval.ms`.
    pub consumer_assignment_interval_ms: i64,
    /// `group.consumer.migration.policy`: true if classic groups can become consumer groups.
    pub consumer_upgrade: bool,
    /// `group.consumer.migration.policy`: true if consumer groups can become classic groups.
    pub consumer_downgrade: bool,
    /// The settings for share groups.
    pub share: super::ShareOptions,
    /// The settings for streams groups.
    pub streams: super::StreamsOptions,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval_ms: u64,
    /// `offsets.commit.timeout.ms`.
    pub offsets_commit_timeout_ms: u64,
    /// `offsets.topic.num.partitions`.
    pub offsets_topic_partitions: i32,
    /// `offsets.topic.replication.factor`; fewer if there are fewer brokers.
    pub offsets_topic_replication_factor: i16,
    /// `offsets.topic.segment.bytes`.
    pub offsets_topic_segment_bytes: i32,
    /// `offsets.topic.compression.codec`, if it is set to the number of a codec.
    pub offsets_topic_codec: Option<Compression>,
}

impl GroupOptions {
    pub(super) fn resolve(keys: &BrokerKeys) -> Result<Self, KeyError> {
        let policy = keys.text("group.consumer.migration.policy")?.to_ascii_lowercase();
        let codec_id: Option<i16> = keys.trimmed("offsets.topic.compression.codec").and_then(|id| id.parse().ok());
        Ok(Self {
            initial_rebalance_delay_ms: keys.number("group.initial.rebalance.delay.ms")?,
            min_session_timeout_ms: keys.number("group.min.session.timeout.ms")?,
            max_session_timeout_ms: keys.number("group.max.session.timeout.ms")?,
            max_size: keys.number("group.max.size")?,
            consumer: GroupSettings {
                consumer_session_timeout: keys.ms("group.consumer.session.timeout.ms")?,
                consumer_heartbeat_interval: keys.ms("group.consumer.heartbeat.interval.ms")?,
            },
            consumer_max_size: keys.number("group.consumer.max.size")?,
            consumer_assignors: assignors(keys.required("group.consumer.assignors")?)?,
            consumer_assignment_interval_ms: keys.number("group.consumer.assignment.interval.ms")?,
            consumer_upgrade: matches!(policy.as_str(), "upgrade" | "bidirectional"),
            consumer_downgrade: matches!(policy.as_str(), "downgrade" | "bidirectional"),
            share: super::ShareOptions::resolve(keys)?,
            streams: super::StreamsOptions::resolve(keys)?,
            offset_metadata_max_bytes: keys.number("offset.metadata.max.bytes")?,
            offsets_commit_timeout_ms: keys.number("offsets.commit.timeout.ms")?,
            offsets_retention_ms: keys.number::<i64>("offsets.retention.minutes")?.saturating_mul(60_000),
            offsets_retention_check_interval_ms: keys.number("offsets.retention.check.interval.ms")?,
            offsets_topic_partitions: keys.number("offsets.topic.num.partitions")?,
            offsets_topic_replication_factor: keys.number("offsets.topic.replication.factor")?,
            offsets_topic_segment_bytes: keys.number("offsets.topic.segment.bytes")?,
            offsets_topic_codec: Compression::ALL.into_iter().find(|codec| Some(codec.id()) == codec_id),
        })
    }
}

impl Default for GroupOptions {
    fn default() -> Self {
        of_defaults(Self::resolve)
    }
}

/// Checks that the assignors exist. Kafka would load others by their class names.
fn assignors(value: Value) -> Result<Vec<String>, KeyError> {
    match value {
        Value::List(names) if !names.is_empty() && names.iter().all(|name| name == "uniform" || name == "range") => {
            Ok(names)
        }
        other => Err(invalid("group.consumer.assignors", other, "the assignors are uniform and range")),
    }
}

/// The settings of the transaction coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnOptions {
    /// `transaction.max.timeout.ms`.
    pub max_timeout_ms: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub timeout_check_interval_ms: u64,
    /// `transactional.id.expiration.ms`.
    pub expiration_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiration_check_interval_ms: u64,
    /// `transaction.state.log.num.partitions`.
    pub log_partitions: i32,
    /// `transaction.state.log.replication.factor`; fewer where there are fewer brokers.
    pub log_replication_factor: i16,
    /// `transaction.state.log.min.isr`.
    pub log_min_insync: i32,
    /// `transaction.state.log.segment.bytes`.
    pub log_segment_bytes: i32,
}

impl TxnOptions {
    pub(super) fn resolve(keys: &BrokerKeys) -> Result<Self, KeyError> {
        Ok(Self {
            max_timeout_ms: keys.number("transaction.max.timeout.ms")?,
            timeout_check_interval_ms: keys.number("transaction.abort.timed.out.transaction.cleanup.interval.ms")?,
            expiration_ms: keys.number("transactional.id.expiration.ms")?,
            expiration_check_interval_ms: keys.number("transaction.remove.expired.transaction.cleanup.interval.ms")?,
            log_partitions: keys.number("transaction.state.log.num.partitions")?,
            log_replication_factor: keys.number("transaction.state.log.replication.factor")?,
            log_min_insync: keys.number("transaction.state.log.min.isr")?,
            log_segment_bytes: keys.number("transaction.state.log.segment.bytes")?,
        })
    }
}

impl Default for TxnOptions {
    fn default() -> Self {
        of_defaults(Self::resolve)
    }
}

#[expect(clippy::expect_used, reason = "a test resolves the defaults in the table of keys")]
pub(super) fn of_defaults<T>(resolve: fn(&BrokerKeys) -> Result<T, KeyError>) -> T {
    resolve(&BrokerKeys::default()).expect("the defaults of the keys are valid")
}

/// The timeouts of the voters that elect the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumOptions {
    /// `controller.quorum.fetch.timeout.ms`.
    pub fetch_timeout: Duration,
    /// `controller.quorum.election.timeout.ms`.
    pub election_timeout: Duration,
    /// `controller.quorum.election.backoff.max.ms`.
    pub max_election_backoff: Duration,
    /// `controller.quorum.request.timeout.ms`.
    pub request_timeout: Duration,
    /// `controller.quorum.retry.backoff.ms`.
    pub retry_backoff: Duration,
}

impl QuorumOptions {
    pub(super) fn resolve(keys: &BrokerKeys) -> Result<Self, KeyError> {
        Ok(Self {
            fetch_timeout: keys.ms("controller.quorum.fetch.timeout.ms")?,
            election_timeout: keys.ms("controller.quorum.election.timeout.ms")?,
            max_election_backoff: keys.ms("controller.quorum.election.backoff.max.ms")?,
            request_timeout: keys.ms("controller.quorum.request.timeout.ms")?,
            retry_backoff: keys.ms("controller.quorum.retry.backoff.ms")?,
        })
    }
}

/// The settings of the replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationOptions {
    /// `replica.lag.time.max.ms`.
    pub lag: Duration,
    /// `replica.fetch.wait.max.ms`.
    pub wait: Duration,
    /// `replica.fetch.backoff.ms`.
    pub backoff: Duration,
    /// `replica.fetch.max.bytes`.
    pub partition_bytes: i32,
    /// `replica.fetch.response.max.bytes`.
    pub response_bytes: i32,
}

impl ReplicationOptions {
    pub(super) fn resolve(keys: &BrokerKeys) -> Result<Self, KeyError> {
        Ok(Self {
            lag: keys.ms("replica.lag.time.max.ms")?,
            wait: keys.ms("replica.fetch.wait.max.ms")?,
            backoff: keys.ms("replica.fetch.backoff.ms")?,
            partition_bytes: keys.number("replica.fetch.max.bytes")?,
            response_bytes: keys.number("replica.fetch.response.max.bytes")?,
        })
    }
}

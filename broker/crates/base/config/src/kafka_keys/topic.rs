//! The topic configs of Kafka 4.4, sorted by name.

use super::Effect::{Acts, Refused};
use super::Kind::{Bool, Double, Int, List, Long, Str};
use super::Rule::{Any, AtLeast, Between, Fraction, GzipLevel, ListOf, OneOf, ThrottledReplicas};
use super::{Effect, Key, Kind, Rule};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 3_600_000;
/// Kafka's value for "no limit".
const MAX: &str = "9223372036854775807";

/// Returns the key of a topic or a group.
pub(super) const fn key(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    rule: Rule,
    effect: Effect,
    synonyms: &'static [(&'static str, i64)],
    doc: &'static str,
) -> Key {
    Key { name, kind, default: Some(default), rule, effect, dynamic: true, doc, synonyms }
}

#[rustfmt::skip]
pub(super) static TOPIC: &[Key] = &[
    key("cleanup.policy", List, "delete", ListOf(&["compact", "delete"]), Acts, &[("log.cleanup.policy", 1)],
        "How old segments are cleaned: delete, compact, or both."),
    key("compression.gzip.level", Int, "-1", GzipLevel, Acts, &[("compression.gzip.level", 1)],
        "The gzip level for batches that the broker compresses; -1 is the default of the codec."),
    key("compression.lz4.level", Int, "9", Between(1, 17), Acts, &[("compression.lz4.level", 1)],
        "The lz4 level for batches that the broker compresses: 9 is the fast compressor, all others use the slow one."),
    key("compression.type", Str, "producer", OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), Acts,
        &[("compression.type", 1)],
        "The codec in which batches are stored; producer keeps the codec of the producer."),
    key("compression.zstd.level", Int, "3", Between(-131_072, 22), Acts, &[("compression.zstd.level", 1)],
        "The zstd level for batches that the broker compresses."),
    key("delete.retention.ms", Long, "86400000", AtLeast(0), Acts, &[("log.cleaner.delete.retention.ms", 1)],
        "How long tombstones stay readable in a compacted topic."),
    key("errors.deadletterqueue.group.enable", Bool, "false", Any, Acts, &[],
        "Whether share groups may write their dead letters to the topic."),
    key("file.delete.delay.ms", Long, "60000", AtLeast(0), Acts, &[("log.segment.delete.delay.ms", 1)],
        "How long a deleted segment's files stay on disk under their .deleted names."),
    key("flush.messages", Long, MAX, AtLeast(1), Acts, &[("log.flush.interval.messages", 1)],
        "An fsync is due after this many records; 1 makes every ack wait for the disk. If it is not set, a replica syncs each record while no other one is in sync."),
    key("flush.ms", Long, MAX, AtLeast(0), Acts,
        &[("log.flush.interval.ms", 1), ("log.flush.scheduler.interval.ms", 1)],
        "An fsync is due once a record has waited this long."),
    key("follower.replication.throttled.replicas", List, "", ThrottledReplicas, Acts, &[],
        "Followers whose replication is throttled, as partition:broker, or * for all."),
    key("index.interval.bytes", Int, "4096", AtLeast(0), Acts, &[("log.index.interval.bytes", 1)],
        "An index entry is written after about this many bytes of records."),
    key("leader.replication.throttled.replicas", List, "", ThrottledReplicas, Acts, &[],
        "Leaders whose replication is throttled, as partition:broker, or * for all."),
    key("local.retention.bytes", Long, "-2", AtLeast(-2), Acts, &[("log.local.retention.bytes", 1)],
        "The number of bytes that each replica of a tiered topic keeps on its disk; -2 for retention.bytes, -1 for no limit."),
    key("local.retention.ms", Long, "-2", AtLeast(-2), Acts, &[("log.local.retention.ms", 1)],
        "How long the replicas of a tiered topic keep segments on their disks; -2 for retention.ms, -1 for no limit."),
    key("max.compaction.lag.ms", Long, MAX, AtLeast(1), Acts, &[("log.cleaner.max.compaction.lag.ms", 1)],
        "The longest time that a record may stay uncompacted."),
    key("max.decompressed.message.bytes", Int, "2147483639", Between(1, 2_147_483_639), Refused, &[("max.decompressed.message.bytes", 1)],
        "A limit for decompressed records; this broker stores batches without decompressing them, so it cannot be lowered."),
    key("max.message.bytes", Int, "1048588", AtLeast(0), Acts, &[("message.max.bytes", 1)],
        "The largest batch that producers can send, after compression."),
    key("message.timestamp.after.max.ms", Long, "3600000", AtLeast(0), Acts,
        &[("log.message.timestamp.after.max.ms", 1)],
        "How far a record's timestamp may be ahead of the broker's clock."),
    key("message.timestamp.before.max.ms", Long, MAX, AtLeast(0), Acts,
        &[("log.message.timestamp.before.max.ms", 1)],
        "How far a record's timestamp may be behind the broker's clock."),
    key("message.timestamp.type", Str, "CreateTime", OneOf(&["CreateTime", "LogAppendTime"]), Acts,
        &[("log.message.timestamp.type", 1)],
        "Whether records carry the producer's time or the time at which the broker appended them."),
    key("min.cleanable.dirty.ratio", Double, "0.5", Fraction(1.0), Acts, &[("log.cleaner.min.cleanable.ratio", 1)],
        "The share of the log that must be dirty before it is compacted."),
    key("min.compaction.lag.ms", Long, "0", AtLeast(0), Acts, &[("log.cleaner.min.compaction.lag.ms", 1)],
        "The shortest time that a record stays uncompacted."),
    key("min.insync.replicas", Int, "1", AtLeast(1), Acts, &[("min.insync.replicas", 1)],
        "The number of in-sync replicas that a batch with acks=all needs."),
    key("preallocate", Bool, "false", Any, Acts, &[("log.preallocate", 1)],
        "Whether segment files get their full size when they are created, and are truncated when they are closed."),
    key("remote.copy.lag.bytes", Long, "-1", AtLeast(-1), Acts, &[("log.remote.copy.lag.bytes", 1)],
        "A closed segment of a tiered topic is due for the bucket once this many bytes follow it; -1 for local.retention.bytes."),
    key("remote.copy.lag.ms", Long, "0", AtLeast(-1), Acts, &[("log.remote.copy.lag.ms", 1)],
        "A closed segment of a tiered topic is due for the bucket at this age; -1 for local.retention.ms."),
    key("remote.log.copy.disable", Bool, "false", Any, Acts, &[],
        "Whether a tiered topic stops deleting local segments that are in the bucket; its history stays readable."),
    key("remote.log.delete.on.disable", Bool, "false", Any, Acts, &[],
        "Whether the records that are only in the bucket are deleted once the topic is not tiered."),
    key("remote.storage.enable", Bool, "false", Any, Acts, &[],
        "Whether the topic is tiered: its replicas delete segments that are in the cluster's bucket, and readers get them from there."),
    key("retention.bytes", Long, "-1", Any, Acts, &[("log.retention.bytes", 1)],
        "The maximum number of bytes that each partition keeps; -1 for no limit."),
    key("retention.ms", Long, "604800000", AtLeast(-1), Acts,
        &[("log.retention.ms", 1), ("log.retention.minutes", MINUTE), ("log.retention.hours", HOUR)],
        "How long segments are kept; -1 for no limit."),
    key("segment.bytes", Int, "1073741824", AtLeast(1_048_576), Acts, &[("log.segment.bytes", 1)],
        "The size at which the active segment is closed and a new one begins."),
    key("segment.index.bytes", Int, "10485760", AtLeast(4), Acts, &[("log.index.size.max.bytes", 1)],
        "The largest size of an index file; a full index rolls the segment."),
    key("segment.jitter.ms", Long, "0", AtLeast(0), Acts, &[("log.roll.jitter.ms", 1), ("log.roll.jitter.hours", HOUR)],
        "The largest random reduction of segment.ms, so that segments do not roll at the same time."),
    key("segment.ms", Long, "604800000", AtLeast(1), Acts, &[("log.roll.ms", 1), ("log.roll.hours", HOUR)],
        "The age at which the active segment is closed and a new one begins."),
    key("unclean.leader.election.enable", Bool, "false", Any, Acts, &[("unclean.leader.election.enable", 1)],
        "Whether a replica that is not in sync may become leader, which can lose records."),
];

/// The topic configs of the backup, of tables and of dependents. Kafka lacks them, so DescribeConfigs lists them only if they are set.
#[rustfmt::skip]
pub(super) static OWN: &[Key] = &[
    key(millrace_metadata::BACKUP_ENABLE, Bool, "true", Any, Acts, &[],
        "Whether the records of the topic are in the backup; with false, a restore brings it back empty."),
    key(super::DELETE_SCOPE, Str, "partition", OneOf(&["partition", "topic"]), Acts, &[],
        "With topic, the broker repeats a tombstone in each other partition that has an older record of its key."),
    key(millrace_metadata::DEPENDENTS, Str, "refuse", OneOf(&["refuse", "stop"]), Acts, &[],
        "With stop, a deletion or a change of the topic stops the views, queries and plugins that it breaks, and is not refused."),
];

/// The beginnings of topic configs that belong to a cluster, or that would make a copy refuse old records.
const LOCAL_KEYS: [&str; 12] = [
    "follower.replication.",
    "leader.replication.",
    "local.retention.",
    "message.timestamp.after.",
    "message.timestamp.before.",
    "message.timestamp.difference.",
    "millrace.backup.",
    "millrace.delete.",
    "millrace.dependents",
    "min.insync.replicas",
    "remote.",
    "unclean.leader.",
];

/// Returns true if the copy of a topic in another cluster does not get this config of its original.
pub fn is_local_key(name: &str) -> bool {
    LOCAL_KEYS.iter().any(|local| name.starts_with(local))
}

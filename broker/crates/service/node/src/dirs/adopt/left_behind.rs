//! Finds the records that a takeover of Kafka's directories would leave behind. It only reads, so Kafka can start again after a refusal.

use super::kafka::{KAFKA_METADATA, KafkaMetadata};
use super::kraft::TOPIC;
use crate::base::StartError;
use millrace_metadata::REMOTE_STORAGE;
use millrace_model::NodeId;
use millrace_storage::io::Disk;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The topic in which Kafka lists its tiered segments, unless another class keeps that list.
const REMOTE_LOG_METADATA: &str = "__remote_log_metadata";
/// The most partitions that a refusal names.
const MAX_NAMED: usize = 10;
/// The largest checkpoint that is read, in bytes.
const MAX_CHECKPOINT: u64 = 256 << 20;

/// The directory of a partition.
struct LocalLog {
    /// The base offset of its first segment, if it has one.
    first_segment: Option<i64>,
    /// The first offset of the partition, including its tiered segments.
    start: i64,
    has_topic_id: bool,
}

/// The directories by topic and partition.
type LocalLogs = BTreeMap<String, BTreeMap<i32, LocalLog>>;

/// Fails unless the directories have all records of all partitions.
pub(super) fn check(
    disk: &dyn Disk,
    dirs: &[&PathBuf],
    kafka: Option<&KafkaMetadata>,
    node: NodeId,
) -> Result<(), StartError> {
    let mut logs = LocalLogs::new();
    dirs.iter().for_each(|dir| list_logs(disk, dir, &mut logs));
    refuse(
        &missing(&logs, kafka),
        "are in none of this broker's directories",
        "add the missing directories to log.dirs, or reassign the partitions to this broker in Kafka, or move the cluster with a \
         mirror (start/move-a-cluster.md). If a partition is lost for good, create an empty directory with its name",
    )?;
    refuse(
        &kafka.map(|kafka| out_of_sync(kafka, node)).unwrap_or_default(),
        "have newer records on other brokers",
        "start Kafka, wait until this broker is in sync, and stop it after the other brokers",
    )?;
    refuse(
        &tiered(&logs, kafka),
        "have records that are only in Kafka's tiered storage",
        "copy the topics with a mirror (start/move-a-cluster.md), or delete these records with kafka-delete-records.sh",
    )?;
    // With a metadata log, the ids are known, and any other directory is of no topic in Kafka either.
    let unnamed = select(&logs, |log| kafka.is_none() && !log.has_topic_id && log.first_segment.is_some());
    refuse(&unnamed, "have no topic id", "upgrade Kafka to KRaft first, or move these directories away")
}

fn refuse(partitions: &[String], reason: &'static str, next_step: &'static str) -> Result<(), StartError> {
    if partitions.is_empty() {
        return Ok(());
    }
    let mut named = partitions.get(..MAX_NAMED).unwrap_or(partitions).join(", ");
    if partitions.len() > MAX_NAMED {
        named.push_str(" and others");
    }
    Err(StartError::LeftBehind { partitions: named, reason, next_step })
}

fn list_logs(disk: &dyn Disk, dir: &Path, logs: &mut LocalLogs) {
    let checkpoint = disk.read(&dir.join("log-start-offset-checkpoint"), MAX_CHECKPOINT).unwrap_or_default();
    let checkpoint = String::from_utf8_lossy(&checkpoint);
    let entry = |line: &str| {
        let (partition, offset) = line.rsplit_once(' ')?;
        Some((partition.replace(' ', "-"), offset.parse::<i64>().ok()?))
    };
    let starts: BTreeMap<String, i64> = checkpoint.lines().filter_map(entry).collect();
    for name in disk.list(dir).unwrap_or_default() {
        let Some((topic, partition)) = name.rsplit_once('-').filter(|(topic, _)| *topic != KAFKA_METADATA) else {
            continue;
        };
        let Ok(partition) = partition.parse() else { continue };
        let Ok(files) = disk.list(&dir.join(&name)) else { continue };
        let log = LocalLog {
            first_segment: files.iter().filter_map(|file| file.strip_suffix(".log")?.parse().ok()).min(),
            start: starts.get(&name).copied().unwrap_or(0),
            has_topic_id: files.iter().any(|file| file == "partition.metadata"),
        };
        logs.entry(topic.to_owned()).or_default().insert(partition, log);
    }
}

/// Returns the partitions without a directory. Without Kafka's metadata, only a gap in their numbers shows them.
fn missing(logs: &LocalLogs, kafka: Option<&KafkaMetadata>) -> Vec<String> {
    let mut missing = Vec::new();
    if let Some(kafka) = kafka {
        for topic in kafka.topics() {
            let is_missing = |index: &&i32| logs.get(&topic.name).is_none_or(|here| !here.contains_key(index));
            missing.extend(topic.partitions.keys().filter(is_missing).map(|index| format!("{}-{index}", topic.name)));
        }
        return missing;
    }
    for (topic, here) in logs {
        let last = here.iter().rfind(|(_, log)| log.has_topic_id).map_or(0, |(index, _)| *index);
        let gaps = (0..last).filter(|index| !here.contains_key(index)).take(MAX_NAMED + 1);
        missing.extend(gaps.map(|index| format!("{topic}-{index}")));
    }
    missing
}

/// Returns the partitions that have gone on without this broker. The in-sync set is empty after the last replica has stopped.
fn out_of_sync(kafka: &KafkaMetadata, node: NodeId) -> Vec<String> {
    let mut behind = Vec::new();
    for topic in kafka.topics() {
        let others = topic.in_sync.iter().filter(|(_, isr)| !isr.is_empty() && !isr.contains(&node.get()));
        behind.extend(others.map(|(index, _)| format!("{}-{index}", topic.name)));
    }
    behind
}

/// Returns the tiered partitions that begin before their first local segment, with its offset.
fn tiered(logs: &LocalLogs, kafka: Option<&KafkaMetadata>) -> Vec<String> {
    let is_tiered = |topic: &str| match kafka {
        Some(kafka) => kafka
            .configs(TOPIC, topic)
            .get(REMOTE_STORAGE)
            .is_some_and(|value| value.trim().eq_ignore_ascii_case("true")),
        None => logs.contains_key(REMOTE_LOG_METADATA),
    };
    let mut partitions = Vec::new();
    for (topic, here) in logs.iter().filter(|(topic, _)| is_tiered(topic)) {
        for (index, log) in here {
            let first = log.first_segment.filter(|first| *first > log.start);
            partitions.extend(first.map(|first| format!("{topic}-{index} before offset {first}")));
        }
    }
    partitions
}

/// Returns the names of the directories that meet a condition.
fn select(logs: &LocalLogs, condition: impl Fn(&LocalLog) -> bool) -> Vec<String> {
    let all = logs.iter().flat_map(|(topic, here)| here.iter().map(move |(index, log)| (topic, index, log)));
    all.filter(|(_, _, log)| condition(log)).map(|(topic, index, _)| format!("{topic}-{index}")).collect()
}

//! Finds the topics in a data directory from the partitions' directories and Kafka's metadata log.

use super::kafka::{KAFKA_METADATA, KafkaMetadata, KafkaTopic};
use millrace_metadata::MAX_PARTITIONS_PER_COMMAND;
use millrace_model::{LeaderEpoch, TopicId};
use millrace_storage::data_dir::{DataDirs, PartitionDir};
use millrace_storage::{GenerationStart, StorageError};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A topic in the data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Found {
    /// The topic's name.
    pub(super) name: String,
    /// The topic's id.
    pub(super) id: TopicId,
    /// The next leader epoch of each partition.
    pub(super) leader_epochs: Vec<LeaderEpoch>,
    /// True if Kafka's metadata log contains the topic.
    pub(super) known: bool,
    /// The plugins (`name@version:hash`) that processed its newest records, separated by spaces.
    pub(super) plugins: Arc<str>,
}

/// The newest leader epoch by partition. −1 if the directory has no epoch.
type Epochs = BTreeMap<i32, i32>;

/// Returns the topics whose partitions are in the directory. Those in Kafka's metadata log come first, so that they
/// keep their names if another topic has the same name.
pub(super) fn topics(dirs: &DataDirs, kafka: Option<&KafkaMetadata>) -> Result<Vec<Found>, StorageError> {
    let mut found: BTreeMap<(String, TopicId), Epochs> = BTreeMap::new();
    let mut newest: BTreeMap<TopicId, GenerationStart> = BTreeMap::new();
    let mut partitions = Vec::new();
    for (_, dir) in dirs.iter() {
        partitions.extend(dir.verified_partitions(&|_| None)?.into_iter().map(|partition| (dir, partition)));
    }
    for (dir, partition) in partitions {
        if partition.topic == KAFKA_METADATA {
            continue;
        }
        let Some(id) = partition.topic_id.or_else(|| id_of(&partition, kafka?)) else { continue };
        if kafka.is_some_and(|kafka| kafka.was_removed(id)) {
            tracing::warn!(directory = %partition.path.display(), "the directory is of a topic that was deleted in Kafka");
            continue;
        }
        let epoch = dir.last_epoch(&partition)?.map_or(-1, LeaderEpoch::get);
        if let Some(last) = dir.last_generation(&partition)?
            && newest.get(&id).is_none_or(|other| other.generation < last.generation)
        {
            newest.insert(id, last);
        }
        found.entry((partition.topic, id)).or_default().insert(partition.partition.get(), epoch);
    }
    let known = |name: &str, id| kafka.and_then(|kafka| kafka.topic(id, name));
    let topics = found.into_iter().filter_map(|((name, id), epochs)| {
        let plugins = newest.remove(&id).map(|last| last.plugins).unwrap_or_default();
        Some(Found { plugins, ..whole(known(&name, id), name, id, &epochs)? })
    });
    let mut topics: Vec<_> = topics.collect();
    topics.sort_by_key(|topic| !topic.known);
    Ok(topics)
}

/// Returns the topic id of a directory without `partition.metadata`, if Kafka's metadata log contains the partition.
fn id_of(partition: &PartitionDir, kafka: &KafkaMetadata) -> Option<TopicId> {
    let id = kafka.id_of(&partition.topic)?;
    let topic = kafka.topic(id, &partition.topic)?;
    topic.partitions.contains_key(&partition.partition.get()).then_some(id)
}

/// Completes the partitions of a topic, which must be numbered without gaps. Partitions without a directory are created
/// empty.
fn whole(known: Option<&KafkaTopic>, name: String, id: TopicId, here: &Epochs) -> Option<Found> {
    let none = Epochs::new();
    let there = known.map_or(&none, |topic| &topic.partitions);
    let last = here.keys().chain(there.keys()).copied().max()?;
    let count = usize::try_from(last).unwrap_or(usize::MAX).saturating_add(1);
    let missing = count.saturating_sub(here.len());
    if count.saturating_sub(here.len().max(there.len())) > MAX_PARTITIONS_PER_COMMAND {
        tracing::error!(topic = %name, missing, last, "a topic cannot be adopted: most of its partitions have no directory");
        return None;
    }
    if missing > 0 {
        tracing::warn!(topic = %name, missing, "partitions without a directory are created empty");
    }
    let epoch = |of: &Epochs, partition| of.get(&partition).copied().unwrap_or(-1);
    let next = |partition| LeaderEpoch::new(epoch(here, partition).max(epoch(there, partition)).saturating_add(1));
    let (leader_epochs, known) = ((0..=last).map(next).collect(), known.is_some());
    Some(Found { name, id, leader_epochs, known, plugins: Arc::default() })
}

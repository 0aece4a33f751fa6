//! Adopts the topics whose partitions are in a data directory.
//!
//! A data directory that is new to the cluster may have been written by Kafka, or the cluster's own metadata may have
//! been lost. Every topic in it is created with the id in its `partition.metadata`. From then on, the cluster's
//! metadata determines which topics exist. Configs, leader epochs, producer ids, ACLs, users and quotas come from Kafka's metadata log, if
//! it exists and Millrace has never used the directory. Later, Kafka's log would be out of date.
//!
//! Invariants:
//! - A directory counts as adopted once [`Command::AdoptDirectory`] is committed, which is proposed after all topics were created. If a start
//!   is interrupted before, the next one continues.
//! - Only directories of topics that this cluster deleted are removed. Other directories without a topic are renamed to `…-stray`, as Kafka
//!   does, with a warning.
//! - A topic whose configs are not known is created with configs that never delete a record.
//! - Kafka's directories are refused unless they have all records of all its partitions.
//! - A topic that had plugins accepts no records without them.

mod configs;
mod kafka;
mod kraft;
mod left_behind;
mod log_error;
mod plugins;
mod security;
mod survey;
#[cfg(test)]
mod tests;

pub use kraft::is_kafka_record;
pub use log_error::KafkaLogError;
pub use security::kafka_credentials;

use crate::base::{CLUSTER_DIR, StartError};
use kafka::{KAFKA_METADATA, KAFKA_METADATA_DIR, KafkaMetadata};
use millrace_cluster::{ClusterHandle, ProposeError};
use millrace_config::builtin::Builtin;
use millrace_config::kafka_keys::{BrokerKeys, lost_security};
use millrace_files::NodeOptions;
use millrace_metadata::{Command, Image, MAX_PARTITIONS_PER_COMMAND, NewTopic, Placement, Response};
use millrace_model::{NodeId, Random};
use millrace_storage::StorageError;
use millrace_storage::data_dir::{DataDir, DataDirs, PartitionDir};
use millrace_storage::io::Disk;
use std::path::{Path, PathBuf};
use survey::Found;
use uuid::Uuid;

/// The broker configs that determine the retention of topics without their own `retention.ms`.
const RETENTION: [&str; 3] = ["log.retention.ms", "log.retention.minutes", "log.retention.hours"];

/// Returns the directory of Kafka's metadata log.
fn kafka_log(disk: &dyn Disk, data_dir: &Path, keys: &BrokerKeys) -> PathBuf {
    let own = data_dir.join(KAFKA_METADATA_DIR);
    let separate = keys.get("metadata.log.dir").filter(|_| disk.stat(&own).is_err());
    separate.map_or(own, |dir| Path::new(dir).join(KAFKA_METADATA_DIR))
}

/// Fails if an adoption would lose records of Kafka's, or dynamic configs that secure its listeners. Changes nothing.
pub(super) fn check_complete(options: &NodeOptions, disk: &dyn Disk) -> Result<(), StartError> {
    let dirs: Vec<_> = std::iter::once(&options.data_dir).chain(&options.further_data_dirs).collect();
    if DataDir::was_used(disk, &options.data_dir) {
        return Ok(());
    }
    // The adoption itself warns of a log that cannot be read.
    let path = kafka_log(disk, &options.data_dir, &options.keys);
    let kafka = KafkaMetadata::read(disk, &path).ok().flatten();
    // A node that has lost its first disk, or was restored, has partitions that are not Kafka's.
    let is_own = |dir: &&PathBuf| DataDir::was_used(disk, dir);
    if !dirs.iter().any(is_own) && (kafka.is_some() || disk.stat(&options.data_dir.join(CLUSTER_DIR)).is_err()) {
        left_behind::check(disk, &dirs, kafka.as_ref(), options.node_id)?;
    }
    let Some(kafka) = kafka else { return Ok(()) };
    let mut dynamic = kafka.configs(kraft::BROKER, "");
    dynamic.extend(kafka.configs(kraft::BROKER, &options.node_id.to_string()));
    match lost_security(&dynamic, &options.keys) {
        lost if lost.is_empty() => Ok(()),
        lost => Err(StartError::DynamicSecurity { keys: lost.join(", "), node: options.node_id.get() }),
    }
}

/// The adoption of one data directory.
#[derive(Debug)]
pub(super) struct Adoption<'a> {
    pub(super) dirs: &'a DataDirs,
    pub(super) disk: &'a dyn Disk,
    pub(super) cluster: &'a ClusterHandle,
    pub(super) node: NodeId,
    /// The directory's id.
    pub(super) directory: Uuid,
    pub(super) keys: &'a BrokerKeys,
    pub(super) random: &'a dyn Random,
    pub(super) builtins: &'a [Builtin],
}

impl Adoption<'_> {
    /// Creates the topics whose partitions are in the directory, unless it was adopted before.
    pub(super) async fn run(&self) -> Result<(), StartError> {
        loop {
            match self.adopt().await {
                // The controller has failed meanwhile, or there is none. The metadata shows which commands took effect.
                Err(StartError::Propose(error @ (ProposeError::Unknown { .. } | ProposeError::TimedOut { .. })))
                    if self.cluster.expected_brokers() > 1 =>
                {
                    tracing::warn!(%error, "the topics of the data directory may not be known to the cluster yet; trying again");
                }
                outcome => return outcome,
            }
        }
    }

    async fn adopt(&self) -> Result<(), StartError> {
        let image = self.cluster.image();
        if image.has_adopted(self.directory) {
            return Ok(());
        }
        if let Some(path) = self.dirs.offline().first() {
            let reason =
                "cannot be used, and a first start needs all data directories; repair it, or remove it from the list";
            return Err(StartError::Directory { path: path.clone(), reason });
        }
        let kafka = self.kafka_metadata();
        let mut found = survey::topics(self.dirs, kafka.as_ref())?;
        if let Some(kafka) = &kafka {
            self.adopt_security(&kafka.security).await?;
        }
        found.retain(|found| image.topic_by_id(found.id).is_none() && !image.was_deleted(found.id));
        if !found.is_empty() {
            tracing::info!(topics = found.len(), "adopting the topics that are in the data directory");
            let known = kafka.as_ref().filter(|_| found.iter().all(|found| found.known));
            self.skip_producer_ids(&image, known).await?;
            self.warn_of_retention(&found, kafka.as_ref());
        }
        for chunk in in_chunks(found) {
            let topics = chunk.into_iter().map(|found| self.topic(found, kafka.as_ref())).collect();
            self.create(topics).await?;
        }
        self.conclude(&kafka.unwrap_or_default()).await
    }

    /// Reads Kafka's metadata log. Returns `None` if it is missing, damaged or out of date.
    fn kafka_metadata(&self) -> Option<KafkaMetadata> {
        let path = kafka_log(self.disk, self.dirs.first().path(), self.keys);
        let kafka = match KafkaMetadata::read(self.disk, &path) {
            Ok(kafka) => kafka?,
            Err(error) => {
                let reason = error.to_string();
                tracing::warn!(directory = %path.display(), reason, "Kafka's metadata log cannot be read, so no config, ACL, user or quota is adopted");
                return None;
            }
        };
        if !self.dirs.first().is_foreign() {
            tracing::warn!("the cluster's metadata was lost; Kafka's metadata log is older than that and is ignored");
            return None;
        }
        for (what, records) in &kafka.not_adopted {
            tracing::warn!(what, records, "Kafka's metadata log has records of a kind that is not adopted");
        }
        Some(kafka)
    }

    /// Warns about topics that use the broker's retention. Kafka read it from `server.properties`, which is not in the
    /// data directory.
    fn warn_of_retention(&self, found: &[Found], kafka: Option<&KafkaMetadata>) {
        let (Some(kafka), false) = (kafka, RETENTION.iter().any(|key| self.keys.get(key).is_some())) else { return };
        let follows = |found: &&Found| found.known && configs::follows_the_broker(&found.name, kafka);
        let topics = found.iter().filter(follows).count();
        if topics > 0 {
            tracing::warn!(
                topics,
                "topics without a retention.ms of their own now keep records for this broker's log.retention.ms; \
                 the retention in Kafka's server.properties is not adopted",
            );
        }
    }

    fn topic(&self, found: Found, kafka: Option<&KafkaMetadata>) -> NewTopic {
        let config = match kafka {
            Some(kafka) if found.known => configs::of_topic(&found.name, kafka, self.keys),
            _ => {
                tracing::warn!(
                    topic = %found.name,
                    "the topic's configs are not known; it keeps all records until its retention.ms is set",
                );
                configs::without_removal(&found.name)
            }
        };
        let attachments = plugins::attachments(&found.plugins);
        if !attachments.is_empty() {
            tracing::error!(
                topic = %found.name,
                plugins = %found.plugins,
                "the configs of the topic's plugins were lost with the cluster's metadata; it accepts no records until its topic file is applied",
            );
        }
        NewTopic {
            id: found.id,
            name: found.name,
            config,
            placement: Placement::Found { broker: self.node, leader_epochs: found.leader_epochs },
            attachments,
        }
    }

    async fn create(&self, mut topics: Vec<NewTopic>) -> Result<(), StartError> {
        for attachment in topics.iter_mut().flat_map(|topic| &mut topic.attachments) {
            let image = self.cluster.image();
            let entry = plugins::registration(&attachment.plugin, self.builtins, &image);
            attachment.plugin = entry.reference();
            match image.plugin(&entry.name, &entry.version) {
                // The version was deleted and pushed again with another component. It does not matter which of them does not start.
                Some(known) => attachment.plugin.hash = known.hash,
                None => {
                    self.cluster.propose(Command::RegisterPlugin(entry)).await?;
                }
            }
        }
        let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
        if let Response::Created(answers) = self.cluster.propose(Command::CreateTopics { topics }).await? {
            for (topic, answer) in names.iter().zip(answers) {
                if let Err(reason) = answer {
                    tracing::error!(topic, %reason, "a topic cannot be adopted; its directories are set aside");
                }
            }
        }
        Ok(())
    }

    /// Allocates the producer ids that occur in the logs, so that no new producer gets one of them. Its first batches
    /// would be treated as retries and dropped.
    async fn skip_producer_ids(&self, image: &Image, kafka: Option<&KafkaMetadata>) -> Result<(), StartError> {
        // The number of ids to skip if it is not known which ones were allocated. Brokers allocate a thousand at a
        // time, so a cluster uses far fewer in total.
        const FAR: u32 = 1 << 31;
        let next = image.next_producer_id().get();
        let mut missing = match kafka {
            Some(kafka) => kafka.next_producer_id.saturating_sub(next),
            None if next >= i64::from(FAR) => 0,
            // A random number, because the directory may have been adopted before.
            None => i64::from(FAR) | i64::try_from(self.random.u64() >> 33).unwrap_or(0),
        };
        while missing > 0 {
            let count = u32::try_from(missing).unwrap_or(u32::MAX);
            self.cluster.propose(Command::AllocateProducerIds { count }).await?;
            missing -= i64::from(count);
        }
        Ok(())
    }

    async fn conclude(&self, kafka: &KafkaMetadata) -> Result<(), StartError> {
        let image = self.cluster.image();
        let mut commands = configs::of_the_rest(kafka, self.node, self.keys, image.cluster_config());
        commands.push(Command::AdoptDirectory { directory: self.directory });
        self.cluster.propose(Command::All(commands)).await?;
        Ok(())
    }
}

/// Splits the topics into chunks, so that each command creates a limited number of partitions. This keeps the entries
/// of the metadata log small.
fn in_chunks(found: Vec<Found>) -> Vec<Vec<Found>> {
    let mut chunks: Vec<Vec<Found>> = Vec::new();
    let mut partitions = 0_usize;
    for topic in found {
        partitions = partitions.saturating_add(topic.leader_epochs.len());
        match chunks.last_mut().filter(|_| partitions <= MAX_PARTITIONS_PER_COMMAND) {
            Some(chunk) => chunk.push(topic),
            None => {
                partitions = topic.leader_epochs.len();
                chunks.push(vec![topic]);
            }
        }
    }
    chunks
}

/// Brings the directories of partitions in line with the metadata after the adoption. Directories of deleted topics are
/// removed, and directories without a topic are renamed to `…-stray`. Checkpoint entries of missing partitions are
/// removed.
pub fn put_in_order(dir: &mut DataDir, image: &Image) -> Result<(), StorageError> {
    for partition in dir.verified_partitions(&|name| image.topic(name).map(|topic| topic.id))? {
        if partition.topic == KAFKA_METADATA {
            continue;
        }
        match (stranger(&partition, image), partition.topic_id) {
            (None, Some(_)) => {}
            // The topic id is written when the partition is opened. Writing it here could fail on a full disk and
            // prevent the start.
            (None, None) if dir.is_bare(&partition.path)? => {}
            (None, None) => name(dir, &partition, image)?,
            (Some(_), Some(id)) if image.was_deleted(id) => {
                tracing::info!(directory = %partition.path.display(), "removing the directory of a deleted topic");
                dir.set_deleted(&partition)?;
            }
            (Some(reason), Some(_)) => {
                let aside = dir.set_astray(&partition)?;
                tracing::warn!(
                    directory = %partition.path.display(),
                    aside = %aside.display(),
                    reason,
                    "a directory that belongs to no topic is renamed; its files are kept",
                );
            }
            (Some(reason), None) => tracing::warn!(
                directory = %partition.path.display(),
                reason,
                "a directory without a topic id is ignored",
            ),
        }
    }
    // The renamed directories show that these entries are not those of a lost log, so they go last.
    let forgotten = dir.forget_missing();
    for deleted in dir.deleted()? {
        deleted.remove()?;
    }
    // A full disk has space now.
    forgotten.or_else(|_| dir.forget_missing())
}

/// Returns a log that the image knows neither as a partition nor as part of a deleted topic.
pub(super) fn unknown_log(dirs: &DataDirs, image: &Image) -> Option<PathBuf> {
    let id_of = |name: &str| image.topic(name).map(|topic| topic.id);
    // A directory that cannot be listed goes offline when it is put in order.
    let mut partitions = dirs.iter().flat_map(|(_, dir)| dir.verified_partitions(&id_of).unwrap_or_default());
    let unknown = partitions.find(|partition| {
        partition.topic != KAFKA_METADATA
            && partition.topic_id.is_some_and(|id| !image.was_deleted(id))
            && stranger(partition, image).is_some()
    });
    unknown.map(|partition| partition.path)
}

/// Returns the reason why a directory does not belong to a topic of the image, or `None` if it does.
fn stranger(partition: &PartitionDir, image: &Image) -> Option<&'static str> {
    let Some(topic) = image.topic(&partition.topic) else {
        return Some(match image.colliding_topic(&partition.topic) {
            Some(_) => "the cluster has a topic whose name differs only in '.' and '_'",
            None => "the cluster has no topic of this name",
        });
    };
    match partition.topic_id {
        Some(id) if id != topic.id => Some("the cluster's topic of this name has another id"),
        _ if topic.partition(partition.partition).is_none() => Some("the cluster's topic has fewer partitions"),
        _ => None,
    }
}

/// Writes the topic id of a directory that has lost it, and that has no other sign of its owner. A power loss soon
/// after its creation can cause that if it has no file `topic-id-ID`, which Kafka does not write.
fn name(dir: &DataDir, partition: &PartitionDir, image: &Image) -> Result<(), StorageError> {
    let Some(topic) = image.topic(&partition.topic) else { return Ok(()) };
    tracing::warn!(directory = %partition.path.display(), topic = %topic.name, "the topic id of a directory was lost and is written again");
    dir.name(partition, topic.id)
}

//! Reads Kafka's metadata log (`__cluster_metadata-0`): the newest snapshot and the records after it.
//!
//! The log is never written. If a part of it is missing or invalid, the whole log is ignored, because the missing part
//! may contain the retention of a topic.

use super::kraft::{self, MetadataRecord};
use super::log_error::KafkaLogError;
use super::security::KafkaSecurity;
use millrace_model::batch::HEADER_LEN;
use millrace_model::record::Records;
use millrace_model::{Batch, BatchHeader, TopicId};
use millrace_storage::io::{Disk, DiskFile, Open};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The topic of Kafka's metadata log.
pub(super) const KAFKA_METADATA: &str = "__cluster_metadata";
/// The directory of Kafka's metadata log.
pub(super) const KAFKA_METADATA_DIR: &str = "__cluster_metadata-0";

/// The largest batch that is read. Kafka's own limit is 8 MiB.
const MAX_BATCH: usize = 64 << 20;

/// The state of Kafka's cluster after all records of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KafkaMetadata {
    topics: BTreeMap<TopicId, KafkaTopic>,
    by_name: BTreeMap<String, TopicId>,
    removed: BTreeSet<TopicId>,
    configs: BTreeMap<(i8, String), BTreeMap<String, String>>,
    /// The first producer id that was not allocated.
    pub(super) next_producer_id: i64,
    pub(super) security: KafkaSecurity,
    /// The number of records that are not adopted, by kind.
    pub(super) not_adopted: BTreeMap<&'static str, usize>,
}

/// A topic in Kafka's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KafkaTopic {
    pub(super) name: String,
    /// The leader epoch of each partition.
    pub(super) partitions: BTreeMap<i32, i32>,
    /// The in-sync replicas of each partition.
    pub(super) in_sync: BTreeMap<i32, Vec<i32>>,
}

impl KafkaMetadata {
    /// Reads the log in this directory. Returns `None` if the directory does not exist.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, KafkaLogError> {
        let names = match disk.list(dir) {
            Ok(names) => names,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let mut replay = Replay::default();
        let snapshots = names.iter().filter_map(|name| {
            let (offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
            Some((offset.parse::<i64>().ok()?, epoch.parse::<i64>().ok()?, name))
        });
        if let Some((offset, _, name)) = snapshots.max() {
            Batches::open(disk, &dir.join(name))?.each(|batch| replay.apply_batch(batch, i64::MIN))?;
            replay.next = offset;
        }
        let segments = names.iter().filter_map(|name| Some((name.strip_suffix(".log")?.parse::<i64>().ok()?, name)));
        let mut segments: Vec<_> = segments.collect();
        segments.sort();
        for (_, name) in segments {
            Batches::open(disk, &dir.join(name))?.each(|batch| replay.batch(batch))?;
        }
        Ok(Some(replay.finish()))
    }

    /// Returns the topic with this id, if it has this name.
    pub(super) fn topic(&self, id: TopicId, name: &str) -> Option<&KafkaTopic> {
        self.topics.get(&id).filter(|topic| topic.name == name)
    }

    /// Returns all topics.
    pub(super) fn topics(&self) -> impl Iterator<Item = &KafkaTopic> {
        self.topics.values()
    }

    /// Returns the id of the topic with this name.
    pub(super) fn id_of(&self, name: &str) -> Option<TopicId> {
        self.by_name.get(name).copied()
    }

    /// Returns true if the log still contains the deletion of this topic.
    pub(super) fn was_removed(&self, id: TopicId) -> bool {
        self.removed.contains(&id)
    }

    /// Returns the configs of a resource.
    pub(super) fn configs(&self, of: i8, name: &str) -> BTreeMap<String, String> {
        self.configs.get(&(of, name.to_owned())).cloned().unwrap_or_default()
    }

    /// Returns all groups with configs.
    pub(super) fn groups(&self) -> impl Iterator<Item = (&String, &BTreeMap<String, String>)> {
        self.configs.iter().filter(|((of, _), _)| *of == kraft::GROUP).map(|((_, name), configs)| (name, configs))
    }

    fn take(&mut self, record: MetadataRecord) {
        match record {
            MetadataRecord::Topic { name, id } => {
                self.by_name.insert(name.clone(), id);
                self.topics.insert(id, KafkaTopic { name, ..KafkaTopic::default() });
            }
            MetadataRecord::RemovedTopic { id } => {
                self.removed.insert(id);
                if let Some(topic) = self.topics.remove(&id) {
                    self.by_name.remove(&topic.name);
                    self.configs.remove(&(kraft::TOPIC, topic.name));
                }
            }
            MetadataRecord::Partition { topic, partition, leader_epoch, isr } => {
                if let Some(topic) = self.topics.get_mut(&topic) {
                    topic.partitions.insert(partition, leader_epoch);
                    topic.in_sync.insert(partition, isr);
                }
            }
            MetadataRecord::PartitionChange { topic, partition, has_new_leader, isr } => {
                let Some(topic) = self.topics.get_mut(&topic) else { return };
                if let Some(epoch) = topic.partitions.get_mut(&partition) {
                    *epoch = epoch.saturating_add(i32::from(has_new_leader));
                    topic.in_sync.extend(isr.map(|isr| (partition, isr)));
                }
            }
            MetadataRecord::Config { of, name, key, value } => {
                let configs = self.configs.entry((of, name)).or_default();
                match value {
                    Some(value) => drop(configs.insert(key, value)),
                    None => drop(configs.remove(&key)),
                }
            }
            MetadataRecord::NextProducerId(next) => self.next_producer_id = self.next_producer_id.max(next),
            MetadataRecord::Security(record) => self.security.take(record),
            MetadataRecord::NotAdopted(what) => *self.not_adopted.entry(what).or_default() += 1,
            MetadataRecord::Begin | MetadataRecord::End | MetadataRecord::Abort | MetadataRecord::Ignored => {}
        }
    }
}

/// Applies the records of the log, batch by batch.
#[derive(Debug, Default)]
struct Replay {
    metadata: KafkaMetadata,
    /// The state before the open transaction.
    before: Option<KafkaMetadata>,
    /// The offset of the next record to apply.
    next: i64,
}

impl Replay {
    fn batch(&mut self, batch: &Batch) -> Result<(), KafkaLogError> {
        let (base, next) = (batch.header().base_offset.get(), batch.header().next_offset().get());
        if base > self.next {
            return Err(KafkaLogError::Gap { start: self.next, end: base });
        }
        if next > self.next {
            self.apply_batch(batch, self.next)?;
            self.next = next;
        }
        Ok(())
    }

    /// Applies the records of a batch from this offset on.
    fn apply_batch(&mut self, batch: &Batch, from: i64) -> Result<(), KafkaLogError> {
        let header = batch.header();
        if header.attributes.is_control() {
            return Ok(());
        }
        if header.attributes.codec() != 0 {
            return Err(KafkaLogError::Compressed(header.base_offset));
        }
        for record in Records::new(&batch.records_section(), header.records_count) {
            let record = record?;
            if header.base_offset.get().saturating_add(i64::from(record.offset_delta())) < from {
                continue;
            }
            let value = record.value().ok_or(KafkaLogError::NoValue)?;
            self.record(kraft::read(value)?);
        }
        Ok(())
    }

    fn record(&mut self, record: MetadataRecord) {
        match record {
            MetadataRecord::Begin => self.before = Some(self.metadata.clone()),
            MetadataRecord::End => self.before = None,
            MetadataRecord::Abort => self.roll_back(),
            record => self.metadata.take(record),
        }
    }

    fn roll_back(&mut self) {
        if let Some(before) = self.before.take() {
            self.metadata = before;
        }
    }

    fn finish(mut self) -> KafkaMetadata {
        self.roll_back();
        self.metadata
    }
}

/// The batches of a file.
#[derive(Debug)]
struct Batches {
    file: Arc<dyn DiskFile>,
    len: u64,
    position: u64,
}

impl Batches {
    fn open(disk: &dyn Disk, path: &Path) -> Result<Self, KafkaLogError> {
        let failed = |source| KafkaLogError::Open { path: path.to_owned(), source };
        let file = disk.open(path, Open::Read).map_err(failed)?;
        let len = file.len().map_err(failed)?;
        Ok(Self { file, len, position: 0 })
    }

    fn each(&mut self, mut take: impl FnMut(&Batch) -> Result<(), KafkaLogError>) -> Result<(), KafkaLogError> {
        while let Some(batch) = self.next()? {
            batch.check_crc()?;
            take(&batch)?;
        }
        Ok(())
    }

    fn next(&mut self) -> Result<Option<Batch>, KafkaLogError> {
        let left = self.len - self.position;
        if left == 0 {
            return Ok(None);
        }
        // An incomplete batch at the end can be the result of a power loss or of damage. Only Kafka could tell the
        // difference.
        let torn = || KafkaLogError::Torn { position: self.position };
        if left < HEADER_LEN as u64 {
            return Err(torn());
        }
        let header = BatchHeader::parse(&self.bytes(HEADER_LEN)?)?;
        let len = header.total_len();
        if len as u64 > left {
            return Err(torn());
        }
        if len > MAX_BATCH {
            return Err(KafkaLogError::LargeBatch(len));
        }
        let mut bytes = self.bytes(len)?.into();
        self.position += len as u64;
        Ok(Some(Batch::split_from(&mut bytes)?))
    }

    fn bytes(&self, len: usize) -> Result<Vec<u8>, KafkaLogError> {
        let mut bytes = vec![0; len];
        let read = self.file.read_at(self.position, &mut bytes)?;
        if read < len { Err(KafkaLogError::Shrunk) } else { Ok(bytes) }
    }
}

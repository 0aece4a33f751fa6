//! What a restore point has of one partition, and whether a restore downloads all of it.

use super::{RestoreError, fault};
use millrace_bucket::{Point, TopicPoint};
use millrace_config::kafka_keys::{BrokerKeys, TopicSettings};
use millrace_metadata::{Archive, InternalTopic, Topic};
use millrace_model::{LeaderEpoch, Offset, PartitionId, TopicPartition};
use std::ops::Range;
use std::sync::Arc;

/// By default, a restore downloads so many bytes of partitions that could also be read from the bucket.
pub const DOWNLOAD_BYTES: u64 = 256 << 20;
/// A restore downloads one part for so many bytes of its budget. Each takes two requests, however small it is.
const BYTES_PER_PART: u64 = 64 << 10;

/// A partition of a restore point.
#[derive(Clone, Debug, derive_more::Display)]
#[display("{}/{}", self.topic, self.at.partition)]
pub(super) struct Source {
    pub at: TopicPartition,
    pub topic: Arc<str>,
    /// Its parts. They start at the log start offset, and the records in the packs follow their end.
    pub archive: Archive,
    pub end: Offset,
    pub leader_epoch: LeaderEpoch,
    /// The position of its packs in the streams of the point.
    pub stream: usize,
}

impl Source {
    pub fn of_point(point: &Point) -> Vec<Self> {
        point.topics.iter().flat_map(Self::of_topic).collect()
    }

    pub fn of_topic(topic: &TopicPoint) -> Vec<Self> {
        let name = Arc::<str>::from(topic.name.as_str());
        let numbered = (0..).map(PartitionId::new).zip(&topic.partitions);
        let sources = numbered.map(|(partition, it)| Self {
            at: TopicPartition { topic: topic.id, partition },
            topic: Arc::clone(&name),
            archive: it.archive.trimmed(it.start, None),
            end: it.end,
            leader_epoch: it.leader_epoch,
            stream: it.stream,
        });
        sources.collect()
    }

    /// Returns the error for missing records.
    pub fn gap(&self, from: Offset, upto: Offset) -> RestoreError {
        RestoreError::Gap { partition: self.to_string(), from, last: upto.plus(-1) }
    }

    /// Checks that these offsets of consecutive parts are all those of its archive.
    pub fn check_parts(&self, parts: impl Iterator<Item = Range<Offset>>) -> Result<(), RestoreError> {
        if self.archive.end > self.end {
            return Err(fault(self, format_args!("its parts end after offset {}", self.end)));
        }
        let mut next = self.archive.start;
        for part in parts {
            if part.start > next {
                return Err(self.gap(next, part.start));
            }
            next = next.max(part.end);
        }
        if next < self.archive.end { Err(self.gap(next, self.archive.end)) } else { Ok(()) }
    }

    /// Checks the offset after the last batch that was read.
    pub fn check_end(&self, reached: Offset) -> Result<(), RestoreError> {
        if reached == self.end {
            return Ok(());
        }
        Err(fault(self, format_args!("its batches end at offset {reached}, but the restore point has {}", self.end)))
    }
}

/// Returns the settings that a topic has on a node with these configs.
pub(super) fn settings(topic: &Topic, keys: &BrokerKeys) -> Result<TopicSettings, RestoreError> {
    let invalid = |reason| RestoreError::Config { topic: topic.name.clone(), reason };
    TopicSettings::of(topic, keys).map_err(|error| invalid(error.to_string()))
}

/// Returns true if no record of a topic may be only in the bucket: its cleaner or its coordinator reads all of them, or its
/// configs would end its history at once.
pub(super) fn must_be_local(name: &str, settings: &TopicSettings) -> bool {
    settings.compact
        || (settings.remote_delete_on_disable && !settings.remote_storage)
        || InternalTopic::of(name) == Some(InternalTopic::Queues)
}

/// Gives history to the partitions whose parts are not downloaded. Besides those that must be local, the smallest ones are
/// downloaded up to `budget` bytes, those that are not tiered first.
pub(super) fn choose_history(sources: &mut [Source], must_be_local: impl Fn(&Source) -> bool, mut budget: u64) {
    let mut sources = Vec::from_iter(sources);
    sources.sort_by_key(|source| (source.archive.has_history, source.archive.bytes));
    for source in sources {
        let is_optional = source.archive.manifest.is_some() && !must_be_local(source);
        source.archive.has_history = is_optional && source.archive.bytes > budget;
        if is_optional && !source.archive.has_history {
            budget -= source.archive.bytes;
        }
    }
}

/// Also gives history to the partitions with the most parts, until the others have as few as the budget allows. `counts` has the
/// number of parts of each.
pub(super) fn limit_parts(
    sources: &mut [Source],
    counts: impl Iterator<Item = usize>,
    must_be_local: impl Fn(&Source) -> bool,
    budget: u64,
) {
    let mut downloaded = Vec::from_iter(sources.iter_mut().zip(counts));
    downloaded.sort_by_key(|(_, count)| *count);
    let mut left = budget / BYTES_PER_PART;
    for (source, count) in downloaded {
        if !source.archive.has_history && !must_be_local(source) {
            let rest = left.checked_sub(count as u64);
            (source.archive.has_history, left) = (rest.is_none(), rest.unwrap_or(left));
        }
    }
}

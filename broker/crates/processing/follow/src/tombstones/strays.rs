//! Finds the few keys that can be in several places, so that a check need not remember all keys of a table.
//!
//! A key in two partitions, or with two schemas, is away from any one *home* at least once. The home that most records
//! have leaves the fewest keys to look at.

use millrace_model::record::RecordView;
use millrace_model::{Offset, PartitionId, Timestamp, usual_partitions_of_key};
use std::collections::BTreeMap;

/// The most schemas of keys that are counted.
const MOST_FRAMES: usize = 64;

/// One of the usual partitioners, and the bytes with which a key names its schema.
#[derive(Clone)]
pub(super) struct Home {
    partitions: i32,
    partitioner: usize,
    frame: Vec<u8>,
}

impl Home {
    /// `key` is that of the record without its frame.
    pub fn has(&self, partition: PartitionId, key: &[u8], record: &RecordView<'_>) -> bool {
        let stored = record.key().unwrap_or_default();
        let usual = usual_partitions_of_key(stored, self.partitions);
        frame_of(stored, key) == self.frame && usual.get(self.partitioner) == Some(&partition.get())
    }
}

fn frame_of<'a>(stored: &'a [u8], key: &[u8]) -> &'a [u8] {
    stored.strip_suffix(key).unwrap_or_default()
}

/// The numbers of records by the partitioners that they fit, and by their frames.
pub(super) struct Census {
    partitions: i32,
    by_partitioner: [u64; 2],
    by_frame: BTreeMap<Vec<u8>, u64>,
}

impl Census {
    pub fn new(partitions: usize) -> Self {
        Self {
            partitions: partitions.try_into().unwrap_or(i32::MAX),
            by_partitioner: [0; 2],
            by_frame: BTreeMap::new(),
        }
    }

    pub fn note(&mut self, (partition, ..): (PartitionId, Offset, Timestamp), key: &[u8], record: &RecordView<'_>) {
        let stored = record.key().unwrap_or_default();
        for (count, usual) in self.by_partitioner.iter_mut().zip(usual_partitions_of_key(stored, self.partitions)) {
            *count += u64::from(usual == partition.get());
        }
        if let Some(count) = self.by_frame.get_mut(frame_of(stored, key)) {
            *count += 1;
        } else if self.by_frame.len() < MOST_FRAMES {
            self.by_frame.insert(frame_of(stored, key).to_vec(), 1);
        }
    }

    pub fn home(self) -> Home {
        let [by_java, by_librdkafka] = self.by_partitioner;
        let frame = self.by_frame.into_iter().max_by_key(|(_, count)| *count).map(|(frame, _)| frame);
        Home {
            partitions: self.partitions,
            partitioner: (by_librdkafka > by_java).into(),
            frame: frame.unwrap_or_default(),
        }
    }
}

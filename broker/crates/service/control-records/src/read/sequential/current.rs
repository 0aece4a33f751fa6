//! Finds the records of a compacted topic that are its current rows, so that a query need not compute any other.

use millrace_model::{ContentHash, Offset, PartitionId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use table_rows::{Place, Versions};

/// The memory that a key takes, roughly.
const KEY_BYTES: u64 = 128;

/// The versions of the keys that were read so far, by the hashes of these. The value of a row is its offset.
#[derive(Clone, Default)]
pub(super) struct Survey {
    keys: BTreeMap<ContentHash, Vec<u8>>,
    /// Records without a key, and the tombstones of ties. The query decides about them.
    undecided: Vec<(PartitionId, Offset)>,
    /// The last tombstone of each key in each partition.
    tombstones: BTreeMap<(ContentHash, PartitionId), Offset>,
}

impl Survey {
    pub fn add(
        &mut self,
        (partition, offset): (PartitionId, Offset),
        time: Timestamp,
        key: Option<&[u8]>,
        is_row: bool,
    ) {
        let Some(key) = key.map(ContentHash::of) else { return self.undecided.push((partition, offset)) };
        let (stored, value) = (self.keys.entry(key).or_default(), offset.get().to_be_bytes());
        let mut versions = Versions::read(stored).unwrap_or_default();
        versions.add(partition.get(), Place::at(time.get()), is_row.then_some(&value));
        *stored = versions.to_bytes();
        if !is_row {
            self.tombstones.insert((key, partition), offset);
        }
    }

    pub fn memory(&self) -> u64 {
        KEY_BYTES * (self.keys.len() + self.undecided.len() + self.tombstones.len()) as u64
    }

    /// Returns the records that the query needs.
    pub fn finish(mut self) -> BTreeSet<(PartitionId, Offset)> {
        for (key, stored) in &self.keys {
            let versions = Versions::read(stored).unwrap_or_default();
            // Values are not compared here, so the query may still find that a tie is none.
            let current = versions.current_by(&|_, _| false);
            let rows = versions.rows().filter(|row| current.is_err() || current == Ok(Some(*row)));
            self.undecided.extend(rows.filter_map(|row| {
                Some((PartitionId::new(row.partition), Offset::new(i64::from_be_bytes(*row.value.first_chunk()?))))
            }));
            for partition in current.err().into_iter().flat_map(|tie| tie.partitions).map(PartitionId::new) {
                self.undecided.extend(self.tombstones.get(&(*key, partition)).map(|offset| (partition, *offset)));
            }
        }
        BTreeSet::from_iter(self.undecided)
    }
}

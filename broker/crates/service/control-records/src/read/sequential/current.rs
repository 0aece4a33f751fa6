//! Finds the records of a compacted topic that are its current rows, so that a query need not compute any other.

use millrace_model::{ContentHash, Offset, PartitionId, Timestamp};
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use table_rows::{Place, Row, Tie, Versions};

/// The memory that a key takes, roughly.
const KEY_BYTES: u64 = 128;

/// The records that a query needs, each with the tie at which it must fail.
pub(super) type Chosen = BTreeMap<(PartitionId, Offset), Option<Tie>>;

/// The versions of the keys that were read so far, by the hashes of these. The value of a row is its offset, and for a view
/// the hash of its record's value.
#[derive(Clone, Default)]
pub(super) struct Survey {
    /// A view can leave out one record of a tie, so the query cannot decide about that.
    is_for_view: bool,
    keys: BTreeMap<ContentHash, Vec<u8>>,
    /// Records without a key, and the tombstones of ties. The query decides about them.
    undecided: Vec<(PartitionId, Offset)>,
    /// The last tombstone of each key in each partition.
    tombstones: BTreeMap<(ContentHash, PartitionId), Offset>,
}

impl Survey {
    pub fn new(is_for_view: bool) -> Self {
        Self { is_for_view, ..Self::default() }
    }

    pub fn add(
        &mut self,
        (partition, offset): (PartitionId, Offset),
        time: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) {
        let Some(key) = key.map(ContentHash::of) else { return self.undecided.push((partition, offset)) };
        let stored = self.keys.entry(key).or_default();
        let mut row = offset.get().to_be_bytes().to_vec();
        if let Some(value) = value.filter(|_| self.is_for_view) {
            row.extend(BuildHasherDefault::<DefaultHasher>::new().hash_one(value).to_be_bytes());
        }
        let mut versions = Versions::read(stored).unwrap_or_default();
        versions.add(partition.get(), Place::at(time.get()), value.map(|_| &row[..]));
        *stored = versions.to_bytes();
        if value.is_none() {
            self.tombstones.insert((key, partition), offset);
        }
    }

    pub fn memory(&self) -> u64 {
        KEY_BYTES * (self.keys.len() + self.undecided.len() + self.tombstones.len()) as u64
    }

    pub fn finish(self) -> Chosen {
        let mut chosen = Chosen::from_iter(self.undecided.into_iter().map(|record| (record, None)));
        for (key, stored) in &self.keys {
            let versions = Versions::read(stored).unwrap_or_default();
            // Otherwise values are not compared here, so the query may still find that a tie is none.
            let current = versions.current_by(&|one, other| self.is_for_view && one.get(8..) == other.get(8..));
            let tie = current.err().filter(|_| self.is_for_view);
            let is_needed = |row: &Row<'_>| match (current, tie) {
                (Ok(current), _) => current == Some(*row),
                (Err(_), Some(tie)) => tie.partitions.contains(&row.partition),
                (Err(_), None) => true,
            };
            chosen.extend(versions.rows().filter(is_needed).filter_map(|row| {
                let offset = Offset::new(i64::from_be_bytes(*row.value.first_chunk()?));
                Some(((PartitionId::new(row.partition), offset), tie))
            }));
            for partition in current.err().into_iter().flat_map(|tie| tie.partitions).map(PartitionId::new) {
                chosen.extend(self.tombstones.get(&(*key, partition)).map(|offset| ((partition, *offset), None)));
            }
        }
        chosen
    }
}

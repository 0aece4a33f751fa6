//! Reduces the committed records of a partition to numbers that do not depend on their offsets.
//!
//! An outbound mirror gives records other offsets, and each cluster compacts at its own times. So the place of a group is
//! the number of records that it has still to read, and a compacted partition counts as the last value of each key.

use millrace_cli_base::kafka::Record;
use millrace_model::{IntoOrdered as _, Offset};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// What is compared of a partition.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Digest {
    /// The number of records in `checksum`.
    pub count: u64,
    /// The checksum of their keys, values and headers, in their order.
    pub checksum: u64,
    /// For each offset of a group, the number of records from there on.
    pub unread: BTreeMap<Offset, u64>,
}

/// Makes a [`Digest`] of records that it gets in their order.
pub(super) struct Digester {
    digest: Digest,
    /// The number of records that are still to be left out of the checksum.
    skipped: u64,
    /// For a compacted topic, the offset and the hash of the last record of each key, by the hash of the key.
    latest: Option<BTreeMap<u64, (Offset, u64)>>,
}

impl Digester {
    pub fn new(is_compacted: bool, group_offsets: impl IntoIterator<Item = Offset>, skipped: u64) -> Self {
        let unread = group_offsets.into_iter().map(|offset| (offset, 0)).into_map();
        Self { digest: Digest { unread, ..Digest::default() }, skipped, latest: is_compacted.then(BTreeMap::new) }
    }

    pub fn add(&mut self, record: &Record) {
        let content = hash((&record.key, &record.value, &record.headers));
        let Some(latest) = &mut self.latest else { return self.include(record.offset, content) };
        if record.value.is_some() {
            latest.insert(hash(&record.key), (record.offset, content));
        } else {
            latest.remove(&hash(&record.key));
        }
    }

    fn include(&mut self, offset: Offset, content: u64) {
        self.digest.unread.range_mut(..=offset).for_each(|(_, count)| *count += 1);
        if self.skipped > 0 {
            self.skipped -= 1;
        } else {
            self.digest.count += 1;
            self.digest.checksum = hash((self.digest.checksum, content));
        }
    }

    pub fn finish(mut self) -> Digest {
        let mut latest: Vec<_> = self.latest.take().unwrap_or_default().into_values().collect();
        latest.sort_unstable();
        for (offset, content) in latest {
            self.include(offset, content);
        }
        self.digest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::Timestamp;

    /// Returns the count, the checksum, and the unread records of a group. An empty value is a tombstone.
    fn digest(is_compacted: bool, group: i64, skipped: u64, records: &[(i64, &str, &str)]) -> (u64, u64, u64) {
        let mut digester = Digester::new(is_compacted, [Offset::new(group)], skipped);
        for (offset, key, value) in records {
            digester.add(&Record {
                partition: 0,
                offset: Offset::new(*offset),
                timestamp: Timestamp::new(0),
                key: Some(key.as_bytes().to_vec()),
                value: (!value.is_empty()).then(|| value.as_bytes().to_vec()),
                headers: Vec::new(),
            });
        }
        let digest = digester.finish();
        (digest.count, digest.checksum, digest.unread.into_values().sum())
    }

    #[test]
    fn a_digest_depends_on_the_records_and_their_order_but_not_on_their_offsets() {
        let original = digest(false, 1, 0, &[(0, "a", "1"), (1, "b", "2")]);
        assert_eq!((original.0, original.2), (2, 1));
        assert_eq!(digest(false, 7, 0, &[(5, "a", "1"), (9, "b", "2")]), original);
        assert_eq!(digest(false, 2, 1, &[(0, "old", "0"), (1, "a", "1"), (2, "b", "2")]), original);
        assert_ne!(digest(false, 1, 0, &[(0, "b", "2"), (1, "a", "1")]), original);
        assert_ne!(digest(false, 1, 0, &[(0, "a", "1"), (1, "b", "3")]), original);
    }

    #[test]
    fn compaction_does_not_change_a_digest() {
        let before = digest(true, 1, 0, &[(0, "a", "1"), (1, "b", "2"), (2, "c", "3"), (3, "a", "4"), (4, "b", "")]);
        assert_eq!(digest(true, 1, 0, &[(2, "c", "3"), (3, "a", "4")]), before);
        assert_ne!(digest(true, 1, 0, &[(1, "b", "2"), (2, "c", "3"), (3, "a", "4")]), before);
    }
}

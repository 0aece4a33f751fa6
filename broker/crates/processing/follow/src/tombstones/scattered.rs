//! Finds the keys that are in several partitions, or have several schemas, without keeping all keys of a table in memory.

use millrace_model::record::RecordView;
use millrace_model::{Offset, PartitionId, Timestamp};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::ops::RangeInclusive;

/// Maximum number of pairs of a key and a place that one reading of the topic notes. Each takes eight bytes.
const MAX_PAIRS: usize = 4 << 20;
/// Maximum number of keys that a check takes on. The next one finds the others.
const MAX_KEYS: usize = 1 << 20;
/// The low bits of a pair, which have the hash of its place.
const PLACE: u64 = 0xffff;

fn hash_of(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

/// The hashes of such keys. They are found in ascending order, with as many readings as the memory requires.
#[derive(Default)]
pub(super) struct ScatteredKeys {
    hashes: Vec<u64>,
    /// Those that the present reading covers, unless none is left to do.
    range: Option<RangeInclusive<u64>>,
    pairs: Vec<u64>,
}

impl ScatteredKeys {
    pub fn search() -> Self {
        Self { range: Some(0..=u64::MAX), ..Self::default() }
    }

    pub const fn needs_reading(&self) -> bool {
        self.range.is_some()
    }

    /// `key` is that of the record without the id of its schema.
    pub fn note(&mut self, (partition, ..): (PartitionId, Offset, Timestamp), key: &[u8], record: &RecordView<'_>) {
        let frame = record.key().and_then(|stored| stored.strip_suffix(key)).unwrap_or_default();
        let place = hash_of(frame).wrapping_add(partition.get().unsigned_abs().into());
        self.add(hash_of(key) & !PLACE | place & PLACE, MAX_PAIRS);
    }

    fn add(&mut self, pair: u64, room: usize) {
        if self.range.as_ref().is_some_and(|range| range.contains(&pair)) {
            self.pairs.push(pair);
        }
        if self.pairs.len() < room {
            return;
        }
        self.sort();
        if let Some((&last, range)) = self.pairs.get(room / 4 * 3).zip(self.range.as_mut()) {
            *range = *range.start()..=last | PLACE;
            self.pairs.retain(|pair| range.contains(pair));
        }
    }

    fn sort(&mut self) {
        self.pairs.sort_unstable();
        self.pairs.dedup();
    }

    /// Ends a reading. Blocks.
    pub fn end_reading(mut self) -> Self {
        self.sort();
        let keys = self.pairs.chunk_by(|one, next| one & !PLACE == next & !PLACE);
        self.hashes.extend(keys.filter_map(|places| Some(places.get(1)? & !PLACE)));
        let next = self.range.and_then(|range| range.end().checked_add(1)).filter(|_| self.hashes.len() < MAX_KEYS);
        Self { hashes: self.hashes, range: next.map(|start| start..=u64::MAX), pairs: Vec::new() }
    }

    pub fn has(&self, key: &[u8]) -> bool {
        !self.hashes.is_empty() && self.hashes.binary_search(&(hash_of(key) & !PLACE)).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_in_two_places_are_found_also_if_they_need_several_readings() {
        let (keys, mut found, mut readings) = (|| (0..200_u8).map(|key| [key]), ScatteredKeys::search(), 0);
        while found.needs_reading() {
            for (key, round) in (0..3).flat_map(|round| keys().map(move |key| (key, round))) {
                found.add(hash_of(&key[..]) & !PLACE | u64::from(round == 2 && key[0] % 7 == 0), 64);
            }
            (found, readings) = (found.end_reading(), readings + 1);
        }
        assert!((3..8).contains(&readings), "{readings}");
        assert!(keys().all(|key| found.has(&key) == (key[0] % 7 == 0)));
    }
}

//! The offset map: a hash table of bounded size with the last offset of each key in the dirty part of a log.
//!
//! ```text
//! slot, 24 bytes:  the first 16 bytes of the key's SHA-256, then its offset plus one (0: the slot is free)
//! ```
//!
//! The map stores only the hashes of keys. If two keys had the same hash, the cleaner would remove a record that no other
//! record supersedes. The hash is therefore a cryptographic one without known collisions (Kafka uses MD5).
//!
//! Invariant: at least one slot is free, so that every search ends.

use millrace_model::Offset;
use millrace_model::record::Records;
use sha2::{Digest, Sha256};

/// The size of a slot in bytes.
const SLOT: u64 = 24;

/// What the map knows of a key.
pub(super) type KeyHash = [u64; 2];

/// The offset map. Its size is fixed when it is created.
pub(super) struct OffsetMap {
    slots: Vec<[u64; 3]>,
    len: usize,
    limit: usize,
    latest: Offset,
}

impl std::fmt::Debug for OffsetMap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OffsetMap").field("len", &self.len).field("slots", &self.slots.len()).finish_non_exhaustive()
    }
}

impl OffsetMap {
    /// Creates a map of at most `bytes` bytes for at most `most` keys, of whose slots the share `load` can be used. The first
    /// offset to index is `start`.
    pub(super) fn new(bytes: u64, load: f64, most: u64, start: Offset) -> Self {
        let load = load.clamp(0.1, 0.95);
        let within = (bytes / SLOT).max(16);
        // A quarter more slots than keys, so that searches in a small map stay short.
        let slots = within.min(most.saturating_add(most / 4).saturating_add(16));
        let slots = usize::try_from(slots).unwrap_or(usize::MAX / 32);
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            clippy::cast_precision_loss,
            reason = "a share of a positive count"
        )]
        let limit = (slots as f64 * load) as usize;
        // The kernel provides zeroed pages when they are first written, so unused slots need no memory.
        Self { slots: vec![[0; 3]; slots], len: 0, limit: limit.clamp(1, slots - 1), latest: start.plus(-1) }
    }

    /// Returns the hash of the key for each item of `records`, and loads their slots into the processor's cache. The slots
    /// are scattered, so a search between two hashes would wait for the memory each time.
    pub(super) fn hash_keys(&self, records: Records<'_>) -> Vec<KeyHash> {
        let keys = records.map(|record| record.ok().and_then(|record| record.key()));
        let hashes: Vec<_> = keys.map(|key| hash(key.unwrap_or_default())).collect();
        let slots = hashes.iter().filter_map(|[high, _]| self.slots.get(self.first_slot(*high)));
        std::hint::black_box(slots.fold(0, |sum, [high, _, offset]| sum ^ high ^ offset));
        hashes
    }

    /// Sets the last offset of a key. `offset` must be larger than all before. Returns false if the map is full.
    pub(super) fn put(&mut self, [high, low]: KeyHash, offset: Offset) -> bool {
        if self.len >= self.limit {
            return false;
        }
        let (at, known) = self.find([high, low]);
        if let Some(slot) = self.slots.get_mut(at) {
            *slot = [high, low, stored(offset)];
            self.len += usize::from(!known);
        }
        self.note(offset);
        true
    }

    /// Records that the log was indexed up to and including `offset`.
    pub(super) fn note(&mut self, offset: Offset) {
        self.latest = self.latest.max(offset);
    }

    /// Returns the last offset that was indexed.
    pub(super) const fn latest(&self) -> Offset {
        self.latest
    }

    /// Returns the number of keys.
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// Returns true if the map has a larger offset for `key`.
    pub(super) fn supersedes(&self, key: KeyHash, offset: Offset) -> bool {
        let (at, known) = self.find(key);
        known && self.slots.get(at).is_some_and(|slot| slot[2] > stored(offset))
    }

    /// Returns the index at which the search for a hash begins.
    fn first_slot(&self, high: u64) -> usize {
        // Scales the hash to the number of slots.
        let wide = u128::from(high) * self.slots.len() as u128;
        usize::try_from(wide >> 64).unwrap_or(0)
    }

    /// Returns the index of the hash's slot and true, or the index of the free slot for it and false.
    fn find(&self, [high, low]: KeyHash) -> (usize, bool) {
        let mut at = self.first_slot(high);
        loop {
            match self.slots.get(at) {
                Some([_, _, 0]) => return (at, false),
                Some([h, l, _]) if *h == high && *l == low => return (at, true),
                Some(_) => at += 1,
                None => at = 0,
            }
        }
    }
}

fn stored(offset: Offset) -> u64 {
    u64::try_from(offset.get()).unwrap_or(0).saturating_add(1)
}

fn hash(key: &[u8]) -> KeyHash {
    let digest = Sha256::digest(key);
    let word = |from: usize| {
        let bytes = digest.get(from..from + 8).and_then(|bytes| bytes.first_chunk()).copied();
        u64::from_be_bytes(bytes.unwrap_or_default())
    };
    [word(0), word(8)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_map_rejects_new_keys_and_keeps_the_others() {
        let mut map = OffsetMap::new(24 * 100, 0.9, u64::MAX / 2, Offset::new(7));
        assert_eq!(map.latest(), Offset::new(6));
        let mut taken = 0_i64;
        while map.put(hash(&taken.to_be_bytes()), Offset::new(7 + taken)) {
            taken += 1;
        }
        assert_eq!((taken, map.len()), (90, 90));
        assert_eq!(map.latest(), Offset::new(96));
        for key in 0..taken {
            let offset = 7 + key;
            assert!(map.supersedes(hash(&key.to_be_bytes()), Offset::new(offset - 1)));
            assert!(!map.supersedes(hash(&key.to_be_bytes()), Offset::new(offset)));
        }
        assert!(!map.supersedes(hash(b"another"), Offset::ZERO));
    }

    #[test]
    fn a_key_that_is_written_again_uses_the_same_slot() {
        let mut map = OffsetMap::new(1 << 20, 0.9, 10, Offset::ZERO);
        for offset in 0..1000 {
            assert!(map.put(hash(b"the key"), Offset::new(offset)));
        }
        assert_eq!(map.len(), 1);
        assert!(map.supersedes(hash(b"the key"), Offset::new(998)));
        assert!(map.slots.len() < 100, "the size follows from the number of dirty records");
    }
}

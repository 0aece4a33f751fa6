//! An ordered map that finds a recently used key without a search.
//!
//! An aggregate reads a key and then writes it, and the keys of windows share a long prefix, so searches of a tree would take much of its time.
//! Keys with the same hash only cost the search, so producers gain nothing by choosing them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

/// Maximum number of positions that are remembered. A small map remembers eight for each key.
const MAX_RECENT: usize = 16 << 10;

/// Maximum number of bytes of a key that the tree has in its nodes.
const HEAD: usize = 31;

/// A key in the tree. Most keys fit into its head, and so need no allocation and no pointer that would miss the processor's cache.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TreeKey {
    /// The first bytes, zeros if there are too few, and a byte with their number. That is one more if the key is longer.
    head: (u128, u128),
    /// The whole key, if it is longer.
    long: Option<Arc<[u8]>>,
}

impl TreeKey {
    fn new(key: &[u8], share: impl FnOnce() -> Arc<[u8]>) -> Self {
        let mut head = [[0; 16]; 2];
        let length = key.len().min(HEAD + 1);
        let bytes = head.as_flattened_mut();
        if let Some((place, first)) = bytes.get_mut(..length).zip(key.get(..length)) {
            place.copy_from_slice(first);
        }
        if let Some(last) = bytes.last_mut() {
            *last = length as u8;
        }
        let [high, low] = head;
        Self { head: (u128::from_be_bytes(high), u128::from_be_bytes(low)), long: (length > HEAD).then(share) }
    }

    fn copied(key: &[u8]) -> Self {
        Self::new(key, || key.into())
    }

    fn shared(key: &Arc<[u8]>) -> Self {
        Self::new(key, || Arc::clone(key))
    }
}

pub(crate) struct OrderedMap<V> {
    /// The position of each key in `entries`.
    positions: BTreeMap<TreeKey, usize>,
    entries: Vec<Option<(Arc<[u8]>, V)>>,
    /// The positions without an entry.
    free: Vec<usize>,
    /// For each group of hashes, the last hash and the position of its key. That may have another key by now. The length is a power of two, or 0.
    recent: Vec<Cell<(u32, u32)>>,
}

impl<V> Default for OrderedMap<V> {
    fn default() -> Self {
        Self { positions: BTreeMap::new(), entries: Vec::new(), free: Vec::new(), recent: Vec::new() }
    }
}

impl<V> OrderedMap<V> {
    pub(crate) fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// Returns the memory of its arrays, which keep their largest size until the map is empty.
    pub(crate) const fn array_bytes(&self) -> usize {
        self.entries.capacity() * size_of::<Option<(Arc<[u8]>, V)>>()
            + self.free.capacity() * size_of::<usize>()
            + self.recent.capacity() * size_of::<(u32, u32)>()
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&V> {
        let hash = hash(key);
        let searched = || Some(self.remember(hash, *self.positions.get(&TreeKey::copied(key))?));
        let position = self.recalled(hash, key).or_else(searched)?;
        self.at(position).map(|(_, value)| value)
    }

    /// Sets the value of a key to what `change` makes of its former one. Returns its position, which it keeps until it is removed.
    pub(crate) fn update(&mut self, key: &Arc<[u8]>, change: impl FnOnce(Option<V>) -> V) -> usize {
        let hash = hash(key);
        let position = self.recalled(hash, key).unwrap_or_else(|| {
            let position = self.place(key);
            self.remember(hash, position)
        });
        if let Some(entry) = self.entries.get_mut(position) {
            *entry = Some(match entry.take() {
                Some((key, value)) => (key, change(Some(value))),
                None => (Arc::clone(key), change(None)),
            });
        }
        position
    }

    /// Removes a key, and returns its position and its value.
    pub(crate) fn remove(&mut self, key: &Arc<[u8]>) -> Option<(usize, V)> {
        let position = self.positions.remove(&TreeKey::shared(key))?;
        self.vacate(position).map(|(_, value)| (position, value))
    }

    pub(crate) fn pop_first(&mut self) -> Option<(Arc<[u8]>, V)> {
        let (_, position) = self.positions.pop_first()?;
        self.vacate(position)
    }

    /// Returns the entries from a key on, in the order of their keys.
    pub(crate) fn iter_from(&self, start: &[u8]) -> impl Iterator<Item = &(Arc<[u8]>, V)> {
        let positions = self.positions.range(TreeKey::copied(start)..);
        positions.filter_map(|(_, position)| self.at(*position))
    }

    pub(crate) fn at(&self, position: usize) -> Option<&(Arc<[u8]>, V)> {
        self.entries.get(position)?.as_ref()
    }

    fn memory_of(&self, hash: u32) -> Option<&Cell<(u32, u32)>> {
        self.recent.get((hash >> 16) as usize & self.recent.len().wrapping_sub(1))
    }

    fn recalled(&self, hash: u32, key: &[u8]) -> Option<usize> {
        let (last, position) = self.memory_of(hash)?.get();
        let is_there = last == hash && self.at(position as usize).is_some_and(|(other, _)| **other == *key);
        is_there.then_some(position as usize)
    }

    fn remember(&self, hash: u32, position: usize) -> usize {
        self.memory_of(hash).inspect(|memory| memory.set((hash, position as u32)));
        position
    }

    /// Returns the position of a key. A new key gets one without an entry, which the caller must fill.
    fn place(&mut self, key: &Arc<[u8]>) -> usize {
        let vacant = match self.positions.entry(TreeKey::shared(key)) {
            Entry::Occupied(occupied) => return *occupied.get(),
            Entry::Vacant(vacant) => vacant,
        };
        let position = *vacant.insert(self.free.pop().unwrap_or(self.entries.len()));
        if position == self.entries.len() {
            self.entries.push(None);
            self.recent.resize((8 * self.entries.len()).next_power_of_two().min(MAX_RECENT), Cell::default());
        }
        position
    }

    fn vacate(&mut self, position: usize) -> Option<(Arc<[u8]>, V)> {
        let entry = self.entries.get_mut(position)?.take();
        self.free.push(position);
        if self.is_empty() {
            *self = Self::default();
        }
        entry
    }
}

/// Returns a hash for uses in which a collision only costs time.
pub(crate) fn hash(key: &[u8]) -> u32 {
    let mix = |hash: u64, word: u64| (hash.rotate_left(26) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let (words, rest) = key.as_chunks::<8>();
    let last = rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    let hash = mix(words.iter().map(|word| u64::from_le_bytes(*word)).fold(0, mix), last);
    // Keys that differ in a few digits would otherwise share too many hashes.
    (mix(0, hash ^ hash >> 32) >> 32) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_in_the_tree_have_the_order_of_their_bytes() {
        let endings: [&[u8]; 7] = [b"", b"\0", b"\0\0", b"\0\xff", b"\x01", b"\xff", b"\xff\0"];
        let keys = (0..HEAD + 3).flat_map(|length| endings.map(|ending| [&vec![0; length], ending].concat()));
        let keys = std::collections::BTreeSet::from_iter(keys);
        assert!(keys.iter().map(|key| TreeKey::copied(key)).is_sorted_by(|one, next| one < next));
    }

    #[test]
    fn it_behaves_like_a_tree_while_positions_are_reused() {
        let (mut map, mut tree) = (OrderedMap::default(), BTreeMap::new());
        for step in 0..200_000_usize {
            let [choice, key] = [0_u8, 1].map(|salt| hash(&[&step.to_le_bytes()[..], &[salt]].concat()) as usize);
            // The keys become more, and the map is empty now and then.
            let key = key % (2 + step / 500);
            let key = Arc::<[u8]>::from(format!("{key:0>width$}", width = key % 3 * 20).as_bytes());
            match choice % 8 {
                0 => assert_eq!(map.pop_first(), tree.pop_first()),
                1 | 2 => assert_eq!(map.remove(&key).map(|(_, value)| value), tree.remove(&key)),
                3 => assert!(
                    map.iter_from(&key).take(3).map(|(key, it)| (key, it)).eq(tree.range(key.clone()..).take(3))
                ),
                4 => assert_eq!(map.get(&key), tree.get(&key)),
                _ => {
                    let position = map.update(&key, |before| {
                        assert_eq!(before, tree.insert(Arc::clone(&key), step));
                        step
                    });
                    assert_eq!(map.at(position), Some(&(key, step)));
                }
            }
            assert_eq!(map.is_empty(), tree.is_empty());
        }
        assert!(map.entries.len() <= 402, "{} positions", map.entries.len());
    }
}

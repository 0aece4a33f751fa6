//! The accepted changes of a state, until its owner takes them for the changelog.
//!
//! A backlog changes hundreds of thousands of keys in one transaction. So their bytes are appended to one buffer, and are
//! sorted only when they are taken. A table of hashes finds most keys that change again. Sorting finds the others, so
//! producers gain nothing by choosing keys with the same hash.
//!
//! Invariant: the slots of one key are in the order of their changes, and the table refers only to the last one.

use super::OVERHEAD;
use crate::ordered::hash;
use std::fmt;

/// Maximum number of positions that are remembered. A small table has eight places for each slot.
const MAX_RECENT: usize = 64 << 10;
/// The least and the most bytes by which the changes grow before the outdated ones are removed.
const MIN_GROWTH: usize = 16 << 20;
const MAX_GROWTH: usize = 128 << 20;

/// The last change of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeView<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Its value, or `None` if it is deleted.
    pub value: Option<&'a [u8]>,
    /// The stream time at which the key is deleted.
    pub expires: Option<i64>,
}

/// A change whose key and value follow each other in a buffer.
#[derive(Clone, Copy)]
struct Slot {
    start: usize,
    key_len: u32,
    value_len: Option<u32>,
    expires: Option<i64>,
    /// Whether the key had a value before the change.
    existed: bool,
}

impl Slot {
    /// Copies a change to the end of a buffer.
    fn append(change: ChangeView<'_>, existed: bool, bytes: &mut Vec<u8>) -> Self {
        let start = bytes.len();
        bytes.extend_from_slice(change.key);
        bytes.extend_from_slice(change.value.unwrap_or_default());
        let value_len = change.value.map(|value| value.len() as u32);
        Self { start, key_len: change.key.len() as u32, value_len, expires: change.expires, existed }
    }

    const fn key_end(&self) -> usize {
        self.start + self.key_len as usize
    }

    fn end(&self) -> usize {
        self.key_end() + self.value_len.unwrap_or(0) as usize
    }

    fn key<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        bytes.get(self.start..self.key_end()).unwrap_or_default()
    }

    fn change<'a>(&self, bytes: &'a [u8]) -> ChangeView<'a> {
        let value = self.value_len.and_then(|_| bytes.get(self.key_end()..self.end()));
        ChangeView { key: self.key(bytes), value, expires: self.expires }
    }

    /// Replaces its change by a later one of the same key.
    fn replace(&mut self, change: ChangeView<'_>, bytes: &mut Vec<u8>) {
        let value = change.value.unwrap_or_default();
        let room = bytes.get_mut(self.key_end()..self.end()).and_then(|former| former.get_mut(..value.len()));
        if let Some(room) = room {
            room.copy_from_slice(value);
            self.value_len = change.value.map(|value| value.len() as u32);
            self.expires = change.expires;
        } else {
            *self = Self::append(change, self.existed, bytes);
        }
    }
}

/// Changes of a state that were taken from it.
#[derive(Default)]
pub struct ChangePage {
    bytes: Vec<u8>,
    slots: Vec<Slot>,
}

impl ChangePage {
    /// Returns the changes in the order of their keys.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = ChangeView<'_>> {
        self.slots.iter().map(|slot| slot.change(&self.bytes))
    }
}

impl fmt::Debug for ChangePage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// The changes that were not taken yet.
#[derive(Default)]
pub(super) struct AcceptedChanges {
    bytes: Vec<u8>,
    slots: Vec<Slot>,
    /// Whether each key has one slot, and the first key the last one.
    is_sorted: bool,
    /// For each group of hashes, the last hash and the position of its slot. The length is a power of two, or 0.
    recent: Vec<(u32, u32)>,
    /// The memory after the outdated changes were last removed.
    needed: usize,
}

impl AcceptedChanges {
    /// Returns true if nothing is left to take.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns the memory that the last changes of the keys are known to need.
    pub const fn needed_bytes(&self) -> u64 {
        self.needed as u64
    }

    /// Returns the memory of all changes, including outdated ones.
    pub const fn memory(&self) -> usize {
        self.bytes.len() + self.slots.len() * size_of::<Slot>()
    }

    /// Adds a change. `existed` says whether its key had a value before it.
    pub fn add(&mut self, change: ChangeView<'_>, existed: bool) {
        self.is_sorted = false;
        self.grow_table();
        let hash = hash(change.key);
        let earlier = self.recalled(hash).and_then(|position| self.slots.get_mut(position));
        if let Some(earlier) = earlier.filter(|slot| slot.key(&self.bytes) == change.key) {
            earlier.replace(change, &mut self.bytes);
        } else {
            remember(&mut self.recent, hash, self.slots.len());
            self.slots.push(Slot::append(change, existed, &mut self.bytes));
        }
        if self.memory() > self.needed + self.needed.clamp(MIN_GROWTH, MAX_GROWTH) {
            self.remove_outdated();
        }
    }

    /// Removes the changes of the first keys, until they have this size as entries of a state.
    pub fn take(&mut self, size: u64) -> ChangePage {
        self.sort();
        let mut page = ChangePage::default();
        while page.bytes.len() as u64 + page.slots.len() as u64 * OVERHEAD < size
            && let Some(slot) = self.slots.pop()
        {
            page.slots.push(Slot::append(slot.change(&self.bytes), slot.existed, &mut page.bytes));
        }
        // Most states of a node are idle at any time.
        if self.is_empty() {
            *self = Self::default();
        }
        page
    }

    fn recalled(&self, hash: u32) -> Option<usize> {
        let (last, position) = *self.recent.get(place_of(hash, self.recent.len()))?;
        (last == hash).then_some(position as usize)
    }

    fn grow_table(&mut self) {
        let places = (8 * self.slots.len()).next_power_of_two().min(MAX_RECENT);
        if self.recent.len() >= places {
            return;
        }
        // No slot has this position.
        self.recent = vec![(0, u32::MAX); places];
        for (position, slot) in self.slots.iter().enumerate() {
            remember(&mut self.recent, hash(slot.key(&self.bytes)), position);
        }
    }

    /// Leaves one slot for each key, with its last change.
    fn sort(&mut self) {
        if std::mem::replace(&mut self.is_sorted, true) {
            return;
        }
        self.recent = Vec::new();
        let bytes = self.bytes.as_slice();
        self.slots.sort_by(|one, other| other.key(bytes).cmp(one.key(bytes)));
        self.slots.dedup_by(|later, earlier| {
            let is_same_key = later.key(bytes) == earlier.key(bytes);
            if is_same_key {
                *earlier = Slot { existed: earlier.existed, ..*later };
            }
            is_same_key
        });
        // A key that came and went needs no tombstone.
        self.slots.retain(|slot| slot.existed || slot.value_len.is_some());
    }

    /// Frees the memory of all changes but the last one of each key.
    fn remove_outdated(&mut self) {
        self.sort();
        let used = self.slots.iter().map(|slot| slot.end() - slot.start).sum();
        if used < self.bytes.len() {
            let former = std::mem::replace(&mut self.bytes, Vec::with_capacity(used));
            for slot in &mut self.slots {
                *slot = Slot::append(slot.change(&former), slot.existed, &mut self.bytes);
            }
        }
        self.needed = self.memory();
    }
}

const fn place_of(hash: u32, places: usize) -> usize {
    hash as usize & places.wrapping_sub(1)
}

fn remember(recent: &mut [(u32, u32)], hash: u32, position: usize) {
    if let Some(place) = recent.get_mut(place_of(hash, recent.len())) {
        *place = (hash, position as u32);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    type Content = BTreeMap<Vec<u8>, (Vec<u8>, Option<i64>)>;

    /// Applies a page to the content of a changelog.
    fn apply(page: &ChangePage, content: &mut Content) {
        assert!(page.iter().is_sorted_by(|one, next| one.key < next.key), "{page:?}");
        for ChangeView { key, value, expires } in page.iter() {
            match value {
                Some(value) => drop(content.insert(key.to_vec(), (value.to_vec(), expires))),
                None => assert!(content.remove(key).is_some(), "{key:?} needs no tombstone"),
            }
        }
    }

    #[test]
    fn the_taken_changes_restore_the_state_whenever_they_are_taken() {
        let mut changes = AcceptedChanges::default();
        let mut state = Content::new();
        let mut restored = Content::new();
        for step in 0..30_000_u32 {
            let below = |limit: u32, salt: u8| hash(&[&step.to_le_bytes()[..], &[salt]].concat()) % limit;
            // Among so many keys, some share their place in the table.
            let key = vec![below(50, 0) as u8; below(8, 1) as usize];
            let value = (below(3, 2) > 0).then(|| vec![step as u8; below(4, 3) as usize]);
            let expires = value.as_ref().and((below(2, 4) == 0).then_some(i64::from(step)));
            let former = match &value {
                Some(value) => state.insert(key.clone(), (value.clone(), expires)),
                None => state.remove(&key),
            };
            changes.add(ChangeView { key: &key, value: value.as_deref(), expires }, former.is_some());
            match below(1000, 5) {
                0 => changes.remove_outdated(),
                1 => apply(&changes.take(20 * OVERHEAD), &mut restored),
                2 => {
                    apply(&changes.take(u64::MAX), &mut restored);
                    assert_eq!(restored, state, "after step {step}");
                }
                _ => {}
            }
        }
    }

    #[test]
    fn a_value_that_keeps_growing_takes_no_memory_for_its_earlier_versions() {
        let mut changes = AcceptedChanges::default();
        let value = vec![7; (1 << 20) + 50];
        for length in 1 << 20..=value.len() {
            changes.add(ChangeView { key: b"list", value: Some(&value[..length]), expires: None }, true);
            assert!(changes.memory() < MIN_GROWTH + 2 * value.len());
        }
        assert!(changes.take(u64::MAX).iter().map(|change| change.value).eq([Some(value.as_slice())]));
    }
}

//! Keys and values in memory: the state of an aggregate (`wit/state.wit`), or a table for look-ups (`wit/table.wit`).
//!
//! ```text
//! call ─put, delete─▶ tentative ─accept─▶ changed ─take_changes─▶ the caller's changelog
//!                         └─ the next call undoes what was not accepted
//! ```
//!
//! A guest never sees an expired entry. It is removed after the call, so that this does not take the guest's time, or when its space is needed.

use crate::answer::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The bytes that are counted for an entry in addition to its key and value: an estimate of allocations and tree nodes.
const OVERHEAD: u64 = 160;
/// The most bytes of a key and its value. A record of the changelog must hold them.
const LARGEST_ENTRY: usize = 512 << 10;
/// A scan ends after the entry with which it has this many bytes.
const SCAN: u64 = 256 << 10;
/// The bytes by which the entries that one call replaces may exceed the limit of the store.
const UNDO: u64 = 64 << 20;

/// What a call can access besides its records.
#[derive(Clone, Debug, Default)]
pub struct Stores {
    /// The state of the records' partition. Only one call at a time may use it.
    pub state: Option<KeyedStore>,
    /// The table for look-ups.
    pub table: Option<KeyedStore>,
}

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredValue {
    /// Its bytes.
    pub bytes: Arc<[u8]>,
    /// The stream time at which the key is deleted.
    pub expires: Option<i64>,
}

/// A key with its value, or with `None` if it is deleted.
pub type KeyChange = (Arc<[u8]>, Option<StoredValue>);

/// An ordered map with a limit on its size. Clones share it.
#[derive(Clone)]
pub struct KeyedStore(Arc<Mutex<Entries>>);

impl fmt::Debug for KeyedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyedStore").finish_non_exhaustive()
    }
}

impl KeyedStore {
    /// Creates an empty store that guests can fill with `limit` bytes.
    pub fn new(limit: u64) -> Self {
        Self(Arc::new(Mutex::new(Entries { limit, ..Entries::default() })))
    }

    /// Returns the size that counts towards the limit.
    pub fn bytes(&self) -> u64 {
        self.lock().bytes
    }

    /// Returns the first entries.
    pub fn first(&self, most: usize) -> Vec<(Arc<[u8]>, StoredValue)> {
        self.lock().values.iter().take(most).map(|(key, value)| (Arc::clone(key), value.clone())).collect()
    }

    /// Applies a change that is already stored elsewhere, regardless of the limit.
    pub fn restore(&self, (key, value): KeyChange) {
        self.lock().replace(key, value);
    }

    /// Sets the stream time that is stored elsewhere.
    pub fn restore_time(&self, time: i64) {
        let mut entries = self.lock();
        entries.time = time;
        entries.mark_accepted();
    }

    /// Deletes all keys and sets the stream time to 0. [`Self::take_changes`] returns the keys.
    pub fn clear(&self) {
        let mut entries = self.lock();
        while let Some(key) = entries.values.keys().next().cloned() {
            entries.change(key, None);
        }
        entries.time = 0;
        entries.mark_accepted();
    }

    /// Keeps the changes of the last call. The caller must have checked its answer.
    pub fn accept(&self) {
        let mut entries = self.lock();
        while entries.remove_expired() {}
        entries.mark_accepted();
    }

    /// Returns the stream time, and the keys whose changes were accepted since this was last called.
    pub fn take_changes(&self) -> (i64, Vec<KeyChange>) {
        let mut entries = self.lock();
        entries.undo_call();
        let keys = std::mem::take(&mut entries.changed).into_keys();
        (entries.time, keys.map(|key| (Arc::clone(&key), entries.values.get(&key).cloned())).collect())
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The content of a store.
#[derive(Default)]
pub(crate) struct Entries {
    values: BTreeMap<Arc<[u8]>, StoredValue>,
    expiry: BTreeSet<(i64, Arc<[u8]>)>,
    bytes: u64,
    limit: u64,
    time: i64,
    /// What the tentative changes have replaced, oldest first, and its size.
    undo: Vec<KeyChange>,
    undo_bytes: u64,
    time_before_call: i64,
    /// The length of `undo` and the stream time when the current record began.
    before_record: (usize, i64),
    /// The keys with accepted changes, and whether each had a value before the first one.
    changed: BTreeMap<Arc<[u8]>, bool>,
}

fn size(key: &[u8], value: Option<&StoredValue>) -> u64 {
    OVERHEAD + (key.len() + value.map_or(0, |value| value.bytes.len())) as u64
}

impl Entries {
    pub(crate) fn begin_record(&mut self, timestamp: i64) -> i64 {
        self.before_record = (self.undo.len(), self.time);
        self.time = self.time.max(timestamp);
        self.time
    }

    pub(crate) fn undo_record(&mut self) {
        while self.undo.len() > self.before_record.0
            && let Some((key, value)) = self.undo.pop()
        {
            self.undo_bytes -= size(&key, value.as_ref());
            self.replace(key, value);
        }
        self.time = self.before_record.1;
    }

    /// Undoes all changes that were not accepted.
    pub(crate) fn undo_call(&mut self) {
        self.before_record = (0, self.time_before_call);
        self.undo_record();
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.values.get(key).filter(|value| self.is_live(value)).map(|value| value.bytes.to_vec())
    }

    /// Sets the value of a key. After an error the call must end.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8], expires: Option<i64>) -> Result<(), Fault> {
        let bytes = key.len() + value.len();
        if bytes > LARGEST_ENTRY {
            return Err(Fault::Trap(format!("an entry of the state has {bytes} bytes; it may have {LARGEST_ENTRY}")));
        }
        let before = self.bytes;
        // The map and the index of expiry share the bytes of a key.
        let key = self.values.get_key_value(key).map_or_else(|| key.into(), |(known, _)| Arc::clone(known));
        self.change(key, Some(StoredValue { bytes: value.into(), expires }));
        // A state that exceeds a lowered limit can still change without growing.
        while self.bytes > self.limit.max(before) {
            if !self.remove_expired() {
                return Err(Fault::StateFull(self.limit));
            }
        }
        if self.undo_bytes > self.limit.saturating_add(UNDO) {
            return Err(Fault::Trap(format!("one call replaces {} MiB of the state", self.undo_bytes >> 20)));
        }
        Ok(())
    }

    pub(crate) fn delete(&mut self, key: &[u8]) {
        if let Some((key, _)) = self.values.get_key_value(key) {
            self.change(Arc::clone(key), None);
        }
    }

    pub(crate) fn scan(&self, start: &[u8], end: Option<&[u8]>, limit: u32) -> Vec<(Vec<u8>, Vec<u8>)> {
        let end = end.map_or(Bound::Unbounded, |end| Bound::Excluded(end.max(start)));
        let range = self.values.range::<[u8], _>((Bound::Included(start), end));
        let (mut found, mut bytes) = (Vec::new(), 0);
        for (key, value) in range.filter(|(_, value)| self.is_live(value)).take(limit as usize) {
            found.push((key.to_vec(), value.bytes.to_vec()));
            bytes += size(key, Some(value));
            if bytes >= SCAN {
                break;
            }
        }
        found
    }

    fn is_live(&self, value: &StoredValue) -> bool {
        value.expires.is_none_or(|expires| expires > self.time)
    }

    /// Removes one expired entry. Returns false if there is none.
    fn remove_expired(&mut self) -> bool {
        let Some((_, key)) = self.expiry.first().filter(|(expires, _)| *expires <= self.time) else { return false };
        self.change(Arc::clone(key), None);
        true
    }

    /// Changes a key tentatively.
    fn change(&mut self, key: Arc<[u8]>, value: Option<StoredValue>) {
        let before = self.replace(Arc::clone(&key), value);
        self.undo_bytes += size(&key, before.as_ref());
        self.undo.push((key, before));
    }

    fn replace(&mut self, key: Arc<[u8]>, value: Option<StoredValue>) -> Option<StoredValue> {
        let expires = value.as_ref().and_then(|value| value.expires);
        let before = match value {
            Some(value) => {
                self.bytes += size(&key, Some(&value));
                self.values.insert(Arc::clone(&key), value)
            }
            None => self.values.remove(&key),
        };
        if let Some(before) = &before {
            self.bytes -= size(&key, Some(before));
            if let Some(expires) = before.expires {
                self.expiry.remove(&(expires, Arc::clone(&key)));
            }
        }
        self.expiry.extend(expires.map(|expires| (expires, key)));
        before
    }

    fn mark_accepted(&mut self) {
        let undo = std::mem::take(&mut self.undo);
        for (key, before) in &undo {
            self.changed.entry(Arc::clone(key)).or_insert(before.is_some());
        }
        // A key that came and went needs no tombstone. Otherwise the number of changed keys would have no limit.
        for (key, _) in undo.iter().filter(|(key, _)| !self.values.contains_key(key)) {
            if self.changed.get(key) == Some(&false) {
                self.changed.remove(key);
            }
        }
        (self.undo_bytes, self.time_before_call, self.before_record) = (0, self.time, (0, self.time));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(store: &KeyedStore) -> (i64, String) {
        let (time, changes) = store.take_changes();
        let show = |(key, value): &KeyChange| match value {
            Some(value) => format!("{}={} ", key.escape_ascii(), value.bytes.escape_ascii()),
            None => format!("-{} ", key.escape_ascii()),
        };
        (time, changes.iter().map(show).collect())
    }

    #[test]
    fn only_accepted_changes_remain() {
        let store = KeyedStore::new(1 << 20);
        store.lock().begin_record(5);
        store.lock().put(b"a", b"1", None).unwrap();
        store.lock().put(b"gone", b"1", None).unwrap();
        store.lock().delete(b"gone");
        store.lock().begin_record(6);
        store.lock().put(b"a", b"2", None).unwrap();
        store.lock().undo_record();
        store.accept();
        store.lock().begin_record(7);
        store.lock().delete(b"a");
        store.lock().put(b"b", b"1", Some(9)).unwrap();
        assert_eq!((changes(&store), store.bytes()), ((5, "a=1 ".to_owned()), OVERHEAD + 2));
        store.clear();
        assert_eq!((changes(&store), store.bytes()), ((0, "-a ".to_owned()), 0));
    }

    #[test]
    fn expired_entries_are_invisible_and_make_room() {
        let store = KeyedStore::new(3 * (OVERHEAD + 2));
        for (key, expires) in [(b"a", 10), (b"b", 10), (b"c", 10), (b"c", 11)] {
            store.lock().put(key, b"1", Some(expires)).unwrap();
        }
        store.accept();
        assert!(matches!(store.lock().put(b"d", b"1", None), Err(Fault::StateFull(_))));
        assert_eq!(changes(&store).1, "a=1 b=1 c=1 ");
        store.lock().begin_record(10);
        assert_eq!(store.lock().get(b"a"), None);
        assert_eq!(store.lock().scan(b"", None, 9), [(b"c".to_vec(), b"1".to_vec())]);
        store.lock().put(b"d", b"1", None).unwrap();
        store.accept();
        assert_eq!(changes(&store), (10, "-a -b d=1 ".to_owned()));
    }

    #[test]
    fn what_a_guest_asks_for_is_bounded() {
        let (store, large) = (KeyedStore::new(2 << 20), vec![0; LARGEST_ENTRY - 1]);
        let mut entries = store.lock();
        assert!(entries.put(b"ab", &large, None).is_err());
        entries.put(b"a", &large, None).unwrap();
        let overwritten = (0..1000).take_while(|_| entries.put(b"b", &large, None).is_ok()).count();
        assert!((128..140).contains(&overwritten), "{overwritten}");
        assert_eq!(entries.scan(b"", None, u32::MAX).len(), 1);
        assert!(entries.scan(b"b", Some(b"a"), 1).is_empty());
    }
}

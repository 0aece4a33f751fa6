//! Where the entries of a [`KeyedStore`](crate::KeyedStore) are. They are in memory, unless its owner provides another place.

use crate::ordered::OrderedMap;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredValue {
    /// Its bytes.
    pub bytes: Arc<[u8]>,
    /// The stream time at which the key is deleted, or the [time of a held entry](crate::held_expiry).
    pub expires: Option<i64>,
}

/// An ordered map that also orders its keys by their expiry. The methods may block. After an error the content is undefined.
pub trait Values: Send {
    /// Returns the value of a key.
    fn get(&mut self, key: &[u8]) -> io::Result<Option<StoredValue>>;
    /// Sets or removes the value of a key. Returns the former one.
    fn replace(&mut self, key: &Arc<[u8]>, value: Option<StoredValue>) -> io::Result<Option<StoredValue>>;
    /// Calls `visit` with the entries from `start` on, until it returns false.
    fn scan(&mut self, start: &[u8], visit: &mut dyn FnMut(&[u8], &StoredValue) -> bool) -> io::Result<()>;
    /// Returns a key that expires first from a time on, with its own time.
    fn first_to_expire(&mut self, from: i64) -> io::Result<Option<(i64, Arc<[u8]>)>>;
    /// Adapts the storage to the size of the entries, as it counts towards the limit of a state. No guest waits for this.
    fn settle(&mut self, _bytes: u64) -> io::Result<()> {
        Ok(())
    }

    /// Does the same if that needs neither a file nor a wait. Returns false otherwise.
    fn try_settle(&mut self, _bytes: u64) -> bool {
        true
    }
}

impl Default for Box<dyn Values> {
    fn default() -> Self {
        Box::new(InMemory::default())
    }
}

/// Entries that each have their own allocations. That is the fastest form for few of them, and the largest.
#[derive(Default)]
pub struct InMemory {
    values: OrderedMap<StoredValue>,
    /// The times at which values expire, with their positions.
    expiry: BTreeSet<(i64, usize)>,
}

impl InMemory {
    /// Returns the memory that it takes beyond the size of its entries. That does not fall until all are removed.
    pub const fn array_bytes(&self) -> u64 {
        self.values.array_bytes() as u64
    }

    /// Returns the entries in the order of their keys, and frees each one as it goes.
    pub fn into_entries(self) -> impl Iterator<Item = (Arc<[u8]>, StoredValue)> {
        let mut values = self.values;
        std::iter::from_fn(move || values.pop_first())
    }
}

impl Values for InMemory {
    fn get(&mut self, key: &[u8]) -> io::Result<Option<StoredValue>> {
        Ok(self.values.get(key).cloned())
    }

    fn replace(&mut self, key: &Arc<[u8]>, value: Option<StoredValue>) -> io::Result<Option<StoredValue>> {
        let expires = value.as_ref().and_then(|value| value.expires);
        let mut before = None;
        let position = if let Some(value) = value {
            self.values.update(key, |former| {
                before = former;
                value
            })
        } else {
            let Some((position, former)) = self.values.remove(key) else { return Ok(None) };
            before = Some(former);
            position
        };
        let expired = before.as_ref().and_then(|before| before.expires);
        if expired != expires {
            if let Some(expired) = expired {
                self.expiry.remove(&(expired, position));
            }
            self.expiry.extend(expires.map(|expires| (expires, position)));
        }
        Ok(before)
    }

    fn scan(&mut self, start: &[u8], visit: &mut dyn FnMut(&[u8], &StoredValue) -> bool) -> io::Result<()> {
        self.values.iter_from(start).all(|(key, value)| visit(key, value));
        Ok(())
    }

    fn first_to_expire(&mut self, from: i64) -> io::Result<Option<(i64, Arc<[u8]>)>> {
        let first = self.expiry.range((from, 0)..).next();
        Ok(first.and_then(|&(time, position)| Some((time, Arc::clone(&self.values.at(position)?.0)))))
    }
}

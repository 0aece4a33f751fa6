//! `wit/state.wit` and `wit/table.wit` for unit tests, which have no broker. Nothing limits their sizes.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// A value and the time at which it expires.
type Entry = (Vec<u8>, Option<i64>);

#[derive(Default)]
struct Store {
    entries: BTreeMap<Vec<u8>, Entry>,
    time: i64,
    /// The stream time before the current record, and the entries that were replaced since.
    time_before: i64,
    replaced: Vec<(Vec<u8>, Option<Entry>)>,
}

thread_local! {
    static STATE: RefCell<Store> = RefCell::default();
    pub(crate) static TABLE: RefCell<BTreeMap<Vec<u8>, Vec<u8>>> = RefCell::default();
}

impl Store {
    fn set(&mut self, key: &[u8], entry: Option<Entry>) {
        let before = match entry {
            Some(entry) => self.entries.insert(key.to_vec(), entry),
            None => self.entries.remove(key),
        };
        self.replaced.push((key.to_vec(), before));
    }

    fn value(&self, (value, expires): &Entry) -> Option<Vec<u8>> {
        expires.is_none_or(|expires| expires > self.time).then(|| value.clone())
    }
}

pub(crate) fn clear() {
    STATE.take();
}

pub(crate) fn begin_record(timestamp: i64) -> i64 {
    STATE.with_borrow_mut(|store| {
        store.replaced.clear();
        (store.time_before, store.time) = (store.time, store.time.max(timestamp));
        store.time
    })
}

pub(crate) fn undo_record() {
    STATE.with_borrow_mut(|store| {
        for (key, entry) in std::mem::take(&mut store.replaced).into_iter().rev() {
            store.set(&key, entry);
        }
        store.replaced.clear();
        store.time = store.time_before;
    });
}

pub(crate) fn get(key: &[u8]) -> Option<Vec<u8>> {
    STATE.with_borrow(|store| store.value(store.entries.get(key)?))
}

pub(crate) fn put(key: &[u8], value: &[u8], expires: Option<i64>) {
    STATE.with_borrow_mut(|store| store.set(key, Some((value.to_vec(), expires))));
}

pub(crate) fn delete(key: &[u8]) {
    STATE.with_borrow_mut(|store| store.set(key, None));
}

pub(crate) fn scan(start: &[u8], end: Option<&[u8]>, limit: u32) -> Vec<(Vec<u8>, Vec<u8>)> {
    STATE.with_borrow(|store| {
        let range =
            store.entries.range(start.to_vec()..).take_while(|(key, _)| end.is_none_or(|end| key.as_slice() < end));
        range.filter_map(|(key, entry)| Some((key.clone(), store.value(entry)?))).take(limit as usize).collect()
    })
}

pub(crate) fn get_from_table(key: &[u8]) -> Option<Vec<u8>> {
    TABLE.with_borrow(|table| table.get(key).cloned())
}

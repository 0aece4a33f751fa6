//! `wit/state.wit`, `wit/event-time.wit` and `wit/table.wit` for unit tests, which have no broker.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// The milliseconds by which the floor stays behind the stream time.
const FLOOR_MARGIN: i64 = 15 * 60_000;

/// A value and how long it stays.
type Entry = (Vec<u8>, Lifetime);

#[derive(Clone, Copy)]
enum Lifetime {
    Unlimited,
    /// The entry expires at this stream time.
    Until(i64),
    /// The entry stays until the floor is above this time.
    Held(i64),
}

impl Lifetime {
    const fn expiry(self) -> Option<i64> {
        if let Self::Until(time) = self { Some(time) } else { None }
    }

    const fn held_time(self) -> Option<i64> {
        if let Self::Held(time) = self { Some(time) } else { None }
    }
}

#[derive(Default)]
struct Store {
    entries: BTreeMap<Vec<u8>, Entry>,
    /// The number of entries above which the floor rises.
    limit: Option<usize>,
    floor: Option<i64>,
    time: i64,
    /// Whether records leave the stream time as it is.
    is_held: bool,
    /// The stream time, or the timestamp of the current record if that is later.
    record_time: i64,
    wake_at: Option<i64>,
    /// Whether the next record stands for a call without records.
    is_waking: bool,
    late: usize,
    /// The stream time before the current record, and the entries that were replaced since.
    time_before: i64,
    replaced: Vec<(Vec<u8>, Option<Entry>)>,
    firing: Option<Firing>,
}

/// The time of a timer that fires, and the stream time and the record's time that apply again after it.
#[derive(Clone, Copy)]
pub(crate) struct Firing {
    pub time: i64,
    pub times: (i64, i64),
}

thread_local! {
    static STATE: RefCell<Store> = RefCell::default();
    /// The records of the table in the order of its log, and its history in milliseconds.
    pub(crate) static TABLE: RefCell<(Vec<Row>, i64)> = RefCell::default();
}

/// The key, the timestamp and the value of a record of the table.
pub(crate) type Row = (Vec<u8>, i64, Option<Vec<u8>>);

impl Store {
    fn set(&mut self, key: &[u8], entry: Option<Entry>) {
        let before = match entry {
            Some(entry) => self.entries.insert(key.to_vec(), entry),
            None => self.entries.remove(key),
        };
        self.replaced.push((key.to_vec(), before));
    }

    fn value(&self, (value, lifetime): &Entry) -> Option<Vec<u8>> {
        lifetime.expiry().is_none_or(|expires| expires > self.record_time).then(|| value.clone())
    }

    /// Frees the held entries with the earliest times while there are more entries than the limit.
    fn raise_floor(&mut self) {
        // Work that is left for a call without records can need any entry.
        if std::mem::take(&mut self.is_waking) || self.wake_at.is_some_and(|due| due <= self.time) {
            return;
        }
        while self.limit.is_some_and(|limit| self.entries.len() > limit)
            && let Some(earliest) = self.entries.values().filter_map(|(_, lifetime)| lifetime.held_time()).min()
            && earliest < self.time.saturating_sub(FLOOR_MARGIN)
        {
            self.floor = Some(earliest + 1);
            self.entries.retain(|_, (_, lifetime)| lifetime.held_time() != Some(earliest));
        }
    }
}

pub(crate) fn clear() {
    STATE.take();
}

pub(crate) fn begin_record(timestamp: i64) -> i64 {
    STATE.with_borrow_mut(|store| {
        store.replaced.clear();
        store.raise_floor();
        store.firing = None;
        (store.time_before, store.record_time) = (store.time, store.time.max(timestamp));
        if !store.is_held {
            store.time = store.record_time;
        }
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
    STATE.with_borrow_mut(|store| {
        // Before the stream time has begun, a time after the record cannot be meant as a duration.
        let is_exact = |expires| store.time == 0 && expires > store.record_time;
        let expires =
            expires.map(|at| if is_exact(at) { at } else { at.saturating_add(store.record_time - store.time) });
        store.set(key, Some((value.to_vec(), expires.map_or(Lifetime::Unlimited, Lifetime::Until))));
    });
}

pub(crate) fn keep(key: &[u8], value: &[u8], until: i64) {
    STATE.with_borrow_mut(|store| store.set(key, Some((value.to_vec(), Lifetime::Until(until)))));
}

pub(crate) fn kept(key: &[u8]) -> Option<(Vec<u8>, Option<i64>)> {
    STATE.with_borrow(|store| {
        let (value, lifetime) = store.entries.get(key)?;
        lifetime.expiry().is_none_or(|until| until > store.time).then(|| (value.clone(), lifetime.expiry()))
    })
}

pub(crate) fn hold(key: &[u8], value: &[u8], time: i64) {
    let entry = (time >= floor()).then(|| (value.to_vec(), Lifetime::Held(time)));
    STATE.with_borrow_mut(|store| store.set(key, entry));
}

pub(crate) fn floor() -> i64 {
    STATE.with_borrow(|store| store.floor.unwrap_or(i64::MIN))
}

pub(crate) fn set_limit(entries: usize) {
    STATE.with_borrow_mut(|store| store.limit = Some(entries));
}

pub(crate) fn wake_at(time: i64) {
    STATE.with_borrow_mut(|store| store.wake_at = Some(store.wake_at.map_or(time, |earlier| earlier.min(time))));
}

pub(crate) fn requested_wake() -> Option<i64> {
    STATE.with_borrow(|store| store.wake_at)
}

pub(crate) fn firing() -> Option<Firing> {
    STATE.with_borrow(|store| store.firing)
}

/// Sets the stream time back to that of a timer.
pub(crate) fn begin_firing(firing: Firing, time: i64) {
    STATE.with_borrow_mut(|store| (store.firing, store.time, store.record_time) = (Some(firing), time, time));
}

/// Restores the stream time and the record's time. Returns them, and the stream time that the timers have reached.
pub(crate) fn end_firing() -> ((i64, i64), i64) {
    STATE.with_borrow_mut(|store| {
        let reached = if store.firing.is_some() { store.time } else { store.time_before };
        if let Some(firing) = store.firing.take() {
            (store.time, store.record_time) = firing.times;
        }
        ((store.time, store.record_time), reached)
    })
}

/// Returns the timestamp of the current record if it is ahead of the stream time.
pub(crate) fn time_if_ahead() -> Option<i64> {
    STATE.with_borrow(|store| (store.record_time > store.time).then_some(store.record_time))
}

pub(crate) fn late(_index: u32) {
    STATE.with_borrow_mut(|store| store.late += 1);
}

pub(crate) fn late_records() -> usize {
    STATE.with_borrow(|store| store.late)
}

/// Holds the stream time, and advances it to the next request up to `until`. Returns false if there is none; it is then at `until`.
pub(crate) fn advance(until: i64) -> bool {
    STATE.with_borrow_mut(|store| {
        let due = store.wake_at.take_if(|time| *time <= until);
        (store.is_held, store.time) = (true, store.time.max(due.unwrap_or(until)));
        store.is_waking = due.is_some();
        store.is_waking
    })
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
    get_at(key, i64::MAX).unwrap_or_default()
}

pub(crate) fn get_at(key: &[u8], time: i64) -> Result<Option<Vec<u8>>, String> {
    TABLE.with_borrow(|(rows, history)| {
        if rows.iter().any(|(_, timestamp, _)| time < timestamp.saturating_sub(*history)) {
            return Err("the look-up is older than the history of the table".to_owned());
        }
        Ok(rows.iter().rfind(|row| row.0 == key && row.1 <= time).and_then(|row| row.2.clone()))
    })
}

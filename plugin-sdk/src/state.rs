//! The state of an aggregate, and the table in which a plugin looks up keys.
//!
//! In a component, the broker has both. In unit tests they are maps of the thread, so each test has its own.

use crate::window::WindowName;
use std::cell::Cell;
use std::time::Duration;

#[cfg(target_arch = "wasm32")]
use crate::bindings::{event_time, state as host, table::get as get_from_table, table_history::get_at};
#[cfg(not(target_arch = "wasm32"))]
use crate::native_state::{self as host, self as event_time, get_at, get_from_table};

/// The number of entries that a scan requests at a time.
const PAGE: u32 = 128;
/// The bytes of keys and values below which the broker does not end a page early.
const PAGE_BYTES: usize = (256 << 10) - 160 * PAGE as usize;

/// Returns the last value of a key in the compacted topic that the attachment names as its `table`.
pub fn look_up(key: impl AsRef<[u8]>) -> Option<Vec<u8>> {
    get_from_table(key.as_ref())
}

/// Returns the value that a key had at a time, in milliseconds since 1970. The `table` of the attachment must have a `history`.
///
/// # Errors
/// Fails if the table no longer has the versions for that time. The plugin should reject its record with this reason.
pub fn look_up_at(key: impl AsRef<[u8]>, time: i64) -> Result<Option<Vec<u8>>, String> {
    get_at(key.as_ref(), time)
}

/// The keys and values that an aggregate keeps for one partition, ordered by the bytes of the keys.
///
/// Changes are committed together with the emitted records. Those for a record that is rejected, or on which the plugin fails, are undone.
#[derive(Debug)]
pub struct State {
    pub(crate) time: i64,
    /// The timestamp of the current record.
    pub(crate) timestamp: i64,
    /// Whether the plugin has read the stream time for it.
    pub(crate) has_read_time: Cell<bool>,
    /// The floor, if the plugin has read it for the current record.
    floor: Cell<Option<i64>>,
    /// The index of the current record in its batch, or `None` in a call without records.
    pub(crate) index: Option<u32>,
    /// The earliest and the latest time for which this call has asked to be woken.
    wakes_at: (i64, i64),
    /// The number of windows that were closed in this call.
    pub(crate) closed_windows: usize,
    /// This call knows that no window ends before this time.
    pub(crate) first_end: i64,
    /// The key and the value of the last window that was written. The next record uses their memory.
    pub(crate) window_name: WindowName,
    pub(crate) window_value: Vec<u8>,
}

impl State {
    pub(crate) fn new() -> Self {
        Self {
            time: 0,
            timestamp: 0,
            has_read_time: Cell::new(false),
            floor: Cell::new(None),
            index: None,
            wakes_at: (i64::MAX, i64::MIN),
            closed_windows: 0,
            first_end: i64::MIN,
            window_name: WindowName::default(),
            window_value: Vec::new(),
        }
    }

    pub(crate) fn begin_record(&mut self, timestamp: i64) {
        (self.time, self.timestamp) = (host::begin_record(timestamp), timestamp);
        self.has_read_time.set(false);
        self.floor.set(None);
    }

    pub(crate) fn undo_record(&mut self) {
        // Windows that the record has closed are back.
        self.first_end = i64::MIN;
        host::undo_record();
    }

    /// Returns the stream time: the largest timestamp of the partition's records so far, including the current one. In a topic to
    /// which other plugins write, it is the time of the slowest of their partitions, so the current record can be ahead of it.
    pub const fn time(&self) -> i64 {
        self.has_read_time.replace(true);
        self.time
    }

    /// Returns the timestamp of the current record, or the stream time if that is later. Entries that expire up to this time are invisible.
    pub fn record_time(&self) -> i64 {
        self.time.max(self.timestamp)
    }

    /// Asks for a call of the function that `wake` names in [`aggregate`](macro@crate::aggregate), when the stream time has reached `time`.
    /// Only the earliest request is kept, so that function must make the next one. If the plugin takes
    /// [any order](crate::inputs::declare_any_order), a call for `i64::MIN` can wait during a backlog, for as long as the last such calls took.
    pub fn wake_at(&mut self, time: i64) {
        // The latest request tells the broker how far an `idle-timeout` has to advance the time.
        let (earliest, latest) = self.wakes_at;
        if time < earliest || time > latest {
            self.wakes_at = (earliest.min(time), latest.max(time));
            event_time::wake_at(time);
        }
    }

    /// Reports that the current record is left out because it is late. The broker counts it, and by default writes it to a dead-letter topic.
    pub fn report_late(&mut self) {
        if let Some(index) = self.index {
            event_time::late(index);
        }
    }

    /// Returns the value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Vec<u8>> {
        host::get(key.as_ref())
    }

    /// Sets the value of a key. Together they may have 8 MiB.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        host::put(key.as_ref(), value.as_ref(), None);
    }

    /// Like [`Self::put`], but the key expires `ttl` after [`Self::record_time`].
    pub fn put_with_ttl(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Duration) {
        let expires = self.time.saturating_add(i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX));
        host::put(key.as_ref(), value.as_ref(), Some(expires));
    }

    /// Like [`Self::put`], but the key is deleted when the stream time reaches `expires`. If the plugin has read [`Self::time`] for the
    /// current record, `expires` must be computed from that: the lead of a record that is ahead of the stream time is then added.
    pub fn put_until(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, expires: i64) {
        // The broker adds the lead in any case, except to a time after the record while the stream time has not begun.
        let is_kept = self.has_read_time.get() || self.time == 0 && expires > self.timestamp;
        let lead = if is_kept { 0 } else { self.record_time() - self.time };
        host::put(key.as_ref(), value.as_ref(), Some(expires.saturating_sub(lead)));
    }

    /// Like [`Self::put_until`], but the lead of the current record is never added.
    pub fn keep_until(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, expires: i64) {
        event_time::keep(key.as_ref(), value.as_ref(), expires);
    }

    /// Returns the value of a key and the time at which it expires. Unlike [`Self::get`], it also returns an entry that expires between
    /// the stream time and the current record. Records of a slower partition may still need that.
    pub fn kept(&self, key: impl AsRef<[u8]>) -> Option<(Vec<u8>, Option<i64>)> {
        event_time::kept(key.as_ref())
    }

    /// Like [`Self::put`], but the entry only stays until the state is almost full. The broker then frees the entries with the earliest
    /// times, and raises the [floor](Self::floor) above them. An entry whose time is below the floor is not kept.
    pub fn hold(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, time: i64) {
        event_time::hold(key.as_ref(), value.as_ref(), time);
    }

    /// Returns the floor. Every entry that was [held](Self::hold) with this time or a later one is there, and none with an earlier time is.
    /// A record that needs an earlier one is [late](Self::report_late).
    ///
    /// The floor is `i64::MIN` at first, never falls, and stays 15 minutes behind the stream time. It does not move within a record,
    /// nor while a [call without records](Self::wake_at) is due.
    pub fn floor(&self) -> i64 {
        let floor = self.floor.get().unwrap_or_else(event_time::floor);
        self.floor.set(Some(floor));
        floor
    }

    /// Returns the first key from `start` on and before `end`.
    pub fn first_key(&self, start: &[u8], end: &[u8]) -> Option<Vec<u8>> {
        self.first(start, end).map(|(key, _)| key)
    }

    /// Returns the first key from `start` on and before `end`, with its value.
    pub fn first(&self, start: &[u8], end: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        host::scan(start, Some(end), 1).pop()
    }

    /// Deletes a key if it exists.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        host::delete(key.as_ref());
    }

    /// Returns the keys from `start` on and before `end`, in order and with their values.
    pub fn scan(&self, start: &[u8], end: Option<&[u8]>) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        let mut next = Some(start.to_vec());
        let pages = std::iter::from_fn(move || {
            let page = host::scan(&next.take()?, end, PAGE);
            let bytes: usize = page.iter().map(|(key, value)| key.len() + value.len()).sum();
            if page.len() == PAGE as usize || bytes >= PAGE_BYTES {
                next = Some([page.last()?.0.as_slice(), &[0]].concat());
            }
            Some(page)
        });
        pages.flatten()
    }
}

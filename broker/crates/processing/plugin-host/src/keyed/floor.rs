//! The entries that stay until their space is needed (`hold` and `floor` in `wit/event-time.wit`).
//!
//! Their times are a range of expiries that no stream time reaches. So the order by expiry, which every form of a store
//! has, also finds the earliest of them.
//!
//! Invariants:
//! - A held entry is visible exactly if its time is not below the floor. Those below it are removed little by little.
//! - The floor rises only when a record begins and when a call is accepted, and stays [`MARGIN`] behind the stream time.
//! - It does not rise while a call without records is due, because that can need any entry which its record has seen.
//! - It is undone and stored together with the entries.

use super::{Entries, KeyedStore};
use millrace_plugin_types::Fault;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The milliseconds by which the floor stays behind the stream time.
const MARGIN: i64 = 15 * 60_000;
/// The expiry of an entry that is held with the time 0.
const HELD_ZERO: i64 = 5 << 60;
/// Times are held up to this distance from 0, which is 285,000 years.
const MAX_TIME: i64 = 1 << 53;

/// Returns the [expiry](crate::StoredValue::expires) that stands for the time of a held entry.
pub fn held_expiry(time: i64) -> i64 {
    HELD_ZERO + time.clamp(-MAX_TIME, MAX_TIME)
}

/// Returns the time of a held entry with this expiry, or `None` if the entry expires by the stream time.
pub fn held_time(expires: i64) -> Option<i64> {
    expires.checked_sub(HELD_ZERO).filter(|time| (-MAX_TIME..=MAX_TIME).contains(time))
}

/// Returns the expiry for an entry that is not held. One in the range of the held entries is as good as never.
pub fn plain_expiry(expires: i64) -> i64 {
    if held_time(expires).is_some() { i64::MAX } else { expires }
}

/// How far a state has freed its held entries. It is stored as JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Floor {
    /// The earliest time whose entries are all there, if any were freed.
    pub time: Option<i64>,
    /// When the present period of the sources' retention has begun, by the broker's clock.
    period_began: Option<i64>,
    /// The earliest time with which an entry was held in that period.
    earliest_held: Option<i64>,
    /// No record that the sources still have has written an entry with an earlier time.
    outlived_before: Option<i64>,
}

impl Floor {
    /// Returns true if the state has never held an entry.
    pub const fn is_unused(&self) -> bool {
        self.earliest_held.is_none() && self.period_began.is_none()
    }

    /// Returns true if an entry that is held with this time is gone.
    pub(super) fn has_passed(&self, time: i64) -> bool {
        self.time.is_some_and(|floor| time < floor)
    }
}

impl KeyedStore {
    /// Returns the floor. Like the entries, it includes the changes of a call that is not accepted yet.
    pub fn floor(&self) -> Floor {
        self.lock().floor
    }

    /// Returns true if the state holds entries and is nearly full, because its floor cannot rise far enough.
    pub fn lacks_room(&self) -> bool {
        let entries = self.lock();
        !entries.floor.is_unused() && entries.bytes > entries.limit - entries.limit / 16
    }

    /// Lets the next calls free the entries whose records the sources have deleted. `now` is the time of the broker's clock.
    ///
    /// The time of an entry does not say when its record has arrived, as in an import of old records. So the floor only
    /// passes the times for which no entry was written during a whole `retention`.
    pub fn follow_retention(&self, now: i64, retention: i64) {
        let mut entries = self.lock();
        // The clock also runs while a plugin is paused. The records that have waited may be that far out of order.
        let latest = entries.time.min(now).saturating_sub(retention);
        let floor = &mut entries.floor;
        let began = *floor.period_began.get_or_insert(now);
        if now.saturating_sub(began) >= retention {
            floor.outlived_before = Some(floor.earliest_held.take().unwrap_or(latest).min(latest));
            floor.period_began = Some(now);
        }
    }
}

impl Entries {
    /// Sets the value of a key until the floor passes a time. After an error the call must end.
    pub(crate) fn hold(&mut self, key: &[u8], value: &[u8], time: i64) -> Result<(), Fault> {
        if self.floor.has_passed(time) {
            return self.delete(key);
        }
        self.floor.earliest_held = Some(self.floor.earliest_held.unwrap_or(time).min(time));
        self.floor.outlived_before = self.floor.outlived_before.map(|before| before.min(time));
        self.store(key, value, Some(held_expiry(time)))
    }

    /// Returns the floor as a guest gets it.
    pub(crate) fn floor_time(&self) -> i64 {
        self.floor.time.unwrap_or(i64::MIN)
    }

    /// Returns the size above which held entries are freed. The rest is room for the next record.
    pub(super) const fn almost_full(&self) -> u64 {
        self.limit - self.limit / 8
    }

    /// Frees as much as the earlier records of the call have added to a state that is almost full. Anything beyond that
    /// is left for after the call, so that it does not take the guest's time.
    pub(super) fn make_room_for_record(&mut self) {
        if self.floor.is_unused() {
            return;
        }
        let wanted = self.almost_full().max(self.bytes_before_call);
        while self.bytes > wanted && (self.remove_expired() || self.free_earliest()) {}
    }

    /// Removes the earliest held entry if the state is almost full or does not need it, and raises the floor above it.
    /// Returns false if it stays.
    pub(super) fn free_earliest(&mut self) -> bool {
        let Some((time, key)) = self.earliest_freeable() else { return false };
        // Work that the guest has left for a call without records belongs to records that can no longer be late.
        let owes_work =
            self.event_time.is_waking || self.event_time.wake_at.is_some_and(|wake_at| wake_at <= self.time);
        let is_outlived = self.floor.outlived_before.is_some_and(|before| time < before);
        let may_rise = !owes_work && (self.bytes > self.almost_full() || is_outlived);
        if !may_rise && !self.floor.has_passed(time) {
            return false;
        }
        self.floor.time = self.floor.time.max(Some(time + 1));
        self.change(key, None);
        true
    }

    /// Removes an entry that the floor has passed. Returns false if there is none.
    pub(super) fn remove_behind_floor(&mut self) -> bool {
        let Some((time, key)) = self.earliest_freeable() else { return false };
        let has_passed = self.floor.has_passed(time);
        if has_passed {
            self.change(key, None);
        }
        has_passed
    }

    /// Returns true if a record may exceed the limit, because the floor can rise after it.
    ///
    /// A record that may not ends its run, and the calls that are due come first. These must be able to finish.
    pub(super) fn may_overflow(&mut self) -> bool {
        let has_room = self.event_time.is_waking || self.bytes <= self.limit.saturating_mul(2);
        has_room && self.earliest_freeable().is_some()
    }

    /// Returns the bytes by which the state has exceeded its limit while its floor could not rise.
    pub(super) const fn overflow(&self) -> u64 {
        if self.floor.is_unused() { 0 } else { self.bytes.saturating_sub(self.limit) }
    }

    /// Returns the time and the key of the earliest held entry, if that is far enough behind the stream time.
    fn earliest_freeable(&mut self) -> Option<(i64, Arc<[u8]>)> {
        if self.floor.is_unused() {
            return None;
        }
        let (expires, key) = self.access(|values| values.first_to_expire(held_expiry(i64::MIN)))?;
        let time = held_time(expires).filter(|time| *time < self.time.saturating_sub(MARGIN))?;
        Some((time, key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyed::OVERHEAD;

    const HOUR: i64 = 3_600_000;
    const DAY: i64 = 24 * HOUR;

    /// Returns a store that is almost full with 7 entries of [`hold_at`], and full with 8.
    fn tiny() -> KeyedStore {
        KeyedStore::new(8 * (OVERHEAD + 1))
    }

    /// Holds a key for a record with this time.
    fn hold_at(store: &KeyedStore, key: u8, time: i64) -> Result<(), Fault> {
        let mut entries = store.lock();
        entries.begin_record_at(time, 0);
        entries.hold(&[key], b"", time)
    }

    fn keys(store: &KeyedStore) -> Vec<u8> {
        store.lock().scan(b"", None, u32::MAX).unwrap().into_iter().map(|(key, _)| key[0]).collect()
    }

    #[test]
    fn time_frees_nothing_and_space_frees_the_earliest_entries() {
        let store = tiny();
        for hour in [5, 1, 700, 3, 2, 4, 6] {
            hold_at(&store, hour as u8, hour * HOUR).unwrap();
        }
        store.accept();
        assert_eq!((keys(&store).len(), store.floor().time), (7, None));

        for hour in [7, 8] {
            hold_at(&store, hour as u8, hour * HOUR).unwrap();
        }
        store.accept();
        assert_eq!(keys(&store), [3, 4, 5, 6, 7, 8, 700_i64 as u8]);
        assert_eq!(store.floor().time, Some(2 * HOUR + 1));

        hold_at(&store, 3, 2 * HOUR).unwrap();
        assert_eq!(store.lock().get(&[3]), Ok(None));
    }

    #[test]
    fn all_entries_of_a_time_disappear_together_and_other_entries_stay() {
        let store = tiny();
        store.lock().put(&[0], b"", None).unwrap();
        store.lock().put(&[1], b"", Some(DAY)).unwrap();
        store.lock().put(&[2], b"", Some(held_expiry(0))).unwrap();
        (3..7).for_each(|key| hold_at(&store, key, HOUR).unwrap());
        hold_at(&store, 7, 2 * HOUR).unwrap();
        store.lock().begin_record_at(0, 0);
        assert_eq!((keys(&store), store.bytes()), (vec![0, 1, 2, 7], 7 * (OVERHEAD + 1)));
        assert_eq!(store.lock().kept(&[7]), Ok(Some((Vec::new(), None))));
        store.accept();
        assert_eq!(store.bytes(), 4 * (OVERHEAD + 1));
    }

    #[test]
    fn a_state_is_full_if_its_entries_are_too_close_to_the_stream_time() {
        let store = tiny();
        (0..8).for_each(|key| hold_at(&store, key, DAY + i64::from(key)).unwrap());
        store.accept();
        assert!(matches!(hold_at(&store, 8, DAY + MARGIN), Err(Fault::StateFull(_))));
        store.undo_call();
        hold_at(&store, 8, DAY + MARGIN + 1).unwrap();
        store.accept();
        assert_eq!((keys(&store).len(), store.floor().time), (8, Some(DAY + 1)));
    }

    #[test]
    fn the_floor_does_not_move_within_a_record_that_exceeds_the_limit() {
        let store = tiny();
        (0..7).for_each(|key| hold_at(&store, key, i64::from(key)).unwrap());
        let mut entries = store.lock();
        entries.begin_record_at(DAY, 0);
        (7..12).for_each(|key| entries.hold(&[key], b"", DAY).unwrap());
        assert_eq!(entries.floor_time(), i64::MIN);
        drop(entries);
        store.accept();
        assert_eq!((keys(&store), store.floor().time), (Vec::from_iter(5..12), Some(5)));
    }

    #[test]
    fn the_floor_waits_for_a_call_that_is_due_even_if_the_state_is_full() {
        let store = tiny();
        store.lock().wake_at(0);
        for key in 0..=8 {
            hold_at(&store, key, i64::from(key) * HOUR).unwrap();
            store.accept();
            assert_eq!(store.floor().time, None, "after the key {key}");
        }
        assert!(store.lacks_room());
        store.take_due(0).unwrap();
        store.accept();
        assert_eq!((store.floor().time, store.lacks_room()), (Some(HOUR + 1), false));
    }

    #[test]
    fn a_record_or_a_call_that_is_undone_frees_nothing() {
        let store = tiny();
        (0..7).for_each(|key| hold_at(&store, key, i64::from(key) * HOUR).unwrap());
        store.accept();
        hold_at(&store, 7, 7 * HOUR).unwrap();
        hold_at(&store, 8, 8 * HOUR).unwrap();
        assert_eq!(store.floor().time, Some(1));
        store.lock().undo_record();
        assert_eq!((keys(&store), store.floor().time), (Vec::from_iter(0..8), None));
        hold_at(&store, 8, 8 * HOUR).unwrap();
        store.undo_call();
        assert_eq!((keys(&store), store.floor().time), (Vec::from_iter(0..7), None));
    }

    #[test]
    fn retention_frees_only_what_no_record_has_written_for_that_long() {
        let store = KeyedStore::new(1 << 20);
        let pass_day = |day: i64| {
            store.follow_retention(day * DAY, DAY);
            store.accept();
            keys(&store)
        };
        for day in [1, 2, 3, 99, 100] {
            hold_at(&store, day as u8, day * DAY).unwrap();
        }
        assert_eq!((pass_day(100).len(), pass_day(101).len()), (5, 5), "an import of old times");
        hold_at(&store, 2, 2 * DAY).unwrap();
        assert_eq!(pass_day(102), [2, 3, 99, 100]);
        assert_eq!(pass_day(103), [99, 100]);
    }
}

//! A store as a table: the current row of each key (`wit/table.wit`), or its history (`wit/table-history.wit`).
//!
//! Without a history, an entry has the [`Versions`] of its key. One that has only deletions expires at the time at which
//! it was read.
//!
//! With a history, a record gives its key a value in its partition from its timestamp on, and so replaces the versions
//! of that partition with later timestamps. Compaction keeps the last record of a key, whatever its timestamp is. So only
//! under this rule does a compacted log give the same answers as the whole one.
//!
//! Such a version is an entry whose key has the length of the row's key, that key, the partition, and the timestamp in
//! descending order. It expires at the time from which on no look-up finds it.

use super::{Entries, Entry, KeyedStore};
use crate::values::StoredValue;
use millrace_plugin_types::Fault;
use std::sync::{Arc, Mutex};
use table_rows::{Place, Tie, Versions};

/// The first byte of a version that has a value. That of a tombstone has no bytes.
const VALUE: u8 = 1;
/// The bytes of the partition and the timestamp in the key of a version.
const SUFFIX: usize = 12;

/// The value of a key, if it has one.
type Row = Option<Arc<[u8]>>;

/// The times for which a table has its versions, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct History {
    length: i64,
    /// The largest timestamp of the table, less the length.
    start: i64,
    /// Compaction may have removed the versions for earlier times before they were read.
    compacted_before: i64,
}

impl KeyedStore {
    /// Creates an empty table. With a history in milliseconds, it keeps the earlier values of its keys.
    pub fn table(history_ms: Option<u64>) -> Self {
        let length = history_ms.map(|length| i64::try_from(length).unwrap_or(i64::MAX));
        let history = length.map(|length| History { length, start: i64::MIN, compacted_before: i64::MIN });
        Self(Arc::new(Mutex::new(Entries { history, ..Entries::default() })))
    }

    /// Applies the next record of a partition. Returns true if that has replaced versions with later timestamps.
    pub fn insert_row(&self, key: &[u8], value: Option<&[u8]>, partition: i32, timestamp: i64) -> bool {
        let mut entries = self.lock();
        let Some(history) = &mut entries.history else {
            entries.replace_row(key, value, partition, timestamp);
            return false;
        };
        history.start = history.start.max(timestamp.saturating_sub(history.length));
        entries.insert_version(&prefix_of(key), value, partition, timestamp)
    }

    /// Sets the time of the clock at which the next records are read.
    pub fn set_read_time(&self, now: i64) {
        self.lock().time = now;
    }

    /// Removes the versions that the history no longer covers, or else the deletions that were read before a time. The
    /// caller must have read all partitions to their ends, because a deletion can concern any of them. Blocks.
    pub fn forget_old(&self, read_before: i64) {
        let mut entries = self.lock();
        let limit = entries.history.map_or(read_before, |history| history.start);
        while let Some((_, name)) = entries.access(|it| it.first_to_expire(i64::MIN)).filter(|(at, _)| *at <= limit) {
            let removed = entries.replace(&name, None);
            if entries.history.is_some() && removed.is_some_and(|it| it.bytes.is_empty()) {
                entries.remove_before_deletion(&name);
            }
        }
    }

    /// Makes look-ups before a time fail, because the log of the table has lost records that were older.
    pub fn note_compacted(&self, before: i64) {
        if let Some(history) = &mut self.lock().history {
            history.compacted_before = history.compacted_before.max(before);
        }
    }

    /// Returns true if the file of the store has failed, so that it is of no more use.
    pub fn has_failed(&self) -> bool {
        self.lock().failure.is_some()
    }
}

/// Returns the beginning of the keys of a row's versions.
fn prefix_of(key: &[u8]) -> Vec<u8> {
    [(key.len() as u64).to_be_bytes().as_slice(), key].concat()
}

fn version_key(prefix: &[u8], partition: i32, timestamp: i64) -> Arc<[u8]> {
    let descending = timestamp ^ i64::MAX;
    [prefix, partition.to_be_bytes().as_slice(), descending.to_be_bytes().as_slice()].concat().into()
}

/// Reverses [`version_key`].
fn parse_version_key(name: &[u8]) -> Option<(&[u8], i32, i64)> {
    let (prefix, suffix) = name.split_last_chunk::<SUFFIX>()?;
    Some((prefix, i32::from_be_bytes(*suffix.first_chunk()?), i64::from_be_bytes(*suffix.last_chunk()?) ^ i64::MAX))
}

fn unknown_row(tie: Tie) -> String {
    format!("it looks up a key in its table, but {tie}")
}

impl Entries {
    /// Returns the current row of a key.
    pub(crate) fn row(&mut self, key: &[u8]) -> Result<Row, Fault> {
        if self.history.is_some() {
            return self.value_at(key, i64::MAX)?.map_err(Fault::Trap);
        }
        let stored = self.access(|values| values.get(key));
        let versions = stored.as_ref().and_then(|it| Versions::read(&it.bytes)).unwrap_or_default();
        let current = self.check(versions.current())?.map_err(|tie| Fault::Trap(unknown_row(tie)))?;
        Ok(current.map(|row| row.value.into()))
    }

    /// Returns the value that a key had at a time, or the reason why that is not known.
    pub(crate) fn row_at(&mut self, key: &[u8], time: i64) -> Result<Result<Row, String>, Fault> {
        let missing = || Fault::Trap("it looks up a key as of a time, which needs `table.history`".to_owned());
        let History { start, compacted_before, .. } = self.history.ok_or_else(missing)?;
        if time < start {
            return Ok(Err(format!(
                "the look-up at timestamp {time} is older than the history of the table, which begins at {start}; raise `table.history`"
            )));
        }
        if time < compacted_before {
            return Ok(Err(format!(
                "the look-up at timestamp {time} is older than min.compaction.lag.ms of the table, whose topic has been compacted; \
                 write the rows to a new topic with a lag that covers their age"
            )));
        }
        self.value_at(key, time)
    }

    fn replace_row(&mut self, key: &[u8], value: Option<&[u8]>, partition: i32, timestamp: i64) {
        let stored = self.access(|values| values.get(key));
        let mut versions = stored.as_ref().and_then(|it| Versions::read(&it.bytes)).unwrap_or_default();
        versions.add(partition, Place::at(timestamp), value);
        versions.erase_deleted();
        let expires = versions.rows().next().is_none().then_some(self.time);
        self.replace(&key.into(), Some(StoredValue { bytes: versions.to_bytes().into(), expires }));
    }

    fn value_at(&mut self, key: &[u8], time: i64) -> Result<Result<Row, String>, Fault> {
        let found = self.versions_at(&prefix_of(key), time);
        let mut versions = Versions::default();
        for (name, value) in &found {
            let Some((_, partition, timestamp)) = parse_version_key(name) else { continue };
            versions.add(partition, Place::at(timestamp), value.bytes.strip_prefix(&[VALUE]));
        }
        self.check(versions.current().map(|row| row.map(|it| it.value.into())).map_err(unknown_row))
    }

    /// Returns the first version of a row from a partition and a time on, with its partition and its timestamp.
    fn next_version(&mut self, prefix: &[u8], partition: i32, time: i64) -> Option<(Entry, i32, i64)> {
        let mut found = None;
        let mut visit = |name: &[u8], value: &StoredValue| {
            let own = parse_version_key(name).filter(|(other, ..)| *other == prefix);
            found = own.map(|(_, partition, timestamp)| ((name.into(), value.clone()), partition, timestamp));
            false
        };
        self.access(|values| values.scan(&version_key(prefix, partition, time), &mut visit));
        found
    }

    /// Returns the version of a row that each partition had at a time.
    fn versions_at(&mut self, prefix: &[u8], time: i64) -> Vec<Entry> {
        let mut found = Vec::new();
        let mut from = 0;
        while let Some((entry, partition, timestamp)) = self.next_version(prefix, from, time) {
            from = partition;
            if timestamp <= time {
                found.push(entry);
                from += 1;
            }
        }
        found
    }

    /// Adds a version. Returns true if it has removed later ones.
    fn insert_version(&mut self, prefix: &[u8], value: Option<&[u8]>, partition: i32, timestamp: i64) -> bool {
        let mut replaces_later = false;
        while let Some(((newest, stored), _, time)) =
            self.next_version(prefix, partition, i64::MAX).filter(|(_, other, _)| *other == partition)
        {
            if time <= timestamp {
                let expires = Some(stored.expires.map_or(timestamp, |expires| expires.min(timestamp)));
                self.replace(&newest, Some(StoredValue { expires, ..stored }));
                break;
            }
            self.replace(&newest, None);
            replaces_later = true;
        }
        let bytes = value.map(|value| [[VALUE].as_slice(), value].concat()).unwrap_or_default();
        let version = StoredValue { bytes: bytes.into(), expires: value.is_none().then_some(timestamp) };
        self.replace(&version_key(prefix, partition, timestamp), Some(version));
        replaces_later
    }

    /// Removes the versions that a deletion has hidden, which would be found again without it.
    fn remove_before_deletion(&mut self, deletion: &[u8]) {
        let Some((prefix, _, time)) = parse_version_key(deletion) else { return };
        while let Some((name, _)) = self.versions_at(prefix, time.saturating_sub(1)).pop() {
            self.replace(&name, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Logged = (u8, Option<u8>, i64);

    fn table_of(log: &[Logged], history: u64) -> KeyedStore {
        let table = KeyedStore::table(Some(history));
        for (key, value, timestamp) in log {
            table.insert_row(&vec![0; usize::from(*key)], value.as_ref().map(std::slice::from_ref), 0, *timestamp);
            table.forget_old(0);
        }
        table
    }

    fn value_at(table: &KeyedStore, key: u8, time: i64) -> Result<Option<u8>, String> {
        table.lock().row_at(&vec![0; usize::from(key)], time).unwrap().map(|row| row.map(|value| value[0]))
    }

    #[test]
    fn a_look_up_finds_the_last_record_up_to_its_time_also_in_a_disordered_log() {
        // Each key is a prefix of the next, and the timestamps begin below zero.
        let record = |at: u8| (at % 3, (!at.is_multiple_of(7)).then_some(at), i64::from(at) - i64::from(at) * 37 % 11);
        let log = Vec::from_iter((0..120).map(record));
        for end in 1..log.len() {
            let (log, history) = (&log[..end], 20);
            let (table, start) = (table_of(log, history), log.iter().map(|it| it.2).max().unwrap() - 20);
            for key in 0..4 {
                assert!(value_at(&table, key, start - 1).unwrap_err().contains("older than the history"));
                for time in (start..start + 22).chain([i64::MAX]) {
                    let expected = log.iter().rfind(|it| it.0 == key && it.2 <= time).and_then(|it| it.1);
                    assert_eq!(value_at(&table, key, time), Ok(expected), "{key} at {time} after {end} records");
                }
            }
        }
    }

    #[test]
    fn only_the_last_value_of_a_key_outlasts_the_history() {
        let table = table_of(&[(1, Some(1), 1), (1, Some(2), 2), (2, Some(3), 3), (2, None, 4), (3, Some(4), 14)], 10);
        assert_eq!(table.lock().first(9).len(), 2);
        assert_eq!(table.lock().row(&[0]).unwrap().as_deref(), Some([2].as_slice()));
        assert!(table.insert_row(&[0; 3], None, 0, 13), "the version at 14 is replaced");
    }

    #[test]
    fn a_look_up_fails_if_compaction_may_have_removed_its_version() {
        let table = table_of(&[(1, Some(1), 5)], 100);
        table.note_compacted(6);
        assert!(value_at(&table, 1, 5).unwrap_err().contains("min.compaction.lag.ms"));
        assert_eq!(value_at(&table, 1, 6), Ok(Some(1)));
    }

    #[test]
    fn a_row_stays_deleted_if_its_partition_is_read_after_that_of_its_tombstone() {
        for history in [None, Some(10)] {
            let table = KeyedStore::table(history);
            table.insert_row(b"k", None, 0, 5);
            table.insert_row(b"other", Some(b"x"), 0, 50);
            table.insert_row(b"k", Some(b"old"), 2, 3);
            assert_eq!(table.lock().row(b"k").unwrap(), None, "{history:?}");
            table.forget_old(0);
            assert_eq!(table.lock().first(9).len(), 1, "{history:?}");
        }
    }

    #[test]
    fn the_history_of_a_key_has_the_versions_of_all_partitions() {
        let table = KeyedStore::table(Some(100));
        for (partition, value, time) in [(0, 3, 30), (0, 4, 40), (5, 1, 10), (5, 2, 20), (7, 9, 40)] {
            assert!(!table.insert_row(&[0], Some(&[value]), partition, time));
        }
        assert_eq!([5, 15, 25, 35].map(|time| value_at(&table, 1, time).unwrap()), [None, Some(1), Some(2), Some(3)]);
        assert!(value_at(&table, 1, 45).unwrap_err().contains("in the partitions 0 and 7"));
    }
}

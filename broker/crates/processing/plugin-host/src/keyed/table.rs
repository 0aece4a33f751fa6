//! A store as a table: the last value of each key (`wit/table.wit`), or its versions (`wit/table-history.wit`).
//!
//! A record gives its key a value from its timestamp on, and so replaces the versions with later timestamps. Compaction keeps the last record of a
//! key, whatever its timestamp is. So only under this rule does a compacted log give the same answers as the whole one.
//!
//! A version is an entry whose key has the length of the row's key, that key, and the timestamp in descending order. It expires at the time from
//! which on no look-up finds it.

use super::{Entries, Entry, KeyedStore};
use crate::values::StoredValue;
use millrace_plugin_types::Fault;
use std::sync::{Arc, Mutex};

/// The first byte of a version that has a value. That of a tombstone has no bytes.
const VALUE: u8 = 1;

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

    /// Applies the next record of a table. Returns true if that has replaced versions with later timestamps.
    pub fn insert_row(&self, key: &[u8], value: Option<&[u8]>, timestamp: i64) -> bool {
        let mut entries = self.lock();
        let Some(history) = &mut entries.history else {
            entries.replace(&key.into(), value.map(|value| StoredValue { bytes: value.into(), expires: None }));
            return false;
        };
        history.start = history.start.max(timestamp.saturating_sub(history.length));
        let start = history.start;
        let replaces_later = entries.insert_version(key, value, timestamp);
        while let Some((_, expired)) = entries.access(|it| it.first_to_expire()).filter(|(at, _)| *at <= start) {
            entries.replace(&expired, None);
        }
        replaces_later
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

/// Returns the key of a version.
fn version_key(key: &[u8], timestamp: i64) -> Arc<[u8]> {
    let (length, descending) = (key.len() as u64, timestamp.cast_unsigned() ^ (u64::MAX >> 1));
    [length.to_be_bytes().as_slice(), key, descending.to_be_bytes().as_slice()].concat().into()
}

impl Entries {
    /// Returns the last value of a key in a table.
    pub(crate) fn row(&mut self, key: &[u8]) -> Result<Row, Fault> {
        if self.history.is_some() { self.value_at(key, i64::MAX) } else { self.get(key) }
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
        self.value_at(key, time).map(Ok)
    }

    fn value_at(&mut self, key: &[u8], time: i64) -> Result<Row, Fault> {
        let version = self.version_at(key, time);
        self.check(version.and_then(|(_, value)| value.bytes.strip_prefix(&[VALUE]).map(Arc::from)))
    }

    /// Returns the version of a key with the largest timestamp up to a time.
    fn version_at(&mut self, key: &[u8], time: i64) -> Option<Entry> {
        let (start, last) = (version_key(key, time), version_key(key, i64::MIN));
        let mut found: Option<Entry> = None;
        let mut visit = |next: &[u8], value: &StoredValue| {
            found = (next <= &*last).then(|| (next.into(), value.clone()));
            false
        };
        self.access(|values| values.scan(&start, &mut visit));
        found
    }

    /// Adds a version. Returns true if it has removed later ones.
    fn insert_version(&mut self, key: &[u8], value: Option<&[u8]>, timestamp: i64) -> bool {
        let (own, mut replaces_later) = (version_key(key, timestamp), false);
        while let Some((newest, stored)) = self.version_at(key, i64::MAX) {
            if newest >= own {
                let expires = Some(stored.expires.map_or(timestamp, |expires| expires.min(timestamp)));
                self.replace(&newest, Some(StoredValue { expires, ..stored }));
                break;
            }
            self.replace(&newest, None);
            replaces_later = true;
        }
        let bytes = value.map(|value| [[VALUE].as_slice(), value].concat()).unwrap_or_default();
        self.replace(&own, Some(StoredValue { bytes: bytes.into(), expires: value.is_none().then_some(timestamp) }));
        replaces_later
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Logged = (u8, Option<u8>, i64);

    fn table_of(log: &[Logged], history: u64) -> KeyedStore {
        let table = KeyedStore::table(Some(history));
        for (key, value, timestamp) in log {
            table.insert_row(&vec![0; usize::from(*key)], value.as_ref().map(std::slice::from_ref), *timestamp);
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
        assert!(table.insert_row(&[0; 3], None, 13), "the version at 14 is replaced");
    }

    #[test]
    fn a_look_up_fails_if_compaction_may_have_removed_its_version() {
        let table = table_of(&[(1, Some(1), 5)], 100);
        table.note_compacted(6);
        assert!(value_at(&table, 1, 5).unwrap_err().contains("min.compaction.lag.ms"));
        assert_eq!(value_at(&table, 1, 6), Ok(Some(1)));
    }
}

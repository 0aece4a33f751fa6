//! The rows that plugins leave out of their results until those are corrected.
//!
//! A plugin reports changes of their number in log lines of the level `trace`, such as `rows withheld +1: division by zero`
//! (`plugin-sdk/src/withheld.rs`). The lines are part of the answer of their call, so they count once. The sums are an
//! entry of a state that no guest sees, so they are committed, restored and reset with the results.

use super::KeyedStore;
use crate::values::StoredValue;
use std::collections::BTreeMap;

/// The key of the sums in a state. Its value is a JSON object. Changelogs have this entry, so it must not change.
pub(super) const KEY: &[u8] = b"~withheld";
/// Maximum number of reasons that are told apart.
const MAX_REASONS: usize = 16;
/// Maximum number of bytes of a reason.
const MAX_REASON_BYTES: usize = 512;
/// The reason for the rows of all further ones.
const OTHERS: &str = "other reasons";

/// Numbers of withheld rows by their reasons, or changes of those numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WithheldRows(BTreeMap<String, i64>);

impl WithheldRows {
    /// No rows.
    pub const NONE: Self = Self(BTreeMap::new());

    /// Returns true if it has no reason.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the reasons with their numbers.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i64)> {
        self.0.iter().map(|(reason, rows)| (reason.as_str(), *rows))
    }

    /// Returns true if a line is a report, and adds it.
    pub(crate) fn note(&mut self, line: &str) -> bool {
        let report = line.strip_prefix("rows withheld ").and_then(|rest| rest.split_once(": "));
        let Some((Ok(rows), reason)) = report.map(|(rows, reason)| (rows.parse(), reason)) else { return false };
        self.add(reason.get(..reason.floor_char_boundary(MAX_REASON_BYTES)).unwrap_or_default(), rows);
        true
    }

    /// Adds to the number of a reason.
    pub fn add(&mut self, reason: &str, rows: i64) {
        let has_room = self.0.len() < MAX_REASONS || self.0.contains_key(reason);
        let reason = if has_room { reason } else { OTHERS };
        let sum = self.0.remove(reason).unwrap_or(0).saturating_add(rows);
        if sum != 0 {
            self.0.insert(reason.to_owned(), sum);
        }
    }

    /// Adds further changes to these.
    pub fn merge(&mut self, changes: &Self) {
        changes.iter().for_each(|(reason, rows)| self.add(reason, rows));
    }

    /// Applies changes to these numbers, which do not become negative.
    pub fn apply(&mut self, changes: &Self) {
        self.merge(changes);
        // A row may have been counted among the others. With many reasons, its retraction may be, too. The total stays right.
        let negative = self.0.extract_if(.., |_, rows| *rows < 0);
        let mut missing = negative.fold(0_i64, |sum, (_, rows)| sum.saturating_sub(rows));
        while missing > 0 {
            let Some((reason, rows)) = self.0.remove_entry(OTHERS).or_else(|| self.0.pop_last()) else { break };
            self.add(&reason, (rows - missing).max(0));
            missing -= rows;
        }
    }
}

impl KeyedStore {
    /// Returns the rows that its aggregate and the plugins after it withhold. Blocks.
    pub fn withheld_rows(&self) -> WithheldRows {
        let stored = self.stored(KEY).and_then(|value| serde_json::from_slice(&value.bytes).ok());
        WithheldRows(stored.unwrap_or_default())
    }

    /// Applies the changes that plugins have reported, between two calls of the aggregate. Blocks.
    pub fn change_withheld_rows(&self, changes: &WithheldRows) {
        if changes.is_empty() {
            return;
        }
        let mut sums = self.withheld_rows();
        sums.apply(changes);
        let bytes = serde_json::to_vec(&sums.0).ok().filter(|_| !sums.is_empty());
        let mut entries = self.lock();
        entries.undo_call();
        entries.change(KEY.into(), bytes.map(|bytes| StoredValue { bytes: bytes.into(), expires: None }));
        entries.mark_accepted();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(store: &KeyedStore, lines: &[String]) {
        let mut changes = WithheldRows::default();
        assert!(lines.iter().all(|line| changes.note(line)));
        store.change_withheld_rows(&changes);
    }

    #[test]
    fn the_sums_are_restored_with_the_state_and_hidden_from_its_guest() {
        let store = KeyedStore::new(1 << 20);
        report(&store, &["+2: a: b", "+1: c", "-1: c"].map(|line| format!("rows withheld {line}")));
        assert!(store.lock().scan(b"", None, 10).unwrap().is_empty());

        let restored = KeyedStore::new(1 << 20);
        for change in store.take_changes().unwrap().1.iter() {
            let value = change.value.map(|bytes| StoredValue { bytes: bytes.into(), expires: None });
            restored.restore((change.key.into(), value));
        }
        assert_eq!(Vec::from_iter(restored.withheld_rows().iter()), [("a: b", 2)]);
        report(&restored, &["rows withheld -3: a: b".to_owned()]);
        assert_eq!(restored.bytes(), 0);
        assert!(!WithheldRows::default().note("rows withheld today: many"));
    }

    #[test]
    fn the_total_stays_right_with_any_number_of_reasons() {
        let lines = |rows: i64| Vec::from_iter((0..100).map(|reason| format!("rows withheld {rows:+}: {reason}")));
        for (added_together, retracted_together) in [(1, 1), (100, 1), (1, 100), (7, 30)] {
            let store = KeyedStore::new(1 << 20);
            let total = || store.withheld_rows().iter().map(|(_, rows)| rows).sum::<i64>();
            lines(1).chunks(added_together).for_each(|call| report(&store, call));
            assert_eq!((total(), store.withheld_rows().iter().count()), (100, MAX_REASONS + 1));
            let mut left = 100;
            for call in lines(-1).rchunks(retracted_together) {
                report(&store, call);
                left -= call.len();
                assert_eq!(total(), i64::try_from(left).unwrap());
            }
        }
    }
}

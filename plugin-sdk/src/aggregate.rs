//! The answers of an aggregate.

use crate::{NewRecord, Record, State};
use std::fmt::Display;

/// The types that an aggregate may return for a record: [`NewRecord`], an `Option` or a `Vec` of them, or a `Result` with one of these to reject
/// records with a reason. Parts that a [`NewRecord`] does not set are those of the record that was read.
pub trait IntoEmitted {
    /// Returns the emitted records, or the reason why the record is rejected.
    fn into_emitted(self) -> Result<Vec<NewRecord>, String>;
}

impl IntoEmitted for NewRecord {
    fn into_emitted(self) -> Result<Vec<NewRecord>, String> {
        Ok(vec![self])
    }
}

impl IntoEmitted for Option<NewRecord> {
    fn into_emitted(self) -> Result<Vec<NewRecord>, String> {
        Ok(self.into_iter().collect())
    }
}

impl IntoEmitted for Vec<NewRecord> {
    fn into_emitted(self) -> Result<Vec<NewRecord>, String> {
        Ok(self)
    }
}

impl<R: IntoEmitted, E: Display> IntoEmitted for Result<R, E> {
    fn into_emitted(self) -> Result<Vec<NewRecord>, String> {
        self.map_err(|error| error.to_string())?.into_emitted()
    }
}

/// Calls an aggregate for the next record of a batch. If it rejects the record, the state does not change.
pub(crate) fn process<R: IntoEmitted>(
    record: Record<'_>,
    state: &mut State,
    aggregate: impl FnOnce(Record<'_>, &mut State) -> R,
) -> Result<Vec<NewRecord>, String> {
    state.index = Some(state.index.map_or(0, |before| before + 1));
    state.begin_record(record.timestamp());
    aggregate(record, state).into_emitted().inspect_err(|_| state.undo_record())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{self, TestBatch, TestRecord};
    use std::time::Duration;

    #[test]
    fn a_rejected_record_changes_neither_the_entries_nor_the_stream_time() {
        let records = [("a", 0), ("bad", 100), ("b", 5), ("c", 10)];
        let batch: TestBatch = records.iter().map(|(key, time)| TestRecord::new().key(key).timestamp(*time)).collect();
        let answers = batch.aggregate(|record, state| {
            state.put_with_ttl(record.key().unwrap(), "", Duration::from_millis(10));
            let keys = state.scan(b"", None).flat_map(|(key, _)| key).collect();
            if record.timestamp() == 100 { Err("no") } else { Ok(NewRecord::new().value(Some(keys))) }
        });
        let keys = |keys: &str| Ok(vec![NewRecord::new().value(Some(keys.into()))]);
        assert_eq!(answers, [keys("a"), Err("no".to_owned()), keys("ab"), keys("bc")]);
    }

    #[test]
    fn a_scan_continues_over_several_pages_and_stops_before_its_end() {
        let mut state = testing::state();
        (0..1000_u16).for_each(|number| state.put(number.to_be_bytes(), ""));
        let keys: Vec<_> = state.scan(&[0, 7], Some(&[3])).map(|(key, _)| key).collect();
        assert_eq!(keys, (7..768_u16).map(u16::to_be_bytes).collect::<Vec<_>>());
    }
}

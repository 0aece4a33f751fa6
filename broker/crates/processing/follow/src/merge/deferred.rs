//! Records that were taken from a merge, and that the aggregate has left for a later call. A transaction can be committed
//! without them, so the timers before a record can take any number of transactions.

use super::{Cursor, Merge, Merged, Turn};
use crate::FollowError;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::{NewRecord, Records};
use millrace_plugins::RecordOrigins;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Deferred {
    pub records: Merged,
    /// False if they have missed their turns.
    is_in_turn: bool,
    /// The cursor at which a task that begins again finds them.
    pub cursor: Cursor,
}

impl Merged {
    fn turn(&self, position: usize) -> Option<Turn> {
        let origin = self.origins.records.get(position)?;
        let topic = Arc::clone(self.origins.topics.get(usize::try_from(origin.topic).ok()?)?);
        Some(Turn { time: origin.time, topic, partition: origin.partition, offset: *self.offsets.get(position)? })
    }

    fn without_first(&self, count: usize) -> Result<Self, FollowError> {
        let header = self.records.header();
        let mut records = BatchBuilder::new();
        for record in Records::new(&self.records.records_section(), header.records_count).skip(count) {
            NewRecord::of(header, &record?).append_to(&mut records)?;
        }
        let origins = RecordOrigins {
            topics: self.origins.topics.clone(),
            records: self.origins.records.iter().skip(count).copied().collect(),
        };
        Ok(Self { records: records.build()?, offsets: self.offsets.iter().skip(count).copied().collect(), origins })
    }
}

impl Merge {
    /// Keeps the last records that it has returned, except for the first `handled` ones. `before` is the cursor that it had
    /// before it returned them. The caller must [take them again](Self::take_deferred) before it takes or scans others.
    pub fn defer(
        &mut self,
        (taken, is_in_turn): (&Merged, bool),
        handled: usize,
        before: Cursor,
    ) -> Result<(), FollowError> {
        let Some(&first) = taken.offsets.get(handled) else { return Ok(()) };
        let cursor = match is_in_turn {
            true => {
                Cursor { taken: handled.checked_sub(1).and_then(|last| taken.turn(last)).or(before.taken), ..before }
            }
            // These are in the order of the log, and only a scan returns them.
            false => Cursor { scanned: first, ..before },
        };
        self.deferred = Some(Deferred { records: taken.without_first(handled)?, is_in_turn, cursor });
        Ok(())
    }

    pub const fn has_deferred(&self) -> bool {
        self.deferred.is_some()
    }

    /// Returns the deferred records, and whether they are in turn.
    pub fn take_deferred(&mut self) -> Option<(Merged, bool)> {
        self.deferred.take().map(|deferred| (deferred.records, deferred.is_in_turn))
    }
}

#[cfg(test)]
mod tests {
    use crate::merge::tests::{Log, range};
    use crate::merge::{Cursor, Merge};
    use crate::progress::timestamps;

    #[test]
    fn deferred_records_come_once_and_first_even_if_the_task_begins_again() {
        // The last four records arrive when the first three turns are over, so three of them have missed theirs.
        let times = [("b", 4), ("b", 5), ("b", 9), ("a", 5), ("a", 6), ("c", 1), ("c", 2), ("c", 3), ("c", 7)];
        let log = Log(times.to_vec());
        for (most_handled, restarts) in [(1, false), (1, true), (2, false), (2, true)] {
            let (mut merge, mut got) = (Merge::new(Cursor::default()), Vec::new());
            assert!(merge.scan(&log.read(range(0, 5), 1)).unwrap().is_none());
            for round in 0..40 {
                let before = merge.cursor().clone();
                let next = match merge.take_deferred() {
                    Some(deferred) => Some(deferred),
                    None if got.len() < 3 => merge.take(6, 99, None).unwrap().map(|it| (it, true)),
                    None if before.scanned.get() < 9 => {
                        merge.scan(&log.read(range(before.scanned.get(), 9), 1)).unwrap().map(|it| (it, false))
                    }
                    None => merge.take(i64::MAX, 99, None).unwrap().map(|it| (it, true)),
                };
                let Some((taken, is_in_turn)) = next else { break };
                // In every other call, the first record waits for timers.
                let handled = round % 2 * most_handled;
                let records = taken.offsets.iter().map(|it| it.get()).zip(timestamps(&taken.records).unwrap());
                got.extend(records.take(handled));
                merge.defer((&taken, is_in_turn), handled, before).unwrap();
                if let Some(waiting) = taken.origins.records.get(handled) {
                    assert_eq!(merge.next_time(), Some(waiting.time), "the stream time must not pass it");
                }
                if restarts {
                    let (from, cursor) = (merge.offset(), Cursor::parse(&merge.cursor().to_string()));
                    merge = Merge::new(cursor);
                    merge.add(&log.read(from..merge.cursor().scanned, 1)).unwrap();
                }
            }
            let expected = [(0, 4), (3, 5), (1, 5), (5, 1), (6, 2), (7, 3), (4, 6), (8, 7), (2, 9)];
            assert_eq!(got, expected, "{most_handled} {restarts}");
            assert_eq!(merge.offset().get(), 9);
        }
    }
}

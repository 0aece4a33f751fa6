//! Bounds the index of a merge, however many records wait.
//!
//! ```text
//! before:  │ a │ b │ a │ c │ b │ a │ c │ a │ b │
//! after:   │ a │ b │ a   c   b │ a   c   a   b │      the first two have the earliest turns
//! ```
//!
//! Neighbours in the log become one run that is not in memory and has the earliest of their turns. When that turn comes,
//! the task reads the run again, which splits it. So the log is read once more for each group of writers whose times are
//! far from those of the others.

use super::{Merge, Run};
use std::cmp::Reverse;

/// One of this many runs of a full index stays as it is. With the joined ones, the index is then at most half full.
const EARLY_SHARE: usize = 8;

impl Merge {
    /// Joins the runs of a full index, except for those with the earliest turns.
    pub(super) fn coarsen(&mut self) {
        let early = self.most_runs.div_ceil(EARLY_SHARE);
        let mut runs: Vec<_> = std::mem::take(&mut self.runs).into_iter().map(|run| run.0).collect();
        let first_late = runs.select_nth_unstable(early).1.next.clone();
        let is_late = |run: &Run| run.next >= first_late;
        for run in runs.iter_mut().filter(|run| is_late(run)) {
            self.kept -= run.bytes.len();
            (run.entries, run.bytes) = (Vec::new(), Vec::new());
        }
        runs.sort_by_key(|run| run.offsets.start);
        let span = runs.first().zip(runs.last()).map_or(0, |(first, last)| last.offsets.end.since(first.offsets.start));
        let widest = span / i64::try_from(early).unwrap_or(1) + 1;
        runs.dedup_by(|run, previous| {
            // Records that are being read again would otherwise be in the joined run, and then in their own ones, too.
            let is_apart = (previous.offsets.end..=run.offsets.start).contains(&self.missing_end);
            let fits = run.offsets.end.since(previous.offsets.start) <= widest;
            let joins = fits && !is_apart && is_late(run) && is_late(previous);
            if joins {
                previous.offsets.end = run.offsets.end;
                if run.next < previous.next {
                    previous.next.clone_from(&run.next);
                }
            }
            joins
        });
        self.runs = runs.into_iter().map(Reverse).collect();
    }
}

#[cfg(test)]
mod tests {
    use crate::merge::tests::{Log, offsets, range};
    use crate::merge::{Cursor, Merge};
    use millrace_model::Offset;
    use std::ops::Range;

    const RECORDS: i64 = 1200;

    /// Adds records in several chunks, and returns their number.
    fn read_again(merge: &mut Merge, log: &Log, Range { start, end }: Range<Offset>) -> i64 {
        for from in (start.get()..end.get()).step_by(50) {
            merge.add(&log.read(range(from, end.get().min(from + 50)), 1)).unwrap();
            assert!(merge.runs.len() <= merge.most_runs);
        }
        end.since(start)
    }

    /// Scans a whole log, and checks that its records then come in order. Returns the number of records that were read again.
    fn check_order(log: &Log, most_runs: usize, restart_after: usize) -> i64 {
        let (mut merge, mut got, mut read) = (Merge { most_runs, ..Merge::new(Cursor::default()) }, Vec::new(), 0);
        for from in (0..RECORDS).step_by(100) {
            assert!(merge.scan(&log.read(range(from, from + 100), 1)).unwrap().is_none());
            assert!(merge.runs.len() <= most_runs);
        }
        for round in 1.. {
            while let Some(missing) = merge.take_missing() {
                read += read_again(&mut merge, log, missing);
            }
            let Some(taken) = merge.take(i64::MAX, 30, None).unwrap() else { break };
            got.extend(offsets(Some(taken)));
            assert!(got.len() <= log.0.len(), "a record has come twice");
            if round % restart_after == 0 {
                let (from, cursor) = (merge.offset(), Cursor::parse(&merge.cursor().to_string()));
                merge = Merge { most_runs, ..Merge::new(cursor) };
                read += read_again(&mut merge, log, from..Offset::new(RECORDS));
            }
        }
        let mut expected = Vec::from_iter(0..RECORDS);
        expected.sort_by_key(|at| (log.0[*at as usize].1, log.0[*at as usize].0));
        assert_eq!((got, merge.offset().get(), merge.kept), (expected, RECORDS, 0), "{most_runs} {restart_after}");
        read
    }

    /// Returns a log in which three writers take turns. `time` is given the offset.
    fn log_with(time: impl Fn(i64) -> i64) -> Log {
        Log((0..RECORDS).map(|at| (["a", "b", "c"][at as usize % 3], time(at))).collect())
    }

    #[test]
    fn more_runs_than_the_index_holds_come_once_and_in_order() {
        let far_apart = log_with(|at| at + at % 3 * 500);
        for log in [far_apart, log_with(|at| at / 7), log_with(|at| RECORDS - at), log_with(|at| at * 7919 % 257)] {
            for (most_runs, restart_after) in [(64, usize::MAX), (64, 9), (200, 2)] {
                check_order(&log, most_runs, restart_after);
            }
        }
    }

    #[test]
    fn the_log_is_read_again_about_once_for_each_group_of_writers() {
        let together = check_order(&log_with(|at| at), 256, usize::MAX);
        let one_ahead = check_order(&log_with(|at| if at % 3 == 0 { at + RECORDS } else { at }), 256, usize::MAX);
        assert!(together <= RECORDS * 3 / 2 && one_ahead <= RECORDS * 5 / 2, "{together} {one_ahead}");
    }
}

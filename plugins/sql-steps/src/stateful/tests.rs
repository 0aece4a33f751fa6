//! What the generated queries of the broker's tests do not reach: large fan-outs, expiry, and what remains in a state.

use super::*;
use crate::rows::{self, FORMAT};
use millrace::NewRecord;
use millrace::testing::{self, TestBatch, TestRecord};
use sql_expr::Value;
use sql_plan::{Aggregate, Input, Interval, Join, JoinKind, Output, Rank, Sessions, SortKey};

/// A step, and the changes that it has written. A time is its milliseconds there, and null is -1.
struct Run {
    step: StatefulStep,
    changes: Vec<(Vec<i64>, bool)>,
    largest_call: usize,
}

impl Run {
    fn new(stateful: Stateful, expiry: Option<i64>) -> Self {
        testing::clear_state();
        let (input, output) = (Input::Rows, Output::Rows { port: 0, key: None, splits: true });
        let (before, after, stateful) = (Vec::new(), Vec::new(), Some(stateful));
        let config = StepConfig { input, before, stateful, after, output, grace: 0, expiry, any_order: false };
        Self { step: StatefulStep::new(config).unwrap(), changes: Vec::new(), largest_call: 0 }
    }

    fn note(&mut self, written: Outcome<Vec<Written>>) -> Option<NewRecord> {
        let number = |value: &Value| {
            if let Value::Integer(number) = value { *number } else { rows::millis(value).unwrap_or(-1) }
        };
        self.largest_call = self.largest_call.max(written.as_ref().unwrap().len());
        for value in written.unwrap().into_iter().map(|written| written.value.unwrap()) {
            let change = rows::read_change(&mut rows::open(value.as_deref()).unwrap().1).unwrap();
            self.changes.push((change.row.iter().map(number).collect(), change.is_insertion));
        }
        None
    }

    /// Passes a row of a key and a time, which is also its timestamp.
    fn send(&mut self, port: u8, [key, time]: [i64; 2], is_insertion: bool) {
        let mut value = vec![FORMAT, port];
        rows::write_change(&[Value::Integer(key), Value::TimestampTz(time * 1000)], is_insertion, &mut value);
        let batch = TestBatch::from([TestRecord::new().value(value).timestamp(time)]);
        batch.aggregate(|record, state| self.note(self.step.process(record, state)));
    }

    /// Makes the calls up to a time, and returns the rows that are not retracted.
    fn rows(&mut self, time: i64) -> Vec<Vec<i64>> {
        testing::advance_time(time, |state| self.note(self.step.wake(state))).unwrap();
        let mut rows = Vec::new();
        for (row, is_insertion) in &self.changes {
            match rows.binary_search(row) {
                Ok(position) | Err(position) if *is_insertion => rows.insert(position, row.clone()),
                found => drop(rows.remove(found.expect("a retracted row was inserted"))),
            }
        }
        rows
    }
}

fn entries() -> usize {
    testing::state().scan(b"", None).filter(|(name, _)| name != b"n").count()
}

fn join(kind: JoinKind, interval: Option<Interval>) -> Stateful {
    Stateful::Join(Join { keys: 1, widths: [2, 2], kind, condition: None, interval })
}

#[test]
fn a_row_with_many_partners_takes_several_calls_and_later_rows_wait_for_it() {
    let mut run = Run::new(join(JoinKind::Left, None), None);
    (0..3500).for_each(|time| run.send(0, [1, time], true));
    run.send(1, [1, 7], true);
    run.send(0, [1, 3000], false);
    run.send(1, [1, 8], true);
    run.send(1, [1, 7], false);
    let expected: Vec<_> = (0..3500).filter(|time| *time != 3000).map(|time| vec![1, time, 1, 8]).collect();
    assert_eq!(run.rows(4000), expected);
    assert_eq!((run.largest_call, entries()), (2 * ROWS_PER_CALL, 3500));
}

#[test]
fn a_pair_does_not_overtake_an_unmatched_row_that_is_due() {
    let mut run = Run::new(join(JoinKind::Left, Some(Interval { times: [1, 1], lower: 0, upper: 10 })), None);
    for (port, row) in [(0, [1, 5]), (0, [2, 100]), (1, [2, 110]), (1, [1, 6])] {
        run.send(port, row, true);
    }
    run.rows(200);
    assert_eq!(run.changes, [(vec![1, 5, -1, -1], true), (vec![2, 100, 2, 110], true)]);
    assert_eq!((testing::late_records(), entries()), (1, 0));
}

#[test]
fn the_first_rows_are_right_after_every_insertion_and_retraction() {
    for (limit, numbers, retracts) in
        [(1, false, false), (1, true, true), (3, true, false), (3, false, true), (3, true, true)]
    {
        let order = vec![SortKey { column: 1, is_descending: true, nulls_first: false }];
        let mut run =
            Run::new(Stateful::Rank(Rank { keys: 1, order, limit, numbers, retracts, window_end: None }), None);
        let (mut times, mut random) = (Vec::new(), 1_usize);
        for _ in 0..300 {
            random = random * 48_271 % 0x7fff_ffff;
            if retracts && random % 10 < times.len() {
                run.send(0, [1, times.remove(random % 10)], false);
            } else {
                times.push((random % 7) as i64);
                run.send(0, [1, (random % 7) as i64], true);
            }
            times.sort_unstable();
            let first = times.iter().rev().zip(1..).take(limit);
            let mut expected: Vec<_> =
                first.map(|(time, number)| [1, *time, number][..2 + usize::from(numbers)].to_vec()).collect();
            expected.sort();
            assert_eq!(run.rows(10), expected, "{limit} {numbers} {retracts} {times:?}");
        }
        assert!(entries() <= 1 + if retracts { times.len() } else { limit });
    }
}

#[test]
fn a_key_expires_only_if_it_gets_no_rows() {
    let distinct = Aggregate { keys: 1, calls: Vec::new(), retracts: false, window_end: None, waits_for_end: false };
    let mut run = Run::new(Stateful::Aggregate(distinct), Some(10));
    for time in 1..=1000 {
        run.send(0, [0, time], true);
        run.send(0, [time, time], true);
    }
    run.send(0, [990, 1000], true);
    run.send(0, [991, 1000], true);
    let results = [0, 990, 991].map(|key| run.changes.iter().filter(|(row, _)| *row == [key]).count());
    assert_eq!((results, entries()), ([1, 2, 1], 3 * 12));
}

#[test]
fn a_long_session_takes_several_calls_and_a_straggler_counts_only_within_an_open_one() {
    let mut run = Run::new(Stateful::Sessions(Sessions { keys: 1, time: 1, gap: 5, calls: None }), None);
    (10..2510).chain([2514, 2520, 2521, 2520, 2519, 100]).for_each(|time| run.send(0, [1, time], true));
    let first = (10..2510).chain([2514]).map(|time| vec![1, time, 10, 2519]);
    let expected: Vec<_> = first.chain([2520, 2520, 2521].map(|time| vec![1, time, 2520, 2526])).collect();
    assert_eq!(run.rows(3000), expected);
    assert_eq!((run.largest_call, testing::late_records(), entries()), (ROWS_PER_CALL, 2, 0));
}

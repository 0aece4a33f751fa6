//! Compares the corrected windows of each operator with a batch computation, for rows in any order and small states.

use crate::rows::{self, FORMAT};
use crate::stateful::ROWS_PER_CALL;
use crate::{Outcome, StatefulStep, Written};
use millrace::NewRecord;
use millrace::testing::{self, TestBatch, TestRecord};
use serde_json::json;
use sql_expr::Value;
use sql_expr::aggregate::AggregateFunction;
use sql_expr::plan::{Aggregate, AggregateCall, Output, Rank, SortKey, Stateful, UpdatedExtreme};
use std::collections::{BTreeMap, BTreeSet};

const HOUR: i64 = 3_600_000;
const LARGEST_FIRST: SortKey = SortKey { column: 2, is_descending: true, nulls_first: false };

/// The end of a window, a key and a value.
type InputRow = [i64; 3];
/// Computes the results of one group from its rows, which have the largest value first.
type Batch = fn(&[InputRow]) -> Vec<Vec<i64>>;

struct Run {
    step: StatefulStep,
    /// The results that are not retracted, with their numbers.
    results: BTreeMap<Vec<i64>, usize>,
    time: i64,
    largest_call: usize,
}

impl Run {
    fn new(stateful: &Stateful) -> Self {
        testing::clear_state();
        let output = Output::Rows { port: 0, key: Some(Vec::new()), splits: false, mini_batch: None };
        let config = json!({
            "input": "Rows", "before": [], "stateful": stateful, "after": [], "output": output, "grace": 0, "any_order": true
        });
        let step = StatefulStep::new(serde_json::from_value(config).unwrap()).unwrap();
        Self { step, results: BTreeMap::new(), time: 0, largest_call: 0 }
    }

    fn note(&mut self, written: Outcome<Vec<Written>>) -> Option<NewRecord> {
        let number = |value: &Value| match value {
            Value::Integer(number) => *number,
            time => rows::millis(time).unwrap(),
        };
        let mut changes = Vec::new();
        for record in written.unwrap() {
            let value = record.value.flatten();
            changes.extend(rows::read_changes(rows::open(value.as_deref()).unwrap().1).unwrap());
        }
        self.largest_call = self.largest_call.max(changes.len());
        for change in changes {
            let count = self.results.entry(change.row.iter().map(number).collect()).or_default();
            *count = if change.is_insertion { *count + 1 } else { count.checked_sub(1).expect("it was inserted") };
        }
        None
    }

    /// Passes one record, and returns the floor that it has met.
    fn send(&mut self, timestamp: i64, changes: &[(InputRow, bool)]) -> i64 {
        let mut value = vec![FORMAT, 0];
        for &([end, key, number], is_insertion) in changes {
            let row = [Value::TimestampTz(end * 1000), Value::Integer(key), Value::Integer(number)];
            rows::write_change(&row, is_insertion, &mut value);
        }
        let mut floor = i64::MIN;
        TestBatch::from([TestRecord::new().value(value).timestamp(timestamp)]).aggregate(|record, state| {
            floor = state.floor();
            self.note(self.step.process(record, state))
        });
        self.time = self.time.max(timestamp);
        floor
    }

    /// Makes the calls without records that are due, and returns the results in their order.
    fn settled(&mut self) -> Vec<Vec<i64>> {
        testing::advance_time(self.time, |state| self.note(self.step.wake(state))).unwrap();
        self.results.iter().flat_map(|(row, count)| std::iter::repeat_n(row.clone(), *count)).collect()
    }
}

fn batch_results(rows: &[InputRow], keys: usize, batch: Batch) -> Vec<Vec<i64>> {
    let mut rows = rows.to_vec();
    rows.sort_by_key(|row| (row[..keys].to_vec(), -row[2]));
    let mut results = Vec::from_iter(rows.chunk_by(|one, other| one[..keys] == other[..keys]).flat_map(batch));
    results.sort();
    results
}

fn totals(rows: &[InputRow]) -> Vec<Vec<i64>> {
    let [end, key, largest] = rows[0];
    let distinct = BTreeSet::from_iter(rows.iter().map(|row| row[2]));
    vec![vec![end, key, rows.len() as i64, distinct.len() as i64, largest]]
}

fn first_two(rows: &[InputRow]) -> Vec<Vec<i64>> {
    rows.iter().zip(1..=2).map(|(row, number)| [&row[..], &[number]].concat()).collect()
}

fn largest(rows: &[InputRow]) -> Vec<Vec<i64>> {
    rows.iter().filter(|row| row[2] == rows[0][2]).map(|row| row.to_vec()).collect()
}

const fn extreme(retracts: bool, can_recede: bool) -> Stateful {
    Stateful::UpdatedExtreme(UpdatedExtreme { keys: 1, order: LARGEST_FIRST, held_by: 0, retracts, can_recede })
}

/// Returns each operator with the number of its keys, and what it computes.
fn operators(retracts: bool) -> [(Stateful, usize, Batch); 3] {
    let call = |function, argument, is_distinct| AggregateCall { function, argument, filter: None, is_distinct };
    let calls = vec![
        call(AggregateFunction::Count, None, false),
        call(AggregateFunction::Count, Some(2), true),
        call(AggregateFunction::Max, Some(2), false),
    ];
    let aggregate = Aggregate { keys: 2, calls, retracts, window_end: None, held_by: Some(0), waits_for_end: false };
    let order = vec![LARGEST_FIRST];
    let rank = Rank { keys: 2, order, limit: 2, numbers: true, retracts, window_end: None, held_by: Some(0) };
    [
        (Stateful::Aggregate(aggregate), 2, totals),
        (Stateful::Rank(rank), 2, first_two),
        (extreme(retracts, retracts), 1, largest),
    ]
}

/// Returns a function that gives numbers below a bound.
fn random(mut seed: i64) -> impl FnMut(i64) -> i64 {
    move |bound| {
        seed = seed * 48_271 % 0x7fff_ffff;
        seed % bound
    }
}

#[test]
fn the_results_are_those_of_a_batch_over_all_rows_that_were_above_the_floor() {
    for seed in 1..=8 {
        let retracts = seed % 2 == 0;
        let has_limit = seed > 2;
        for (stateful, keys, batch) in operators(retracts) {
            let mut run = Run::new(&stateful);
            if has_limit {
                testing::set_state_limit(10);
            }
            let mut below = random(seed);
            let mut sent: Vec<InputRow> = Vec::new();
            let mut counted: Vec<InputRow> = Vec::new();
            let mut late = 0;
            for step in 0..300 {
                // Each row is in two windows, and can be up to eight hours behind.
                let hour = 10 + step / 10 - below(3) * below(5);
                let row = [hour * HOUR, below(3), below(6)];
                let mut changes = vec![([row[0] + HOUR, row[1], row[2]], true), (row, true)];
                for _ in 0..below(3) * i64::from(retracts && step > 0) {
                    let position = sent.len().saturating_sub(1 + below(8) as usize);
                    changes.splice(..0, sent.drain(position..sent.len().min(position + 1)).map(|old| (old, false)));
                }
                sent.extend(changes.iter().filter(|(_, is_insertion)| *is_insertion).map(|(row, _)| *row));

                let floor = run.send((hour - 1) * HOUR, &changes);
                let is_late = changes.iter().any(|(row, _)| row[0] < floor);
                late += usize::from(is_late);
                for (row, is_insertion) in
                    changes.into_iter().filter(|(row, _)| row[0] >= floor && (retracts || !is_late))
                {
                    if is_insertion {
                        counted.push(row);
                    } else {
                        counted.remove(counted.iter().position(|other| *other == row).unwrap());
                    }
                }
                assert_eq!(run.settled(), batch_results(&counted, keys, batch), "seed {seed}, {step}, {stateful:?}");
            }
            assert_eq!((testing::late_records(), late > 0), (late, has_limit), "seed {seed}, {stateful:?}");

            // Every entry is held with its window, so a record far ahead frees them all.
            testing::set_state_limit(0);
            run.time += 100 * HOUR;
            run.settled();
            assert_eq!(testing::state().scan(b"", None).count(), 0, "seed {seed}, {stateful:?}");
        }
    }
}

#[test]
fn the_extreme_of_growing_counts_keeps_only_its_results() {
    let mut run = Run::new(&extreme(true, false));
    let mut below = random(1);
    let mut counts = BTreeMap::new();
    for _ in 0..500 {
        let key = below(20);
        let old = counts.get(&key).copied();
        // A group can also change in another column, and keep its count.
        let new = old.map_or(1, |old| old + below(2));
        counts.insert(key, new);
        let retraction = old.map(|old| ([HOUR, key, old], false));
        run.send(0, &Vec::from_iter(retraction.into_iter().chain([([HOUR, key, new], true)])));

        let rows = Vec::from_iter(counts.iter().map(|(key, count)| [HOUR, *key, *count]));
        let results = run.settled();
        assert_eq!(results, batch_results(&rows, 1, largest));
        assert_eq!(testing::state().scan(b"", None).count(), 1 + results.len());
    }
}

#[test]
fn many_rows_with_one_extreme_leave_and_return_in_several_calls() {
    for can_recede in [false, true] {
        let mut run = Run::new(&extreme(true, can_recede));
        let mut rows = Vec::from_iter((0..3500).map(|key| [HOUR, key, 1]));
        for row in &rows {
            run.send(0, &[(*row, true)]);
        }
        run.send(0, &[([HOUR, 9000, 2], true)]);
        // This row still waits for its retraction, which must not come after its successor.
        run.send(0, &[([HOUR, 3499, 1], false), ([HOUR, 3499, 2], true)]);
        assert_eq!(run.results[&vec![HOUR, 3499, 1]], 0);
        assert_eq!(run.settled(), [[HOUR, 3499, 2], [HOUR, 9000, 2]]);
        if can_recede {
            run.send(0, &[([HOUR, 9000, 2], false), ([HOUR, 3499, 2], false)]);
            rows.pop();
            assert_eq!(run.settled(), rows);
        }
        assert!(run.largest_call <= ROWS_PER_CALL + 2, "{}", run.largest_call);
    }
}

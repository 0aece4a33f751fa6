//! Compares corrected sessions and functions with a batch computation, for changes in any order and small states.

use crate::rows::{self, FORMAT, Row, RowChange};
use crate::stateful::{ROWS_PER_CALL, frames};
use crate::{Outcome, StatefulStep, Written};
use millrace::NewRecord;
use millrace::testing::{self, TestBatch, TestRecord};
use serde_json::json;
use sql_expr::aggregate::AggregateFunction;
use sql_expr::plan::{AggregateCall, Bound, Frame, Output, OverCall, Sequence, SortKey, Stateful, UpdatedSessions};
use sql_expr::{Type, Value};
use std::collections::{BTreeMap, BTreeSet};

const MINUTE: i64 = 60_000;
/// The distance of frames, and the gap of sessions.
const DISTANCE: i64 = 3 * MINUTE;

/// The columns after the key.
const TIME: usize = 1;
const AMOUNT: usize = 2;
const LIMIT: usize = 3;

const BY_TIME: SortKey = SortKey { column: TIME, is_descending: false, nulls_first: false };

fn row(key: i64, minute: Option<i64>, amount: Option<i64>) -> Row {
    let time = |shift: i64| minute.map_or(Value::Null, |minute| Value::TimestampTz((minute * MINUTE - shift) * 1000));
    vec![Value::Integer(key), time(0), amount.map_or(Value::Null, Value::Integer), time(DISTANCE)]
}

fn insertion(row: Row) -> RowChange {
    RowChange { row, is_insertion: true }
}

struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end
    }
}

struct Run {
    step: StatefulStep,
    /// The bytes of the results that are not retracted, with their numbers.
    results: BTreeMap<Vec<u8>, usize>,
    faults: Vec<String>,
    time: i64,
    /// The number of all written changes.
    changes: usize,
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
        Self { step, results: BTreeMap::new(), faults: Vec::new(), time: 0, changes: 0, largest_call: 0 }
    }

    fn note(&mut self, written: Outcome<Vec<Written>>) -> Option<NewRecord> {
        let mut changes = Vec::new();
        for record in written.unwrap() {
            match rows::read_changes(rows::open(record.value.flatten().as_deref()).unwrap().1) {
                Ok(read) => changes.extend(read),
                Err(reason) => self.faults.push(reason),
            }
        }
        self.changes += changes.len();
        self.largest_call = self.largest_call.max(changes.len());
        for change in changes {
            let count = self.results.entry(rows::row_bytes(&change.row)).or_default();
            *count = if change.is_insertion { *count + 1 } else { count.checked_sub(1).expect("it was inserted") };
        }
        None
    }

    /// Passes one record, and returns the floor that it has met.
    fn send(&mut self, changes: &[RowChange]) -> i64 {
        let mut value = vec![FORMAT, 0];
        rows::write_changes(changes, &mut value);
        self.time = changes.iter().filter_map(|change| rows::millis(&change.row[TIME]).ok()).fold(self.time, i64::max);
        let mut floor = i64::MIN;
        TestBatch::from([TestRecord::new().value(value).timestamp(self.time)]).aggregate(|record, state| {
            floor = state.floor();
            self.note(self.step.process(record, state))
        });
        floor
    }

    /// Makes up to so many of the calls without records that are due.
    fn wake(&mut self, mut calls: usize) {
        let _ = testing::advance_time(self.time, |state| {
            if calls == 0 {
                state.wake_at(super::AFTER_BACKLOG);
                return Err("the next record comes first");
            }
            calls -= 1;
            Ok(self.note(self.step.wake(state)))
        });
    }

    /// Makes all calls that are due, and returns the results in the order of their bytes.
    fn settled(&mut self) -> Vec<Row> {
        self.wake(usize::MAX);
        let all = self.results.iter().flat_map(|(bytes, count)| std::iter::repeat_n(bytes, *count));
        all.map(|bytes| rows::read_row(&mut &bytes[..]).unwrap()).collect()
    }
}

fn entries() -> usize {
    testing::state().scan(b"", None).filter(|(name, _)| name != b"n").count()
}

fn call(function: AggregateFunction) -> AggregateCall {
    AggregateCall { function, argument: Some(AMOUNT), filter: None, is_distinct: false }
}

fn sum() -> AggregateCall {
    call(AggregateFunction::Sum(Type::BigInt))
}

fn sequence(calls: Vec<OverCall>, retracts: bool) -> Stateful {
    assert!(Sequence::can_compute(&Vec::from_iter(&calls)));
    Stateful::Sequence(Sequence {
        keys: 1,
        order: vec![BY_TIME],
        tie_breakers: Vec::new(),
        calls,
        held_by: Some(TIME),
        timestamp: None,
        retracts,
        can_expire: false,
    })
}

fn sessions(calls: Option<Vec<AggregateCall>>, shows_end: bool) -> Stateful {
    Stateful::UpdatedSessions(UpdatedSessions { keys: 1, time: TIME, gap: DISTANCE, calls, shows_end, has_floor: true })
}

fn aggregated_sessions() -> Stateful {
    let distinct = AggregateCall { is_distinct: true, ..call(AggregateFunction::Count) };
    sessions(Some(vec![sum(), distinct]), true)
}

const fn lag(offset: usize) -> OverCall {
    OverCall::Lag { column: AMOUNT, offset, default: None }
}

fn running_sum() -> OverCall {
    OverCall::Aggregate { call: sum(), preceding: None }
}

/// Returns operators with each kind of call, alone and with others.
fn sequences(retracts: bool) -> Vec<Stateful> {
    let framed = |call, start, end| OverCall::Framed { call, frame: Frame { start, end } };
    let distance = Bound::Value { key: TIME, limit: LIMIT };
    let lead = |offset| OverCall::Lead { column: AMOUNT, offset, default: Some(0) };
    let peers = Frame { start: Bound::Unbounded, end: Bound::Peers };
    let max = || call(AggregateFunction::Max);
    let lists = [
        vec![lag(1)],
        vec![lag(3), lag(0), OverCall::Aggregate { call: max(), preceding: Some(2) }],
        vec![OverCall::RowNumber, running_sum()],
        vec![OverCall::Rank],
        vec![OverCall::DenseRank],
        vec![lead(1)],
        vec![lead(3), lag(1), OverCall::Nth { column: AMOUNT, position: Some(0), frame: peers }],
        vec![framed(max(), Bound::Unbounded, Bound::Peers)],
        vec![framed(sum(), Bound::Unbounded, Bound::Peers), framed(sum(), Bound::Rows(-1), Bound::Rows(2))],
        vec![framed(sum(), distance, Bound::Peers)],
        vec![framed(max(), distance, Bound::Peers), framed(sum(), Bound::Rows(-3), Bound::Rows(-2))],
        vec![framed(sum(), Bound::Unbounded, Bound::Rows(-2)), framed(max(), Bound::Rows(1), Bound::Rows(2))],
    ];
    lists.into_iter().map(|calls| sequence(calls, retracts)).collect()
}

/// Returns the results of a session's rows.
fn session_results(plan: &UpdatedSessions, session: &[Row]) -> Vec<Row> {
    let end = rows::micros(&session[session.len() - 1][TIME]).unwrap() + DISTANCE * 1000;
    let bounds = [session[0][TIME].clone(), if plan.shows_end { Value::TimestampTz(end) } else { Value::Null }];
    if plan.calls.is_none() {
        return session.iter().map(|row| [&row[..], &bounds].concat()).collect();
    }
    let amount = |row: &Row| if let Value::Integer(amount) = row[AMOUNT] { Some(amount) } else { None };
    let amounts = Vec::from_iter(session.iter().filter_map(amount));
    let total = if amounts.is_empty() { Value::Null } else { Value::Integer(amounts.iter().sum()) };
    let distinct = Value::Integer(BTreeSet::from_iter(amounts).len() as i64);
    vec![[&session[0][..1], &bounds, &[total, distinct]].concat()]
}

/// Computes the results of all rows at once, in the order of their bytes.
fn batch_results(stateful: &Stateful, rows: &[Row]) -> Vec<Row> {
    let mut rows = rows.to_vec();
    rows.sort_by_cached_key(|row| (rows::key_bytes(&[], &row[..=TIME]), rows::row_bytes(row)));
    let mut results = Vec::new();
    for of_key in rows.chunk_by_mut(|one, other| one[0] == other[0]) {
        match stateful {
            Stateful::Sequence(plan) => {
                frames::append_results(&plan.order, &plan.calls, of_key).unwrap();
                results.extend_from_slice(of_key);
            }
            Stateful::UpdatedSessions(plan) => {
                let time = |row: &Row| rows::millis(&row[TIME]).unwrap();
                let runs = of_key.chunk_by(|one, other| time(other) - time(one) <= DISTANCE);
                results.extend(runs.flat_map(|session| session_results(plan, session)));
            }
            _ => unreachable!(),
        }
    }
    results.sort_by_cached_key(|row| rows::row_bytes(row));
    results
}

/// What the records of a test do.
#[derive(Clone, Copy, Debug)]
struct Load {
    retracts: bool,
    /// The number of entries above which the floor rises.
    limit: Option<usize>,
}

/// Sends changes whose times advance with much disorder, and compares the results with those of the rows that have counted.
/// Returns the number of late records.
fn compare(stateful: &Stateful, load: Load, seed: u64) -> usize {
    let mut run = Run::new(stateful);
    load.limit.into_iter().for_each(testing::set_state_limit);
    let takes_nulls = matches!(stateful, Stateful::Sequence(_));
    let mut random = Random(seed);
    let mut counted: Vec<Row> = Vec::new();
    let mut late = 0;
    for number in 0..150 {
        let key = random.below(2) as i64;
        let mut changes = Vec::new();
        let mut candidates = Vec::from_iter(counted.iter().filter(|row| row[0] == Value::Integer(key)));
        while load.retracts && !candidates.is_empty() && random.below(3) == 0 {
            let row = candidates.swap_remove(random.below(candidates.len())).clone();
            changes.push(RowChange { row, is_insertion: false });
        }
        // Only the record of a stream is late as a whole, so it gets several rows only without a floor.
        for _ in 0..if load.retracts || load.limit.is_none() { random.below(3) } else { 1 } {
            let disorder = [2, 10, 100][random.below(3)];
            let minute = (100 + number - random.below(disorder)) as i64;
            let minute = (!takes_nulls || random.below(40) > 0).then_some(minute);
            changes.push(insertion(row(key, minute, Some(random.below(5) as i64).filter(|amount| *amount > 0))));
        }

        let floor = run.send(&changes);
        let is_late =
            |change: &RowChange| rows::millis(&change.row[TIME]).is_ok_and(|time| time + slack(stateful) < floor);
        late += usize::from(changes.iter().any(is_late));
        for change in changes.iter().filter(|change| !is_late(change)) {
            if change.is_insertion {
                counted.push(change.row.clone());
            } else {
                counted.remove(counted.iter().position(|row| *row == change.row).unwrap());
            }
        }
        if random.below(6) == 0 || number == 149 {
            assert_eq!(run.settled(), batch_results(stateful, &counted), "seed {seed}, {load:?}, {stateful:?}");
        }
    }
    assert_eq!((testing::late_records(), run.faults.len()), (late, 0), "seed {seed}, {load:?}, {stateful:?}");
    if load.retracts && load.limit.is_none() {
        for row in counted {
            run.send(&[RowChange { row, is_insertion: false }]);
        }
        assert_eq!((run.settled().len(), entries()), (0, 0), "seed {seed}, {stateful:?}");
    }
    late
}

/// Returns how far a row can be behind the floor. For sessions, that counts in whole seconds.
const fn slack(stateful: &Stateful) -> i64 {
    if matches!(stateful, Stateful::UpdatedSessions(_)) { 999 } else { 0 }
}

fn compare_all(operators: &dyn Fn(bool) -> Vec<Stateful>) {
    for retracts in [false, true] {
        for stateful in operators(retracts) {
            let mut late = 0;
            for seed in 0..8 {
                assert_eq!(compare(&stateful, Load { retracts, limit: None }, seed), 0);
                late += compare(&stateful, Load { retracts, limit: Some(8) }, seed);
            }
            assert!(late > 0, "the floor has never mattered for {stateful:?}");
        }
    }
}

#[test]
fn functions_equal_those_of_a_batch_of_the_rows_above_the_floor() {
    compare_all(&sequences);
}

#[test]
fn sessions_equal_those_of_a_batch_of_the_rows_above_the_floor() {
    compare_all(&|retracts| {
        let aggregated = (!retracts).then(aggregated_sessions);
        [sessions(None, false), sessions(None, true)].into_iter().chain(aggregated).collect()
    });
}

#[test]
fn records_that_arrive_during_a_long_correction_leave_the_right_results() {
    for stateful in sequences(true).into_iter().chain([sessions(None, false), sessions(None, true)]) {
        let mut run = Run::new(&stateful);
        let mut random = Random(7);
        let mut rows = Vec::new();
        for _ in 0..12 {
            let mut changes = Vec::new();
            for _ in 0..rows.len().min(20) {
                changes.push(RowChange { row: rows.swap_remove(random.below(rows.len())), is_insertion: false });
            }
            for _ in 0..150 {
                rows.push(row(1, Some(random.below(400) as i64), Some(random.below(1000) as i64)));
                changes.push(insertion(rows[rows.len() - 1].clone()));
            }
            run.send(&changes);
            run.wake(random.below(3));
        }
        assert_eq!(run.settled(), batch_results(&stateful, &rows), "{stateful:?}");
        assert!(run.largest_call <= ROWS_PER_CALL, "{} changes in a call of {stateful:?}", run.largest_call);
    }
}

#[test]
fn rows_in_order_are_written_once_and_fit_into_a_small_state() {
    let distance = Frame { start: Bound::Value { key: TIME, limit: LIMIT }, end: Bound::Peers };
    let calls = vec![lag(2), running_sum(), OverCall::Framed { call: sum(), frame: distance }];
    for stateful in [sequence(calls, false), sessions(None, false)] {
        let mut run = Run::new(&stateful);
        testing::set_state_limit(30);
        let rows = Vec::from_iter((0..12_000).map(|minute| row(1, Some(minute), Some(minute % 7))));
        for row in &rows {
            run.send(&[insertion(row.clone())]);
        }
        assert_eq!(run.changes, rows.len());
        assert_eq!(run.settled(), batch_results(&stateful, &rows));
        assert!(entries() <= 31, "{} entries", entries());
    }
}

#[test]
fn a_row_out_of_order_corrects_only_the_row_that_looks_back_to_it() {
    let mut run = Run::new(&sequence(vec![lag(1)], false));
    for minute in (0..100).filter(|minute| *minute != 40).chain([40]) {
        run.send(&[insertion(row(1, Some(minute), Some(minute)))]);
    }
    assert_eq!((run.changes, entries()), (100 + 2, 100 + 1));
}

#[test]
fn a_batch_in_reverse_order_corrects_each_running_total_once() {
    for stateful in [sequence(vec![running_sum()], false), sessions(None, true)] {
        let mut run = Run::new(&stateful);
        let rows = Vec::from_iter((0..3000).rev().map(|minute| row(1, Some(minute), Some(1))));
        for row in &rows {
            run.send(&[insertion(row.clone())]);
        }
        assert_eq!(run.settled(), batch_results(&stateful, &rows));
        assert!(run.changes <= rows.len() + 10, "{} changes", run.changes);
    }
}

#[test]
fn ties_are_ordered_by_their_tie_breakers() {
    let Stateful::Sequence(plan) = sequence(vec![lag(1)], false) else { unreachable!() };
    let mut run = Run::new(&Stateful::Sequence(Sequence { tie_breakers: vec![LIMIT], ..plan }));
    for (amount, offset) in [(1, 300), (2, 100), (3, 200)] {
        run.send(&[insertion([&row(1, Some(5), Some(amount))[..LIMIT], &[Value::Integer(offset)]].concat())]);
    }
    let previous = Vec::from_iter(run.settled().into_iter().map(|row| row[LIMIT + 1].clone()));
    assert_eq!(previous, [Value::Integer(3), Value::Null, Value::Integer(2)]);
}

#[test]
fn a_row_that_overflows_a_running_total_fails_once_and_leaves_no_trace() {
    let stateful = sequence(vec![running_sum()], false);
    let mut run = Run::new(&stateful);
    let rows = [(3, 5), (2, i64::MAX - 1), (1, 2), (0, 1)].map(|(minute, amount)| row(1, Some(minute), Some(amount)));
    for row in [0, 2, 1, 3].map(|position| &rows[position]) {
        run.send(&[insertion(row.clone())]);
        run.settled();
    }
    let counted = [0, 2, 3].map(|position| rows[position].clone());
    assert_eq!((run.settled(), run.faults.len()), (batch_results(&stateful, &counted), 1));
}

#[test]
fn the_keys_of_a_window_are_freed_with_it() {
    let Stateful::Sequence(plan) = sequence(vec![OverCall::Rank], false) else { unreachable!() };
    let order = vec![SortKey { column: AMOUNT, is_descending: true, nulls_first: false }];
    let mut run = Run::new(&Stateful::Sequence(Sequence { keys: 2, order, ..plan }));
    testing::set_state_limit(10);
    for hour in 0..50 {
        for amount in [1, 2] {
            run.send(&[insertion(row(1, Some(hour * 60), Some(amount)))]);
        }
        run.settled();
    }
    run.send(&[insertion(row(1, Some(0), Some(3)))]);
    let ranks = Vec::from_iter(run.settled().into_iter().map(|row| row[LIMIT + 1].clone()));
    assert_eq!(ranks, Vec::from_iter([2, 1].repeat(50).into_iter().map(Value::Integer)));
    assert_eq!(testing::late_records(), 1);
    assert!(entries() <= 10, "{} entries", entries());
}

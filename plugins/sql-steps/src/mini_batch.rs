//! Puts the new rows of one key into one internal record. The next step then reads and writes the state of that key once
//! for all of them, and updates its result once.
//!
//! A fault policy applies to whole records, so a row on which the next step could fail keeps a record of its own. So
//! does a row that may be behind the floor, because a dead letter names only one record of the source.

use crate::output::{self, Inherited, Written};
use crate::rows::{self, FORMAT};
use millrace::Batch;
use sql_expr::{Value, codec};
use std::cell::RefCell;
use std::collections::BTreeMap;

const MOST_ROWS: u32 = 512;
const MOST_BYTES: usize = 64 << 10;
/// The time by which a floor stays behind the stream time.
const FLOOR_LAG: i64 = 15 * 60_000;

/// The records that can take further rows.
pub struct MiniBatch<'a> {
    port: u8,
    key_columns: &'a [usize],
    /// By the hash of a key, the position of its record and the number of rows for which that has room. Of two keys with
    /// one hash, only the later one is found.
    open: Vec<(usize, u32)>,
    /// The records before this position are closed.
    first: usize,
    key: Vec<u8>,
}

impl<'a> MiniBatch<'a> {
    /// Prepares for about so many rows.
    pub fn new(port: u8, key_columns: &'a [usize], rows: usize) -> Self {
        Self { port, key_columns, open: vec![(0, 0); rows.next_power_of_two()], first: 0, key: vec![FORMAT] }
    }

    /// Adds no more rows to these records.
    pub const fn close(&mut self, out: &[Written]) {
        self.first = out.len();
    }

    /// Adds a row to the record of its key, or appends a record with this timestamp. `out` must only grow between calls.
    pub fn insert(&mut self, row: &[Value], timestamp: Option<i64>, out: &mut Vec<Written>) {
        self.key.truncate(1);
        self.key_columns.iter().for_each(|column| codec::write_key(&row[*column], &mut self.key));
        if row.iter().all(is_harmless) {
            let slot = rows::hash(&self.key) & (self.open.len() - 1);
            let (position, room) = &mut self.open[slot];
            if *room > 0 && *position >= self.first && append(&mut out[*position], &self.key, row) {
                *room -= 1;
                return;
            }
            (*position, *room) = (out.len(), MOST_ROWS - 1);
        }
        let record = output::internal(self.port, Some(Some(self.key.clone())), (row, true), Inherited::Nothing);
        output::push(Written { timestamp, ..record }, out);
    }
}

/// The latest time that this instance has seen in each partition. It decides only which rows share a record, so no
/// result depends on it.
#[derive(Default)]
pub struct Stragglers(RefCell<BTreeMap<i32, i64>>);

/// The latest time of one partition.
#[derive(Clone, Copy)]
pub struct LatestTime {
    partition: i32,
    time: i64,
}

impl Stragglers {
    /// Returns the latest time before a batch.
    pub fn latest_time(&self, batch: &Batch) -> LatestTime {
        let partition = batch.records().next().and_then(|first| first.origin()).map_or(0, |origin| origin.partition);
        LatestTime { partition, time: self.0.borrow().get(&partition).copied().unwrap_or(0) }
    }

    pub fn remember(&self, latest: LatestTime) {
        self.0.borrow_mut().insert(latest.partition, latest.time);
    }
}

impl LatestTime {
    /// Notes the time of a row and the timestamp of its record. Returns true if the row may be behind the floor.
    pub fn is_straggler(&mut self, time: i64, timestamp: i64) -> bool {
        // A wrong time in a field must not make stragglers of all later rows.
        self.time = self.time.max(time.min(timestamp));
        time < self.time - FLOOR_LAG
    }
}

/// Returns false if the record has another key, or no room for the row.
fn append(record: &mut Written, key: &[u8], row: &[Value]) -> bool {
    let Written { key: Some(Some(own)), value: Some(Some(value)), .. } = record else { return false };
    let before = value.len();
    if own == key {
        rows::write_change(row, true, value);
    }
    if value.len() > MOST_BYTES {
        value.truncate(before);
    }
    value.len() > before
}

/// Returns true unless an aggregate function could refuse the value.
pub fn is_harmless(value: &Value) -> bool {
    match value {
        Value::Numeric(number) => number.scale().max(number.exponent()) < 100,
        Value::Double(number) => number.is_finite(),
        Value::Interval(_) => false,
        _ => true,
    }
}

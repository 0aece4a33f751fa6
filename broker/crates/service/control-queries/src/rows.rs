//! Makes the rows that a client gets of the results of a plan: folds updates, sorts, and applies `OFFSET` and `LIMIT`.

use millrace_api::{SqlChange, SqlRow, to_hex};
use millrace_plugins::TracedRecords;
use millrace_sql::Plan;
use sql_expr::plan::ORDER_HEADER;
use std::collections::{BTreeMap, VecDeque};

/// The bytes that are counted for a kept row in addition to its content: an estimate of allocations and tree nodes.
const OVERHEAD: usize = 160;
/// A page ends after the row with which it has about so many bytes.
const PAGE_BYTES: usize = 512 << 10;

/// The rows that were not sent yet, and those that later results can change.
#[derive(Debug, Default)]
pub(super) struct ResultRows {
    is_updating: bool,
    is_ordered: bool,
    follows: bool,
    /// The rows that `OFFSET` still leaves out.
    to_skip: u64,
    /// The rows that `LIMIT` still allows.
    to_send: u64,
    /// The order and the value of each key of an updating result.
    latest: BTreeMap<Vec<u8>, (Vec<u8>, String)>,
    /// The best rows so far, by their order and their arrival.
    sorted: BTreeMap<(Vec<u8>, u64), String>,
    arrived: u64,
    ready: VecDeque<SqlRow>,
    bytes: usize,
}

impl ResultRows {
    pub fn new(plan: &Plan, follows: bool) -> Self {
        let &Plan { is_updating, is_ordered, offset, limit, .. } = plan;
        Self {
            is_updating,
            is_ordered,
            follows,
            to_skip: offset,
            to_send: limit.unwrap_or(u64::MAX),
            ..Self::default()
        }
    }

    pub const fn memory(&self) -> u64 {
        self.bytes as u64
    }

    /// Returns true if no further row will become ready.
    pub const fn is_complete(&self) -> bool {
        self.to_send == 0
    }

    pub fn has_page(&self) -> bool {
        !self.ready.is_empty()
    }

    pub fn add(&mut self, results: &TracedRecords) {
        for (record, _) in results.iter() {
            let header = self.is_ordered.then(|| record.headers().last(ORDER_HEADER.as_bytes())?.value);
            let order = header.flatten().unwrap_or_default().to_vec();
            let value = record.value().map(on_one_line);
            match value {
                _ if self.is_updating => self.update(record.key().unwrap_or_default(), order, value),
                Some(value) => self.append(order, value),
                None => {}
            }
        }
    }

    fn update(&mut self, key: &[u8], order: Vec<u8>, value: Option<String>) {
        let weight = |(order, value): &(Vec<u8>, String)| OVERHEAD + key.len() + order.len() + value.len();
        let shown = self.follows.then(|| value.clone());
        let new = value.map(|value| (order, value));
        self.bytes += new.as_ref().map_or(0, weight);
        let old = match new {
            Some(new) => self.latest.insert(key.to_vec(), new),
            None => self.latest.remove(key),
        };
        self.bytes -= old.as_ref().map_or(0, weight);
        let (change, value) = match (old, shown) {
            (None, Some(Some(new))) => (SqlChange::Insert, new),
            (Some((_, old)), Some(Some(new))) if old != new => (SqlChange::Update, new),
            (Some((_, old)), Some(None)) => (SqlChange::Delete, old),
            _ => return,
        };
        self.send(SqlRow { value, key: Some(to_hex(key)), change: Some(change) });
    }

    /// Takes a row that no longer changes.
    fn append(&mut self, order: Vec<u8>, value: String) {
        if !self.is_ordered {
            return self.send(SqlRow { value, key: None, change: None });
        }
        self.bytes += OVERHEAD + order.len() + value.len();
        self.sorted.insert((order, self.arrived), value);
        self.arrived += 1;
        if self.sorted.len() as u64 > self.to_skip.saturating_add(self.to_send)
            && let Some(((order, _), value)) = self.sorted.pop_last()
        {
            self.bytes -= OVERHEAD + order.len() + value.len();
        }
    }

    fn send(&mut self, row: SqlRow) {
        if self.to_skip > 0 {
            self.to_skip -= 1;
        } else if self.to_send > 0 {
            self.to_send -= 1;
            self.bytes += weight(&row);
            self.ready.push_back(row);
        }
    }

    /// Makes the kept rows ready, after the last result.
    pub fn finish(&mut self) {
        for (key, (order, value)) in std::mem::take(&mut self.latest) {
            self.bytes -= OVERHEAD + key.len() + order.len() + value.len();
            self.append(order, value);
        }
        for ((order, _), value) in std::mem::take(&mut self.sorted) {
            self.bytes -= OVERHEAD + order.len() + value.len();
            self.send(SqlRow { value, key: None, change: None });
        }
        self.to_send = 0;
    }

    /// Takes the next rows that are ready.
    pub fn page(&mut self) -> Vec<SqlRow> {
        let mut page = Vec::new();
        let before = self.bytes;
        while before - self.bytes < PAGE_BYTES
            && let Some(row) = self.ready.pop_front()
        {
            self.bytes -= weight(&row);
            page.push(row);
        }
        page
    }
}

fn weight(row: &SqlRow) -> usize {
    OVERHEAD + row.value.len() + row.key.as_ref().map_or(0, String::len)
}

/// `*` passes the JSON of a record on as it was written. A line break in that is never within a string.
fn on_one_line(json: &[u8]) -> String {
    let text = String::from_utf8_lossy(json);
    if json.contains(&b'\n') || json.contains(&b'\r') { text.replace(['\n', '\r'], " ") } else { text.into_owned() }
}

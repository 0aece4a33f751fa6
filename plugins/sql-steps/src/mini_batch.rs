//! Puts the new rows of one key into one internal record. The next step then reads and writes the state of that key once
//! for all of them, and updates its result once.
//!
//! A fault policy applies to whole records, so a row on which the next step could fail keeps a record of its own. Any
//! row can be late, so [`ROW_SOURCES_HEADER`] lets the broker make a dead letter for each.

use crate::output::{self, Inherited, Written};
use crate::rows::{self, FORMAT};
use sql_expr::{Value, codec};

const MOST_ROWS: u32 = 512;
const MOST_BYTES: usize = 64 << 10;

/// The header with the sources of all rows but the first. Each has the distance of its offset from that of the first row as
/// a `u32`, and the position of the row in the value as a `u16`, both little-endian.
pub const ROW_SOURCES_HEADER: &str = "millrace.sql.sources";

/// A record that can take further rows.
#[derive(Clone, Copy, Default)]
struct OpenRecord {
    /// Its position among the results.
    position: usize,
    /// The number of rows for which it has room.
    room: u32,
    /// The offset of the source of its first row.
    offset: Option<i64>,
}

/// The records that can take further rows.
pub struct MiniBatch<'a> {
    port: u8,
    key_columns: &'a [usize],
    /// The records by the hashes of their keys. Of two keys with one hash, only the later one is found.
    open: Vec<OpenRecord>,
    /// The records before this position are closed.
    first: usize,
    key: Vec<u8>,
}

impl<'a> MiniBatch<'a> {
    /// Prepares for about so many rows.
    pub fn new(port: u8, key_columns: &'a [usize], rows: usize) -> Self {
        let open = vec![OpenRecord::default(); rows.next_power_of_two()];
        Self { port, key_columns, open, first: 0, key: vec![FORMAT] }
    }

    /// Adds no more rows to these records.
    pub const fn close(&mut self, out: &[Written]) {
        self.first = out.len();
    }

    /// Adds a row to the record of its key, or appends a record with this timestamp. `out` must only grow between calls.
    ///
    /// `offset` is that of the row's source, if the rows come from several records.
    pub fn insert(&mut self, row: &[Value], timestamp: Option<i64>, offset: Option<i64>, out: &mut Vec<Written>) {
        self.key.truncate(1);
        self.key_columns.iter().for_each(|column| codec::write_key(&row[*column], &mut self.key));
        if row.iter().all(is_harmless) {
            let slot = rows::hash(&self.key) & (self.open.len() - 1);
            let open = &mut self.open[slot];
            if open.room > 0
                && open.position >= self.first
                && let Ok(distance) = offset.zip(open.offset).map(|(own, first)| u32::try_from(own - first)).transpose()
                && append(&mut out[open.position], &self.key, row, distance)
            {
                open.room -= 1;
                return;
            }
            *open = OpenRecord { position: out.len(), room: MOST_ROWS - 1, offset };
        }
        let record = output::internal(self.port, Some(Some(self.key.clone())), (row, true), Inherited::Nothing);
        output::push(Written { timestamp, ..record }, out);
    }
}

/// Returns false if the record has another key, or no room for the row. `distance` is as in [`ROW_SOURCES_HEADER`].
fn append(record: &mut Written, key: &[u8], row: &[Value], distance: Option<u32>) -> bool {
    let Written { key: Some(Some(own)), value: Some(Some(value)), headers: Some(headers), .. } = record else {
        return false;
    };
    let Ok(start) = u16::try_from(value.len()) else { return false };
    if own != key {
        return false;
    }
    rows::write_change(row, true, value);
    if value.len() > MOST_BYTES {
        value.truncate(start.into());
        return false;
    }
    let Some(distance) = distance else { return true };
    if headers.is_empty() {
        headers.push((ROW_SOURCES_HEADER.to_owned(), Some(Vec::with_capacity(64))));
    }
    let sources = headers[0].1.get_or_insert_default();
    sources.extend_from_slice(&distance.to_le_bytes());
    sources.extend_from_slice(&start.to_le_bytes());
    true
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

//! Rows, and their bytes in internal topics and in states.
//!
//! | what | bytes |
//! |---|---|
//! | a row | the number of its columns as a little-endian `u16`, and their values as [`codec::write`] has them |
//! | a change | `+` or `-`, and a row |
//! | a failed row, in place of a change | [`FAILED`], and the row with the reason as a further column |
//! | the key of a record | [`FORMAT`], and the key columns as [`codec::write_key`] has them |
//! | the value of a record | [`FORMAT`], the port, and changes |
//!
//! A record without a value is a *tick*. It has the time of a record that has yielded no row, so that the stream time advances.

use crate::Outcome;
use sql_expr::plan::SortKey;
use sql_expr::{Value, codec};
use std::collections::BTreeMap;

/// The first byte of internal keys and values. Neither JSON nor a typed record begins with it.
pub const FORMAT: u8 = 2;
/// The reason for bytes that no step has written.
pub const FOREIGN: &str = "these bytes are not the rows of this query; reset the query to rebuild its state";

/// The first byte of a row on which a step has failed in a call without records. The next step rejects it.
pub const FAILED: u8 = b'!';

pub type Row = Vec<Value>;

/// The insertion of a row, or its retraction.
#[derive(Clone, Debug, PartialEq)]
pub struct RowChange {
    pub row: Row,
    pub is_insertion: bool,
}

impl RowChange {
    /// Returns by how much it changes the number of such rows.
    pub const fn weight(&self) -> i64 {
        if self.is_insertion { 1 } else { -1 }
    }
}

pub fn write_row(row: &[Value], out: &mut Vec<u8>) {
    out.extend_from_slice(&(row.len() as u16).to_le_bytes());
    row.iter().for_each(|value| codec::write(value, out));
}

/// Returns bytes that are equal only for rows that are spelled the same, unlike 1.0 and 1.00.
pub fn row_bytes(row: &[Value]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(256);
    write_row(row, &mut bytes);
    bytes
}

pub fn read_row(bytes: &mut &[u8]) -> Outcome<Row> {
    let width = usize::from(u16::from_le_bytes(take(bytes)?));
    // Most operators append a few columns.
    let mut row = Vec::with_capacity(width + 2);
    for _ in 0..width {
        row.push(codec::read(bytes)?);
    }
    Ok(row)
}

pub fn write_change(row: &[Value], is_insertion: bool, out: &mut Vec<u8>) {
    out.push(if is_insertion { b'+' } else { b'-' });
    write_row(row, out);
}

pub fn write_changes(changes: &[RowChange], out: &mut Vec<u8>) {
    changes.iter().for_each(|change| write_change(&change.row, change.is_insertion, out));
}

pub fn read_change(bytes: &mut &[u8]) -> Outcome<RowChange> {
    match (take(bytes)?, read_row(bytes)?) {
        ([FAILED], row) => Err(row.last().and_then(Value::as_text).unwrap_or(FOREIGN).to_owned()),
        ([sign], row) => Ok(RowChange { row, is_insertion: sign == b'+' }),
    }
}

pub fn read_changes(mut bytes: &[u8]) -> Outcome<Vec<RowChange>> {
    let mut changes = Vec::new();
    while !bytes.is_empty() {
        changes.push(read_change(&mut bytes)?);
    }
    Ok(changes)
}

/// Returns the port and the changes in the value of an internal record.
pub fn open(value: Option<&[u8]>) -> Outcome<(u8, &[u8])> {
    match value {
        Some([FORMAT, port @ (0 | 1), changes @ ..]) => Ok((*port, changes)),
        None => Ok((0, &[])),
        _ => Err(FOREIGN.to_owned()),
    }
}

pub fn take<const N: usize>(bytes: &mut &[u8]) -> Outcome<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk().ok_or(FOREIGN)?;
    *bytes = rest;
    Ok(*first)
}

/// Returns bytes that are ordered as the numbers are.
pub const fn number_bytes(number: i64) -> [u8; 8] {
    (number ^ i64::MIN).to_be_bytes()
}

pub fn read_number(bytes: &mut &[u8]) -> Outcome<i64> {
    Ok(i64::from_be_bytes(take(bytes)?) ^ i64::MIN)
}

/// Returns a prefix, followed by bytes that are equal for values that are not distinct.
pub fn key_bytes<'a>(prefix: &[u8], values: impl IntoIterator<Item = &'a Value>) -> Vec<u8> {
    let mut key = Vec::with_capacity(64);
    key.extend_from_slice(prefix);
    values.into_iter().for_each(|value| codec::write_key(value, &mut key));
    key
}

/// Returns a hash of 32 bits, for uses in which a collision only costs time.
pub fn hash(bytes: &[u8]) -> usize {
    let mix = |hash: u64, word: u64| (hash ^ hash >> 32 ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let words = bytes.as_chunks().0.iter().fold(0, |hash, word| mix(hash, u64::from_be_bytes(*word)));
    let short = || bytes.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    (mix(mix(words, bytes.last_chunk().copied().map_or_else(short, u64::from_be_bytes)), 0) >> 32) as usize
}

/// Appends bytes that are ordered as the rows are.
pub fn write_order(row: &[Value], order: &[SortKey], out: &mut Vec<u8>) {
    for key in order {
        key.direction().write(&row[key.column], out);
    }
}

/// Removes the changes that undo each other, and puts the retractions first.
pub fn consolidate(changes: &mut Vec<RowChange>) {
    // Most updates are small, and need no change.
    let (old, new) = changes.split_at(changes.iter().take_while(|change| !change.is_insertion).count());
    if old.len() <= 16 && new.iter().all(|new| new.is_insertion && old.iter().all(|old| old.row != new.row)) {
        return;
    }
    if matches!(&changes[..], [old, new] if old.is_insertion != new.is_insertion && old.row == new.row) {
        return changes.clear();
    }
    let names: Vec<_> = changes.iter().map(|change| row_bytes(&change.row)).collect();
    let mut sums = BTreeMap::new();
    for (name, change) in names.iter().zip(&*changes) {
        *sums.entry(name).or_insert(0_i64) += change.weight();
    }
    let mut insertions = Vec::new();
    for (name, change) in names.iter().zip(std::mem::take(changes)) {
        if let Some(sum) = sums.get_mut(name).filter(|sum| sum.signum() == change.weight()) {
            *sum -= change.weight();
            if change.is_insertion { insertions.push(change) } else { changes.push(change) }
        }
    }
    changes.append(&mut insertions);
}

/// Returns the microseconds since 1970 of a time column.
pub fn micros(time: &Value) -> Outcome<i64> {
    match time {
        Value::Timestamp(micros) | Value::TimestampTz(micros) => Ok(*micros),
        _ => Err("the time of the row is null; leave such rows out with IS NOT NULL in a subquery".to_owned()),
    }
}

pub fn millis(time: &Value) -> Outcome<i64> {
    Ok(micros(time)?.div_euclid(1000))
}

/// Converts milliseconds to microseconds. In WebAssembly, `checked_mul` would call a routine for 128 bits.
pub fn checked_micros(millis: i64) -> Option<i64> {
    (i64::MIN / 1000..=i64::MAX / 1000).contains(&millis).then(|| millis * 1000)
}

/// Returns a time with the type of another one.
pub const fn time_like(other: &Value, micros: i64) -> Value {
    if matches!(other, Value::Timestamp(_)) { Value::Timestamp(micros) } else { Value::TimestampTz(micros) }
}

pub const fn is_true(value: &Value) -> bool {
    matches!(value, Value::Boolean(true))
}

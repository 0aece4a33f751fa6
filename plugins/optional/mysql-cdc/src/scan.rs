//! Reads one table in the order of its key. TCP holds its rows back until they are wanted.
//!
//! The last record of a table is marked as such. So a row is sent only when another has arrived, or the query has ended.

use crate::Capture;
use crate::charset::Charset;
use crate::format::TableFormat;
use crate::progress::{TableOffset, TableState};
use crate::table::{Cell, Column, ColumnType, SECOND, Table, without_leading_zeros};
use change_events::Operation;
use change_events::outbox::{AGAIN, Cause, RESENT};
use millrace::connector::{Error, Polled};
use mysql_client::{Bytes, Cells, Connection, Message, MysqlError, sql};
use std::time::Instant;

pub struct Scan {
    table: Table,
    format: TableFormat,
    /// The last row that has arrived.
    held: Option<Bytes>,
    is_again: bool,
    /// Whether it begins with a truncation.
    replaces_copies: bool,
    /// Whether a truncation must precede the next row.
    must_truncate: bool,
    /// Whether a truncation must tell of the table if it has no row.
    marks_empty: bool,
}

impl Scan {
    /// Continues at the saved key if that is possible, and otherwise begins the table.
    pub fn begin(table: Table, reader: &mut Connection, capture: &mut Capture) -> Result<Self, Error> {
        capture.progress.claim_topic(&table.name)?;
        capture.note_key(&table);
        for prepared in capture.progress.stream.prepared.values_mut() {
            if prepared.applied.contains(&table.name) {
                prepared.missed.push(table.name.clone());
            }
        }
        let state = capture.progress.table(&table.name).map(|offset| &offset.state);
        let (condition, is_again) = match state {
            Some(TableState::Reading { after, is_again }) if !table.key.is_empty() => {
                let condition = condition(&table, after);
                let begins_again = condition.is_none();
                (condition, *is_again || begins_again)
            }
            _ => (None, false),
        };
        let mut query =
            format!("SELECT {} FROM {}", sql::list(table.columns.iter().map(selection)), table.name.quoted());
        query.extend(condition.map(|condition| format!(" WHERE {condition}")));
        if !table.key.is_empty() {
            query += &format!(" ORDER BY {}", sql::identifiers(table.key_names()));
        }
        reader.send(&query)?;
        let replaces_copies = state.is_some_and(|state| *state == TableState::Stale || table.key.is_empty());
        Ok(Self {
            format: TableFormat::new(&capture.config, capture.server.flavor, &table)?,
            held: None,
            is_again,
            replaces_copies,
            must_truncate: replaces_copies,
            marks_empty: state.is_none() && capture.config.snapshot_truncate_empty,
            table,
        })
    }

    /// Adds rows, and notes the key of the last one. Returns true if the table has ended.
    pub fn poll(
        &mut self,
        reader: &mut Connection,
        capture: &mut Capture,
        deadline: Instant,
        polled: &mut Polled,
    ) -> Result<bool, Error> {
        let began = Instant::now();
        let mut last_sent = None;
        while reader.is_busy() && !polled.is_full() {
            match reader.receive_until(if polled.is_empty() { deadline } else { began })? {
                Some(Message::Row(row)) => {
                    if let Some(earlier) = self.held.replace(row) {
                        self.send(Some(&earlier), Cause::Snapshot, capture, polled)?;
                        last_sent = Some(earlier);
                    }
                }
                Some(Message::Columns(_) | Message::Complete(_)) => {}
                None => {
                    reader.check_silence()?;
                    break;
                }
            }
        }

        let state = if !reader.is_busy() {
            let row = self.held.take();
            if row.is_none() && !self.must_truncate {
                self.must_truncate = capture.writer.outbox.repeat_last_record(&self.format, polled) || self.marks_empty;
            }
            self.send(row.as_ref(), Cause::EndOfSnapshot, capture, polled)?;
            TableState::Streamed
        } else if let Some(row) = last_sent {
            let cells: Vec<_> = Cells::new(&row)?.collect();
            let after = self.table.key.iter().filter_map(|place| *cells.get(*place)?).map(hex::encode).collect();
            TableState::Reading { after, is_again: self.is_again }
        } else {
            return Ok(false);
        };
        let mut earlier = capture.progress.table(&self.table.name).cloned().unwrap_or_default();
        if self.replaces_copies {
            earlier.difference = None;
        }
        capture.progress.set(&self.table.name, TableOffset { state, key: Some(self.table.key_names()), ..earlier });
        Ok(!reader.is_busy())
    }

    /// Sends the truncation if that is still due, and then a row.
    fn send(
        &mut self,
        row: Option<&Bytes>,
        cause: Cause<usize>,
        capture: &mut Capture,
        polled: &mut Polled,
    ) -> Result<(), Error> {
        let writer = &mut capture.writer;
        writer.outbox.columns = (self.is_again && capture.config.keeps_copies_equal()).then_some(RESENT);
        if std::mem::take(&mut self.must_truncate) {
            writer.outbox.cause = if row.is_some() { Cause::Snapshot } else { cause };
            writer.truncate(&self.format, polled);
        }
        let Some(row) = row else { return Ok(()) };
        let mut cells = Vec::with_capacity(self.table.columns.len());
        for (column, bytes) in self.table.columns.iter().zip(Cells::new(row)?) {
            let unexpected = || MysqlError::malformed(format!("an unexpected value for the column {}", column.name));
            cells.push(bytes.map_or(Some(Cell::Null), |bytes| cell(&column.of, bytes)).ok_or_else(unexpected)?);
        }
        writer.outbox.cause = cause;
        writer.add(&self.format, Operation::Read, &cells, if self.is_again { AGAIN } else { &[] }, polled);
        Ok(())
    }
}

/// Returns the expression that gives all of a column's value.
fn selection(column: &Column) -> String {
    let name = sql::identifier(&column.name);
    match column.of {
        // The text of a `FLOAT` has only six digits.
        ColumnType::Float | ColumnType::Double => format!("{name} * 1e0"),
        ColumnType::Uuid | ColumnType::Inet => format!("CAST({name} AS BINARY)"),
        _ => name,
    }
}

/// Returns the condition for the rows after a key, or `None` if its types have no exact comparison.
fn condition(table: &Table, after: &[String]) -> Option<String> {
    let mut condition = None;
    let columns: Vec<_> = table.key_columns().collect();
    for (column, value) in columns.iter().zip(after).rev() {
        let name = sql::identifier(&column.name);
        let value = constant(&column.of, &hex::decode(value).ok()?)?;
        let ties = condition.map(|later| format!(" OR {name} = {value} AND ({later})"));
        condition = Some(format!("{name} > {value}{}", ties.unwrap_or_default()));
    }
    condition.filter(|_| columns.len() == after.len())
}

/// The result has only digits, signs and points, or is in hexadecimal. So no value can become other SQL.
fn constant(of: &ColumnType, bytes: &[u8]) -> Option<String> {
    let in_utf8 = |text: &[u8]| format!("_utf8mb4 {}", sql::bytes_literal(text));
    match (of, cell(of, bytes)?) {
        (ColumnType::Integer { .. }, Cell::Signed(number)) => Some(number.to_string()),
        (ColumnType::Integer { .. }, Cell::Unsigned(number)) => Some(number.to_string()),
        (_, Cell::Decimal(digits)) => Some(digits),
        (_, Cell::Micros(_)) => Some(in_utf8(bytes)),
        (ColumnType::Text(Charset::Utf8), _) => Some(in_utf8(bytes)),
        // The server takes these bytes as a text in the character set of the column.
        (ColumnType::Binary | ColumnType::Text(_) | ColumnType::Uuid, _) => Some(sql::bytes_literal(bytes)),
        _ => None,
    }
}

/// Parses a value of the text protocol.
fn cell<'a>(of: &ColumnType, bytes: &'a [u8]) -> Option<Cell<'a>> {
    let text = || str::from_utf8(bytes).ok();
    Some(match of {
        ColumnType::Integer { is_unsigned: false, .. } => Cell::Signed(text()?.parse().ok()?),
        ColumnType::Integer { .. } | ColumnType::Year => Cell::Unsigned(text()?.parse().ok()?),
        ColumnType::Float => Cell::Float(text()?.parse::<f64>().ok()? as f32),
        ColumnType::Double => Cell::Double(text()?.parse().ok()?),
        ColumnType::Decimal { .. } => {
            let is_number = bytes.strip_prefix(b"-").unwrap_or(bytes).iter().all(|it| matches!(it, b'0'..=b'9' | b'.'));
            Cell::Decimal(without_leading_zeros(text().filter(|_| is_number)?).to_owned())
        }
        ColumnType::Time => Cell::Micros(match text()?.strip_prefix('-') {
            Some(magnitude) => -micros(magnitude)?,
            None => micros(text()?)?,
        }),
        ColumnType::Date | ColumnType::DateTime { .. } | ColumnType::Timestamp { .. } => {
            let (date, time) = text()?.split_once(' ').unwrap_or((text()?, "0:0:0"));
            let mut parts = date.split('-').map(|part| part.parse().ok());
            Cell::of_date(parts.next()??, parts.next()??, parts.next()??, micros(time)?)
        }
        _ => Cell::Bytes(bytes.into()),
    })
}

fn micros(clock: &str) -> Option<i64> {
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
    let seconds = clock.split(':').try_fold(0, |sum, part| Some(sum * 60 + i64::from(part.parse::<u16>().ok()?)))?;
    let unit = 10_i64.pow(6_u32.checked_sub(fraction.len().try_into().ok()?)?);
    Some(seconds * SECOND + fraction.parse::<i64>().ok()? * unit)
}

//! Reads one table from a snapshot. Each reader runs one query for one range, and TCP holds its rows back until they are wanted.

use crate::Capture;
use crate::catalog::{self, PublishedTable};
use crate::event::{Cell, Event, Operation, TableFormat};
use crate::progress::{KeyRange, TableOffset};
use crate::table::{Oid, TableName};
use millrace::connector::{Error, Polled};
use postgres_client::{Cells, Connection, Message, PostgresError, sql};
use std::time::Instant;

/// A table is divided only if each range gets this many pages.
const PAGES_PER_RANGE: u64 = 64;
/// The pages from which the bounds of the ranges are chosen.
const SAMPLED_PAGES: f64 = 200.0;
/// The rows that a reader delivers before the next one has its turn.
const ROWS_PER_TURN: usize = 256;

/// The query of a reader.
struct Cursor {
    /// The keys that it has not delivered yet.
    range: KeyRange,
    last_heard: Instant,
}

pub struct Scan {
    pub name: TableName,
    oid: Oid,
    table: PublishedTable,
    format: TableFormat,
    /// One entry for each reader.
    cursors: Vec<Option<Cursor>>,
    waiting: Vec<KeyRange>,
}

impl Scan {
    /// Continues the saved ranges of a table if that is possible, and otherwise begins it.
    pub fn begin(
        name: &TableName,
        oid: Oid,
        readers: &mut [Connection],
        capture: &mut Capture,
        polled: &mut Polled,
    ) -> Result<Self, Error> {
        let cursors: Vec<_> = readers.iter().map(|_| None).collect();
        let session = readers.first_mut().ok_or_else(|| Error::fatal("`snapshot.max.threads` must be at least 1"))?;
        // The query takes a lock that keeps the table and its partitions from being rewritten.
        session.execute(&format!("SELECT FROM {} LIMIT 0", name.quoted()))?;
        let table = catalog::describe(session, &capture.config.publication(), name, oid)?;
        let table =
            table.ok_or_else(|| Error::retriable("the table was altered meanwhile, so it needs a newer snapshot"))?;
        let format = TableFormat::new(&capture.config, name, &table.columns);
        capture.progress.invalidate(|other, other_oid| other_oid == oid && other != name);
        capture.progress.check_topic(name)?;
        let waiting = match capture.progress.table(name) {
            Some(saved) if saved.oid == oid && saved.key == table.key && !saved.key.is_empty() => saved.ranges.clone(),
            saved => {
                if saved.is_some() {
                    capture.writer.push(&format, Event::TRUNCATE, polled);
                }
                divide(session, &table, cursors.len())?
            }
        };
        Ok(Self { name: name.clone(), oid, table, format, cursors, waiting })
    }

    /// Adds rows, and notes the ranges that are left. Returns true if there are none.
    pub fn poll(
        &mut self,
        readers: &mut [Connection],
        capture: &mut Capture,
        deadline: Instant,
        polled: &mut Polled,
    ) -> Result<bool, Error> {
        while !polled.is_full() && self.ranges().next().is_some() {
            let mut has_heard = false;
            for (index, reader) in readers.iter_mut().enumerate() {
                has_heard |= self.read(index, reader, capture, polled)?;
            }
            if !has_heard {
                if !polled.is_empty() || Instant::now() >= deadline {
                    break;
                }
                let busy = readers.iter().zip(&self.cursors).filter(|(_, cursor)| cursor.is_some());
                Connection::wait_for_any(busy.map(|(reader, _)| reader), deadline)?;
            }
        }
        let is_read = self.ranges().next().is_none();
        if is_read || !polled.is_empty() {
            let offset =
                TableOffset { oid: self.oid, key: self.table.key.clone(), ranges: self.ranges().cloned().collect() };
            capture.progress.set_table(&self.name, offset);
        }
        Ok(is_read)
    }

    fn ranges(&self) -> impl Iterator<Item = &KeyRange> {
        self.cursors.iter().flatten().map(|cursor| &cursor.range).chain(&self.waiting)
    }

    /// Gives a reader its turn. Returns true if it had a message.
    fn read(
        &mut self,
        index: usize,
        reader: &mut Connection,
        capture: &mut Capture,
        polled: &mut Polled,
    ) -> Result<bool, Error> {
        let Some(slot) = self.cursors.get_mut(index) else { return Ok(false) };
        if slot.is_none()
            && let Some(range) = self.waiting.pop()
        {
            reader.send(&select(&self.table, &range))?;
            *slot = Some(Cursor { range, last_heard: Instant::now() });
        }
        let Some(cursor) = slot else { return Ok(false) };
        let (mut last_row, mut messages) = (None, 0);
        while messages < ROWS_PER_TURN && !polled.is_full() {
            let Some(message) = reader.try_receive()? else {
                if messages == 0 {
                    reader.check_silence(cursor.last_heard)?;
                }
                break;
            };
            messages += 1;
            if message.tag == Message::READY {
                *slot = None;
                return Ok(true);
            }
            if message.tag == Message::DATA_ROW {
                let row = Cells::new(&message.body)?.map(|text| text.map_or(Cell::Null, Cell::Text));
                capture.writer.push(&self.format, Event::new_row(Operation::Read, row), polled);
                last_row = Some(message.body);
            }
        }
        if let Some(row) = last_row {
            (cursor.range.after, cursor.last_heard) = (key_of(&self.table, Cells::new(&row)?), Instant::now());
        }
        Ok(messages > 0)
    }
}

/// Returns the key of a row, if the table has one.
fn key_of(table: &PublishedTable, row: Cells<'_>) -> Option<Vec<String>> {
    let value = |(name, _): &(String, u32)| {
        let (_, text) = table.columns.iter().zip(row.clone()).find(|(column, _)| column.name == *name)?;
        Some(String::from_utf8_lossy(text?).into_owned())
    };
    table.key.iter().map(value).collect::<Option<Vec<_>>>().filter(|key| !key.is_empty())
}

fn key_list(table: &PublishedTable) -> String {
    sql::identifiers(table.key.iter().map(|(name, _)| name))
}

/// Divides a table into ranges of about equal size, by a sample of its keys.
fn divide(session: &mut Connection, table: &PublishedTable, readers: usize) -> Result<Vec<KeyRange>, PostgresError> {
    let count = (table.pages / PAGES_PER_RANGE).min(readers as u64);
    let (mut ranges, mut after) = (Vec::new(), None);
    if count > 1 && !table.key.is_empty() {
        let (key, percent) = (key_list(table), (100.0 * SAMPLED_PAGES / table.pages as f64).min(100.0));
        let aliases = sql::list((0..table.key.len()).map(|index| format!("k{index}")));
        let query = format!(
            "SELECT DISTINCT ON (part) {aliases}
            FROM (SELECT ntile({count}) OVER (ORDER BY {key}), {key} FROM {} TABLESAMPLE SYSTEM ({percent})) s (part, {aliases})
            WHERE part > 1 ORDER BY part, {aliases}",
            table.relation
        );
        for row in session.execute(&query)?.rows {
            let last = Some(row.0.into_iter().flatten().collect::<Vec<_>>());
            ranges.push(KeyRange { after: std::mem::replace(&mut after, last.clone()), last });
        }
    }
    ranges.push(KeyRange { after, last: None });
    Ok(ranges)
}

/// Returns the query for a range. The server compares the keys, so any type and any collation work.
fn select(table: &PublishedTable, range: &KeyRange) -> String {
    let key = key_list(table);
    let bound = |operator: &str, values: &Option<Vec<String>>| {
        Some(format!(
            " AND ({key}) {operator} ({})",
            sql::list(values.as_ref()?.iter().map(|value| sql::literal(value)))
        ))
    };
    format!(
        "SELECT {} FROM {} WHERE ({}){}{}{}",
        sql::identifiers(table.columns.iter().map(|column| &column.name)),
        table.relation,
        table.filter.as_deref().unwrap_or("true"),
        bound(">", &range.after).unwrap_or_default(),
        bound("<=", &range.last).unwrap_or_default(),
        if key.is_empty() { String::new() } else { format!(" ORDER BY {key}") },
    )
}

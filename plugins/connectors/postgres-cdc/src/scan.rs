//! Reads one table from a snapshot. Each reader runs one query for one range, and TCP holds its rows back until they are wanted.
//!
//! The last record of a table is marked as such. So a row is sent only when another has arrived, or all ranges have ended.

use crate::Capture;
use crate::description::Table;
use crate::domain::Domains;
use crate::event::{Cell, Event};
use crate::format::TableFormat;
use crate::order::KeyOrder;
use crate::progress::{KeyRange, TableOffset};
use crate::table::{Oid, TableName, lacks_chosen_key};
use crate::types::ColumnType;
use change_events::Operation;
use change_events::outbox::{AGAIN, Cause, RESENT};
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
    /// The last row that has arrived. It is still in the range.
    row: Option<Message>,
    last_heard: Instant,
}

/// What the queries of a table need.
struct Selection {
    table: Table,
    /// The table as a query names it: with its partitions, but without tables that inherit from it.
    relation: String,
    order: KeyOrder,
    /// The row filter as SQL.
    filter: Option<String>,
    pages: u64,
}

impl Selection {
    /// Locks a table. Fails if a query cannot read it as of the snapshot, because it was replaced, rewritten or truncated
    /// since, or a name is now that of another column.
    fn lock(session: &mut Connection, table: Table) -> Result<Self, Error> {
        let relation = format!("{}{}", if table.is_partitioned { "" } else { "ONLY " }, table.name.quoted());
        session.execute(&format!("SELECT FROM {relation} LIMIT 0"))?;
        // The rows of pg_class are those of the snapshot, whereas the functions and the cast see the present.
        let query =
            "SELECT $2::regclass::oid = $1::oid AND bool_and(relfilenode = coalesce(pg_relation_filenode(oid), 0)),
                sum(pg_relation_size(oid))::int8 / current_setting('block_size')::int8
            FROM pg_class WHERE oid = $1 OR oid IN (SELECT relid FROM pg_partition_tree($1::oid))";
        let storage = session.query(query, &[&table.oid.to_string(), &table.name.quoted()])?.first();
        let query = "SELECT FROM pg_attribute, pg_identify_object_as_address('pg_class'::regclass, attrelid, attnum) present
            WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped AND present.object_names[3] IS DISTINCT FROM attname::text";
        let has_same_columns = session.query(query, &[&table.oid.to_string()])?.rows.is_empty();
        if !storage.is_true(0) || !has_same_columns {
            return Err(Error::retriable("the table was altered meanwhile, so it needs a newer snapshot"));
        }
        let query = "SELECT pg_get_expr(prqual, prrelid) FROM pg_publication_rel WHERE oid = $1";
        let filter =
            table.filter.map(|entry| session.query(query, &[&entry.to_string()])?.first().get(0)).transpose()?;
        let order = table.index.filter(|_| !table.key.is_empty()).map(|index| KeyOrder::read(session, index));
        Ok(Self { table, relation, order: order.transpose()?.unwrap_or_default(), filter, pages: storage.get(1)? })
    }
}

pub struct Scan {
    selection: Selection,
    /// The offset of the table, apart from its ranges.
    offset: TableOffset,
    format: TableFormat,
    /// One entry for each reader.
    cursors: Vec<Option<Cursor>>,
    waiting: Vec<KeyRange>,
    /// The last row of the query that has ended last, and the range that has only this row.
    last: Option<(KeyRange, Message)>,
    /// Whether a truncation must precede the first row.
    must_truncate: bool,
    /// Whether a truncation must tell of the table if it has no row.
    marks_empty: bool,
}

impl Scan {
    /// Continues the saved ranges of a table if that is possible, and otherwise begins it.
    pub fn begin(table: Table, readers: &mut [Connection], capture: &mut Capture) -> Result<Self, Error> {
        let cursors: Vec<_> = readers.iter().map(|_| None).collect();
        let session = readers.first_mut().ok_or_else(|| Error::fatal("`snapshot.max.threads` must be at least 1"))?;
        let selection = Selection::lock(session, table)?;
        let (table, order) = (&selection.table, selection.order.signature());
        let types = match capture.config.has_schemas() {
            true => ColumnType::read_all(&capture.config, session, table.oid, &table.columns())?,
            false => Vec::new(),
        };
        let domains = Domains::read(session, &table.columns())?;
        let format = TableFormat::new(&capture.config, &table.name, &table.columns(), &domains, types)?;
        let has_edits = [Operation::Update, Operation::Delete].iter().any(|it| !capture.config.skips(*it));
        if format.has_chosen_key && has_edits && !table.has_full_identity {
            return Err(lacks_chosen_key(&table.name));
        }
        capture.progress.invalidate(|other, oid| oid == table.oid && *other != table.name);
        capture.progress.check_topic(&table.name)?;
        let mut must_truncate = false;
        let mut offset = match capture.progress.table(&table.name) {
            Some(saved) if saved.oid == table.oid && !saved.key.is_empty() => saved.clone(),
            saved => {
                must_truncate = saved.is_some();
                TableOffset { is_new: saved.is_some_and(|saved| saved.is_new), ..TableOffset::new(table) }
            }
        };
        let mut waiting = std::mem::take(&mut offset.ranges);
        let is_unread = !offset.is_again && (waiting.is_empty() || waiting == [KeyRange::default()]);
        offset.is_again |= !waiting.is_empty() && waiting != [KeyRange::default()] && offset.order != order;
        if waiting.is_empty() || waiting == [KeyRange::default()] || offset.order != order {
            waiting = divide(session, &selection, cursors.len())?;
        }
        Ok(Self {
            selection,
            offset: TableOffset { order, ..offset },
            format,
            cursors,
            waiting,
            last: None,
            must_truncate,
            marks_empty: is_unread && capture.config.snapshot_truncate_empty,
        })
    }

    pub const fn name(&self) -> &TableName {
        &self.selection.table.name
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
        if is_read {
            let row = self.last.take().map(|(_, row)| row);
            if row.is_none() && !self.must_truncate {
                self.must_truncate = capture.writer.outbox.repeat_last_record(&self.format, polled) || self.marks_empty;
            }
            self.send(row.as_ref(), Cause::EndOfSnapshot, capture, polled)?;
        }
        if is_read || !polled.is_empty() {
            let ranges = self.ranges().chain(self.last.iter().map(|(range, _)| range)).cloned().collect();
            let is_new = self.offset.is_new && !is_read;
            capture.progress.set_table(
                self.name(),
                TableOffset { ranges, is_new, is_again: self.offset.is_again && !is_read, ..self.offset.clone() },
            );
        }
        Ok(is_read)
    }

    /// Returns the ranges whose queries have not ended.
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
        let mut cursor = match self.cursors.get_mut(index).and_then(Option::take) {
            Some(cursor) => cursor,
            None => {
                let Some(range) = self.waiting.pop() else { return Ok(false) };
                reader.send(&select(&self.selection, &range))?;
                Cursor { range, row: None, last_heard: Instant::now() }
            }
        };
        let (mut last_sent, mut messages, mut has_ended) = (None, 0, false);
        while messages < ROWS_PER_TURN && !polled.is_full() && !has_ended {
            let Some(message) = reader.try_receive()? else {
                if messages == 0 {
                    reader.check_silence(cursor.last_heard)?;
                }
                break;
            };
            messages += 1;
            has_ended = message.tag == Message::READY;
            if message.tag == Message::DATA_ROW
                && let Some(earlier) = cursor.row.replace(message)
            {
                self.send(Some(&earlier), Cause::Snapshot, capture, polled)?;
                last_sent = Some(earlier);
            }
        }
        if messages > 0 {
            cursor.last_heard = Instant::now();
        }
        if let Some(row) = last_sent {
            cursor.range.after = key_of(&self.selection.table, Cells::new(&row.body)?);
        }
        if !has_ended {
            if let Some(slot) = self.cursors.get_mut(index) {
                *slot = Some(cursor);
            }
        } else if let Some(row) = cursor.row
            && let Some((_, earlier)) = self.last.replace((cursor.range, row))
        {
            self.send(Some(&earlier), Cause::Snapshot, capture, polled)?;
        }
        Ok(messages > 0)
    }

    /// Sends the truncation if that is still due, and then a row.
    fn send(
        &mut self,
        row: Option<&Message>,
        cause: Cause<Oid>,
        capture: &mut Capture,
        polled: &mut Polled,
    ) -> Result<(), Error> {
        let writer = &mut capture.writer;
        writer.outbox.columns = (self.offset.is_again && capture.config.keeps_copies_equal()).then_some(RESENT);
        if std::mem::take(&mut self.must_truncate) {
            writer.outbox.cause = if row.is_some() { Cause::Snapshot } else { cause };
            writer.push(&self.format, Event::TRUNCATE, polled);
        }
        if let Some(row) = row {
            let cells = Cells::new(&row.body)?.map(|text| text.map_or(Cell::Null, Cell::Text));
            let headers = if self.offset.is_again { AGAIN } else { &[] };
            writer.outbox.cause = cause;
            writer.push(&self.format, Event { headers, ..Event::new_row(Operation::Read, cells) }, polled);
        }
        Ok(())
    }
}

/// Returns the key of a row, if the table has one.
fn key_of(table: &Table, row: Cells<'_>) -> Option<Vec<String>> {
    let value = |(name, _): &(String, u32)| {
        let (_, text) = table.attributes.iter().zip(row.clone()).find(|(column, _)| column.name == *name)?;
        Some(String::from_utf8_lossy(text?).into_owned())
    };
    table.key.iter().map(value).collect::<Option<Vec<_>>>().filter(|key| !key.is_empty())
}

/// Divides a table into ranges of about equal size, by a sample of its keys.
fn divide(session: &mut Connection, selection: &Selection, readers: usize) -> Result<Vec<KeyRange>, PostgresError> {
    let Selection { table, relation, order, pages, .. } = selection;
    let count = (pages / PAGES_PER_RANGE).min(readers as u64);
    let (mut ranges, mut after) = (Vec::new(), None);
    if count > 1 && !table.key.is_empty() {
        let key = sql::identifiers(table.key.iter().map(|(name, _)| name));
        let percent = (100.0 * SAMPLED_PAGES / *pages as f64).min(100.0);
        let aliases = sql::list((0..table.key.len()).map(|index| format!("k{index}")));
        let query = format!(
            "SELECT DISTINCT ON (part) {aliases}
            FROM (SELECT ntile({count}) OVER w, row_number() OVER w, {key} FROM {relation} TABLESAMPLE SYSTEM ({percent})
                WINDOW w AS (ORDER BY {})) s (part, place, {aliases})
            WHERE part > 1 ORDER BY part, place",
            order.list()
        );
        for row in session.execute(&query)?.rows {
            let last = Some(row.0.into_iter().flatten().collect::<Vec<_>>());
            ranges.push(KeyRange { after: std::mem::replace(&mut after, last.clone()), last });
        }
    }
    ranges.push(KeyRange { after, last: None });
    Ok(ranges)
}

/// Returns the query for a range.
fn select(Selection { table, relation, order, filter, .. }: &Selection, range: &KeyRange) -> String {
    format!(
        "SELECT {} FROM {relation} WHERE ({}) AND {} AND {}{}",
        sql::identifiers(table.attributes.iter().map(|column| &column.name)),
        filter.as_deref().unwrap_or("true"),
        order.after(range.after.as_deref().unwrap_or_default()),
        order.up_to(range.last.as_deref().unwrap_or_default()),
        if table.key.is_empty() { String::new() } else { format!(" ORDER BY {}", order.list()) },
    )
}

//! The transaction that the stream is in. It turns changes into events, and counts them so that it can be continued.

use crate::Capture;
use crate::binlog::{Begin, Input, Rows, TableMap};
use crate::config::SnapshotMode;
use crate::event::Origin;
use crate::format::TableFormat;
use crate::gtid::{Gtid, GtidSet};
use crate::progress::{PartialTransaction, PreparedTransaction, TableState};
use crate::table::TableName;
use change_events::Operation;
use change_events::outbox::{Cause, NOT_RENAMED, RESENT};
use millrace::connector::{Error, Polled};
use std::cell::OnceCell;

/// A version of a captured table.
pub struct Layout {
    pub map: TableMap,
    pub format: TableFormat,
    /// The first transaction that has changed it.
    pub first_transaction: OnceCell<Gtid>,
}

struct ChangedTable {
    name: TableName,
    /// The number of its changes that have arrived.
    seen: u64,
    /// The number of those whose records the outbox has passed on.
    delivered: u64,
}

pub struct Transaction {
    pub gtid: Gtid,
    pub origin: Origin,
    /// Whether it goes on after a statement.
    pub is_group: bool,
    /// Its id, if it is an XA transaction.
    pub xid: Option<String>,
    tables: Vec<ChangedTable>,
}

impl Transaction {
    pub fn begin(Begin { gtid, time, is_group }: Begin, server_id: u64, capture: &mut Capture) -> Self {
        let partial = &mut capture.progress.stream.partial;
        let earlier = partial.extract_if(.., |it| it.gtid.contains(&gtid)).flat_map(|it| it.changes);
        Self {
            tables: earlier.map(|(name, delivered)| ChangedTable { name, seen: 0, delivered }).collect(),
            origin: Origin { time, server_id, gtid: Some(gtid.to_string()), ..Origin::default() },
            gtid,
            is_group,
            xid: None,
        }
    }

    /// Returns what the offset needs to continue it, if any of its events are delivered.
    pub fn partial(&self) -> Option<PartialTransaction> {
        let changes: Vec<_> =
            self.tables.iter().filter(|it| it.delivered > 0).map(|it| (it.name.clone(), it.delivered)).collect();
        let mut gtid = GtidSet::default();
        gtid.add(self.gtid.clone());
        (!changes.is_empty()).then_some(PartialTransaction { gtid, changes })
    }

    fn place_of(&mut self, name: &TableName) -> usize {
        self.tables.iter().position(|table| table.name == *name).unwrap_or_else(|| {
            self.tables.push(ChangedTable { name: name.clone(), seen: 0, delivered: 0 });
            self.tables.len() - 1
        })
    }

    /// Counts a change. Returns true if it needs events, and then prepares the outbox for them.
    fn admit(&mut self, place: usize, operation: Operation, is_being_read: bool, capture: &mut Capture) -> bool {
        let Some(table) = self.tables.get_mut(place) else { return false };
        table.seen += 1;
        if table.seen <= table.delivered || capture.config.skips(operation) {
            return false;
        }
        // The outbox passes on the change before this one, and holds this one back.
        table.delivered = table.seen - 1;
        capture.writer.outbox.cause = Cause::Change { table: place, number: table.seen, is_being_read };
        true
    }

    pub fn change_rows(
        &mut self,
        layout: &Layout,
        rows: &Rows<'_>,
        capture: &mut Capture,
        polled: &mut Polled,
    ) -> Result<(), Error> {
        let Layout { map, format, first_transaction } = layout;
        let place = self.place_of(&map.table.name);
        let is_first = *first_transaction.get_or_init(|| self.gtid.clone()) == self.gtid;
        let (is_being_read, columns) = match capture.streamed_state(&map.table.name) {
            None => return Ok(()),
            Some(TableState::Reading { is_again: true, .. }) => (true, Some(RESENT)),
            Some(state) => (*state != TableState::Streamed, is_first.then_some(NOT_RENAMED)),
        };
        let follows_columns = capture.config.reads_after_migrations() && capture.config.keeps_copies_equal();
        capture.writer.outbox.columns = columns.filter(|_| follows_columns);
        capture.writer.set_origin(&self.origin);

        let images = rows.images()?;
        let mut input = Input(&images);
        let mut row = Vec::new();
        let mut new_row = Vec::new();
        while !input.is_empty() {
            map.read_row(&mut input, &mut row)?;
            if rows.operation == Operation::Update {
                map.read_row(&mut input, &mut new_row)?;
            }
            if self.admit(place, rows.operation, is_being_read, capture) {
                match rows.operation {
                    Operation::Update => capture.writer.update(format, &row, &new_row, polled),
                    Operation::Delete => capture.writer.delete(format, &row, &[], polled),
                    operation => capture.writer.add(format, operation, &row, &[], polled),
                }
            }
            capture.writer.row += 1;
        }
        Ok(())
    }

    pub fn truncate(&mut self, format: &TableFormat, name: &TableName, capture: &mut Capture, polled: &mut Polled) {
        let Some(is_being_read) = capture.streamed_state(name).map(|state| *state != TableState::Streamed) else {
            return;
        };
        let place = self.place_of(name);
        if self.admit(place, Operation::Truncate, is_being_read, capture) {
            capture.writer.outbox.columns = None;
            capture.writer.set_origin(&self.origin);
            capture.writer.truncate(format, polled);
        }
    }

    /// Notes that changes which are in the binlog were not committed.
    pub fn undo(&self, cause: &str, capture: &mut Capture) -> Result<(), Error> {
        self.tables.iter().try_for_each(|table| capture.lose_changes(&table.name, cause))
    }

    pub fn commit(self, capture: &mut Capture, polled: &mut Polled) {
        capture.writer.outbox.commit(polled);
        capture.progress.stream.gtids.add(self.gtid);
    }

    /// The changes of an XA transaction are logged when it is prepared. They become events at once, because nearly all are committed.
    pub fn prepare(mut self, capture: &mut Capture, polled: &mut Polled) {
        let mut prepared = PreparedTransaction::default();
        for table in self.tables.drain(..) {
            if table.seen > 0 { &mut prepared.applied } else { &mut prepared.missed }.push(table.name);
        }
        capture.progress.stream.prepared.insert(self.xid.take().unwrap_or_default(), prepared);
        self.commit(capture, polled);
    }
}

/// Follows the outcome of an XA transaction that was prepared earlier.
pub fn conclude(xid: &str, is_committed: bool, capture: &mut Capture) -> Result<(), Error> {
    const MISSED: &str = "an XA transaction was prepared before the snapshot and committed after it";
    let (tables, cause) = match capture.progress.stream.prepared.remove(xid) {
        Some(prepared) if is_committed => (prepared.missed, MISSED),
        Some(prepared) => (prepared.applied, "a prepared XA transaction was rolled back"),
        None if is_committed && capture.config.snapshot_mode != SnapshotMode::NoData => {
            return capture.lose_all_changes(MISSED);
        }
        None => return Ok(()),
    };
    tables.iter().try_for_each(|name| capture.lose_changes(name, cause))
}

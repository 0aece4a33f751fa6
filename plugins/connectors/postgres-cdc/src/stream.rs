//! Follows the log: keeps the position, leaves out what is stored already, and decides which changes become events.

use crate::change::{OldRow, StreamedTable, wait_until_visible};
use crate::config::SnapshotMode;
use crate::event::{Operation, Origin};
use crate::progress::{LogPosition, Lsn, TableOffset};
use crate::replication::{POSTGRES_EPOCH, Received, Replication};
use crate::table::{Oid, TableName};
use crate::{Capture, catalog, setup};
use millrace::connector::{Error, Polled};
use pg_walstream::{ColumnInfo, LogicalReplicationMessage as Output};
use postgres_client::PostgresError;
use std::collections::BTreeMap;
use std::time::Instant;

/// The most messages of a poll. It ends a poll in which few changes become events.
const MOST_MESSAGES: usize = 20_000;

/// What happens to the changes of a table.
enum Relation {
    /// The first change that is not stored yet decides.
    Announced {
        name: TableName,
        identity: u8,
        columns: Vec<ColumnInfo>,
    },
    Streamed(StreamedTable),
    LeftOut,
}

#[derive(Clone, Copy)]
struct Transaction {
    xid: u32,
    /// The position after the last change that has arrived.
    position: LogPosition,
}

pub struct Stream {
    pub replication: Replication,
    /// The position of a snapshot. The stream ends before the first transaction that the snapshot does not contain.
    end: Option<Lsn>,
    relations: BTreeMap<Oid, Relation>,
    transaction: Option<Transaction>,
    /// True if a change was left out because its table needs a snapshot.
    has_unread_table: bool,
}

impl Stream {
    pub fn start(capture: &mut Capture, end: Option<Lsn>) -> Result<Self, Error> {
        let (slot, from) = (capture.config.slot(), capture.progress.stream.position.lsn);
        let replication = Replication::start(&capture.config, from, capture.stored);
        // The server would skip to the position of a slot that is ahead. Nobody else can move the slot from now on.
        setup::check_slot(capture.session()?, &slot, from)?;
        Ok(Self {
            replication: replication?,
            end,
            relations: BTreeMap::new(),
            transaction: None,
            has_unread_table: false,
        })
    }

    /// Adds events. Returns true if the stream has reached its end, or has none and has met a table that needs a snapshot.
    pub fn poll(&mut self, capture: &mut Capture, deadline: Instant, polled: &mut Polled) -> Result<bool, Error> {
        self.replication.keep_alive()?;
        let now = Instant::now();
        for _ in 0..MOST_MESSAGES {
            if polled.is_full() || self.is_over(capture) {
                break;
            }
            match self.replication.receive(if polled.is_empty() { deadline } else { now })? {
                Some(Received::Output(output)) => self.handle(output, capture, polled)?,
                Some(Received::Keepalive { end, wants_reply }) => {
                    if self.transaction.is_none() {
                        self.advance(end, capture);
                    }
                    if wants_reply {
                        // A server that shuts down waits until its whole log is confirmed.
                        capture.last_save = None;
                        self.replication.report(false)?;
                        break;
                    }
                }
                None => break,
            }
        }
        Ok(self.is_over(capture))
    }

    fn is_over(&self, capture: &Capture) -> bool {
        self.end.map_or(self.has_unread_table, |end| capture.progress.stream.position.lsn >= end)
    }

    /// Notes that all transactions that commit before `lsn` have been handled.
    fn advance(&self, lsn: Lsn, capture: &mut Capture) {
        let position = &mut capture.progress.stream.position;
        *position = (*position).max(LogPosition { lsn: self.end.map_or(lsn, |end| end.min(lsn)), changes: 0 });
    }

    fn handle(&mut self, output: Output, capture: &mut Capture, polled: &mut Polled) -> Result<(), Error> {
        match output {
            Output::Begin { final_lsn, timestamp, xid } => {
                let lsn = Lsn::new(final_lsn);
                self.advance(lsn, capture);
                self.transaction = Some(Transaction { xid, position: LogPosition { lsn, changes: 0 } });
                capture.writer.set_origin(Origin { lsn, xid: Some(xid), time: timestamp / 1000 + POSTGRES_EPOCH });
            }
            Output::Commit { end_lsn, .. } => {
                self.transaction = None;
                self.advance(Lsn::new(end_lsn), capture);
            }
            Output::Relation { relation_id, namespace, relation_name, replica_identity: identity, columns } => {
                let name = TableName::new(&namespace, &relation_name);
                self.relations.insert(Oid::new(relation_id), Relation::Announced { name, identity, columns });
            }
            Output::Insert { .. } | Output::Update { .. } | Output::Delete { .. } | Output::Truncate { .. } => {
                let outside = || PostgresError::malformed("a change outside of a transaction");
                let transaction = self.transaction.as_mut().ok_or_else(outside)?;
                transaction.position.changes += 1;
                let Transaction { xid, position } = *transaction;
                if position > capture.progress.stream.position {
                    capture.progress.stream.position = position;
                    self.change(&output, xid, capture, polled)?;
                }
            }
            Output::Type { .. } | Output::Origin { .. } | Output::Message { .. } => {}
            _ => return Err(PostgresError::malformed("a message of a later version of pgoutput").into()),
        }
        Ok(())
    }

    fn change(&mut self, output: &Output, xid: u32, capture: &mut Capture, polled: &mut Polled) -> Result<(), Error> {
        let (operation, ids) = match output {
            Output::Insert { relation_id, .. } => (Operation::Create, std::slice::from_ref(relation_id)),
            Output::Update { relation_id, .. } => (Operation::Update, std::slice::from_ref(relation_id)),
            Output::Delete { relation_id, .. } => (Operation::Delete, std::slice::from_ref(relation_id)),
            Output::Truncate { relation_ids, .. } => (Operation::Truncate, relation_ids.as_slice()),
            _ => return Ok(()),
        };
        for id in ids {
            let Some(table) = self.table(Oid::new(*id), xid, capture)? else { continue };
            match output {
                _ if capture.config.skips(operation) => {}
                Output::Insert { tuple, .. } => table.insert(tuple, capture, polled)?,
                Output::Update { old_tuple, new_tuple, key_type, .. } => {
                    let old = old_tuple.as_ref().map(|tuple| OldRow { tuple, is_whole: *key_type == Some('O') });
                    table.update((old, new_tuple), xid, capture, polled)?;
                }
                Output::Delete { old_tuple: tuple, key_type, .. } => {
                    table.delete(OldRow { tuple, is_whole: *key_type == 'O' }, capture, polled)?;
                }
                _ => table.truncate(capture, polled),
            }
        }
        Ok(())
    }

    /// Returns the table if its changes become events.
    fn table(&mut self, oid: Oid, xid: u32, capture: &mut Capture) -> Result<Option<&StreamedTable>, Error> {
        let unknown = || PostgresError::malformed("a change of a table that it has not described");
        let relation = self.relations.get_mut(&oid).ok_or_else(unknown)?;
        if let Relation::Announced { name, identity, columns } = relation {
            let is_included = capture.config.includes(name);
            if is_included && (!capture.progress.is_streamed(name, oid) || *identity != b'd') {
                // The catalog is about to be asked for the table, which this transaction may have created.
                wait_until_visible(capture.session()?, xid)?;
            }
            // If the table was renamed, the topic of its former name misses this change.
            capture.progress.invalidate(|other, other_oid| other_oid == oid && other != name);
            if is_included
                && capture.config.snapshot_mode == SnapshotMode::NoData
                && !capture.progress.is_streamed(name, oid)
            {
                capture.progress.check_topic(name)?;
                let key = catalog::key(capture.session()?, oid)?;
                capture.progress.set_table(name, TableOffset { oid, key, ranges: Vec::new() });
            }
            *relation = if is_included && capture.progress.is_streamed(name, oid) {
                Relation::Streamed(StreamedTable::new(name.clone(), oid, *identity, columns, capture)?)
            } else {
                self.has_unread_table |= is_included;
                Relation::LeftOut
            };
        }
        Ok(if let Relation::Streamed(table) = relation { Some(table) } else { None })
    }
}

//! Follows the log: keeps the position, leaves out what is stored already, and decides which changes become events.

use crate::domain::Domains;
use crate::event::Origin;
use crate::progress::{LogPosition, Lsn};
use crate::relation::Relation;
use crate::replication::{POSTGRES_EPOCH, Received, Replication};
use crate::table::{Oid, TableName};
use crate::{Capture, drift, setup, watch};
use change_events::Operation;
use change_events::outbox::{Cause, NOT_RENAMED, RESENT};
use millrace::connector::{Error, Polled};
use pg_walstream::LogicalReplicationMessage as Output;
use postgres_client::PostgresError;
use std::collections::BTreeMap;
use std::time::Instant;

/// The most messages of a poll. It ends a poll in which few changes become events.
const MOST_MESSAGES: usize = 20_000;

const UNIDENTIFIED: &str =
    "does not tell which row it means; give the table and its partitions one primary key, or REPLICA IDENTITY FULL";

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
    domains: Domains,
    transaction: Option<Transaction>,
    /// The table of the last message `Relation` since the last change.
    described: Option<Oid>,
    /// The [`Capture::revision`] for which the relations have decided.
    revision: u64,
    /// If a round is needed: the transactions that were running then. It would wait for them, so the stream goes on meanwhile.
    awaited: Option<Vec<u32>>,
}

/// Before version 18, the server cannot get past a change that was made while the publication was missing.
fn explain(error: PostgresError) -> Error {
    if !error.has_code(&["42704"]) {
        return error.into();
    }
    setup::gap(format!(
        "the publication was dropped and created again, or is younger than the slot. The server cannot get past the changes from the \
         time without it, of which it says: {error}"
    ))
}

impl Stream {
    pub fn start(capture: &mut Capture, end: Option<Lsn>) -> Result<Self, Error> {
        let (slot, from) = (capture.config.slot(), capture.progress.stream.position.lsn);
        let replication = Replication::start(&capture.config, &capture.progress.stream, capture.stored);
        // The server would skip to the position of a slot that is ahead. Nobody else can move the slot from now on.
        setup::check_slot(capture.session()?, &slot, from)?;
        capture.writer.outbox.begin_stream();
        Ok(Self {
            replication: replication?,
            end,
            relations: BTreeMap::new(),
            domains: Domains::default(),
            transaction: None,
            described: None,
            revision: capture.revision,
            awaited: None,
        })
    }

    /// Adds events. Returns true if the stream has reached its end, or has none and a round can begin.
    pub fn poll(&mut self, capture: &mut Capture, deadline: Instant, polled: &mut Polled) -> Result<bool, Error> {
        self.replication.keep_alive()?;
        let now = Instant::now();
        for _ in 0..MOST_MESSAGES {
            if polled.is_full() || self.is_over(capture) {
                break;
            }
            let received = self.replication.receive(if polled.is_empty() { deadline } else { now });
            match received.map_err(explain)? {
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
        let is_over = self.is_over(capture);
        if !is_over && self.end.is_none() && self.awaited.is_some() {
            watch::report_wait(capture, polled);
        }
        Ok(is_over)
    }

    fn is_over(&mut self, capture: &Capture) -> bool {
        if std::mem::replace(&mut self.revision, capture.revision) != capture.revision {
            self.relations.values_mut().for_each(Relation::reconsider);
            let awaited = self.awaited.take().unwrap_or_else(|| capture.watch.ended.running.clone());
            self.awaited = capture.needs_round().then_some(awaited);
        }
        let can_begin =
            || self.awaited.as_ref().is_some_and(|xids| xids.iter().all(|xid| capture.watch.ended.contains(*xid)));
        self.end.map_or_else(can_begin, |end| capture.progress.stream.position.lsn >= end)
    }

    /// Notes that all transactions that commit before `lsn` have been handled.
    fn advance(&self, lsn: Lsn, capture: &mut Capture) {
        let stream = &mut capture.progress.stream;
        let position = LogPosition { lsn: self.end.map_or(lsn, |end| end.min(lsn)), changes: 0 };
        if position > stream.position {
            stream.position = position;
            stream.held.clear();
        }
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
                capture.writer.outbox.commit(polled);
                self.advance(Lsn::new(end_lsn), capture);
            }
            Output::Relation { relation_id, namespace, relation_name, replica_identity: identity, columns } => {
                let name = TableName::new(&namespace, &relation_name);
                self.relations.insert(Oid::new(relation_id), Relation::new(name, identity, columns));
                self.described = Some(Oid::new(relation_id));
            }
            Output::Insert { .. } | Output::Update { .. } | Output::Delete { .. } | Output::Truncate { .. } => {
                let outside = || PostgresError::malformed("a change outside of a transaction");
                let transaction = self.transaction.as_mut().ok_or_else(outside)?;
                transaction.position.changes += 1;
                let transaction = *transaction;
                self.change(&output, transaction, capture, polled)?;
                self.described = None;
            }
            Output::Type { type_id, namespace, type_name } => self.domains.learn(type_id, &namespace, &type_name),
            Output::Origin { .. } | Output::Message { .. } => {}
            _ => return Err(PostgresError::malformed("a message of a later version of pgoutput").into()),
        }
        Ok(())
    }

    fn change(
        &mut self,
        output: &Output,
        transaction: Transaction,
        capture: &mut Capture,
        polled: &mut Polled,
    ) -> Result<(), Error> {
        let Transaction { xid, position } = transaction;
        let (number, stored) = (position.changes, capture.progress.stream.position);
        capture.progress.stream.position = stored.max(position);
        let (operation, ids) = match output {
            Output::Insert { relation_id, .. } => (Operation::Create, std::slice::from_ref(relation_id)),
            Output::Update { relation_id, .. } => (Operation::Update, std::slice::from_ref(relation_id)),
            Output::Delete { relation_id, .. } => (Operation::Delete, std::slice::from_ref(relation_id)),
            Output::Truncate { relation_ids, .. } => (Operation::Truncate, relation_ids.as_slice()),
            _ => return Ok(()),
        };
        for oid in ids.iter().map(|id| Oid::new(*id)) {
            let was_held = position.lsn == stored.lsn && capture.progress.stream.held.contains(&(oid, number));
            if position <= stored && !was_held {
                continue;
            }
            let unknown = || PostgresError::malformed("a change of a table that it has not described");
            let relation = self.relations.get_mut(&oid).ok_or_else(unknown)?;
            if !relation.has_decided() {
                // Before the first change of a partition, the server describes the partitioned table and then the partition.
                let partition = self.described.filter(|other| *other != oid && operation != Operation::Truncate);
                relation.decide(oid, partition, self.end.is_none().then_some(xid), &self.domains, capture)?;
            }
            if operation == Operation::Truncate {
                capture.watch.doubts.retain(|_, doubt| doubt.unless_truncated != Some((oid, xid)));
            }
            let Some(table) = relation.streamed().filter(|_| !capture.config.skips(operation)) else { continue };
            let old = match output {
                Output::Update { old_tuple: Some(tuple), key_type, .. } => {
                    Some(table.old_row(tuple, key_type.unwrap_or('K')))
                }
                Output::Delete { old_tuple: tuple, key_type, .. } => Some(table.old_row(tuple, *key_type)),
                _ => None,
            };
            let unread = capture.progress.table(&table.name).filter(|offset| !offset.ranges.is_empty());
            let is_first_transaction = *table.first_transaction.get_or_insert(xid) == xid;
            let columns = match unread {
                Some(offset) if offset.is_again => Some(RESENT),
                _ => is_first_transaction.then_some(NOT_RENAMED),
            };
            capture.writer.outbox.columns = columns.filter(|_| capture.config.keeps_copies_equal());
            capture.writer.outbox.cause = Cause::Change { table: oid, number, is_being_read: unread.is_some() };
            match (output, old) {
                (Output::Insert { tuple, .. }, _) => table.insert(tuple, xid, capture, polled)?,
                (Output::Truncate { .. }, _) => table.truncate(capture, polled),
                (Output::Update { new_tuple, .. }, _) if table.identifies(old) => {
                    table.update((old, new_tuple), xid, capture, polled)?
                }
                (Output::Delete { .. }, Some(row)) if table.identifies(old) => table.delete(row, capture, polled)?,
                _ => drift::refuse_change(capture, &table.name, UNIDENTIFIED)?,
            }
            if capture.writer.outbox.holds(oid, number) {
                let held = &mut capture.progress.stream.held;
                held.retain(|(other, _)| *other != oid);
                held.push((oid, number));
            }
        }
        Ok(())
    }
}

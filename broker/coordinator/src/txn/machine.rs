//! The transactional ids of one partition of `__transaction_state` as a pure state machine.
//!
//! Invariants:
//! - State changes when its record is in the log, never before.
//! - The markers of a prepared transaction are always written, even if this node fails: they are requested when the record is
//!   committed, and again by the node that replays it.
//! - Only the markers of this coordinator complete a transaction. Those of an earlier leadership may still be under way, and
//!   partitions refuse them because of their older coordinator epoch.
//! - `TxnCoordinator` checks that the transactional id fits into a record and that the timeout is valid.
//! - No other record of a transactional id is stored between those of the prepared and the completed transaction.

use super::decide::{self, End, Init};
use super::records::{Txn, TxnRecord};
use super::types::{
    AddPartitions, EndTxn, Identity, InitProducer, ListTxns, ProducerIdentity, TxnDescription, TxnError, TxnPartition,
    TxnState, WriteMarkers,
};
use crate::runtime::machine::{CoordinatorError, KeyValue, Machine, MachineStep, Now, Tick, Token};
use millrace_config::kafka_keys::TxnOptions;
use millrace_model::{LeaderEpoch, Offset, ProducerId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most records of one append when many transactional ids expire together.
const AT_ONCE: usize = 1_000;

/// The requests of the transaction coordinator.
#[derive(Clone, Debug)]
pub enum Request {
    /// See [`InitProducer`].
    Init(InitProducer),
    /// Adds partitions to the transaction.
    Add(AddPartitions),
    /// Checks whether the partitions are part of the transaction.
    Verify(AddPartitions),
    /// See [`EndTxn`].
    End(EndTxn),
    /// Completes a prepared transaction: all of its markers are written.
    MarkersWritten {
        /// The transactional id.
        id: Arc<str>,
        /// The producer id and epoch of the markers.
        producer: ProducerIdentity,
        /// The coordinator epoch of the markers.
        coordinator_epoch: i32,
    },
    /// Describes a transactional id.
    Describe(Arc<str>),
    /// See [`ListTxns`].
    List(ListTxns),
}

/// The replies of the transaction coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each is named by its request")]
pub enum Reply {
    Init(Result<Identity, TxnError>),
    Add(Result<(), TxnError>),
    Verify(Result<Vec<(TxnPartition, Option<TxnError>)>, TxnError>),
    End(Result<Identity, TxnError>),
    MarkersWritten(Result<(), TxnError>),
    Describe(Result<TxnDescription, TxnError>),
    List(Result<Vec<TxnDescription>, TxnError>),
}

impl Reply {
    fn failed(&self, error: TxnError) -> Self {
        match self {
            Self::Init(_) => Self::Init(Err(error)),
            Self::Add(_) => Self::Add(Err(error)),
            Self::Verify(_) => Self::Verify(Err(error)),
            Self::End(_) => Self::End(Err(error)),
            Self::MarkersWritten(_) => Self::MarkersWritten(Err(error)),
            Self::Describe(_) => Self::Describe(Err(error)),
            Self::List(_) => Self::List(Err(error)),
        }
    }
}

/// Records to append, and the reply that waits for them.
#[derive(Debug)]
pub struct TxnAppend {
    /// The records, in order.
    pub records: Vec<TxnRecord>,
    held: Option<(Token, Reply)>,
}

type TxnStep = MachineStep<Reply, TxnAppend>;

/// The transactional ids of one partition.
#[derive(Debug)]
pub struct TxnMachine {
    options: TxnOptions,
    txns: BTreeMap<Arc<str>, Txn>,
    /// The time from which each ongoing transaction has exceeded its timeout. A step of the wall clock does not change it.
    overdue_at: BTreeMap<Arc<str>, Tick>,
    coordinator_epoch: i32,
    work: Vec<WriteMarkers>,
    timeouts_at: Tick,
    expiry_at: Tick,
}

impl TxnMachine {
    /// Returns the state of a transactional id.
    pub fn txn(&self, id: &str) -> Option<&Txn> {
        self.txns.get(id)
    }

    fn store(id: Arc<str>, txn: Txn, token: Token, reply: Reply) -> TxnStep {
        let records = vec![TxnRecord { id, value: Some(txn) }];
        MachineStep { replies: Vec::new(), pending: Some(TxnAppend { records, held: Some((token, reply)) }) }
    }

    fn init(&self, token: Token, ask: InitProducer, now: Now) -> TxnStep {
        match decide::init(self.txns.get(&ask.id), &ask, now.wall) {
            Ok(Init::Ready(txn)) => {
                let is = Identity::Is(txn.producer());
                Self::store(ask.id, txn, token, Reply::Init(Ok(is)))
            }
            // The client repeats the request, and the transaction has ended by then.
            Ok(Init::Fence(txn)) => Self::store(ask.id, txn, token, Reply::Init(Err(TxnError::Concurrent))),
            Ok(Init::NeedsFreshId) => reply(token, Reply::Init(Ok(Identity::NeedsFreshId))),
            Err(error) => reply(token, Reply::Init(Err(error))),
        }
    }

    fn add(&self, token: Token, ask: AddPartitions, now: Now) -> TxnStep {
        match decide::add(self.txns.get(&ask.id), &ask, now.wall) {
            Ok(Some(txn)) => Self::store(ask.id, txn, token, Reply::Add(Ok(()))),
            Ok(None) => reply(token, Reply::Add(Ok(()))),
            Err(error) => reply(token, Reply::Add(Err(error))),
        }
    }

    fn verify(&self, ask: AddPartitions) -> Result<Vec<(TxnPartition, Option<TxnError>)>, TxnError> {
        let txn = decide::open_to(self.txns.get(&ask.id), ask.producer)?;
        let verdict = |partition: TxnPartition| {
            let is_part = txn.partitions.contains(&partition);
            (partition, (!is_part).then_some(TxnError::Abortable))
        };
        Ok(ask.partitions.into_iter().map(verdict).collect())
    }

    fn end(&self, token: Token, ask: EndTxn, now: Now) -> TxnStep {
        match decide::end(self.txns.get(&ask.id), &ask, now.wall) {
            Ok(End::Prepare(txn) | End::Replaced(txn)) => {
                let is = Identity::Is(txn.next_producer());
                Self::store(ask.id, txn, token, Reply::End(Ok(is)))
            }
            Ok(End::Again(producer)) => reply(token, Reply::End(Ok(Identity::Is(producer)))),
            Ok(End::NeedsFreshId) => reply(token, Reply::End(Ok(Identity::NeedsFreshId))),
            Err(error) => reply(token, Reply::End(Err(error))),
        }
    }

    fn markers_written(&self, token: Token, id: Arc<str>, producer: ProducerIdentity, now: Now) -> TxnStep {
        match self.txns.get(&id) {
            Some(txn) if txn.state.is_prepared() && txn.producer() == producer => {
                let complete = txn.complete(now.wall);
                Self::store(id, complete, token, Reply::MarkersWritten(Ok(())))
            }
            // The transaction is already complete.
            _ => reply(token, Reply::MarkersWritten(Ok(()))),
        }
    }

    fn list(&self, ask: &ListTxns, now: Now) -> Vec<TxnDescription> {
        let wanted = |txn: &Txn| {
            (ask.states.is_empty() || ask.states.contains(&txn.state))
                && (ask.producers.is_empty() || ask.producers.contains(&txn.producer_id))
                && (ask.longer_than_ms < 0 || now.wall.since(txn.started) > ask.longer_than_ms)
        };
        self.txns.iter().filter(|(_, txn)| wanted(txn)).map(|(id, txn)| describe(id, txn)).collect()
    }

    /// Applies a committed record.
    fn apply(&mut self, record: TxnRecord, now: Now) {
        match record.value.as_ref().filter(|txn| txn.state == TxnState::Ongoing) {
            Some(txn)
                if self
                    .txns
                    .get(&record.id)
                    .is_some_and(|old| old.state == txn.state && old.started == txn.started) => {}
            Some(txn) => {
                let at = now.tick.saturating_add_signed(txn.time_left(now.earliest) + 1);
                self.overdue_at.insert(Arc::clone(&record.id), at);
            }
            None => drop(self.overdue_at.remove(&record.id)),
        }
        match record.value {
            Some(txn) => drop(self.txns.insert(record.id, txn)),
            None => drop(self.txns.remove(&record.id)),
        }
    }

    fn ask_for_markers(&mut self, id: &Arc<str>) {
        let Some(txn) = self.txns.get(id).filter(|txn| txn.state.is_prepared()) else { return };
        self.work.push(WriteMarkers {
            id: Arc::clone(id),
            producer: txn.producer(),
            commit: txn.state == TxnState::PrepareCommit,
            coordinator_epoch: self.coordinator_epoch,
            version: txn.version,
            partitions: txn.partitions.clone(),
        });
    }

    /// Aborts transactions that exceeded their timeout.
    fn abort_overdue(&mut self, now: Now) -> TxnStep {
        let overdue = self.overdue_at.iter().filter(|(_, at)| **at <= now.tick);
        let overdue = overdue.filter_map(|(id, _)| self.txns.get_key_value(id));
        let fenced = overdue.map(|(id, txn)| {
            tracing::info!(transactional_id = ?id, producer = %txn.producer_id, "a transaction exceeded its timeout and is aborted");
            TxnRecord { id: Arc::clone(id), value: Some(txn.fence(now.wall)) }
        });
        let records: Vec<_> = fenced.take(AT_ONCE).collect();
        self.timeouts_at = self.next(records.len(), self.options.timeout_check_interval_ms, now);
        unasked(records)
    }

    fn forget_expired(&mut self, now: Now) -> TxnStep {
        let after_ms = self.options.expiration_ms;
        let expired = self.txns.iter().filter(|(_, txn)| txn.is_expired(now.earliest, after_ms));
        let records: Vec<_> =
            expired.take(AT_ONCE).map(|(id, _)| TxnRecord { id: Arc::clone(id), value: None }).collect();
        self.expiry_at = self.next(records.len(), self.options.expiration_check_interval_ms, now);
        unasked(records)
    }

    /// Returns the time of the next check: at once if there were more than fit into one append.
    fn next(&self, found: usize, interval_ms: u64, now: Now) -> Tick {
        now.tick.saturating_add(if found == AT_ONCE { 1 } else { interval_ms })
    }
}

impl Machine for TxnMachine {
    type Options = TxnOptions;
    type Request = Request;
    type Reply = Reply;
    type PendingAppend = TxnAppend;
    type Work = WriteMarkers;

    const CONTENT: &'static str = "transactions";

    fn new(options: TxnOptions) -> Self {
        let (timeouts_at, expiry_at) = (options.timeout_check_interval_ms, options.expiration_check_interval_ms);
        let (txns, overdue_at) = Default::default();
        Self { options, txns, overdue_at, coordinator_epoch: 0, work: Vec::new(), timeouts_at, expiry_at }
    }

    fn refused(request: &Request, why: CoordinatorError) -> Reply {
        let error = why.into();
        match request {
            Request::Init(_) => Reply::Init(Err(error)),
            Request::Add(_) => Reply::Add(Err(error)),
            Request::Verify(_) => Reply::Verify(Err(error)),
            Request::End(_) => Reply::End(Err(error)),
            Request::MarkersWritten { .. } => Reply::MarkersWritten(Err(error)),
            Request::Describe(_) => Reply::Describe(Err(error)),
            Request::List(_) => Reply::List(Err(error)),
        }
    }

    fn shares_append(_request: &Request) -> bool {
        false
    }

    fn records(pending: &TxnAppend) -> Vec<KeyValue> {
        pending.records.iter().map(TxnRecord::encode).collect()
    }

    fn handle(&mut self, token: Token, request: Request, now: Now) -> TxnStep {
        match request {
            Request::Init(ask) => self.init(token, ask, now),
            Request::Add(ask) => self.add(token, ask, now),
            Request::Verify(ask) => reply(token, Reply::Verify(self.verify(ask))),
            Request::End(ask) => self.end(token, ask, now),
            Request::MarkersWritten { coordinator_epoch, .. } if coordinator_epoch != self.coordinator_epoch => {
                reply(token, Reply::MarkersWritten(Err(TxnError::NotCoordinator)))
            }
            Request::MarkersWritten { id, producer, .. } => self.markers_written(token, id, producer, now),
            Request::Describe(id) => {
                let described = self.txns.get(&id).map(|txn| describe(&id, txn));
                reply(token, Reply::Describe(described.ok_or(TxnError::IdNotFound)))
            }
            Request::List(ask) => reply(token, Reply::List(Ok(self.list(&ask, now)))),
        }
    }

    fn conclude(&mut self, pending: TxnAppend, outcome: Result<Offset, CoordinatorError>, now: Now) -> TxnStep {
        let TxnAppend { records, held } = pending;
        let held = held.into_iter();
        if let Err(why) = outcome {
            let replies = held.map(|(token, reply)| (token, reply.failed(why.into()))).collect();
            return MachineStep { replies, pending: None };
        }
        let mut follows = Vec::new();
        for record in records {
            let id = Arc::clone(&record.id);
            self.apply(record, now);
            match self.txns.get(&id) {
                // A transaction without partitions needs no markers.
                Some(txn) if txn.state.is_prepared() && txn.partitions.is_empty() => {
                    follows.push(TxnRecord { id, value: Some(txn.complete(now.wall)) });
                }
                _ => self.ask_for_markers(&id),
            }
        }
        MachineStep { replies: held.collect(), ..unasked(follows) }
    }

    fn next_deadline(&self) -> Option<Tick> {
        Some(self.timeouts_at.min(self.expiry_at))
    }

    fn expire(&mut self, now: Now) -> Option<TxnStep> {
        if self.timeouts_at <= now.tick {
            return Some(self.abort_overdue(now));
        }
        (self.expiry_at <= now.tick).then(|| self.forget_expired(now))
    }

    fn replay(
        &mut self,
        (key, value): (&[u8], Option<&[u8]>),
        _at: Offset,
        _transaction: Option<ProducerId>,
        now: Now,
    ) -> Result<(), String> {
        if let Some(record) = TxnRecord::decode(key, value).map_err(|error| error.to_string())? {
            self.apply(record, now);
        }
        Ok(())
    }

    fn loaded(&mut self, epoch: LeaderEpoch, now: Now) -> Vec<TxnStep> {
        self.coordinator_epoch = epoch.get();
        self.timeouts_at = now.tick.saturating_add(self.options.timeout_check_interval_ms);
        self.expiry_at = now.tick.saturating_add(self.options.expiration_check_interval_ms);
        let prepared: Vec<_> =
            self.txns.iter().filter(|(_, txn)| txn.state.is_prepared()).map(|(id, _)| Arc::clone(id)).collect();
        prepared.iter().for_each(|id| self.ask_for_markers(id));
        // The runtime takes new work after each step.
        vec![MachineStep::default()]
    }

    fn take_work(&mut self) -> Vec<WriteMarkers> {
        std::mem::take(&mut self.work)
    }
}

fn reply(token: Token, reply: Reply) -> TxnStep {
    MachineStep { replies: vec![(token, reply)], pending: None }
}

/// Creates a step with records and without a reply.
fn unasked(records: Vec<TxnRecord>) -> TxnStep {
    let pending = (!records.is_empty()).then_some(TxnAppend { records, held: None });
    MachineStep { replies: Vec::new(), pending }
}

fn describe(id: &Arc<str>, txn: &Txn) -> TxnDescription {
    TxnDescription {
        id: Arc::clone(id),
        state: txn.state,
        timeout_ms: txn.timeout_ms,
        started: txn.started,
        producer: txn.producer(),
        partitions: txn.partitions.clone(),
    }
}

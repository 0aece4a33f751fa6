//! The transactional ids of one partition of `__transaction_state` as a pure state machine.
//!
//! Invariants:
//! - State changes when its record is in the log, never before. Only within a [series](super::series) does it change without one.
//! - The markers of a prepared transaction are always written, even if this node fails: they are requested when the record is
//!   committed, and again by the node that replays it.
//! - Only the markers of this coordinator complete a transaction. Those of an earlier leadership may still be under way, and
//!   partitions refuse them because of their older coordinator epoch.
//! - `TxnCoordinator` checks that the transactional id fits into a record and that the timeout is valid.
//! - Between the decision of a transaction and its last marker, a further record only repeats the decision, with a higher epoch to
//!   fence the producer. Only the markers with that epoch complete the transaction then.
//! - A producer from before a restore of the cluster commits nothing, because some of its records may be lost.

use super::decide::{self, End, Init};
use super::records::{Txn, TxnRecord};
use super::series::AllSeries;
use super::types::{
    AddPartitions, EndTxn, InitProducer, ListTxns, ProducerIdentity, TxnDescription, TxnError, TxnPartition, TxnState,
    WriteMarkers,
};
use crate::admission::Verdicts;
use crate::record_error::RecordError;
use crate::runtime::machine::{CoordinatorError, KeyValue, Machine, MachineStep, Now, Tick, Token};
use millrace_config::kafka_keys::TxnOptions;
use millrace_metadata::is_plugin_transaction;
use millrace_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use std::collections::{BTreeMap, BTreeSet};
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

/// The reply to a request, or why it was refused.
pub type Reply = Result<Granted, TxnError>;

/// The result of a request that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Granted {
    /// The request has no result.
    Done,
    /// The producer has this id and epoch from now on.
    Producer(ProducerIdentity),
    /// The caller must repeat the request with a new producer id.
    NeedsFreshId,
    /// The partitions of [`Request::Verify`], with an error for each that is not part of the transaction.
    Verdicts(Verdicts),
    /// The transactional ids that were asked for.
    Described(Vec<TxnDescription>),
}

/// Records to append, and the reply that waits for them.
#[derive(Debug)]
pub struct TxnAppend {
    /// The records, in order.
    pub records: Vec<TxnRecord>,
    held: Option<(Token, Reply)>,
    /// The partitions that the transaction really has, if its record also names expected ones.
    added: Option<BTreeSet<TxnPartition>>,
}

type TxnStep = MachineStep<Reply, TxnAppend>;

/// What all state machines of a node begin with.
#[derive(Clone, Debug)]
pub struct TxnSetup {
    /// The configs.
    pub options: TxnOptions,
    /// Lower producer ids are from before the cluster was restored from its bucket.
    pub first_producer_id: ProducerId,
}

impl Default for TxnSetup {
    fn default() -> Self {
        Self { options: TxnOptions::default(), first_producer_id: ProducerId::new(0) }
    }
}

/// The transactional ids of one partition.
#[derive(Debug)]
pub struct TxnMachine {
    options: TxnOptions,
    first_producer_id: ProducerId,
    txns: BTreeMap<Arc<str>, Txn>,
    /// The time from which each ongoing transaction has exceeded its timeout. A step of the wall clock does not change it.
    overdue_at: BTreeMap<Arc<str>, Tick>,
    series: AllSeries,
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

    fn is_before_restore(&self, producer: ProducerId) -> bool {
        producer.is_some() && producer < self.first_producer_id
    }

    /// Returns the state that a new producer continues. After a restore it needs another producer id, once the last transaction has ended.
    fn continued(&self, id: &str) -> Option<&Txn> {
        let is_open = |txn: &Txn| txn.state == TxnState::Ongoing || txn.state.is_prepared();
        self.txn(id).filter(|txn| is_open(txn) || !self.is_before_restore(txn.producer_id))
    }

    /// Returns the reply to a request, and the new state of a transactional id if it has to be stored first.
    fn decide(&self, request: Request, now: Now) -> Result<(Reply, Option<TxnRecord>), TxnError> {
        let at_once = |granted| (Ok(granted), None);
        let stored = |reply, id, txn| (reply, Some(TxnRecord { id, value: Some(txn) }));
        Ok(match request {
            Request::Add(AddPartitions { producer, .. })
            | Request::Verify(AddPartitions { producer, .. })
            | Request::End(EndTxn { producer, .. })
                if self.is_before_restore(producer.id) =>
            {
                return Err(TxnError::Fenced);
            }
            Request::Init(ask) => match decide::init(self.continued(&ask.id), &ask, now.wall)? {
                Init::Ready(txn) => stored(Ok(Granted::Producer(txn.producer())), ask.id, txn),
                // The client repeats the request, and the transaction has ended by then.
                Init::Fence(txn) => stored(Err(TxnError::Concurrent), ask.id, txn),
                // The record is stored even if it changes nothing, because only that proves that this is the coordinator.
                Init::FencedWhileEnding(txn) => {
                    let nobody = ProducerIdentity { id: ProducerId::NONE, epoch: ProducerEpoch::NONE };
                    stored(Ok(Granted::Producer(nobody)), ask.id, txn)
                }
                Init::NeedsFreshId => at_once(Granted::NeedsFreshId),
            },
            Request::Add(ask) => match decide::add(self.txn(&ask.id), &ask, now.wall)? {
                Some(txn) => stored(Ok(Granted::Done), ask.id, txn),
                None => at_once(Granted::Done),
            },
            Request::Verify(ask) => at_once(Granted::Verdicts(self.verify(ask)?)),
            Request::End(ask) => match decide::end(self.txn(&ask.id), &ask, now.wall)? {
                End::Prepare(txn) | End::Replaced(txn) => {
                    stored(Ok(Granted::Producer(txn.next_producer())), ask.id, txn)
                }
                End::Again(producer) => at_once(Granted::Producer(producer)),
                End::NeedsFreshId => at_once(Granted::NeedsFreshId),
            },
            Request::MarkersWritten { coordinator_epoch, .. } if coordinator_epoch != self.coordinator_epoch => {
                return Err(TxnError::NotCoordinator);
            }
            Request::MarkersWritten { id, producer, .. } => {
                let complete = decide::markers_written(self.txn(&id), producer, now.wall);
                complete.map_or(at_once(Granted::Done), |txn| stored(Ok(Granted::Done), id, txn))
            }
            Request::Describe(id) => {
                at_once(Granted::Described(vec![describe(&id, self.txn(&id).ok_or(TxnError::IdNotFound)?)]))
            }
            Request::List(ask) => at_once(Granted::Described(self.list(&ask, now))),
        })
    }

    fn verify(&self, ask: AddPartitions) -> Result<Verdicts, TxnError> {
        let txn = decide::open_to(self.txns.get(&ask.id), ask.producer)?;
        let verdict = |partition: TxnPartition| {
            let is_part = txn.partitions.contains(&partition);
            (partition, (!is_part).then_some(TxnError::Abortable))
        };
        Ok(ask.partitions.into_iter().map(verdict).collect())
    }

    fn list(&self, ask: &ListTxns, now: Now) -> Vec<TxnDescription> {
        let wanted = |txn: &Txn| {
            (ask.states.is_empty() || ask.states.contains(&txn.state))
                && (ask.producers.is_empty() || ask.producers.contains(&txn.producer_id))
                && (ask.longer_than_ms < 0 || now.wall.since(txn.started) > ask.longer_than_ms)
        };
        self.txns.iter().filter(|(_, txn)| wanted(txn)).map(|(id, txn)| describe(id, txn)).collect()
    }

    /// Stores the new state of a transactional id as far as that is necessary, and then replies.
    fn change(&mut self, token: Token, reply: Reply, mut record: TxnRecord, now: Now) -> TxnStep {
        let mut added = None;
        if let Some(known) = self.txns.get_mut(&record.id)
            && let Some(next) = &mut record.value
        {
            if next.state == TxnState::CompleteCommit
                && known.state == TxnState::PrepareCommit
                && is_plugin_transaction(&record.id)
            {
                let prepared = std::mem::replace(known, next.clone());
                self.series.completed(&record.id, prepared.partitions, now.tick);
                return MachineStep::reply(token, reply);
            }
            if next.state == TxnState::Ongoing
                && let Some(expected) = self.series.expected(&record.id)
            {
                let mut new = next.partitions.difference(&known.partitions);
                if known.state == TxnState::Ongoing && new.all(|partition| expected.contains(partition)) {
                    known.partitions.append(&mut next.partitions);
                    return MachineStep::reply(token, reply);
                }
                added = Some(next.partitions.clone());
                next.partitions.extend(expected.iter().cloned());
            }
        }
        MachineStep::append(TxnAppend { records: vec![record], held: Some((token, reply)), added })
    }

    /// Stores the completions after which no transaction has begun.
    fn store_completions(&mut self, now: Now) -> TxnStep {
        let mut records = Vec::new();
        while records.len() < AT_ONCE
            && let Some(id) = self.series.pop_due(now.tick)
        {
            records.extend(self.txns.get(&id).map(|txn| TxnRecord { id: Arc::clone(&id), value: Some(txn.clone()) }));
        }
        unasked(records)
    }

    /// Applies a committed record.
    fn apply(&mut self, record: TxnRecord, now: Now) {
        let state = record.value.as_ref().map(|txn| txn.state);
        self.series.stored(&record.id, matches!(state, Some(TxnState::Ongoing | TxnState::PrepareCommit)));
        match record.value.as_ref().filter(|txn| txn.state == TxnState::Ongoing) {
            Some(txn)
                if self
                    .txns
                    .get(&record.id)
                    .is_some_and(|old| old.state == txn.state && old.started == txn.started) => {}
            Some(txn) => {
                let left = if self.is_before_restore(txn.producer_id) { 0 } else { txn.time_left(now.earliest) + 1 };
                let at = now.tick.saturating_add_signed(left);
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
    type Options = TxnSetup;
    type Request = Request;
    type Reply = Reply;
    type PendingAppend = TxnAppend;
    type Work = WriteMarkers;

    const CONTENT: &'static str = "transactions";

    fn new(TxnSetup { options, first_producer_id }: TxnSetup) -> Self {
        let (timeouts_at, expiry_at) = (options.timeout_check_interval_ms, options.expiration_check_interval_ms);
        let (txns, overdue_at) = Default::default();
        Self {
            options,
            first_producer_id,
            txns,
            overdue_at,
            series: AllSeries::default(),
            coordinator_epoch: 0,
            work: Vec::new(),
            timeouts_at,
            expiry_at,
        }
    }

    fn refused(_request: &Request, why: CoordinatorError) -> Reply {
        Err(why.into())
    }

    fn shares_append(_request: &Request) -> bool {
        false
    }

    fn records(pending: &TxnAppend) -> Vec<KeyValue> {
        pending.records.iter().map(TxnRecord::encode).collect()
    }

    fn handle(&mut self, token: Token, request: Request, now: Now) -> TxnStep {
        match self.decide(request, now).unwrap_or_else(|error| (Err(error), None)) {
            (reply, None) => MachineStep::reply(token, reply),
            (reply, Some(record)) => self.change(token, reply, record, now),
        }
    }

    fn conclude(&mut self, pending: TxnAppend, outcome: Result<Offset, CoordinatorError>, now: Now) -> TxnStep {
        let TxnAppend { records, held, mut added } = pending;
        let held = held.into_iter();
        if let Err(why) = outcome {
            let replies = held.map(|(token, _)| (token, Err(why.into()))).collect();
            return MachineStep { replies, pending: None };
        }
        let mut follows = Vec::new();
        for mut record in records {
            if let Some(txn) = &mut record.value
                && let Some(added) = added.take()
            {
                txn.partitions = added;
            }
            let id = Arc::clone(&record.id);
            let is_unchanged = self.txns.get(&id) == record.value.as_ref();
            self.apply(record, now);
            match self.txns.get(&id) {
                // Its markers, if it needs any, are being written already.
                _ if is_unchanged => {}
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
        let next_check = self.timeouts_at.min(self.expiry_at);
        Some(self.series.next_due().map_or(next_check, |due| due.min(next_check)))
    }

    fn expire(&mut self, now: Now) -> Option<TxnStep> {
        if self.series.next_due().is_some_and(|due| due <= now.tick) {
            return Some(self.store_completions(now));
        }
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
    ) -> Result<(), RecordError> {
        if let Some(record) = TxnRecord::decode(key, value)? {
            self.apply(record, now);
        }
        Ok(())
    }

    fn loaded(&mut self, epoch: LeaderEpoch, now: Now) -> Vec<TxnStep> {
        self.coordinator_epoch = epoch.get();
        let is_left_open = |txn: &Txn| txn.state == TxnState::Ongoing && self.is_before_restore(txn.producer_id);
        let first_check = if self.txns.values().any(is_left_open) { 1 } else { self.options.timeout_check_interval_ms };
        self.timeouts_at = now.tick.saturating_add(first_check);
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

/// Creates a step with records and without a reply.
fn unasked(records: Vec<TxnRecord>) -> TxnStep {
    let pending = (!records.is_empty()).then_some(TxnAppend { records, held: None, added: None });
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

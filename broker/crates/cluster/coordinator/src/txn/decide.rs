//! The transitions of a transactional id, as pure functions from its state and a request to the next state.
//!
//! ```text
//!            add               end                      markers written
//!   Empty ───────▶ Ongoing ──────────▶ PrepareCommit ───────────────────▶ CompleteCommit ─┐
//!     ▲              ▲  └────────────▶ PrepareAbort  ───────────────────▶ CompleteAbort  ─┤
//!     └── init ──────┴──────────────── add ───────────────────────────────────────────────┘
//! ```
//! Producer epochs: with transaction version 2 every transaction has a new one, and the markers have the epoch of the next
//! transaction. Older clients get a new epoch with every InitProducerId. No client gets the last epoch of a producer id, so that
//! it remains for fencing.

use super::records::Txn;
use super::types::{AddPartitions, EndTxn, InitProducer, ProducerIdentity, TxnError, TxnState, TxnVersion};
use millrace_model::{ProducerEpoch, ProducerId, Timestamp};

/// The transaction version for changes that no client has requested.
const OURS: TxnVersion = TxnVersion::V2;

/// The result of InitProducerId.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Init {
    /// The producer has this id and epoch.
    Ready(Txn),
    /// The open transaction has to be aborted first.
    Fence(Txn),
    /// The producer is fenced, although the markers of its last transaction are still being written.
    FencedWhileEnding(Txn),
    /// A new producer id is needed.
    NeedsFreshId,
}

/// The result of EndTxn.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The transaction ends.
    Prepare(Txn),
    /// The transaction had already ended in the same way. This is the current producer.
    Again(ProducerIdentity),
    /// The transaction had already ended in the same way. Its producer id has no epoch left, so the producer has a new one.
    Replaced(Txn),
    /// A new producer id is needed.
    NeedsFreshId,
}

impl Txn {
    fn new(producer_id: ProducerId, timeout_ms: i32, now: Timestamp) -> Self {
        Self {
            producer_id,
            producer_epoch: ProducerEpoch::NONE,
            previous_id: ProducerId::NONE,
            next_id: ProducerId::NONE,
            last_epoch: ProducerEpoch::NONE,
            timeout_ms,
            state: TxnState::Empty,
            partitions: Default::default(),
            started: Timestamp::NONE,
            updated: now,
            version: TxnVersion::V0,
        }
    }

    /// Returns the current producer.
    pub(super) const fn producer(&self) -> ProducerIdentity {
        ProducerIdentity { id: self.producer_id, epoch: self.producer_epoch }
    }

    /// Returns the producer of the next transaction.
    pub(super) fn next_producer(&self) -> ProducerIdentity {
        match self.next_id.is_some() {
            true => ProducerIdentity { id: self.next_id, epoch: ProducerEpoch::new(0) },
            false => self.producer(),
        }
    }

    /// Returns the milliseconds until the timeout of the transaction, which are negative after it. They are at most the whole timeout, even if
    /// the transaction seems to begin in the future.
    pub(super) fn time_left(&self, now: Timestamp) -> i64 {
        i64::from(self.timeout_ms).saturating_sub(now.since(self.started).max(0))
    }

    /// Returns true if the transactional id has expired (`transactional.id.expiration.ms`).
    pub(super) fn is_expired(&self, now: Timestamp, after_ms: i64) -> bool {
        let idle = matches!(self.state, TxnState::Empty | TxnState::CompleteCommit | TxnState::CompleteAbort);
        idle && now.since(self.updated) >= after_ms
    }

    /// Returns the state after all markers were written.
    pub(super) fn complete(&self, now: Timestamp) -> Self {
        let state = match self.state {
            TxnState::PrepareCommit => TxnState::CompleteCommit,
            _ => TxnState::CompleteAbort,
        };
        let previous_id = self.producer_id;
        let mut next = Self { state, partitions: Default::default(), updated: now, previous_id, ..self.clone() };
        if self.version.bumps_epoch() && self.next_id.is_some() {
            next.producer_id = self.next_id;
            next.producer_epoch = ProducerEpoch::new(0);
        }
        next.next_id = ProducerId::NONE;
        next
    }

    /// Aborts the transaction and fences its producer, which must call InitProducerId again.
    pub(super) fn fence(&self, now: Timestamp) -> Self {
        self.prepare(false, OURS, ProducerId::NONE, now)
    }

    /// Fences the producer of a prepared transaction, whose outcome stays. Its markers get the new epoch. Returns `None`
    /// if only their completion allows that.
    fn fence_prepared(&self) -> Option<Self> {
        if !self.version.bumps_epoch() {
            return None;
        }
        // The end of the transaction has given the producer the epoch after the last one.
        let known = self.last_epoch.get().saturating_add(1);
        if self.last_epoch != ProducerEpoch::NONE && self.producer_epoch.get() > known {
            return Some(self.clone());
        }
        if is_exhausted(self.producer_epoch) {
            return None;
        }
        Some(Self { producer_epoch: ProducerEpoch::new(self.producer_epoch.get() + 1), ..self.clone() })
    }

    /// Returns the state with a new producer id. The client has the epoch `last` of the previous one.
    fn with_new_id(self, id: ProducerId, last: ProducerEpoch) -> Self {
        let previous_id = self.producer_id;
        Self { producer_id: id, producer_epoch: ProducerEpoch::new(0), previous_id, last_epoch: last, ..self }
    }

    fn prepare(&self, commit: bool, version: TxnVersion, next_id: ProducerId, now: Timestamp) -> Self {
        let state = if commit { TxnState::PrepareCommit } else { TxnState::PrepareAbort };
        let previous_id = self.producer_id;
        let mut next = Self { state, next_id, previous_id, updated: now, version, ..self.clone() };
        if version.bumps_epoch() {
            // The last epoch does not change, because an abort must always be possible.
            next.producer_epoch = ProducerEpoch::new(self.producer_epoch.get().saturating_add(1));
            next.last_epoch = self.producer_epoch;
        }
        if self.state != TxnState::Ongoing {
            // With transaction version 2 a client can abort a transaction that has not begun.
            next.started = now;
        }
        next
    }
}

/// Returns true if no epoch is left for a client.
pub(super) fn is_exhausted(epoch: ProducerEpoch) -> bool {
    epoch.get() >= ProducerEpoch::LAST.get() - 1
}

pub(super) fn init(known: Option<&Txn>, ask: &InitProducer, now: Timestamp) -> Result<Init, TxnError> {
    if let Some(started) = ask.aborted_start {
        // The request is repeated until the abort that it has begun is complete.
        let states = [TxnState::Ongoing, TxnState::PrepareAbort, TxnState::CompleteAbort];
        if !known.is_some_and(|txn| txn.started == started && states.contains(&txn.state)) {
            return Err(TxnError::InvalidState);
        }
    }
    let Some(txn) = known else {
        let Some(fresh) = ask.fresh else { return Ok(Init::NeedsFreshId) };
        return increment(&Txn::new(fresh, ask.timeout_ms, now), ask, now);
    };
    if let Some(expected) = ask.expected
        && expected.id != txn.producer_id
        && !(expected.id == txn.previous_id && is_exhausted(expected.epoch))
    {
        return Err(TxnError::Fenced);
    }
    match txn.state {
        TxnState::PrepareCommit | TxnState::PrepareAbort if ask.only_fences => {
            txn.fence_prepared().map(Init::FencedWhileEnding).ok_or(TxnError::Concurrent)
        }
        TxnState::PrepareCommit | TxnState::PrepareAbort => Err(TxnError::Concurrent),
        TxnState::Ongoing => Ok(Init::Fence(txn.fence(now))),
        TxnState::Empty | TxnState::CompleteCommit | TxnState::CompleteAbort => {
            if !needs_new_id(txn, ask.expected) {
                return increment(txn, ask, now);
            }
            let Some(fresh) = ask.fresh else { return Ok(Init::NeedsFreshId) };
            let last = ask.expected.map_or(ProducerEpoch::NONE, |expected| expected.epoch);
            Ok(Init::Ready(begin_anew(txn, ask, now).with_new_id(fresh, last)))
        }
    }
}

/// Returns true if an InitProducerId request would result in the last epoch of the producer id.
fn needs_new_id(txn: &Txn, expected: Option<ProducerIdentity>) -> bool {
    match expected {
        // The coordinator has fenced the producer with the last epoch, and the producer wants to continue.
        Some(expected) if expected.epoch != txn.producer_epoch => {
            txn.producer_epoch == ProducerEpoch::LAST && expected.epoch == txn.last_epoch
        }
        _ => is_exhausted(txn.producer_epoch),
    }
}

fn begin_anew(txn: &Txn, ask: &InitProducer, now: Timestamp) -> Txn {
    Txn {
        timeout_ms: ask.timeout_ms,
        state: TxnState::Empty,
        partitions: Default::default(),
        started: Timestamp::NONE,
        updated: now,
        previous_id: txn.producer_id,
        ..txn.clone()
    }
}

fn increment(txn: &Txn, ask: &InitProducer, now: Timestamp) -> Result<Init, TxnError> {
    let current = txn.producer_epoch;
    let (epoch, last) = match ask.expected {
        None => (current.get() + 1, ProducerEpoch::NONE),
        Some(expected) if current == ProducerEpoch::NONE || expected.epoch == current => (current.get() + 1, current),
        // The client repeats a request because it missed the response.
        Some(expected) if expected.epoch == txn.last_epoch => (current.get(), txn.last_epoch),
        Some(_) => return Err(TxnError::Fenced),
    };
    // A request may be repeated more than once.
    let previous_id = if epoch == current.get() { txn.previous_id } else { txn.producer_id };
    let next = begin_anew(txn, ask, now);
    Ok(Init::Ready(Txn { producer_epoch: ProducerEpoch::new(epoch), last_epoch: last, previous_id, ..next }))
}

/// Returns the transaction with the added partitions, or `None` if it has them already.
pub(super) fn add(known: Option<&Txn>, ask: &AddPartitions, now: Timestamp) -> Result<Option<Txn>, TxnError> {
    let txn = open_to(known, ask.producer)?;
    if txn.state == TxnState::Ongoing && ask.partitions.is_subset(&txn.partitions) {
        return Ok(None);
    }
    let started = if txn.state == TxnState::Ongoing { txn.started } else { now };
    let mut next = Txn {
        state: TxnState::Ongoing,
        started,
        updated: now,
        version: ask.version,
        previous_id: txn.producer_id,
        ..txn.clone()
    };
    next.partitions.extend(ask.partitions.iter().cloned());
    Ok(Some(next))
}

/// Returns the transaction if this producer may write to it.
pub(super) fn open_to(known: Option<&Txn>, producer: ProducerIdentity) -> Result<&Txn, TxnError> {
    let txn = known.filter(|txn| txn.producer_id == producer.id).ok_or(TxnError::IdMapping)?;
    if txn.producer_epoch != producer.epoch {
        return Err(TxnError::Fenced);
    }
    if txn.state.is_prepared() { Err(TxnError::Concurrent) } else { Ok(txn) }
}

pub(super) fn end(known: Option<&Txn>, ask: &EndTxn, now: Timestamp) -> Result<End, TxnError> {
    let txn = known.ok_or(TxnError::IdMapping)?;
    if ask.version.bumps_epoch() { end_v2(txn, ask, now) } else { end_v1(txn, ask, now) }
}

fn end_v1(txn: &Txn, ask: &EndTxn, now: Timestamp) -> Result<End, TxnError> {
    if txn.producer_id != ask.producer.id {
        return Err(TxnError::IdMapping);
    }
    if txn.producer_epoch != ask.producer.epoch {
        return Err(TxnError::Fenced);
    }
    match (txn.state, ask.commit) {
        (TxnState::Ongoing, _) => Ok(End::Prepare(txn.prepare(ask.commit, ask.version, ProducerId::NONE, now))),
        (TxnState::CompleteCommit, true) | (TxnState::CompleteAbort, false) => Ok(End::Again(txn.producer())),
        (TxnState::PrepareCommit, true) | (TxnState::PrepareAbort, false) => Err(TxnError::Concurrent),
        _ => Err(TxnError::InvalidState),
    }
}

/// A repeated request has the old epoch, because the first one has incremented it.
fn end_v2(txn: &Txn, ask: &EndTxn, now: Timestamp) -> Result<End, TxnError> {
    let (current, got) = (txn.producer_epoch.get(), ask.producer.epoch.get());
    let after_overflow = txn.previous_id == ask.producer.id && is_exhausted(ask.producer.epoch) && current == 0;
    let after_bump = got.checked_add(1) == Some(current);
    if txn.producer_id != ask.producer.id && !after_overflow {
        return Err(TxnError::IdMapping);
    }
    let again = after_bump || after_overflow;
    let is_valid = match txn.state {
        TxnState::Ongoing | TxnState::Empty => got == current,
        TxnState::PrepareCommit | TxnState::PrepareAbort => after_bump,
        TxnState::CompleteCommit | TxnState::CompleteAbort => again || got == current,
    };
    if !is_valid {
        return Err(TxnError::Fenced);
    }
    match (txn.state, ask.commit) {
        (TxnState::CompleteCommit, true) | (TxnState::CompleteAbort, false) if again => Ok(end_again(txn, ask, now)),
        // The coordinator has aborted the transaction, usually because of its timeout. INVALID_TXN_STATE would end the client,
        // while PRODUCER_FENCED makes it begin anew (KAFKA-20785).
        (TxnState::PrepareAbort | TxnState::CompleteAbort, true) if again => Err(TxnError::Fenced),
        (TxnState::PrepareCommit, true) | (TxnState::PrepareAbort, false) => Err(TxnError::Concurrent),
        (TxnState::Ongoing, _) => Ok(prepare_v2(txn, ask, now)),
        // The transaction is empty. Its end increments the epoch all the same.
        (TxnState::Empty | TxnState::CompleteAbort, false) => Ok(prepare_v2(txn, ask, now)),
        (TxnState::CompleteCommit, false) if !again => Ok(prepare_v2(txn, ask, now)),
        _ => Err(TxnError::InvalidState),
    }
}

/// Returns the result of a transaction that has ended. A client whose transaction exceeded its timeout can get here with the last
/// epoch but one (KAFKA-20090).
fn end_again(txn: &Txn, ask: &EndTxn, now: Timestamp) -> End {
    if txn.producer_epoch != ProducerEpoch::LAST {
        return End::Again(txn.producer());
    }
    let Some(fresh) = ask.fresh else { return End::NeedsFreshId };
    End::Replaced(Txn { updated: now, ..txn.clone().with_new_id(fresh, ask.producer.epoch) })
}

fn prepare_v2(txn: &Txn, ask: &EndTxn, now: Timestamp) -> End {
    if !is_exhausted(txn.producer_epoch) {
        return End::Prepare(txn.prepare(ask.commit, ask.version, ProducerId::NONE, now));
    }
    match ask.fresh {
        Some(fresh) => End::Prepare(txn.prepare(ask.commit, ask.version, fresh, now)),
        None => End::NeedsFreshId,
    }
}

/// Returns the completed transaction, or `None` if it is complete already.
pub(super) fn markers_written(known: Option<&Txn>, producer: ProducerIdentity, now: Timestamp) -> Option<Txn> {
    known.filter(|txn| txn.state.is_prepared() && txn.producer() == producer).map(|txn| txn.complete(now))
}

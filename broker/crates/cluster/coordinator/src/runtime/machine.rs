//! The interface of a coordinator's state machine: requests, records and deadlines go in, replies and records come out.
//!
//! ```text
//! (request, now) ──▶ handle ──▶ MachineStep { replies, pending: records + what follows from them }
//!                                          │ the shard appends the records
//!                                          ▼
//!                               conclude(pending, outcome, now) ──▶ MachineStep …
//! ```
//! Invariants of every state machine:
//! - It never waits, reads a clock, generates a random number or accesses a log.
//! - After `conclude` with an offset the records are in the log, but they may not be committed yet. The state machine continues as if
//!   they were, because the shard holds back its replies and its work until they are.
//! - Between a step with pending records and its `conclude` it gets only requests for which [`Machine::shares_append`] returns
//!   true, and the heartbeats of groups that are not among [`Machine::changed_groups`].
//! - It returns exactly one reply for every token, unless the step of a heartbeat is dropped.

use crate::record_error::RecordError;
use bytes::Bytes;
use millrace_model::builder::{BatchBuilder, BuildError};
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Batch, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp, TopicId, control};
use millrace_partition::{AppendCondition, Guard};
use std::fmt::Debug;
use std::sync::Arc;
use thiserror::Error;

/// Milliseconds of a monotonic clock. Deadlines use it, because wall time can jump. It stops while an append stalls.
pub type Tick = u64;

/// The current time of both clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// The wall clock, for timestamps in records.
    pub wall: Timestamp,
    /// The time by which stored state expires; see [`Clock::earliest`](millrace_model::Clock::earliest).
    pub earliest: Timestamp,
    /// The monotonic clock, for deadlines.
    pub tick: Tick,
}

impl Now {
    /// Returns the time of a wall clock that is not in doubt.
    pub const fn new(wall: Timestamp, tick: Tick) -> Self {
        Self { wall, earliest: wall, tick }
    }

    /// Returns the deadline in this many milliseconds.
    pub fn after(self, ms: i32) -> Tick {
        self.tick.saturating_add(u64::try_from(ms).unwrap_or_default())
    }
}

/// Identifies a request until its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Token(pub u64);

/// Why the runtime refuses a request, or could not append its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum CoordinatorError {
    /// The shard is stopping, or its log cannot be written at the moment.
    #[error("the coordinator is not available")]
    NotAvailable,
    /// The partition is still being replayed.
    #[error("the coordinator is loading")]
    Loading,
    /// Another broker leads the partition.
    #[error("this broker is not the coordinator")]
    NotCoordinator,
    /// The records are too large for the log.
    #[error("the records do not fit into a batch")]
    TooLarge,
    /// The log contains a newer epoch of the producer or of its transaction coordinator.
    #[error("the log has a newer epoch")]
    Fenced,
    /// The records belong to a transaction that is not open here.
    #[error("the records belong to a transaction that is not open here")]
    NotInTransaction,
}

/// The result of one request or one deadline.
#[derive(Debug)]
pub struct MachineStep<R, P> {
    /// Replies that can be sent now.
    pub replies: Vec<(Token, R)>,
    /// Records to append; the state machine continues with [`Machine::conclude`].
    pub pending: Option<P>,
}

impl<R, P> Default for MachineStep<R, P> {
    fn default() -> Self {
        Self { replies: Vec::new(), pending: None }
    }
}

impl<R, P> MachineStep<R, P> {
    /// Returns a step that only replies.
    pub(crate) fn reply(token: Token, reply: R) -> Self {
        Self { replies: vec![(token, reply)], pending: None }
    }

    /// Returns a step that only appends records.
    pub(crate) const fn append(pending: P) -> Self {
        Self { replies: Vec::new(), pending: Some(pending) }
    }
}

/// A record's key and value.
pub type KeyValue = (Bytes, Option<Bytes>);

/// The name and the id of a deleted topic.
pub type DeletedTopic = (Arc<str>, TopicId);

/// The kind of batch that contains records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Envelope {
    /// An ordinary batch.
    #[default]
    Plain,
    /// A batch in a producer's transaction.
    Transaction {
        /// The producer.
        id: ProducerId,
        /// Its epoch.
        epoch: ProducerEpoch,
        /// The guard of the verification by the transaction coordinator, if it was asked.
        guard: Option<Guard>,
    },
    /// A marker that ends a producer's transaction.
    Marker {
        /// The marker.
        marker: control::Marker,
        /// The epoch of the marker is newer than that of all records of the transaction (KIP-890).
        strict: bool,
    },
}

impl Envelope {
    /// Returns what the partition needs to know to append the batch.
    pub fn condition(self) -> AppendCondition {
        match self {
            Self::Plain => AppendCondition::default(),
            Self::Transaction { guard, .. } => AppendCondition { guard, ..AppendCondition::default() },
            Self::Marker { strict, .. } => AppendCondition { strict, ..AppendCondition::default() },
        }
    }

    /// Builds the batch.
    ///
    /// # Errors
    /// Fails if the records do not fit into one batch.
    pub fn seal<'a>(
        self,
        now: Timestamp,
        records: impl IntoIterator<Item = &'a KeyValue>,
    ) -> Result<Batch, BuildError> {
        let mut builder = match self {
            Self::Plain => BatchBuilder::new(),
            Self::Transaction { id, epoch, .. } => BatchBuilder::new().producer(id, epoch, -1).transactional(),
            Self::Marker { marker, .. } => return marker.batch(now),
        };
        for (key, value) in records {
            builder.append(now, Some(key), value.as_deref(), HeaderSource::None)?;
        }
        builder.build()
    }
}

/// A coordinator's state machine for one partition of its topic.
pub trait Machine: Sized + Send + Debug + 'static {
    /// Its options.
    type Options: Clone + Send + Sync + Debug + 'static;
    /// Its requests.
    type Request: Send + Debug + 'static;
    /// Its replies.
    type Reply: Send + Debug + 'static;
    /// Records to append, and how the state machine continues afterwards.
    type PendingAppend: Send + Sync + Debug + 'static;
    /// Work for other tasks. They report its result with a request.
    type Work: Send + Debug + 'static;

    /// What its shards contain, for log lines.
    const CONTENT: &'static str;

    /// Creates an empty state machine.
    fn new(options: Self::Options) -> Self;

    /// Returns the reply that refuses a request.
    fn refused(request: &Self::Request, why: CoordinatorError) -> Self::Reply;

    /// Returns true if the records of this request can share a batch with those of others like it.
    fn shares_append(request: &Self::Request) -> bool;

    /// Returns the group and a copy of a heartbeat that may be handled during an append, or `None` for other requests.
    /// Its step must reply to no other request. If the step has records, it must hold its reply back. It is then
    /// dropped, and the original is handled after the append.
    fn heartbeat_during_append(_request: &Self::Request) -> Option<(Arc<str>, Self::Request)> {
        None
    }

    /// Returns the groups whose membership these records change. Their heartbeats wait for the append.
    fn changed_groups(_pending: &Self::PendingAppend) -> Vec<Arc<str>> {
        Vec::new()
    }

    /// Returns the records to append.
    fn records(pending: &Self::PendingAppend) -> Vec<KeyValue>;

    /// Returns the kind of batch that contains them.
    fn envelope(_pending: &Self::PendingAppend) -> Envelope {
        Envelope::Plain
    }

    /// Handles a request.
    fn handle(
        &mut self,
        token: Token,
        request: Self::Request,
        now: Now,
    ) -> MachineStep<Self::Reply, Self::PendingAppend>;

    /// Continues after an append, with the offset of its first record or the reason why the log does not have the records.
    fn conclude(
        &mut self,
        pending: Self::PendingAppend,
        outcome: Result<Offset, CoordinatorError>,
        now: Now,
    ) -> MachineStep<Self::Reply, Self::PendingAppend>;

    /// Returns the next deadline.
    fn next_deadline(&self) -> Option<Tick>;

    /// Handles one deadline that has passed. Returns `None` if there is none.
    fn expire(&mut self, now: Now) -> Option<MachineStep<Self::Reply, Self::PendingAppend>>;

    /// Applies a record from the log. `transaction` is the producer if the record belongs to a transaction.
    ///
    /// # Errors
    /// Fails if the record cannot be decoded; it is then skipped.
    fn replay(
        &mut self,
        record: (&[u8], Option<&[u8]>),
        at: Offset,
        transaction: Option<ProducerId>,
        now: Now,
    ) -> Result<(), RecordError>;

    /// Applies the end of a transaction from the log.
    fn replay_marker(&mut self, _producer: ProducerId, _committed: bool) {}

    /// Called after the log was replayed, with the leader epoch of this node.
    fn loaded(&mut self, epoch: LeaderEpoch, now: Now) -> Vec<MachineStep<Self::Reply, Self::PendingAppend>>;

    /// Returns the request that removes what belongs to deleted topics, or `None` if the state has nothing of the kind.
    fn topics_deleted(_topics: &[DeletedTopic]) -> Option<Self::Request> {
        None
    }

    /// Returns new work for other tasks.
    fn take_work(&mut self) -> Vec<Self::Work> {
        Vec::new()
    }
}

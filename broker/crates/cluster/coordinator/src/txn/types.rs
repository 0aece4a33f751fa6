//! The request and response types of the transaction coordinator.

use crate::runtime::machine::CoordinatorError;
use millrace_model::{ProducerEpoch, ProducerId, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;
use thiserror::Error;

/// Why a request to the transaction coordinator was refused. Request handlers convert it to an error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TxnError {
    /// The coordinator is stopping, or its log cannot be written right now.
    #[error("the transaction coordinator is not available")]
    NotAvailable,
    /// The partition of the transactional id is still being replayed.
    #[error("the transaction coordinator is loading")]
    Loading,
    /// Another broker coordinates the transactional id.
    #[error("this broker does not coordinate the transactional id")]
    NotCoordinator,
    /// The request is invalid, for example because the transactional id is empty.
    #[error("the request is invalid")]
    InvalidRequest,
    /// The timeout is not between 1 and `transaction.max.timeout.ms`.
    #[error("the transaction timeout is outside the allowed range")]
    InvalidTimeout,
    /// The last transaction of the producer is still ending, or another request is changing it.
    #[error("the producer's last transaction has not ended yet")]
    Concurrent,
    /// A newer instance of the producer has fenced this one.
    #[error("a newer producer has taken over the transactional id")]
    Fenced,
    /// The producer id does not belong to the transactional id.
    #[error("the producer id does not belong to the transactional id")]
    IdMapping,
    /// The request is not valid in the current state of the transaction.
    #[error("the request is not valid in the current state of the transaction")]
    InvalidState,
    /// The partition is not part of the transaction. The client must abort the transaction.
    #[error("the partition is not part of the transaction")]
    Abortable,
    /// The transactional id does not exist.
    #[error("there is no such transactional id")]
    IdNotFound,
    /// The records are too large for the log, or there is no new producer id.
    #[error("the records are too large, or no new producer id is available")]
    Unknown,
}

impl From<CoordinatorError> for TxnError {
    fn from(why: CoordinatorError) -> Self {
        match why {
            CoordinatorError::NotAvailable => Self::NotAvailable,
            CoordinatorError::Loading => Self::Loading,
            CoordinatorError::NotCoordinator | CoordinatorError::Fenced => Self::NotCoordinator,
            CoordinatorError::TooLarge | CoordinatorError::NotInTransaction => Self::Unknown,
        }
    }
}

/// A partition of a transaction.
pub type TxnPartition = (Arc<str>, i32);

/// The transaction version of a client: a level of the feature `transaction.version`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TxnVersion {
    /// Transactions as before KIP-890.
    #[default]
    V0 = 0,
    /// The same, with a newer format of the stored state.
    V1 = 1,
    /// Every transaction has an epoch of its own, and writing to a partition adds it to the transaction.
    V2 = 2,
}

impl TxnVersion {
    /// Returns the number of the feature level.
    pub const fn level(self) -> i16 {
        self as i16
    }

    /// Returns the version with this feature level.
    pub const fn of_level(level: i16) -> Self {
        match level {
            ..=0 => Self::V0,
            1 => Self::V1,
            2.. => Self::V2,
        }
    }

    /// Returns true if every transaction has an epoch of its own.
    pub const fn bumps_epoch(self) -> bool {
        matches!(self, Self::V2)
    }
}

/// A producer id with its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdentity {
    /// The id.
    pub id: ProducerId,
    /// The epoch.
    pub epoch: ProducerEpoch,
}

/// The state of a transaction, with the number that its record has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names are Kafka's and documented there")]
pub enum TxnState {
    Empty = 0,
    Ongoing = 1,
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
}

impl TxnState {
    /// All states.
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// Returns the name that tools show.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// Returns true if the end of the transaction is decided and its markers are not written yet.
    pub const fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// An InitProducerId request with a transactional id.
#[derive(Clone, Debug)]
pub struct InitProducer {
    /// The transactional id.
    pub id: Arc<str>,
    /// The transaction timeout.
    pub timeout_ms: i32,
    /// The current id and epoch of the producer, if it sends them (KIP-360).
    pub expected: Option<ProducerIdentity>,
    /// The start of the transaction that the request is to abort, if it must end no other one.
    pub aborted_start: Option<Timestamp>,
    /// Whether the caller needs no epoch of its own, and so need not wait for the markers of a transaction.
    pub only_fences: bool,
    /// A new producer id, if the coordinator has asked for one.
    pub fresh: Option<ProducerId>,
}

/// A request to add partitions to a transaction, or to verify that they were added.
#[derive(Clone, Debug)]
pub struct AddPartitions {
    /// The transactional id.
    pub id: Arc<str>,
    /// The producer.
    pub producer: ProducerIdentity,
    /// The partitions.
    pub partitions: BTreeSet<TxnPartition>,
    /// The transaction version of the client.
    pub version: TxnVersion,
}

/// An EndTxn request.
#[derive(Clone, Debug)]
pub struct EndTxn {
    /// The transactional id.
    pub id: Arc<str>,
    /// The producer.
    pub producer: ProducerIdentity,
    /// True to commit, false to abort.
    pub commit: bool,
    /// The transaction version of the client.
    pub version: TxnVersion,
    /// A new producer id, if the coordinator has asked for one.
    pub fresh: Option<ProducerId>,
}

/// The description of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnDescription {
    /// Its transactional id.
    pub id: Arc<str>,
    /// Its state.
    pub state: TxnState,
    /// Its timeout.
    pub timeout_ms: i32,
    /// The start of the open transaction; −1 if there is none.
    pub started: Timestamp,
    /// Its producer.
    pub producer: ProducerIdentity,
    /// Its partitions.
    pub partitions: BTreeSet<TxnPartition>,
}

/// The filters of ListTransactions. An empty filter matches everything.
#[derive(Clone, Debug, Default)]
pub struct ListTxns {
    /// Their states.
    pub states: Vec<TxnState>,
    /// Their producers.
    pub producers: BTreeSet<ProducerId>,
    /// The least duration in milliseconds; a negative one matches everything.
    pub longer_than_ms: i64,
}

/// The markers to write at the end of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteMarkers {
    /// The transactional id.
    pub id: Arc<str>,
    /// The producer id and the epoch of the markers.
    pub producer: ProducerIdentity,
    /// True to commit, false to abort.
    pub commit: bool,
    /// The epoch of this coordinator.
    pub coordinator_epoch: i32,
    /// The transaction version.
    pub version: TxnVersion,
    /// The partitions.
    pub partitions: BTreeSet<TxnPartition>,
}

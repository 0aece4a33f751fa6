//! The errors of appends. `server` converts them to Kafka's error codes.

use super::stage::RecordRejection;
use millrace_model::codec::CodecError;
use millrace_model::{BatchError, Message, Offset, ProducerEpoch, ProducerId};
use millrace_storage::{ProducerError, StorageError};
use thiserror::Error;

/// The reason why a batch was not appended.
#[derive(Debug, Error)]
pub enum AppendError {
    /// This node does not lead the partition, or the partition is being removed.
    #[error("this node does not lead the partition")]
    NotLeader,
    /// The bytes are not a batch, or the checksum is wrong.
    #[error("the batch is corrupt: {0}")]
    Corrupt(#[from] BatchError),
    /// The batch is larger than the topic allows.
    #[error("the batch has {size} bytes, and the limit is {limit}; see max.message.bytes")]
    TooLarge {
        /// The size of the batch in bytes.
        size: usize,
        /// `max.message.bytes`.
        limit: usize,
    },
    /// The results of the topic's plugins are too large for one batch.
    #[error("{message}")]
    Outgrown {
        /// The plugin and the limit.
        message: Message,
    },
    /// The batch or some of its records were rejected.
    #[error("{message}")]
    Invalid {
        /// The rejected records with their reasons.
        records: Vec<RecordRejection>,
        /// The reason for the whole batch.
        message: Message,
    },
    /// The header contradicts the records, or has a form that producers must not send.
    #[error("{message}")]
    Malformed {
        /// The reason.
        message: String,
    },
    /// The records cannot be decompressed, or the codec is unknown.
    #[error(transparent)]
    Undecodable(CodecError),
    /// Records have timestamps outside the topic's bounds.
    #[error("{message}")]
    InvalidTimestamp {
        /// The rejected records with their reasons.
        records: Vec<RecordRejection>,
        /// The reason for the whole batch.
        message: Message,
    },
    /// The producer's sequence or epoch is wrong.
    #[error(transparent)]
    Producer(#[from] ProducerError),
    /// An earlier batch of the producer was refused with a retriable error and must be appended first. The producer may
    /// retry.
    #[error("producer {id} has to send the batch with sequence {expected} again before that with sequence {got}")]
    Overtaking {
        /// The producer.
        id: ProducerId,
        /// The sequence of the earlier batch.
        expected: i32,
        /// The sequence of this batch.
        got: i32,
    },
    /// The partition is not part of an open transaction of the producer.
    #[error("producer {id} at epoch {epoch} has no transaction open that this partition is part of")]
    NotInTransaction {
        /// The producer.
        id: ProducerId,
        /// Its epoch.
        epoch: ProducerEpoch,
    },
    /// The log of a mirror topic does not end where the batches continue it.
    #[error("the log ends at offset {end}, not at {expected}")]
    OtherEnd {
        /// The end that the sender expects.
        expected: Offset,
        /// The end of the log.
        end: Offset,
    },
    /// The topic's plugins cannot run on this node. The producer may retry.
    #[error("{message}")]
    StageUnavailable {
        /// The cause.
        message: Message,
    },
    /// The disk failed or is full. Readers will never see any part of the batch.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// The reason why a batch breaks the rules of its topic, as a label of `/metrics`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// The batch is larger than `max.message.bytes` or `segment.bytes`, or decompresses to more than the broker
    /// processes at once.
    TooLarge,
    /// A record has no key in a compacted topic, or its fields contradict the batch.
    InvalidRecord,
    /// The timestamp of a record is outside the topic's bounds.
    InvalidTimestamp,
    /// The batch cannot be decoded, or its checksum is wrong.
    Corrupt,
    /// The sequence does not follow the producer's last batch.
    OutOfOrder,
    /// A newer instance of the producer has appended records.
    Fenced,
    /// The batch does not belong to the producer's open transaction, or belongs to one that is not open here.
    Transaction,
}

impl RefusalReason {
    /// All reasons.
    pub const ALL: [Self; 7] = [
        Self::TooLarge,
        Self::InvalidRecord,
        Self::InvalidTimestamp,
        Self::Corrupt,
        Self::OutOfOrder,
        Self::Fenced,
        Self::Transaction,
    ];

    /// Returns the name that metrics and log lines show.
    pub const fn name(self) -> &'static str {
        match self {
            Self::TooLarge => "too-large",
            Self::InvalidRecord => "invalid-record",
            Self::InvalidTimestamp => "invalid-timestamp",
            Self::Corrupt => "corrupt",
            Self::OutOfOrder => "out-of-order-sequence",
            Self::Fenced => "fenced-producer",
            Self::Transaction => "invalid-transaction-state",
        }
    }

    /// Returns the reason for an error of the validation, or `None` for errors that do not depend on the batch.
    pub(super) const fn of(error: &AppendError) -> Option<Self> {
        match error {
            AppendError::TooLarge { .. }
            | AppendError::Outgrown { .. }
            | AppendError::Undecodable(CodecError::TooLarge { .. })
            | AppendError::Storage(StorageError::TooLarge { .. }) => Some(Self::TooLarge),
            AppendError::Invalid { .. } => Some(Self::InvalidRecord),
            AppendError::InvalidTimestamp { .. } => Some(Self::InvalidTimestamp),
            AppendError::Corrupt(_) | AppendError::Malformed { .. } | AppendError::Undecodable(_) => {
                Some(Self::Corrupt)
            }
            AppendError::Producer(ProducerError::OutOfOrder { .. }) => Some(Self::OutOfOrder),
            AppendError::Producer(ProducerError::Fenced { .. } | ProducerError::CoordinatorFenced { .. }) => {
                Some(Self::Fenced)
            }
            AppendError::Producer(ProducerError::Malformed { .. }) => Some(Self::InvalidRecord),
            AppendError::Producer(ProducerError::InTransaction { .. }) | AppendError::NotInTransaction { .. } => {
                Some(Self::Transaction)
            }
            AppendError::NotLeader
            | AppendError::Overtaking { .. }
            | AppendError::OtherEnd { .. }
            | AppendError::StageUnavailable { .. }
            | AppendError::Storage(_) => None,
        }
    }
}

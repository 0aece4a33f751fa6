//! The errors of this crate.

use millrace_model::codec::CodecError;
use millrace_model::record::RecordError;
use millrace_model::wire::WireError;
use millrace_model::{BatchError, LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use std::ops::Range;
use std::path::PathBuf;
use thiserror::Error;

/// An error of the disk or of a log.
#[derive(Debug, Error)]
pub enum StorageError {
    /// An operation on the disk failed.
    #[error("{operation} {}: {source}", path.display())]
    Io {
        /// The operation.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The content of a file is not valid.
    #[error("{} at byte {position}: {reason}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The position in the file.
        position: u64,
        /// The reason.
        reason: String,
    },
    /// Records of the log are missing or damaged.
    #[error("{}", describe_hole(offsets, *is_lost))]
    Hole {
        /// Their offsets.
        offsets: Range<Offset>,
        /// Whether the search for another copy has failed.
        is_lost: bool,
    },
    /// The log has failed and its state is uncertain. It rejects writes until it is opened again.
    #[error("the log {} has failed and rejects writes until the next start of the node checks it", path.display())]
    Failed {
        /// The log's directory.
        path: PathBuf,
    },
    /// The batches of one append do not fit into a segment.
    #[error("{bytes} bytes do not fit into a segment of {segment_bytes} bytes")]
    TooLarge {
        /// The size of the batches.
        bytes: u64,
        /// `segment.bytes`.
        segment_bytes: u64,
    },
    /// Another process has this data directory open.
    #[error("{} is in use by another process", path.display())]
    InUse {
        /// The data directory.
        path: PathBuf,
    },
    /// An append has no batches, or a batch has a field with an invalid value.
    #[error("batch cannot be stored: {0}")]
    Batch(#[from] BatchError),
    /// A replicated batch does not continue the log.
    #[error(
        "the batch at offset {offset} with leader epoch {epoch} does not continue a log that ends at {end} with epoch {latest}"
    )]
    NotNext {
        /// The batch's first offset.
        offset: Offset,
        /// The batch's leader epoch.
        epoch: LeaderEpoch,
        /// The offset after the log's last.
        end: Offset,
        /// The newest leader epoch of the log.
        latest: LeaderEpoch,
    },
    /// The offset is outside of the log.
    #[error("offset {offset} is not between {start} and {end}")]
    OffsetOutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The log's first offset.
        start: Offset,
        /// The offset after the log's last.
        end: Offset,
    },
}

impl StorageError {
    /// Returns true if a file or a directory is missing.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == std::io::ErrorKind::NotFound)
    }

    /// Returns true if a file of a segment is corrupt or missing.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt { .. }) || self.is_not_found()
    }

    pub(crate) fn io(operation: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Io { operation, path: path.into(), source }
    }
}

fn describe_hole(offsets: &Range<Offset>, is_lost: bool) -> String {
    let offsets = format!("the offsets {} to {}", offsets.start, offsets.end.plus(-1));
    match is_lost {
        true => format!("{offsets} are lost: no intact copy was found; `millrace status` has the next step"),
        false => format!("{offsets} are damaged on this node, which is looking for another copy; try again"),
    }
}

/// The reason why a [`LogState`](crate::LogState) or its producer snapshot cannot be decoded or advanced.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum LogStateError {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("the last batch is incomplete")]
    IncompleteBatch,
    #[error("the state of the log is incomplete")]
    Incomplete,
    #[error("the state of the log has the unknown version {0}")]
    Version(i16),
    #[error("the state of the log has a wrong checksum")]
    Checksum,
    #[error("the leader epochs are malformed")]
    Epochs,
    #[error("the generations of plugins are malformed")]
    Generations,
    #[error("{}", describe_field(.0))]
    SnapshotField(#[from] WireError),
    #[error("snapshot version {0} is not supported")]
    SnapshotVersion(i16),
    #[error("the snapshot has the checksum {expected:#010x}, but its bytes have {found:#010x}")]
    SnapshotChecksum { expected: u32, found: u32 },
    #[error("{entries} entries do not have {bytes} bytes")]
    SnapshotSize { entries: i32, bytes: usize },
}

fn describe_field(error: &WireError) -> String {
    match error {
        WireError::Short { have, need, .. } => format!("{have} bytes are left of {need}"),
        other => other.to_string(),
    }
}

/// The reason why the records of a batch cannot be searched.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ScanError {
    /// They cannot be decompressed.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// One of them is malformed.
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// The error of a read.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The offset is outside of the log.
    #[error("offset {offset} is not between {start} and {end}")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The log's first offset.
        start: Offset,
        /// The offset after the log's last.
        end: Offset,
    },
    /// Records that the read needs are missing or damaged on this node.
    #[error("{}", describe_hole(offsets, *is_lost))]
    Damaged {
        /// Their offsets.
        offsets: Range<Offset>,
        /// Whether the search for another copy has failed. Otherwise a later read can succeed.
        is_lost: bool,
    },
    /// The read would block on the disk, and the reader must not block.
    #[error("the data is not in the page cache")]
    Cold,
    /// The thread that waits for the disk has panicked, or the node stops.
    #[error("the read was abandoned")]
    Abandoned,
    /// The records are only in the bucket, and their object is missing or damaged. The text names it and the next step.
    #[error("{0}")]
    Remote(String),
    /// The records are only in the bucket, and its store does not answer or denies access. A later read can succeed.
    #[error("{0}")]
    RemoteUnavailable(String),
    /// The disk has failed, or a file is corrupt.
    #[error(transparent)]
    Storage(StorageError),
}

impl ReadError {
    /// Returns true if the records are lost, or their object is missing or damaged. A later read will fail, too.
    pub const fn is_permanent(&self) -> bool {
        matches!(self, Self::Remote(_) | Self::Damaged { is_lost: true, .. })
    }
}

impl From<StorageError> for ReadError {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Io { source, .. } if source.kind() == std::io::ErrorKind::WouldBlock => Self::Cold,
            StorageError::Hole { offsets, is_lost } => Self::Damaged { offsets, is_lost },
            error => Self::Storage(error),
        }
    }
}

/// Why the batch of an idempotent producer is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ProducerError {
    /// A newer instance of the producer has written (INVALID_PRODUCER_EPOCH).
    #[error("producer {id} is at epoch {current}, not {got}")]
    Fenced {
        /// The producer id.
        id: ProducerId,
        /// The producer's epoch in the log.
        current: ProducerEpoch,
        /// The batch's epoch.
        got: ProducerEpoch,
    },
    /// The batch does not follow the producer's last one (OUT_OF_ORDER_SEQUENCE_NUMBER).
    #[error("producer {id} at epoch {epoch} continues at sequence {expected}, not {got}")]
    OutOfOrder {
        /// The producer id.
        id: ProducerId,
        /// The producer's epoch.
        epoch: ProducerEpoch,
        /// The next sequence number of the producer.
        expected: i32,
        /// The batch's first sequence.
        got: i32,
    },
    /// The batch has a producer id, but no epoch or sequence number (INVALID_RECORD).
    #[error("producer {id} sent the invalid epoch {epoch} or base sequence {sequence}")]
    Malformed {
        /// The producer id.
        id: ProducerId,
        /// The batch's epoch.
        epoch: ProducerEpoch,
        /// The batch's first sequence.
        sequence: i32,
    },
    /// A newer transaction coordinator has already written a marker for the producer (TRANSACTION_COORDINATOR_FENCED).
    #[error("the transaction coordinator of producer {id} has epoch {current}, not {got}")]
    CoordinatorFenced {
        /// The producer id.
        id: ProducerId,
        /// The newest coordinator epoch in the log.
        current: i32,
        /// The coordinator epoch of the marker.
        got: i32,
    },
    /// The batch is not transactional, but its producer has an open transaction (INVALID_TXN_STATE).
    #[error("producer {id} has an open transaction since offset {start}, but sent a batch that is not part of it")]
    InTransaction {
        /// The producer id.
        id: ProducerId,
        /// The first offset of the transaction.
        start: Offset,
    },
}

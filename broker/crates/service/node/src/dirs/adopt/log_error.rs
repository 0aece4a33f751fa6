//! The errors of Kafka's metadata log.

use millrace_model::record::RecordError;
use millrace_model::{BatchError, Offset};
use std::io;
use std::path::PathBuf;

/// The reason why Kafka's metadata log cannot be read.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum KafkaLogError {
    #[error("it has no directory {0}")]
    NoDirectory(&'static str),
    #[error("{}: {source}", path.display())]
    Open { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the file became shorter")]
    Shrunk,
    #[error("the file ends within a batch, at {position}")]
    Torn { position: u64 },
    #[error("the records from offset {start} to {end} are missing")]
    Gap { start: i64, end: i64 },
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("a batch of {0} bytes")]
    LargeBatch(usize),
    #[error("the batch at offset {0} is compressed")]
    Compressed(Offset),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("a record has no value")]
    NoValue,
    #[error("a record ends before its fields do")]
    ShortRecord,
    #[error("a record of kind {kind} has version {version} in frame {frame}")]
    UnknownVersion { kind: u32, version: u32, frame: u32 },
}

//! The log of a shard, as a trait, so that tests can make it slow or make it fail.

use super::machine::CoordinatorError;
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_model::{Batch, LeaderEpoch, Offset, ProducerId};
use millrace_partition::AppendCondition;
use millrace_storage::ReadError;
use std::fmt;
use std::ops::Range;

/// Why an append or a commit failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFailure {
    /// The log does not have the records, or cannot commit them.
    Refused(CoordinatorError),
    /// The leadership is over. Records that are not committed may disappear.
    NotLeader,
}

/// One partition of a coordinator's topic, under one leadership of this node. No record disappears from it during the leadership.
pub trait ShardLog: Send + Sync + fmt::Debug + 'static {
    /// Appends a batch. Returns the offsets of its records when the log has them; they are not committed yet.
    fn append(&self, batch: Batch, condition: AppendCondition)
    -> BoxFuture<'static, Result<Range<Offset>, LogFailure>>;

    /// Returns when all records below this offset are committed.
    fn committed(&self, upto: Offset) -> BoxFuture<'static, Result<(), LogFailure>>;

    /// Returns the leader epoch of the leadership.
    fn epoch(&self) -> LeaderEpoch;

    /// Returns the first offset.
    fn start(&self) -> Offset;

    /// Returns the offset after the last record, whether it is committed or not.
    fn end(&self) -> Offset;

    /// Returns the producers with an open transaction, or `None` if the log is closed.
    fn open_transactions(&self) -> Option<Vec<ProducerId>>;

    /// Reads batches, beginning with the one that contains `from`. The last one may be incomplete. Returns no bytes at `upto`.
    /// Another thread waits for the disk if necessary.
    fn read(&self, from: Offset, upto: Offset) -> BoxFuture<'static, Result<Bytes, ReadError>>;
}

//! The interface to the records of a partition that are in the bucket. The crate `backup` implements it.

use crate::ReadRequest;
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_metadata::Archive;
use millrace_model::{BoxError, LeaderEpoch, Offset, Timestamp, TopicPartition};
use millrace_storage::{AbortedTransaction, FileSlice, LogState, ReadError};
use std::fmt;

/// The archive of a partition, as one of its replicas knows it.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaArchive {
    /// The partition.
    pub at: TopicPartition,
    /// Its archive.
    pub archive: Archive,
    /// The replica has the records from this offset on, so they need not be downloaded.
    pub local_start: Offset,
}

/// What the bucket has from an offset on, for the repair of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BucketCopy {
    /// Whole batches with valid checksums, at least one. The first has the offset, unless compaction has removed that
    /// record. All of them were committed.
    Batches(Bytes),
    /// The bucket has no intact copy of that record, but may have one of the records from this later offset on.
    NextAt(Offset),
    /// The bucket has no intact copy of that record or of a later one.
    Nothing,
}

/// Reads and trims the archives of partitions.
///
/// A missing or damaged object causes [`ReadError::Remote`], and an outage of the store [`ReadError::RemoteUnavailable`].
pub trait History: Send + Sync + fmt::Debug {
    /// Returns the state of the log at the end of an archive. It is empty if the archive has no parts.
    fn state(&self, at: TopicPartition, archive: Archive) -> BoxFuture<'_, Result<LogState, ReadError>>;

    /// Returns true if this node has found the bucket of a partition emptied. Its replica then keeps the records that it has.
    fn is_lost(&self, _at: TopicPartition) -> bool {
        false
    }

    /// Returns the first offset from `from` on whose part is known or suspected to be damaged. A replica keeps its records from
    /// there on.
    fn first_damaged(&self, _at: TopicPartition, _from: Offset) -> Option<Offset> {
        None
    }

    /// Deletes the records before `start`, as the leader of this epoch. Returns when the metadata has the new start.
    fn trim(&self, at: TopicPartition, epoch: LeaderEpoch, start: Offset) -> BoxFuture<'_, Result<(), BoxError>>;

    /// Reads batches from an offset of the archive on, and ignores [`ReadRequest::skips_emptied`].
    ///
    /// The future is ready at its first poll if the batches are in memory. A download continues if the future is dropped.
    fn read(
        &self,
        archive: ReplicaArchive,
        request: ReadRequest,
    ) -> BoxFuture<'_, Result<(FileSlice, Vec<AbortedTransaction>), ReadError>>;

    /// Returns a few MiB of the partition's records from an offset on, whether the topic is tiered or not. They come from
    /// the archive, or else from the packs of the newest restore point. Fails only during an outage of the store.
    fn copy(&self, _at: TopicPartition, _from: Offset) -> BoxFuture<'_, Result<BucketCopy, ReadError>> {
        Box::pin(std::future::ready(Ok(BucketCopy::Nothing)))
    }

    /// Finds the first chunk of batches that ends after `from`, begins before the local start, and has a record with this
    /// timestamp or a later one. Returns its first offset from `from` on, and its largest timestamp. Downloads no records.
    fn seek(
        &self,
        archive: ReplicaArchive,
        from: Offset,
        time: Timestamp,
    ) -> BoxFuture<'_, Result<Option<(Offset, Timestamp)>, ReadError>>;
}

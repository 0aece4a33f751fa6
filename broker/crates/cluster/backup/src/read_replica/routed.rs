//! Sends each read of history to the bucket that has its partition.

use super::SourceBucket;
use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_cluster::ClusterHandle;
use millrace_metadata::Archive;
use millrace_model::{BoxError, LeaderEpoch, Offset, Timestamp, TopicPartition};
use millrace_partition::{BucketCopy, History, ReadRequest, ReplicaArchive};
use millrace_storage::{AbortedTransaction, FileSlice, LogState, ReadError};
use std::sync::Arc;

/// The [`History`] of a node that has read replicas.
#[derive(Debug)]
pub struct RoutedHistory {
    /// The metadata.
    pub cluster: ClusterHandle,
    /// The history in the cluster's own bucket.
    pub own: Option<Arc<dyn History>>,
    /// The other buckets.
    pub sources: Vec<SourceBucket>,
}

impl RoutedHistory {
    fn of(&self, at: TopicPartition) -> Result<&dyn History, ReadError> {
        let image = self.cluster.image();
        let missing =
            || ReadError::RemoteUnavailable("the records are in a bucket that the node file lacks".to_owned());
        let Some(original) = image.topic_by_id(at.topic).and_then(|topic| topic.replica_of()) else {
            return self.own.as_deref().ok_or_else(missing);
        };
        let source = self.sources.iter().find(|it| it.bucket.url() == original.cluster).ok_or_else(missing)?;
        Ok(&*source.history)
    }
}

impl History for RoutedHistory {
    fn state(&self, at: TopicPartition, archive: Archive) -> BoxFuture<'_, Result<LogState, ReadError>> {
        async move { self.of(at)?.state(at, archive).await }.boxed()
    }

    fn is_lost(&self, at: TopicPartition) -> bool {
        self.of(at).is_ok_and(|history| history.is_lost(at))
    }

    fn first_damaged(&self, at: TopicPartition, from: Offset) -> Option<Offset> {
        self.of(at).ok()?.first_damaged(at, from)
    }

    fn copy(&self, at: TopicPartition, from: Offset) -> BoxFuture<'_, Result<BucketCopy, ReadError>> {
        match self.of(at) {
            Ok(history) => history.copy(at, from),
            // Waiting would not help.
            Err(_) => std::future::ready(Ok(BucketCopy::Nothing)).boxed(),
        }
    }

    fn trim(&self, at: TopicPartition, epoch: LeaderEpoch, start: Offset) -> BoxFuture<'_, Result<(), BoxError>> {
        async move { self.of(at)?.trim(at, epoch, start).await }.boxed()
    }

    fn read(
        &self,
        archive: ReplicaArchive,
        request: ReadRequest,
    ) -> BoxFuture<'_, Result<(FileSlice, Vec<AbortedTransaction>), ReadError>> {
        async move { self.of(archive.at)?.read(archive, request).await }.boxed()
    }

    fn seek(
        &self,
        archive: ReplicaArchive,
        from: Offset,
        time: Timestamp,
    ) -> BoxFuture<'_, Result<Option<(Offset, Timestamp)>, ReadError>> {
        async move { self.of(archive.at)?.seek(archive, from, time).await }.boxed()
    }
}

//! Gives the partitions their records in the bucket, and lists the objects that readers cannot read.

mod copy;

use crate::{Damage, DamagedRecords, Status};
use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_bucket::{ArchiveError, ArchiveReader, ArchiveRef, Bucket, BucketError, Manifest, WantedBatches, keys};
use millrace_cluster::ClusterHandle;
use millrace_metadata::{Archive, ArchiveChange, ArchiveStep, BucketChange, Command, Response};
use millrace_model::{
    BoxError, LeaderEpoch, Offload, Offset, ProblemSubject, Timestamp, TopicPartition, lock, message,
};
use millrace_partition::{BucketCopy, History, ReadRequest, ReplicaArchive};
use millrace_problems::{Code, Probe, Slot};
use millrace_storage::io::Disk;
use millrace_storage::{AbortedTransaction, FileSlice, LogState, ReadError};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long a damaged object is listed after the last attempt to read it.
const LISTED: Duration = Duration::from_secs(3600);

/// The [`History`] of a node that has a bucket.
#[derive(Debug)]
pub struct BucketHistory {
    bucket: Bucket,
    cluster: ClusterHandle,
    reader: Arc<ArchiveReader>,
    /// For each partition, the offsets whose read has failed last, and their problem.
    damaged: Mutex<BTreeMap<TopicPartition, (Range<Offset>, Slot)>>,
    has_missed_object: AtomicBool,
    status: Arc<Status>,
}

impl BucketHistory {
    /// Creates it with a cache of `cache_bytes` in `cache_dir`, whose content it deletes. The caller must be in a runtime.
    pub fn new(
        bucket: Bucket,
        cluster: ClusterHandle,
        disk: Arc<dyn Disk>,
        offload: Arc<dyn Offload>,
        cache_dir: PathBuf,
        cache_bytes: u64,
    ) -> Arc<Self> {
        let reader = ArchiveReader::new(bucket.clone(), disk, offload, cache_dir, cache_bytes);
        let (damaged, has_missed_object) = (Mutex::default(), AtomicBool::new(false));
        let status = Arc::default();
        let history = Arc::new(Self { bucket, cluster, reader, damaged, has_missed_object, status });
        history.cluster.problems().add_probe(&(Arc::clone(&history) as Arc<dyn Probe>));
        history
    }

    /// Returns the status in which it notes damaged objects. The tasks that write to the bucket must share it.
    pub fn status(&self) -> Arc<Status> {
        Arc::clone(&self.status)
    }

    /// Returns the size of the records in the cache.
    pub fn cached_bytes(&self) -> u64 {
        self.reader.cached_bytes()
    }

    /// Returns true if a reader has missed an object since the last call. The whole bucket may be gone then.
    pub fn take_missed_object(&self) -> bool {
        self.has_missed_object.swap(false, Ordering::Relaxed)
    }

    /// Returns the error for a reader at an offset, and lists the problem unless the whole store has one.
    fn failed(&self, at: TopicPartition, from: Offset, ArchiveError { source, end }: ArchiveError) -> ReadError {
        let image = self.cluster.image();
        let archive = image.archive(at);
        let topic = image.topic_by_id(at.topic).filter(|_| archive.has_history && archive.start < end);
        // A replica learns a little later than the image that records were deleted.
        let Some(topic) = topic.filter(|_| !source.is_outage()) else {
            return ReadError::RemoteUnavailable(source.to_string());
        };
        let (name, partition) = (&topic.name, at.partition);
        let offsets = message!("the offsets {from} to {}", end.plus(-1));
        // The reader of a view need not know the name of its source.
        let for_reader = format!("{offsets} of partition {partition} are unreadable: {source}");
        if self.bucket.is_lost() {
            return ReadError::Remote(format!(
                "{for_reader}; the whole bucket is missing, and `millrace status` has the next step"
            ));
        }
        self.has_missed_object.fetch_or(source.is_missing(), Ordering::Relaxed);
        self.suspect(&source, DamagedRecords { at, start: from, end });
        let cause = message!("{offsets} of {name}-{partition} cannot be read: {source}");
        let next_step = message!(
            "restore the object from an earlier version or from a copy of the bucket; if it is lost, move the readers to \
             offset {end}, or delete the records before that offset"
        );
        let mut damaged = lock(&self.damaged);
        let (offsets, slot) = damaged.entry(at).or_insert_with(|| {
            tracing::error!(topic = %name, %partition, offset = %from, error = %source, "history cannot be read");
            (from..end, self.cluster.problems().slot(Code::HistoryDamaged, ProblemSubject::topic(name)))
        });
        *offsets = from..end;
        slot.report_for(LISTED, cause, next_step);
        ReadError::Remote(format!(
            "{for_reader}; restore the object, or continue at offset {end} without these records"
        ))
    }

    /// Lets the controller check a part, and the leader write it again.
    fn suspect(&self, error: &BucketError, records: DamagedRecords) {
        let is_own = self.original(records.at).is_none();
        if let Some(damage) = Damage::of_read(&self.bucket, error, records).filter(|_| is_own) {
            self.status.suspect(damage);
        }
    }

    /// Ends the problem of a partition if it began in a chunk that has been read.
    fn succeeded(&self, at: TopicPartition, chunk: &Range<Offset>) {
        let mut damaged = lock(&self.damaged);
        if damaged.get(&at).is_some_and(|(offsets, _)| chunk.contains(&offsets.start)) {
            damaged.remove(&at);
        }
    }

    /// Returns the partition under which the bucket has the parts of a read replica.
    fn original(&self, at: TopicPartition) -> Option<TopicPartition> {
        let image = self.cluster.image();
        Some(TopicPartition { topic: image.topic_by_id(at.topic)?.replica_of()?.id, ..at })
    }

    /// Returns the parts as the bucket names them. Compaction can replace those of a read replica's original.
    async fn locate(&self, parts: ArchiveRef, from: Offset) -> Result<ArchiveRef, ReadError> {
        let Some(at) = self.original(parts.at) else {
            let readable = self.status.readable_parts(parts).filter(|older| from < older.end);
            return Ok(readable.map_or(parts, |older| ArchiveRef { end: older.end.min(parts.end), ..older }));
        };
        let stored = ArchiveRef { at, ..parts };
        self.reader.refresh(stored).await.map_err(|error| self.failed(parts.at, from, error))?;
        Ok(stored)
    }

    async fn load_state(&self, at: TopicPartition, archive: Archive) -> Result<LogState, BucketError> {
        let at = self.original(at).unwrap_or(at);
        let manifest = Manifest::load(&self.bucket, at, archive.manifest).await?;
        let Some(part) = manifest.parts.last() else { return Ok(LogState::default()) };
        let state = part.load_state(&self.bucket, at).await?;
        LogState::decode(&state).map_err(|reason| self.bucket.damaged(&keys::part(at, part.name), reason))
    }
}

/// Returns `None` for an archive without parts.
fn parts_of(ReplicaArchive { at, archive, local_start }: ReplicaArchive) -> Option<ArchiveRef> {
    Some(ArchiveRef { at, manifest: archive.manifest?, end: archive.end.min(local_start) })
}

impl History for BucketHistory {
    fn state(&self, at: TopicPartition, archive: Archive) -> BoxFuture<'_, Result<LogState, ReadError>> {
        let failed = move |source| self.failed(at, archive.end.plus(-1), ArchiveError { source, end: archive.end });
        async move { self.load_state(at, archive).await.map_err(failed) }.boxed()
    }

    fn is_lost(&self, _at: TopicPartition) -> bool {
        self.bucket.is_lost()
    }

    fn first_damaged(&self, at: TopicPartition, from: Offset) -> Option<Offset> {
        let damaged = self.status.damage_of(at).into_iter().filter_map(|damage| damage.records);
        damaged.filter(|records| records.end > from).map(|records| records.start.max(from)).min()
    }

    fn copy(&self, at: TopicPartition, from: Offset) -> BoxFuture<'_, Result<BucketCopy, ReadError>> {
        async move { self.find_copy(at, from).await.map_err(|error| ReadError::RemoteUnavailable(error.to_string())) }
            .boxed()
    }

    fn trim(&self, at: TopicPartition, epoch: LeaderEpoch, start: Offset) -> BoxFuture<'_, Result<(), BoxError>> {
        let change = ArchiveChange { at, leader_epoch: epoch, step: ArchiveStep::Trim { start, left: None } };
        async move {
            match self.cluster.propose(Command::Bucket(BucketChange::Archives(vec![change]))).await? {
                Response::Archived(results) => Ok(results.into_iter().try_for_each(|result| result.map(drop))?),
                response => Err(BoxError::from(format!("the metadata has answered with {response:?}"))),
            }
        }
        .boxed()
    }

    fn read(
        &self,
        archive: ReplicaArchive,
        request: ReadRequest,
    ) -> BoxFuture<'_, Result<(FileSlice, Vec<AbortedTransaction>), ReadError>> {
        let ReadRequest { from, upto, max_bytes, at_least_one_batch, lists_aborted, .. } = request;
        async move {
            let Archive { start, end, .. } = archive.archive;
            let parts = parts_of(archive).ok_or(ReadError::OutOfRange { offset: from, start, end })?;
            let parts = self.locate(parts, from).await?;
            let read = self.reader.read(parts, WantedBatches { from, upto, max_bytes, at_least_one_batch }).await;
            let batches = read.map_err(|error| self.failed(archive.at, from, error))?;
            self.succeeded(archive.at, &batches.chunk);
            Ok((batches.slice, if lists_aborted { batches.aborted } else { Vec::new() }))
        }
        .boxed()
    }

    fn seek(
        &self,
        archive: ReplicaArchive,
        from: Offset,
        time: Timestamp,
    ) -> BoxFuture<'_, Result<Option<(Offset, Timestamp)>, ReadError>> {
        async move {
            let Some(all) = parts_of(archive) else { return Ok(None) };
            let parts = self.locate(all, from).await?;
            let mut found = self.reader.seek(parts, from, time).await;
            // The time can be among the records that only a lost manifest lists.
            if parts.end < all.end && matches!(found, Ok(None)) {
                found = self.reader.seek(all, parts.end, time).await;
            }
            found.map_err(|error| self.failed(archive.at, from, error))
        }
        .boxed()
    }
}

impl Probe for BucketHistory {
    /// Ends the problems of records that were deleted.
    fn check(&self) {
        let image = self.cluster.image();
        lock(&self.damaged).retain(|at, (offsets, _)| {
            let archive = image.archive(*at);
            archive.has_history && archive.start < offsets.end
        });
    }
}

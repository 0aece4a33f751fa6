//! DeleteRecords: advances the log start offset at the request of a client.
//!
//! Invariant: the new log start offset is on the disk before it takes effect. So a restart does not undo a deletion,
//! and a deletion that could not be stored has not taken effect. Retention removes the segments before it later.
//!
//! Followers delete in the same way when they see the leader's log start offset, and report theirs with the next fetch. The client is answered
//! after that, so the records do not return with another leader.
//!
//! With history, the metadata has the log start offset, so the leader first trims the archive. It also does that before the
//! history of a tiered topic has begun, because a command with the old start may be under way. An archive that is only
//! a backup is trimmed afterwards: by the handler of DeleteRecords before it answers, and else by the archiver.
//!
//! Each partition deletes on its own, and waits only for its log and for the checkpoint of its data directory. The
//! deletions in one directory share the writes of that checkpoint.

pub(super) mod checkpoint;

use super::error::AppendError;
use super::handle::PartitionHandle;
use super::partitions::Partitions;
use super::waiters::Waiter;
use super::writer::Writer;
use checkpoint::CheckpointWrite;
use futures::future::BoxFuture;
use millrace_model::{LeaderEpoch, Offset, join_all};
use millrace_storage::StorageError;
use millrace_storage::data_dir::{Checkpoint, DirIndex};
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;
use thiserror::Error;
use tokio::sync::OwnedMutexGuard;

/// The longest time for which a deletion waits for the trim of the archive.
const TRIM_TIMEOUT: Duration = Duration::from_secs(15);

/// The reason why records were not deleted.
#[derive(Debug, Error)]
pub enum DeleteRecordsError {
    /// The `cleanup.policy` is only `compact`.
    #[error("records of {partition} cannot be deleted: its cleanup.policy is compact")]
    Policy {
        /// The partition.
        partition: String,
    },
    /// The topic is a read replica.
    #[error("records of {partition} cannot be deleted: it is a read replica; delete them in the original")]
    ReadReplica {
        /// The partition.
        partition: String,
    },
    /// The offset is above the high watermark. Only committed records can be deleted.
    #[error("offset {offset} is not between 0 and the high watermark {high_watermark}")]
    OutOfRange {
        /// The requested offset.
        offset: i64,
        /// The high watermark.
        high_watermark: Offset,
    },
    /// The metadata did not take the new start of the archive in time. It may still do so.
    #[error("the new log start offset of {partition} was not stored in the metadata: {reason}")]
    Untrimmed {
        /// The partition.
        partition: String,
        /// The cause.
        reason: String,
    },
    /// This node does not lead the partition, or the log has failed.
    #[error(transparent)]
    Log(#[from] AppendError),
}

impl PartitionHandle {
    /// Returns when all in-sync replicas have deleted the records before an offset.
    ///
    /// # Errors
    /// Fails with [`AppendError::NotLeader`] if the leadership ends first.
    pub fn deleted_everywhere(&self, start: Offset) -> BoxFuture<'_, Result<(), AppendError>> {
        Box::pin(async move {
            let waiter = Waiter::new();
            let _waiting = self.wait(&waiter);
            while self.assignment().is_leader() {
                let low = self.inner().leadership.with(|leadership, _| leadership.low_watermark(start));
                if low == Some(start) || self.assignment().others.is_empty() {
                    return Ok(());
                }
                waiter.woken().await;
            }
            Err(AppendError::NotLeader)
        })
    }

    /// Returns the log start offset after the deletion that is under way. If the topic is tiered, all later deletions trim the
    /// archive, so the history can begin there.
    pub fn settled_start(&self) -> BoxFuture<'_, Offset> {
        Box::pin(async move {
            let _turn = self.inner().deletion_turn.lock().await;
            self.log_start()
        })
    }

    /// Deletes the records before an offset from the archive, if readers get records from there or soon will. Returns when this
    /// replica knows that. The caller holds the turn of deletions.
    async fn trim_archive(&self, epoch: LeaderEpoch, start: Offset) -> Result<(), DeleteRecordsError> {
        let partition = self.inner();
        let is_needed = partition.archive.has_history() || partition.rules().is_tiered;
        if !is_needed || start <= self.archive().start {
            return Ok(());
        }
        let waiter = Waiter::new();
        let _waiting = self.wait(&waiter);
        let trim = async {
            let history = partition.options.history.as_ref().ok_or("this node has no bucket")?;
            history.trim(self.id(), epoch, start).await.map_err(|error| error.to_string())?;
            while self.archive().start < start {
                waiter.woken().await;
            }
            Ok::<(), String>(())
        };
        let trimmed = tokio::time::timeout(TRIM_TIMEOUT, trim).await;
        match trimmed.unwrap_or_else(|_| Err("the controller did not answer in time".to_owned())) {
            Ok(()) => Ok(()),
            Err(_) if !partition.assignment().leads_at(epoch) => Err(AppendError::NotLeader.into()),
            Err(reason) => Err(DeleteRecordsError::Untrimmed { partition: partition.name.clone(), reason }),
        }
    }

    /// Returns the new log start offset for a request. −1 means the high watermark.
    fn check_deletion(&self, offset: i64) -> Result<Offset, DeleteRecordsError> {
        if self.is_read_replica() {
            return Err(DeleteRecordsError::ReadReplica { partition: self.inner().name.clone() });
        }
        let settings = self.settings();
        if settings.compact && !settings.delete {
            return Err(DeleteRecordsError::Policy { partition: self.inner().name.clone() });
        }
        let high_watermark = self.high_watermark();
        let before = if offset == -1 { high_watermark } else { Offset::new(offset) };
        if before < Offset::ZERO || before > high_watermark {
            return Err(DeleteRecordsError::OutOfRange { offset, high_watermark });
        }
        Ok(before)
    }
}

/// A deletion that each new checkpoint contains. A partition has one at a time.
struct PlannedDeletion {
    partition: PartitionHandle,
    start: Offset,
    _turn: OwnedMutexGuard<()>,
}

impl PlannedDeletion {
    fn new(partition: PartitionHandle, start: Offset, turn: OwnedMutexGuard<()>) -> Self {
        partition.inner().planned_start.store(start.get(), Ordering::Release);
        Self { partition, start, _turn: turn }
    }

    /// Deletes the records, without using the disk. Returns the new log start offset.
    fn carry_out(&self, mut writer: MutexGuard<'_, Writer>) -> Result<Offset, AppendError> {
        let inner = self.partition.inner();
        let log = writer.log()?;
        log.advance_start(self.start)?;
        inner.deleted(log);
        drop(writer);
        inner.mark_active();
        inner.wake();
        Ok(inner.log_start())
    }
}

impl Drop for PlannedDeletion {
    fn drop(&mut self) {
        self.partition.inner().planned_start.store(0, Ordering::Release);
    }
}

impl Partitions {
    /// Deletes the records of partitions before an offset; −1 means the high watermark. Returns the new log start
    /// offset of each partition, or the reason why its records were not deleted.
    pub fn delete_records(
        &self,
        wanted: Vec<(PartitionHandle, i64)>,
    ) -> BoxFuture<'_, Vec<Result<Offset, DeleteRecordsError>>> {
        Box::pin(async move {
            join_all(wanted.into_iter().map(|(partition, offset)| self.delete_before(partition, offset))).await
        })
    }

    async fn delete_before(&self, partition: PartitionHandle, offset: i64) -> Result<Offset, DeleteRecordsError> {
        let epoch = partition.leader_epoch();
        let start = partition.check_deletion(offset)?;
        let turn = Arc::clone(&partition.inner().deletion_turn).lock_owned().await;
        partition.trim_archive(epoch, start).await?;
        Ok(self.advance_start(PlannedDeletion::new(partition, start, turn)).await?)
    }

    /// Deletes the records of a follower before the log start offset of its leader. Returns false if that fails.
    pub fn follow_deletion<'a>(&'a self, replica: &'a PartitionHandle, start: Offset) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let start = replica.inner().deletable().min(start);
            let turn = Arc::clone(&replica.inner().deletion_turn).lock_owned().await;
            self.advance_start(PlannedDeletion::new(replica.clone(), start, turn)).await.is_ok()
        })
    }

    async fn advance_start(&self, planned: PlannedDeletion) -> Result<Offset, AppendError> {
        let partition = planned.partition.clone();
        self.keep_planned_starts(partition.location().dir).await?;
        if let Some(writer) = partition.inner().try_lock() {
            return planned.carry_out(writer);
        }
        // The task of the caller must not block, because it may run the deletions of other partitions.
        let job = move || planned.carry_out(planned.partition.inner().lock());
        partition.inner().lanes().changes.call(job).await.ok_or(AppendError::NotLeader)?
    }

    /// Returns when a write of the checkpoint that began after this call has ended.
    async fn keep_planned_starts(&self, dir: DirIndex) -> Result<(), StorageError> {
        let checkpoint = &self.local().lanes.of(dir).start_checkpoint;
        let number = checkpoint.requested.fetch_add(1, Ordering::AcqRel) + 1;
        // This lets the other partitions of a request join the same write.
        tokio::task::yield_now().await;
        let mut last = checkpoint.last.lock().await;
        if last.covered < number {
            let covered = checkpoint.requested.load(Ordering::Acquire);
            let written = self.keep(dir, &[Checkpoint::LogStart]).await;
            if let Err(error) = &written {
                tracing::error!(%error, "no records are deleted, because the new starts of the logs cannot be stored");
            }
            *last = CheckpointWrite { covered, has_failed: written.is_err() };
        }
        if last.has_failed { Err(self.failed(dir)) } else { Ok(()) }
    }
}

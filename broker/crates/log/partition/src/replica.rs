//! Replication of a partition: what its leader needs from the followers, and how a follower copies the leader's log.
//!
//! ```text
//! leader:    append ──▶ a follower fetches from a later offset ──▶ high watermark advances ──▶ committed() completes
//! follower:  next_fetch() ──▶ the leader's response ──▶ append_replicated(), or truncate() if the logs differ
//! ```

use super::error::AppendError;
use super::handle::{PartitionHandle, Waiting};
use super::options::Phase;
use super::partitions::Partitions;
use super::waiters::{Changes, Waiter};
use super::writer::must_flush;
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_metadata::{AlterPartition, BrokerEpoch, FollowerFetch, Image, Role};
use millrace_model::{Batch, LeaderEpoch, NodeId, Offset, lock};
use millrace_storage::data_dir::Checkpoint;
use millrace_storage::{Log, StorageError};
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;

/// A follower that has all records of a partition. Until this is dropped, the fetches of its session count for the
/// partition, although they do not read it.
#[derive(Debug)]
pub struct IdleFollower {
    waiting: Waiting,
    changes: Arc<Changes>,
}

impl Drop for IdleFollower {
    fn drop(&mut self) {
        // This happens before the waiter is removed, so `in_sync_change` finds the time in one of the two places.
        if let Some(caught_up) = self.changes.caught_up() {
            self.waiting.partition.inner().leadership.was_caught_up(caught_up);
        }
    }
}

/// The state of the leader's log in a response to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderState {
    /// The leader epoch of the request.
    pub leader_epoch: LeaderEpoch,
    /// The high watermark.
    pub high_watermark: Offset,
}

/// The parameters of a follower's next fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextFetch {
    /// The leader.
    pub leader: NodeId,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The end of the follower's log.
    pub offset: Offset,
    /// The newest leader epoch in the follower's log.
    pub last_epoch: LeaderEpoch,
    /// The follower's local start. It shows the leader which records DeleteRecords has deleted there.
    pub log_start: Offset,
}

/// The reason why records of the leader were not appended.
#[derive(Debug, Error)]
pub enum ReplicaError {
    /// This node does not follow this leadership any more. The records must be dropped.
    #[error("this node does not follow the leader at epoch {epoch} any more")]
    NotFollower {
        /// The leader epoch of the request.
        epoch: LeaderEpoch,
    },
    /// The leader sent something that is not a continuation of the log.
    #[error("the leader sent an invalid batch: {reason}")]
    Invalid {
        /// The reason.
        reason: String,
    },
    /// The disk failed.
    #[error(transparent)]
    Storage(StorageError),
}

impl From<StorageError> for ReplicaError {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::NotNext { .. } | StorageError::Batch(_) => Self::Invalid { reason: error.to_string() },
            error => Self::Storage(error),
        }
    }
}

/// For the leader.
impl PartitionHandle {
    /// Returns true if enough replicas are in sync for a batch with `acks=all`.
    pub fn has_enough_in_sync(&self) -> bool {
        let assignment = self.inner().assignment();
        assignment.isr.len() >= assignment.min_insync(self.settings().min_insync_replicas)
    }

    /// Returns when everything before `upto` is committed, that is, on all in-sync replicas.
    ///
    /// # Errors
    /// Fails with [`AppendError::NotLeader`] if the leadership with this epoch has ended. The records may be committed or not.
    pub async fn committed(&self, upto: Offset, epoch: LeaderEpoch) -> Result<(), AppendError> {
        if self.is_committed(upto, epoch) {
            return Ok(());
        }
        let reached = self.inner().commits.wait(upto);
        if self.is_committed(upto, epoch) {
            return Ok(());
        }
        if !self.inner().assignment().leads_at(epoch) {
            return Err(AppendError::NotLeader);
        }
        self.inner().options.timed(Phase::Replication, reached).await.map_err(|_| AppendError::NotLeader)
    }

    /// Returns true if everything before `upto` is committed, and this node still leads the partition at this epoch.
    pub fn is_committed(&self, upto: Offset, epoch: LeaderEpoch) -> bool {
        // The high watermark is read first: after another leader, other records can be at these offsets.
        self.high_watermark() >= upto && self.inner().assignment().leads_at(epoch)
    }

    /// Returns true if the high watermark may be smaller than that of the former leader, which clients have seen (KIP-207).
    pub fn is_behind_former_leader(&self) -> bool {
        // With full disks this can last, and would keep consumers from reading.
        self.high_watermark() < self.inner().leadership.start() && !self.inner().is_on_full_disk()
            || self.is_catching_up()
    }

    /// Like [`Self::is_behind_former_leader`], but only during the first second of a leadership, in which the followers usually report.
    pub fn awaits_first_commit(&self) -> bool {
        self.is_behind_former_leader()
            && self.inner().leadership.with(|leadership, now| leadership.age(now) < Duration::from_secs(1))
                == Some(true)
    }

    /// Returns the largest leader epoch in the leader's log that is not larger than `epoch`, and its end offset. Returns (−1, −1) if that is
    /// unknown (KIP-101, KIP-320).
    pub fn epoch_end(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.reader().epoch_end_despite_damage(epoch, self.leader_epoch())
    }

    /// Like [`Self::epoch_end`], but only for epochs that have records in the log. A follower can ask this, too.
    pub fn stored_epoch_end(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.reader().epoch_end(epoch, LeaderEpoch::NONE)
    }

    /// Returns the newest leader epoch in the log, or −1 if there is none.
    pub fn latest_stored_epoch(&self) -> LeaderEpoch {
        self.reader().latest_epoch()
    }

    /// Records that a follower fetches, so that it has everything before the offset of its request.
    pub fn follower_fetched(&self, fetch: FollowerFetch) {
        if self.is_catching_up() {
            return;
        }
        let partition = self.inner();
        let (end, committed) = (partition.log_end(), self.high_watermark());
        let progress = partition.leadership.with(|leadership, now| leadership.fetched(fetch, end, committed, now));
        let progress = progress.unwrap_or_default();
        if progress.moved {
            partition.mark_active();
            partition.advance(&partition.tail());
        }
        if progress.has_deleted {
            partition.waiters.wake();
        }
        if progress.can_join || progress.is_joining {
            partition.options.join_requests.add(partition.id);
        }
    }

    /// Registers a follower's waiter, which the next append wakes. See [`Self::wait`].
    pub fn wait_as_follower(&self, waiter: &Arc<Waiter>) -> Waiting {
        let number = self.inner().replica_waiters.add(waiter);
        Waiting { partition: self.clone(), number, is_replica: true }
    }

    /// Registers a follower that has all records. The next change of the partition is reported to `changes`. The caller
    /// must check the partition once more after this.
    pub fn wait_as_idle_follower(&self, changes: &Arc<Changes>) -> IdleFollower {
        IdleFollower { waiting: self.wait_as_follower(&changes.waiter(self.id())), changes: Arc::clone(changes) }
    }

    /// Returns the change of the in-sync set that the controller should make, if there is one. `lag` is `replica.lag.time.max.ms`. Followers
    /// whose brokers are fenced or have restarted according to `image` do not join. The high watermark stops waiting for followers that no longer
    /// fetch.
    ///
    /// No other change is returned until the assignment changes, or [`Self::in_sync_refused`] or [`Self::in_sync_unanswered`] is called.
    pub fn in_sync_change(&self, lag: Duration, image: &Image) -> Option<AlterPartition> {
        let partition = self.inner();
        // Its followers cannot fetch, and may have more than it has.
        if partition.is_catching_up() {
            return None;
        }
        for caught_up in partition.replica_waiters.idle_followers() {
            partition.leadership.was_caught_up(caught_up);
        }
        // A follower that joins must have all committed records, so the high watermark must not advance meanwhile.
        let tail = partition.tail();
        partition.advance(&tail);
        let (assignment, end, committed) = (partition.assignment(), partition.log_end(), self.high_watermark());
        let is_running = |process: BrokerEpoch| {
            image.broker(process.id).is_some_and(|broker| broker.broker_epoch() == process)
                && image.partition(partition.id).is_some_and(|(_, known)| image.is_online(known, process.id))
        };
        let isr = partition.leadership.with(|leadership, now| leadership.propose(end, committed, lag, now, is_running));
        Some(AlterPartition {
            at: partition.id,
            leader_epoch: assignment.leader_epoch,
            partition_epoch: assignment.partition_epoch,
            isr: isr??,
        })
    }

    /// Lets the high watermark wait longer by this time for a follower that is about to join the in-sync set.
    pub fn allow_for_network(&self, time: Duration) {
        self.inner().leadership.with(|leadership, _| leadership.allow_for_network(time));
    }

    /// Returns true if the high watermark waits for a replica that is not in sync. Then [`Self::in_sync_change`] must be called again soon.
    pub fn waits_for_others(&self) -> bool {
        let partition = self.inner();
        let waits = partition.leadership.with(|leadership, now| leadership.waits_for_others(now));
        // The wait may have ended a moment ago, by time or by a refusal, and no append or fetch may follow.
        partition.advance(&partition.tail());
        waits.unwrap_or(false)
    }

    /// Records that the controller refused the last change.
    pub fn in_sync_refused(&self) {
        self.inner().leadership.with(|leadership, _| leadership.refused());
    }

    /// Records that it is not known whether the controller makes the last change.
    pub fn in_sync_unanswered(&self) {
        self.inner().leadership.with(|leadership, _| leadership.unanswered());
    }
}

/// For a follower.
impl PartitionHandle {
    /// Returns the parameters of the next fetch. Returns `None` if this node does not follow a leader, or if the log
    /// has failed.
    pub fn next_fetch(&self) -> Option<NextFetch> {
        let partition = self.inner();
        let assignment = partition.assignment();
        let Role::Follower { leader } = assignment.role else { return None };
        if self.reader().is_failed() {
            return None;
        }
        Some(NextFetch {
            leader,
            leader_epoch: assignment.leader_epoch,
            offset: partition.log_end(),
            last_epoch: self.reader().latest_epoch(),
            log_start: partition.local_start(),
        })
    }

    /// Returns true if [`Self::flush_before_fetch`] has records to sync.
    pub fn must_flush_before_fetch(&self) -> bool {
        let (partition, end) = (self.inner(), self.inner().log_end());
        partition.flushed() < end && !self.is_failed() && must_flush(partition, &partition.settings(), end)
    }

    /// Returns when the log is flushed as far as `flush.messages` or a move requires it. The next fetch tells the leader that this replica
    /// has the records.
    ///
    /// # Errors
    /// Fails if the disk fails or is full.
    pub async fn flush_before_fetch(&self) -> Result<(), AppendError> {
        match self.must_flush_before_fetch() {
            true => self.flush().await,
            false => Ok(()),
        }
    }

    /// Appends the complete batches in `records`, which the leader sent, and takes over its high watermark.
    ///
    /// # Errors
    /// Fails if this node does not follow that leadership any more, if a batch is damaged or does not continue the log, or if the disk
    /// fails. The batches before it are appended.
    pub fn append_replicated(&self, records: Bytes, leader: LeaderState) -> Result<(), ReplicaError> {
        let (batches, damage) = complete_batches(records);
        let newest = batches.last().map_or(LeaderEpoch::NONE, |batch| batch.header().leader_epoch);
        if newest > leader.leader_epoch {
            let reason = format!("its epoch {newest} is newer than that of the leader, {}", leader.leader_epoch);
            return Err(ReplicaError::Invalid { reason });
        }
        // The checksum does not cover the base offset. The cleaner leaves gaps only between committed records, but a
        // mirror leaves them as it appends, and its last batches may be replicated after the promotion.
        let ends = std::iter::once(self.inner().log_end()).chain(batches.iter().map(|it| it.header().next_offset()));
        let mut bases = batches.iter().map(|batch| batch.header().base_offset).zip(ends);
        if let Some((base, end)) = bases.find(|(base, end)| *base > leader.high_watermark.max(*end))
            && !self.settings().compact
            && !self.inner().rules().has_mirrored_offsets
        {
            return Err(ReplicaError::Invalid { reason: format!("it begins at offset {base} instead of {end}") });
        }
        self.inner().note_copied(&batches);
        let mut rolled = false;
        let appended = self.as_follower(leader.leader_epoch, |log| {
            rolled = log.append_replicated(&batches)?;
            self.inner().write_back(log);
            Ok(leader.high_watermark)
        });
        if let Err(ReplicaError::Storage(_)) = appended {
            // The log matches that of the leader as far as it goes, and consumers may need it when all disks are full.
            self.as_follower(leader.leader_epoch, |_| Ok(leader.high_watermark))?;
        }
        appended?;
        if rolled {
            self.inner().flush_behind();
        }
        match damage {
            Some(reason) => Err(ReplicaError::Invalid { reason }),
            None => Ok(()),
        }
    }

    /// Truncates the log where it differs from that of the leader. `epoch` and `end` are the diverging epoch of a Fetch response: the
    /// largest epoch of the leader's log that is not larger than the newest one here, and its end offset. `partitions` writes the recovery
    /// point.
    ///
    /// # Errors
    /// Fails if this node does not follow that leadership any more, or if the disk fails.
    pub fn truncate<'a>(
        &'a self,
        partitions: &'a Partitions,
        leader: LeaderEpoch,
        (epoch, end): (LeaderEpoch, Offset),
    ) -> BoxFuture<'a, Result<(), ReplicaError>> {
        Box::pin(async move {
            let (before, committed) = (self.inner().log_end(), self.high_watermark());
            let holes = self.damage().holes;
            let cut = |log: &mut Log, to| {
                if to < log.start_offset() { log.restart_at(to) } else { log.truncate_without_sync(to) }
            };
            self.shorten(partitions, leader, move |log| log.diverges_at(epoch, end), cut).await?;
            // If the truncation went below the local start, the log needs the state from the archive again.
            *lock(&self.inner().skipped) = None;
            let (after, partition) = (self.inner().log_end(), &self.inner().name);
            // A hole can hide leader epochs, so that the log differs from the leader's only in what it knows.
            let ends_at_hole = holes.iter().any(|hole| (hole.start..=hole.end).contains(&after));
            if after < committed && !ends_at_hole {
                tracing::error!(
                    %partition, from = %before, to = %after, high_watermark = %committed,
                    "committed records were truncated, because the leader does not have them",
                );
            } else {
                tracing::info!(%partition, from = %before, to = %after, "truncated records that the leader does not have");
            }
            Ok(())
        })
    }

    /// Removes all records and continues at `offset`, because the leader does not have the next record any more. `partitions` writes the
    /// recovery point.
    ///
    /// # Errors
    /// Fails if this node does not follow that leadership any more, or if the disk fails.
    pub fn restart_at<'a>(
        &'a self,
        partitions: &'a Partitions,
        leader: LeaderEpoch,
        offset: Offset,
    ) -> BoxFuture<'a, Result<(), ReplicaError>> {
        Box::pin(async move {
            self.shorten(partitions, leader, move |_| offset, Log::restart_at).await?;
            self.inner().gate.forget_postponed();
            Ok(())
        })
    }

    /// Removes records from the end of the log, which `find_end` determines. No flush and no cleaning runs meanwhile.
    pub(super) async fn shorten(
        &self,
        partitions: &Partitions,
        leader: LeaderEpoch,
        find_end: impl FnOnce(&Log) -> Offset,
        change: impl FnOnce(&mut Log, Offset) -> Result<(), StorageError> + Send + 'static,
    ) -> Result<(), ReplicaError> {
        let gone = ReplicaError::NotFollower { epoch: leader };
        // If this node becomes the leader, its first append waits for the sync of the truncation. After this flush that
        // is quick. If the flush fails, so does the truncation, or it takes longer.
        drop(self.flush().await);
        let _permit = self.inner().lanes().truncations.acquire().await;
        let _turn = self.inner().cleaning.interrupt().await;
        let files = self.inner().flusher.files().await;
        let end = self.inner().lock().log().map(|log| find_end(log));
        let Ok(end) = end else { return Err(gone) };
        // The lower recovery point is stored before the truncation. If this task ended in between, the old one would cover records that are
        // appended later and are not synced.
        self.inner().prepare_truncation(end);
        self.inner().cleaning.prepare_truncation(end);
        let dir = self.location().dir;
        partitions.keep(dir, &[Checkpoint::RecoveryPoint]).await?;
        let (partition, partitions) = (self.clone(), partitions.clone());
        let job = move || {
            let _files = files;
            partition.reader().leave_journal().inspect_err(|error| partition.report_if_disk_failed(error))?;
            let (start, mut task) = (partition.local_start(), None);
            partition.as_follower(leader, |log| {
                // These batches were not acknowledged, so their producers send them again. Later ones may still wait in a connection.
                let (gate, now) = (&partition.inner().gate, partition.inner().options.clock.monotonic());
                for (id, epoch, sequence) in log.producers_since(end.max(partition.high_watermark())) {
                    gate.expect_again(id, epoch, sequence, now);
                }
                change(log, end)?;
                task = log.cut_task();
                Ok(Offset::ZERO)
            })?;
            if let Some(task) = task {
                partition.inner().flusher.count_as_flush(partition.inner().flushed());
                task.run().inspect_err(|error| partition.report_if_disk_failed(error))?;
            }
            if end < start {
                // After a restart, the old log start offset would hide the records that are copied next.
                partitions.write_checkpoint(dir, Checkpoint::LogStart)?;
            }
            Ok(())
        };
        self.inner().options.offload.call(job).await.unwrap_or(Err(gone))
    }

    /// Changes the log if this node follows the leadership with this epoch, or has it and follows its archive. `change` returns the
    /// leader's high watermark.
    pub(super) fn as_follower(
        &self,
        epoch: LeaderEpoch,
        change: impl FnOnce(&mut Log) -> Result<Offset, StorageError>,
    ) -> Result<(), ReplicaError> {
        let partition = self.inner();
        let mut writer = partition.lock();
        let is_followed = {
            let assignment = partition.assignment();
            let is_follower = matches!(assignment.role, Role::Follower { .. });
            (is_follower || partition.is_catching_up()) && assignment.leader_epoch == epoch
        };
        let Ok(log) = writer.log() else { return Err(ReplicaError::NotFollower { epoch }) };
        if !is_followed {
            return Err(ReplicaError::NotFollower { epoch });
        }
        let committed = change(log).inspect_err(|error| self.report_if_disk_failed(error));
        partition.archive.trim(log);
        let end = log.end_offset();
        let current = self.high_watermark().min(end).max(log.start_offset());
        let mut tail = partition.update_tail(log);
        // After a failure, the log may have changed in part.
        tail.confirmed = committed.as_ref().map_or(tail.confirmed, |committed| *committed).min(end);
        partition.commit(current.max(partition.readable(tail.confirmed)), &tail);
        partition.compare_with_archive(log);
        // A follower that has all that its leader serves can take over while the bucket of a read replica is down.
        if !partition.assignment().is_leader()
            && committed.as_ref().is_ok_and(|it| *it == end && end > log.start_offset())
        {
            partition.awaits_original.store(false, std::sync::atomic::Ordering::Release);
        }
        committed.map(drop).map_err(ReplicaError::from)
    }

    fn report_if_disk_failed(&self, error: &StorageError) {
        if matches!(error, StorageError::Io { .. }) {
            self.inner().options.counts.incident(super::Incident::DiskFailure);
            self.inner().report_failed_write();
        }
    }
}

/// Splits the batches in a response. The last one may be incomplete. Returns the reason if a batch is damaged.
pub(super) fn complete_batches(mut records: Bytes) -> (Vec<Batch>, Option<String>) {
    let mut batches = Vec::new();
    while !records.is_empty() {
        let batch = match Batch::split_from(&mut records) {
            Ok(batch) => batch,
            Err(millrace_model::BatchError::Short { .. }) => break,
            Err(error) => return (batches, Some(error.to_string())),
        };
        if let Err(error) = batch.check_crc() {
            return (batches, Some(format!("at offset {}: {error}", batch.header().base_offset)));
        }
        batches.push(batch);
    }
    (batches, None)
}

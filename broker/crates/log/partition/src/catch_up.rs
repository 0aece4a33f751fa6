//! How a replica gets the records of its archive that its log lacks, or the state after them.
//!
//! | replica | the archive has history | it is only a backup |
//! |---|---|---|
//! | leader | continues empty at the archive's end | appends the archived batches |
//! | follower | the same, if it lacks more than it has, or if its leader has deleted the next record | copies from its leader |
//!
//! The crate `backup` drives the leader, and the fetcher drives the follower. Until a leader matches its archive,
//! [`Partitions::get`] does not return it, and its appends fail with `NotLeader`.

use super::handle::PartitionHandle;
use super::partitions::Partitions;
use super::replica::{ReplicaError, complete_batches};
use super::waiters::Waiter;
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_metadata::Archive;
use millrace_model::control::Marker;
use millrace_model::{LeaderEpoch, Offset, ProducerId, lock};
use millrace_storage::{Log, LogState};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The longest time for which a follower waits for the bucket.
const PATIENCE: Duration = Duration::from_secs(10);
/// The time for which a follower then copies from its leader, if that has the records. Otherwise a slow bucket would keep it
/// from ever fetching.
const BETWEEN_SKIPS: Duration = Duration::from_secs(60);

impl PartitionHandle {
    /// Removes all records, and continues at `offset` with the state that the partition had there. That survives a power loss.
    /// `partitions` writes the recovery point.
    ///
    /// # Errors
    /// Fails unless this node follows the leader of this epoch, or is that leader and does not match the archive. Also fails
    /// if the state has a newer leader epoch, or if the disk fails.
    pub fn continue_at<'a>(
        &'a self,
        partitions: &'a Partitions,
        epoch: LeaderEpoch,
        offset: Offset,
        state: LogState,
    ) -> BoxFuture<'a, Result<(), ReplicaError>> {
        Box::pin(async move {
            check_epoch(state.latest_epoch(), epoch)?;
            let partition = self.clone();
            let replace = move |log: &mut Log, offset: Offset| {
                log.continue_at(offset, &state).inspect(|()| partition.inner().set_flushed(offset))
            };
            self.shorten(partitions, epoch, move |_| offset, replace).await?;
            self.inner().gate.forget_postponed();
            Ok(())
        })
    }

    /// Appends whole batches of the archive to a leader that does not match it. They count as committed. Blocks.
    ///
    /// # Errors
    /// Fails unless this node is such a leader at this epoch, if a batch is damaged or does not continue the log, or if the
    /// disk fails. The batches before it are appended.
    pub fn append_archived(&self, epoch: LeaderEpoch, batches: Bytes) -> Result<(), ReplicaError> {
        if !self.inner().assignment().leads_at(epoch) {
            return Err(ReplicaError::NotFollower { epoch });
        }
        let (batches, damage) = complete_batches(batches);
        check_epoch(batches.last().map_or(LeaderEpoch::NONE, |batch| batch.header().leader_epoch), epoch)?;
        let mut rolled = false;
        self.as_follower(epoch, |log| {
            rolled = log.append_replicated(&batches)?;
            self.inner().write_back(log);
            Ok(log.end_offset())
        })?;
        if rolled || self.inner().hides_unflushed() {
            self.inner().flush_now();
        }
        damage.map_or(Ok(()), |reason| Err(ReplicaError::Invalid { reason }))
    }

    /// Appends the markers that a leader lacks for the transactions in its archive. The followers copy them like any batch. Blocks.
    ///
    /// `outcomes` tells for the producers that the parts know whether they have committed. The transaction of another one is
    /// aborted, unless it began before the archive: the leader that wrote the parts may not have known it, so it can still be open.
    ///
    /// # Errors
    /// Fails unless this node leads at this epoch and does not match the archive, or if the disk fails.
    pub fn end_archived_transactions(
        &self,
        epoch: LeaderEpoch,
        archive: &Archive,
        outcomes: &BTreeMap<ProducerId, bool>,
    ) -> Result<(), ReplicaError> {
        let partition = self.inner();
        if !partition.assignment().leads_at(epoch) {
            return Err(ReplicaError::NotFollower { epoch });
        }
        let mut markers = Vec::new();
        let producers = self.producers().map_err(|error| ReplicaError::Invalid { reason: error.to_string() })?;
        for producer in &producers {
            let Some(first) = producer.transaction_start.filter(|first| *first < archive.end) else { continue };
            let unknown = (first >= archive.start).then_some(false);
            let Some(committed) = outcomes.get(&producer.id).copied().or(unknown) else { continue };
            let marker = Marker {
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                committed,
                coordinator_epoch: producer.coordinator_epoch.max(0),
            };
            let batch = marker.batch(partition.options.clock.now());
            markers.push(batch.map_err(|error| ReplicaError::Invalid { reason: error.to_string() })?);
        }
        self.as_follower(epoch, |log| {
            // A hole was found meanwhile, which can have the markers.
            if !log.reader().has_reliable_state() {
                return Ok(archive.end);
            }
            for marker in markers.chunks(1) {
                log.append(marker, epoch)?;
            }
            partition.archive.set_marked(archive.end);
            Ok(archive.end)
        })?;
        partition.advance(&partition.tail());
        partition.flush_behind();
        Ok(())
    }

    /// Returns when [`Self::is_catching_up`] is false, or the partition is closed.
    pub fn caught_up(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let waiter = Waiter::new();
            let _waiting = self.wait(&waiter);
            while self.is_catching_up() && !self.inner().is_closed() {
                waiter.woken().await;
            }
        })
    }

    /// Returns true if a follower should try [`Self::skip_to_archive`] before it fetches.
    pub fn is_far_behind_archive(&self) -> bool {
        if !self.can_skip() || lock(&self.inner().skipped).is_some_and(|time| time.elapsed() < BETWEEN_SKIPS) {
            return false;
        }
        let archive = self.archive();
        let lacking = archive.end.since(self.log_end().max(archive.start));
        // The records that it lacks are assumed to have the average size.
        i128::from(archive.bytes) * i128::from(lacking)
            >= i128::from(self.log_size()) * i128::from(archive.end.since(archive.start))
    }

    fn can_skip(&self) -> bool {
        let partition = self.inner();
        !self.matches_archive()
            && partition.options.history.is_some()
            && partition.archive.has_history()
            && self.archive().manifest.is_some()
    }

    /// Lets a follower continue at the end of the archive, so that it need not copy the history. Returns false if the
    /// archive has nothing that the log lacks, or if the bucket does not return its state.
    ///
    /// # Errors
    /// Fails like [`Self::continue_at`].
    pub fn skip_to_archive<'a>(
        &'a self,
        partitions: &'a Partitions,
        epoch: LeaderEpoch,
    ) -> BoxFuture<'a, Result<bool, ReplicaError>> {
        Box::pin(async move {
            let (partition, archive) = (self.inner(), self.archive());
            let is_behind = self.can_skip() && self.log_end() <= archive.end;
            let Some(history) = partition.options.history.as_ref().filter(|_| is_behind) else { return Ok(false) };
            let is_first = {
                let mut skipped = lock(&partition.skipped);
                skipped.take_if(|time| time.elapsed() >= BETWEEN_SKIPS);
                let is_first = skipped.is_none();
                skipped.get_or_insert_with(Instant::now);
                is_first
            };
            let error = match tokio::time::timeout(PATIENCE, history.state(self.id(), archive)).await {
                Ok(Ok(state)) => {
                    self.continue_at(partitions, epoch, archive.end, state).await?;
                    tracing::info!(partition = %partition.name, offset = %archive.end, "the replica continues after the records in the bucket");
                    return Ok(true);
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => "the bucket did not answer in time".to_owned(),
            };
            if is_first {
                tracing::warn!(partition = %partition.name, error, "the replica cannot continue after the records in the bucket; it copies them if its leader still has them");
            }
            Ok(false)
        })
    }
}

/// The next batch of the leader would get the newer epoch, and its followers would refuse it.
fn check_epoch(newest: LeaderEpoch, leader: LeaderEpoch) -> Result<(), ReplicaError> {
    if newest <= leader {
        return Ok(());
    }
    Err(ReplicaError::Invalid { reason: format!("its epoch {newest} is newer than that of the leader, {leader}") })
}

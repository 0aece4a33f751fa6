//! Changes the files of a damaged log (`storage/mend/mod.rs`). The crate `replication` finds the copies of missing records.
//!
//! Invariant: no round of the cleaner, truncation or move runs during a [`Mending`], and no flush or retention while it
//! replaces segments. A truncation or the removal of the partition interrupts it.

pub(super) mod flags;

use super::error::AppendError;
use super::handle::{Partition, PartitionHandle};
use super::log_config::log_config;
use super::partitions::Partitions;
use super::state::PartitionState;
use futures::future::BoxFuture;
use millrace_model::{Batch, LeaderEpoch, Offset};
use millrace_storage::clean::Cleaned;
use millrace_storage::{Damage, Examination, Log, Refill};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::MutexGuard;

impl PartitionState {
    /// Returns true if a hole that may still be filled hides the last batches of producers. A retry would be appended twice.
    pub(super) fn holds_appends(&self) -> bool {
        if self.reader().has_reliable_state() || self.repair.has_resumed.load(Ordering::Acquire) {
            return false;
        }
        let Damage { suspects, holes, .. } = self.reader().damage();
        !suspects.is_empty() || holes.iter().any(|hole| self.reader().hides_state(hole))
    }
}

/// The right to replace the segments of a replica.
#[derive(Debug)]
pub struct Mending<'a> {
    partition: &'a Arc<Partition>,
    _turn: MutexGuard<'a, ()>,
}

impl Partitions {
    /// Returns true if a log has found or repaired damage since the last call. Call it every second, because it also lets reads
    /// make their next spot checks.
    pub fn has_news_of_damage(&self) -> bool {
        let checks = self.options().dirs.first().files().checks();
        checks.renew_allowance();
        checks.take_news()
    }
}

impl PartitionHandle {
    /// Returns what is known to be wrong with the log.
    pub fn damage(&self) -> Damage {
        self.reader().damage()
    }

    /// Returns the offsets of the closed segments that may lack records, because they were cleaned or are holes.
    pub fn thinned_segments(&self) -> Vec<Range<Offset>> {
        self.reader().thinned_segments()
    }

    /// Returns the names of the files that were damaged or missing, and have been rebuilt since the last call.
    pub fn take_rebuilt_files(&self) -> Vec<String> {
        self.reader().take_rebuilt()
    }

    /// Sets whether readers of a hole are told that no copy of its records exists.
    pub fn set_lost(&self, hole: &Range<Offset>, is_lost: bool) {
        self.reader().set_lost(hole.start, is_lost);
    }

    /// Returns true if another replica should lead while this one is repaired.
    pub fn gives_way(&self) -> bool {
        self.inner().repair.gives_way()
    }

    /// Sets [`Self::gives_way`].
    pub fn set_gives_way(&self, gives_way: bool) {
        self.inner().repair.gives_way.store(gives_way, Ordering::Release);
        self.inner().mark_active();
    }

    /// Returns true if this replica appends nothing as a leader, because a hole hides the last batches of producers.
    pub fn holds_appends(&self) -> bool {
        self.inner().holds_appends()
    }

    /// Returns true if this hole is one of those that [`Self::holds_appends`] waits for.
    pub fn hides_state(&self, hole: &Range<Offset>) -> bool {
        self.reader().hides_state(hole)
    }

    /// Ends [`Self::holds_appends`] until the holes change.
    pub fn resume_appends(&self) {
        self.inner().repair.has_resumed.store(true, Ordering::Release);
    }

    /// Returns the leader epoch of the record at `offset − 1`, or `None` if that is not known for certain.
    pub fn certain_epoch_before(&self, offset: Offset) -> Option<LeaderEpoch> {
        Some(self.epoch_before(offset))
            .filter(|epoch| *epoch != LeaderEpoch::NONE && self.reader().has_reliable_state())
    }

    /// Returns true if the log was found to lack its last records when it was opened, and the cluster does not know that yet.
    pub fn has_lost_end(&self) -> bool {
        self.inner().repair.has_lost_end.load(Ordering::Acquire)
    }

    /// Records that the cluster knows of the lost end. Blocks.
    pub fn forget_lost_end(&self) {
        self.inner().repair.has_lost_end.store(false, Ordering::Release);
        if let Ok(Err(error)) = self.inner().lock().log().map(Log::forget_lost_end) {
            tracing::warn!(partition = %self.inner().name, %error, "the next start reports the lost records again");
        }
    }

    /// Returns true if the recovery after a power loss has removed intact batches, because unwritten bytes preceded them.
    pub fn has_cut_batches(&self) -> bool {
        self.inner().repair.has_cut_batches
    }

    /// Returns the end of the log without a last hole whose records may not have been committed.
    pub fn end_of_records(&self) -> Offset {
        let holes = self.damage().holes.into_iter().rev();
        let end = holes.fold(self.log_end(), |end, hole| if hole.end == end { hole.start } else { end });
        end.max(self.high_watermark())
    }

    /// Returns true if the partition was removed from this node.
    pub fn is_closed(&self) -> bool {
        self.inner().is_closed()
    }

    /// Ends the cleaner's round, and returns the right to replace segments.
    pub fn mending(&self) -> BoxFuture<'_, Mending<'_>> {
        Box::pin(async move { Mending { partition: self.inner(), _turn: self.inner().cleaning.interrupt().await } })
    }

    /// Like [`Self::mending`], but returns `None` instead of interrupting other work.
    pub fn try_mending(&self) -> Option<Mending<'_>> {
        Some(Mending { partition: self.inner(), _turn: self.inner().cleaning.turn.try_lock().ok()? })
    }
}

impl Mending<'_> {
    /// Returns when a truncation or the removal of the partition waits for this.
    pub fn interrupted(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.partition.cleaning.pause(Duration::MAX))
    }

    /// Examines the suspected segments, splits the damaged ones, and rebuilds the derived files of all.
    ///
    /// # Errors
    /// Fails if the disk fails or is full, or if the partition is closed.
    pub fn mend_suspects(&self) -> BoxFuture<'_, Result<(), AppendError>> {
        Box::pin(async move {
            self.with_files(Partition::restore_directory).await?;
            for base in self.partition.reader().damage().suspects {
                let examined = self.partition.blocking(move |partition| partition.examine_suspect(base)).await?;
                if let Some(examination) = examined {
                    self.mend(examination).await?;
                }
            }
            // Each change of the segments has derived what it can. That is not repeated while a hole is in the way.
            let damage = self.partition.reader().damage();
            if damage.lacks_transactions && damage.holes.is_empty() {
                self.with_files(|partition| Ok(partition.reader().derive_transactions()?)).await?;
            }
            Ok(())
        })
    }

    /// Mends a closed segment that was read to its end.
    pub(super) async fn mend(&self, examination: Examination) -> Result<(), AppendError> {
        self.with_files(|partition| if examination.is_current() { partition.swap(examination.mend()?) } else { Ok(()) })
            .await
    }

    /// Begins to replace a hole from an offset on, or the whole closed segment that has the offset.
    pub fn refill(&self, from: Offset) -> Option<Refill> {
        self.partition.reader().refill(from, &log_config(&self.partition.settings()))
    }

    /// Adds batches with valid checksums to a refill. Also returns false if one of them does not fit.
    ///
    /// # Errors
    /// Fails if the disk fails or is full.
    pub fn push(&self, mut refill: Refill, batches: Vec<Batch>) -> BoxFuture<'_, Result<(Refill, bool), AppendError>> {
        Box::pin(self.partition.blocking(move |_| {
            for batch in &batches {
                if !refill.push(batch)? {
                    return Ok((refill, false));
                }
            }
            Ok((refill, true))
        }))
    }

    /// Makes the batches of a refill part of the log.
    ///
    /// # Errors
    /// Fails if the disk fails or is full, or if the partition is closed.
    pub fn finish(&self, refill: Refill) -> BoxFuture<'_, Result<(), AppendError>> {
        Box::pin(self.with_files(|partition| refill.finish()?.map_or(Ok(()), |mended| partition.swap(Some(mended)))))
    }

    /// Replaces a hole by batches without records, which readers pass.
    ///
    /// # Errors
    /// Fails like [`Self::finish`].
    pub fn give_up(&self, hole: Range<Offset>) -> BoxFuture<'_, Result<(), AppendError>> {
        let refill = self.refill(hole.start);
        Box::pin(self.with_files(move |partition| {
            let Some(mut refill) = refill else { return Ok(()) };
            refill.fill_upto(hole.end)?;
            partition.swap(refill.finish()?)
        }))
    }

    /// Keeps the outdated segments as they are.
    ///
    /// # Errors
    /// Fails like [`Self::finish`].
    pub fn accept_outdated(&self) -> BoxFuture<'_, Result<(), AppendError>> {
        Box::pin(self.with_files(|partition| Ok(partition.reader().accept_outdated()?)))
    }

    async fn with_files(
        &self,
        job: impl FnOnce(&Partition) -> Result<(), AppendError> + Send + 'static,
    ) -> Result<(), AppendError> {
        let files = self.partition.flusher.files().await;
        let active = self.partition.reader().active_base();
        let guarded = move |partition: &Partition| {
            let _files = files;
            // The directory of a closed log may belong to another topic by now.
            partition.lock().log()?;
            job(partition)
        };
        let result = self.partition.blocking(guarded).await;
        if self.partition.reader().active_base() != active {
            self.partition.flush_behind();
        }
        result
    }
}

impl Partition {
    /// Creates the directory of the log again if it was removed. Blocks.
    fn restore_directory(&self) -> Result<(), AppendError> {
        let dir = self.options.dirs.get(self.location().dir);
        if !dir.has(&self.topic, self.id.partition) {
            dir.create_partition(&self.topic, self.id.partition, self.id.topic)?;
            self.reader().suspect_all();
        }
        Ok(())
    }

    /// Reads the suspected segment with this base offset. Returns `None` if it needs no mending. Blocks.
    fn examine_suspect(&self, base: Offset) -> Result<Option<Examination>, AppendError> {
        let config = log_config(&self.settings());
        let read = || {
            let Some(mut examination) = self.reader().examine(base, &config) else { return Ok(None) };
            examination.advance(u64::MAX)?;
            Ok::<_, AppendError>(Some(examination))
        };
        let Some(mut examination) = read()? else { return Ok(None) };
        if !examination.is_of_active() {
            return Ok(Some(examination));
        }
        if examination.is_sound()? {
            examination.acquit();
            return Ok(None);
        }
        self.lock().log()?.close_active()?;
        // An empty segment stays the active one.
        Ok(read()?.filter(|examination| !examination.is_of_active()))
    }

    /// Puts mended segments in place, and lets the partition follow what the log knows then. Blocks.
    fn swap(&self, mended: Option<Cleaned>) -> Result<(), AppendError> {
        {
            let mut writer = self.lock();
            let log = writer.log()?;
            let reloads_state = !self.reader().has_reliable_state();
            if mended.is_some() {
                self.repair.has_resumed.store(false, Ordering::Release);
            }
            log.swap_mended(mended, self.options.clock.now())?;
            if reloads_state {
                self.gate.begin(log.producers());
                self.advance(&self.update_tail(log));
                self.compare_with_archive(log);
            }
        }
        let derived = self.reader().derive_transactions();
        self.wake();
        match derived {
            // That segment is a suspect now, and its own swap derives the rest.
            Err(error) if error.is_damage() => Ok(()),
            derived => Ok(derived?),
        }
    }
}

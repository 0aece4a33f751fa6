//! Keeps the records of a leader as they are until the bucket has them.
//!
//! The records from the *pin* on are not cleaned, and their segments are not deleted. DeleteRecords still moves the log start
//! offset, and [`PartitionHandle::read_stored`] reads below it. A pin lapses if it has held records for a minute without
//! moving, or if the disk is full. So a dead bucket stops neither retention nor compaction.

pub(super) mod position;

use super::handle::PartitionHandle;
use super::state::PartitionState;
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_model::{Batch, Offset, lock};
use millrace_storage::io::{Buffer, bulk};
use millrace_storage::{AbortedTransaction, FileSlice, ReadError};
use std::sync::atomic::Ordering;

/// Keeps the cleaner away from a partition; see [`PartitionHandle::pause_cleaning`].
#[derive(Debug)]
pub struct CleaningPause(PartitionHandle);

impl Drop for CleaningPause {
    fn drop(&mut self) {
        self.0.inner().cleaning.pauses.fetch_sub(1, Ordering::SeqCst);
    }
}

impl PartitionState {
    /// Returns the offset from which records are pinned, or `upto` if that is lower.
    pub(super) fn before_pinned(&self, upto: Offset) -> Offset {
        if self.is_on_full_disk() { upto } else { lock(&self.pin).limit(upto, self.options.clock.monotonic()) }
    }

    /// Records that a round of the cleaner begins to change the records before an offset. Returns false if some are pinned.
    pub(super) fn begin_cleaning(&self, upto: Offset) -> bool {
        let (is_full, now) = (self.is_on_full_disk(), self.options.clock.monotonic());
        let mut pin = lock(&self.pin);
        let is_free = is_full || pin.limit(upto, now) == upto;
        if is_free {
            pin.changed_upto = pin.changed_upto.max(upto);
        }
        is_free
    }

    /// Records that a cleaner has changed the records before an offset.
    pub(super) fn note_changed(&self, upto: Offset) {
        let mut pin = lock(&self.pin);
        pin.changed_upto = pin.changed_upto.max(upto);
    }

    /// Records which of the batches that a follower is about to append the leader's cleaner may have changed.
    pub(super) fn note_copied(&self, batches: &[Batch]) {
        if self.options.history.is_none() || !self.settings().compact {
            return;
        }
        let (mut end, mut pin) = (self.log_end(), lock(&self.pin));
        for header in batches.iter().map(Batch::header) {
            if header.base_offset > end || header.records_count <= header.last_offset_delta {
                pin.changed_upto = pin.changed_upto.max(header.next_offset());
            }
            end = header.next_offset();
        }
    }
}

impl PartitionHandle {
    /// Keeps the records from an offset on, and releases the earlier ones. Only a leader has a pin.
    pub fn pin(&self, from: Offset) {
        let mut pin = lock(&self.inner().pin);
        if self.is_leader() && pin.from != Some(from) {
            (pin.from, pin.holds_since) = (Some(from), None);
        }
    }

    /// Returns an offset from which the cleaner has changed, and is changing, no stable record.
    pub fn cleaned_upto(&self) -> Offset {
        let (partition, changed) = (self.inner(), lock(&self.inner().pin).changed_upto);
        partition.cleaning.clean().map_or(changed, |clean| clean.max(changed)).min(self.last_stable_offset())
    }

    /// Returns the size of the local segments before the batch that has an offset, and their size from that batch on.
    ///
    /// # Errors
    /// Fails if the disk does.
    pub fn sizes_around(&self, offset: Offset) -> BoxFuture<'_, Result<(u64, u64), ReadError>> {
        Box::pin(async move {
            let reader = self.reader().clone();
            self.inner()
                .lanes()
                .reads
                .call(move || reader.sizes_around(offset))
                .await
                .unwrap_or(Err(ReadError::Abandoned))
        })
    }

    /// Waits for the cleaner's round on this partition. No other one begins until the result is dropped.
    pub fn pause_cleaning(&self) -> BoxFuture<'_, CleaningPause> {
        Box::pin(async move {
            self.inner().cleaning.pauses.fetch_add(1, Ordering::SeqCst);
            let pause = CleaningPause(self.clone());
            drop(self.inner().cleaning.turn.lock().await);
            pause
        })
    }

    /// Copies whole local batches of one segment, at least one, with the aborted transactions that overlap them. They can be
    /// before the log start offset, as long as their segment exists.
    ///
    /// # Errors
    /// Fails if no segment has the offset, if the disk fails, or if the leader epoch changes meanwhile.
    pub fn read_stored(
        &self,
        from: Offset,
        upto: Offset,
        max_bytes: u32,
    ) -> BoxFuture<'_, Result<(Bytes, Vec<AbortedTransaction>), ReadError>> {
        Box::pin(async move {
            let (handle, epoch) = (self.clone(), self.leader_epoch());
            let job = move || -> Result<(Bytes, Vec<AbortedTransaction>), ReadError> {
                let (slice, aborted) = handle.find_stored(from, upto, max_bytes)?;
                let mut buffer = Buffer::with_room(slice.len() as usize);
                buffer.read(&slice, |_| Ok::<(), ReadError>(()))??;
                Ok((buffer.into(), aborted))
            };
            let read = self.inner().lanes().reads.call(|| bulk::giving_way(job)).await;
            // Under another leader, this log may have been truncated.
            read.filter(|_| self.leader_epoch() == epoch).unwrap_or(Err(ReadError::Abandoned))
        })
    }

    /// Finds the batches that [`Self::read_stored`] would copy. Blocks. Their bytes are valid if the leader epoch is the same
    /// after they are read.
    ///
    /// # Errors
    /// Fails if no segment has the offset, or if the disk fails.
    pub fn find_stored(
        &self,
        from: Offset,
        upto: Offset,
        max_bytes: u32,
    ) -> Result<(FileSlice, Vec<AbortedTransaction>), ReadError> {
        self.reader().with_deleted().read_committed(from, upto, max_bytes, true)
    }
}

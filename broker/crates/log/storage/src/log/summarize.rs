//! The summary of the active segment.
//!
//! It is written after the batches that it describes, so after a process crash the segment has at least these. A replicated log
//! writes it with each append, before the leader can count on the records. So the next start notices if any of them is gone, and
//! the replica does not lead without them. Other logs write it with their indexes and snapshots.

use super::Log;
use crate::StorageError;
use crate::segment::{Access, Evidence, Kind, Segment};
use crate::summary::{AbortedSum, SegmentState, Summary};
use crate::walk::{SCAN, Walk};
use millrace_model::{Batch, BatchHeader, Offset};
use std::sync::Arc;

/// A start reads all headers of an active segment without a summary if it is at most this large.
const QUICKLY_SUMMARIZED: u64 = 1 << 20;

impl Log {
    /// Sets whether the partition has other replicas.
    pub const fn set_replicated(&mut self, is_replicated: bool) {
        self.is_replicated = is_replicated;
    }

    /// Adds batches that were written at the end of the log.
    pub(super) fn summarize(&self, batches: &[Batch]) {
        let leader_epoch = self.epochs.latest();
        self.active.segment.change_summary(|summary| {
            summary.end = self.end;
            for batch in batches {
                summary.add(&BatchHeader { base_offset: summary.end, leader_epoch, ..*batch.header() });
            }
        });
    }

    /// Writes the summary if it has changed. If that fails, the next start knows less about the segment.
    pub(super) fn store_summary(&mut self) {
        let segment = &self.active.segment;
        let mut summary = segment.summary();
        summary.max = Some(self.active.index.max);
        summary.checkpoints = self.checkpoint_sums.filter(|_| summary.state == SegmentState::Active);
        segment.change_summary(|known| *known = summary);
        if !self.active.has_file || self.active.stored == Some(summary) {
            return;
        }
        match segment.write_summary() {
            Ok(()) => self.active.stored = Some(summary),
            Err(error) => tracing::debug!(%error, "the summary of a segment cannot be written"),
        }
        self.active.index_unsynced = true;
    }

    /// Continues the summary of the active segment after the log was opened, and brings it up to the log's end. Returns the
    /// offset up to which the transaction index can be trusted, unless that is all of it.
    pub(super) fn resume_summary(&mut self, is_usable: bool) -> Result<Option<Offset>, StorageError> {
        let segment = Arc::clone(&self.active.segment);
        let known = segment.health();
        let interval = self.config.index_interval_bytes;
        let is_foreign = known.evidence == Evidence::Absent;
        self.active.stored = (known.evidence == Evidence::Recorded).then_some(known.summary);
        let mut summary = match is_usable {
            _ if self.active.size == 0 => Summary::empty(segment.base, interval),
            true => Summary { state: SegmentState::Active, ..known.summary },
            false if is_foreign && self.active.size > QUICKLY_SUMMARIZED => {
                Summary { size: self.active.size, ..known.summary }
            }
            false => {
                Summary { aborted: known.summary.aborted.filter(|_| is_foreign), ..Summary::empty(segment.base, 0) }
            }
        };
        if summary.index_interval != interval {
            summary.index_interval = 0;
        }
        let described = summary.end;
        let has_control = self.catch_up(&segment, &mut summary)?;
        summary.end = self.end;

        let lacks_index = match summary.aborted {
            None => true,
            Some(sum) => !is_usable && sum.entries == 0 && has_control,
        };
        let is_replayed = lacks_index && self.can_replay_from(segment.base);
        if is_replayed {
            summary.aborted = Some(AbortedSum::default());
        }
        segment.change_summary(|known| *known = summary);
        Ok(if is_replayed { Some(segment.base) } else { is_usable.then_some(described) })
    }

    /// Returns true if the producers at an offset are known without the snapshots after it.
    pub(super) fn can_replay_from(&self, offset: Offset) -> bool {
        offset == Offset::ZERO || self.snapshots.contains(&offset)
    }

    /// Adds the batches that a summary lacks. Returns true if one of them is a control batch.
    fn catch_up(&mut self, segment: &Arc<Segment>, summary: &mut Summary) -> Result<bool, StorageError> {
        // Unlike the last entry of the time index, this timestamp has a checksum.
        let recorded = summary.max.filter(|_| summary.size == self.active.size);
        if let Some(max) = recorded.or(summary.max.filter(|max| max.timestamp > self.active.index.max.timestamp)) {
            self.active.index.max = max;
            segment.set_max_timestamp(max);
        }
        if summary.size >= self.active.size {
            return Ok(false);
        }
        let file = segment.read_file(Kind::Log, Access::WAITS)?;
        let path = segment.path(Kind::Log);
        let mut walk = Walk::new(&*file, &path, summary.size, self.active.size, summary.end, SCAN, false);
        let mut has_control = false;
        while let Some((_, header)) = walk.next_batch().inspect_err(|error| segment.suspect_after(error))? {
            has_control |= header.attributes.is_control();
            summary.add(&header);
        }
        Ok(has_control)
    }
}

/// Returns the summary of a segment that is truncated to `size` bytes.
pub(super) fn truncated(segment: &Arc<Segment>, size: u64) -> Result<Summary, StorageError> {
    let mut summary = Summary { state: SegmentState::Active, size, ..segment.summary() };
    if size == segment.size() {
        return Ok(summary);
    }
    let file = segment.read_file(Kind::Log, Access::WAITS)?;
    let path = segment.path(Kind::Log);
    let mut walk = Walk::new(&*file, &path, size, segment.size(), segment.base, SCAN, false);
    while let Some((_, header)) = walk.next_batch().inspect_err(|error| segment.suspect_after(error))? {
        summary.end = summary.end.min(header.base_offset);
        summary.content.iter_mut().for_each(|content| content.remove(&header));
    }
    Ok(summary)
}

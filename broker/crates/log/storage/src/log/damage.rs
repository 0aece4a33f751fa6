//! The writer's part in the repair of a log (`storage/mend/mod.rs`).

use super::inspect::LOST_END;
use super::{Log, OpenContext};
use crate::StorageError;
use crate::clean::{Cleaned, Output};
use crate::io::Open;
use crate::mend::{Examination, Extent, with_ends};
use crate::segment::{Access, Evidence, Kind, Segment};
use crate::summary::{SegmentState, Summary};
use crate::tail::Border;
use crate::walk::{SCAN, Walk, WalkStep};
use millrace_model::{Offset, Timestamp};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

impl Log {
    /// Closes the active segment, so that it can be mended.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn close_active(&mut self) -> Result<(), StorageError> {
        self.finish_cut()?;
        self.shared.check_not_failed()?;
        // The directory can be missing, too. It usually exists, and any other failure shows in the next step.
        drop(self.shared.dir.disk.create_dir(&self.shared.dir.path()));
        // Further writes must not go to files that were deleted or replaced.
        self.active.segment.close_files();
        // This fails if the file is missing, and the roll would fail with it.
        drop(self.release_unused_space());
        self.active.is_preallocated = false;
        if self.active.size == 0 {
            self.active.has_file = false;
            self.active.stored = None;
            self.active.segment.change_health(|health| health.is_suspect = false);
        }
        self.roll_now()
    }

    /// Puts the result of [`Examination::mend`] or [`crate::Refill::finish`] in place. Changes nothing if the
    /// segment is no longer part of the log. Call [`crate::LogReader::derive_transactions`] afterwards.
    ///
    /// # Errors
    /// If the disk fails. The log may then reject writes.
    pub fn swap_mended(&mut self, mended: Option<Cleaned>, now: Timestamp) -> Result<(), StorageError> {
        if let Err(error) = self.distrust_state(mended.as_ref()) {
            mended.iter().for_each(Cleaned::discard);
            return Err(error);
        }
        if let Some(mended) = mended {
            self.swap_in(mended, now)?;
        }
        if self.lacks_state() {
            self.load_state(true, true).inspect_err(|_| self.fail())?;
        }
        Ok(())
    }

    /// Returns true if the producers and the leader epochs were read from a log with holes. They are not stored then, and
    /// are read again when a hole is filled.
    pub(super) fn lacks_state(&self) -> bool {
        self.shared.lacks_state()
    }

    /// Gives up the snapshots and transaction indexes that were derived from damaged batches, or without those of a hole.
    fn distrust_state(&mut self, mended: Option<&Cleaned>) -> Result<(), StorageError> {
        let Range { start, end } = self.replayed;
        let was_replayed = |hole: &Arc<Segment>| hole.is_hole() && hole.base < end && start < hole.summary().end;
        if mended.is_some_and(|mended| mended.segments.iter().any(was_replayed)) {
            self.shared.hide_state_from(start);
            self.remove_snapshots(|offset| offset > start)?;
        }
        if !self.lacks_state() {
            return Ok(());
        }
        self.close_active()?;
        let from = self.snapshots.last().copied().unwrap_or(Offset::ZERO);
        let segments = self.shared.segments.load_full();
        for (segment, _) in with_ends(&segments, self.end).filter(|(segment, end)| *end > from && segment.size() > 0) {
            segment.replace_summary(Summary { aborted: None, ..segment.summary() })?;
        }
        Ok(())
    }

    /// Makes the offsets from the end of the log up to `upto` a hole. The next record gets `upto`.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn append_hole(&mut self, upto: Offset) -> Result<(), StorageError> {
        if upto <= self.end {
            return Ok(());
        }
        self.finish_cut()?;
        self.shared.check_not_failed()?;
        self.roll()?;
        let hole = Output::hole(Arc::clone(&self.shared.dir), self.end..upto, None)?;
        let hole = Output::finish_all(vec![hole], Vec::new(), None)?;
        hole.put_in_place().inspect_err(|_| self.fail())?;

        let mut list = Vec::clone(&self.shared.segments.load());
        list.pop();
        list.extend(hole.segments);
        self.shared.segments.store(Arc::new(list));
        self.shared.hide_state_from(self.end);
        self.end = upto;
        self.begin_segment(upto);
        self.shared.tail.reset(Border { offset: upto, segment: upto, position: 0 });
        self.active_file().map(drop)
    }

    /// Returns true if the log has lost its last records, and [`Self::forget_lost_end`] has not been called since.
    pub const fn has_lost_end(&self) -> bool {
        self.has_lost_end
    }

    /// Records that the cluster knows of the lost records.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn forget_lost_end(&mut self) -> Result<(), StorageError> {
        if std::mem::take(&mut self.has_lost_end) {
            self.shared.dir.remove(self.shared.dir.path().join(LOST_END))?;
        }
        Ok(())
    }

    /// Records that the log was longer, before the evidence is removed.
    pub(super) fn note_lost_end(&mut self) -> Result<(), StorageError> {
        if !std::mem::replace(&mut self.has_lost_end, true) {
            let path = self.shared.dir.path().join(LOST_END);
            self.shared.dir.disk.open(&path, Open::Create).map_err(StorageError::io("create", path))?;
        }
        Ok(())
    }

    /// Mends the files of the segments that an attempt to load the log has suspected, except those in `examined`, and adds
    /// them to it. Returns false if there are none.
    pub(super) fn mend_suspects(
        &mut self,
        context: &OpenContext,
        examined: &mut BTreeSet<Offset>,
    ) -> Result<bool, StorageError> {
        let segments = self.shared.segments.load_full();
        let mut has_mended = false;
        for (at, segment) in segments.iter().enumerate() {
            let known = segment.health();
            if !known.is_suspect || examined.contains(&segment.base) {
                continue;
            }
            if remove_covered_holes(segment, segments.get(at + 1..).unwrap_or_default())? {
                return Ok(true);
            }
            examined.insert(segment.base);
            has_mended = true;
            let extent = self.extent(segment, segments.get(at + 1).map(|next| next.base), context);
            let mut examination =
                Examination::new(&self.shared, Arc::clone(segment), known, extent, None, &self.config);
            examination.advance(u64::MAX)?;
            // Only the summary of the active segment shows where the log has ended. The checkpoints are older.
            let knows_end = known.evidence == Evidence::Recorded && known.summary.state == SegmentState::Active;
            let due = if knows_end { known.summary.end } else { extent.end.max(known.summary.end) };
            if extent.is_open_ended && examination.floor() < due {
                self.note_lost_end()?;
            }
            // The next attempt completes the swap.
            drop(if extent.is_open_ended { examination.mend_open_ended()? } else { examination.mend()? });
        }
        Ok(has_mended)
    }

    /// Returns the offsets that a segment must cover when the log is opened. `next` is the base offset of the next one.
    pub(super) fn extent(&self, segment: &Segment, next: Option<Offset>, context: &OpenContext) -> Extent {
        let is_believed = context.clean_shutdown || context.same_boot;
        let point = context.recovery_point.unwrap_or(Offset::ZERO);
        if let Some(next) = next.filter(|next| is_believed || *next <= point || context.is_committed_before(*next)) {
            return Extent::ending_at(next);
        }
        let mut extent = Extent {
            end: context.synced_and_committed().unwrap_or(Offset::ZERO).max(segment.base),
            limit: next.unwrap_or_else(|| segment.base.plus(i32::MAX.into()).next()),
            synced: point,
            is_open_ended: true,
        };
        if !is_believed {
            return extent;
        }
        extent.synced = Offset::new(i64::MAX);
        let health = segment.health();
        let summary = health.summary;
        let committed = context.high_watermark.unwrap_or(Offset::ZERO);
        match health.evidence {
            Evidence::Recorded if summary.state == SegmentState::Active => extent.end = extent.end.max(summary.end),
            // The summary of the last segment is gone, so only the checkpoint knows how far the log went.
            Evidence::Recorded => {
                // A whole segment can end before its summary does, at a gap that the next one was about to skip.
                let is_whole = summary.size > 0 && summary.size == segment.size();
                extent.end = extent.end.max(committed).max(if is_whole { segment.base } else { summary.end });
            }
            Evidence::Lost => extent.end = extent.end.max(committed),
            Evidence::Absent => {}
        }
        if health.evidence == Evidence::Recorded && summary.size >= segment.size() {
            extent.limit = summary.end;
        }
        extent
    }
}

/// Removes the holes whose records a segment has, and the segments between them. An operator has then put back the file that
/// they were split from. Returns false if there are none.
fn remove_covered_holes(segment: &Arc<Segment>, later: &[Arc<Segment>]) -> Result<bool, StorageError> {
    if segment.size() <= segment.summary().size || !later.iter().any(|other| other.is_hole()) {
        return Ok(false);
    }
    let file = segment.read_file(Kind::Log, Access::WAITS)?;
    let path = segment.path(Kind::Log);
    let mut walk = Walk::new(&*file, &path, 0, segment.size(), segment.base, SCAN, true);
    let mut end = segment.base;
    // The checksum does not cover the base offset, so a jump proves nothing.
    while let WalkStep::Batch(header) = walk.step()?
        && (header.base_offset == end || segment.dir().may_have_gaps() && walk.position() < segment.size())
    {
        end = header.next_offset();
    }
    let is_covered = |other: &Arc<Segment>| other.is_hole() && other.summary().end <= end;
    let Some(last) = later.iter().rposition(is_covered) else { return Ok(false) };
    for covered in later.iter().take(last + 1) {
        for kind in Kind::ALL.into_iter().chain([Kind::Unreadable]) {
            segment.dir().remove(covered.path(kind))?;
        }
    }
    segment.dir().sync()?;
    Ok(true)
}

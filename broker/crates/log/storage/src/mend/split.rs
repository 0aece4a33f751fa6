//! Acts on an examination: rebuilds the derived files of an intact segment, or splits a damaged one.

use super::examine::{Examination, Finding, Run};
use super::torn::is_unwritten;
use crate::StorageError;
use crate::clean::{Cleaned, Entries, Output};
use crate::segment::{Access, Evidence, Kind};
use crate::summary::{SegmentState, Summary};
use crate::transactions::AbortedTransaction;
use crate::walk::SCAN;
use millrace_model::Offset;
use std::ops::Range;
use std::sync::Arc;

impl Examination {
    /// Mends a closed segment after the last step. If it is damaged, this returns its intact runs and its holes for
    /// [`crate::Log::swap_in`]. Call [`crate::LogReader::derive_transactions`] afterwards. Blocks.
    ///
    /// # Errors
    /// If the disk fails or is full. The segment is then unchanged.
    pub fn mend(mut self) -> Result<Option<Cleaned>, StorageError> {
        let finding = self.finding();
        let is_hole = self.known.summary.state == SegmentState::Hole && self.size == 0;
        if self.known.summary.state == SegmentState::Hole && !is_hole {
            // Its file was put back.
            self.shared.dir.remove(self.segment.path(Kind::Unreadable))?;
        }
        match finding {
            Finding::Damaged => return self.split().map(Some),
            _ if is_hole => self.segment.replace_summary(self.known.summary)?,
            _ => self.rebuild_files(finding)?,
        }
        self.acquit();
        Ok(None)
    }

    /// Mends the segment at which a log may end, before the log is loaded. If it only lacks its last batches, and the log need not have them,
    /// the caller cuts it. Otherwise this returns its parts, of which the last is an empty segment for new records.
    pub(crate) fn mend_open_ended(mut self) -> Result<Option<Cleaned>, StorageError> {
        self.runs.truncate(self.runs_before_torn_write()?);

        let intact = self.runs.last().map_or(0..0, |run| run.bytes.clone());
        let is_only_cut = intact == (0..self.found.size);
        if is_only_cut && self.floor() >= self.extent.end {
            return Ok(None);
        }
        self.extent.end = self.extent.end.max(self.floor());
        self.split().map(Some)
    }

    /// Returns the number of runs before the first write that a power loss has torn. The later ones were never synced, and
    /// would be in the log without the batches that their producers have sent before them.
    fn runs_before_torn_write(&self) -> Result<usize, StorageError> {
        let Some(file) = &self.file else { return Ok(0) };
        let path = self.segment.path(Kind::Log);
        let mut end = self.segment.base;
        let mut position = 0;
        for (index, run) in self.runs.iter().enumerate() {
            let is_unsynced = run.bytes.start > 0 && run.offsets.start.max(end) > self.extent.synced;
            let gap = position..run.bytes.start;
            if is_unsynced && (gap.is_empty() || is_unwritten(&**file, &path, gap, end)?) {
                return Ok(index);
            }
            end = run.offsets.end;
            position = run.bytes.end;
        }
        Ok(self.runs.len())
    }

    fn rebuild_files(&mut self, finding: Finding) -> Result<(), StorageError> {
        let dir = Arc::clone(&self.shared.dir);
        let segment = Arc::clone(&self.segment);
        let old = self.known.summary;
        let is_described = self.matches_summary() && old.state != SegmentState::Active;

        let wrong = self.wrong_indexes()?;
        if !wrong.is_empty() {
            segment.replace_indexes(&self.index)?;
        }
        // The indexes of another writer, or of another interval, can differ without being wrong.
        for kind in wrong.into_iter().filter(|_| is_described && old.index_interval > 0) {
            dir.note_rebuilt(segment.file_name(kind));
        }

        // Nothing vouches for the transaction index of another writer. It is trusted if it has an entry for each abort.
        let is_missing = self.aborts > old.aborted.map_or(0, |sum| sum.entries);
        let is_unchecked = old.content.is_none() && !is_missing;
        let has_aborted = (is_described || is_unchecked) && segment.has_valid_aborted(&old)?;
        if is_described && !has_aborted && old.aborted.is_some() {
            dir.note_rebuilt(segment.file_name(Kind::Aborted));
        }

        let is_outdated = finding == Finding::Outdated || old.state == SegmentState::Outdated;
        let had_summary = self.known.evidence != Evidence::Absent && old.content.is_some();
        if self.known.evidence == Evidence::Lost
            || had_summary && !is_outdated && !(is_described && self.has_its_summary()?)
        {
            dir.note_rebuilt(segment.file_name(Kind::Summary));
        }
        segment.replace_summary(Summary {
            state: if is_outdated { SegmentState::Outdated } else { SegmentState::Closed },
            end: self.extent.end,
            max: Some(self.index.max),
            aborted: old.aborted.filter(|_| has_aborted),
            ..self.found
        })?;
        segment.set_size(self.size);
        segment.set_max_timestamp(self.index.max);
        segment.change_health(|health| health.has_odd_epochs = !self.is_one_run());
        Ok(())
    }

    fn split(self) -> Result<Cleaned, StorageError> {
        let mut parts = Vec::new();
        if let Err(error) = self.write_parts(&mut parts) {
            parts.into_iter().for_each(Output::discard);
            return Err(error);
        }
        let holes: Vec<_> = parts.iter().filter_map(Output::missing_offsets).collect();
        let path = self.segment.path(Kind::Log);
        tracing::error!(path = %path.display(), ?holes, "a segment is damaged or missing; its intact records are kept");
        // No refill follows, which would list the repair.
        if holes.is_empty() && !self.extent.is_open_ended && !self.may_be_older_version() {
            self.shared.dir.note_rebuilt(self.segment.file_name(Kind::Log));
        }
        Output::finish_all(parts, vec![self.segment], None)
    }

    fn write_parts(&self, parts: &mut Vec<Output>) -> Result<(), StorageError> {
        // The entries are those of these batches only if the summary is.
        let is_listed = self.known.evidence == Evidence::Recorded && self.known.summary.end >= self.floor();
        let aborted =
            self.segment.aborted(Access::WAITS).ok().filter(|_| is_listed && self.size <= self.known.summary.size);
        let mut end = self.segment.base;
        let mut position = 0;
        for run in &self.runs {
            if end < run.offsets.start {
                parts.push(self.hole(end..run.offsets.start, position..run.bytes.start)?);
            }
            parts.push(self.output(run.offsets.start)?);
            if let Some(output) = parts.last_mut() {
                self.copy(run, aborted.as_deref().map(Vec::as_slice), output)?;
                if self.may_be_older_version() {
                    output.change_summary(|summary| summary.state = SegmentState::Outdated);
                }
            }
            end = run.offsets.end;
            position = run.bytes.end;
        }
        if end < self.extent.end {
            parts.push(self.hole(end..self.extent.end, position..self.size)?);
        }
        if self.extent.is_open_ended && !self.is_followed_at(self.extent.end) {
            let mut active = self.output(self.extent.end)?;
            active.change_summary(|summary| summary.state = SegmentState::Active);
            parts.push(active);
        }
        Ok(())
    }

    pub(super) fn is_followed_at(&self, end: Offset) -> bool {
        self.shared.segments.load().iter().any(|next| next.base == end && next.base > self.segment.base)
    }

    fn output(&self, base: Offset) -> Result<Output, StorageError> {
        Output::new(Arc::clone(&self.shared.dir), base, self.found.index_interval, SCAN)
    }

    fn hole(&self, offsets: Range<Offset>, bytes: Range<u64>) -> Result<Output, StorageError> {
        // Retention may delete the hole when it would have deleted the segment.
        let newest = self.known.summary.max.filter(|_| offsets.end <= self.known.summary.end);
        let mut hole = Output::hole(Arc::clone(&self.shared.dir), offsets, newest)?;
        if let Some(file) = self.file.as_ref().filter(|_| !bytes.is_empty()) {
            hole.keep_unreadable(Arc::clone(file), bytes);
        }
        Ok(hole)
    }

    fn copy(&self, run: &Run, aborted: Option<&[AbortedTransaction]>, output: &mut Output) -> Result<(), StorageError> {
        let Some(file) = &self.file else { return Ok(()) };
        let path = self.segment.path(Kind::Log);
        let mut entries = Entries::new(Arc::clone(file), path, run.bytes.start, run.bytes.end, SCAN);
        while let Some((header, bytes)) = entries.next()? {
            output.batch(&header, bytes)?;
        }
        match aborted {
            Some(aborted) => {
                let ended = aborted.iter().filter(|entry| run.offsets.contains(&entry.last_offset));
                ended.for_each(|entry| output.aborted(entry));
            }
            None => output.change_summary(|summary| summary.aborted = None),
        }
        Ok(())
    }
}

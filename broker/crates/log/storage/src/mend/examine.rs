//! Reads a whole segment, and finds out which of its batches are intact.

use super::torn::{end_of_damage, header_at, is_cut_off, next_batch};
use crate::epochs::Epochs;
use crate::index::IndexBuilder;
use crate::io::{DiskFile, Open, read_if_exists};
use crate::log::read_control;
use crate::reader::Shared;
use crate::segment::{Evidence, Health, Kind, Segment, fits_epochs};
use crate::summary::{SegmentState, Summary};
use crate::walk::{SCAN, Walk, WalkStep};
use crate::{LogConfig, LogReader, StorageError};
use millrace_model::control::Marker;
use millrace_model::{BatchHeader, LeaderEpoch, Offset};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// The largest size of an index file in bytes.
pub(super) const INDEX_LIMIT: u64 = 1 << 31;
/// A log begins a new segment after a gap if the offsets would not fit into its index.
const FAR: i64 = 1 << 30;

/// The offsets that a segment has to cover.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    /// Records that are missing before this offset are a hole.
    pub(crate) end: Offset,
    /// No batch ends after this offset.
    pub(crate) limit: Offset,
    /// Unreadable bytes from this offset on can be a write that a power loss has torn. The segment then ends there.
    pub(crate) synced: Offset,
    /// Whether the end of the segment is only found out by reading it.
    pub(crate) is_open_ended: bool,
}

impl Extent {
    pub(crate) const fn ending_at(end: Offset) -> Self {
        Self { end, limit: end, synced: end, is_open_ended: false }
    }
}

/// Consecutive intact batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) offsets: Range<Offset>,
    pub(super) bytes: Range<u64>,
}

/// The last batch of a run, which the next batch can still prove wrong.
#[derive(Clone, Copy, Debug)]
struct LastBatch {
    header: BatchHeader,
    position: u64,
    /// The end of the batch before it.
    floor: Offset,
}

/// The state of a segment's log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    Intact,
    /// All batches are valid, but they are not those that were written last.
    Outdated,
    Damaged,
}

/// The examination of one segment. It reads in steps, and holds no lock.
#[derive(Debug)]
pub struct Examination {
    pub(super) shared: Arc<Shared>,
    pub(super) segment: Arc<Segment>,
    /// What was known when it began. The active segment can grow meanwhile.
    pub(super) known: Health,
    pub(super) extent: Extent,
    /// `None` if the leader epochs of the log cannot be relied on.
    epochs: Option<Arc<Epochs>>,
    /// `None` before the first step, and if the file is missing.
    pub(super) file: Option<Arc<dyn DiskFile>>,
    /// The number of bytes to read.
    pub(super) size: u64,
    position: u64,
    pub(super) runs: Vec<Run>,
    last: Option<LastBatch>,
    has_unreadable_bytes: bool,
    pub(super) has_gaps: bool,
    /// The number of abort markers. It counts them only in a segment that has no summary of its batches.
    pub(super) aborts: u32,
    /// The summary of all batches with a valid checksum.
    pub(super) found: Summary,
    pub(super) index: IndexBuilder,
}

impl LogReader {
    /// Begins to examine the segment that has an offset, or else the first one. Returns `None` if the log has no segment from there on.
    pub fn examine(&self, from: Offset, config: &LogConfig) -> Option<Examination> {
        let (segment, next) = self.segment_at(from)?;
        let known = segment.health();
        let is_active = known.summary.state == SegmentState::Active;
        let end = if is_active { known.summary.end } else { next };
        if from >= end && !known.is_suspect {
            return None;
        }
        let epochs = self.shared.reliable_epochs();
        Some(Examination::new(&self.shared, segment, known, Extent::ending_at(end), epochs, config))
    }
}

impl Examination {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        segment: Arc<Segment>,
        known: Health,
        extent: Extent,
        epochs: Option<Arc<Epochs>>,
        config: &LogConfig,
    ) -> Self {
        let interval = Some(known.summary.index_interval).filter(|interval| *interval > 0);
        let interval = interval.unwrap_or(config.index_interval_bytes);
        Self {
            shared: Arc::clone(shared),
            known,
            extent,
            epochs,
            file: None,
            size: 0,
            position: 0,
            runs: Vec::new(),
            last: None,
            has_unreadable_bytes: false,
            has_gaps: false,
            aborts: 0,
            found: Summary::empty(segment.base, interval),
            index: IndexBuilder::new(segment.base, interval),
            segment,
        }
    }

    /// Returns the offsets of the segment.
    pub fn offsets(&self) -> Range<Offset> {
        self.segment.base..self.extent.end
    }

    /// Returns the number of bytes that it has read.
    pub const fn position(&self) -> u64 {
        self.position
    }

    /// Returns true if the segment was the active one. It must then be closed and examined again before it can be mended.
    pub fn is_of_active(&self) -> bool {
        self.known.summary.state == SegmentState::Active && !self.extent.is_open_ended
    }

    /// Returns false if the segment was deleted, truncated or cleaned since the examination began.
    pub fn is_current(&self) -> bool {
        let is_unchanged = self.is_of_active() || self.segment.summary() == self.known.summary;
        is_unchanged && self.shared.segments.load().iter().any(|segment| Arc::ptr_eq(segment, &self.segment))
    }

    /// Returns true if the segment is closed and intact, and was written without a summary. Call it after the last
    /// step.
    pub fn lacks_only_summary(&self) -> bool {
        self.known.summary.content.is_none() && !self.is_of_active() && self.finding() == Finding::Intact
    }

    /// Adds the segment to the suspects of its log.
    pub fn suspect(&self) {
        self.segment.suspect();
    }

    /// Removes the segment from the suspects, because it is sound.
    pub fn acquit(&self) {
        // The suspicion can come from a file that was replaced after it was opened.
        self.segment.close_files();
        self.segment.change_health(|health| health.is_suspect = false);
    }

    /// Reads about `bytes` further bytes. Returns true when it has read the whole segment. Blocks.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn advance(&mut self, bytes: u64) -> Result<bool, StorageError> {
        let path = self.segment.path(Kind::Log);
        if self.file.is_none() {
            self.open(&path)?;
        }
        let Some(file) = self.file.clone() else { return Ok(true) };
        let until = self.position.saturating_add(bytes.max(1)).min(self.size);
        while self.position < until {
            // A new walk accepts any offset, so a batch that overlaps the one before it is judged here.
            let mut walk = Walk::new(&*file, &path, self.position, self.size, Offset::ZERO, SCAN, true);
            let began = self.position;
            while self.position < until
                && let WalkStep::Batch(header) = walk.step()?
            {
                if self.known.summary.content.is_none() {
                    let control = read_control(&header, &*file, &path, self.position)?;
                    let marker = control.and_then(|records| Marker::read(&header, &records));
                    self.aborts += u32::from(marker.is_some_and(|marker| !marker.committed));
                }
                self.judge(&header);
                self.position = walk.position();
            }
            if self.position == began {
                self.skip_unreadable(&*file, &path)?;
            }
        }
        let is_done = self.position >= self.size;
        if is_done && self.has_moved_batch() {
            self.runs = self.unmoved_runs(&*file, &path)?;
        } else if is_done && let Some(last) = self.last.filter(|last| self.is_unconfirmed(last)) {
            self.drop_last(last);
            self.last = None;
        }
        Ok(is_done)
    }

    /// Opens the file by its name, because the segment can still have one open that was deleted or replaced.
    fn open(&mut self, path: &Path) -> Result<(), StorageError> {
        let file = match self.shared.dir.disk.open(path, Open::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened.map_err(StorageError::io("open", path))?,
        };
        self.size = file.len().map_err(StorageError::io("stat", path))?;
        if self.is_of_active() {
            self.size = self.size.min(self.known.summary.size);
        }
        self.file = Some(file);
        Ok(())
    }

    /// Adds a batch with a valid checksum to the runs, unless its offset or its leader epoch is wrong.
    fn judge(&mut self, header: &BatchHeader) {
        self.found.add(header);
        self.index.batch(header, header.base_offset, self.position);
        // Only a summary of the batches shows that their epochs were ever in order.
        let checks_epochs = self.known.summary.content.is_some();
        let newest = if self.position < self.known.summary.size {
            self.known.summary.newest_epoch
        } else {
            LeaderEpoch::new(i32::MAX)
        };
        let has_wrong_epoch = match &self.epochs {
            Some(epochs) => !fits_epochs(header, epochs),
            None => header.leader_epoch > newest && self.known.summary.end >= header.next_offset(),
        };
        if header.next_offset() > self.extent.limit || checks_epochs && has_wrong_epoch {
            self.last = None;
            return;
        }
        if let Some(last) = self.last {
            let overlaps = header.base_offset < last.header.next_offset();
            let goes_back = checks_epochs && header.leader_epoch < last.header.leader_epoch;
            // Either of the two can be the wrong one, unless the earlier one begins exactly where it must.
            if goes_back || overlaps && last.header.base_offset > last.floor {
                self.drop_last(last);
            }
            // If the earlier one were where it must be, this one would follow it.
            let is_right = header.base_offset == last.floor.plus(last.header.last_offset_delta.into()).next();
            if goes_back || overlaps {
                self.last = None;
            }
            if goes_back || overlaps && !is_right {
                return;
            }
        }
        let floor = self.floor();
        if header.base_offset < floor {
            return;
        }
        self.has_gaps |= header.base_offset > floor || header.records_count <= header.last_offset_delta;
        let end = self.position + header.total_len() as u64;
        match self.runs.last_mut().filter(|_| self.last.is_some()) {
            Some(run) => {
                run.offsets.end = header.next_offset();
                run.bytes.end = end;
            }
            None => {
                let start = if self.position == 0 { self.segment.base } else { header.base_offset };
                self.runs.push(Run { offsets: start..header.next_offset(), bytes: self.position..end });
            }
        }
        self.last = Some(LastBatch { header: *header, position: self.position, floor });
    }

    /// Returns true if the last batch of a log follows a gap, and nothing shows that its base offset is right.
    fn is_unconfirmed(&self, last: &LastBatch) -> bool {
        let is_unsynced = self.extent.is_open_ended && last.header.next_offset() > self.extent.synced;
        let has_summaries = self.known.evidence != Evidence::Absent;
        last.header.base_offset > last.floor && is_unsynced && has_summaries && !self.matches_summary()
    }

    fn drop_last(&mut self, last: LastBatch) {
        let Some(run) = self.runs.last_mut() else { return };
        run.offsets.end = last.floor;
        run.bytes.end = last.position;
        self.runs.pop_if(|run| run.bytes.is_empty());
    }

    /// Returns the end of the intact batches so far.
    pub(crate) fn floor(&self) -> Offset {
        self.runs.last().map_or(self.segment.base, |run| run.offsets.end)
    }

    fn skip_unreadable(&mut self, file: &dyn DiskFile, path: &Path) -> Result<(), StorageError> {
        self.has_unreadable_bytes = true;
        self.last = None;
        let was_written = self.position < self.known.summary.size && self.known.evidence == Evidence::Recorded;
        let bytes = self.position..self.size;
        let floor = self.floor();
        let next = if self.extent.is_open_ended && floor >= self.extent.synced {
            self.pass_unsynced_damage(file, path)?
        } else if floor >= self.extent.synced
            || self.extent.is_open_ended && !was_written && is_cut_off(file, path, bytes.clone(), floor)?
        {
            None
        } else {
            next_batch(file, path, bytes, &(floor..self.extent.limit))?
        };
        self.position = next.unwrap_or(self.size);
        Ok(())
    }

    /// Returns the end of unreadable bytes after the recovery point, if they are damage. What follows them then counts as synced.
    fn pass_unsynced_damage(&mut self, file: &dyn DiskFile, path: &Path) -> Result<Option<u64>, StorageError> {
        let Some(end) = end_of_damage(file, path, self.position..self.size, self.floor())? else { return Ok(None) };
        if let Some(next) = header_at(file, path, end)? {
            self.extent.synced = next.next_offset();
        } else if self.is_followed_at(self.extent.limit) {
            self.extent.end = self.extent.limit;
        }
        Ok(Some(end))
    }

    /// Returns true if all bytes are one run.
    pub(super) fn is_one_run(&self) -> bool {
        match self.runs.as_slice() {
            [] => self.size == 0,
            [run] => run.bytes == (0..self.size),
            _ => false,
        }
    }

    /// Returns true if the batches are those that the summary describes.
    pub(super) fn matches_summary(&self) -> bool {
        let summary = &self.known.summary;
        !self.has_unreadable_bytes && summary.size == self.size && summary.content == self.found.content
    }

    /// Returns true if the file can be one from before a compaction that has merged it with later segments.
    pub(super) fn may_be_older_version(&self) -> bool {
        let Summary { state, size, end, content, .. } = self.known.summary;
        let is_cleaned = content.is_some_and(|it| it.records < end.since(self.segment.base).unsigned_abs());
        state == SegmentState::Outdated
            || state == SegmentState::Closed && is_cleaned && !self.has_unreadable_bytes && size != self.size
    }

    pub(super) fn finding(&self) -> Finding {
        let Health { summary, evidence, .. } = self.known;
        let end = self.extent.end;
        if summary.state == SegmentState::Hole && self.size == 0 && self.file.is_some() {
            return Finding::Intact;
        }
        if self.file.is_none() {
            // The first write creates the file.
            return if end > self.segment.base { Finding::Damaged } else { Finding::Intact };
        }
        if self.matches_summary() && self.found.end <= self.extent.limit {
            return if summary.end >= end { Finding::Intact } else { Finding::Damaged };
        }
        let may_have_gaps = self.has_gaps || self.shared.dir.may_have_gap_after(self.segment.base);
        let may_end_early = evidence == Evidence::Absent && (may_have_gaps || end.since(self.found.end) > FAR);
        if !self.is_one_run() || self.found.end < end && !may_end_early {
            return Finding::Damaged;
        }
        // The summary is the older of the two files if it ends elsewhere, or if compaction explains the difference.
        let (Some(expected), Some(found)) = (summary.content, self.found.content) else { return Finding::Intact };
        let is_cleaned =
            found.records < expected.records || found.records == expected.records && self.size != summary.size;
        let is_put_back = summary.state == SegmentState::Hole && !self.shared.dir.may_have_gaps();
        if is_put_back || summary.end != self.found.end || is_cleaned && self.shared.dir.may_have_gaps() {
            Finding::Intact
        } else {
            Finding::Outdated
        }
    }

    /// Returns true if the segment and its derived files are as they should be. Call it after the last step. Blocks.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn is_sound(&mut self) -> Result<bool, StorageError> {
        let summary = self.known.summary;
        if self.finding() != Finding::Intact {
            return Ok(false);
        }
        if summary.state == SegmentState::Hole {
            return self.has_its_summary();
        }
        let has_files = self.wrong_indexes()?.is_empty() && self.segment.has_valid_aborted(&summary)?;
        if self.is_of_active() {
            // The writer changes the summary all the time, so it is not read.
            let has_summary = self.known.evidence != Evidence::Recorded
                || self.shared.dir.disk.stat(&self.segment.path(Kind::Summary)).is_ok();
            return Ok(has_files && has_summary && (self.is_one_run() || self.known.has_odd_epochs));
        }
        let fits_epochs = self.is_one_run() || self.known.has_odd_epochs;
        let is_described = self.matches_summary() && summary.max == Some(self.index.max);
        Ok(has_files && fits_epochs && is_described && self.has_its_summary()?)
    }

    pub(super) fn has_its_summary(&self) -> Result<bool, StorageError> {
        let stored = read_if_exists(&*self.shared.dir.disk, &self.segment.path(Kind::Summary), INDEX_LIMIT)?;
        Ok(stored.and_then(|bytes| Summary::decode(&bytes)) == Some(self.segment.summary()))
    }

    /// Returns the indexes whose files differ from what the batches give.
    pub(super) fn wrong_indexes(&mut self) -> Result<Vec<Kind>, StorageError> {
        let is_active = self.is_of_active();
        if is_active && self.known.summary.index_interval == 0 {
            return Ok(Vec::new());
        }
        if !is_active {
            self.index.finish();
        }
        let mut wrong = Vec::new();
        for (kind, expected) in [(Kind::TimeIndex, &self.index.time), (Kind::Index, &self.index.index)] {
            // The writer adds entries later than their batches, and goes on meanwhile.
            let written = if is_active { self.segment.indexed_bytes(kind).min(expected.len()) } else { expected.len() };
            let stored = read_if_exists(&*self.shared.dir.disk, &self.segment.path(kind), INDEX_LIMIT)?;
            let is_right = match is_active {
                true => stored.unwrap_or_default().get(..written) == expected.get(..written),
                false => stored.as_ref() == Some(expected),
            };
            if !is_right {
                wrong.push(kind);
            }
        }
        Ok(wrong)
    }
}

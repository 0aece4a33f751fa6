//! Writes the batches that another replica or the bucket has for a hole, or for an outdated segment.

use crate::clean::{Cleaned, Output};
use crate::reader::Shared;
use crate::segment::{Segment, fits_epochs};
use crate::summary::SegmentState;
use crate::walk::SCAN;
use crate::{LogConfig, LogReader, StorageError};
use millrace_model::rewrite::placeholder_for;
use millrace_model::{Batch, LeaderEpoch, Offset};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The segments that replace consecutive offsets of one segment. Their files are removed if it is dropped.
#[derive(Debug)]
pub struct Refill {
    shared: Arc<Shared>,
    segment: Arc<Segment>,
    /// The offsets of that segment.
    offsets: Range<Offset>,
    /// The offset after the batches so far.
    next: Offset,
    outputs: Vec<Output>,
    config: LogConfig,
    is_outdated: bool,
}

impl LogReader {
    /// Begins to replace the records of a closed segment from an offset on. Only a hole can be replaced in part.
    pub fn refill(&self, from: Offset, config: &LogConfig) -> Option<Refill> {
        let (segment, end) = self.segment_at(from).filter(|(segment, _)| segment.base < self.active_base())?;
        let offsets = segment.base..end;
        Some(Refill {
            shared: Arc::clone(&self.shared),
            next: if segment.is_hole() { from.max(segment.base) } else { segment.base },
            segment,
            offsets,
            outputs: Vec::new(),
            config: config.clone(),
            is_outdated: false,
        })
    }

    /// Returns false if the state of the log was read past a hole. A leader epoch can then begin earlier than the log says, and
    /// the last batches of producers and the markers of transactions can be unknown.
    pub fn has_reliable_state(&self) -> bool {
        !self.shared.lacks_state()
    }

    /// Returns true if the records of a hole can change that state. A snapshot covers the earlier ones.
    pub fn hides_state(&self, hole: &Range<Offset>) -> bool {
        hole.end.get() > self.shared.hidden_from.load(Ordering::Acquire)
    }
}

impl Refill {
    /// Returns the offsets that are still missing.
    pub const fn missing(&self) -> Range<Offset> {
        self.next..self.offsets.end
    }

    /// Makes the new segments outdated ones, because they can have records whose tombstones this log has removed.
    pub const fn set_outdated(&mut self) {
        self.is_outdated = true;
    }

    /// Adds the next batch of a log that has the same records, or has lost some only to compaction. Returns false if it
    /// does not fit, and adds nothing then. The caller must have verified its checksum. Blocks.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn push(&mut self, batch: &Batch) -> Result<bool, StorageError> {
        let header = batch.header();
        if header.next_offset() <= self.next {
            return Ok(true);
        }
        let is_inside = header.base_offset >= self.next && header.next_offset() <= self.offsets.end;
        // This log has never had such a batch: it was copied after a compaction had removed it.
        let is_foreign = self.shared.reliable_epochs().is_some_and(|epochs| !fits_epochs(header, &epochs));
        if header.base_offset >= self.offsets.end || is_foreign || !is_inside && header.records_count == 0 {
            return self.fill_upto(header.next_offset()).map(|()| true);
        }
        // The log start offset can be within a batch.
        let is_at_start = self.outputs.is_empty() && self.next <= self.shared.start();
        let is_first = self.shared.segments.load().first().is_some_and(|first| Arc::ptr_eq(first, &self.segment));
        if is_at_start && header.base_offset < self.next && (is_first || header.base_offset >= self.offsets.start) {
            self.next = header.base_offset;
        }
        if header.base_offset < self.next || header.next_offset() > self.offsets.end {
            return Ok(false);
        }
        self.write(batch).map(|()| true)
    }

    /// Covers the offsets before `end` with batches that have no records, as the cleaner leaves them. Blocks.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn fill_upto(&mut self, end: Offset) -> Result<(), StorageError> {
        let epochs = self.shared.epochs.load_full();
        while self.next < end.min(self.offsets.end) {
            // Each leader epoch gets a batch, so that a replica that copies them learns the same epochs.
            let epoch = epochs.before(self.next.next());
            let epoch_end = epochs.start_after(self.next).unwrap_or(end);
            let upto = end.min(self.offsets.end).min(epoch_end).min(self.next.plus(i32::MAX.into()));
            let batch = placeholder_for(self.next..upto, epoch.max(LeaderEpoch::new(0)));
            let failed = |error| StorageError::io("write", self.shared.dir.path())(std::io::Error::other(error));
            self.write(&batch.map_err(failed)?)?;
        }
        Ok(())
    }

    fn write(&mut self, batch: &Batch) -> Result<(), StorageError> {
        let header = batch.header();
        let has_room = |output: &Output| {
            let size = output.size() + batch.bytes().len() as u64;
            size <= self.config.segment_bytes.into() && header.last_offset().since(output.base()) <= i32::MAX.into()
        };
        if !self.outputs.last().is_some_and(has_room) {
            let interval = self.config.index_interval_bytes;
            let mut output = Output::new(Arc::clone(&self.shared.dir), self.next, interval, SCAN)?;
            output.change_summary(|summary| summary.aborted = None);
            self.outputs.last_mut().map_or(Ok(()), Output::release_buffer)?;
            self.outputs.push(output);
        }
        self.outputs.last_mut().map_or(Ok(()), |output| output.batch(header, batch.bytes()))?;
        self.next = header.next_offset();
        Ok(())
    }

    /// Returns the new segments for [`crate::Log::swap_in`], or `None` if they replace nothing. Call
    /// [`LogReader::derive_transactions`] afterwards. Blocks.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn finish(mut self) -> Result<Option<Cleaned>, StorageError> {
        let is_complete = self.missing().is_empty();
        let Some(first) = self.outputs.first().map(Output::base) else { return Ok(None) };
        if !is_complete && !self.segment.is_hole() {
            return Ok(None);
        }
        if self.is_outdated {
            for output in &mut self.outputs {
                output.change_summary(|summary| summary.state = SegmentState::Outdated);
            }
        }
        if !is_complete {
            let newest = self.segment.summary().max;
            self.outputs.push(Output::hole(Arc::clone(&self.shared.dir), self.missing(), newest)?);
        }
        let kept = (first > self.segment.base).then(|| Arc::clone(&self.segment));
        Output::finish_all(std::mem::take(&mut self.outputs), vec![Arc::clone(&self.segment)], kept).map(Some)
    }
}

impl Drop for Refill {
    fn drop(&mut self) {
        self.outputs.drain(..).for_each(Output::discard);
    }
}

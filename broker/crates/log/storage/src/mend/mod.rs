//! Finds the damage of a log, and repairs it.
//!
//! ```text
//! a read, the start or the scrubber          examine                  split                       refill
//! ─────────────────────────────────▶ suspect ───────▶ damaged ──▶ │ run │ hole │ run │ ─────────▶ │ run │ run │ run │
//!                                               └───▶ intact: its derived files are rebuilt       from another replica
//! ```
//!
//! A *hole* is a closed segment with an empty log file, which stands for the offsets up to the next segment. So all other
//! segments are intact, the rest of this crate needs to know little about damage, and a hole survives a restart.
//!
//! Invariants:
//! - No reader passes a hole, and none with `read_committed` gets a record whose transaction may have ended in one.
//! - No intact batch is given up. The unreadable bytes of a hole stay in `OFFSET.damaged`.
//! - New segments replace the old one as those of the cleaner do, the last one first. A crash in between leaves a
//!   segment that overlaps the next one, and the next start splits it again.
//! - The caller keeps flushes, retention, truncations and the cleaner away from a log while it changes its files here.

mod derive;
mod examine;
mod moved;
mod refill;
mod split;
mod torn;

pub use examine::Examination;
pub(crate) use examine::Extent;
pub use refill::Refill;
pub(crate) use torn::{end_of_damage, has_batch_after};

use crate::io::handover::lock;
use crate::segment::Segment;
use crate::summary::{SegmentState, Summary};
use crate::{LogReader, StorageError};
use millrace_model::{LeaderEpoch, Offset};
use std::ops::Range;
use std::sync::Arc;

/// What is wrong with a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Damage {
    /// The base offsets of the segments that must be examined.
    pub suspects: Vec<Offset>,
    /// The offsets of missing records.
    pub holes: Vec<Range<Offset>>,
    /// The offsets of segments that can have records which compaction has removed.
    pub outdated: Vec<Range<Offset>>,
    /// Whether a transaction index is missing. See [`LogReader::derive_transactions`].
    pub lacks_transactions: bool,
}

impl Damage {
    /// Returns true if nothing is wrong.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl LogReader {
    /// Returns what is known to be wrong with the log. Does not use the disk.
    pub fn damage(&self) -> Damage {
        let mut damage = Damage::default();
        let start = self.start_offset();
        for (segment, end) in with_ends(&self.segments(), self.end_offset()) {
            let health = segment.health();
            if health.is_suspect {
                damage.suspects.push(segment.base);
            }
            let offsets = segment.base.max(start)..end;
            match health.summary.state {
                _ if offsets.is_empty() => {}
                SegmentState::Hole => damage.holes.push(offsets),
                SegmentState::Outdated => damage.outdated.push(offsets),
                SegmentState::Active | SegmentState::Closed => {}
            }
            damage.lacks_transactions |= health.summary.aborted.is_none() && segment.size() > 0;
        }
        damage
    }

    /// Returns the names of the files that were damaged or missing, and have been rebuilt since the last call.
    pub fn take_rebuilt(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.shared.dir.rebuilt))
    }

    /// Sets [`crate::Checks::take_news`] if the log has damage or rebuilt files, because it is only now in use.
    pub fn announce_damage(&self) {
        if !self.damage().is_empty() || !lock(&self.shared.dir.rebuilt).is_empty() {
            self.shared.dir.announce_damage();
        }
    }

    /// Asks for an examination of all segments.
    pub fn suspect_all(&self) {
        self.segments().iter().for_each(|segment| segment.suspect());
    }

    /// Sets whether readers of the hole at an offset are told that no copy of its records exists.
    pub fn set_lost(&self, offset: Offset, is_lost: bool) {
        if let Some((segment, _)) = self.segment_at(offset) {
            segment.change_health(|health| health.is_lost = is_lost);
        }
    }

    /// Returns the offsets of the closed segments that may lack records, because they were cleaned or are holes.
    pub fn thinned_segments(&self) -> Vec<Range<Offset>> {
        let segments = self.segments();
        let is_thinned = |(segment, end): &(&Arc<Segment>, Offset)| {
            let Summary { state, content, .. } = segment.summary();
            let is_full = content.is_some_and(|content| content.records == end.since(segment.base).unsigned_abs());
            state != SegmentState::Active && !is_full
        };
        with_ends(&segments, self.end_offset()).filter(is_thinned).map(|(segment, end)| segment.base..end).collect()
    }

    /// Keeps the outdated segments as they are. Blocks.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn accept_outdated(&self) -> Result<(), StorageError> {
        for segment in self.segments().iter().filter(|segment| segment.summary().state == SegmentState::Outdated) {
            segment.replace_summary(Summary { state: SegmentState::Closed, ..segment.summary() })?;
        }
        Ok(())
    }

    /// Like [`Self::epoch_end`], but if damage hides the epoch of the record before the end, it counts as `epoch`. With an older one,
    /// a follower would truncate its own records of `epoch`, which can be the last copies.
    pub fn epoch_end_despite_damage(&self, epoch: LeaderEpoch, leader: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let was_reliable = self.has_reliable_state();
        let (known, end) = self.epoch_end(epoch, leader);
        if was_reliable && self.has_reliable_state() || end < Offset::ZERO {
            return (known, end);
        }
        let is_hidden = self.segment_at(end.plus(-1)).is_some_and(|(segment, segment_end)| {
            let health = segment.health();
            // The epochs are read again only after a hole was filled.
            let is_just_filled = segment_end == end && health.summary.newest_epoch > known;
            health.is_suspect || segment.is_hole() || is_just_filled
        });
        (if is_hidden { epoch } else { known }, end)
    }

    /// Returns the segment that has an offset, or else the first one, and the offset after it.
    fn segment_at(&self, offset: Offset) -> Option<(Arc<Segment>, Offset)> {
        let segments = self.segments();
        let at = segments.partition_point(|segment| segment.base <= offset).saturating_sub(1);
        let end = segments.get(at + 1).map_or_else(|| self.end_offset(), |next| next.base);
        Some((Arc::clone(segments.get(at)?), end))
    }
}

/// Returns the segments of a log that ends at `log_end`, each with the offset after it.
pub(crate) fn with_ends(segments: &[Arc<Segment>], log_end: Offset) -> impl Iterator<Item = (&Arc<Segment>, Offset)> {
    segments.iter().zip(segments.iter().skip(1).map(|next| next.base).chain([log_end]))
}

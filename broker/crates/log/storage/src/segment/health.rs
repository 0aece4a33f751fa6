//! What is known of the soundness of a segment: its summary, and whether it is suspected of damage.

use super::{Dir, Kind, Segment, lock};
use crate::StorageError;
use crate::io::Open;
use crate::summary::{SegmentState, Summary};
use millrace_model::Offset;
use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The bytes that reads may check each second although they are trusted (`storage/segment/verify.rs`). That takes about
/// 0.3 % of a processor.
const SPOT_CHECKS: u64 = 8 << 20;

/// What all logs of a node share for their checks.
#[derive(Debug)]
pub struct Checks {
    has_news: AtomicBool,
    allowance: AtomicU64,
}

impl Default for Checks {
    fn default() -> Self {
        Self { has_news: AtomicBool::new(false), allowance: AtomicU64::new(SPOT_CHECKS) }
    }
}

impl Checks {
    /// Returns true if a log has found or repaired damage since the last call. See [`crate::LogReader::damage`].
    pub fn take_news(&self) -> bool {
        self.has_news.swap(false, Ordering::AcqRel)
    }

    /// Lets reads make further spot checks. Call it every second.
    pub fn renew_allowance(&self) {
        self.allowance.store(SPOT_CHECKS, Ordering::Relaxed);
    }

    /// Returns true if a spot check of this size may be made.
    pub(super) fn spend(&self, bytes: u64) -> bool {
        self.allowance.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(bytes)).is_ok()
    }
}

/// How much a segment's summary is worth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// The writer has made it, or it was read from its file.
    Recorded,
    /// Its file is damaged, so the segment was written with a summary.
    Lost,
    /// It has no file: the segment was written without a summary, as Kafka's are.
    Absent,
}

/// What is known of the soundness of a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Health {
    pub(crate) summary: Summary,
    pub(crate) evidence: Evidence,
    /// A read has met something that cannot be right, and the segment has not been examined since.
    pub(crate) is_suspect: bool,
    /// It is a hole, and no copy of its records was found.
    pub(crate) is_lost: bool,
    /// It is intact, although the leader epochs of its batches do not fit those of the log. Old versions of Kafka wrote such logs.
    pub(crate) has_odd_epochs: bool,
    /// While its aborted transactions are unknown: the first offset of a record that can belong to one of them.
    pub(crate) undecided_from: Offset,
}

impl Health {
    pub(crate) const fn new(summary: Summary, evidence: Evidence) -> Self {
        Self {
            summary,
            evidence,
            is_suspect: false,
            is_lost: false,
            has_odd_epochs: false,
            undecided_from: Offset::ZERO,
        }
    }
}

impl Dir {
    /// Makes the node look at the damage of its logs.
    pub(crate) fn announce_damage(&self) {
        self.cache.checks().has_news.store(true, Ordering::Release);
    }

    /// Records that a file was damaged or missing, and has been derived from the others.
    pub(crate) fn note_rebuilt(&self, name: String) {
        let mut rebuilt = lock(&self.rebuilt);
        if !rebuilt.contains(&name) {
            rebuilt.push(name);
        }
        self.announce_damage();
    }
}

impl Segment {
    pub(crate) fn health(&self) -> Health {
        *lock(&self.health)
    }

    pub(crate) fn change_health(&self, change: impl FnOnce(&mut Health)) {
        change(&mut lock(&self.health));
    }

    pub(crate) fn summary(&self) -> Summary {
        lock(&self.health).summary
    }

    /// Changes the summary in memory.
    pub(crate) fn change_summary(&self, change: impl FnOnce(&mut Summary)) {
        change(&mut lock(&self.health).summary);
    }

    pub(crate) fn is_hole(&self) -> bool {
        self.size() == 0 && self.summary().state == SegmentState::Hole
    }

    /// Writes the summary over the old one, without a sync. A torn write leaves none.
    pub(crate) fn write_summary(self: &Arc<Self>) -> Result<(), StorageError> {
        let file = self.open(Kind::Summary, Open::Create).map_err(self.failed("create", Kind::Summary))?;
        let bytes = self.summary().encode();
        file.write_all_at(0, &mut [IoSlice::new(&bytes)]).map_err(self.failed("write", Kind::Summary))?;
        self.change_health(|health| health.evidence = Evidence::Recorded);
        Ok(())
    }

    /// Replaces the summary of a closed segment, and syncs it.
    pub(crate) fn replace_summary(&self, summary: Summary) -> Result<(), StorageError> {
        let path = self.path(Kind::Summary);
        self.dir.disk.replace_synced(&path, &summary.encode()).map_err(StorageError::io("write", path))?;
        self.change_health(|health| {
            health.summary = summary;
            health.evidence = Evidence::Recorded;
        });
        self.close_files();
        Ok(())
    }

    /// Returns true if the summary was put in place after its last write, as `cp -a` and backup programs do.
    pub(crate) fn has_copied_summary(&self) -> bool {
        self.dir.disk.stat(&self.path(Kind::Summary)).is_ok_and(|stat| stat.changed_ms > stat.modified_ms)
    }

    /// Asks for an examination of the segment.
    pub(crate) fn suspect(&self) {
        self.change_health(|health| health.is_suspect = true);
        self.dir.announce_damage();
    }

    /// Suspects the segment if an error shows that one of its files is damaged or missing.
    pub(crate) fn suspect_after(&self, error: &StorageError) {
        if error.is_damage() {
            self.suspect();
        }
    }

    /// Suspects the segment, and returns the error for the reader.
    pub(crate) fn corrupt(&self, kind: Kind, position: u64, reason: impl Into<String>) -> StorageError {
        self.suspect();
        StorageError::Corrupt { path: self.path(kind), position, reason: reason.into() }
    }

    /// Returns the error for a reader that needs the records of this hole, which ends at `end`.
    pub(crate) fn missing(&self, end: Offset) -> StorageError {
        StorageError::Hole { offsets: self.base..end, is_lost: self.health().is_lost }
    }

    /// Returns the name of one of its files.
    pub(crate) fn file_name(&self, kind: Kind) -> String {
        format!("{:020}.{}", self.base.get(), kind.extension())
    }
}

//! The cheap checks before a log is loaded: its files are compared with their summaries, and no batch is read.

use super::{OpenContext, failed_sync, local_start, start_marker};
use crate::StorageError;
use crate::io::{Open, overlapped, read_if_exists};
use crate::segment::{Dir, Evidence, Health, Kind, Segment};
use crate::summary::{self, AbortedSum, SegmentState, Summary};
use crate::transactions::ENTRY;
use millrace_model::{IntoOrdered as _, Offset};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The name of the empty file that exists from when a log is found to lack its last records until the cluster knows that.
pub(crate) const LOST_END: &str = "lost-end";
/// The files of a log with more segments are read by several threads.
const FEW_SEGMENTS: usize = 64;
/// A larger file is no summary.
const SUMMARY_LIMIT: u64 = 4096;

/// The files in a log's directory, by type.
#[derive(Default)]
pub(super) struct Names {
    pub(super) segments: Vec<Offset>,
    pub(super) snapshots: Vec<Offset>,
    pub(super) leftovers: Vec<String>,
    /// Cleaned segments that have not replaced the old ones yet.
    pub(super) swaps: Vec<Offset>,
    pub(super) start_markers: Vec<Offset>,
    /// The files of segments besides their log files.
    companions: BTreeSet<(Offset, Kind)>,
    pub(super) has_failed_sync: bool,
    pub(super) has_start_file: bool,
    pub(super) has_lost_end: bool,
}

impl Names {
    pub(super) fn list(dir: &Dir) -> Result<Self, StorageError> {
        dir.disk.list(&dir.path()).map(Self::sort_out).map_err(StorageError::io("list", dir.path()))
    }

    fn sort_out(names: Vec<String>) -> Self {
        let mut sorted = Self::default();
        let mut companions = Vec::new();
        for name in names {
            sorted.has_failed_sync |= name == failed_sync::MARKER;
            sorted.has_start_file |= name == local_start::FILE;
            sorted.has_lost_end |= name == LOST_END;
            sorted.start_markers.extend(start_marker::parse(&name));
            let Some((stem, extension)) = name.rsplit_once('.') else { continue };
            match (extension, base_offset(stem)) {
                ("log", Some(offset)) => sorted.segments.push(offset),
                ("snapshot", Some(offset)) => sorted.snapshots.push(offset),
                ("deleted" | "tmp" | "cleaned", _) => sorted.leftovers.push(name),
                ("swap", _) => {
                    sorted.swaps.extend(stem.strip_suffix(".log").and_then(base_offset));
                    // These files are renamed before leftover files are removed.
                    sorted.leftovers.push(name);
                }
                (_, Some(offset)) => companions.extend(Kind::of(extension).map(|kind| (offset, kind))),
                _ => {}
            }
        }
        sorted.segments.sort();
        sorted.snapshots.sort();
        sorted.start_markers.sort();
        sorted.companions = companions.into_set();
        sorted
    }

    fn has(&self, base: Offset, kind: Kind) -> bool {
        self.companions.contains(&(base, kind))
    }

    /// Removes temporary files, and the files of segments that have no log file. A crash can interrupt the removal of a
    /// segment, and a later one with its base offset would get its indexes.
    pub(super) fn remove_leftovers(&self, dir: &Dir) {
        let orphans = self.companions.iter().filter(|(base, _)| self.segments.binary_search(base).is_err());
        let orphans = orphans.map(|(base, kind)| dir.file(*base, kind.extension()));
        let old_markers = self.start_markers.iter().rev().skip(1).map(|offset| start_marker::path(dir, *offset));
        for path in self.leftovers.iter().map(|name| dir.path().join(name)).chain(orphans).chain(old_markers) {
            if let Err(error) = dir.remove(path) {
                tracing::warn!(%error, "a temporary file cannot be removed");
            }
        }
    }

    /// Creates empty log files in place of a first or a last segment that is missing. They are then treated like emptied ones.
    /// Returns true if it has created one.
    pub(super) fn add_missing(&self, dir: &Dir, context: &OpenContext) -> Result<bool, StorageError> {
        let start = context.log_start.unwrap_or(Offset::ZERO);
        let create = |base: Offset, kind: Kind| {
            let path = dir.file(base, kind.extension());
            dir.disk.open(&path, Open::Create).map(|_| true).map_err(StorageError::io("create", path))
        };
        if self.knows_start(context) && self.segments.first().is_some_and(|first| *first > start) {
            create(start, Kind::Summary)?;
            return create(start, Kind::Log);
        }
        // A power loss can leave any of the files of an unsynced segment.
        let is_believed = context.clean_shutdown || context.same_boot;
        if is_believed && let Some(base) = self.summarized_after_last(dir, start)? {
            return create(base, Kind::Log);
        }
        if self.segments.is_empty() && context.synced_and_committed().is_some_and(|end| end > start) {
            return create(start, Kind::Log);
        }
        // With a summary that cannot be read, the high watermark counts.
        if self.segments.is_empty() && is_believed && !context.foreign && context.high_watermark > Some(start) {
            create(start, Kind::Summary)?;
            return create(start, Kind::Log);
        }
        Ok(false)
    }

    /// Returns true if no retention can have moved the start of the log beyond the one in `context`.
    fn knows_start(&self, context: &OpenContext) -> bool {
        // A log with summaries has had a marker for each deletion.
        if self.companions.iter().any(|(_, kind)| *kind == Kind::Summary) {
            return true;
        }
        // A log without summaries has only the checkpoint, which follows a deletion later. The renamed files stay about
        // as long.
        let Some(start) = context.log_start.filter(|_| !context.foreign) else { return false };
        let is_deleting = self.leftovers.iter().any(|name| name.ends_with(".deleted"));
        // If a replica is wrong about it, it learns the start from the others.
        let is_plausible = context.is_replicated || self.has(start, Kind::Index);
        context.clean_shutdown || is_plausible && !is_deleting
    }

    /// Returns the base offset of a segment that continues the log, and of which only the summary is left.
    fn summarized_after_last(&self, dir: &Dir, start: Offset) -> Result<Option<Offset>, StorageError> {
        let last = self.segments.last().copied();
        let after = self.companions.range((last.map_or(Offset::ZERO, Offset::next), Kind::Log)..);
        for (base, _) in after.filter(|(_, kind)| *kind == Kind::Summary) {
            let Some(summary) = read_summary(dir, *base)?.filter(|it| it.end > start.max(*base)) else { continue };
            let is_next = match last {
                Some(last) => {
                    read_summary(dir, last)?.is_some_and(|it| it.state != SegmentState::Active && it.end == *base)
                }
                None => summary.state == SegmentState::Active,
            };
            if is_next {
                return Ok(Some(*base));
            }
        }
        Ok(None)
    }

    /// Returns the segments. Closed ones that do not fit their summaries are suspects.
    pub(super) fn segments(&self, dir: &Arc<Dir>) -> Result<Vec<Arc<Segment>>, StorageError> {
        let nexts = self.segments.iter().skip(1).copied().map(Some).chain([None]);
        let bounds: Vec<_> = self.segments.iter().copied().zip(nexts).collect();
        let inspect = |(base, next): &(Offset, Option<Offset>)| self.segment(dir, *base, *next);
        if bounds.len() <= FEW_SEGMENTS {
            return bounds.iter().map(inspect).collect();
        }
        overlapped(&*dir.disk, &bounds, inspect).collect()
    }

    fn segment(&self, dir: &Arc<Dir>, base: Offset, next: Option<Offset>) -> Result<Arc<Segment>, StorageError> {
        let size_of = |kind: Kind| {
            let path = dir.file(base, kind.extension());
            dir.disk.stat(&path).map(|stat| stat.len).map_err(StorageError::io("stat", path))
        };
        let size = size_of(Kind::Log)?;
        let segment = Arc::new(Segment::new(Arc::clone(dir), base, size, next.is_some()));
        let state = if next.is_some() { SegmentState::Closed } else { SegmentState::Active };
        let assumed = Summary::assumed(state, size, next.unwrap_or(base));
        let has_indexes = self.has(base, Kind::Index) && self.has(base, Kind::TimeIndex);

        let mut health = match self.has(base, Kind::Summary).then(|| read_summary(dir, base)).transpose()? {
            Some(Some(summary)) => Health::new(summary, Evidence::Recorded),
            Some(None) => Health::new(Summary { aborted: None, ..assumed }, Evidence::Lost),
            None => {
                let aborted = match self.has(base, Kind::Aborted) {
                    true => Some(AbortedSum::of(&segment.read_plausible_aborted()?)),
                    // Whoever has removed the other indexes has probably removed this one, too.
                    false => (has_indexes || next.is_none()).then(AbortedSum::default),
                };
                Health::new(Summary { aborted, ..assumed }, Evidence::Absent)
            }
        };
        if let Some(next) = next {
            let summary = health.summary;
            let aborted_bytes = summary.aborted.map_or(0, |sum| u64::from(sum.entries) * ENTRY as u64);
            let has_aborted =
                aborted_bytes == 0 || self.has(base, Kind::Aborted) && size_of(Kind::Aborted)? >= aborted_bytes;
            let is_sound = match (health.evidence, summary.state) {
                (Evidence::Lost, _) | (_, SegmentState::Active) => false,
                (Evidence::Absent, _) => has_indexes && (size > 0 || dir.may_have_gap_after(base)),
                (Evidence::Recorded, SegmentState::Hole) => size == 0,
                (Evidence::Recorded, _) => summary.size == size && summary.end == next && has_indexes && has_aborted,
            };
            health.is_suspect = !is_sound;
            if summary.state == SegmentState::Active {
                health.summary.state = SegmentState::Closed;
            }
            if let Some(max) = summary.max.filter(|_| is_sound) {
                segment.set_max_timestamp(max);
            }
        }
        segment.change_health(|known| *known = health);
        Ok(segment)
    }
}

/// Returns the summary of a segment, or `None` if its file is missing or damaged.
fn read_summary(dir: &Dir, base: Offset) -> Result<Option<Summary>, StorageError> {
    match read_if_exists(&*dir.disk, &dir.file(base, Kind::Summary.extension()), SUMMARY_LIMIT) {
        Err(StorageError::Io { source, .. }) if source.kind() == std::io::ErrorKind::FileTooLarge => Ok(None),
        read => Ok(read?.filter(|bytes| bytes.len() >= summary::LEN).and_then(|bytes| Summary::decode(&bytes))),
    }
}

/// Parses the base offset in a file name. Returns `None` unless it has exactly 20 digits.
pub(super) fn base_offset(stem: &str) -> Option<Offset> {
    let digits = stem.len() == 20 && stem.bytes().all(|byte| byte.is_ascii_digit());
    stem.parse().ok().filter(|_| digits).map(Offset::new)
}

//! Opens and recovers a log. How much must be read depends on how the node stopped:
//!
//! | the node stopped by | trusted | read |
//! |---|---|---|
//! | a clean shutdown | everything | the headers of the batches after the last index entry |
//! | a process crash | everything up to the last index entry, because the page cache survives | the batches after the last index entry, whole; headers after the newest snapshot |
//! | a power loss, or unknown | everything before the recovery point | every byte from the segment of the recovery point on; the indexes are rebuilt |
//!
//! A failed sync counts as a power loss, however the node stopped (see `failed_sync`).
//!
//! In all cases the files are compared with their summaries (`inspect`). If that or the recovery finds damage in what was trusted,
//! the attempt ends, the suspected segments are mended (`storage/mend/mod.rs`), and the log is loaded again.

use super::inspect::Names;
use super::{Active, INDEX_WAITING, Log, legacy, local_start, start_marker};
use crate::data_dir::FailedSyncs;
use crate::epochs::Epochs;
use crate::generations::Generations;
use crate::index::{INDEX_ENTRY, IndexBuilder, MaxTimestamp, TIME_ENTRY, parse_index, parse_time};
use crate::io::{Disk, DiskFile, Open};
use crate::mend::{end_of_damage, has_batch_after};
use crate::producers::Producers;
use crate::reader::{NOTHING_HIDDEN, Shared};
use crate::segment::{Access, Dir, Evidence, FileCache, Health, Kind, Segment};
use crate::summary::{AbortedSum, SegmentState, Summary};
use crate::tail::{Border, Tail};
use crate::walk::{SCAN, Walk, WalkStep};
use crate::{LogConfig, StorageError};
use arc_swap::ArcSwap;
use millrace_model::batch::HEADER_LEN;
use millrace_model::{Clock, Offset, Timestamp, lock};
use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64};

/// What the caller knows about a log before it is opened.
#[derive(Clone, Debug, Default)]
pub struct OpenContext {
    /// Whether the directory was just created and is empty.
    pub fresh: bool,
    /// Whether the last shutdown was clean.
    pub clean_shutdown: bool,
    /// Whether the machine has not been restarted since, nor the volume mounted again. Unsynced writes are then still in the page cache.
    pub same_boot: bool,
    /// The recovery point: everything before this offset is synced.
    pub recovery_point: Option<Offset>,
    /// The high watermark of the last checkpoint.
    pub high_watermark: Option<Offset>,
    /// Whether the partition has other replicas.
    pub is_replicated: bool,
    /// The log start offset, if records were deleted within a segment.
    pub log_start: Option<Offset>,
    /// Whether Kafka may have written the log. Kafka's log cleaner leaves offset gaps between segments, Millrace's does not.
    pub foreign: bool,
    /// The offset that no cleaner has passed, if it is known.
    pub cleaned_upto: Option<Offset>,
    /// Limits the open files of all logs that share it.
    pub files: Arc<FileCache>,
    /// Records a failed sync if the directory of the log cannot.
    pub failed_syncs: Arc<FailedSyncs>,
}

impl OpenContext {
    /// Returns the offset before which the log must have all records.
    pub(super) fn synced_and_committed(&self) -> Option<Offset> {
        self.recovery_point.min(self.high_watermark).filter(|_| !self.foreign)
    }

    /// Returns true if a replicated log has only committed records before the segment at `next`. No truncation can then have left
    /// that segment behind. So what is missing before it is a hole for the other replicas to fill, even if it may not have been synced.
    pub(super) fn is_committed_before(&self, next: Offset) -> bool {
        self.is_replicated && !self.foreign && self.high_watermark >= Some(next)
    }
}

/// Statistics of the recovery of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The number of bytes that were removed: incomplete batches and everything after them.
    pub cut_bytes: u64,
    /// Whether intact batches were among them. They followed bytes that a power loss can have left unwritten, but damage looks the same.
    pub has_cut_batches: bool,
    /// The number of segments that were read completely.
    pub checked_segments: usize,
    /// The number of log bytes that were scanned to restore the state of producers.
    pub replayed_bytes: u64,
}

/// The result of scanning a segment.
struct Scanned {
    index: IndexBuilder,
    /// The number of entries that are already in the index files.
    written: (u32, u32),
    /// Whether the index files were longer and have been truncated.
    trimmed: bool,
    size: u64,
    end: Offset,
    rest: Rest,
    /// The summary of the batches that were read.
    summary: Summary,
    has_control: bool,
    /// Whether a gap precedes the last batch that was read.
    ends_after_gap: bool,
}

// No checksum covers a base offset. One that was raised leaves a gap before its batch, and it is the next batch that does not fit.
impl Scanned {
    const fn is_torn(&self) -> bool {
        matches!(self.rest, Rest::Torn(_))
    }

    /// Returns true if a power loss does not explain how a segment ends, whose successor begins at `next`.
    fn shows_damage_before(&self, next: Offset, may_end_early: bool, context: &OpenContext) -> bool {
        let overlaps = self.is_torn() || self.end > next;
        let is_short = self.end < next && !may_end_early;
        let lacks_synced = is_short && context.recovery_point.is_some_and(|point| self.end < point);
        let lacks_committed = (overlaps || is_short) && context.is_committed_before(next);
        lacks_synced || lacks_committed || overlaps && self.ends_after_gap
    }

    /// Returns true if a power loss does not explain how the last segment ends, or if nothing confirms its last offsets.
    fn shows_damage_at_end(&self, segment: &Segment, context: &OpenContext) -> bool {
        let lacks_synced = self.size < segment.size() && context.recovery_point.is_some_and(|point| self.end < point);
        let ends_unsynced = context.recovery_point.is_some_and(|point| self.end > point);
        let can_be_copied = context.is_replicated && segment.health().evidence != Evidence::Absent;
        lacks_synced || self.ends_after_gap && (self.is_torn() || ends_unsynced && can_be_copied)
    }
}

/// The bytes after the last complete batch of a segment.
enum Rest {
    Nothing,
    /// Zeros: preallocated space, or space that the file system extended without writing the data.
    Zeros,
    Torn(String),
}

impl Log {
    /// Opens the log in the existing directory `dir`, and recovers it if `context` requires that.
    ///
    /// # Errors
    /// If the disk fails, and [`StorageError::Corrupt`] for messages of formats v0 and v1 that cannot be converted.
    pub fn open(
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
        dir: PathBuf,
        config: LogConfig,
        mut context: OpenContext,
    ) -> Result<Self, StorageError> {
        let mut dir = Dir::new(disk, dir, Arc::clone(&context.files));
        dir.cleaned_upto = context.cleaned_upto;
        dir.same_boot = context.same_boot;
        let dir = Arc::new(dir);
        dir.allow_gaps(config.cleanup.compact || context.foreign);
        let mut examined = BTreeSet::new();
        loop {
            let names = if context.fresh { Names::default() } else { tidy(&dir, &config, &mut context)? };
            let mut log = Self::without_files(Arc::clone(&dir), Arc::clone(&clock), config.clone(), &context);
            let loaded = log.load_files(&names, &context, &examined);
            if log.mend_suspects(&context, &mut examined)? {
                continue;
            }
            loaded?;
            // The log may stay idle, and a node can have more partitions than file descriptors.
            log.active.segment.close_files();
            return Ok(log);
        }
    }

    /// Loads the log, unless it suspects a segment that is not among the `examined` ones.
    fn load_files(
        &mut self,
        names: &Names,
        context: &OpenContext,
        examined: &BTreeSet<Offset>,
    ) -> Result<(), StorageError> {
        self.snapshots.clone_from(&names.snapshots);
        self.has_start_file = names.has_start_file;
        self.has_lost_end = names.has_lost_end;
        if names.segments.is_empty() {
            // They describe truncated records, and would look valid once the log has grown past their offsets.
            self.remove_snapshots(|_| true)?;
            if self.start_state()?.is_some() {
                self.load_state(true, false)?;
            }
        } else if !self.load(names.segments(&self.shared.dir)?, context, examined)? {
            return Ok(());
        }
        if names.has_failed_sync {
            self.write_again()?;
        }
        if self.active.segment.summary().aborted.is_none() {
            self.close_active()?;
        }
        self.reader().derive_transactions()
    }

    /// Creates a log without segments.
    fn without_files(dir: Arc<Dir>, clock: Arc<dyn Clock>, config: LogConfig, context: &OpenContext) -> Self {
        let start = context.log_start.unwrap_or(Offset::ZERO);
        let segment = Segment::empty(Arc::clone(&dir), start, config.index_interval_bytes);
        let active = Active::new(Arc::clone(&segment), config.index_interval_bytes, clock.now());
        let shared = Shared {
            dir,
            segments: ArcSwap::from_pointee(vec![segment]),
            tail: Tail::new(Border { offset: start, segment: start, position: 0 }),
            start: AtomicI64::new(start.get()),
            epochs: ArcSwap::default(),
            generations: ArcSwap::default(),
            failed: AtomicBool::new(false),
            has_missed_flush: AtomicBool::new(false),
            failed_syncs: Arc::clone(&context.failed_syncs),
            hidden_from: AtomicI64::new(NOTHING_HIDDEN),
        };
        Self {
            shared: Arc::new(shared),
            clock,
            config,
            active,
            end: start,
            producers: Producers::default(),
            epochs: Epochs::default(),
            generations: Generations::default(),
            has_generations_file: false,
            history_start: None,
            has_start_file: false,
            is_replicated: context.is_replicated,
            has_lost_end: false,
            replayed: start..start,
            checkpoint_sums: None,
            checkpoints_changed: false,
            checkpoints_unsynced: false,
            writeback: super::writeback::Writeback::default(),
            cut_task: None,
            since_snapshot: 0,
            batches_since_snapshot: 0,
            snapshots: Vec::new(),
            snapshot_task: None,
            recovery_point: start,
            unsynced: Vec::new(),
            aborted_unsynced: false,
            dir_unsynced: false,
            deleted: VecDeque::new(),
            recovered: Recovered::default(),
        }
    }

    /// Returns false if it suspects a segment that is not among the `examined` ones.
    fn load(
        &mut self,
        mut segments: Vec<Arc<Segment>>,
        context: &OpenContext,
        examined: &BTreeSet<Offset>,
    ) -> Result<bool, StorageError> {
        let believed = context.clean_shutdown || context.same_boot;
        let has_suspects = |segments: &[Arc<Segment>]| {
            segments.iter().any(|it| it.health().is_suspect && !examined.contains(&it.base))
        };
        self.shared.segments.store(Arc::new(segments.clone()));
        // The offset from which on the transaction indexes are restored from the batches.
        let mut replay_from = if believed { None } else { self.check_segments(&mut segments, context, examined)? };
        self.shared.segments.store(Arc::new(segments.clone()));
        let (Some(first), Some(last)) = (segments.first().map(|first| first.base), segments.last()) else {
            return Ok(true);
        };
        if has_suspects(&segments) {
            return Ok(false);
        }
        let Some(is_summary_usable) = self.load_active(last, context, examined.contains(&last.base))? else {
            return Ok(false);
        };
        self.checkpoint_sums = last.summary().checkpoints.filter(|_| is_summary_usable);
        let trusted_upto = self.resume_summary(is_summary_usable)?;
        replay_from = replay_from.into_iter().chain(trusted_upto).min();
        let start = context.log_start.unwrap_or(first).max(first);
        let base = self.active.base();
        let border = Border { offset: self.end, segment: base, position: self.active.size };
        self.shared.tail.reset(border);
        self.shared.start.store(start.get(), std::sync::atomic::Ordering::Release);
        if start > self.end {
            return self.remove_records(start).map(|()| true);
        }
        self.recovery_point = if context.clean_shutdown {
            self.end
        } else {
            context.recovery_point.unwrap_or(first).clamp(first, self.end)
        };
        if !context.clean_shutdown {
            if context.recovery_point.unwrap_or(Offset::ZERO) < first {
                // Retention has renamed unsynced segments. If a power loss restored them, the new recovery point would
                // vouch for them.
                self.shared.dir.sync()?;
            }
            // All of it may be unsynced after a process crash.
            self.note_unsynced();
            self.dir_unsynced = true;
            self.active.index_unsynced = true;
            self.aborted_unsynced = true;
            self.checkpoints_unsynced = true;
        }
        let known_until = if believed { self.end } else { self.recovery_point };
        self.remove_snapshots(|offset| offset > known_until || replay_from.is_some_and(|from| offset > from))?;
        self.load_state(believed, believed)?;
        Ok(true)
    }

    /// Makes a segment the active one, and finds the end of the log. Returns whether the segment has at least the batches of its
    /// summary, or `None` if it must be examined first.
    fn load_active(
        &mut self,
        segment: &Arc<Segment>,
        context: &OpenContext,
        is_examined: bool,
    ) -> Result<Option<bool>, StorageError> {
        self.active = Active::new(Arc::clone(segment), self.config.index_interval_bytes, self.clock.now());
        self.active.size = segment.size();
        // The indexes of a segment that was just scanned are new, so it is not scanned again.
        let checks = context.same_boot && !context.clean_shutdown;
        let scanned = (segment.size() > 0).then(|| self.scan(segment, true, checks)).transpose()?;
        let (size, end) = scanned.as_ref().map_or((0, segment.base), |scanned| (scanned.size, scanned.end));

        let Health { summary, evidence, .. } = segment.health();
        let is_recorded = evidence == Evidence::Recorded;
        let is_active = summary.state == SegmentState::Active;
        let is_short = is_recorded && (size < summary.size || size == summary.size && is_active && end != summary.end);
        if !is_examined
            && (is_short
                || end < self.extent(segment, None, context).end
                || has_inner_damage(segment, scanned.as_ref(), &self.config)?)
        {
            segment.suspect();
            return Ok(None);
        }
        // An older copy of the log fits its summary, and the checkpoints of a killed node can be older still.
        let may_be_old = checks && is_recorded && self.is_replicated && segment.has_copied_summary();
        // A closed segment has had a successor.
        if may_be_old
            || is_short
            || is_recorded && !is_active
            || evidence == Evidence::Lost && (size == 0 || size < segment.size())
        {
            self.note_lost_end()?;
        }
        self.end = match scanned {
            Some(scanned) => self.resume_active(scanned)?,
            None => self.begin_indexes()?,
        };
        self.active.has_file |= evidence != Evidence::Absent;
        // If intact batches were suspected, the summary can be one from before a truncation.
        let is_stale = is_examined && size != summary.size;
        Ok(Some(is_recorded && !is_short && !is_stale))
    }

    fn note_unsynced(&mut self) {
        // A segment that ends at the recovery point may have been sealed after the sync: its indexes were not part of that.
        let segments = self.shared.segments.load();
        let point = self.recovery_point;
        self.unsynced = segments
            .iter()
            .zip(segments.iter().skip(1))
            .filter(|(_, next)| next.base >= point)
            .map(|(segment, _)| Arc::clone(segment))
            .collect();
    }

    /// Reads all segments that end after the recovery point, and truncates the log at the first write that a power loss
    /// has torn. For any other invalid batch, it only suspects the segment. Returns an offset from which the transaction
    /// indexes can be rebuilt.
    fn check_segments(
        &mut self,
        segments: &mut Vec<Arc<Segment>>,
        context: &OpenContext,
        examined: &BTreeSet<Offset>,
    ) -> Result<Option<Offset>, StorageError> {
        let point = context.recovery_point;
        // Without a recovery point, an offset gap in a compacted log is assumed to come from the log cleaner.
        let may_have_holes = self.config.cleanup.compact && (context.foreign || point.is_none());
        let disk = Arc::clone(&self.shared.dir.disk);
        let mut replay_from = None;
        let mut at = 0;
        while let Some(segment) = segments.get(at).cloned() {
            at += 1;
            let next = segments.get(at).map(|next| next.base);
            if next.is_some_and(|next| point.is_some_and(|point| next < point) || segment.is_hole()) {
                continue;
            }
            self.recovered.checked_segments += 1;
            let mut scanned = self.scan(&segment, false, true)?;
            let torn = scanned.is_torn();
            let Health { summary: old, evidence, .. } = segment.health();
            let is_as_closed = evidence == Evidence::Recorded && old.size == scanned.size && Some(old.end) == next;
            let may_end_early = !torn
                && (is_as_closed || evidence == Evidence::Absent && self.shared.dir.may_have_gap_after(segment.base));
            let is_damaged = match next {
                Some(next) => scanned.shows_damage_before(next, may_end_early, context),
                None => scanned.shows_damage_at_end(&segment, context),
            };
            let is_damaged = is_damaged || has_unsynced_damage(&segment, &scanned, next.is_some())?;
            segment.change_health(|health| health.is_suspect = is_damaged && !examined.contains(&segment.base));
            if segment.health().is_suspect {
                // The later segments are not known to be unsound yet.
                segments.iter().skip(at).for_each(|later| later.change_health(|health| health.is_suspect = false));
                return Ok(None);
            }
            if scanned.has_control && replay_from.is_none() && self.can_replay_from(segment.base) {
                replay_from = Some(segment.base);
            }
            self.recovered.has_cut_batches |= has_inner_damage(&segment, Some(&scanned), &self.config)?;
            self.cut_rest(&segment, &scanned)?;
            if !matches!(scanned.rest, Rest::Nothing) {
                // Valid batches can follow the damaged one. Another power loss must not put them between new ones.
                let synced = segment.open(Kind::Log, Open::Write).and_then(|file| file.sync_data());
                synced.map_err(StorageError::io("sync", segment.path(Kind::Log)))?;
            }
            scanned.index.finish();
            for (kind, bytes) in [(Kind::TimeIndex, &scanned.index.time), (Kind::Index, &scanned.index.index)] {
                segment.close_files();
                let path = segment.path(kind);
                disk.replace(&path, bytes).map_err(StorageError::io("write", path))?;
            }
            // A segment can also lose its last complete batches, and a truncated segment can reappear.
            let misfit = next.is_some_and(|next| {
                let hole = scanned.end < next && point.is_none_or(|point| point < next);
                scanned.end > next || (hole && !may_have_holes && !is_as_closed)
            });
            if torn || misfit || evidence == Evidence::Recorded && scanned.size < old.size {
                self.note_lost_end()?;
            }
            let next = next.filter(|_| !torn && !misfit);
            let summary = Summary {
                state: match next {
                    None => SegmentState::Active,
                    Some(_) if is_as_closed && old.state == SegmentState::Outdated => SegmentState::Outdated,
                    Some(_) => SegmentState::Closed,
                },
                end: next.unwrap_or(scanned.end),
                max: Some(scanned.index.max),
                aborted: (!is_as_closed || old.aborted.is_some())
                    .then_some(AbortedSum::of(&segment.read_plausible_aborted()?)),
                ..scanned.summary
            };
            segment.change_summary(|known| *known = summary);
            segment.set_max_timestamp(scanned.index.max);
            segment.write_summary()?;
            segment.close_files();
            if torn || misfit {
                let has_later = at < segments.len();
                for later in segments.drain(at..).rev() {
                    self.recovered.cut_bytes += later.size();
                    self.recovered.has_cut_batches |= later.size() > 0;
                    let path = later.path(Kind::Log);
                    tracing::warn!(path = %path.display(), "a segment does not continue the one before it and is removed");
                    for kind in Kind::ALL.into_iter().chain([Kind::Unreadable]) {
                        self.shared.dir.remove(later.path(kind))?;
                    }
                }
                if has_later {
                    self.shared.dir.sync()?;
                }
                let unsealed = Segment::new(Arc::clone(&self.shared.dir), segment.base, scanned.size, false);
                unsealed.change_health(|health| *health = Health::new(summary, Evidence::Recorded));
                if let Some(last) = segments.last_mut() {
                    *last = Arc::new(unsealed);
                }
            }
        }
        Ok(replay_from)
    }

    /// Scans the active segment after a truncation. Returns the log end offset.
    pub(super) fn resume_truncated(&mut self) -> Result<Offset, StorageError> {
        let segment = Arc::clone(&self.active.segment);
        let mut scanned = self.scan(&segment, true, false)?;
        if scanned.size < segment.size() {
            // These batches were written completely, so this is damage, and what follows it must stay.
            segment.suspect();
            scanned = Scanned { size: segment.size(), end: segment.summary().end, rest: Rest::Nothing, ..scanned };
        }
        self.resume_active(scanned)
    }

    /// Continues the active segment after its scan from the last index entry on. Returns the log end offset.
    fn resume_active(&mut self, scanned: Scanned) -> Result<Offset, StorageError> {
        let segment = Arc::clone(&self.active.segment);
        self.cut_rest(&segment, &scanned)?;
        segment.set_indexed(scanned.written.0, scanned.written.1);
        segment.set_max_timestamp(scanned.index.max);
        self.active.size = scanned.size;
        self.active.index = scanned.index;
        self.active.has_file = true;
        self.active.index_unsynced |= scanned.trimmed;
        if self.active.index.index.len() >= INDEX_WAITING
            && let Err(error) = self.write_index()
        {
            tracing::warn!(%error, "index entries cannot be written; they are tried again later");
        }
        Ok(scanned.end)
    }

    /// Truncates the indexes of an empty active segment, which can have old entries. Returns the log end offset.
    pub(super) fn begin_indexes(&mut self) -> Result<Offset, StorageError> {
        for kind in [Kind::Index, Kind::TimeIndex] {
            self.active.index_unsynced |= self.trim(&self.active.segment, kind, 0)?;
        }
        Ok(self.active.base())
    }

    fn cut_rest(&mut self, segment: &Arc<Segment>, scanned: &Scanned) -> Result<(), StorageError> {
        let path = segment.path(Kind::Log);
        let bytes = segment.size() - scanned.size;
        let position = scanned.size;
        match &scanned.rest {
            Rest::Nothing => return Ok(()),
            Rest::Zeros if self.config.preallocate => {
                tracing::info!(path = %path.display(), position, bytes, "preallocated bytes after the end of the log are removed");
            }
            Rest::Zeros => {
                tracing::warn!(path = %path.display(), position, bytes, "zeros after the end of the log are removed")
            }
            Rest::Torn(reason) => {
                tracing::warn!(path = %path.display(), position, bytes, %reason, "an incomplete write at the end of the log is removed");
                self.recovered.cut_bytes += bytes;
            }
        }
        let file = segment.open(Kind::Log, Open::Write).map_err(StorageError::io("open", &path))?;
        file.set_len(scanned.size).map_err(StorageError::io("cut", path))?;
        segment.set_size(scanned.size);
        Ok(())
    }

    /// Scans a segment, from its last index entry if `indexed`, otherwise from its beginning.
    fn scan(&self, segment: &Arc<Segment>, indexed: bool, check: bool) -> Result<Scanned, StorageError> {
        let path = segment.path(Kind::Log);
        let file = segment.open(Kind::Log, Open::Write).map_err(StorageError::io("open", &path))?;
        let mut index = IndexBuilder::new(segment.base, self.config.index_interval_bytes);
        let mut from = 0;
        let mut end = segment.base;
        let mut written = (0, 0);
        let size = segment.size();
        if indexed && let Some(last) = self.last_indexed(segment, &mut index)? {
            let mut probe = Walk::new(&*file, &path, last.1, size, segment.base, SCAN, check);
            match probe.step()? {
                WalkStep::Batch(header) if header.last_offset() == last.0 => {
                    index.rewalk(&header);
                    written = (index.index_entries, index.time_entries);
                    from = probe.position();
                    end = header.next_offset();
                }
                _ => index = IndexBuilder::new(segment.base, self.config.index_interval_bytes),
            }
        }
        let mut trimmed = false;
        if indexed {
            trimmed |= self.trim(segment, Kind::Index, u64::from(written.0) * INDEX_ENTRY)?;
            trimmed |= self.trim(segment, Kind::TimeIndex, u64::from(written.1) * TIME_ENTRY)?;
        }
        let mut walk = Walk::new(&*file, &path, from, size, end, SCAN, check);
        let mut summary = Summary::empty(segment.base, self.config.index_interval_bytes);
        let mut has_control = false;
        let mut ends_after_gap = false;
        let rest = loop {
            let position = walk.position();
            match walk.step()? {
                WalkStep::Batch(header) => {
                    index.batch(&header, header.base_offset, position);
                    summary.add(&header);
                    has_control |= header.attributes.is_control();
                    ends_after_gap = header.base_offset > end;
                    end = header.next_offset();
                }
                WalkStep::End => break Rest::Nothing,
                WalkStep::Torn(_) if is_zero(&*file, &path, position, size)? => break Rest::Zeros,
                WalkStep::Torn(reason) => {
                    refuse_legacy(&*file, &path, position, size)?;
                    break Rest::Torn(reason);
                }
            }
        };
        Ok(Scanned { index, written, trimmed, size: walk.position(), end, rest, summary, has_control, ends_after_gap })
    }

    /// Returns the last plausible index entry (last offset and position of a batch), and the state of the time index at that
    /// batch.
    fn last_indexed(
        &self,
        segment: &Arc<Segment>,
        index: &mut IndexBuilder,
    ) -> Result<Option<(Offset, u64)>, StorageError> {
        let access = Access::WAITS;
        let Some((entries, entry)) = segment.last_entry_where(Kind::Index, access, |entry| {
            let (relative, position) = parse_index(entry);
            relative >= 0 && u64::from(position) < segment.size()
        })?
        else {
            return Ok(None);
        };
        let (relative, position) = parse_index(&entry);
        let times = segment.last_entry_where(Kind::TimeIndex, access, |entry| {
            (0..=relative).contains(&parse_time(entry).1) && parse_time(entry).0 >= Timestamp::new(0)
        })?;
        let max = times.map(|(_, entry)| {
            let (timestamp, relative) = parse_time(&entry);
            MaxTimestamp { timestamp, offset: segment.base.plus(relative.into()) }
        });
        index.resume(entries, times.map_or(0, |(entries, _)| entries), max);
        Ok(Some((segment.base.plus(relative.into()), position.into())))
    }

    /// Truncates an index file to its entries. Returns true if it was longer.
    fn trim(&self, segment: &Arc<Segment>, kind: Kind, len: u64) -> Result<bool, StorageError> {
        let path = segment.path(kind);
        match segment.open_if_exists(kind)? {
            Some(file) if file.len().map_err(StorageError::io("stat", &path))? > len => {
                file.set_len(len).map_err(StorageError::io("cut", path))?;
                Ok(true)
            }
            _ => Ok(false),
        }
    }
}

/// Completes interrupted swaps, removes leftovers and converts old formats. Adds what the files say to `context`.
fn tidy(dir: &Arc<Dir>, config: &LogConfig, context: &mut OpenContext) -> Result<Names, StorageError> {
    let mut names = Names::list(dir)?;
    if !names.swaps.is_empty() {
        super::swap::finish(dir, &names.swaps, &names.segments)?;
        names = Names::list(dir)?;
    }
    if names.has_failed_sync {
        (context.clean_shutdown, context.same_boot) = (false, false);
    }
    let marker = names.start_markers.last().copied();
    *lock(&dir.start_marker) = marker;
    context.log_start = context.log_start.max(marker);
    if names.has_start_file {
        context.log_start = context.log_start.max(local_start::read(dir)?.map(|(offset, _)| offset));
    }
    if names.add_missing(dir, context)? {
        names = Names::list(dir)?;
    }
    names.remove_leftovers(dir);
    if let Some(first) = names.segments.first().filter(|first| marker < Some(**first)) {
        // A writer without start markers, such as Kafka, may have deleted the segments before it.
        start_marker::set_without_sync(dir, *first)?;
    }
    // Only Kafka writes messages of old formats. A log with a recovery point has been opened before, unless Kafka wrote it.
    if context.foreign || context.recovery_point.is_none() {
        legacy::convert_segments(dir, &names.segments, config.index_interval_bytes)?;
    }
    Ok(names)
}

/// Returns true if intact batches follow the bytes at which a scan has ended. A process crash does not cause that.
fn has_inner_damage(
    segment: &Arc<Segment>,
    scanned: Option<&Scanned>,
    config: &LogConfig,
) -> Result<bool, StorageError> {
    // The search would read all of a preallocated file.
    let is_searched =
        |scanned: &&Scanned| scanned.is_torn() || matches!(scanned.rest, Rest::Zeros) && !config.preallocate;
    let Some(scanned) = scanned.filter(is_searched) else { return Ok(false) };
    let file = segment.read_file(Kind::Log, Access::WAITS)?;
    has_batch_after(&*file, &segment.path(Kind::Log), scanned.size..segment.size(), scanned.end)
}

/// Returns true if no power loss explains the bytes at which a scan has ended, and batches or segments follow them.
fn has_unsynced_damage(segment: &Arc<Segment>, scanned: &Scanned, has_successor: bool) -> Result<bool, StorageError> {
    if matches!(scanned.rest, Rest::Nothing) {
        return Ok(false);
    }
    let file = segment.read_file(Kind::Log, Access::WAITS)?;
    let end = end_of_damage(&*file, &segment.path(Kind::Log), scanned.size..segment.size(), scanned.end)?;
    Ok(end.is_some_and(|end| has_successor || end < segment.size()))
}

/// Returns true if there are zeros where the next batch's header would be. Bytes after them do not matter, because batches are contiguous.
fn is_zero(file: &dyn DiskFile, path: &Path, position: u64, size: u64) -> Result<bool, StorageError> {
    let mut header = [0; HEADER_LEN];
    let len = usize::try_from(size.saturating_sub(position)).unwrap_or(HEADER_LEN).min(HEADER_LEN);
    let into = header.get_mut(..len).unwrap_or_default();
    file.read_at(position, into).map_err(StorageError::io("read", path))?;
    Ok(header.iter().all(|byte| *byte == 0))
}

/// Fails if a message of format v0 or v1 follows the last batch, because it must not be removed as an incomplete write.
fn refuse_legacy(file: &dyn DiskFile, path: &Path, position: u64, size: u64) -> Result<(), StorageError> {
    let Some(magic) = legacy::format_at(file, path, position, size)? else { return Ok(()) };
    let reason = format!(
        "a message of format v{magic}, which Kafka before 0.11 wrote, follows record batches; the log is left as it is"
    );
    Err(StorageError::Corrupt { path: path.to_path_buf(), position, reason })
}

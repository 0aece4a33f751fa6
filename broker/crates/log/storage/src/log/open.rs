//! Opens and recovers a log. How much must be read depends on how the node stopped:
//!
//! | the node stopped by | trusted | read |
//! |---|---|---|
//! | a clean shutdown | everything | the headers of the batches after the last index entry |
//! | a process crash | everything up to the last index entry, because the page cache survives | the batches after the last index entry, whole; headers after the newest snapshot |
//! | a power loss, or unknown | everything before the recovery point | every byte from the segment of the recovery point on; the indexes are rebuilt |
//!
//! A failed sync counts as a power loss, however the node stopped (see `failed_sync`).

use super::{Active, INDEX_WAITING, Log, failed_sync, legacy, local_start};
use crate::epochs::Epochs;
use crate::generations::{self, Generations};
use crate::index::{INDEX_ENTRY, IndexBuilder, MaxTimestamp, TIME_ENTRY, parse_index, parse_time};
use crate::io::{Disk, DiskFile, Open, read_if_exists};
use crate::log::flush::{EPOCHS_FILE, GENERATIONS_FILE};
use crate::producers::Producers;
use crate::reader::Shared;
use crate::segment::{Access, Dir, FileCache, Kind, Segment};
use crate::tail::{Border, Tail};
use crate::transactions::AbortedTransaction;
use crate::walk::{SCAN, Walk, WalkStep};
use crate::{LogConfig, StorageError};
use arc_swap::ArcSwap;
use millrace_model::batch::HEADER_LEN;
use millrace_model::control::Marker;
use millrace_model::{BatchHeader, Clock, Offset, SharedSort as _, Timestamp};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64};

/// The largest size of a snapshot in bytes. A million producers with five batches each need 230 MB.
pub(super) const SNAPSHOT_LIMIT: u64 = 1 << 30;
const EPOCHS_LIMIT: u64 = 64 << 20;

/// What the caller knows about a log before it is opened.
#[derive(Clone, Debug, Default)]
pub struct OpenContext {
    /// Whether the directory was just created and is empty.
    pub fresh: bool,
    /// Whether the last shutdown was clean.
    pub clean_shutdown: bool,
    /// Whether the machine has not been restarted since. Unsynced writes are then still in the page cache.
    pub same_boot: bool,
    /// The recovery point: everything before this offset is synced.
    pub recovery_point: Option<Offset>,
    /// The log start offset, if records were deleted within a segment.
    pub log_start: Option<Offset>,
    /// Whether Kafka may have written the log. Kafka's log cleaner leaves offset gaps between segments, Millrace's does not.
    pub foreign: bool,
    /// Limits the open files of all logs that share it.
    pub files: Arc<FileCache>,
}

/// Statistics of the recovery of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The number of bytes that were removed: incomplete batches and everything after them.
    pub cut_bytes: u64,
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
}

/// The bytes after the last complete batch of a segment.
enum Rest {
    Nothing,
    /// Zeros: preallocated space, or space that the file system extended without writing the data.
    Zeros,
    Torn(String),
}

/// The files in a log's directory, by type.
#[derive(Default)]
struct Names {
    segments: Vec<Offset>,
    snapshots: Vec<Offset>,
    leftovers: Vec<String>,
    /// Cleaned segments that have not replaced the old ones yet.
    swaps: Vec<Offset>,
    has_failed_sync: bool,
    has_start_file: bool,
}

impl Names {
    fn sort_out(names: Vec<String>) -> Self {
        let (mut sorted, mut indexes) = (Self::default(), Vec::new());
        for name in names {
            sorted.has_failed_sync |= name == failed_sync::MARKER;
            sorted.has_start_file |= name == local_start::FILE;
            let Some((stem, extension)) = name.rsplit_once('.') else { continue };
            let offset = base_offset(stem);
            match (extension, offset) {
                ("log", Some(offset)) => sorted.segments.push(offset),
                ("snapshot", Some(offset)) => sorted.snapshots.push(offset),
                ("index" | "timeindex" | "txnindex", Some(offset)) => indexes.push((offset, name)),
                ("deleted" | "tmp" | "cleaned", _) => sorted.leftovers.push(name),
                ("swap", _) => {
                    sorted.swaps.extend(stem.strip_suffix(".log").and_then(base_offset));
                    // These files are renamed before leftover files are removed.
                    sorted.leftovers.push(name);
                }
                _ => {}
            }
        }
        sorted.segments.shared_sort();
        sorted.snapshots.shared_sort();
        // A crash can interrupt the removal of a segment. A later one with its base offset would get its indexes.
        indexes.retain(|(offset, _)| sorted.segments.binary_search(offset).is_err());
        sorted.leftovers.extend(indexes.into_iter().map(|(_, name)| name));
        sorted
    }
}

/// Parses the base offset in a file name. Returns `None` unless it has exactly 20 digits.
fn base_offset(stem: &str) -> Option<Offset> {
    let digits = stem.len() == 20 && stem.bytes().all(|byte| byte.is_ascii_digit());
    stem.parse().ok().filter(|_| digits).map(Offset::new)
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
        let dir = Arc::new(Dir { disk, path: dir.into(), cache: Arc::clone(&context.files) });
        let list = || dir.disk.list(&dir.path()).map(Names::sort_out).map_err(StorageError::io("list", dir.path()));
        let mut names = if context.fresh { Names::default() } else { list()? };
        if !names.swaps.is_empty() {
            super::swap::finish(&dir, &names.swaps, &names.segments)?;
            names = list()?;
        }
        for name in &names.leftovers {
            let path = dir.path().join(name);
            if let Err(error) = dir.disk.remove_file(&path) {
                tracing::warn!(path = %path.display(), %error, "a temporary file cannot be removed");
            }
        }
        // Only Kafka writes messages of old formats. A log with a recovery point has been opened before, unless Kafka wrote it.
        if context.foreign || context.recovery_point.is_none() {
            legacy::convert_segments(&dir, &names.segments, config.index_interval_bytes)?;
        }
        if names.has_failed_sync {
            (context.clean_shutdown, context.same_boot) = (false, false);
        }
        if names.has_start_file {
            context.log_start = context.log_start.max(local_start::read(&dir)?.map(|(offset, _)| offset));
        }
        let mut log = Self::without_files(dir, clock, config, &context);
        (log.snapshots, log.has_start_file) = (names.snapshots, names.has_start_file);
        if names.segments.is_empty() {
            // They describe truncated records, and would look valid once the log has grown past their offsets.
            log.remove_snapshots(|_| true)?;
            if log.start_state()?.is_some() {
                log.load_generations()?;
                log.load_producers(true)?;
            }
        } else {
            log.load(&names.segments, &context)?;
        }
        if names.has_failed_sync {
            log.write_again()?;
        }
        // The log may stay idle, and a node can have more partitions than file descriptors.
        log.active.segment.close_files();
        Ok(log)
    }

    /// Creates a log without segments.
    fn without_files(dir: Arc<Dir>, clock: Arc<dyn Clock>, config: LogConfig, context: &OpenContext) -> Self {
        let start = context.log_start.unwrap_or(Offset::ZERO);
        let segment = Arc::new(Segment::new(Arc::clone(&dir), start, 0, false));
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

    fn load(&mut self, bases: &[Offset], context: &OpenContext) -> Result<(), StorageError> {
        let dir = Arc::clone(&self.shared.dir);
        let mut segments = Vec::with_capacity(bases.len());
        for (i, base) in bases.iter().enumerate() {
            let path = dir.file(*base, "log");
            let stat = dir.disk.stat(&path).map_err(StorageError::io("stat", path))?;
            segments.push(Arc::new(Segment::new(Arc::clone(&dir), *base, stat.len, i + 1 < bases.len())));
        }
        let believed = context.clean_shutdown || context.same_boot;
        if !believed {
            self.check_segments(&mut segments, context)?;
        }
        let first = bases.first().copied().unwrap_or(Offset::ZERO);
        let Some(last) = segments.last().cloned() else { return Ok(()) };
        self.active = Active::new(Arc::clone(&last), self.config.index_interval_bytes, self.clock.now());
        self.active.size = last.size();
        // The indexes of a segment that was just scanned are new, so it is not scanned again.
        self.end = if last.size() > 0 {
            self.resume_active(context.same_boot && !context.clean_shutdown)?
        } else {
            self.begin_indexes()?
        };
        let start = context.log_start.unwrap_or(first).max(first);
        let base = self.active.base();
        let border = Border { offset: self.end, segment: base, position: self.active.size };
        self.shared.segments.store(Arc::new(segments));
        self.shared.tail.reset(border);
        self.shared.start.store(start.get(), std::sync::atomic::Ordering::Release);
        if start > self.end {
            return self.remove_records(start);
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
        self.load_epochs()?;
        self.load_generations()?;
        let end = self.end;
        let known_until = if believed { end } else { self.recovery_point };
        self.remove_snapshots(|offset| offset > known_until)?;
        self.load_producers(believed)?;
        if self.epochs.cut_end(end) {
            self.show_epochs();
        }
        if self.generations.cut_end(end) {
            self.show_generations();
        }
        self.producers.expire(self.clock.monotonic(), self.config.producer_id_expiration_ms);
        Ok(())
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

    /// Reads all segments that end after the recovery point, and truncates the log at the first invalid batch.
    fn check_segments(&mut self, segments: &mut Vec<Arc<Segment>>, context: &OpenContext) -> Result<(), StorageError> {
        let point = context.recovery_point;
        // Without a recovery point, an offset gap in a compacted log is assumed to come from the log cleaner.
        let may_have_holes = self.config.cleanup.compact && (context.foreign || point.is_none());
        let disk = Arc::clone(&self.shared.dir.disk);
        let mut at = 0;
        while let Some(segment) = segments.get(at).cloned() {
            at += 1;
            let next = segments.get(at).map(|next| next.base);
            if next.is_some_and(|next| point.is_some_and(|point| next < point)) {
                continue;
            }
            self.recovered.checked_segments += 1;
            let mut scanned = self.scan(&segment, false, true)?;
            let torn = matches!(scanned.rest, Rest::Torn(_));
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
                scanned.end > next || (hole && !may_have_holes)
            });
            if torn || misfit {
                for later in segments.drain(at..).rev() {
                    self.recovered.cut_bytes += later.size();
                    let path = later.path(Kind::Log);
                    tracing::warn!(path = %path.display(), "a segment does not continue the one before it and is removed");
                    for kind in Kind::ALL {
                        self.shared.dir.remove(later.path(kind))?;
                    }
                }
                if next.is_some() {
                    self.shared.dir.sync()?;
                }
                let unsealed = Segment::new(Arc::clone(&self.shared.dir), segment.base, scanned.size, false);
                if let Some(last) = segments.last_mut() {
                    *last = Arc::new(unsealed);
                }
            }
        }
        Ok(())
    }

    /// Scans the active segment from its last index entry on. Returns the log end offset. With `check`, verifies the checksums of
    /// these batches.
    pub(super) fn resume_active(&mut self, check: bool) -> Result<Offset, StorageError> {
        let segment = Arc::clone(&self.active.segment);
        let scanned = self.scan(&segment, true, check)?;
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
        let rest = loop {
            let position = walk.position();
            match walk.step()? {
                WalkStep::Batch(header) => {
                    index.batch(&header, header.base_offset, position);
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
        Ok(Scanned { index, written, trimmed, size: walk.position(), end, rest })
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

    fn load_epochs(&mut self) -> Result<(), StorageError> {
        let path = self.shared.dir.path().join(EPOCHS_FILE);
        if let Some(bytes) = read_if_exists(&*self.shared.dir.disk, &path, EPOCHS_LIMIT)? {
            match std::str::from_utf8(&bytes).ok().and_then(Epochs::from_text) {
                Some(epochs) => self.epochs = epochs,
                None => {
                    tracing::warn!(path = %path.display(), "the leader epoch checkpoint cannot be parsed; the epochs are read from the log")
                }
            }
        }
        self.shared.epochs.store(Arc::new(self.epochs.clone()));
        Ok(())
    }

    fn load_generations(&mut self) -> Result<(), StorageError> {
        let path = self.shared.dir.path().join(GENERATIONS_FILE);
        if let Some(bytes) = read_if_exists(&*self.shared.dir.disk, &path, generations::LARGEST as u64)? {
            self.has_generations_file = true;
            match std::str::from_utf8(&bytes).ok().and_then(Generations::from_text) {
                Some(generations) => self.generations = generations,
                None => {
                    tracing::warn!(path = %path.display(), "the file of plugin generations cannot be parsed; they are read from the log");
                    // Without epochs, all of the log is read.
                    self.epochs = Epochs::default();
                }
            }
        }
        self.shared.generations.store(self.generations.entries());
        Ok(())
    }

    /// Rebuilds producers, generations of plugins and leader epochs from the newest valid snapshot and the batch headers after it. Without known
    /// epochs all headers are read. The state at the local start replaces what is missing or older. Unless the files are
    /// trusted (`believed`), the indexes of aborted transactions are rebuilt from the snapshot on.
    pub(super) fn load_producers(&mut self, believed: bool) -> Result<(), StorageError> {
        self.producers = Producers::default();
        let mut from = None;
        while let Some(&offset) = self.snapshots.last() {
            let path = self.shared.dir.file(offset, "snapshot");
            let read = self.shared.dir.disk.read(&path, SNAPSHOT_LIMIT).map_err(|error| error.to_string());
            match read.and_then(|bytes| Producers::decode(&bytes)) {
                Ok(producers) => {
                    self.producers = producers;
                    self.producers.loaded_at(self.clock.monotonic());
                    from = Some(offset);
                    break;
                }
                Err(reason) => {
                    tracing::warn!(path = %path.display(), %reason, "a producer snapshot is not valid and is ignored");
                    self.remove_snapshots(|other| other == offset)?;
                }
            }
        }
        let segments = self.shared.segments.load_full();
        let first = segments.first().map_or(self.end, |segment| segment.base);
        let mut from = from.unwrap_or(first);
        // The epochs were written before the snapshot. Those that begin later may belong to truncated records.
        let before = self.epochs.clone();
        self.epochs.cut_end(from);
        self.generations.cut_end(from);
        let stored = self.start_state()?;
        let has_history = stored.as_ref().is_some_and(|(at, _)| *at == self.end);
        if let Some((at, state)) = stored.filter(|(at, _)| *at >= from || self.epochs.is_empty()) {
            (self.producers, self.epochs, self.generations) = (state.producers, state.epochs, state.generations);
            self.producers.loaded_at(self.clock.monotonic());
            self.epochs.cut_end(at);
            from = at;
        }
        let believed = if believed { self.end } else { from };
        let skip = segments.partition_point(|segment| segment.base <= believed).saturating_sub(1);
        for segment in segments.iter().skip(skip) {
            segment.trim_aborted(believed, Access::WAITS)?;
        }
        let walk_from = if self.epochs.is_empty() { first } else { from };
        let skip = segments.partition_point(|segment| segment.base <= walk_from).saturating_sub(1);
        for segment in segments.iter().skip(skip) {
            self.replay(segment, walk_from, from)?;
        }
        if self.epochs != before {
            self.show_epochs();
        }
        if self.shared.generations.load().as_slice() != self.generations.entries().as_slice() {
            self.show_generations();
        }
        if self.start_offset() >= self.end && !has_history {
            // As in Kafka, a transaction whose records were all deleted no longer holds back the last stable offset after the log is opened
            // again.
            if self.producers.open_transactions().next().is_some() {
                self.producers.forget_transactions();
                // Otherwise the start after a crash would find the records of these transactions in the segments, and they would hold back the last
                // stable offset again.
                self.since_snapshot = super::SNAPSHOT_AT_ONCE;
            }
        }
        self.end_cleaned_transactions(&segments, from)
    }

    /// A snapshot may contain an open transaction whose marker the cleaner has removed since. The cleaner removes the
    /// records of a transaction before its marker, and none of an open transaction. So the transaction is open only if its
    /// first batch is still there.
    fn end_cleaned_transactions(&mut self, segments: &[Arc<Segment>], from: Offset) -> Result<(), StorageError> {
        let open: Vec<_> = self.producers.open_transactions().filter(|(_, first)| *first < from).collect();
        for (id, first) in open {
            let place = segments.partition_point(|segment| segment.base <= first).checked_sub(1);
            // Retention may have deleted the segment.
            let Some(segment) = place.and_then(|place| segments.get(place)) else { continue };
            let found = segment.find(first, self.size_of(segment), Access::WAITS)?.map(|(_, header)| header);
            let is_there = found.is_some_and(|header| {
                header.base_offset == first && header.producer_id == id && header.attributes.is_transactional()
            });
            if !is_there {
                tracing::info!(path = %self.shared.dir.path().display(), producer = %id, %first, "the snapshot has an open transaction that has ended; its marker was removed by compaction");
                self.producers.forget_transaction(id);
            }
        }
        Ok(())
    }

    fn size_of(&self, segment: &Segment) -> u64 {
        if segment.base == self.active.base() { self.active.size } else { segment.size() }
    }

    fn restore_aborted(&mut self, segment: &Arc<Segment>, entry: &AbortedTransaction) -> Result<(), StorageError> {
        if segment.has_aborted(entry.last_offset, Access::WAITS)? {
            return Ok(());
        }
        segment.push_aborted(entry)?;
        if segment.base == self.active.base() {
            self.aborted_unsynced = true;
        } else if self.unsynced.iter().all(|other| other.base != segment.base) {
            self.unsynced.push(Arc::clone(segment));
        }
        Ok(())
    }

    fn replay(&mut self, segment: &Arc<Segment>, walk_from: Offset, from: Offset) -> Result<(), StorageError> {
        let size = self.size_of(segment);
        if size == 0 || walk_from >= self.end {
            return Ok(());
        }
        let Some((position, _)) = segment.find(walk_from, size, Access::WAITS)? else { return Ok(()) };
        let now = self.clock.monotonic();
        let (file, path) = (segment.read_file(Kind::Log, Access::WAITS)?, segment.path(Kind::Log));
        self.recovered.replayed_bytes += size - position;
        let mut walk = Walk::new(&*file, &path, position, size, segment.base, SCAN, false);
        while let Some((position, header)) = walk.next_batch()? {
            self.epochs.assign(header.leader_epoch, header.base_offset);
            let control = read_control(&header, &*file, &path, position)?;
            if let Some(generations) =
                control.as_ref().and_then(|it| Generations::read(&header, it, header.base_offset))
            {
                self.generations = generations;
            }
            if header.base_offset >= from {
                let marker = control.as_ref().and_then(|it| Marker::read(&header, it));
                let aborted = marker.as_ref().and_then(|it| self.producers.aborted_by(it, header.base_offset));
                if let Some(aborted) = aborted {
                    self.restore_aborted(segment, &aborted)?;
                }
                self.producers.update(&header, header.base_offset, marker.as_ref(), now);
            }
        }
        Ok(())
    }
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

/// Reads the records section of the control batch at a position. Returns `None` for other batches, and for control batches that are too large to be
/// ours.
pub(super) fn read_control(
    header: &BatchHeader,
    file: &dyn DiskFile,
    path: &Path,
    position: u64,
) -> Result<Option<Vec<u8>>, StorageError> {
    if !header.attributes.is_control() || header.total_len() > generations::LARGEST {
        return Ok(None);
    }
    let mut batch = vec![0; header.total_len()];
    let read = file.read_at(position, &mut batch).map_err(StorageError::io("read", path))?;
    Ok(Some(batch.get(HEADER_LEN..read).unwrap_or_default().to_vec()))
}

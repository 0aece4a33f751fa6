//! The log of a partition, as its single writer sees it.
//!
//! Invariants:
//! - Readers see a batch only when all of its bytes are in the file. After a failed write the file is truncated to its old length; if that
//!   fails too, the log rejects writes.
//! - Log bytes are written before the time-index entries, and these before the index entries that describe them; leader epochs are written
//!   before a snapshot. So after a process crash every entry describes bytes that exist. What is missing is rebuilt by reading from the last
//!   index entry (at most [`INDEX_EVERY`] bytes and one append) and from the newest snapshot (at most [`SNAPSHOT_EVERY`] bytes and one append,
//!   or [`SNAPSHOT_RATIO`] times the size of a snapshot, and what was appended before its [`SnapshotTask`] ran).
//! - Files are created by the first write to them. A partition without records is an empty directory.
//! - Only the active segment's log file can have zeros after the last batch (`preallocate`). It is truncated before the next segment's file
//!   is created, so a process crash leaves at most one such file, the last one.

mod ahead;
mod cut;
mod damage;
mod failed_sync;
mod flush;
mod idle;
mod inspect;
mod legacy;
mod local_start;
mod maintain;
mod open;
mod relocate;
mod replay;
mod snapshot;
mod start_marker;
mod summarize;
mod swap;
mod writeback;

pub use cut::CutTask;
pub use flush::{ClosedLog, FlushTask};
pub(crate) use flush::{EPOCHS_FILE, GENERATIONS_FILE};
pub(crate) use inspect::LOST_END;
pub(crate) use local_start::producers_before;
pub use local_start::{ClosedSegment, LocalRetention, StartTask};
pub use maintain::{DeletedDir, DeletedFiles, Retained};
pub use open::{OpenContext, Recovered};
pub use relocate::LogCopy;
pub(crate) use replay::read_control;
pub use snapshot::SnapshotTask;
pub use writeback::WritebackTask;

use crate::epochs::Epochs;
use crate::generations::Generations;
use crate::index::{INDEX_ENTRY, IndexBuilder, TIME_ENTRY};
use crate::io::{DiskFile, Open};
use crate::producers::{ProducerFacts, Producers, SequenceCheck};
use crate::reader::{LogReader, Shared};
use crate::segment::{Access, Kind, Segment};
use crate::summary::{CheckpointSums, SegmentState, Summary};
use crate::tail::Border;
use crate::transactions::AbortedTransaction;
use crate::walk::{HEADER_ONLY, Walk};
use crate::{LogConfig, ProducerError, StorageError};
use millrace_model::batch::ASSIGNED_LEN;
use millrace_model::control::Marker;
use millrace_model::{
    Batch, BatchError, BatchHeader, Clock, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp,
};
use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Index entries are written after this number of log bytes …
const INDEX_EVERY: u64 = 256 << 10;
/// … or when this number of entries is waiting.
const INDEX_WAITING: usize = 16 * INDEX_ENTRY as usize;
/// A producer snapshot is written after this number of log bytes …
const SNAPSHOT_EVERY: u64 = 16 << 20;
/// … or of batches, because the time of the next start depends on the number of batches after the snapshot.
const SNAPSHOT_BATCHES: u32 = 4096;
/// … but not before the log has grown by this multiple of the snapshot's size, which many producers can make large.
const SNAPSHOT_RATIO: u64 = 16;
/// If this many bytes count as written since the last snapshot, the next append writes one itself.
const SNAPSHOT_AT_ONCE: u64 = u64::MAX / 2;
/// The number of batches in an append whose slices fit on the stack.
const ON_STACK: usize = 8;

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The offset of the first record.
    pub base_offset: Offset,
    /// The offset of the last record.
    pub last_offset: Offset,
    /// The number of bytes that were written.
    pub bytes: u64,
    /// Whether a segment was closed. The caller should then sync the log soon (see [`Log::flush_task`]).
    pub rolled: bool,
}

/// The active segment.
#[derive(Debug)]
struct Active {
    segment: Arc<Segment>,
    /// Whether the log file exists.
    has_file: bool,
    /// Whether the log file may be longer than its content.
    is_preallocated: bool,
    /// The position up to which [`Log::allocate_ahead`] has asked for space.
    allocated_end: u64,
    /// The position up to which the log file is synced, or `None` before its first flush.
    synced_size: Option<u64>,
    /// The end offset and the size when the last flush was created.
    flushing: Option<(Offset, u64)>,
    /// Whether the index files and the summary may be unsynced.
    index_unsynced: bool,
    /// The summary in the file.
    stored: Option<Summary>,
    size: u64,
    index: IndexBuilder,
    /// The number of log bytes since index entries were last written.
    since_index: u64,
    /// The timestamp of the first batch, from which `segment.ms` counts.
    first_timestamp: Option<Timestamp>,
    created: Timestamp,
    /// Selects the part of `segment.jitter.ms` for this segment. It differs between partitions and segments, so that they do not
    /// all roll at the same time, and is the same after a restart.
    jitter_seed: u32,
}

impl Active {
    fn new(segment: Arc<Segment>, interval: u32, now: Timestamp) -> Self {
        let index = IndexBuilder::new(segment.base, interval);
        segment.set_indexed(0, 0);
        let jitter_seed = segment.draw();
        Self {
            segment,
            has_file: false,
            is_preallocated: false,
            allocated_end: 0,
            synced_size: None,
            flushing: None,
            index_unsynced: false,
            stored: None,
            size: 0,
            index,
            since_index: 0,
            first_timestamp: None,
            created: now,
            jitter_seed,
        }
    }

    fn base(&self) -> Offset {
        self.segment.base
    }
}

/// The log of a partition, as its single writer uses it.
#[derive(Debug)]
pub struct Log {
    shared: Arc<Shared>,
    clock: Arc<dyn Clock>,
    config: LogConfig,
    active: Active,
    end: Offset,
    producers: Producers,
    epochs: Epochs,
    /// The generations of plugins that processed the records.
    generations: Generations,
    has_generations_file: bool,
    /// See [`Self::set_history_start`].
    history_start: Option<Offset>,
    /// Whether the directory may have the file with the state at the local start.
    has_start_file: bool,
    /// Whether the partition has other replicas.
    is_replicated: bool,
    /// The state comes from the headers of these batches, whose checksums were not verified.
    replayed: Range<Offset>,
    /// See [`Self::has_lost_end`].
    has_lost_end: bool,
    /// The checksums of the files of the epochs and generations, unless these are being replaced.
    checkpoint_sums: Option<CheckpointSums>,
    /// Whether the files lack the newest epochs or generations.
    checkpoints_changed: bool,
    /// Whether the files of the epochs and generations are unsynced.
    checkpoints_unsynced: bool,
    /// The number of log bytes since the newest snapshot.
    since_snapshot: u64,
    batches_since_snapshot: u32,
    /// The snapshots in the directory, oldest first.
    snapshots: Vec<Offset>,
    /// The task of a newer snapshot, which may not have run yet.
    snapshot_task: Option<SnapshotTask>,
    recovery_point: Offset,
    writeback: writeback::Writeback,
    /// The task of the last truncation, which may not have run yet.
    cut_task: Option<CutTask>,
    /// Sealed segments whose files may be unsynced.
    unsynced: Vec<Arc<Segment>>,
    /// Whether the active segment's index of aborted transactions may be unsynced.
    aborted_unsynced: bool,
    /// Whether files were created, renamed or removed since the directory was synced.
    dir_unsynced: bool,
    /// Renamed files and the times at which they can be removed.
    deleted: VecDeque<(Timestamp, PathBuf)>,
    recovered: Recovered,
}

impl Log {
    /// Returns a reader, which is independent of the writer.
    pub fn reader(&self) -> LogReader {
        LogReader { shared: Arc::clone(&self.shared), waits: true, sees_deleted: false }
    }

    /// Returns the configs.
    pub const fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Replaces the configs.
    pub fn set_config(&mut self, config: LogConfig) {
        if self.active.index.interval != config.index_interval_bytes {
            self.active.index.interval = config.index_interval_bytes;
            self.active.segment.change_summary(|summary| summary.index_interval = 0);
        }
        self.shared.dir.allow_gaps(config.cleanup.compact);
        self.config = config;
    }

    /// Returns what was recovered when the log was opened.
    pub const fn recovered(&self) -> &Recovered {
        &self.recovered
    }

    /// Returns the log end offset.
    pub const fn end_offset(&self) -> Offset {
        self.end
    }

    /// Returns the offset of the first local record. It is the log start offset unless older records are in the bucket.
    pub fn start_offset(&self) -> Offset {
        self.shared.start()
    }

    /// Checks the epoch and the sequence number of an idempotent producer's batch, before it is appended.
    ///
    /// # Errors
    /// If the producer is fenced or the batch does not follow its last one.
    pub fn check_producer(&self, header: &BatchHeader) -> Result<SequenceCheck, ProducerError> {
        self.producers.check(header).or_else(|error| {
            // Plugins may have added records to the first attempt, so a retry is also compared in that form.
            let added = self.producers.added_to(header).filter(|_| !self.generations.is_empty()).ok_or(error)?;
            self.producers.check(&millrace_model::rewrite::widened(header, added))
        })
    }

    /// Checks a coordinator's batch: records of a transaction or its marker. A `strict` marker must have an epoch that no record of its
    /// producer has (KIP-890).
    ///
    /// # Errors
    /// If the producer or the coordinator is fenced.
    pub fn check_coordinators(&self, batch: &Batch, strict: bool) -> Result<(), ProducerError> {
        self.producers.check_coordinators(batch.header(), marker(batch).as_ref(), strict)
    }

    /// Returns the smallest first offset of the transactions that are open, or whose marker is at or after `committed` (the high
    /// watermark). The last stable offset is the smaller one of this and the high watermark.
    pub fn first_unstable(&mut self, committed: Offset) -> Option<Offset> {
        self.producers.first_unstable(committed)
    }

    /// Returns the transactions from [`Self::first_unstable`] to the first open one: the first offset of each, and that of its marker unless it is open.
    pub fn undecided(&mut self, committed: Offset) -> impl Iterator<Item = (Offset, Option<Offset>)> {
        self.first_unstable(committed);
        self.producers.transactions().undecided()
    }

    /// Returns the first offset of the oldest transaction that has no marker in the log.
    pub fn first_open_transaction(&self) -> Option<Offset> {
        self.producers.transactions().undecided().find(|(_, marker)| marker.is_none()).map(|(first, _)| first)
    }

    /// Returns the producers whose state the log has.
    pub fn producers(&self) -> impl Iterator<Item = ProducerFacts> {
        self.producers.facts()
    }

    /// Returns the producers that a truncation to this offset may make unknown, each with the last sequence of its oldest known batch.
    pub fn producers_since(&self, offset: Offset) -> impl Iterator<Item = (ProducerId, ProducerEpoch, i32)> {
        self.producers.new_since(offset)
    }

    /// Returns the coordinator epoch of a producer's last marker, or −1 if there is none.
    pub fn coordinator_epoch(&self, producer: ProducerId) -> i32 {
        self.producers.coordinator_epoch(producer).unwrap_or(-1)
    }

    /// Records that the leader epoch `epoch` begins at the end of the log.
    pub fn begin_epoch(&mut self, epoch: LeaderEpoch) {
        if self.epochs.assign(epoch, self.end) {
            self.show_epochs();
        }
    }

    /// Returns true if the log says that its last records were processed by this generation of plugins, or if it need not say it.
    pub fn has_generation(&self, generation: u64, plugins: &str) -> bool {
        self.generations.has(generation, plugins, self.first_offset())
    }

    /// Appends the control record that must precede the first batch of another generation of plugins. Returns `None` if the next batch needs none.
    /// The record remains if that batch cannot be appended, because followers may have fetched it.
    ///
    /// # Errors
    /// If the names of the plugins do not fit into a batch, and like [`Self::append`].
    pub fn begin_generation(
        &mut self,
        generation: u64,
        plugins: &Arc<str>,
        epoch: LeaderEpoch,
    ) -> Result<Option<Appended>, StorageError> {
        if self.has_generation(generation, plugins) {
            return Ok(None);
        }
        let note = self.generations.with(generation, plugins, self.end, self.first_offset()).note()?;
        let appended = self.append(&[note], epoch)?;
        // The file shows which plugins a topic had if the cluster's metadata is lost.
        if let Err(error) = self.write_checkpoints() {
            tracing::warn!(%error, "the file of plugin generations cannot be written yet");
        }
        Ok(Some(appended))
    }

    /// Appends batches with one write and assigns their offsets. A control batch must be appended alone, because its effect depends on the
    /// batches before it. A batch that is larger than `segment.bytes` gets its own segment.
    ///
    /// # Errors
    /// Fails with [`StorageError::TooLarge`] if several batches do not fit into a segment. If the disk fails, the log is either unchanged, or
    /// rejects writes.
    pub fn append(&mut self, batches: &[Batch], epoch: LeaderEpoch) -> Result<Appended, StorageError> {
        self.append_at(self.end, batches, epoch)
    }

    /// Appends batches from `base_offset` on. This is after the end of the log if the leader's cleaner has removed the records in between.
    fn append_at(
        &mut self,
        base_offset: Offset,
        batches: &[Batch],
        epoch: LeaderEpoch,
    ) -> Result<Appended, StorageError> {
        let mut bytes = 0_u64;
        let mut last_offset = base_offset.plus(-1);
        let mut max_timestamp = Timestamp::NONE;
        for batch in batches {
            let header = batch.header();
            bytes += batch.bytes().len() as u64;
            last_offset = last_offset.next().plus(header.last_offset_delta.into());
            max_timestamp = max_timestamp.max(header.max_timestamp);
        }
        if batches.is_empty() {
            return Err(BatchError::Short { have: 0, need: millrace_model::batch::HEADER_LEN }.into());
        }

        self.finish_cut()?;
        self.shared.check_not_failed()?;
        let segment_bytes = self.config.segment_bytes.into();
        if batches.len() > 1 && (bytes > segment_bytes || last_offset.since(base_offset) > i32::MAX.into()) {
            return Err(StorageError::TooLarge { bytes, segment_bytes });
        }
        if self.epochs.assign(epoch, base_offset) {
            self.show_epochs();
        }
        let rolled = self.must_roll(bytes, max_timestamp, last_offset);
        if rolled {
            // The new segment begins where the last one ends. A gap between segments would look like a power loss that removed the end of one.
            self.roll().inspect_err(|error| self.active.segment.suspect_after(error))?;
        }
        // An index has 32 bits for a relative offset, so a larger gap needs a segment that begins after it.
        if last_offset.since(self.active.base()) > i32::MAX.into() {
            self.skip_to(base_offset)?;
            // No batch begins at the border before the gap.
            self.shared.tail.reset(self.shared.tail.end());
        }

        // The write assigns offsets from the end of the log on.
        let previous_end = std::mem::replace(&mut self.end, base_offset);
        if let Err(error) = self.write(batches, bytes) {
            self.end = previous_end;
            self.active.segment.suspect_after(&error);
            return Err(error);
        }
        if self.since_snapshot >= SNAPSHOT_AT_ONCE {
            self.try_snapshot();
        }
        Ok(Appended { base_offset, last_offset, bytes, rolled })
    }

    /// Replaces the empty active segment by one at a later offset. The gap must not look like a missing segment.
    fn skip_to(&mut self, base: Offset) -> Result<(), StorageError> {
        match self.shared.segments.load().iter().rev().nth(1) {
            Some(before) => before.replace_summary(Summary { end: base, ..before.summary() })?,
            None => start_marker::set(&self.shared.dir, base)?,
        }
        let empty = Arc::clone(&self.active.segment);
        self.remove_segments(&[empty], self.clock.now())?;
        self.begin_segment(base);
        Ok(())
    }

    /// Appends batches that the partition's leader sent. They keep their offsets and leader epochs. There can be gaps between them, because
    /// the leader's log may be compacted. Returns true if a segment was closed. The caller should then sync the log soon.
    ///
    /// # Errors
    /// If a batch begins before the end of the log or has an older leader epoch than the log, or if the disk fails. The batches before it
    /// are appended.
    pub fn append_replicated(&mut self, batches: &[Batch]) -> Result<bool, StorageError> {
        // After a restart in the middle of a batch, the log begins with the whole batch. The leader's log start offset is in it.
        if let Some(first) = batches.first().map(Batch::header)
            && self.end == self.start_offset()
            && (first.base_offset.next()..first.next_offset()).contains(&self.end)
        {
            self.restart_at(first.base_offset)?;
        }
        self.append_with_offsets(batches, |header| header.leader_epoch)
    }

    /// Appends batches of another cluster like [`Self::append_replicated`], but with the leader epoch of this one.
    ///
    /// # Errors
    /// Like [`Self::append_replicated`].
    pub fn append_mirrored(&mut self, batches: &[Batch], epoch: LeaderEpoch) -> Result<bool, StorageError> {
        // A gap of this size needs another segment. An empty one would be replaced, but followers fetch from its end.
        let is_far =
            |first: &BatchHeader| first.base_offset > self.end && first.last_offset().since(self.end) > i32::MAX.into();
        if self.active.size == 0
            && batches.first().map(Batch::header).is_some_and(is_far)
            && let Ok(placeholder) = millrace_model::rewrite::placeholder(self.end)
        {
            self.append(&[placeholder], epoch)?;
        }
        self.append_with_offsets(batches, |_| epoch)
    }

    fn append_with_offsets(
        &mut self,
        batches: &[Batch],
        epoch_of: impl Fn(&BatchHeader) -> LeaderEpoch,
    ) -> Result<bool, StorageError> {
        let mut rest = batches;
        let mut rolled = false;
        while let Some(first) = rest.first().map(Batch::header) {
            let base = first.base_offset;
            let epoch = epoch_of(first);
            if base < self.end || epoch < self.epochs.latest() {
                return Err(StorageError::NotNext { offset: base, epoch, end: self.end, latest: self.epochs.latest() });
            }
            // Batches of one epoch without gaps are written together if they fit into a segment.
            let mut next = base;
            let mut bytes = 0_u64;
            let mut count = 0_usize;
            for batch in rest {
                let header = batch.header();
                let is_next = header.base_offset == next && epoch_of(header) == epoch;
                next = header.next_offset();
                bytes += batch.bytes().len() as u64;
                let fits = bytes <= self.config.segment_bytes.into() && next.since(base) <= i32::MAX.into();
                if !is_next || !fits || header.attributes.is_control() {
                    break;
                }
                count += 1;
            }
            // A control batch, or one that is larger than a segment, is written alone.
            let (run, after) = rest.split_at_checked(count.max(1)).unwrap_or((rest, &[]));
            rolled |= self.append_at(base, run, epoch)?.rolled;
            rest = after;
        }
        Ok(rolled)
    }

    /// Writes batches that fit into the active segment, then makes them visible to readers.
    fn write(&mut self, batches: &[Batch], bytes: u64) -> Result<(), StorageError> {
        let epoch = self.epochs.latest();
        let file = self.active_file()?;
        let marker = batches.first().and_then(marker);
        let aborted = marker.as_ref().and_then(|marker| self.producers.aborted_by(marker, self.end));
        if let Some(aborted) = &aborted {
            self.write_aborted(aborted)?;
        }

        // The batches are not copied. The write takes the fields that the broker assigns from separate slices.
        let position = self.active.size;
        let written = if batches.len() <= ON_STACK {
            let mut assigned = [[0; ASSIGNED_LEN]; ON_STACK];
            let mut slices = [IoSlice::new(&[]); 2 * ON_STACK];
            gather(batches, self.end, epoch, &mut assigned, &mut slices);
            let slices = slices.get_mut(..2 * batches.len()).unwrap_or_default();
            if marker.is_some() { file.write_control_at(position, slices) } else { file.write_all_at(position, slices) }
        } else {
            let mut assigned = vec![[0; ASSIGNED_LEN]; batches.len()];
            let mut slices = vec![IoSlice::new(&[]); 2 * batches.len()];
            gather(batches, self.end, epoch, &mut assigned, &mut slices);
            file.write_all_at(position, &mut slices)
        };
        if let Err(error) = written {
            self.cut_failed_write(&*file);
            if aborted.is_some() {
                self.cut_aborted();
            }
            return Err(StorageError::io("write", self.active.segment.path(Kind::Log))(error));
        }

        // The bytes are in the file, so the append cannot fail any more.
        self.summarize(batches);
        if let Some(first) = batches.first()
            && first.header().attributes.is_control()
            && let Some(generations) = Generations::read(first.header(), &first.records_section(), self.end)
        {
            self.generations = generations;
            self.show_generations();
        }
        self.note_written(batches, marker.as_ref());
        self.active.since_index += bytes;
        self.since_snapshot += bytes;
        let batch_count = u32::try_from(batches.len()).unwrap_or(u32::MAX);
        self.batches_since_snapshot = self.batches_since_snapshot.saturating_add(batch_count);
        if self.active.since_index >= INDEX_EVERY || self.active.index.index.len() >= INDEX_WAITING {
            // The entries are written later. Until then lookups only read more batches.
            if let Err(error) = self.write_index() {
                tracing::warn!(%error, "index entries cannot be written; they are tried again later");
            }
        }
        // A replicated log stores its summary with each append, so that it can notice the loss of its last batch.
        if self.is_replicated || self.active.since_index == 0 {
            self.store_summary();
        }
        Ok(())
    }

    /// Adds written batches to the index and to the state of their producers, and makes them visible to readers.
    fn note_written(&mut self, batches: &[Batch], marker: Option<&Marker>) {
        let now = self.clock.monotonic();
        let active = &mut self.active;
        for batch in batches {
            let header = batch.header();
            active.index.batch(header, self.end, active.size);
            active.first_timestamp.get_or_insert(header.max_timestamp);
            self.producers.update(header, self.end, marker, now);
            self.end = self.end.plus(header.last_offset_delta.into()).next();
            active.size += batch.bytes().len() as u64;
            active.segment.set_size(active.size);
            self.shared.tail.push(Border { offset: self.end, segment: active.segment.base, position: active.size });
        }
        active.segment.set_max_timestamp(active.index.max);
    }

    /// Truncates the file to its length before a failed write.
    fn cut_failed_write(&mut self, file: &dyn DiskFile) {
        if let Err(error) = file.set_len(self.active.size) {
            let path = self.active.segment.path(Kind::Log);
            tracing::error!(path = %path.display(), %error, "the log cannot be truncated after a failed write and rejects writes from now on");
            self.fail();
        }
    }

    fn write_aborted(&mut self, aborted: &AbortedTransaction) -> Result<(), StorageError> {
        self.dir_unsynced |= self.active.segment.summary().aborted.is_none_or(|sum| sum.entries == 0);
        self.aborted_unsynced = true;
        self.active.segment.push_aborted(aborted).inspect_err(|_| self.cut_aborted())
    }

    /// Removes the index entry of a marker that was not appended.
    fn cut_aborted(&self) {
        if let Err(error) = self.active.segment.trim_aborted(self.end) {
            let path = self.active.segment.path(Kind::Aborted);
            tracing::error!(path = %path.display(), %error, "the transaction index cannot be truncated after a failed write; the log rejects writes from now on");
            self.fail();
        }
    }

    fn fail(&self) {
        self.shared.failed.store(true, Ordering::Release);
    }

    /// Returns the active segment's log file. Creates it at the first write.
    fn active_file(&mut self) -> Result<Arc<dyn DiskFile>, StorageError> {
        let segment = &self.active.segment;
        if self.active.has_file {
            return segment.read_file(Kind::Log, Access::WAITS);
        }
        let file =
            segment.open(Kind::Log, Open::Create).map_err(StorageError::io("create", segment.path(Kind::Log)))?;
        self.dir_unsynced = true;
        if self.config.preallocate {
            self.allocate(&*file)?;
        }
        self.active.has_file = true;
        Ok(file)
    }

    fn allocate(&mut self, file: &dyn DiskFile) -> Result<(), StorageError> {
        self.active.is_preallocated = true;
        let path = self.active.segment.path(Kind::Log);
        file.allocate(self.config.segment_bytes.into()).map_err(|error| {
            // A part of the space may have been allocated. The next append tries again.
            if let Err(error) = file.set_len(0) {
                tracing::warn!(path = %path.display(), %error, "a partly allocated file cannot be truncated");
            }
            StorageError::io("allocate", path)(error)
        })
    }

    /// Removes the preallocated bytes of the active segment that were not used. Returns true if there were any.
    fn release_unused_space(&mut self) -> Result<bool, StorageError> {
        let is_ahead = self.active.allocated_end > self.active.size;
        if !self.active.is_preallocated && !is_ahead {
            return Ok(false);
        }
        let path = self.active.segment.path(Kind::Log);
        let file = self.active_file()?;
        let len = file.len().map_err(StorageError::io("stat", &path))?;
        let has_unused = len > self.active.size || (is_ahead && len == self.active.size);
        if !has_unused {
            return Ok(false);
        }
        // This also frees the space beyond the end of the file.
        file.set_len(self.active.size).map_err(StorageError::io("cut", path))?;
        self.active.allocated_end = 0;
        Ok(true)
    }

    /// Returns true if the active segment must roll, by Kafka's rules: size, age, full index, or a relative offset that is too large.
    fn must_roll(&mut self, bytes: u64, max_timestamp: Timestamp, last_offset: Offset) -> bool {
        if self.active.size == 0 {
            return false;
        }
        if self.active.size + bytes > self.config.segment_bytes.into() {
            return true;
        }
        if self.active_age(max_timestamp) > self.roll_age() {
            return true;
        }
        let max_index_bytes = u64::from(self.config.segment_index_bytes);
        let is_index_full = u64::from(self.active.index.index_entries) >= max_index_bytes / INDEX_ENTRY;
        // The time index keeps room for the entry that is added when the segment is closed.
        let is_time_index_full = u64::from(self.active.index.time_entries) + 1 >= max_index_bytes / TIME_ENTRY;
        is_index_full || is_time_index_full || last_offset.since(self.active.base()) > i32::MAX.into()
    }

    /// Returns the age at which the active segment rolls.
    fn roll_age(&self) -> i64 {
        let max_jitter = self.config.segment_jitter_ms.min(self.config.segment_ms);
        let jitter = if max_jitter > 0 { i64::from(self.active.jitter_seed) % max_jitter } else { 0 };
        self.config.segment_ms - jitter
    }

    /// Returns the age of the active segment, by the timestamps of its records if they have any.
    fn active_age(&mut self, max_timestamp: Timestamp) -> i64 {
        if self.active.first_timestamp.is_none() {
            self.active.first_timestamp = Some(self.first_timestamp().unwrap_or(Timestamp::NONE));
        }
        match self.active.first_timestamp {
            Some(first) if first >= Timestamp::new(0) => max_timestamp.since(first),
            _ => self.clock.now().since(self.active.created),
        }
    }

    fn first_timestamp(&self) -> Option<Timestamp> {
        let segment = self.active.has_file.then_some(&self.active.segment)?;
        let file = segment.open(Kind::Log, Open::Write).ok()?;
        let path = segment.path(Kind::Log);
        let mut walk = Walk::new(&*file, &path, 0, self.active.size, self.active.base(), HEADER_ONLY, false);
        walk.next_batch().ok()?.map(|(_, header)| header.max_timestamp)
    }

    /// Rolls the log: closes the active segment and starts a new one at the log's end.
    fn roll(&mut self) -> Result<(), StorageError> {
        if self.active.size > 0 {
            self.finish_index()?;
            self.release_unused_space()?;
            self.try_snapshot();
            let sealed = Arc::clone(&self.active.segment);
            sealed.change_summary(|summary| summary.state = SegmentState::Closed);
            self.store_summary();
            sealed.seal();
            self.unsynced.push(sealed);
        }
        self.begin_segment(self.end);
        Ok(())
    }

    /// Rolls the log although no batch is to be written. A closed segment without a successor would look like a loss.
    fn roll_now(&mut self) -> Result<(), StorageError> {
        if self.active.size > 0 {
            self.roll()?;
        }
        self.active_file().map(drop)
    }

    /// Adds a new, empty active segment. Replaces the current one if it is empty.
    fn begin_segment(&mut self, base: Offset) {
        let segment = Segment::empty(Arc::clone(&self.shared.dir), base, self.config.index_interval_bytes);
        let mut list = Vec::clone(&self.shared.segments.load());
        list.retain(|other| other.base < base && (other.size() > 0 || other.is_hole()));
        list.push(Arc::clone(&segment));
        self.active = Active::new(segment, self.config.index_interval_bytes, self.clock.now());
        self.shared.segments.store(Arc::new(list));
        self.shared.tail.push(Border { offset: base, segment: base, position: 0 });
    }

    /// Writes the remaining entries of the active segment's indexes. Creates both files if they are missing.
    fn finish_index(&mut self) -> Result<(), StorageError> {
        self.active.index.finish();
        self.write_index()?;
        for kind in [Kind::TimeIndex, Kind::Index] {
            let segment = &self.active.segment;
            segment.open(kind, Open::Create).map_err(StorageError::io("create", segment.path(kind)))?;
        }
        Ok(())
    }

    /// Writes the index entries that wait in memory, those of the time index first.
    fn write_index(&mut self) -> Result<(), StorageError> {
        let segment = &self.active.segment;
        let index = &mut self.active.index;
        for (kind, entries, len, waiting) in [
            (Kind::TimeIndex, index.time_entries, TIME_ENTRY, &mut index.time),
            (Kind::Index, index.index_entries, INDEX_ENTRY, &mut index.index),
        ] {
            if waiting.is_empty() {
                continue;
            }
            let file = segment.open(kind, Open::Create).map_err(StorageError::io("create", segment.path(kind)))?;
            let position = u64::from(entries) * len - waiting.len() as u64;
            file.write_all_at(position, &mut [IoSlice::new(waiting)])
                .map_err(StorageError::io("write", segment.path(kind)))?;
            waiting.clear();
            self.active.index_unsynced = true;
        }
        segment.set_indexed(index.index_entries, index.time_entries);
        self.active.since_index = 0;
        Ok(())
    }

    fn show_epochs(&mut self) {
        self.checkpoints_changed = true;
        self.checkpoints_unsynced = true;
        self.shared.epochs.store(Arc::new(self.epochs.clone()));
    }

    fn show_generations(&mut self) {
        self.checkpoints_changed = true;
        self.checkpoints_unsynced = true;
        self.shared.generations.store(self.generations.entries());
    }
}

/// Returns the transaction marker in a control batch, or `None` for all other batches.
fn marker(batch: &Batch) -> Option<Marker> {
    let header = batch.header();
    header.attributes.is_control().then(|| Marker::read(header, &batch.records_section())).flatten()
}

/// Prepares batches for a vectored write: for each the fields that the broker writes, then the remaining bytes.
fn gather<'a>(
    batches: &'a [Batch],
    mut next: Offset,
    epoch: LeaderEpoch,
    assigned: &'a mut [[u8; ASSIGNED_LEN]],
    slices: &mut [IoSlice<'a>],
) {
    let fields = batches.iter().zip(assigned.iter_mut());
    for (batch, assigned) in fields {
        let header = batch.header();
        *assigned = BatchHeader::assigned(next, header.batch_length, epoch);
        next = next.plus(header.last_offset_delta.into()).next();
    }
    let parts = batches.iter().zip(&*assigned).flat_map(|(batch, assigned)| {
        [IoSlice::new(assigned), IoSlice::new(batch.bytes().get(ASSIGNED_LEN..).unwrap_or_default())]
    });
    for (slice, part) in slices.iter_mut().zip(parts) {
        *slice = part;
    }
}

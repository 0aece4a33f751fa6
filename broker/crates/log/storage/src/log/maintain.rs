//! Retention, DeleteRecords, truncation and deletion of a log.

use super::cut::{Cut, CutTask};
use super::{Active, Log, start_marker, summarize};
use crate::StorageError;
use crate::generations::Generations;
use crate::io::{Disk, Open, ignore_missing};
use crate::reader::NOTHING_HIDDEN;
use crate::retention::{Candidate, choose};
use crate::segment::{Access, Dir, Kind, Segment};
use crate::summary::Summary;
use crate::tail::Border;
use millrace_model::{LeaderEpoch, Offset, Timestamp};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// What retention removed from a log. The files still have their names, see [`Self::rename_files`].
#[derive(Debug)]
#[must_use]
pub struct Retained {
    /// The number of removed segments.
    pub segments: usize,
    /// The size of the removed segments in bytes.
    pub bytes: u64,
    /// The log start offset.
    pub log_start: Offset,
    dir: Arc<Dir>,
    expired: Vec<Arc<Segment>>,
    /// Producer snapshots that describe removed records.
    snapshots: Vec<Offset>,
    /// The base offset of the first segment that stays.
    first: Offset,
}

impl Retained {
    /// Renames the files to `.deleted`, and removes the snapshots. Returns the new names for [`Log::renamed`]. This can take long if the disk is
    /// busy, so the caller should not lock the log. It must not flush or truncate the log meanwhile.
    ///
    /// # Errors
    /// If the disk fails. The next start then finds the files that are left, and retention removes them again.
    pub fn rename_files(&self) -> Result<Vec<PathBuf>, StorageError> {
        if !self.expired.is_empty() {
            // This also syncs the name of a segment that stays.
            start_marker::set(&self.dir, self.first)?;
        }
        let mut renamed = Vec::new();
        for segment in &self.expired {
            renamed.extend(segment.retire()?);
        }
        for offset in &self.snapshots {
            self.dir.remove(self.dir.file(*offset, "snapshot"))?;
        }
        Ok(renamed)
    }
}

/// The renamed directory of a deleted log. The caller must remove it after `file.delete.delay.ms`.
#[derive(Debug)]
pub struct DeletedDir {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl DeletedDir {
    /// Creates it for a directory that was renamed before a restart.
    pub fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        Self { disk, path }
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Removes the directory.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn remove(self) -> Result<(), StorageError> {
        self.disk.remove_dir_all(&self.path).map_err(StorageError::io("remove", self.path))
    }
}

/// The renamed files of deleted segments. To remove large files can take a long time.
#[derive(Debug)]
#[must_use]
pub struct DeletedFiles {
    disk: Arc<dyn Disk>,
    paths: Vec<PathBuf>,
}

impl DeletedFiles {
    /// Returns true if there are no files.
    pub const fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Returns each file by itself.
    pub fn one_by_one(self) -> impl Iterator<Item = Self> {
        let Self { disk, paths } = self;
        paths.into_iter().map(move |path| Self { disk: Arc::clone(&disk), paths: vec![path] })
    }

    /// Removes the files. The next start removes those for which it fails.
    pub fn remove(self) {
        for path in self.paths {
            if let Err(error) = self.disk.remove_file_slowly(&path).or_else(ignore_missing) {
                tracing::warn!(path = %path.display(), %error, "a deleted file cannot be removed; the next start tries again");
            }
        }
    }
}

impl Log {
    /// Removes the segments that `retention.ms` and `retention.bytes` allow to delete, up to `upto` (the high watermark).
    /// Also removes expired producers. The caller must then rename the files with [`Retained::rename_files`].
    ///
    /// # Errors
    /// If the disk fails.
    pub fn retain(&mut self, now: Timestamp, upto: Offset) -> Result<Retained, StorageError> {
        self.producers.expire(self.clock.monotonic(), self.config.producer_id_expiration_ms);
        let segments = self.shared.segments.load_full();
        let count = self.expired(&segments, now, upto)?;
        let expired = segments.get(..count).unwrap_or_default().to_vec();
        let snapshots = if count > 0 { self.drop_front(&expired)? } else { Vec::new() };
        Ok(Retained {
            segments: count,
            bytes: expired.iter().map(|segment| segment.size()).sum(),
            log_start: self.start_offset(),
            dir: Arc::clone(&self.shared.dir),
            expired,
            snapshots,
            first: self.shared.segments.load().first().map_or(self.end, |first| first.base),
        })
    }

    /// Closes the active segment if all of its records are before the log start offset, so that [`Self::retain`] can remove it.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn roll_if_deleted(&mut self) -> Result<(), StorageError> {
        if self.active.size > 0 && self.start_offset() >= self.end { self.roll_now() } else { Ok(()) }
    }

    /// Closes the active segment if it has records, so that compaction and retention can reach them.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn roll_unless_empty(&mut self) -> Result<(), StorageError> {
        if self.active.size > 0 { self.roll_now() } else { Ok(()) }
    }

    fn expired(&self, segments: &[Arc<Segment>], now: Timestamp, upto: Offset) -> Result<usize, StorageError> {
        let candidates = Candidate::all(segments, self.end);
        let mut oldest = None;
        let count = choose(&candidates, &self.config, self.start_offset(), upto, now, |i| {
            let Some(segment) = segments.get(i) else { return Ok(now) };
            let newest = segment.retention_time()?;
            oldest.get_or_insert(newest);
            Ok::<_, StorageError>(newest)
        })?;
        // Otherwise nobody would notice why the log grows (KAFKA-18929).
        if let Some(timestamp) =
            oldest.filter(|newest| count == 0 && segments.len() > 1 && *newest > now.max(self.clock.now()))
        {
            let path = self.shared.dir.path().display().to_string();
            tracing::warn!(%path, timestamp = timestamp.get(), "a record with a timestamp in the future prevents the deletion by retention.ms");
        }
        Ok(count)
    }

    /// Removes segments from the beginning of the log, but not their files. Returns the snapshots that are no longer needed.
    fn drop_front(&mut self, expired: &[Arc<Segment>]) -> Result<Vec<Offset>, StorageError> {
        if expired.last().is_some_and(|last| last.base == self.active.base()) {
            self.roll()?;
        }
        if !self.active.has_file {
            // The file would be created by the first write. But its name is the only record of the log's end once the other
            // segments are deleted. After a crash before the checkpoints are written, the next record would get offset 0.
            self.active_file()?;
        }
        let list: Vec<_> = self.shared.segments.load().iter().skip(expired.len()).cloned().collect();
        let first = list.first().map_or(self.end, |first| first.base);
        let is_damaged = |segment: &Arc<Segment>| segment.is_hole() || segment.health().is_suspect;
        if expired.iter().any(is_damaged) && !list.iter().any(is_damaged) {
            // Nothing more can be learned about the state.
            self.shared.hidden_from.store(NOTHING_HIDDEN, Ordering::Release);
        }
        // The start is advanced before the files are renamed, so that all offsets that readers see have their files.
        self.shared.start.fetch_max(first.get(), Ordering::AcqRel);
        self.shared.segments.store(Arc::new(list));
        self.dir_unsynced = true;
        self.cut_epochs();
        let needed = self.snapshots.partition_point(|offset| *offset < first);
        Ok(self.snapshots.drain(..needed).collect())
    }

    /// Records that [`Retained::rename_files`] has renamed files to these names. [`Log::sweep`] returns them later.
    pub fn renamed(&mut self, paths: Vec<PathBuf>, now: Timestamp) {
        let due = now.plus_ms(self.config.file_delete_delay_ms);
        self.deleted.extend(paths.into_iter().map(|path| (due, path)));
        // A file that could not be renamed would still have to be synced: after a power loss, the segments after a damaged one are removed.
        let first = self.shared.segments.load().first().map_or(self.end, |first| first.base);
        self.unsynced.retain(|segment| segment.base >= first);
    }

    /// Renames the files of segments to `.deleted`. [`Log::sweep`] returns them later.
    pub(super) fn remove_segments(&mut self, going: &[Arc<Segment>], now: Timestamp) -> Result<(), StorageError> {
        let due = now.plus_ms(self.config.file_delete_delay_ms);
        self.dir_unsynced = true;
        for segment in going {
            self.deleted.extend(segment.retire()?.into_iter().map(|path| (due, path)));
        }
        Ok(())
    }

    /// Returns the renamed files that are older than `file.delete.delay.ms`. If the clock was set back since, they count as older.
    pub fn sweep(&mut self, now: Timestamp) -> DeletedFiles {
        let latest = now.plus_ms(self.config.file_delete_delay_ms);
        let due = self.deleted.iter().take_while(|(due, _)| *due <= now || *due > latest).count();
        let paths = self.deleted.drain(..due).map(|(_, path)| path).collect();
        DeletedFiles { disk: Arc::clone(&self.shared.dir.disk), paths }
    }

    /// Moves the log start offset to `offset`. The next [`Log::retain`] deletes the segments before it.
    ///
    /// # Errors
    /// If the offset is after the end of the log.
    pub fn advance_start(&mut self, offset: Offset) -> Result<(), StorageError> {
        let start = self.start_offset();
        if offset > self.end {
            return Err(StorageError::OffsetOutOfRange { offset, start, end: self.end });
        }
        if offset > start {
            self.shared.start.store(offset.get(), Ordering::Release);
            self.cut_epochs();
        }
        Ok(())
    }

    /// Truncates the log to `offset`, or to the beginning of the batch that contains it. The caller must first
    /// lower the recovery point in the checkpoint to `offset`.
    ///
    /// # Errors
    /// If the disk fails. The log then rejects writes.
    pub fn truncate_to(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.truncate_without_sync(offset)?;
        self.finish_cut()
    }

    /// Truncates like [`Self::truncate_to`], but leaves the syncs to [`Self::cut_task`], which the caller should run
    /// without locking the log. No flush, retention, cleaning, move or deletion may run until that task has ended.
    ///
    /// # Errors
    /// If the disk fails. The log then rejects writes.
    pub fn truncate_without_sync(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.finish_cut()?;
        if offset >= self.end {
            // An epoch without records, in which an append failed, would differ from the leader's log for ever.
            if self.epochs.cut_end(self.end) {
                self.show_epochs();
            }
            return Ok(());
        }
        let segments = self.shared.segments.load_full();
        let target = segments.iter().rfind(|segment| segment.base <= offset);
        // If the segment is damaged, nothing has changed yet, and the truncation can be repeated when it is mended.
        if let Some(target) = target.filter(|target| target.size() > 0) {
            // An open file can have been removed.
            target.close_files();
            target.read_file(Kind::Log, Access::WAITS)?;
        }
        let remainder = target.map(|target| remainder(target, offset)).transpose()?;
        self.cut(offset, remainder).inspect_err(|_| self.fail())
    }

    /// Returns the offset from which on a follower's log differs from that of the leader. See [`Epochs::truncation`](crate::Epochs::truncation).
    pub fn diverges_at(&self, epoch: LeaderEpoch, end: Offset) -> Offset {
        let offset = self.epochs.truncation(epoch, end, self.end);
        // After an unclean election, even deleted records can differ. The epochs are known from the first offset on.
        if end < self.first_offset() { offset.min(end) } else { offset.max(self.first_offset()) }
    }

    /// Removes all records. The next record gets `offset`.
    ///
    /// # Errors
    /// If the disk fails. The log then rejects writes.
    pub fn restart_at(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.remove_start_file().inspect_err(|_| self.fail())?;
        self.remove_records(offset)
    }

    /// Like [`Self::restart_at`], but the log gets the state of its local start if that is at `offset`.
    pub(super) fn remove_records(&mut self, offset: Offset) -> Result<(), StorageError> {
        // The producers of the removed records are forgotten, too.
        self.remove_snapshots(|_| true).and_then(|()| self.empty_at(offset)).inspect_err(|_| self.fail())
    }

    /// `remainder` describes what stays of the segment that has the offset.
    fn cut(&mut self, offset: Offset, remainder: Option<Summary>) -> Result<(), StorageError> {
        self.reader().leave_journal()?;
        if offset < self.start_offset() {
            self.remove_start_file()?;
        }
        let segments = self.shared.segments.load_full();
        let keep = segments.partition_point(|segment| segment.base <= offset);
        let Some((target, remainder)) = keep.checked_sub(1).and_then(|last| segments.get(last)).zip(remainder) else {
            return self.empty_at(offset);
        };
        let cut_at = remainder.size;
        let has_file = target.base < self.active.base() || self.active.has_file;
        // The newest segments are removed first, so that a crash leaves a shorter log, but none with a gap.
        let now = self.clock.now();
        let mut list: Vec<_> = segments.iter().take(keep - 1).cloned().collect();
        for segment in segments.iter().skip(keep).rev() {
            self.remove_segments(std::slice::from_ref(segment), now)?;
        }
        let base = target.base;
        let interval = self.config.index_interval_bytes;
        if target.is_hole() {
            // The records before the offset are still missing.
            match offset > base {
                true => list.push(Arc::clone(target)),
                false => self.remove_segments(std::slice::from_ref(target), now)?,
            }
            self.install_tail(list, Segment::empty(Arc::clone(&self.shared.dir), offset, interval), false)?;
            self.active_file()?;
            return self.shared.dir.sync();
        }
        target.stop_mapping();
        target.close_files();
        let fresh = Arc::new(Segment::new(Arc::clone(&self.shared.dir), base, cut_at, false));
        fresh.change_summary(|summary| *summary = remainder);
        if remainder.index_interval != interval {
            fresh.change_summary(|summary| summary.index_interval = 0);
        }
        let path = fresh.path(Kind::Log);
        let file = (cut_at < target.size()).then(|| fresh.open(Kind::Log, Open::Write));
        let file = file.transpose().map_err(StorageError::io("open", &path))?;
        // Nothing reads beyond the size of a segment, so the file can keep its length until the task runs.
        let cut = Cut { has_removed: keep < segments.len(), file, path, len: cut_at };
        self.cut_task = Some(CutTask::new(Arc::clone(&self.shared), cut));
        self.install_tail(list, fresh, has_file)
    }

    fn empty_at(&mut self, offset: Offset) -> Result<(), StorageError> {
        let now = self.clock.now();
        // After a crash, the marker must not be before the first segment.
        let is_forward = offset >= self.start_offset();
        if is_forward {
            start_marker::set(&self.shared.dir, offset)?;
        }
        for segment in self.shared.segments.load_full().iter().rev() {
            self.remove_segments(std::slice::from_ref(segment), now)?;
        }
        if !is_forward {
            self.shared.dir.sync()?;
            start_marker::set(&self.shared.dir, offset)?;
        }
        let fresh = Segment::empty(Arc::clone(&self.shared.dir), offset, self.config.index_interval_bytes);
        self.generations = Generations::default();
        // Otherwise the last epoch would seem to end at `offset`, and the leader would have the log truncated again.
        self.epochs.cut_end(Offset::ZERO);
        self.shared.start.store(offset.get(), Ordering::Release);
        self.install_tail(Vec::new(), fresh, false)
    }

    /// Makes the truncated segment `fresh` the active one, after the segments of `list`.
    fn install_tail(
        &mut self,
        mut list: Vec<Arc<Segment>>,
        fresh: Arc<Segment>,
        has_file: bool,
    ) -> Result<(), StorageError> {
        self.dir_unsynced = true;
        self.active = Active::new(Arc::clone(&fresh), self.config.index_interval_bytes, self.clock.now());
        self.active.size = fresh.size();
        self.active.has_file = has_file;
        list.push(Arc::clone(&fresh));
        let end = if self.active.size > 0 { self.resume_truncated()? } else { self.begin_indexes()? };
        fresh.change_summary(|summary| summary.end = end);
        self.end = end;
        let border = Border { offset: end, segment: self.active.base(), position: self.active.size };
        self.shared.segments.store(Arc::new(list));
        self.shared.tail.reset(border);
        self.shared.start.fetch_min(end.get(), Ordering::AcqRel);
        self.recovery_point = self.recovery_point.min(end);
        let base = self.active.base();
        self.unsynced.retain(|segment| segment.base < base);
        self.epochs.cut_end(end);
        self.show_epochs();
        self.generations.cut_end(end);
        self.show_generations();
        // Later snapshots describe removed records, and would look valid once the log has grown past their offsets.
        self.remove_snapshots(|offset| offset > end)?;
        self.load_producers(true)?;
        if fresh.summary().aborted.is_none() {
            fresh.suspect();
        }
        self.try_snapshot();
        Ok(())
    }

    /// Renames the directory to `<topic>-<partition>.<unique>-delete`. Readers fail from here on.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn delete(mut self) -> Result<DeletedDir, StorageError> {
        self.finish_snapshot();
        self.fail();
        self.reader().leave_journal()?;
        let dir = &self.shared.dir;
        let name = dir.path().file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        // Kafka uses a random UUID here. The time and a counter are unique too.
        let now = self.clock.now().get();
        let mut unique = 0_u32;
        let path = loop {
            let suffix = format!(".{now:016x}{unique:016x}-delete");
            let kept: String = name.chars().take(255_usize.saturating_sub(suffix.len())).collect();
            let path = dir.path().with_file_name(format!("{kept}{suffix}"));
            if dir.disk.stat(&path).is_err() {
                break path;
            }
            unique += 1;
        };
        dir.disk.rename(&dir.path(), &path).map_err(StorageError::io("rename", dir.path()))?;
        for segment in self.shared.segments.load().iter() {
            segment.close_files();
        }
        Ok(DeletedDir { disk: Arc::clone(&dir.disk), path })
    }
}

/// Returns the summary of what a truncation to an offset leaves of a segment.
fn remainder(segment: &Arc<Segment>, offset: Offset) -> Result<Summary, StorageError> {
    let size = segment.find(offset, segment.size(), Access::WAITS)?.map_or(segment.size(), |(position, _)| position);
    if size == 0 {
        return Ok(Summary::empty(segment.base, segment.summary().index_interval));
    }
    summarize::truncated(segment, size)
}

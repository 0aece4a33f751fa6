//! Syncs the log, and writes recovery points and producer snapshots.

use super::Log;
use crate::StorageError;
use crate::io::{Disk, Open};
use crate::journal::MAX_ENTRY_BYTES;
use crate::reader::Shared;
use crate::segment::{Kind, Segment};
use crate::summary::CheckpointSums;
use millrace_model::Offset;
use millrace_model::batch::crc;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub(crate) const EPOCHS_FILE: &str = "leader-epoch-checkpoint";
pub(crate) const GENERATIONS_FILE: &str = "plugin-generations";
const CHECKPOINTS: [&str; 2] = [EPOCHS_FILE, GENERATIONS_FILE];
/// How many snapshots are retained in addition to those at the base offsets of segments.
const SNAPSHOTS_KEPT: usize = 2;

/// Syncs everything that was written before the task was created. Can run on any thread.
#[derive(Debug)]
pub struct FlushTask {
    shared: Arc<Shared>,
    sealed: Vec<Arc<Segment>>,
    active: Option<Arc<Segment>>,
    /// Whether the active segment's index of aborted transactions must be synced too.
    aborted: bool,
    /// Whether the files of the epochs and generations must be synced too.
    checkpoints: bool,
    /// Why these files could not be written, for example because the disk is full.
    unwritten: Option<StorageError>,
    dir: bool,
    upto: Offset,
    /// The unsynced bytes of the active segment, if they are known.
    unsynced: Option<Range<u64>>,
    /// How often files of the log had left the journal when the task was created.
    departures: u64,
    is_journaled: bool,
    has_succeeded: bool,
}

impl Drop for FlushTask {
    fn drop(&mut self) {
        if !self.has_succeeded {
            self.shared.has_missed_flush.store(true, Ordering::Release);
        }
    }
}

impl FlushTask {
    /// Syncs. Pass the returned offset to [`Log::flushed`]. After a failed sync the log rejects writes and further
    /// flushes, because the kernel gives up the pages that it could not write, and a second sync would succeed without
    /// them. If the disk was only full, or the process had no free file descriptor, the next task does this one's work.
    ///
    /// # Errors
    /// If the disk fails or is full, or no file can be opened.
    pub fn run(mut self) -> Result<Offset, StorageError> {
        self.shared.check_not_failed()?;
        if let Some(error) = self.unwritten.take() {
            return Err(error);
        }
        self.sync().inspect_err(|error| {
            if error.is_not_found() {
                // The directory was removed, so its files are repaired, and none has to be synced.
                self.shared.segments.load().iter().for_each(|segment| segment.suspect());
            } else if !is_out_of_descriptors(error) {
                self.shared.fail_after_sync();
            }
        })?;
        self.has_succeeded = true;
        Ok(self.upto)
    }

    /// Returns true if it only has to sync a few bytes of one file, so that a [`crate::Journal`] can take them.
    pub fn is_small(&self) -> bool {
        let has_other_files = !self.sealed.is_empty() || self.aborted || self.checkpoints || self.dir;
        let is_short = |bytes: &Range<u64>| !bytes.is_empty() && bytes.end - bytes.start <= MAX_ENTRY_BYTES;
        !has_other_files && self.unwritten.is_none() && self.unsynced.as_ref().is_some_and(is_short)
    }

    /// Returns true if a journal has synced its bytes, so that [`Self::run`] does not use the disk.
    pub const fn is_journaled(&self) -> bool {
        self.is_journaled
    }

    pub(crate) const fn set_journaled(&mut self) {
        self.is_journaled = true;
    }

    pub(crate) const fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Returns true if a file of the log has left the journal since the task was created.
    pub(crate) fn is_overtaken(&self) -> bool {
        self.shared.dir.departures.load(Ordering::SeqCst) != self.departures
    }

    /// Returns the file, the position and the bytes of a small flush. If they cannot be read, [`Self::run`] finds the cause.
    pub(crate) fn read_unsynced(&self) -> Option<(PathBuf, u64, Vec<u8>)> {
        self.shared.check_not_failed().ok()?;
        let range = self.unsynced.as_ref().filter(|_| self.is_small())?;
        let active = self.active.as_ref()?;
        let file = active.open(Kind::Log, Open::Write).ok()?;
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let read = file.read_at(range.start, &mut bytes).ok()?;
        (read == bytes.len()).then(|| (active.path(Kind::Log), range.start, bytes))
    }

    fn sync(&self) -> Result<(), StorageError> {
        if self.is_journaled {
            return Ok(());
        }
        let disk = &*self.shared.dir.disk;
        for segment in &self.sealed {
            for kind in Kind::ALL {
                sync_file(disk, &segment.path(kind))?;
            }
            segment.set_synced();
        }
        if let Some(active) = &self.active {
            // The appends have opened this file, and with `flush.messages` it is synced after each.
            if let Some(file) = active.open_if_exists(Kind::Log)? {
                file.sync_data().map_err(|error| StorageError::io("sync", active.path(Kind::Log))(error))?;
            }
            if self.aborted {
                sync_file(disk, &active.path(Kind::Aborted))?;
            }
        }
        if self.checkpoints {
            CHECKPOINTS.iter().try_for_each(|name| sync_file(disk, &self.shared.dir.path().join(name)))?;
        }
        if self.dir {
            self.shared.dir.sync()?;
        }
        Ok(())
    }
}

/// Returns true if the process or the system has too many open files. A sync itself never fails with this error.
fn is_out_of_descriptors(error: &StorageError) -> bool {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    matches!(error, StorageError::Io { source, .. } if matches!(source.raw_os_error(), Some(ENFILE | EMFILE)))
}

/// Syncs a file, unless it was removed in the meantime.
fn sync_file(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
    match disk.open(path, Open::Write) {
        Ok(file) => file.sync_data().map_err(StorageError::io("sync", path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(StorageError::io("open", path)(error)),
    }
}

/// A closed log. All of it is written, but the files listed here are not synced.
#[derive(Debug)]
pub struct ClosedLog {
    shared: Arc<Shared>,
    unsynced: Vec<PathBuf>,
    /// Whether files were created, renamed or removed.
    dir_unsynced: bool,
    end: Offset,
}

impl ClosedLog {
    /// If there are more files than this, the whole volume is synced instead.
    const SYNCED_ONE_BY_ONE: usize = 256;

    /// Syncs the log. Returns its end, which is the recovery point from now on.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn sync(self) -> Result<Offset, StorageError> {
        let dir = &self.shared.dir;
        let synced = self.unsynced.iter().try_for_each(|path| sync_file(&*dir.disk, path));
        synced.inspect_err(|_| self.shared.fail_after_sync())?;
        if self.dir_unsynced {
            dir.sync()?;
        }
        Ok(self.end)
    }

    /// Syncs logs of one volume. If many files have changed, a sync of the whole volume is much faster than a sync of each file.
    /// Returns the result for each log, in order.
    pub fn sync_all(logs: Vec<Self>) -> Vec<Result<Offset, StorageError>> {
        let files: usize = logs.iter().map(|log| log.unsynced.len()).sum();
        let together = logs.first().filter(|_| files > Self::SYNCED_ONE_BY_ONE).is_some_and(|log| {
            let dir = &log.shared.dir;
            let synced = dir.disk.sync_volume(&dir.path());
            if let Some(error) = synced.as_ref().err().filter(|error| error.kind() != std::io::ErrorKind::Unsupported) {
                tracing::warn!(%error, "the volume cannot be synced; each file is synced instead");
            }
            synced.is_ok()
        });
        logs.into_iter().map(|log| if together { Ok(log.end) } else { log.sync() }).collect()
    }
}

impl Log {
    /// Returns a task that syncs the log, or `None` if everything is synced.
    pub fn flush_task(&mut self) -> Option<FlushTask> {
        self.note_missed_flush();
        if self.recovery_point >= self.end
            && self.unsynced.is_empty()
            && !self.dir_unsynced
            && !self.checkpoints_unsynced
        {
            return None;
        }
        let unwritten = self.write_checkpoints().err();
        self.active.flushing = Some((self.end, self.active.size));
        Some(FlushTask {
            shared: Arc::clone(&self.shared),
            sealed: self.unsynced.clone(),
            active: self.active.has_file.then(|| Arc::clone(&self.active.segment)),
            aborted: std::mem::take(&mut self.aborted_unsynced),
            checkpoints: std::mem::take(&mut self.checkpoints_unsynced),
            unwritten,
            dir: std::mem::take(&mut self.dir_unsynced),
            upto: self.end,
            unsynced: self.active.synced_size.map(|synced| synced..self.active.size),
            departures: self.shared.dir.departures.load(Ordering::SeqCst),
            is_journaled: false,
            has_succeeded: false,
        })
    }

    /// Records that the log is synced up to `upto`, the offset that [`FlushTask::run`] returned.
    pub fn flushed(&mut self, upto: Offset) {
        // The log may have been truncated while the task ran.
        self.recovery_point = self.recovery_point.max(upto.min(self.end));
        self.unsynced.retain(|segment| !segment.is_synced());
        if let Some((_, size)) = self.active.flushing.take_if(|(end, _)| *end == upto) {
            self.active.synced_size = Some(size);
        }
    }

    /// Counts the files of a [`FlushTask`] as unsynced again if it has failed or was dropped.
    pub(super) fn note_missed_flush(&mut self) {
        if self.shared.has_missed_flush.swap(false, Ordering::AcqRel) {
            (self.aborted_unsynced, self.dir_unsynced, self.checkpoints_unsynced) = (true, true, true);
        }
    }

    /// Returns the offset up to which the log is synced. The caller writes it to `recovery-point-offset-checkpoint`.
    /// The offset there must be lowered before a [`Log::truncate_to`]; otherwise the start after a power loss would
    /// trust files that have changed.
    pub const fn recovery_point(&self) -> Offset {
        self.recovery_point
    }

    /// Closes and syncs the log. Returns the recovery point.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn close(self) -> Result<Offset, StorageError> {
        self.close_without_sync(false)?.sync()
    }

    /// Closes the log for a clean shutdown, and writes everything that is only in memory. The next start then trusts the
    /// length and the indexes of the active segment too. Once all logs of a node are closed, [`ClosedLog::sync_all`] syncs
    /// them. A log that did not change since it was last closed is neither written nor synced. If it is one of many, it
    /// writes no file that the next start can rebuild from a few batches.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn close_without_sync(mut self, is_one_of_many: bool) -> Result<ClosedLog, StorageError> {
        self.finish_snapshot();
        self.finish_cut()?;
        self.note_missed_flush();
        self.shared.check_not_failed()?;
        self.write_index()?;
        let cut = self.release_unused_space()?;
        if is_one_of_many && self.is_quick_to_replay() {
            self.write_needed_checkpoints()?;
        } else if self.end > self.start_offset() || self.checkpoints_changed || self.producers().next().is_some() {
            // A log without records lacks the snapshot of its producers if that of its last roll has failed.
            self.snapshot()?;
        }
        if self.active.stored.is_some() {
            self.store_summary();
        }
        let active = &self.active;
        let sealed = self.unsynced.iter().flat_map(|segment| Kind::ALL.map(|kind| segment.path(kind)));
        let changed = [
            (Kind::Log, self.recovery_point < self.end || cut),
            (Kind::Index, active.index_unsynced),
            (Kind::TimeIndex, active.index_unsynced),
            (Kind::Summary, active.index_unsynced),
            (Kind::Aborted, self.aborted_unsynced),
        ];
        let changed = changed.into_iter().filter(|(_, changed)| *changed).map(|(kind, _)| active.segment.path(kind));
        let checkpoints = CHECKPOINTS.iter().filter(|_| self.checkpoints_unsynced);
        let checkpoints = checkpoints.map(|name| self.shared.dir.path().join(name));
        Ok(ClosedLog {
            unsynced: sealed.chain(changed).chain(checkpoints).collect(),
            dir_unsynced: self.dir_unsynced || active.index_unsynced,
            end: self.end,
            shared: self.shared,
        })
    }

    /// Writes the files of the epochs and generations if they have changed. A log without generations has no file of them, unless it had some
    /// before.
    pub(super) fn write_checkpoints(&mut self) -> Result<(), StorageError> {
        if !self.checkpoints_changed || self.lacks_state() {
            return Ok(());
        }
        // A crash must not leave checksums of other files.
        self.checkpoint_sums = None;
        if self.active.stored.is_some() {
            self.store_summary();
        }
        let write = |name: &str, text: String| {
            let path = self.shared.dir.path().join(name);
            let written = self.shared.dir.disk.replace(&path, text.as_bytes());
            written.map(|()| crc(text.as_bytes())).map_err(StorageError::io("write", path))
        };
        self.has_generations_file |= !self.generations.is_empty();
        let epochs = write(EPOCHS_FILE, self.epochs.to_text())?;
        let generations =
            if self.has_generations_file { write(GENERATIONS_FILE, self.generations.to_text())? } else { 0 };
        self.checkpoint_sums = Some(CheckpointSums { epochs, generations });
        self.store_summary();
        (self.checkpoints_changed, self.dir_unsynced) = (false, true);
        Ok(())
    }

    /// Writes a snapshot, unless the disk fails or is full. The next start then uses an older one, and takes longer.
    pub(super) fn try_snapshot(&mut self) {
        if let Err(error) = self.snapshot() {
            super::snapshot::report_unwritten(&error);
        }
    }

    /// Writes the leader epochs and the generations of plugins, which must not be older than a snapshot. Returns false
    /// if there is a snapshot at the end of the log already.
    pub(super) fn prepare_snapshot(&mut self) -> Result<bool, StorageError> {
        self.finish_snapshot();
        (self.since_snapshot, self.batches_since_snapshot) = (0, 0);
        self.write_checkpoints()?;
        // The entries of the transaction index after the summary are restored from the batches after the snapshot.
        self.store_summary();
        Ok(self.snapshots.last() != Some(&self.end) && !self.lacks_state())
    }

    /// Writes the leader epochs, the generations of plugins and a producer snapshot at the end of the log.
    fn snapshot(&mut self) -> Result<(), StorageError> {
        if !self.prepare_snapshot()? {
            return Ok(());
        }
        let dir = Arc::clone(&self.shared.dir);
        let path = dir.file(self.end, "snapshot");
        dir.disk.replace(&path, &self.producers.encode()).map_err(StorageError::io("write", path))?;
        self.snapshots.push(self.end);
        let old = self.old_snapshots();
        if let Err(error) = self.remove_snapshots(|offset| old.contains(&offset)) {
            super::snapshot::report_unremoved(&error);
        }
        Ok(())
    }

    /// Returns the snapshots to remove. Like Kafka, retains those at the base offsets of segments, and also the newest
    /// others.
    pub(super) fn old_snapshots(&self) -> Vec<Offset> {
        let segments = self.shared.segments.load();
        let between = |offset: &Offset| segments.binary_search_by(|segment| segment.base.cmp(offset)).is_err();
        let excess = self.snapshots.iter().filter(|offset| between(offset)).count().saturating_sub(SNAPSHOTS_KEPT);
        self.snapshots.iter().copied().filter(|offset| between(offset)).take(excess).collect()
    }

    /// Removes the snapshots for which `stale` is true. Stops at the first one that cannot be removed.
    pub(super) fn remove_snapshots(&mut self, stale: impl Fn(Offset) -> bool) -> Result<(), StorageError> {
        self.finish_snapshot();
        let dir = Arc::clone(&self.shared.dir);
        while let Some(at) = self.snapshots.iter().position(|offset| stale(*offset)) {
            let path = self.snapshots.get(at).map(|offset| dir.file(*offset, "snapshot")).unwrap_or_default();
            dir.remove(path)?;
            self.snapshots.remove(at);
        }
        Ok(())
    }
}

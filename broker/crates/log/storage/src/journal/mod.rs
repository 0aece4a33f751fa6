//! The sync journal of a data directory, which lets one sync serve many logs.
//!
//! A sync costs about the same for a hundred bytes as for many kilobytes. So if several logs have a few new bytes each,
//! these bytes are copied to the journal, and only the journal is synced. From time to time it is *emptied*: the logs
//! are synced, and its file is removed. A start does the same before it opens a log. The rest of this crate can
//! therefore treat bytes in the journal as synced.
//!
//! Invariants:
//! - A file leaves the journal before it is truncated, renamed or replaced ([`Dir::leave_journal`]). So no entry is
//!   written to another file of the same name, and no deleted record remains in the journal.
//! - Nothing follows an entry that may not have reached the disk.

mod entry;
#[cfg(test)]
mod tests;

use crate::StorageError;
use crate::data_dir::FailedSyncs;
use crate::io::handover::lock;
use crate::io::{Disk, DiskFile, Open, ignore_missing, is_full};
use crate::log::FlushTask;
use crate::reader::Shared;
use crate::segment::Dir;
use entry::{Entry, Run};
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

/// The names of its files. A number follows.
pub const JOURNAL_PREFIX: &str = "sync-journal.";
/// A larger flush syncs its own file, because the copy would cost more than it saves.
pub(crate) const MAX_ENTRY_BYTES: u64 = 16 << 10;
/// The size from which a file should be emptied.
const DUE_BYTES: u64 = 8 << 20;
/// The size at which it takes no more entries.
const MAX_BYTES: u64 = 2 * DUE_BYTES;
/// Bounds the syncs for which a start, a stop or a deletion waits.
const MAX_LOGS: usize = 2_048;
/// A file grows by zeros, in steps within these bounds, because a sync that changes no length is cheaper.
const MIN_STEP_BYTES: u64 = 4 << 10;
const MAX_STEP_BYTES: u64 = 256 << 10;
/// A disk with less free space than this keeps it for records.
const MIN_FREE_BYTES: u64 = 4 * MAX_BYTES;

/// The journal of one data directory.
#[derive(Debug)]
pub struct Journal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The file that is being emptied, or whose emptying has failed. It is locked before `current`.
    closed: Mutex<Option<ClosedFile>>,
    /// Locked during a write and its sync, and before `logs`.
    current: Mutex<Current>,
    /// The log files that can have entries.
    logs: Mutex<BTreeMap<PathBuf, JournaledLog>>,
    is_due: AtomicBool,
}

#[derive(Debug, Default)]
struct Current {
    number: u64,
    /// `None` until the first entry.
    file: Option<Arc<dyn DiskFile>>,
    used: u64,
    len: u64,
    has_failed: bool,
}

#[derive(Debug)]
struct ClosedFile {
    number: u64,
    unsynced: Vec<UnsyncedLog>,
}

#[derive(Debug)]
struct UnsyncedLog {
    path: PathBuf,
    shared: Weak<Shared>,
    runs: Vec<Run>,
}

#[derive(Clone, Debug)]
struct JournaledLog {
    /// The number of the last file with an entry.
    number: u64,
    shared: Weak<Shared>,
}

impl Journal {
    /// Empties the files that an earlier process has left.
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: PathBuf) -> Result<Self, StorageError> {
        let journal = Self {
            disk,
            dir,
            closed: Mutex::default(),
            current: Mutex::default(),
            logs: Mutex::default(),
            is_due: AtomicBool::new(false),
        };
        let paths = files(&*journal.disk, &journal.dir)?;
        let mut contents = Vec::new();
        for path in &paths {
            let content = journal.disk.read(path, 2 * MAX_BYTES).map_err(StorageError::io("read", path))?;
            contents.push(content);
        }
        let entries = contents.iter().flat_map(|content| entry::decode(content));
        for (name, runs) in entry::runs(entries) {
            journal.restore(&journal.dir.join(name), &runs)?;
        }
        remove(&*journal.disk, &journal.dir, &paths)?;
        Ok(journal)
    }

    /// Removes the files of a directory without reading them.
    pub(crate) fn discard(disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        remove(disk, dir, &files(disk, dir)?)
    }

    /// Makes flushes durable with one sync. A task for which that is not possible stays as it is. The caller must run
    /// all of them afterwards, which takes no time for the others. Blocks.
    pub fn store<'a>(self: &Arc<Self>, tasks: impl IntoIterator<Item = &'a mut FlushTask>) {
        let mut current = lock(&self.current);
        if current.has_failed || !self.has_space(&current) {
            return;
        }
        let mut bytes = Vec::new();
        let mut stored = Vec::new();
        for task in tasks {
            let has_room = current.used + (bytes.len() as u64) < MAX_BYTES;
            if has_room && self.add(task, current.number, &mut bytes).is_some() {
                stored.push(task);
            }
        }
        if stored.is_empty() {
            return;
        }
        match self.write(&mut current, bytes) {
            Ok(()) => stored.into_iter().for_each(FlushTask::set_journaled),
            Err(error) => {
                tracing::warn!(directory = %self.dir.display(), %error, "the sync journal cannot be written; each log is synced instead");
                current.has_failed = true;
            }
        }
        if current.has_failed || current.used >= DUE_BYTES {
            self.is_due.store(true, Ordering::Relaxed);
        }
    }

    /// Returns true once if the journal should be emptied soon.
    pub fn take_due(&self) -> bool {
        self.is_due.swap(false, Ordering::Relaxed)
    }

    /// Returns true if no log has entries. Does not wait for the disk.
    pub fn is_empty(&self) -> bool {
        lock(&self.logs).is_empty()
    }

    /// Syncs the logs that have entries, and removes these. Further flushes go to a new file meanwhile. Blocks.
    ///
    /// # Errors
    /// If the disk fails. The entries then stay, and the next call tries again.
    pub fn empty(&self) -> Result<(), StorageError> {
        let last = lock(&self.current).number;
        loop {
            let mut closed = lock(&self.closed);
            if closed.is_none() && lock(&self.current).number == last {
                *closed = self.close_current();
            }
            if closed.as_ref().is_none_or(|closed| closed.number > last) {
                return Ok(());
            }
            self.advance(closed)?;
        }
    }

    /// Empties the journal if it has entries of this file, or of a file in this directory.
    pub(crate) fn leave(&self, path: &Path) -> Result<(), StorageError> {
        let first = lock(&self.logs).range(path.to_owned()..).next().map(|(file, _)| file.clone());
        if first.is_some_and(|file| file.starts_with(path)) { self.empty() } else { Ok(()) }
    }

    fn path(&self, number: u64) -> PathBuf {
        self.dir.join(format!("{JOURNAL_PREFIX}{number}"))
    }

    fn name_of<'a>(&self, path: &'a Path) -> Option<&'a str> {
        path.strip_prefix(&self.dir).ok()?.to_str()
    }

    /// Asks the volume only if the next entry could make the file grow.
    fn has_space(&self, current: &Current) -> bool {
        let may_grow = current.used + MAX_ENTRY_BYTES > current.len;
        !may_grow || self.disk.space(&self.dir).map_or(true, |(_, free)| free >= MIN_FREE_BYTES)
    }

    /// Adds the entry of a task to `bytes`. Returns `None` if the task must sync its own file.
    fn add(self: &Arc<Self>, task: &FlushTask, number: u64, bytes: &mut Vec<u8>) -> Option<()> {
        let (path, position, content) = task.read_unsynced()?;
        let name = self.name_of(&path)?;
        let shared = task.shared();
        *lock(&shared.dir.journal) = Arc::downgrade(self);
        let mut logs = lock(&self.logs);
        // A departure that begins after this check finds the log in the map.
        if task.is_overtaken() || (logs.len() >= MAX_LOGS && !logs.contains_key(&path)) {
            return None;
        }
        logs.insert(path.clone(), JournaledLog { number, shared: Arc::downgrade(shared) });
        Entry { name, position, bytes: &content }.encode(bytes);
        Some(())
    }

    fn write(&self, current: &mut Current, mut bytes: Vec<u8>) -> io::Result<()> {
        let is_new = current.file.is_none();
        if is_new {
            current.file = Some(self.disk.open(&self.path(current.number), Open::Truncate)?);
        }
        let file = current.file.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let position = current.used;
        current.used += bytes.len() as u64;
        if current.used > current.len {
            let step = current.used.clamp(MIN_STEP_BYTES, MAX_STEP_BYTES);
            current.len = current.used + step;
            bytes.resize(bytes.len() + step as usize, 0);
        }
        file.write_all_at(position, &mut [IoSlice::new(&bytes)])?;
        file.sync_data()?;
        if is_new { self.disk.sync_dir(&self.dir) } else { Ok(()) }
    }

    /// Returns `None` if it has no entries.
    fn close_current(&self) -> Option<ClosedFile> {
        let mut current = lock(&self.current);
        let next = Current { number: current.number + 1, ..Current::default() };
        let Current { number, file, used, .. } = std::mem::replace(&mut *current, next);
        let Some(file) = file else {
            // It could not be created, or was not needed.
            lock(&self.logs).clear();
            return None;
        };
        let logs = lock(&self.logs).clone();
        drop(current);

        let mut content = vec![0; used as usize];
        if let Err(error) = file.read_at(0, &mut content) {
            tracing::warn!(directory = %self.dir.display(), %error, "the sync journal cannot be read; its logs are only synced");
        }
        let mut runs = entry::runs(entry::decode(&content));
        // The logs come from memory, so that they are synced even if the file is damaged.
        let mut unsynced = Vec::new();
        for (path, log) in logs {
            let runs = self.name_of(&path).and_then(|name| runs.remove(name)).unwrap_or_default();
            unsynced.push(UnsyncedLog { path, shared: log.shared, runs });
        }
        Some(ClosedFile { number, unsynced })
    }

    /// Syncs the last log of the closed file, or removes the file if none is left. Another caller need not wait for that
    /// sync: it makes the same one.
    fn advance(&self, mut closed: MutexGuard<'_, Option<ClosedFile>>) -> Result<(), StorageError> {
        let Some(ClosedFile { number, unsynced }) = closed.as_ref() else { return Ok(()) };
        let number = *number;
        let Some(log) = unsynced.last() else {
            remove(&*self.disk, &self.dir, &[self.path(number)])?;
            lock(&self.logs).retain(|_, log| log.number > number);
            *closed = None;
            return Ok(());
        };
        let file = self.write_runs(&log.path, &log.runs)?;
        let others = unsynced.len() - 1;
        let path = log.path.clone();
        let shared = log.shared.upgrade();
        drop(closed);

        if let Some(Err(error)) = file.map(|file| file.sync_data()) {
            // The file can have further bytes, which the journal cannot write again.
            shared.iter().for_each(|shared| shared.fail_after_sync());
            return Err(StorageError::io("sync", path)(error));
        }
        if let Some(closed) = lock(&self.closed).as_mut().filter(|closed| closed.number == number) {
            closed.unsynced.truncate(others);
        }
        Ok(())
    }

    /// Brings a log file up to the entries of an earlier process.
    fn restore(&self, path: &Path, runs: &[Run]) -> Result<(), StorageError> {
        let Some(file) = self.write_runs(path, runs)? else { return Ok(()) };
        let mark_failure = || drop(self.disk.open(&path.with_file_name(FailedSyncs::MARKER), Open::Create));
        file.sync_data().inspect_err(|_| mark_failure()).map_err(StorageError::io("sync", path))
    }

    /// Writes bytes to a log file again, and returns it. The page cache usually has them. But if their writeback has failed,
    /// the kernel counts them as written, and a sync alone would not store them.
    fn write_runs(&self, path: &Path, runs: &[Run]) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
        let file = match self.disk.open(path, Open::Write) {
            // Somebody has removed the file, which its log reports as damage.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(StorageError::io("open", path))?,
        };
        for run in runs {
            write_again(&*file, run).map_err(StorageError::io("write", path))?;
        }
        Ok(Some(file))
    }
}

fn write_again(file: &dyn DiskFile, run: &Run) -> io::Result<()> {
    // The bytes before an entry were synced. If they are gone, the file is damaged, and a gap of zeros would not help.
    if file.len()? < run.position {
        return Ok(());
    }
    let written = file.write_control_at(run.position, &mut [IoSlice::new(&run.bytes)]);
    if !written.as_ref().is_err_and(is_full) {
        return written;
    }
    // A full disk refuses even this write, and only a deletion, which waits for the journal, makes room.
    let mut present = vec![0; run.bytes.len()];
    let read = file.read_at(run.position, &mut present)?;
    if read == present.len() && present == run.bytes { Ok(()) } else { written }
}

/// Returns the journal's files in a data directory.
fn files(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let names = disk.list(dir).map_err(StorageError::io("list", dir))?;
    let is_journal = |name: &&String| name.strip_prefix(JOURNAL_PREFIX).is_some_and(|end| end.parse::<u64>().is_ok());
    Ok(names.iter().filter(is_journal).map(|name| dir.join(name)).collect())
}

/// Removes files so that no power loss restores them.
fn remove(disk: &dyn Disk, dir: &Path, paths: &[PathBuf]) -> Result<(), StorageError> {
    if paths.is_empty() {
        return Ok(());
    }
    for path in paths {
        disk.remove_file(path).or_else(ignore_missing).map_err(StorageError::io("remove", path))?;
    }
    disk.sync_dir(dir).map_err(StorageError::io("sync", dir))
}

impl Dir {
    /// Returns when the journal has no entries of this file, or of the files in this directory. No flush that was created
    /// before adds one.
    pub(crate) fn leave_journal(&self, path: &Path) -> Result<(), StorageError> {
        self.departures.fetch_add(1, Ordering::SeqCst);
        let journal = lock(&self.journal).upgrade();
        journal.map_or(Ok(()), |journal| journal.leave(path))
    }
}

impl crate::LogReader {
    /// Takes the log out of the journal. A truncation does that anyway, but while the log is locked. Blocks.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn leave_journal(&self) -> Result<(), StorageError> {
        let dir = &self.shared.dir;
        dir.leave_journal(&dir.path())
    }
}

//! Moves a log to another directory while it is used.
//!
//! Most bytes are copied without the writer. The writer then copies the rest and continues in the copy. Both directories have the same bytes at
//! that moment, so readers do not notice the change.

use super::Log;
use crate::io::Open;
use crate::reader::Shared;
use crate::segment::Kind;
use crate::{LogReader, StorageError};
use millrace_model::{IntoOrdered as _, Offset};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The most bytes in one read. The heap of each thread that has copied keeps this size.
const CHUNK: u64 = 64 << 10;

/// An incomplete copy of a log. It is valid as long as the log is neither truncated nor cleaned.
#[derive(Debug)]
pub struct LogCopy {
    shared: Arc<Shared>,
    path: PathBuf,
    /// The lengths of the copied files. All of them are synced.
    lengths: BTreeMap<String, u64>,
    /// The files of sealed segments that need no further look.
    complete: BTreeSet<String>,
}

impl LogCopy {
    /// Begins a copy in an empty directory.
    pub fn new(log: &LogReader, path: PathBuf) -> Self {
        Self { shared: Arc::clone(&log.shared), path, lengths: BTreeMap::new(), complete: BTreeSet::new() }
    }

    /// Copies about `most` bytes, and returns their number. If it is smaller, the copy has caught up. Blocks.
    ///
    /// # Errors
    /// Fails if one of the disks fails.
    pub fn advance(&mut self, most: u64) -> Result<u64, StorageError> {
        let (segments, mut copied) = (self.shared.segments.load_full(), 0);
        if let Some(first) = segments.first() {
            self.remove_before(first.base)?;
        }
        for (at, segment) in segments.iter().enumerate() {
            let name = |kind: Kind| format!("{:020}.{}", segment.base.get(), kind.extension());
            let log = name(Kind::Log);
            let from = self.lengths.get(&log).copied().unwrap_or(0);
            // What follows the size of a segment can still change.
            if from < segment.size() {
                copied += self.copy(&log, from, segment.size().min(from + most.saturating_sub(copied)))?;
            }
            if copied >= most {
                break;
            }
            let snapshot = format!("{:020}.snapshot", segment.base.get());
            for index in [name(Kind::Index), name(Kind::TimeIndex), name(Kind::Aborted), name(Kind::Summary), snapshot]
            {
                if at + 1 < segments.len() && !self.complete.contains(&index) {
                    copied += self.copy(&index, 0, u64::MAX)?;
                    self.complete.insert(index);
                }
            }
        }
        Ok(copied)
    }

    /// Removes the copies of segments that retention has deleted. That takes long, so it must not be left to
    /// [`Self::complete`], for which appends wait.
    fn remove_before(&mut self, base: Offset) -> Result<(), StorageError> {
        let kept = self.lengths.split_off(&format!("{:020}", base.get()));
        let deleted = std::mem::replace(&mut self.lengths, kept);
        deleted.keys().try_for_each(|name| self.shared.dir.remove(self.path.join(name)))
    }

    /// Copies and syncs a part of a file, unless the file does not exist. Returns the number of bytes.
    fn copy(&mut self, name: &str, from: u64, upto: u64) -> Result<u64, StorageError> {
        let (disk, old, new) = (&self.shared.dir.disk, self.shared.dir.path().join(name), self.path.join(name));
        let source = match disk.open(&old, Open::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            opened => opened.map_err(StorageError::io("open", &old))?,
        };
        let upto = upto.min(source.len().map_err(StorageError::io("read", &old))?);
        let how = if from == 0 { Open::Truncate } else { Open::Write };
        let target = disk.open(&new, how).map_err(StorageError::io("open", &new))?;
        let (mut at, mut chunk) = (from, Vec::new());
        while at < upto {
            chunk.resize(usize::try_from(CHUNK.min(upto - at)).unwrap_or(0), 0);
            if source.read_at(at, &mut chunk).map_err(StorageError::io("read", &old))? < chunk.len() {
                return Err(StorageError::io("read", old)(io::ErrorKind::UnexpectedEof.into()));
            }
            target.write_all_at(at, &mut [IoSlice::new(&chunk)]).map_err(StorageError::io("write", &new))?;
            at += chunk.len() as u64;
        }
        target.sync_data().map_err(StorageError::io("sync", new))?;
        self.lengths.insert(name.to_owned(), at);
        Ok(at - from)
    }

    /// Makes the copy equal to the log, which must not change meanwhile.
    fn complete(&mut self) -> Result<(), StorageError> {
        let (disk, dir) = (Arc::clone(&self.shared.dir.disk), self.shared.dir.path());
        let mut names = disk.list(&dir).map_err(StorageError::io("list", &dir))?.into_set();
        names.retain(|name| !name.ends_with(".deleted") && !name.ends_with(".cleaned"));
        for path in self.lengths.keys().filter(|name| !names.contains(*name)).map(|name| self.path.join(name)) {
            disk.remove_file(&path).map_err(StorageError::io("remove", path))?;
        }
        for name in &names {
            let len = disk.stat(&dir.join(name)).map_err(StorageError::io("read", dir.join(name)))?.len;
            match self.lengths.get(name).copied() {
                Some(copied) if copied == len => 0,
                Some(copied) if copied < len && name.ends_with(".log") => self.copy(name, copied, len)?,
                _ => self.copy(name, 0, len)?,
            };
        }
        // A file that somebody has removed can still be read through the descriptor of its segment, but was not copied.
        for segment in self.shared.segments.load().iter().filter(|segment| segment.size() > 0) {
            let name = format!("{:020}.log", segment.base.get());
            if !names.contains(&name) || self.lengths.get(&name) < Some(&segment.size()) {
                return Err(StorageError::io("read", dir.join(name))(io::ErrorKind::NotFound.into()));
            }
        }
        disk.sync_dir(&self.path).map_err(StorageError::io("sync", &self.path))
    }
}

impl Log {
    /// Completes a copy, renames it to `to`, calls `commit`, and continues there. The caller removes the former directory. No flush and no
    /// retention may run meanwhile. Blocks.
    ///
    /// # Errors
    /// Fails if a disk or `commit` fails. The log then stays where it is.
    pub fn relocate(
        &mut self,
        mut copy: LogCopy,
        to: PathBuf,
        commit: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.shared.check_not_failed()?;
        self.finish_snapshot();
        self.release_unused_space()?;
        self.reader().leave_journal()?;
        copy.complete()?;
        let (disk, parent) = (&self.shared.dir.disk, to.parent().unwrap_or(&to));
        disk.rename(&copy.path, &to).map_err(StorageError::io("rename", &copy.path))?;
        if let Err(error) = disk.sync_dir(parent).map_err(StorageError::io("sync", parent)).and_then(|()| commit()) {
            // The commit may be on the disk. If the copy remained, a restart would use it and miss all later records.
            if disk.rename(&to, &copy.path).and_then(|()| disk.sync_dir(parent)).is_err() {
                self.shared.failed.store(true, Ordering::Release);
            }
            return Err(error);
        }
        self.shared.dir.set_path(to);
        self.shared.segments.load().iter().for_each(|segment| segment.close_files());
        self.deleted.clear();
        Ok(())
    }
}

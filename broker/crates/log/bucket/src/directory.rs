//! A store in a plain directory. Each object is the file at its key.
//!
//! ```text
//! .lock             is held while a name changes, which makes the conditions atomic
//! .staging/N.lock   is held by the writer that uses the file N
//! .staging/N        an object before it gets its name, or after it has lost it
//! ```
//!
//! Invariants:
//! - A file is complete and synced before it gets its name, and the name is synced before the write returns.
//! - Several processes can share the directory. Their locks end with them, and the next one removes what they have staged.
//! - A process that has written, or has seen the head, takes no other directory in its place, such as an empty mount point.
//!   The volume would hide what is written there when it returns. After a restart, `backup/owner.rs` misses the head.

use crate::store::{LARGEST, LARGEST_VERSIONED, PAGE, prefix_of};
use crate::{Condition, Listed, Object, Store, StoreError, Version, keys};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_model::{ContentHash, Offload};
use millrace_storage::io::{Disk, Lock, Open};
use std::io::{self, ErrorKind, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const LOCK: &str = ".lock";
const STAGING: &str = ".staging";
/// The most writes and deletions at a time.
const SLOTS: usize = 4096;
/// The longest wait for the lock.
const LOCK_TIME: Duration = Duration::from_secs(20);
/// The longest wait for the disk.
const DISK_TIME: Duration = Duration::from_mins(2);

/// The store.
#[derive(Debug)]
pub(crate) struct Directory {
    files: Arc<Files>,
    offload: Arc<dyn Offload>,
}

/// The operations of the store. All of them block.
#[derive(Debug)]
struct Files {
    root: PathBuf,
    disk: Arc<dyn Disk>,
    is_prepared: AtomicBool,
    /// Whether this process has read or written the head. Any probe creates the other files.
    has_seen_head: AtomicBool,
}

/// A name in the staging directory, with the right to use it.
struct Slot {
    path: PathBuf,
    _lock: Box<dyn Lock>,
}

impl Directory {
    /// Touches no file. The first write creates the directory.
    pub(crate) fn new(root: &Path, disk: &Arc<dyn Disk>, offload: &Arc<dyn Offload>) -> Self {
        let (is_prepared, has_seen_head) = (AtomicBool::new(false), AtomicBool::new(false));
        let files = Files { root: root.to_owned(), disk: Arc::clone(disk), is_prepared, has_seen_head };
        Self { files: Arc::new(files), offload: Arc::clone(offload) }
    }

    /// Keys can come from objects, so they must not lead out of the directory.
    fn path(&self, key: &str) -> Result<PathBuf, StoreError> {
        if key.split('/').any(|name| name.is_empty() || name.starts_with('.')) {
            return Err(StoreError::Denied("this is not the key of an object".to_owned()));
        }
        Ok(self.files.root.join(key))
    }

    fn note_object(&self, key: &str, exists: bool) {
        if key == keys::HEAD {
            self.files.has_seen_head.store(exists, Ordering::Relaxed);
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Files) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let files = Arc::clone(&self.files);
        match timeout(DISK_TIME, self.offload.call(move || job(&files))).await {
            Ok(Some(result)) => result.map_err(|error| match error.kind() {
                ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => StoreError::Denied(error.to_string()),
                _ => StoreError::Unavailable(error.to_string()),
            }),
            Ok(None) => Err(StoreError::Unavailable("the node is stopping".to_owned())),
            Err(_) => Err(StoreError::Unavailable(format!("the disk has not answered within {DISK_TIME:?}"))),
        }
    }

    /// Runs a job with the lock of the directory. No thread waits for the lock.
    async fn run_locked<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Files, Box<dyn Lock>) -> io::Result<T> + Clone + Send + 'static,
    ) -> Result<T, StoreError> {
        let (deadline, mut pause) = (Instant::now() + LOCK_TIME, Duration::from_millis(1));
        while Instant::now() < deadline {
            let job = job.clone();
            let attempt = self.run(move |files| {
                let lock = files.disk.flock(&files.root.join(LOCK))?;
                lock.map(|lock| job(files, lock)).transpose()
            });
            if let Some(done) = attempt.await? {
                return Ok(done);
            }
            sleep(pause).await;
            pause = (pause * 2).min(Duration::from_millis(50));
        }
        Err(StoreError::Unavailable(format!("another process has held the file {LOCK} for {LOCK_TIME:?}")))
    }
}

impl Store for Directory {
    fn put<'a>(
        &'a self,
        key: &'a str,
        pieces: Vec<Bytes>,
        condition: Condition,
    ) -> BoxFuture<'a, Result<Version, StoreError>> {
        Box::pin(async move {
            let path = self.path(key)?;
            let (slot, version) = self.run(move |files| files.stage(&pieces)).await?;
            let slot = Arc::new(slot);
            let is_written = self.run_locked(move |files, lock| files.publish(lock, &slot, &path, &condition)).await?;
            is_written.then_some(version).ok_or(StoreError::Conflict).inspect(|_| self.note_object(key, true))
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BoxFuture<'a, Result<Object, StoreError>> {
        Box::pin(async move {
            let path = self.path(key)?;
            let read = self.run(move |files| match files.read(&path, range)? {
                None => files.check_presence().map(|()| None),
                object => Ok(object),
            });
            read.await?.ok_or(StoreError::NotFound).inspect(|_| self.note_object(key, true))
        })
    }

    fn list<'a>(&'a self, folder: &'a str, after: Option<&'a str>) -> BoxFuture<'a, Result<Vec<Listed>, StoreError>> {
        let (prefix, after) = (prefix_of(folder), after.unwrap_or_default().to_owned());
        Box::pin(self.run(move |files| {
            let mut found = Vec::new();
            files.list(&prefix, &after, &mut found)?;
            files.check_presence().map(|()| found)
        }))
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let path = self.path(key)?;
            let slot = Arc::new(self.run(Files::take_slot).await?);
            self.note_object(key, false);
            self.run_locked(move |files, lock| files.remove(lock, &slot, &path)).await
        })
    }
}

/// Turns the error for a missing file into `None`.
fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::IsADirectory) => Ok(None),
        result => result.map(Some),
    }
}

/// The version is a hash of the content, as in S3. Larger objects never change, and are not worth the time.
fn version_of(pieces: &[Bytes]) -> Version {
    let is_small = pieces.iter().map(Bytes::len).sum::<usize>() <= LARGEST_VERSIONED;
    Version { tag: is_small.then(|| ContentHash::of(&pieces.concat()).to_string()), generation: None }
}

impl Files {
    /// Returns the slot if it is free. Its file does not exist then.
    fn try_slot(&self, number: usize) -> io::Result<Option<Slot>> {
        let path = self.root.join(STAGING).join(number.to_string());
        let Some(lock) = self.disk.flock(&path.with_extension("lock"))? else { return Ok(None) };
        found(self.disk.remove_file(&path))?;
        Ok(Some(Slot { path, _lock: lock }))
    }

    /// Fails if the directory that this process has used is gone. An empty mount point may be in its place.
    fn check_presence(&self) -> io::Result<()> {
        for (is_known, name) in [(&self.has_seen_head, keys::HEAD), (&self.is_prepared, STAGING)] {
            if is_known.load(Ordering::Relaxed) && found(self.disk.stat(&self.root.join(name)))?.is_none() {
                return Err(io::Error::other(format!(
                    "{name} has vanished from the directory; mount its volume again, or put the objects back and \
                     restart the node"
                )));
            }
        }
        Ok(())
    }

    fn take_slot(&self) -> io::Result<Slot> {
        let staging = self.root.join(STAGING);
        self.check_presence()?;
        if !self.is_prepared.load(Ordering::Relaxed) {
            self.disk.create_dir_all(&staging)?;
            // The directories above may not be readable. Those that were created just now are.
            self.root.ancestors().skip(1).for_each(|dir| drop(self.disk.sync_dir(dir)));
            for number in self.disk.list(&staging)?.iter().filter_map(|name| name.parse().ok()) {
                self.try_slot(number)?;
            }
            self.is_prepared.store(true, Ordering::Relaxed);
        }
        let free = (0..SLOTS).find_map(|number| self.try_slot(number).transpose());
        free.unwrap_or_else(|| Err(io::Error::other(format!("all {SLOTS} locks in {} are held", staging.display()))))
    }

    fn stage(&self, pieces: &[Bytes]) -> io::Result<(Slot, Version)> {
        let slot = self.take_slot()?;
        let file = self.disk.open(&slot.path, Open::Create)?;
        let mut slices = Vec::from_iter(pieces.iter().map(|piece| IoSlice::new(piece)));
        if let Err(error) = file.write_all_at(0, &mut slices).and_then(|()| file.sync_data()) {
            drop(self.disk.remove_file(&slot.path));
            return Err(error);
        }
        Ok((slot, version_of(pieces)))
    }

    /// Gives a staged file its name. Returns false if the condition does not hold.
    fn publish(&self, lock: Box<dyn Lock>, slot: &Slot, path: &Path, condition: &Condition) -> io::Result<bool> {
        let holds = match condition {
            Condition::Always => true,
            Condition::Absent => found(self.disk.open(path, Open::Read))?.is_none(),
            Condition::Unchanged(version) => {
                version.tag.is_some() && self.read(path, None)?.is_some_and(|object| object.version == *version)
            }
        };
        if holds {
            self.folders(path).take(1).try_for_each(|dir| self.disk.create_dir_all(dir))?;
            self.disk.rename(&slot.path, path)?;
        }
        drop(lock);
        if !holds {
            self.disk.remove_file(&slot.path)?;
        }
        // After a conflict, the caller may rely on the object of an attempt that has failed before its sync.
        self.sync_folders(path).map(|()| holds)
    }

    /// Removes an object and its empty folders. The file loses its blocks after the lock is released.
    fn remove(&self, lock: Box<dyn Lock>, slot: &Slot, path: &Path) -> io::Result<()> {
        if found(self.disk.stat(path))?.is_some_and(|stat| !stat.is_dir) {
            self.disk.rename(path, &slot.path)?;
        }
        for dir in self.folders(path).filter(|dir| *dir != self.root) {
            match found(self.disk.list(dir))? {
                Some(names) if names.is_empty() => self.disk.remove_dir_all(dir)?,
                Some(_) => break,
                None => {}
            }
        }
        drop(lock);
        found(self.disk.remove_file(&slot.path))?;
        self.sync_folders(path)
    }

    /// Returns the directories from that of an object up to the root.
    fn folders<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = &'a Path> {
        path.ancestors().skip(1).take_while(|dir| dir.starts_with(&self.root))
    }

    /// Another writer may have created one of them, and not synced it yet.
    fn sync_folders(&self, path: &Path) -> io::Result<()> {
        self.folders(path).try_for_each(|dir| found(self.disk.sync_dir(dir)).map(drop))
    }

    fn read(&self, path: &Path, range: Option<Range<u64>>) -> io::Result<Option<Object>> {
        let Some(file) = found(self.disk.open(path, Open::Read))? else { return Ok(None) };
        let (is_whole, Range { start, end }) = (range.is_none(), range.unwrap_or(0..u64::MAX));
        let len = end.min(file.len()?).saturating_sub(start);
        let len = usize::try_from(len).ok().filter(|len| *len <= LARGEST).ok_or(ErrorKind::FileTooLarge)?;
        let mut bytes = vec![0; len];
        let read = file.read_at(start, &mut bytes)?;
        bytes.truncate(read);
        let bytes = Bytes::from(bytes);
        let version = if is_whole { version_of(std::slice::from_ref(&bytes)) } else { Version::default() };
        Ok(Some(Object { bytes, version }))
    }

    /// Adds the objects below a prefix until the page is full.
    fn list(&self, prefix: &str, after: &str, page: &mut Vec<Listed>) -> io::Result<()> {
        let names = found(self.disk.list(&self.root.join(prefix)))?.unwrap_or_default();
        // A name sorts differently as a file and as a folder. With both forms, only those of this page need a `stat`.
        let visible = names.iter().filter(|name| !name.starts_with('.'));
        let mut keys = Vec::from_iter(visible.flat_map(|name| [format!("{prefix}{name}"), format!("{prefix}{name}/")]));
        keys.retain(|key| key.as_str() > after || key.ends_with('/') && after.starts_with(key.as_str()));
        keys.sort();
        for key in keys {
            if page.len() == PAGE {
                break;
            }
            match (found(self.disk.stat(&self.root.join(key.trim_end_matches('/'))))?, key.ends_with('/')) {
                (Some(stat), true) if stat.is_dir => self.list(&key, after, page)?,
                (Some(stat), false) if !stat.is_dir => page.push(Listed { key, size: stat.len }),
                _ => {}
            }
        }
        Ok(())
    }
}

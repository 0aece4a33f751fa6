//! The interface to the file system, for storage and for all other code that keeps files.
//!
//! Implementations guarantee:
//! - Bytes that `write_all_at` wrote are visible to every later `read_at`, and survive a process crash.
//! - After `sync_data` returns, the bytes of a file survive a power loss. After `sync_dir`, the names in a directory do.
//! - A failed write may have written any prefix of its bytes.

mod buffer;
pub mod bulk;
pub mod handover;
mod mapping;
mod memory;
mod os;
#[cfg(target_os = "linux")]
mod page_cache;
mod removal;
mod reserve;
mod resident;
pub mod sim;

pub use buffer::Buffer;
pub use mapping::Mapping;
pub use memory::MemoryFile;
pub use os::OsDisk;
pub use reserve::{Priority, ReservingDisk};
pub(crate) use resident::Resident;

use crate::StorageError;
use std::fmt;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::{Arc, OnceLock};

/// Writeback starts in multiples of this. It is the size of the largest folio, so appends never meet one that is being
/// written.
pub(crate) const WRITEBACK_STEP: u64 = 2 << 20;

/// The mode in which a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    Write,
    /// Opens a file for reading and writing. Creates it if it does not exist.
    Create,
    /// Opens a file for reading and writing. Creates it if it does not exist, and truncates it if it does.
    Truncate,
}

/// Metadata of a file or directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    /// Whether it is a directory.
    pub is_dir: bool,
    /// The size in bytes.
    pub len: u64,
    /// The time of the last write, in milliseconds since 1970.
    pub modified_ms: i64,
    /// The time of the last write, rename or change of attributes. Unlike the other one, no copy can preserve it.
    pub changed_ms: i64,
}

/// A lock on a directory's lock file. It is released when it is dropped.
pub trait Lock: Send + Sync + fmt::Debug {}

/// A file system.
pub trait Disk: Send + Sync + fmt::Debug {
    /// Opens a file.
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>>;
    /// Creates a directory in an existing one.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory and its parents if they do not exist.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Renames a file or a directory. Replaces the file that has the new name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a file for which nobody waits. For a large one this takes longer, and holds up no other user of the disk.
    fn remove_file_slowly(&self, path: &Path) -> io::Result<()> {
        self.remove_file(path)
    }
    /// Removes a directory and its content.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Returns the names in a directory, sorted.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;
    /// Returns the metadata of a file or directory.
    fn stat(&self, path: &Path) -> io::Result<Stat>;
    /// Syncs the names in a directory.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Syncs the whole volume of a directory. Fails with [`io::ErrorKind::Unsupported`] if the system cannot.
    fn sync_volume(&self, dir: &Path) -> io::Result<()>;
    /// Returns how many files the process can have open.
    fn open_files_limit(&self) -> usize;
    /// Takes the lock at `path`. Returns `None` if another holder has it.
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>>;
    /// Does the same without excluding Kafka. Unlike [`Self::lock`], it can be used on NFS.
    fn flock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.lock(path)
    }
    /// Returns an id that changes whenever unsynced writes to a directory may have been lost: with each boot of the machine,
    /// and each mount of the file system. Returns `None` if the system cannot tell.
    fn boot_id(&self, dir: &Path) -> Option<String>;

    /// Calls `read` with each number below `count`. A disk may run many of these calls at once, so that they do not wait for each other.
    fn overlap(&self, count: usize, read: &(dyn Fn(usize) + Sync)) {
        (0..count).for_each(read);
    }

    /// Returns the size of the volume that contains `path` and its space that is available to this process, in bytes.
    fn space(&self, _path: &Path) -> io::Result<(u64, u64)> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Sets the reserve of a directory aside again, as far as there is space; see [`ReservingDisk`]. Fails with an error for which [`is_full`] returns
    /// true unless there is space for records afterwards. After a failed write, it does not believe what the volume reports.
    fn restore_reserve(&self, _dir: &Path, _after_failure: bool) -> io::Result<()> {
        Ok(())
    }

    /// Reads a whole file. Fails if it is longer than `limit` bytes.
    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
        let file = self.open(path, Open::Read)?;
        let len = file.len()?;
        if len > limit {
            return Err(io::Error::new(
                io::ErrorKind::FileTooLarge,
                format!("the file has {len} bytes, but the limit is {limit}"),
            ));
        }
        let mut bytes = vec![0; usize::try_from(len).unwrap_or(0)];
        let read = file.read_at(0, &mut bytes)?;
        bytes.truncate(read);
        Ok(bytes)
    }

    /// Replaces a file atomically. After a power loss the file may have its old content or be empty.
    fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let fresh = with_suffix(path, ".tmp");
        self.open(&fresh, Open::Truncate)?.write_all_at(0, &mut [IoSlice::new(bytes)])?;
        self.rename(&fresh, path)
    }

    /// Replaces a file atomically and syncs it.
    fn replace_synced(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let fresh = with_suffix(path, ".tmp");
        let file = self.open(&fresh, Open::Truncate)?;
        file.write_all_at(0, &mut [IoSlice::new(bytes)])?;
        file.sync_data()?;
        drop(file);
        self.rename(&fresh, path)?;
        path.parent().map_or(Ok(()), |dir| self.sync_dir(dir))
    }
}

/// An open file. It has no cursor: all positions are explicit.
pub trait DiskFile: Send + Sync + fmt::Debug {
    /// Reads until `into` is full or the file ends. Returns the number of bytes.
    fn read_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize>;
    /// Like `read_at`, but fails with [`io::ErrorKind::WouldBlock`] instead of waiting for the disk. Waits if the file
    /// system does not support this.
    fn read_resident_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize>;
    /// Writes all of `from` at `position`. Advances the slices to their ends.
    fn write_all_at(&self, position: u64, from: &mut [IoSlice<'_>]) -> io::Result<()>;
    /// Does the same for a control batch. It can use the reserve of a full disk, because consumers wait for the marker of a transaction.
    fn write_control_at(&self, position: u64, from: &mut [IoSlice<'_>]) -> io::Result<()> {
        self.write_all_at(position, from)
    }
    /// Returns the size of the file in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Returns true if the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Extends the file with zeros to `len` bytes, and allocates their space if the file system supports it.
    fn allocate(&self, len: u64) -> io::Result<()>;
    /// Allocates the space for later writes to this range, and keeps the length of the file. It is only a hint, so it cannot fail.
    fn allocate_beyond_end(&self, _range: Range<u64>) {}
    /// Syncs everything that was written to the file.
    fn sync_data(&self) -> io::Result<()>;
    /// Starts to write these bytes to the disk, so that a later sync has less to do. That sync reports any failure.
    fn start_writeback(&self, _range: Range<u64>) {}
    /// Returns true if these bytes can be read without waiting for the disk, or if the file system does not support the question.
    fn is_resident(&self, position: u64, len: u64) -> bool;
    /// Maps the first `len` bytes read-only, without waiting for the disk. Fails if the file is shorter. The caller must
    /// make sure that nobody changes or truncates these bytes while it reads them.
    fn map(&self, len: usize) -> io::Result<Box<dyn Mapping>>;
    /// Returns the file descriptor for sendfile, or `None` in the simulation.
    fn as_fd(&self) -> Option<BorrowedFd<'_>>;
}

/// Returns true if the error says that the disk or the quota has no space left.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns true if an existing file is also found with the case of its name reversed. It is on a file system that ignores
/// case, as that of macOS does by default.
pub fn is_found_in_other_case(disk: &dyn Disk, path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let reverse = |it: char| if it.is_ascii_lowercase() { it.to_ascii_uppercase() } else { it.to_ascii_lowercase() };
    let reversed: String = name.chars().map(reverse).collect();
    reversed != name && disk.stat(&path.with_file_name(reversed)).is_ok()
}

/// Turns the error for a missing file into a success, for use with [`Result::or_else`].
pub(crate) fn ignore_missing(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

/// Appends `suffix` to the name of `path`.
pub(crate) fn with_suffix(path: &Path, suffix: &str) -> std::path::PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Reads a whole file of at most `limit` bytes. Returns `None` if it does not exist.
pub(crate) fn read_if_exists(disk: &dyn Disk, path: &Path, limit: u64) -> Result<Option<Vec<u8>>, StorageError> {
    match disk.read(path, limit) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(StorageError::io("read", path)),
    }
}

/// Returns the result of `read` for each item, in their order. See [`Disk::overlap`].
pub(crate) fn overlapped<T: Sync, R: Send + Sync>(
    disk: &dyn Disk,
    items: &[T],
    read: impl Fn(&T) -> R + Sync,
) -> impl Iterator<Item = R> {
    let results = Vec::from_iter(items.iter().map(|_| OnceLock::new()));
    disk.overlap(items.len(), &|at| {
        drop(results.get(at).zip(items.get(at)).map(|(result, item)| result.set(read(item))))
    });
    results.into_iter().filter_map(OnceLock::into_inner)
}

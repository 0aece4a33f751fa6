//! Space that is set aside in each data directory, so that a node can still delete records when its disk is full.
//!
//! The space is the file `.reserve`. If a write finds the disk full, the file is shortened by what the write needs, and the write is repeated. So it does
//! not matter who has filled the disk.
//!
//! Invariants:
//! - Records get nothing from the reserve. They are refused while a part of it is in use, so they do not take what other writes have left over.
//! - A write leaves the share of all higher priorities.

use super::handover::lock;
use super::{Disk, DiskFile, Lock, Mapping, Open, Stat, is_full};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

const FILE: &str = ".reserve";
/// The size of a reserve in bytes, unless that is more than an eighth of the volume.
const LARGEST: u64 = 32 << 20;
/// Its size on a volume of unknown size.
const SMALLEST: u64 = 256 << 10;
/// A disk counts as full if it has less than this, or than a quarter of the reserve, for the next batches.
const HEADROOM: u64 = 1 << 20;
/// The size of a disk block in most file systems.
const BLOCK: u64 = 4096;
/// How often a write gets more space. A file system needs some for itself, and another process can be faster.
const ATTEMPTS: u32 = 4;

/// How much of the reserve the writes to a file can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Nothing, and they fail while a part of it is in use.
    Records,
    /// Half of it: what consumers need to go on reading.
    Reading,
    /// Three quarters: what is needed to open logs and to delete records.
    Upkeep,
    /// All of it: the metadata of the cluster.
    Metadata,
}

/// The reserve of one directory.
#[derive(Debug)]
struct Reserve {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    is_in_use: AtomicBool,
    /// Whether less than half is left. What is free then belongs to higher priorities than [`Priority::Reading`].
    is_low: AtomicBool,
    /// Held while the file changes, and until the write that got its space has ended.
    turn: Mutex<()>,
}

impl Reserve {
    /// Returns the size that the file should have, and the free space of the volume if it is known.
    fn size_and_free(&self) -> (u64, Option<u64>) {
        let sized = |(total, free): (u64, u64)| ((total / 8 / BLOCK * BLOCK).clamp(SMALLEST, LARGEST), Some(free));
        self.disk.space(&self.dir).map_or((SMALLEST, None), sized)
    }

    /// Runs an operation that needs about `bytes`. If the disk is full, repeats it with space from the reserve.
    fn provide<T>(&self, priority: Priority, bytes: u64, act: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let mut outcome = act();
        let quarters_left = match priority {
            _ if !outcome.as_ref().is_err_and(is_full) => return outcome,
            Priority::Records => return outcome,
            Priority::Reading => 2,
            Priority::Upkeep => 1,
            Priority::Metadata => 0,
        };
        let _turn = lock(&self.turn);
        let Ok(file) = self.disk.open(&self.dir.join(FILE), Open::Write) else { return outcome };
        let (before, size) = (file.len()?, self.size_and_free().0);
        let least = size / 4 * quarters_left;
        let mut left = before;
        for attempt in 0..ATTEMPTS {
            if left <= least || !outcome.as_ref().is_err_and(is_full) {
                break;
            }
            left = left.saturating_sub(bytes.next_multiple_of(BLOCK) + (BLOCK << (2 * attempt))).max(least);
            self.is_in_use.store(true, Ordering::Release);
            self.is_low.store(left < size / 2, Ordering::Release);
            file.set_len(left)?;
            outcome = act();
        }
        if outcome.is_err() && left < before {
            // The space was of no use, for example because the volume has no inodes left.
            drop(grow(&*file, left, before));
        }
        outcome
    }

    /// See [`Disk::restore_reserve`].
    fn restore(&self, after_failure: bool) -> io::Result<()> {
        let _turn = lock(&self.turn);
        let (path, (size, free)) = (self.dir.join(FILE), self.size_and_free());
        let headroom = HEADROOM.min(size / 4);
        let len = self.disk.stat(&path).map_or(0, |stat| stat.len);
        let is_whole = len >= size && !self.is_in_use.load(Ordering::Acquire);
        if is_whole && !after_failure && free.is_none_or(|free| free >= headroom) {
            return Ok(());
        }
        // Only an attempt shows what is free, because root can use more than the volume reports, and a user with a quota less.
        let file = self.disk.open(&path, Open::Create)?;
        let grown = grow(&*file, len, size + headroom).and_then(|()| file.set_len(size));
        self.is_in_use.store(grown.as_ref().is_err_and(is_full), Ordering::Release);
        if grown.is_err() {
            let possible = size.min(len + free.unwrap_or(0) / BLOCK * BLOCK);
            if possible > len {
                drop(grow(&*file, len, possible));
            }
        }
        self.is_low.store(grown.as_ref().is_err_and(is_full) && file.len()? < size / 2, Ordering::Release);
        grown.and_then(|()| if len < size { file.sync_data() } else { Ok(()) })
    }
}

/// Extends a file that has `len` bytes. After a failure it has these again.
fn grow(file: &dyn DiskFile, len: u64, to: u64) -> io::Result<()> {
    file.allocate(to).inspect_err(|_| drop(file.set_len(len)))
}

/// A disk with a reserve in some directories.
#[derive(Debug)]
pub struct ReservingDisk {
    disk: Arc<dyn Disk>,
    /// The longest paths come first, because a directory can be inside another one.
    reserves: Vec<Arc<Reserve>>,
    priority: fn(&Path) -> Option<Priority>,
}

impl ReservingDisk {
    /// Creates it without accessing the disk: the first [`Disk::restore_reserve`] sets the space aside. `priority` gets the path of a file within its
    /// directory. If it returns `None`, the reserve has no effect on that file.
    pub fn new(disk: Arc<dyn Disk>, mut dirs: Vec<PathBuf>, priority: fn(&Path) -> Option<Priority>) -> Self {
        dirs.sort_by_key(|dir| std::cmp::Reverse(dir.as_os_str().len()));
        let reserve = |dir| {
            Arc::new(Reserve {
                disk: Arc::clone(&disk),
                dir,
                is_in_use: AtomicBool::new(false),
                is_low: AtomicBool::new(false),
                turn: Mutex::default(),
            })
        };
        Self { reserves: dirs.into_iter().map(reserve).collect(), disk, priority }
    }

    fn reserve_for(&self, path: &Path) -> Option<(&Arc<Reserve>, Priority)> {
        let (reserve, within) = self.reserves.iter().find_map(|it| Some((it, path.strip_prefix(&it.dir).ok()?)))?;
        Some((reserve, (self.priority)(within)?))
    }

    /// Runs an operation that adds a name to a directory. An empty file of records counts as upkeep, because its name says where its log ends.
    fn add_name<T>(&self, path: &Path, act: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match self.reserve_for(path) {
            Some((reserve, Priority::Records)) => reserve.provide(Priority::Upkeep, 0, act),
            Some((reserve, priority)) => reserve.provide(priority, 0, act),
            None => act(),
        }
    }
}

impl Disk for ReservingDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        if how == Open::Read {
            return self.disk.open(path, how);
        }
        let file = self.add_name(path, || self.disk.open(path, how))?;
        let Some((reserve, priority)) = self.reserve_for(path) else { return Ok(file) };
        Ok(Arc::new(ReservingFile { file, reserve: Arc::clone(reserve), priority }))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.add_name(path, || self.disk.create_dir(path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.add_name(path, || self.disk.create_dir_all(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.add_name(to, || self.disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_file_slowly(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file_slowly(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.disk.list(path)
    }

    fn stat(&self, path: &Path) -> io::Result<Stat> {
        self.disk.stat(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn sync_volume(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_volume(dir)
    }

    fn open_files_limit(&self) -> usize {
        self.disk.open_files_limit()
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.disk.lock(path)
    }

    fn flock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.disk.flock(path)
    }

    fn boot_id(&self, dir: &Path) -> Option<String> {
        self.disk.boot_id(dir)
    }

    fn overlap(&self, count: usize, read: &(dyn Fn(usize) + Sync)) {
        self.disk.overlap(count, read);
    }

    fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.disk.space(path)
    }

    fn restore_reserve(&self, dir: &Path, after_failure: bool) -> io::Result<()> {
        self.reserves.iter().find(|reserve| reserve.dir == dir).map_or(Ok(()), |reserve| reserve.restore(after_failure))
    }
}

#[derive(Debug)]
struct ReservingFile {
    file: Arc<dyn DiskFile>,
    reserve: Arc<Reserve>,
    priority: Priority,
}

impl ReservingFile {
    fn write_with(&self, priority: Priority, position: u64, from: &mut [IoSlice<'_>]) -> io::Result<()> {
        let is_refused = match priority {
            Priority::Records => self.reserve.is_in_use.load(Ordering::Acquire),
            Priority::Reading => self.reserve.is_low.load(Ordering::Acquire),
            Priority::Upkeep | Priority::Metadata => false,
        };
        if is_refused {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if priority != Priority::Records {
            let bytes = from.iter().map(|slice| slice.len() as u64).sum();
            // An attempt advances its slices.
            return self.reserve.provide(priority, bytes, || self.file.write_all_at(position, &mut from.to_vec()));
        }
        self.file.write_all_at(position, from)
    }
}

impl DiskFile for ReservingFile {
    fn read_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(position, into)
    }

    fn read_resident_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_resident_at(position, into)
    }

    fn write_all_at(&self, position: u64, from: &mut [IoSlice<'_>]) -> io::Result<()> {
        self.write_with(self.priority, position, from)
    }

    fn write_control_at(&self, position: u64, from: &mut [IoSlice<'_>]) -> io::Result<()> {
        self.write_with(Priority::Reading, position, from)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.file.allocate(len)
    }

    fn allocate_beyond_end(&self, range: Range<u64>) {
        self.file.allocate_beyond_end(range);
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn start_writeback(&self, range: Range<u64>) {
        self.file.start_writeback(range);
    }

    fn is_resident(&self, position: u64, len: u64) -> bool {
        self.file.is_resident(position, len)
    }

    fn map(&self, len: usize) -> io::Result<Box<dyn Mapping>> {
        self.file.map(len)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::sim::SimDisk;

    /// Returns a disk that has no space but its reserve. The names of the files are their priorities.
    fn full_disk() -> (SimDisk, ReservingDisk) {
        let priority = |path: &Path| match path.to_str()? {
            "records" => Some(Priority::Records),
            "reading" => Some(Priority::Reading),
            "upkeep" => Some(Priority::Upkeep),
            "metadata" => Some(Priority::Metadata),
            _ => None,
        };
        let sim = SimDisk::new(1);
        let disk = ReservingDisk::new(Arc::new(sim.clone()), vec!["/".into()], priority);
        disk.restore_reserve(Path::new("/"), false).unwrap();
        sim.set_capacity(Some(sim.used() + 100_000));
        assert_eq!(fill(&disk, "/other"), 100_000);
        (sim, disk)
    }

    /// Appends to a file until that fails. Returns its size.
    fn fill(disk: &ReservingDisk, path: &str) -> u64 {
        let file = disk.open(Path::new(path), Open::Create).unwrap();
        while file.write_all_at(file.len().unwrap(), &mut [IoSlice::new(&[1; 1000])]).is_ok() {}
        file.len().unwrap()
    }

    #[test]
    fn each_priority_leaves_the_share_of_the_higher_ones() {
        let (_, disk) = full_disk();
        let written = ["/records", "/reading", "/upkeep", "/metadata"].map(|path| fill(&disk, path));
        assert_eq!(written, [0, SMALLEST / 2, SMALLEST / 4, SMALLEST / 4]);
    }

    #[test]
    fn groups_do_not_take_what_the_metadata_has_left_over() {
        let (_, disk) = full_disk();
        assert_eq!(fill(&disk, "/reading"), SMALLEST / 2);
        disk.open(Path::new("/metadata"), Open::Create).unwrap().write_all_at(0, &mut [IoSlice::new(b"a")]).unwrap();
        assert_eq!(fill(&disk, "/reading"), SMALLEST / 2);
    }

    #[test]
    fn records_are_refused_until_the_reserve_is_whole_again() {
        let (_, disk) = full_disk();
        let [records, metadata] = ["/records", "/metadata"].map(|it| disk.open(Path::new(it), Open::Create).unwrap());
        metadata.write_all_at(0, &mut [IoSlice::new(b"a"), IoSlice::new(b"b")]).unwrap();
        assert_eq!(disk.read(Path::new("/metadata"), 10).unwrap(), b"ab");
        assert_eq!(fill(&disk, "/records"), 0, "although the write has left space");
        records.write_control_at(0, &mut [IoSlice::new(b"marker")]).unwrap();
        assert!(is_full(&disk.restore_reserve(Path::new("/"), false).unwrap_err()));

        disk.remove_file(Path::new("/other")).unwrap();
        disk.restore_reserve(Path::new("/"), false).unwrap();
        assert_eq!(fill(&disk, "/records"), 100_000 - 2);
        assert_eq!(disk.stat(Path::new("/.reserve")).unwrap().len, SMALLEST);
    }

    #[test]
    fn space_that_does_not_help_returns_to_the_reserve() {
        let (sim, disk) = full_disk();
        sim.set_hook(|operation| match operation.what {
            "create" => crate::io::sim::Verdict::Fail(io::ErrorKind::StorageFull),
            _ => crate::io::sim::Verdict::Proceed,
        });
        assert!(disk.open(Path::new("/metadata"), Open::Create).is_err());
        assert_eq!(disk.stat(Path::new("/.reserve")).unwrap().len, SMALLEST);
    }
}

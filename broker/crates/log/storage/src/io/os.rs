//! The file system of the operating system. Each call that can wait for the disk goes through [`may_block`].
//!
//! On macOS, the syncs of Rust's `File` use `F_FULLFSYNC`. A plain fsync(2) would leave the bytes in the cache of the drive there.

use super::handover::may_block;
use super::mapping::OsMapping;
use super::{Disk, DiskFile, Lock, Mapping, Open, Stat, removal};
use millrace_model::uses_linux_calls;
use rustix::fs::{FallocateFlags, FileType, FlockOperation, Mode, OFlags};
use rustix::io::Errno;
use rustix::process::Resource;
use std::fs::{DirBuilder, File};
use std::io::{self, IoSlice};
use std::mem::ManuallyDrop;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The file system of the operating system. Records and the metadata can have secrets, so only the owner may use what it creates.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

/// The largest number of slices in a system call.
const IOV_MAX: usize = 1024;

/// The distance between the bytes that show whether a range of a cold file is in the page cache.
const PROBE_DISTANCE: usize = 64 << 10;

#[derive(Debug)]
struct OsFile {
    file: ManuallyDrop<File>,
    /// Whether a read has missed the page cache.
    is_cold: AtomicBool,
}

impl OsFile {
    fn new(file: File) -> Self {
        Self { file: ManuallyDrop::new(file), is_cold: AtomicBool::new(false) }
    }

    fn file(&self) -> &File {
        &self.file
    }

    /// Reads from the page cache only. Other systems than Linux cannot.
    #[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux has the call"))]
    fn read_cached(&self, position: u64, into: &mut [u8]) -> Result<usize, Errno> {
        #[cfg(target_os = "linux")]
        if uses_linux_calls() {
            let flags = rustix::io::ReadWriteFlags::NOWAIT;
            let read = rustix::io::preadv2(self.file(), &mut [io::IoSliceMut::new(into)], position, flags);
            if read == Err(Errno::WOULDBLOCK) {
                self.is_cold.store(true, Ordering::Relaxed);
            }
            return read;
        }
        Err(Errno::NOSYS)
    }
}

impl Drop for OsFile {
    fn drop(&mut self) {
        // SAFETY: the field is not used again.
        let file = unsafe { ManuallyDrop::take(&mut self.file) };
        // The last user of a removed file waits until its blocks are free.
        if removal::is_nameless(&file) {
            may_block(|| drop(file));
        }
    }
}

#[derive(Debug)]
struct OsLock {
    _file: File,
}

impl Lock for OsLock {}

/// Opens a regular file. Anything else under its name is an error: opening a pipe would block until another process opens it too, and reading
/// a device may never end.
fn open_regular(path: &Path, how: Open) -> io::Result<File> {
    let flags = match how {
        Open::Read => OFlags::RDONLY,
        Open::Write => OFlags::RDWR,
        Open::Create => OFlags::RDWR | OFlags::CREATE,
        Open::Truncate => OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC,
    };
    // The flag `NONBLOCK` has no effect on regular files.
    let fd = rustix::fs::open(path, flags | OFlags::CLOEXEC | OFlags::NONBLOCK, Mode::from_raw_mode(0o600))?;
    match FileType::from_raw_mode(rustix::fs::fstat(&fd)?.st_mode) {
        FileType::RegularFile => Ok(fd.into()),
        FileType::Directory => Err(io::ErrorKind::IsADirectory.into()),
        other => {
            Err(io::Error::new(io::ErrorKind::InvalidInput, format!("this is not a regular file but a {other:?}")))
        }
    }
}

impl Disk for OsDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(OsFile::new(may_block(|| open_regular(path, how))?)))
    }

    fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        let volume = may_block(|| rustix::fs::statvfs(path))?;
        Ok((volume.f_blocks.saturating_mul(volume.f_frsize), volume.f_bavail.saturating_mul(volume.f_frsize)))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        may_block(|| DirBuilder::new().mode(0o700).create(path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        may_block(|| DirBuilder::new().recursive(true).mode(0o700).create(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        may_block(|| std::fs::rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        may_block(|| std::fs::remove_file(path))
    }

    fn remove_file_slowly(&self, path: &Path) -> io::Result<()> {
        may_block(|| removal::remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        may_block(|| removal::remove_dir_all(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        // Names that are not UTF-8 do not belong to the broker.
        let mut names = Vec::new();
        for entry in may_block(|| std::fs::read_dir(path).map(Vec::from_iter))? {
            names.extend(entry?.file_name().into_string());
        }
        names.sort();
        Ok(names)
    }

    fn stat(&self, path: &Path) -> io::Result<Stat> {
        let stat = may_block(|| rustix::fs::stat(path))?;
        let ms = |seconds: i64, nanos| {
            let nanos = i64::try_from(nanos).unwrap_or(0);
            seconds.saturating_mul(1000).saturating_add(nanos / 1_000_000)
        };
        Ok(Stat {
            is_dir: FileType::from_raw_mode(stat.st_mode).is_dir(),
            len: u64::try_from(stat.st_size).unwrap_or(0),
            modified_ms: ms(stat.st_mtime, stat.st_mtime_nsec),
            changed_ms: ms(stat.st_ctime, stat.st_ctime_nsec),
        })
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        may_block(|| File::open(path)?.sync_all())
    }

    #[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux has the call"))]
    fn sync_volume(&self, dir: &Path) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        if uses_linux_calls() {
            return may_block(|| Ok(rustix::fs::syncfs(File::open(dir)?)?));
        }
        // sync(2) need not wait, and reports no error.
        Err(io::ErrorKind::Unsupported.into())
    }

    fn open_files_limit(&self) -> usize {
        let limit = rustix::process::getrlimit(Resource::Nofile).current;
        limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        // On macOS the two kinds of locks exclude each other, even within a process. So one is enough, and both cannot be had.
        if !uses_linux_calls() {
            return self.flock(path);
        }
        let file = open_regular(path, Open::Create)?;
        // `flock` also excludes other users in this process. Kafka uses the POSIX lock.
        let taken = rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)
            .and_then(|()| rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive));
        match taken {
            Ok(()) => Ok(Some(Box::new(OsLock { _file: file }))),
            Err(Errno::WOULDBLOCK | Errno::ACCESS) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// NFS turns `flock` into a POSIX lock, with which that of `fcntl` would conflict.
    fn flock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        let file = open_regular(path, Open::Create)?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(Box::new(OsLock { _file: file }))),
            Err(Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    #[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux has the calls"))]
    fn boot_id(&self, dir: &Path) -> Option<String> {
        #[cfg(target_os = "linux")]
        if uses_linux_calls() {
            return may_block(|| super::page_cache::id(dir));
        }
        // macOS has an id of the boot, but none of a mount.
        None
    }

    fn overlap(&self, count: usize, read: &(dyn Fn(usize) + Sync)) {
        const PER_THREAD: usize = 1_000;
        const THREADS: usize = 16;
        let next = AtomicUsize::new(0);
        let numbers = || std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let work = || numbers().take_while(|number| *number < count).for_each(read);
        std::thread::scope(|scope| {
            // If the system refuses a thread, the others do its work.
            (1..THREADS.min(count / PER_THREAD))
                .for_each(|_| drop(std::thread::Builder::new().spawn_scoped(scope, work)));
            work();
        });
    }
}

/// Reads until `into` is full or the file ends.
fn fill(
    mut position: u64,
    mut into: &mut [u8],
    read: impl Fn(u64, &mut [u8]) -> Result<usize, Errno>,
) -> io::Result<usize> {
    let mut total = 0;
    while !into.is_empty() {
        match read(position, into) {
            Ok(0) => break,
            Ok(read) => {
                total += read;
                position += read as u64;
                into = into.get_mut(read..).unwrap_or_default();
            }
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(total)
}

impl DiskFile for OsFile {
    fn read_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        fill(position, into, |at, into| {
            // Most reads find the page cache, and need no standby. Some kernels return 0 here before the end of the file.
            match self.read_cached(at, into) {
                Ok(0) | Err(_) => may_block(|| rustix::io::pread(self.file(), into, at)),
                read => read,
            }
        })
    }

    fn read_resident_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        match fill(position, into, |at, into| self.read_cached(at, into)) {
            // Not every file system supports this.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => self.read_at(position, into),
            read => read,
        }
    }

    fn write_all_at(&self, mut position: u64, from: &mut [IoSlice<'_>]) -> io::Result<()> {
        let mut left = from;
        IoSlice::advance_slices(&mut left, 0);
        while !left.is_empty() {
            let now = left.get(..left.len().min(IOV_MAX)).unwrap_or_default();
            match may_block(|| rustix::io::pwritev(self.file(), now, position)) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    position += written as u64;
                    IoSlice::advance_slices(&mut left, written);
                }
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(u64::try_from(rustix::fs::fstat(self.file())?.st_size).unwrap_or(0))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        may_block(|| self.file().set_len(len))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        loop {
            return match may_block(|| rustix::fs::fallocate(self.file(), FallocateFlags::empty(), 0, len)) {
                Err(Errno::INTR) => continue,
                // A sparse file has the same content. The first two errors differ on macOS.
                Err(error) if [Errno::OPNOTSUPP, Errno::NOTSUP, Errno::NOSYS].contains(&error) => self.set_len(len),
                done => Ok(done?),
            };
        }
    }

    #[cfg(target_os = "linux")]
    fn allocate_beyond_end(&self, range: std::ops::Range<u64>) {
        if uses_linux_calls() {
            let len = range.end.saturating_sub(range.start);
            _ = may_block(|| rustix::fs::fallocate(self.file(), FallocateFlags::KEEP_SIZE, range.start, len));
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        may_block(|| self.file().sync_data())
    }

    #[cfg(target_os = "linux")]
    fn start_writeback(&self, range: std::ops::Range<u64>) {
        if !uses_linux_calls() {
            return;
        }
        let (Ok(from), Ok(len)) = (range.start.try_into(), (range.end - range.start).try_into()) else { return };
        let fd = std::os::fd::AsRawFd::as_raw_fd(self.file());
        // SAFETY: the descriptor is open. Without a flag that waits, the call leaves the file's error for the next sync.
        may_block(|| unsafe { libc::sync_file_range(fd, from, len, libc::SYNC_FILE_RANGE_WRITE) });
    }

    fn is_resident(&self, position: u64, len: u64) -> bool {
        let Some(last) = len.checked_sub(1).map(|last| position + last) else { return true };
        // Pages leave the cache in the order of their age, so the ends of a range usually tell. But in a cold file, the
        // search for the range has loaded just those.
        let distance = if self.is_cold.load(Ordering::Relaxed) { PROBE_DISTANCE } else { usize::MAX };
        (position..last)
            .step_by(distance)
            .chain([last])
            .all(|at| self.read_cached(at, &mut [0]) != Err(Errno::WOULDBLOCK))
    }

    fn map(&self, len: usize) -> io::Result<Box<dyn Mapping>> {
        // Only Linux can load the pages of a mapping without the risk of SIGBUS.
        if !uses_linux_calls() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        Ok(Box::new(OsMapping::new(self.file(), len)?))
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file().as_fd())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::fs::{Advice, CWD, mkfifoat};
    use std::sync::mpsc;
    use std::time::Duration;

    #[test]
    fn overlapped_reads_keep_their_order() {
        for count in [0, 1, 2_000, 50_001] {
            let items = Vec::from_iter(0..count);
            assert!(crate::io::overlapped(&OsDisk, &items, |item| *item).eq(0..count), "{count}");
        }
    }

    #[test]
    fn a_range_of_a_cold_file_is_not_resident_if_only_its_ends_were_read() {
        const LEN: u64 = 8 << 20;
        // The directory for temporary files may be in memory, but that of the build is on a disk.
        let file = tempfile::tempfile_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let file = OsFile::new(file);
        file.write_all_at(0, &mut [IoSlice::new(&vec![7; 8 << 20])]).unwrap();
        file.sync_data().unwrap();
        assert!(file.is_resident(0, LEN));
        for advice in [Advice::DontNeed, Advice::Random] {
            rustix::fs::fadvise(file.file(), 0, None, advice).unwrap();
        }
        for end in [0, LEN - 1] {
            assert_eq!(file.read_at(end, &mut [0]).unwrap(), 1);
        }
        // Some file systems cannot tell, and then report everything as resident.
        assert_eq!(file.is_resident(0, LEN), !file.is_cold.load(Ordering::Relaxed));
        file.read_at(0, &mut vec![0; 8 << 20]).unwrap();
        assert!(file.is_resident(0, LEN));
    }

    #[test]
    fn what_is_not_a_regular_file_is_an_error_and_does_not_block() {
        let dir = tempfile::tempdir().unwrap();
        let (pipe, link) = (dir.path().join("meta.properties"), dir.path().join("leader-epoch-checkpoint"));
        mkfifoat(CWD, &pipe, Mode::from_raw_mode(0o600)).unwrap();
        std::os::unix::fs::symlink("/dev/zero", &link).unwrap();
        let (send, receive) = mpsc::channel();
        std::thread::spawn(move || {
            for path in [pipe, link] {
                for how in [Open::Read, Open::Write, Open::Create, Open::Truncate] {
                    send.send(OsDisk.open(&path, how).map(drop)).unwrap();
                }
                send.send(OsDisk.read(&path, 100).map(drop)).unwrap();
                send.send(OsDisk.lock(&path).map(drop)).unwrap();
            }
        });
        for _ in 0..12 {
            let outcome = receive.recv_timeout(Duration::from_mins(3)).expect("it does not block");
            let error = outcome.unwrap_err().to_string();
            assert!(error.contains("not a regular file"), "{error}");
        }
        assert_eq!(OsDisk.open(dir.path(), Open::Read).unwrap_err().kind(), io::ErrorKind::IsADirectory);
    }
}

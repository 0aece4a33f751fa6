//! A temporary file of blocks, which are encrypted with a key that is only in memory.
//!
//! A block that is replaced or freed is not overwritten at once, so an erased row would otherwise stay readable. The tag of
//! each block also shows any damage. The file is created when its first block is written.

use millrace_model::{ProblemSubject, Random, lock};
use millrace_problems::{Problems, Repaired};
use millrace_storage::io::{Disk, DiskFile, Open, is_full};
use ring::aead::{AES_128_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

/// A block that fits into a page of the operating system lies within one.
const PAGE: usize = 4096;
const TAG: usize = 16;
/// Maximum number of bytes of a block that takes half a page. A scattered key reads and writes one, so a whole page costs more.
pub(super) const HALF_PAGE: usize = PAGE / 2 - TAG;
/// The size of the smallest slots.
const SMALLEST_SLOT: usize = 256;
/// Maximum number of files that stay open. Thousands of states can have one, and the logs and clients need the descriptors.
pub(super) const MAX_OPEN: usize = 64;

/// The directory of the files.
#[derive(Debug)]
pub(super) struct Directory {
    disk: Arc<dyn Disk>,
    random: Arc<dyn Random>,
    problems: Problems,
    path: PathBuf,
    next: AtomicU64,
    /// The open files, in the order in which they are closed.
    open: Mutex<VecDeque<Arc<dyn DiskFile>>>,
}

impl Directory {
    /// Removes the files of an earlier process.
    pub fn new(disk: Arc<dyn Disk>, random: Arc<dyn Random>, problems: Problems, path: PathBuf) -> Self {
        if disk.stat(&path).is_ok()
            && let Err(error) = disk.remove_dir_all(&path)
        {
            tracing::warn!(directory = %path.display(), %error, "unused files with the state of plugins remain");
        }
        Self { disk, random, problems, path, next: AtomicU64::new(0), open: Mutex::default() }
    }

    /// Opens a file. It stays open until [`MAX_OPEN`] others were opened.
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        if how == Open::Truncate {
            self.disk.create_dir_all(&self.path)?;
        }
        let file = self.disk.open(path, how)?;
        let mut open = lock(&self.open);
        open.push_back(Arc::clone(&file));
        if open.len() > MAX_OPEN {
            open.pop_front();
        }
        Ok(file)
    }

    /// Names the node in the error of a full disk.
    fn explain(&self, error: io::Error) -> io::Error {
        if is_full(&error) { io::Error::new(error.kind(), self.problems.disks().full_here()) } else { error }
    }
}

/// Where a block is, and what opens it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Block {
    offset: u64,
    /// The number of its write, which is its nonce.
    write: u64,
    /// Its bytes with the tag.
    size: u32,
}

#[derive(Debug)]
pub(super) struct SealedFile {
    directory: Arc<Directory>,
    path: PathBuf,
    /// `None` until it is created. The directory keeps it open.
    file: Option<Weak<dyn DiskFile>>,
    key: LessSafeKey,
    writes: u64,
    /// The offset after all slots.
    end: u64,
    /// The offsets of the free slots, by their sizes.
    free: BTreeMap<usize, Vec<u64>>,
    buffer: Vec<u8>,
}

fn nonce(write: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes.iter_mut().zip(write.to_le_bytes()).for_each(|(to, byte)| *to = byte);
    Nonce::assume_unique_for_key(bytes)
}

/// Returns the size of the slot for so many bytes. Above a page, four sizes lie between two powers of two.
fn slot_size(bytes: usize) -> usize {
    let power = bytes.next_power_of_two();
    if bytes <= PAGE { power.max(SMALLEST_SLOT) } else { bytes.next_multiple_of((power / 8).max(PAGE)) }
}

impl SealedFile {
    pub fn new(directory: Arc<Directory>) -> io::Result<Self> {
        let mut key = [0; 16];
        directory.random.fill(&mut key);
        let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &key).or(Err(io::ErrorKind::InvalidInput))?);
        let path = directory.path.join(format!("{}.state", directory.next.fetch_add(1, Ordering::Relaxed)));
        Ok(Self { directory, path, file: None, key, writes: 0, end: 0, free: BTreeMap::new(), buffer: Vec::new() })
    }

    fn open(&mut self) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(file) = self.file.as_ref().and_then(Weak::upgrade) {
            return Ok(file);
        }
        let how = if self.file.is_some() { Open::Write } else { Open::Truncate };
        let file = self.directory.open(&self.path, how)?;
        self.file = Some(Arc::downgrade(&file));
        Ok(file)
    }

    pub fn read(&mut self, block: Block) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; block.size as usize];
        self.open()?.read_at(block.offset, &mut bytes)?;
        let opened = self.key.open_in_place(nonce(block.write), Aad::empty(), &mut bytes);
        let length = opened.map_err(|_| self.damaged_at(block.offset))?.len();
        bytes.truncate(length);
        Ok(bytes)
    }

    fn damaged_at(&self, offset: u64) -> io::Error {
        let subject = ProblemSubject::other(format!("file {}", self.path.display()));
        let cause = "a file with a state or a table was damaged, and is built again from its topic";
        self.directory.problems.report_repair(Repaired::DerivedFile, subject, cause.to_owned());
        io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged at byte {offset}", self.path.display()))
    }

    /// Writes a block into the slot of its size that was freed last, so that it usually replaces its earlier version.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<Block> {
        self.writes += 1;
        self.buffer.clear();
        self.buffer.extend_from_slice(bytes);
        let sealed = self.key.seal_in_place_append_tag(nonce(self.writes), Aad::empty(), &mut self.buffer);
        sealed.or(Err(io::ErrorKind::InvalidInput))?;
        let size = u32::try_from(self.buffer.len()).map_err(io::Error::other)?;
        let offset = self.allocate(slot_size(self.buffer.len()));
        let block = Block { offset, write: self.writes, size };
        let written = self.open().and_then(|file| file.write_all_at(offset, &mut [IoSlice::new(&self.buffer)]));
        // The buffer is outside of the budget.
        self.buffer.clear();
        self.buffer.shrink_to(2 * PAGE);
        if let Err(error) = written {
            self.free(block);
            return Err(self.directory.explain(error));
        }
        Ok(block)
    }

    pub fn free(&mut self, block: Block) {
        self.free.entry(slot_size(block.size as usize)).or_default().push(block.offset);
    }

    fn allocate(&mut self, size: usize) -> u64 {
        let free = self.free.entry(size).or_default();
        free.pop().unwrap_or_else(|| {
            let offset = self.end;
            self.end += size.max(PAGE) as u64;
            // The rest of the page becomes further slots of this size.
            free.extend((offset..self.end).step_by(size).skip(1));
            offset
        })
    }
}

impl Drop for SealedFile {
    fn drop(&mut self) {
        let Some(file) = &self.file else { return };
        lock(&self.directory.open).retain(|other| !std::ptr::addr_eq(Arc::as_ptr(other), file.as_ptr()));
        // Otherwise the next start removes it.
        drop(self.directory.disk.remove_file(&self.path));
    }
}

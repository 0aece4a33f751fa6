//! A temporary file of blocks, which are encrypted with a key that is only in memory.
//!
//! A block that is replaced or freed is not overwritten at once, so an erased row would otherwise stay readable. The tag of
//! each block also shows any damage.

use millrace_model::{ProblemSubject, Random};
use millrace_problems::{Problems, Repaired};
use millrace_storage::io::{Disk, DiskFile, Open, is_full};
use ring::aead::{AES_128_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;

/// A block that fits into a page of the operating system lies within one.
const PAGE: usize = 4096;
const TAG: usize = 16;
/// Maximum number of bytes of a block that takes half a page. A scattered key reads and writes one, so a whole page costs more.
pub(super) const HALF_PAGE: usize = PAGE / 2 - TAG;
/// The size of the smallest slots.
const SMALLEST_SLOT: usize = 256;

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
    file: Arc<dyn DiskFile>,
    disk: Arc<dyn Disk>,
    path: PathBuf,
    problems: Problems,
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

/// Names the node in the error of a full disk.
pub(super) fn explain(problems: &Problems, error: io::Error) -> io::Error {
    if is_full(&error) { io::Error::new(error.kind(), problems.disks().full_here()) } else { error }
}

impl SealedFile {
    pub fn create(disk: Arc<dyn Disk>, path: PathBuf, random: &dyn Random, problems: Problems) -> io::Result<Self> {
        let mut key = [0; 16];
        random.fill(&mut key);
        let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &key).or(Err(io::ErrorKind::InvalidInput))?);
        let file = disk.open(&path, Open::Truncate).map_err(|error| explain(&problems, error))?;
        Ok(Self { file, disk, path, problems, key, writes: 0, end: 0, free: BTreeMap::new(), buffer: Vec::new() })
    }

    pub fn read(&self, block: Block) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; block.size as usize];
        self.file.read_at(block.offset, &mut bytes)?;
        let opened = self.key.open_in_place(nonce(block.write), Aad::empty(), &mut bytes);
        let length = opened.map_err(|_| self.damaged_at(block.offset))?.len();
        bytes.truncate(length);
        Ok(bytes)
    }

    fn damaged_at(&self, offset: u64) -> io::Error {
        let subject = ProblemSubject::other(format!("file {}", self.path.display()));
        let cause = "a file with a state or a table was damaged, and is built again from its topic";
        self.problems.report_repair(Repaired::DerivedFile, subject, cause.to_owned());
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
        let written = self.file.write_all_at(offset, &mut [IoSlice::new(&self.buffer)]);
        written.map_err(|error| explain(&self.problems, error))?;
        Ok(Block { offset, write: self.writes, size })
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
        // Otherwise the next start removes it.
        drop(self.disk.remove_file(&self.path));
    }
}

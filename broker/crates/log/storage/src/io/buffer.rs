//! Large buffers whose memory is used again.
//!
//! The allocator gives large blocks back to the system, and the page faults of a new one cost more than filling it.

use crate::{FileSlice, StorageError};
use bytes::Bytes;
use millrace_model::lock;
use std::path::PathBuf;
use std::sync::Mutex;

/// The most unused blocks that are kept.
const MOST_SPARE: usize = 128;

static SPARE: Mutex<Spare> = Mutex::new(Spare::NONE);

/// The blocks that no buffer has.
struct Spare {
    blocks: Vec<Vec<u8>>,
    /// How many of them nobody has needed since blocks were last freed.
    unneeded: usize,
}

impl Spare {
    const NONE: Self = Self { blocks: Vec::new(), unneeded: 0 };

    fn take(&mut self) -> Option<Vec<u8>> {
        let block = self.blocks.pop();
        self.unneeded = self.unneeded.min(self.blocks.len());
        block
    }

    fn release(&mut self) -> Vec<Vec<u8>> {
        let released = self.blocks.drain(..self.unneeded).collect();
        self.unneeded = self.blocks.len();
        released
    }
}

/// Bytes that are collected in one piece.
#[derive(Debug, Default)]
pub struct Buffer {
    /// After `len`, it has bytes of an earlier use.
    block: Vec<u8>,
    len: usize,
}

impl Buffer {
    /// The size of the blocks that are used again.
    pub const BLOCK: usize = 2 << 20;

    /// Returns an empty buffer with room for at least so many bytes, and at most twice as many.
    pub fn with_room(room: usize) -> Self {
        if !(Self::BLOCK / 2..=Self::BLOCK).contains(&room) {
            return Self { block: vec![0; room], len: 0 };
        }
        let spare = lock(&SPARE).take();
        Self { block: spare.unwrap_or_else(|| vec![0; Self::BLOCK]), len: 0 }
    }

    /// Frees the blocks that were not needed since the last call.
    pub fn release_unused() {
        let released = lock(&SPARE).release();
        drop(released);
    }

    /// Returns how many more bytes it takes without growing.
    pub const fn room(&self) -> usize {
        self.block.len() - self.len
    }

    /// Appends bytes.
    pub fn extend(&mut self, bytes: &[u8]) {
        self.next(bytes.len()).copy_from_slice(bytes);
        self.len += bytes.len();
    }

    /// Reads a slice into the room, and appends it if `check` accepts its bytes.
    ///
    /// # Errors
    /// Fails if the disk does, if a batch is damaged, or if the log was truncated in the meantime.
    pub fn read<T, E>(
        &mut self,
        slice: &FileSlice,
        check: impl FnOnce(&[u8]) -> Result<T, E>,
    ) -> Result<Result<T, E>, StorageError> {
        let into = self.next(slice.len() as usize);
        let read = slice.file().map_or(Ok(0), |file| file.read_at(slice.position(), into));
        let read = read.map_err(StorageError::io("read", PathBuf::new()))?;
        let batches = into.get(..read).unwrap_or_default();
        slice.check(batches)?;
        let checked = check(batches);
        self.len += if checked.is_ok() { read } else { 0 };
        Ok(checked)
    }

    fn next(&mut self, len: usize) -> &mut [u8] {
        let end = self.len + len;
        self.block.resize(end.max(self.block.len()), 0);
        self.block.get_mut(self.len..end).unwrap_or_default()
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self.block.get(..self.len).unwrap_or_default()
    }
}

impl From<Buffer> for Bytes {
    fn from(buffer: Buffer) -> Self {
        Self::from_owner(buffer)
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if self.block.len() == Self::BLOCK {
            let mut spare = lock(&SPARE);
            if spare.blocks.len() < MOST_SPARE {
                spare.blocks.push(std::mem::take(&mut self.block));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_has_only_the_bytes_that_it_has_accepted() {
        let mut earlier = Buffer::with_room(Buffer::BLOCK);
        earlier.extend(&[7; 100]);
        drop(earlier);
        let (mut buffer, slice) = (Buffer::with_room(Buffer::BLOCK), FileSlice::from(Bytes::from_static(b"cd")));
        buffer.extend(b"ab");
        assert_eq!(buffer.read(&slice, |bytes| Err::<(), _>(bytes.len())).unwrap(), Err(2));
        assert_eq!(buffer.read(&slice, |bytes| Ok::<_, ()>(bytes.len())).unwrap(), Ok(2));
        assert_eq!(Bytes::from(buffer), "abcd");

        let mut small = Buffer::with_room(1);
        small.extend(b"grows");
        assert_eq!(Bytes::from(small), "grows");
    }

    #[test]
    fn only_blocks_that_were_not_needed_between_two_releases_are_freed() {
        let mut spare = Spare { blocks: vec![vec![0]; 5], unneeded: 0 };
        assert_eq!(spare.release().len(), 0);
        let used = [spare.take().unwrap(), spare.take().unwrap()];
        spare.blocks.extend(used);
        assert_eq!([spare.release().len(), spare.release().len(), spare.blocks.len()], [3, 2, 0]);
    }
}

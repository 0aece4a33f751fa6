//! A run: an immutable sequence of entries in the order of their hashes.
//!
//! It consists of blocks, whose first hashes and checksums stay in memory. A large run is in a file that loses its name
//! when it is created, so no crash leaves it behind.

use crate::Environment;
use crate::positions::{Address, FileId};
use millrace_storage::io::{DiskFile, MemoryFile, Open};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

const ENTRY_BYTES: usize = 24;
const BLOCK_BYTES: usize = 128 * ENTRY_BYTES;
/// The most blocks of one read or write. A run that is shorter stays in memory.
const BLOCKS_AT_ONCE: usize = if cfg!(test) { 2 } else { 32 };

/// The keyed hash of a key. Among ten billion keys, two have the same one with a probability below 10^-18.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyHash(pub u64, pub u64);

/// Where the row with a key is, or once was.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub hash: KeyHash,
    pub address: Address,
}

const _: () = assert!(size_of::<Entry>() == ENTRY_BYTES);

type Stored = [[u8; 8]; 3];

impl Entry {
    #[inline(always)]
    fn encode(self) -> Stored {
        let address = u64::from(self.address.file.0) << 32 | u64::from(self.address.position);
        [self.hash.0.to_le_bytes(), self.hash.1.to_le_bytes(), address.to_le_bytes()]
    }

    #[inline(always)]
    fn decode([high, low, address]: &Stored) -> Self {
        let (hash, address) =
            (KeyHash(u64::from_le_bytes(*high), u64::from_le_bytes(*low)), u64::from_le_bytes(*address));
        Self { hash, address: Address { file: FileId((address >> 32) as u32), position: address as u32 } }
    }
}

#[inline(always)]
fn stored(bytes: &[u8]) -> &[Stored] {
    bytes.as_chunks().0.as_chunks().0
}

struct Block {
    /// The upper half of its first hash.
    first: u64,
    checksum: u32,
}

pub struct Run {
    file: Arc<dyn DiskFile>,
    blocks: Vec<Block>,
    pub entries: usize,
}

impl Run {
    /// Creates a run from entries in any order, and empties the list.
    pub fn sort(environment: &Environment, entries: &mut Vec<Entry>) -> io::Result<Arc<Self>> {
        entries.sort_unstable_by_key(|it| u128::from(it.hash.0) << 64 | u128::from(it.hash.1));
        let mut writer = RunWriter::new(environment);
        entries.drain(..).try_for_each(|entry| writer.push(entry))?;
        writer.finish()
    }

    /// Merges the entries that `keep` accepts. It gets them in order, and those with equal hashes from the last run first.
    pub fn merge(
        environment: &Environment,
        runs: &[Arc<Self>],
        keep: &mut dyn FnMut(Entry) -> bool,
    ) -> io::Result<Arc<Self>> {
        let (mut writer, mut heads) = (RunWriter::new(environment), Vec::new());
        for mut cursor in runs.iter().rev().map(|run| run.cursor()) {
            heads.extend(cursor.next()?.map(|entry| (entry, cursor)));
        }
        while let Some((at, (entry, cursor))) = heads.iter_mut().enumerate().min_by_key(|it| it.1.0.hash) {
            if keep(*entry) {
                writer.push(*entry)?;
            }
            match cursor.next()? {
                Some(next) => *entry = next,
                None => drop(heads.remove(at)),
            }
        }
        writer.finish()
    }

    pub const fn cursor(&self) -> Cursor<'_> {
        Cursor { run: self, bytes: Vec::new(), at: 0, next_block: 0 }
    }

    /// Calls `found` for each entry with one of the hashes, which must ascend. It also gets the index of the hash.
    pub fn find(&self, hashes: &[KeyHash], found: &mut dyn FnMut(usize, Address)) -> io::Result<()> {
        let (mut bytes, mut index) = (Vec::new(), 0);
        while let Some([first, rest @ ..]) = hashes.get(index..) {
            let (mut blocks, mut count) = (self.blocks_of(*first), 1);
            // One read serves all hashes whose blocks are adjacent.
            for hash in rest {
                let is_beyond = |end: usize| self.blocks.get(end).is_some_and(|it| it.first <= hash.0);
                if is_beyond(blocks.end) {
                    if is_beyond(blocks.end + 1) || blocks.len() >= BLOCKS_AT_ONCE {
                        break;
                    }
                    blocks.end += 1;
                }
                count += 1;
            }
            self.read(blocks, &mut bytes)?;
            let mut entries = stored(&bytes);
            for (index, hash) in hashes.iter().enumerate().skip(index).take(count) {
                while let [[high, ..], rest @ ..] = entries
                    && u64::from_le_bytes(*high) < hash.0
                {
                    entries = rest;
                }
                let candidates = entries.iter().map(Entry::decode).take_while(|it| it.hash.0 == hash.0);
                candidates.filter(|it| it.hash == *hash).for_each(|it| found(index, it.address));
            }
            index += count;
        }
        Ok(())
    }

    fn blocks_of(&self, hash: KeyHash) -> Range<usize> {
        let start = self.blocks.partition_point(|it| it.first < hash.0).saturating_sub(1);
        start..self.blocks.partition_point(|it| it.first <= hash.0)
    }

    fn read(&self, blocks: Range<usize>, into: &mut Vec<u8>) -> io::Result<()> {
        let start = blocks.start * BLOCK_BYTES;
        into.resize((blocks.end * BLOCK_BYTES).min(self.entries * ENTRY_BYTES).saturating_sub(start), 0);
        let is_complete = self.file.read_at(start as u64, into)? == into.len();
        let mut pairs = into.chunks(BLOCK_BYTES).zip(self.blocks.iter().skip(blocks.start));
        match is_complete && pairs.all(|(bytes, block)| crc32fast::hash(bytes) == block.checksum) {
            true => Ok(()),
            false => Err(io::Error::other("the disk has returned other bytes than were written")),
        }
    }
}

/// Reads the entries of a run in their order.
pub struct Cursor<'a> {
    run: &'a Run,
    bytes: Vec<u8>,
    at: usize,
    next_block: usize,
}

impl Cursor<'_> {
    #[inline]
    pub fn next(&mut self) -> io::Result<Option<Entry>> {
        if self.at * ENTRY_BYTES >= self.bytes.len() {
            self.run.read(self.next_block..self.next_block + BLOCKS_AT_ONCE, &mut self.bytes)?;
            (self.at, self.next_block) = (0, self.next_block + BLOCKS_AT_ONCE);
        }
        self.at += 1;
        Ok(stored(&self.bytes).get(self.at - 1).map(Entry::decode))
    }
}

struct RunWriter<'a> {
    environment: &'a Environment,
    file: Option<Arc<dyn DiskFile>>,
    blocks: Vec<Block>,
    buffer: Vec<u8>,
    entries: usize,
}

impl<'a> RunWriter<'a> {
    const fn new(environment: &'a Environment) -> Self {
        Self { environment, file: None, blocks: Vec::new(), buffer: Vec::new(), entries: 0 }
    }

    #[inline]
    fn push(&mut self, entry: Entry) -> io::Result<()> {
        self.buffer.extend_from_slice(entry.encode().as_flattened());
        self.entries += 1;
        if self.buffer.len() < BLOCKS_AT_ONCE * BLOCK_BYTES { Ok(()) } else { self.spill() }
    }

    fn spill(&mut self) -> io::Result<()> {
        if self.file.is_none() {
            let Environment { disk, directory, random, .. } = self.environment;
            let path = directory.join(format!("{:016x}.keys", random.u64()));
            disk.create_dir_all(directory)?;
            self.file = Some(disk.open(&path, Open::Truncate)?);
            disk.remove_file(&path)?;
        }
        self.close_blocks()?;
        self.buffer.clear();
        Ok(())
    }

    fn close_blocks(&mut self) -> io::Result<()> {
        if let Some(file) = self.file.as_ref().filter(|_| !self.buffer.is_empty()) {
            file.write_all_at((self.blocks.len() * BLOCK_BYTES) as u64, &mut [IoSlice::new(&self.buffer)])?;
        }
        for bytes in self.buffer.chunks(BLOCK_BYTES) {
            let first = stored(bytes).first().map_or(0, |it| Entry::decode(it).hash.0);
            self.blocks.push(Block { first, checksum: crc32fast::hash(bytes) });
        }
        Ok(())
    }

    fn finish(mut self) -> io::Result<Arc<Run>> {
        self.close_blocks()?;
        let file = self.file.unwrap_or_else(|| Arc::new(MemoryFile(self.buffer.into())));
        Ok(Arc::new(Run { file, blocks: self.blocks, entries: self.entries }))
    }
}

//! A node of a tree: keys in their order, each with a value. It has the same bytes in memory and in the file.
//!
//! An entry is the length of its key, that of its value, its key and its value. A length has seven bits in each byte, the
//! lowest first, and the highest bit of a byte says that another one follows.

use std::ops::Range;

/// The bytes by which a node grows beyond its need. Doubling would waste half of the cache.
const SLACK: usize = 192;

#[derive(Debug, Default)]
pub(super) struct Node {
    bytes: Vec<u8>,
    /// Where each entry begins.
    starts: Vec<u32>,
}

fn push_length(mut length: usize, out: &mut impl FnMut(u8)) {
    while length >= 0x80 {
        out(length as u8 | 0x80);
        length >>= 7;
    }
    out(length as u8);
}

#[inline]
fn take_length(bytes: &mut &[u8]) -> Option<usize> {
    let mut length = 0;
    for shift in (0..32).step_by(7) {
        let byte = *bytes.split_off_first()?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(length);
        }
    }
    None
}

/// Returns the key and the value with which some bytes begin, and advances these past them.
#[inline]
fn take_entry<'a>(bytes: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let key_length = take_length(bytes)?;
    let value_length = take_length(bytes)?;
    Some((bytes.split_off(..key_length)?, bytes.split_off(..value_length)?))
}

impl Node {
    /// Reverses [`Self::bytes`].
    pub fn of_bytes(bytes: Vec<u8>, entries: usize) -> Self {
        let mut starts = Vec::with_capacity(entries);
        let mut rest = bytes.as_slice();
        while let start = bytes.len() - rest.len()
            && take_entry(&mut rest).is_some()
        {
            starts.push(start as u32);
        }
        Self { bytes, starts }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the memory that it takes.
    pub const fn memory(&self) -> usize {
        size_of::<Self>() + self.bytes.capacity() + size_of::<u32>() * self.starts.capacity()
    }

    /// Returns the number of its entries.
    pub const fn len(&self) -> usize {
        self.starts.len()
    }

    /// Returns the key and the value at a position.
    pub fn entry(&self, position: usize) -> Option<(&[u8], &[u8])> {
        self.entry_at(*self.starts.get(position)?)
    }

    #[inline]
    fn entry_at(&self, start: u32) -> Option<(&[u8], &[u8])> {
        take_entry(&mut self.bytes.get(start as usize..)?)
    }

    /// Returns the position of a key among the entries from `first` on, or else the position that it would get.
    pub fn search(&self, key: &[u8], first: usize) -> Result<usize, usize> {
        let starts = self.starts.get(first..).unwrap_or_default();
        let found = starts.binary_search_by(|start| self.entry_at(*start).unwrap_or_default().0.cmp(key));
        found.map(|position| first + position).map_err(|position| first + position)
    }

    fn start(&self, position: usize) -> usize {
        self.starts.get(position).map_or(self.bytes.len(), |start| *start as usize)
    }

    /// Replaces the entries at some positions by one or none.
    pub fn splice(&mut self, positions: Range<usize>, entry: Option<(&[u8], &[u8])>) {
        let old = self.start(positions.start)..self.start(positions.end);
        let (key, value) = entry.unwrap_or_default();
        let mut lengths = [0; 10];
        let mut unused = lengths.iter_mut();
        for part in entry.into_iter().flat_map(<[_; 2]>::from) {
            push_length(part.len(), &mut |byte| unused.next().into_iter().for_each(|place| *place = byte));
        }
        let unused = unused.len();
        let parts = [lengths.split_at(lengths.len() - unused).0, key, value];
        let size: usize = parts.iter().map(|part| part.len()).sum();

        // Most updates keep the size of their entry, and move nothing.
        if size != old.len() {
            self.resize_range(old.clone(), size);
            for start in self.starts.iter_mut().skip(positions.end) {
                *start = (*start as usize + size - old.len()) as u32;
            }
        }
        let mut room = self.bytes.get_mut(old.start..).unwrap_or_default();
        for part in parts {
            room.split_off_mut(..part.len()).into_iter().for_each(|place| place.copy_from_slice(part));
        }
        if positions.len() != usize::from(entry.is_some()) {
            self.starts.splice(positions, entry.map(|_| old.start as u32));
        }
    }

    /// Moves the bytes after a range, so that it has this size.
    fn resize_range(&mut self, range: Range<usize>, size: usize) {
        let before = self.bytes.len();
        let after = before + size - range.len();
        if after > self.bytes.capacity() {
            self.bytes.reserve_exact(after - before + SLACK);
        }
        self.bytes.resize(before.max(after), 0);
        self.bytes.copy_within(range.end..before, range.start + size);
        self.bytes.truncate(after);
        if self.bytes.capacity() > 2 * after + SLACK {
            self.bytes.shrink_to_fit();
        }
    }

    /// Returns the position of the first entry that begins in the second half of its bytes.
    pub fn middle(&self) -> usize {
        self.starts.partition_point(|start| (*start as usize) < self.bytes.len() / 2)
    }

    /// Removes the entries from a position on, and returns them.
    pub fn split_off(&mut self, position: usize) -> Self {
        let right = Self::of_bytes(self.bytes.split_off(self.start(position)), self.len() - position);
        self.starts.truncate(position);
        self.bytes.shrink_to_fit();
        self.starts.shrink_to_fit();
        right
    }
}

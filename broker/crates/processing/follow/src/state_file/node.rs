//! A node of a tree: keys in their order, each with a value. It has the same bytes in memory and in the file.
//!
//! An entry is the length of its key, that of its value, its key and its value. A length has seven bits in each byte, the
//! lowest first, and the highest bit of a byte says that another one follows.
//!
//! In a large state, each look at an entry misses the processor's cache. So a search compares the *heads* of the keys, which lie
//! together: their first four bytes after those that all keys of the node share.

use super::sealed::HALF_PAGE;
use millrace_model::preload;
use std::ops::Range;

/// The bytes by which a node grows beyond its need. Doubling would waste half of the cache.
const SLACK: usize = 192;

#[derive(Debug, Default)]
pub(super) struct Node {
    bytes: Vec<u8>,
    marks: Vec<Mark>,
    /// A number of leading bytes in which all keys agree.
    shared: usize,
}

/// Where an entry begins, and the head of its key.
#[derive(Clone, Copy, Debug)]
struct Mark {
    start: u32,
    head: u32,
}

/// Returns the number of leading bytes in which two keys agree.
pub(super) fn common_length(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// Returns the head of a key. One that is too short is filled with zeros.
#[inline]
fn head_of(key: &[u8], shared: usize) -> u32 {
    let rest = key.get(shared..).unwrap_or_default();
    let short = || rest.iter().zip([24, 16, 8]).map(|(byte, shift)| u32::from(*byte) << shift).sum();
    rest.first_chunk().copied().map_or_else(short, u32::from_be_bytes)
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

#[inline]
fn entry_at(bytes: &[u8], mark: Mark) -> Option<(&[u8], &[u8])> {
    take_entry(&mut bytes.get(mark.start as usize..)?)
}

impl Node {
    /// Reverses [`Self::bytes`].
    pub fn of_bytes(bytes: Vec<u8>, entries: usize) -> Self {
        let mut marks = Vec::with_capacity(entries);
        let mut rest = bytes.as_slice();
        while let start = bytes.len() - rest.len()
            && take_entry(&mut rest).is_some()
        {
            marks.push(Mark { start: start as u32, head: 0 });
        }
        let mut node = Self { bytes, marks, shared: 0 };
        node.renew_heads();
        node
    }

    fn renew_heads(&mut self) {
        // The first key of a branch need not be in order.
        let last = self.key(self.len().saturating_sub(1));
        let others = (0..self.len().min(2)).map(|position| common_length(self.key(position), last));
        self.shared = others.min().unwrap_or(0);
        for mark in &mut self.marks {
            mark.head = head_of(entry_at(&self.bytes, *mark).unwrap_or_default().0, self.shared);
        }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the memory that it takes.
    pub const fn memory(&self) -> usize {
        size_of::<Self>() + self.bytes.capacity() + size_of::<Mark>() * self.marks.capacity()
    }

    /// Returns the number of its entries.
    pub const fn len(&self) -> usize {
        self.marks.len()
    }

    /// Returns the key and the value at a position.
    pub fn entry(&self, position: usize) -> Option<(&[u8], &[u8])> {
        entry_at(&self.bytes, *self.marks.get(position)?)
    }

    /// Returns the key at a position, or an empty one.
    pub fn key(&self, position: usize) -> &[u8] {
        self.entry(position).unwrap_or_default().0
    }

    /// Returns the bytes with which all keys begin.
    #[inline]
    fn prefix(&self) -> &[u8] {
        take_entry(&mut self.bytes.as_slice()).and_then(|(key, _)| key.get(..self.shared)).unwrap_or_default()
    }

    /// Returns the position of a key among the entries from `first` on, or else the position that it would get.
    pub fn search(&self, key: &[u8], first: usize) -> Result<usize, usize> {
        let marks = self.marks.get(first..).unwrap_or_default();
        let head = head_of(key, self.shared);
        // Unlike the steps of a binary search, these reads do not wait for each other.
        let smaller = marks.iter().filter(|mark| mark.head < head).count();
        let prefix = self.prefix();
        if !key.starts_with(prefix) {
            return Err(if key < prefix { first } else { first + marks.len() });
        }
        let later = marks.get(smaller..).unwrap_or_default();
        let equal = later.get(..later.partition_point(|mark| mark.head == head)).unwrap_or_default();
        let found = equal.binary_search_by(|mark| entry_at(&self.bytes, *mark).unwrap_or_default().0.cmp(key));
        found.map(|position| first + smaller + position).map_err(|position| first + smaller + position)
    }

    /// Like [`Self::search`], for a node that is probably not in the processor's cache. Its bytes are loaded at once, and not
    /// one after the other by each comparison and by the change that may follow.
    pub fn search_leaf(&self, key: &[u8]) -> Result<usize, usize> {
        preload(self.bytes.get(..HALF_PAGE).unwrap_or(&self.bytes));
        self.search(key, 0)
    }

    fn start(&self, position: usize) -> usize {
        self.marks.get(position).map_or(self.bytes.len(), |mark| mark.start as usize)
    }

    /// Inserts an entry, removes one, or replaces one by another with its key.
    pub fn splice(&mut self, positions: Range<usize>, entry: Option<(&[u8], &[u8])>) {
        let old = self.start(positions.start)..self.start(positions.end);
        let (key, value) = entry.unwrap_or_default();
        let keeps_prefix = entry.is_none() || self.len() > 0 && key.starts_with(self.prefix());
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
            for mark in self.marks.iter_mut().skip(positions.end) {
                mark.start = (mark.start as usize + size - old.len()) as u32;
            }
        }
        let mut room = self.bytes.get_mut(old.start..).unwrap_or_default();
        for part in parts {
            room.split_off_mut(..part.len()).into_iter().for_each(|place| place.copy_from_slice(part));
        }
        if positions.len() != usize::from(entry.is_some()) {
            let mark = Mark { start: old.start as u32, head: head_of(key, self.shared) };
            self.marks.splice(positions, entry.map(|_| mark));
        }
        if !keeps_prefix {
            self.renew_heads();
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
        self.marks.partition_point(|mark| (mark.start as usize) < self.bytes.len() / 2)
    }

    /// Removes the entries from a position on, and returns them.
    pub fn split_off(&mut self, position: usize) -> Self {
        let right = Self::of_bytes(self.bytes.split_off(self.start(position)), self.len() - position);
        self.marks.truncate(position);
        self.bytes.shrink_to_fit();
        self.marks.shrink_to_fit();
        self.renew_heads();
        right
    }
}

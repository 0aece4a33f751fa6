//! Parquet's dictionaries, and its hybrid of run lengths and bit packing.

use super::layout::Storage;

/// Bit packing takes numbers in groups of this size. A run of equal numbers must be at least as long.
const GROUP: usize = 8;
/// Java's writer packs at most 63 groups under one header, so all readers take that many.
const MAX_PACKED: usize = 63 * GROUP;
const MAX_ENTRIES: usize = 2048;
const MAX_DICTIONARY_BYTES: usize = 128 << 10;
/// Limits the work for values that were chosen to collide.
const MAX_PROBES: usize = 64;

fn write_varint(mut number: usize, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

const fn bit_width(largest: u16) -> u32 {
    u16::BITS - (largest | 1).leading_zeros()
}

fn write_hybrid(mut numbers: &[u16], width: u32, out: &mut Vec<u8>) {
    while let Some(&first) = numbers.first() {
        let mut count = GROUP * numbers.as_chunks().0.iter().take_while(|group| **group == [first; GROUP]).count();
        count += numbers.iter().skip(count).take_while(|it| **it == first).count();
        if count >= GROUP {
            write_varint(count << 1, out);
            out.extend(first.to_le_bytes().iter().take(width.div_ceil(8) as usize));
        } else {
            let window = numbers.get(..MAX_PACKED).unwrap_or(numbers);
            let run = window.as_chunks::<GROUP>().0.iter().position(|group| *group == [group[0]; GROUP]);
            count = run.map_or(window.len(), |groups| groups * GROUP);
            write_varint(count.div_ceil(GROUP) << 1 | 1, out);
            for group in window.split_at(count).0.chunks(GROUP) {
                let bits = group.iter().rfold(0, |bits, number| bits << width | u128::from(*number));
                out.extend_from_slice(bits.to_le_bytes().split_at(width as usize).0);
            }
        }
        numbers = numbers.split_at(count).1;
    }
}

/// Appends the repetition or definition levels of a data page of version 1.
pub fn write_levels(levels: &[u16], largest: u16, out: &mut Vec<u8>) {
    if largest > 0 {
        let mut encoded = Vec::new();
        write_hybrid(levels, bit_width(largest), &mut encoded);
        out.extend_from_slice(&(encoded.len() as u32).to_le_bytes());
        out.extend_from_slice(&encoded);
    }
}

/// Appends a bit for each byte.
pub fn write_booleans(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend(bytes.chunks(8).map(|group| group.iter().rfold(0, |bits, bit| bits << 1 | bit)));
}

/// Hashes a value in the plain encoding, which has at least four bytes.
#[inline(always)]
fn hash(value: &[u8]) -> usize {
    let mix = |hash: u64, word: u64| {
        let product = u128::from(hash ^ word) * 0x9e37_79b9_7f4a_7c15;
        (product >> 64) as u64 ^ product as u64
    };
    let short = || value.last_chunk().map_or(0, |it| u32::from_le_bytes(*it).into());
    let last = value.last_chunk().map_or_else(short, |it| u64::from_le_bytes(*it));
    mix(value.as_chunks().0.iter().fold(0, |hash, word| mix(hash, u64::from_le_bytes(*word))), last) as usize
}

/// The distinct values of a column chunk, as long as they are few.
#[derive(Default)]
pub struct Dictionary {
    /// The entries in the plain encoding.
    pub plain: Vec<u8>,
    /// Where each entry begins.
    pub starts: Vec<usize>,
    /// A hash table with the indexes of the entries.
    slots: Vec<u16>,
    is_closed: bool,
}

impl Dictionary {
    pub const fn size(&self) -> usize {
        self.plain.capacity() + self.starts.capacity() * size_of::<usize>() + self.slots.capacity() * size_of::<u16>()
    }

    /// Appends the indexes for the values of a page. Returns false if this and all later pages must stay plain.
    pub fn encode(&mut self, storage: Storage, plain: &[u8], out: &mut Vec<u8>) -> bool {
        if self.is_closed || matches!(storage, Storage::Boolean | Storage::Fixed(_)) {
            return false;
        }
        let (entries, bytes) = (self.starts.len(), self.plain.len());
        match self.indexes(storage, plain) {
            Some(indexes) if entries > 0 || self.starts.len() * 2 < indexes.len() => {
                let width = bit_width(self.starts.len() as u16 - 1);
                out.push(width as u8);
                write_hybrid(&indexes, width, out);
            }
            _ => {
                let (plain, starts) = (self.plain.split_at(bytes).0.into(), self.starts.split_at(entries).0.into());
                *self = Self { plain, starts, slots: Vec::new(), is_closed: true };
            }
        }
        !self.is_closed
    }

    fn indexes(&mut self, storage: Storage, mut plain: &[u8]) -> Option<Vec<u16>> {
        self.slots.resize(2 * MAX_ENTRIES, u16::MAX);
        let (mut indexes, mut last) = (Vec::new(), (&[][..], 0));
        while let Some(value) = storage.next_value(&mut plain) {
            // A long value, such as the path of position deletes, is compared faster than it is hashed.
            if value.len() < 32 || value != last.0 {
                last = (value, self.index_of(value)?);
            }
            indexes.push(last.1);
        }
        Some(indexes)
    }

    #[inline(always)]
    fn index_of(&mut self, value: &[u8]) -> Option<u16> {
        let hash = hash(value);
        for probe in 0..MAX_PROBES {
            let slot = self.slots.get_mut(hash.wrapping_add(probe) % (2 * MAX_ENTRIES))?;
            match self.starts.get(usize::from(*slot)) {
                Some(&start) if self.plain.get(start..)?.starts_with(value) => return Some(*slot),
                Some(_) => {}
                None if self.starts.len() == MAX_ENTRIES || self.plain.len() + value.len() > MAX_DICTIONARY_BYTES => {
                    break;
                }
                None => {
                    *slot = self.starts.len() as u16;
                    self.starts.push(self.plain.len());
                    self.plain.extend_from_slice(value);
                    return Some(*slot);
                }
            }
        }
        None
    }
}

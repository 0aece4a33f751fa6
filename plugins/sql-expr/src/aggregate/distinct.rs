//! Counts distinct values in 4 KiB: by their hashes up to 512 values, and then by HyperLogLog, whose standard error is 1.6%.

use crate::{Value, codec};

/// The number of bits of a hash that choose its register.
const INDEX_BITS: u32 = 12;
const REGISTERS: usize = 1 << INDEX_BITS;
const MAX_HASHES: usize = REGISTERS / 8;

/// Its bytes are 0 and the hashes, or 1 and the registers.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum DistinctSketch {
    /// Sorted hashes, in big-endian bytes.
    Hashes(Vec<[u8; 8]>),
    /// For each register, the largest position of the first set bit among its hashes.
    Registers(Vec<u8>),
}

impl DistinctSketch {
    pub(super) fn new() -> Self {
        Self::Hashes(Vec::new())
    }

    pub(super) fn add(&mut self, value: &Value) {
        let mut key = Vec::with_capacity(64);
        codec::write_key(value, &mut key);
        key.resize(key.len().next_multiple_of(8), 0);
        let hash = key.as_chunks().0.iter().fold(0, |hash, word| mix(hash ^ u64::from_le_bytes(*word)));
        self.insert(mix(hash).to_be_bytes());
    }

    fn insert(&mut self, hash: [u8; 8]) {
        match self {
            Self::Hashes(hashes) => {
                if let Err(at) = hashes.binary_search(&hash) {
                    hashes.insert(at, hash);
                }
                if hashes.len() > MAX_HASHES {
                    self.merge(&Self::Registers(vec![0; REGISTERS]));
                }
            }
            Self::Registers(registers) => {
                let hash = u64::from_be_bytes(hash);
                let register = &mut registers[hash as usize % REGISTERS];
                *register = (*register).max(hash.leading_zeros().min(64 - INDEX_BITS) as u8 + 1);
            }
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        match (&mut *self, other) {
            (_, Self::Hashes(hashes)) => hashes.iter().for_each(|hash| self.insert(*hash)),
            (Self::Registers(a), Self::Registers(b)) => a.iter_mut().zip(b).for_each(|(a, b)| *a = *b.max(a)),
            (Self::Hashes(_), Self::Registers(_)) => {
                let hashes = std::mem::replace(self, other.clone());
                self.merge(&hashes);
            }
        }
    }

    pub(super) fn estimate(&self) -> i64 {
        let registers = match self {
            Self::Hashes(hashes) => return hashes.len() as i64,
            Self::Registers(registers) => registers,
        };
        let mut counts = [0u32; 64];
        registers.iter().for_each(|register| counts[usize::from(*register) % 64] += 1);
        let size = REGISTERS as f64;
        let filled = counts[1..].iter().rev().fold(0.0, |sum, count| (sum + f64::from(*count)) / 2.0);
        // Ertl's series for the empty registers removes the bias of small counts.
        let mut share = f64::from(counts[0]) / size;
        let mut empty = share;
        for round in 0..20 {
            share *= share;
            empty += share * f64::from(1 << round);
        }
        (size * size / (2.0 * std::f64::consts::LN_2 * (filled + size * empty))).round() as i64
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let (tag, bytes) = match self {
            Self::Hashes(hashes) => (0, hashes.as_flattened()),
            Self::Registers(registers) => (1, registers.as_slice()),
        };
        out.push(tag);
        codec::write_bytes(bytes, out);
    }

    pub(super) fn read(input: &mut &[u8]) -> Option<Self> {
        match (input.split_off_first()?, codec::read_bytes(input)?) {
            (0, bytes) => Some(Self::Hashes(bytes.as_chunks().0.to_vec())),
            (1, bytes) if bytes.len() == REGISTERS => Some(Self::Registers(bytes.to_vec())),
            _ => None,
        }
    }
}

/// One step of SplitMix64. States store its results, so it must not change.
fn mix(bits: u64) -> u64 {
    let bits = bits.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

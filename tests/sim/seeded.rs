//! Random numbers from a seed.

use millrace_model::Random;
use std::ffi::{c_uint, c_void};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

/// A SplitMix64 generator.
#[derive(Debug)]
pub struct Seeded(AtomicU64);

impl Seeded {
    pub const fn new(seed: u64) -> Self {
        Self(AtomicU64::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
    }

    /// Returns an independent generator. Numbers that one part of the simulation draws then do not affect the others.
    pub fn branch(&self) -> Self {
        Self(AtomicU64::new(self.next()))
    }

    pub fn next(&self) -> u64 {
        let mut z = self.0.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed).wrapping_add(0x9e37_79b9_7f4a_7c15);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub fn below(&self, limit: u64) -> u64 {
        self.next() % limit
    }

    pub fn one_of<T: Copy>(&self, all: &[T]) -> T {
        all[usize::try_from(self.below(all.len() as u64)).unwrap()]
    }
}

impl Random for Seeded {
    fn fill(&self, into: &mut [u8]) {
        for chunk in into.chunks_mut(8) {
            let bytes = self.next().to_le_bytes();
            chunk.copy_from_slice(&bytes[..chunk.len()]);
        }
    }
}

/// The random numbers that the process gets from the operating system.
static OF_THE_PROCESS: Seeded = Seeded::new(0);

/// Seeds the random numbers that are not accessed through [`Random`]: tokio uses them for `select!` without `biased`
/// and for the order in which it wakes the receivers of a watch channel, and std for the order of a `HashMap`. Must be
/// called before the thread uses any of these.
pub fn seed_process(seed: u64) {
    OF_THE_PROCESS.0.store(seed, Ordering::Relaxed);
}

/// Returns a number that depends on the order of hash maps, so that the history shows if two runs differ in it.
pub fn hash_order() -> u64 {
    RandomState::new().hash_one(0)
}

/// Replaces the function of the C library. std looks it up at run time, so it finds this one.
#[expect(unsafe_code, reason = "a function of the C library is replaced")]
#[unsafe(no_mangle)]
extern "C" fn getrandom(into: *mut c_void, len: usize, _flags: c_uint) -> isize {
    // SAFETY: the caller passes a buffer of `len` bytes that nobody else uses.
    let into = unsafe { std::slice::from_raw_parts_mut(into.cast::<u8>(), len) };
    OF_THE_PROCESS.fill(into);
    len.cast_signed()
}

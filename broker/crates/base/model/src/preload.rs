//! Loads bytes into the processor's cache.
//!
//! The position of a record is known only when the one before it has been read. So in bytes that the kernel or another
//! core has written, each record waits for the memory. Reads of one byte of each cache line wait together instead.

/// The size of a cache line. Some processors have larger ones.
const LINE: usize = 64;
/// Maximum number of bytes that are loaded. Further ones would push the first ones out of the cache.
const MAX_BYTES: usize = 2 << 20;

/// Loads the beginning of some bytes into the processor's cache.
pub fn preload(bytes: &[u8]) {
    let (lines, _) = bytes.get(..MAX_BYTES).unwrap_or(bytes).as_chunks::<LINE>();
    std::hint::black_box(lines.iter().fold(0, |sum, [first, ..]| sum ^ first));
}

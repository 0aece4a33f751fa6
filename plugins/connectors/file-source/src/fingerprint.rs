//! Recognizes a file by the bytes that have been read from it.

use crate::directory::File;
use std::io::Result;

/// The most bytes that each hash covers.
pub const WINDOW: usize = 1024;

/// Two hashes of the bytes before a position. The first line alone would not distinguish files with the same header.
///
/// An offset stores it as 32 hexadecimal digits. The hash function is FNV-1a with 64 bits, and must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    first_line: u64,
    last_bytes: u64,
}

fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

fn hash_first_line(bytes: &[u8]) -> u64 {
    hash(bytes.split(|&byte| byte == b'\n').next().unwrap_or_default())
}

/// Returns the last bytes before a position. There are fewer if the file is shorter.
pub fn window(file: &File, position: u64) -> Result<Vec<u8>> {
    let length = position.min(WINDOW as u64);
    file.read(position - length, length as usize)
}

impl Fingerprint {
    /// Returns the fingerprint at position 0, which every file has.
    pub fn empty() -> Self {
        Self { first_line: hash(&[]), last_bytes: hash(&[]) }
    }

    pub fn of(file: &File, position: u64) -> Result<Self> {
        let first_bytes = window(file, position.min(WINDOW as u64))?;
        Ok(Self { first_line: hash_first_line(&first_bytes), last_bytes: hash(&window(file, position)?) })
    }

    /// Returns the fingerprint after more bytes. `window` has the bytes before them.
    pub fn advanced(self, mut window: Vec<u8>, more: &[u8]) -> Self {
        let is_beginning = window.len() < WINDOW;
        let first_bytes = || window.iter().chain(more).copied().take(WINDOW).collect::<Vec<_>>();
        let first_line = if is_beginning { hash_first_line(&first_bytes()) } else { self.first_line };
        window.extend_from_slice(more.split_at(more.len().saturating_sub(WINDOW)).1);
        Self { first_line, last_bytes: hash(window.split_at(window.len().saturating_sub(WINDOW)).1) }
    }

    pub fn ends_with(self, window: &[u8]) -> bool {
        self.last_bytes == hash(window)
    }

    pub fn begins_like(self, other: Self) -> bool {
        self.first_line == other.first_line
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (first, last) = text.split_at_checked(16)?;
        Some(Self { first_line: u64::from_str_radix(first, 16).ok()?, last_bytes: u64::from_str_radix(last, 16).ok()? })
    }
}

impl std::fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}{:016x}", self.first_line, self.last_bytes)
    }
}

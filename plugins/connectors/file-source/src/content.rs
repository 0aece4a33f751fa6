//! Notices a change of any byte that has been read, which the fingerprint cannot.
//!
//! The offset has a hash of all bytes before the position. When the file changes, they are read and hashed again. Most changes only
//! append, so a file that has grown is verified later and rarely, and a large one not at all.

use crate::directory::{File, Stat};
use crate::fingerprint::WINDOW;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::{Duration, Instant};

/// The most bytes that are verified at once after each growth, and the most that are verified after growth at all.
const SMALL: u64 = 64 << 10;
const LARGE: u64 = 64 << 20;
/// The time for which a file must not have changed before a verification that can wait.
const QUIET: Duration = Duration::from_secs(2);

/// A hash of the whole 8-byte words before a position, with the round of XXH64. The fingerprint covers the bytes after the last.
/// Offsets store it, so it must not change.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Digest(u64);

impl Digest {
    /// Adds the whole words of some bytes.
    fn add(self, bytes: &[u8]) -> Self {
        Self(bytes.as_chunks().0.iter().fold(self.0, |hash, word| {
            let sum = hash.wrapping_add(u64::from_le_bytes(*word).wrapping_mul(0xc2b2_ae3d_27d4_eb4f));
            sum.rotate_left(31).wrapping_mul(0x9e37_79b1_85eb_ca87)
        }))
    }
}

/// The part of an offset that belongs to the content. Offsets of the first releases, and those of operators, lack it.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Saved {
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<String>,
    /// The size, and the seconds and nanoseconds of the time, at which the file had these bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    verified: Option<(u64, u64, u32)>,
}

/// By default nothing is known. The first verification then computes the digest.
#[derive(Default)]
pub struct Content {
    digest: Option<Digest>,
    /// The size and time at which the file had the bytes of the digest.
    trusted: Option<Stat>,
    /// The time of the last verification by this task.
    verified: Option<Instant>,
    /// The position and the digest of a verification that has begun.
    progress: Option<(u64, Digest)>,
}

pub enum Verdict {
    Unfinished,
    Same,
    Changed,
}

impl Content {
    /// Returns the content at position 0.
    pub fn empty() -> Self {
        Self { digest: Some(Digest::default()), ..Self::default() }
    }

    pub fn restore(saved: &Saved) -> Self {
        let stat = |(size, seconds, nanoseconds): (u64, u64, u32)| Stat {
            size,
            modified: Duration::new(seconds, nanoseconds % 1_000_000_000),
        };
        let digest = saved.digest.as_ref().and_then(|text| u64::from_str_radix(text, 16).ok()).map(Digest);
        Self { digest, trusted: digest.and(saved.verified).map(stat), ..Self::default() }
    }

    pub fn saved(&self) -> Saved {
        Saved {
            digest: self.digest.map(|digest| format!("{:016x}", digest.0)),
            verified: self.trusted.map(|stat| (stat.size, stat.modified.as_secs(), stat.modified.subsec_nanos())),
        }
    }

    /// Adds the bytes that were read at a position. `window` has those before it.
    pub fn advance(&mut self, window: &[u8], position: u64, more: &[u8]) {
        let begun = window.split_at(window.len().saturating_sub((position % 8) as usize)).1;
        if let Some((end, words)) = more.split_at_checked((8 - begun.len()) % 8) {
            self.digest = self.digest.map(|digest| digest.add(&[begun, end].concat()).add(words));
        }
    }

    /// Asks for a verification, because another file has taken the place of the known one.
    pub fn distrust(&mut self) {
        (self.trusted, self.progress) = (None, None);
    }

    /// Begins a verification if one is due for a file that has not changed for the time `quiet`.
    pub fn schedule(&mut self, position: u64, stat: Stat, quiet: Duration) {
        let has_grown = self.trusted.is_some_and(|trusted| stat.size > trusted.size);
        if self.trusted == Some(stat) || self.progress.is_some() {
            return;
        } else if self.digest.is_some() && (position <= WINDOW as u64 || (has_grown && position > LARGE)) {
            (self.trusted, self.verified) = (Some(stat), Some(Instant::now()));
            return;
        }
        // A write changes the time before the size, so a large file that seems not to have grown must be quiet, too.
        let can_wait = self.trusted.is_some() && position > if has_grown { SMALL } else { LARGE };
        // A byte for each microsecond bounds the cost for a log.
        let is_early =
            |since: Instant| quiet < QUIET || (has_grown && since.elapsed() < Duration::from_micros(position));
        if !(can_wait && self.verified.is_some_and(is_early)) {
            self.progress = Some((0, Digest::default()));
        }
    }

    pub fn is_verifying(&self) -> bool {
        self.progress.is_some()
    }

    /// Continues the verification of the bytes before a position with at most `length` of them, which is a multiple of 8.
    pub fn verify(&mut self, file: &File, position: u64, stat: Stat, length: usize) -> io::Result<Verdict> {
        let (from, digest) = self.progress.unwrap_or_default();
        let end = position.min(from + length as u64);
        let digest = digest.add(&file.read(from, end.saturating_sub(from) as usize)?);
        self.progress = (end < position).then_some((end, digest));
        if end < position {
            return Ok(Verdict::Unfinished);
        } else if *self.digest.get_or_insert(digest) != digest {
            return Ok(Verdict::Changed);
        }
        (self.trusted, self.verified) = (Some(stat), Some(Instant::now()));
        Ok(Verdict::Same)
    }
}

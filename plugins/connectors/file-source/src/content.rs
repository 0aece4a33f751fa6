//! Notices a change of any byte that has been read, which the fingerprint cannot.
//!
//! The offset has a hash of all bytes before the position. When the file changes, they are read and hashed again. Most changes only
//! append, so a file that has grown is verified later, rarely, and in the background: its new lines do not wait for that.

use crate::directory::{File, Stat};
use crate::fingerprint::WINDOW;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::{Duration, Instant};

/// The most bytes that are verified at once after each growth, and the most for which the lines of a new task wait.
const SMALL: u64 = 64 << 10;
const LARGE: u64 = 64 << 20;
/// The time for which a file must not have changed before a verification that can wait.
const QUIET: Duration = Duration::from_secs(2);
/// The least time between the verifications of a file that is never quiet.
const BUSY: Duration = Duration::from_secs(60);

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

/// The part of an offset that belongs to the content. A stored offset can lack it, and those of operators do.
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
    /// The last time at which this task knew the digest to be right.
    confirmed: Option<Instant>,
    /// True if this task has read the file for that.
    was_verified: bool,
    /// The latest size and time, and whether the change that led to them has made the file longer.
    latest: Option<(Stat, bool)>,
    verification: Option<Verification>,
}

/// A verification that has begun. It concerns the file as it was then.
#[derive(Clone, Copy)]
struct Verification {
    stat: Stat,
    /// The position, and the digest that the bytes before it must have.
    goal: (u64, Option<Digest>),
    reached: (u64, Digest),
    is_in_background: bool,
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
        (self.trusted, self.verification) = (None, None);
    }

    /// Ends a verification in the background. A file that was rotated is not read again.
    pub fn cancel(&mut self) {
        self.verification.take_if(|it| it.is_in_background);
    }

    /// Begins a verification if one is due for a file that has not changed for the time `quiet`.
    pub fn schedule(&mut self, position: u64, stat: Stat, quiet: Duration) {
        let has_grown = self.trusted.is_some_and(|trusted| stat.size > trusted.size);
        let was_appended =
            self.latest.map_or(has_grown, |(old, grew)| if old == stat { grew } else { stat.size > old.size });
        self.latest = Some((stat, was_appended));
        if self.trusted == Some(stat) || self.verification.is_some() {
            return;
        } else if self.digest.is_some() && position <= WINDOW as u64 {
            (self.trusted, self.confirmed) = (Some(stat), Some(Instant::now()));
            return;
        }
        // A write changes the time before the size, so a large file that seems not to have grown must be quiet, too.
        let can_wait = self.trusted.is_some() && position > if has_grown { SMALL } else { LARGE };
        // A byte for each microsecond bounds the cost for a log.
        let pause = Duration::from_micros(position);
        let is_early = |since: Instant| match quiet < QUIET {
            true => !was_appended || since.elapsed() < pause.max(BUSY),
            false => was_appended && self.was_verified && since.elapsed() < pause,
        };
        if !(can_wait && self.confirmed.is_some_and(is_early)) {
            let is_in_background = can_wait && was_appended && (self.confirmed.is_some() || position > LARGE);
            let (goal, reached) = ((position, self.digest), Default::default());
            self.verification = Some(Verification { stat, goal, reached, is_in_background });
        }
    }

    /// Returns true if a file with this size and time needs no verification.
    pub fn is_trusted(&self, stat: Stat) -> bool {
        self.trusted == Some(stat) && self.verification.is_none()
    }

    /// Returns true if nothing may be read before a verification has ended.
    pub fn is_verifying(&self) -> bool {
        self.verification.is_some_and(|it| !it.is_in_background)
    }

    pub fn is_verifying_in_background(&self) -> bool {
        self.verification.is_some_and(|it| it.is_in_background)
    }

    /// Continues the verification with at most `length` bytes, which is a multiple of 8.
    pub fn verify(&mut self, file: &File, length: usize) -> io::Result<Verdict> {
        let Some(verification) = self.verification else { return Ok(Verdict::Unfinished) };
        let Verification { stat, goal: (position, expected), reached: (from, digest), .. } = verification;
        let end = position.min(from + length as u64);
        let digest = digest.add(&file.read(from, end.saturating_sub(from) as usize)?);
        self.verification = (end < position).then_some(Verification { reached: (end, digest), ..verification });
        if end < position {
            return Ok(Verdict::Unfinished);
        } else if expected.is_some_and(|expected| expected != digest) {
            return Ok(Verdict::Changed);
        }
        self.digest.get_or_insert(digest);
        (self.trusted, self.confirmed, self.was_verified) = (Some(stat), Some(Instant::now()), true);
        Ok(Verdict::Same)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_growing_file_is_verified_at_most_with_a_byte_for_each_microsecond_even_if_it_is_never_quiet() {
        let is_due = |size: u64, seconds, quiet| {
            let stat = |size| Stat { size, modified: Duration::ZERO };
            let confirmed = Some(Instant::now() - Duration::from_secs(seconds));
            let mut content = Content { trusted: Some(stat(size)), confirmed, was_verified: true, ..Content::empty() };
            content.schedule(size, stat(size + 1), quiet);
            assert!(!content.is_verifying());
            content.is_verifying_in_background()
        };
        for (size, quiet, pause) in
            [(100_000_000, QUIET, 100), (100_000_000, Duration::ZERO, 100), (1 << 20, Duration::ZERO, 60)]
        {
            assert_eq!(
                [is_due(size, pause - 30, quiet), is_due(size, pause, quiet)],
                [false, true],
                "{size} {quiet:?}"
            );
        }
    }
}

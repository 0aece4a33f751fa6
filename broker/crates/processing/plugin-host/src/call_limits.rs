//! The limits of one call, which grow with its *input*.
//!
//! The input is the record of a call that has only one, or the largest entry that the call has read from its state or its
//! table, if that is larger. Several records get no more than the configured limits: if they need more, each gets a call of
//! its own. Entries are not added up. So neither a large batch nor a loop that reads prolongs a call.
//!
//! A record that [may contain gzip](unpacked_size) and has exceeded its limits gets another call, with those of its
//! unpacked size.
//!
//! The limits depend only on the bytes of the input, so they are the same on every machine and in a simulation.

use millrace_plugin_types::Limits;
use std::time::Duration;

/// The CPU time for each whole KiB of input. On a core of 2 GHz, a grok pattern takes up to 2 ms for a KiB, the
/// encryption of each digit of an array 4 ms, and plugins that read JSON mostly less than 0.3 ms.
const TIME_PER_KIB: Duration = Duration::from_millis(10);
/// The memory for each byte of input. A tree of JSON takes up to 80 times the size of its text.
const MEMORY_PER_BYTE: u64 = 160;

/// The beginning of a gzip stream, as bytes and in Base64.
const GZIP_STARTS: [&[u8]; 2] = [b"\x1f\x8b\x08", b"H4sI"];
/// The highest ratio that gzip can reach.
const MAX_GZIP_RATIO: usize = 1032;

/// Returns the size that a record counts with if a plugin may unpack gzip in it.
///
/// The host cannot know which field that is, so this is an upper bound. It ends where `parse` refuses a record by
/// default, at eight times its size plus 1 MiB. A producer gains nothing by a false start, since it can also compress a
/// large record with its batch.
pub(crate) fn unpacked_size(record: &[u8]) -> Option<usize> {
    let has_gzip = GZIP_STARTS.iter().any(|start| record.windows(start.len()).any(|bytes| bytes == *start));
    let accepted = record.len().saturating_mul(8).saturating_add(1 << 20);
    has_gzip.then(|| record.len().saturating_mul(MAX_GZIP_RATIO).min(accepted))
}

/// The limits of the current call of an instance.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallLimits {
    configured: Limits,
    /// The most memory that the input can give the call.
    memory_ceiling: u64,
    input_kib: u32,
}

impl CallLimits {
    /// Creates the limits of a call without input. `host_memory` is the memory of all plugins, of which a large input
    /// leaves a quarter to the other calls.
    pub(crate) const fn new(configured: Limits, host_memory: u64) -> Self {
        Self { configured, memory_ceiling: host_memory / 4 * 3, input_kib: 0 }
    }

    /// Returns the limits for an input of this size, or `None` if it is no larger than the present one.
    #[inline]
    pub(crate) fn raised_for(self, bytes: usize) -> Option<Self> {
        let input_kib = u32::try_from(bytes >> 10).unwrap_or(u32::MAX);
        (input_kib > self.input_kib).then_some(Self { input_kib, ..self })
    }

    /// Returns the part of [`Self::time`] that is for the input.
    pub(crate) const fn extra_time(&self) -> Duration {
        TIME_PER_KIB.saturating_mul(self.input_kib)
    }

    pub(crate) const fn time(&self) -> Duration {
        self.configured.time.saturating_add(self.extra_time())
    }

    pub(crate) fn memory(&self) -> u64 {
        self.memory_for_input().min(self.memory_ceiling).max(self.configured.memory)
    }

    /// Returns true if the host has too little memory to give the call all that its input may need.
    pub(crate) fn is_memory_capped(&self) -> bool {
        self.memory() < self.memory_for_input()
    }

    fn memory_for_input(&self) -> u64 {
        (u64::from(self.input_kib) << 10) * MEMORY_PER_BYTE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn without_input() -> CallLimits {
        CallLimits::new(Limits::default(), 256 << 20)
    }

    #[test]
    fn an_input_below_a_kibibyte_raises_nothing() {
        assert!(without_input().raised_for(1023).is_none());
        assert_eq!(without_input().time(), Limits::default().time);
        assert_eq!(without_input().memory(), Limits::default().memory);
    }

    #[test]
    fn only_the_largest_input_counts() {
        let limits = without_input().raised_for(1 << 10).unwrap().raised_for(1 << 20).unwrap();
        assert_eq!(limits.time(), Duration::from_millis(20 + 10_240));
        assert_eq!(limits.memory(), 160 << 20);
        assert!(!limits.is_memory_capped());
        assert!(limits.raised_for(1 << 20).is_none());
    }

    #[test]
    fn only_a_record_with_gzip_has_an_unpacked_size() {
        assert_eq!(unpacked_size(br#"{"data":"aGVsbG8="}"#), None);
        assert_eq!(unpacked_size(b"k\x1f\x8b\x08\0"), Some(5 * 1032));
        let long = format!("H4sI{}", "A".repeat(9996));
        assert_eq!(unpacked_size(long.as_bytes()), Some(80_000 + (1 << 20)));
    }

    #[test]
    fn no_input_gets_the_last_quarter_of_the_memory() {
        let limits = without_input().raised_for(8 << 20).unwrap();
        assert_eq!(limits.memory(), 192 << 20);
        assert!(limits.is_memory_capped());
    }
}

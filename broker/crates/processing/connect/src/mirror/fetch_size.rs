//! Adapts the size of fetches to the quota of the source.
//!
//! Kafka withholds a whole response that exceeds the quota, and does not count it. So a fetch that is larger than the
//! quota's window gets nothing however long its client waits, and the larger it is, the longer is each wait.

use super::error::MirrorError;
use millrace_client::{ClientError, FetchedPartition};
use std::time::Duration;
use tokio::time::Instant;

const FIRST_BYTES: usize = 64 << 10;
/// A response has at least one batch, whatever its size.
const LEAST_BYTES: usize = 1 << 10;
/// The time without a response after which a quota is a problem.
const STARVED: Duration = Duration::from_secs(60);

/// The size of the next fetch from a leader. It doubles after a full response, and is halved after a withheld one.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchSize {
    bytes: usize,
    /// Since when all responses were withheld.
    withheld: Option<Instant>,
}

impl Default for FetchSize {
    fn default() -> Self {
        Self { bytes: FIRST_BYTES, withheld: None }
    }
}

impl FetchSize {
    /// Returns the size of the next fetch.
    pub fn bytes(&mut self, most: usize) -> usize {
        self.bytes = self.bytes.min(most);
        self.bytes
    }

    /// Takes the results of a fetch. Fails if not even the smallest ones are answered.
    pub fn adapt(
        &mut self,
        results: &[Result<FetchedPartition, ClientError>],
        now: Instant,
    ) -> Result<(), MirrorError> {
        let received: usize = results.iter().flatten().map(|data| data.records.len()).sum();
        if received > 0 || !results.iter().any(|it| matches!(it, Err(ClientError::Throttled))) {
            self.withheld = None;
            self.bytes *= if received >= self.bytes / 2 { 2 } else { 1 };
            return Ok(());
        }
        let is_starved = now - *self.withheld.get_or_insert(now) > STARVED && self.bytes == LEAST_BYTES;
        self.bytes = LEAST_BYTES.max(self.bytes / 2);
        if is_starved { Err(MirrorError::Starved) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_that_allows_no_batch_becomes_a_problem() {
        let mut size = FetchSize::default();
        let began = Instant::now();
        let mut withhold = |seconds| size.adapt(&[Err(ClientError::Throttled)], began + Duration::from_secs(seconds));
        assert!((0..=60).step_by(5).all(|seconds| withhold(seconds).is_ok()));
        assert!(matches!(withhold(65), Err(MirrorError::Starved)));
        assert_eq!(size.bytes(usize::MAX), LEAST_BYTES);
    }
}

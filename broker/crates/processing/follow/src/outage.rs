//! Keeps an outage of the broker from counting as a pause of its producers.
//!
//! A partition was out if it has another leader epoch, or if its node has stood still. Its producers have kept their records
//! meanwhile, and each finds the leader again at its own moment. If a partition were idle before that, the stream time would
//! follow the first of them, or the clock, and make the records of the others late.

use millrace_model::{Timestamp, duration_of};
use std::time::Duration;

/// The milliseconds after an outage in which no partition is idle. librdkafka waits up to 10 seconds between two attempts
/// to connect, and Java's client one second.
const RECONNECTION_MS: i64 = 15_000;

/// The time that producers get after the last outage. All times are those of the monotonic clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reconnection {
    until: Option<Timestamp>,
}

impl Reconnection {
    /// Notes an outage that has lasted until this time.
    pub fn note_outage(&mut self, end: Timestamp) {
        self.until = self.until.max(Some(end.plus_ms(RECONNECTION_MS)));
    }

    /// Returns the time that the producers have left.
    pub fn remaining(self, now: Timestamp) -> Duration {
        self.until.map_or(Duration::ZERO, |until| duration_of(until.since(now)))
    }
}

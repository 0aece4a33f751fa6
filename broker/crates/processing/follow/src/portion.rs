//! How many offsets a transaction at the follow stage may cover.
//!
//! The plugins of an output run while the task waits for the response to its batch. If they are slow, the request times out, and the same
//! backlog would time out again for ever, although each of its records passes alone.

use std::time::Duration;

/// A transaction that fails after this time may have been too large. Requests time out after ten seconds.
const TOO_LONG: Duration = Duration::from_secs(8);
/// The round trips between the nodes by which a request may take longer before it times out.
const IN_REQUEST: u32 = 4;
/// The round trips that a transaction can take, however small it is.
const IN_TRANSACTION: u32 = 24;

/// Returns the time that a network with this round trip can add to a transaction.
pub(crate) fn time_on_network(round_trip: Duration) -> Duration {
    IN_TRANSACTION * round_trip
}

/// Maximum number of offsets of the next transaction.
#[derive(Debug)]
pub(crate) struct Portion(u32);

impl Portion {
    pub const fn new() -> Self {
        Self(u32::MAX)
    }

    pub const fn offsets(&self) -> u32 {
        self.0
    }

    /// Notes the end of a transaction. After a timeout the task begins with one offset, and doubles that as long as there is time for it.
    pub fn after(&mut self, took: Duration, round_trip: Duration, is_committed: bool) {
        if !is_committed && took >= TOO_LONG + IN_REQUEST * round_trip {
            self.0 = 1;
        } else if is_committed && 2 * took.saturating_sub(time_on_network(round_trip)) < TOO_LONG {
            self.0 = self.0.saturating_mul(2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_for_a_slow_output_times_out_only_once() {
        let (mut portion, mut backlog, mut timeouts, mut transactions) = (Portion::new(), 100_000, 0, 0);
        while backlog > 0 && timeouts < 2 {
            let records = portion.offsets().min(backlog);
            let took = records * Duration::from_millis(5);
            let is_committed = took < Duration::from_secs(10);
            portion.after(took, Duration::ZERO, is_committed);
            backlog -= if is_committed { records } else { 0 };
            (timeouts, transactions) = (timeouts + u32::from(!is_committed), transactions + 1);
        }
        assert!(timeouts == 1 && transactions < 120, "{timeouts} timeouts in {transactions} transactions");
    }

    #[test]
    fn transactions_grow_again_on_a_slow_network() {
        let (mut portion, round_trip) = (Portion::new(), Duration::from_secs(1));
        portion.after(14 * round_trip, round_trip, false);
        assert_eq!(portion.offsets(), 1);
        for _ in 0..10 {
            portion.after(12 * round_trip, round_trip, true);
        }
        assert_eq!(portion.offsets(), 1024);
    }
}

//! The timeouts between nodes. Each is its setting, or a multiple of the measured round trip if that is longer.
//!
//! ```text
//! probes ──▶ the round trip of each link (`links`) ──▶ the longest one, held for a while ──▶ the timeouts
//! ```
//!
//! A round trip includes the time for which both nodes wait for a processor, so starved machines count as a slow
//! network. Below a third of a second, the default timeouts for failures do not grow.
//!
//! Invariant: a round trip is held for longer than the session that follows from it. So a lease may rely on the round
//! trip that a node has measured, and that node tells every later controller about it until the lease has ended.

use millrace_config::kafka_keys::QuorumOptions;
use millrace_model::lock;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time after which a silent controller is considered dead. Leases rely on it on all nodes.
pub(super) const SILENCE: Duration = Duration::from_secs(1);
/// The longest round trip to which the timeouts adapt. The session is then that of Kafka.
pub(super) const LONGEST_ROUND_TRIP: Duration = Duration::from_millis(1500);
/// The round trips in a session. A lease has lost three of them when it reaches a broker.
const IN_SESSION: u32 = 6;
/// The least time for which a round trip is held. The longest is twice that.
pub(super) const HOLD: Duration = Duration::from_secs(10);
/// The shortest time for a response. It must suffice for a sync.
const SHORTEST_REQUEST: Duration = Duration::from_millis(500);
/// The shortest time for the response to a request for a vote.
const SHORTEST_VOTE: Duration = Duration::from_secs(4);
/// The round trip from which on connections are opened before they are needed.
const SLOW: Duration = Duration::from_millis(50);
/// Raft grants no vote for this time after it has accepted a request of the controller.
pub(super) const LEASE: Duration = Duration::from_millis(500);

const _: () = assert!(LONGEST_ROUND_TRIP.saturating_mul(IN_SESSION).as_millis() < HOLD.as_millis());

/// The settings, and the round trips that this node holds.
#[derive(Debug)]
pub(super) struct Pace {
    pub(super) options: QuorumOptions,
    /// `broker.session.timeout.ms`.
    session: Duration,
    peaks: Mutex<Peaks>,
}

/// The longest round trips in two periods of [`HOLD`].
#[derive(Debug)]
struct Peaks {
    previous: Duration,
    current: Duration,
    /// The beginning of the current period.
    since: Instant,
}

impl Peaks {
    fn advance(&mut self) -> &mut Self {
        while self.since.elapsed() >= HOLD {
            self.previous = std::mem::take(&mut self.current);
            self.since += HOLD;
        }
        self
    }
}

impl Pace {
    pub(super) fn new(options: QuorumOptions, session: Duration) -> Self {
        let peaks = Peaks { previous: Duration::ZERO, current: Duration::ZERO, since: Instant::now() };
        Self { options, session, peaks: Mutex::new(peaks) }
    }

    /// Holds a round trip for at least [`HOLD`].
    pub(super) fn hold(&self, round_trip: Duration) {
        let mut peaks = lock(&self.peaks);
        peaks.current = peaks.advance().current.max(round_trip.min(LONGEST_ROUND_TRIP));
    }

    /// Returns the longest round trip that is held.
    pub(super) fn round_trip(&self) -> Duration {
        let mut peaks = lock(&self.peaks);
        let Peaks { previous, current, .. } = *peaks.advance();
        previous.max(current)
    }

    /// Returns true if an election would lose much time with new connections.
    pub(super) fn is_slow(&self) -> bool {
        self.round_trip() >= SLOW
    }

    /// Returns a limit that is made for a fast network, with the time for a few requests on this one.
    pub(super) fn stretch(&self, limit: Duration) -> Duration {
        limit.saturating_add(self.round_trip() * 4)
    }

    /// Returns the time for which a heartbeat or an answer shows that a node runs.
    pub(super) fn recent(&self) -> Duration {
        SILENCE.max(self.round_trip() * 3)
    }

    /// Returns the time after which a silent controller is considered dead, and after which it gives up without a majority.
    pub(super) fn silence(&self) -> Duration {
        self.options.fetch_timeout.max(self.recent())
    }

    /// Returns the session of a broker at this round trip.
    pub(super) fn session_at(&self, round_trip: Duration) -> Duration {
        self.session.max(round_trip.min(LONGEST_ROUND_TRIP) * IN_SESSION)
    }

    /// Returns the time in which a candidate is expected to win, and the voters to learn of it.
    pub(super) fn campaign(&self) -> Duration {
        self.options.election_timeout.max(self.round_trip() * 4)
    }

    /// Returns the time for a response on a fast network.
    pub(super) fn request(&self) -> Duration {
        self.options.request_timeout.max(SHORTEST_REQUEST)
    }
}

/// Returns the time after which a request for a vote has expired. It does not adapt, because a node that has lost its
/// vote must know how long that can still count (`returning`).
pub(super) fn vote_timeout(options: &QuorumOptions) -> Duration {
    SHORTEST_VOTE.max(options.election_timeout).max(options.request_timeout)
}

/// Returns a time that has doubled with each failure, up to sixteen times its length.
pub(super) fn backed_off(time: Duration, failures: u32) -> Duration {
    time.saturating_mul(1 << failures.min(4))
}

/// Returns the whole milliseconds of a time, for a message or a file.
pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use millrace_config::kafka_keys::{BrokerKeys, BrokerSettings};
    use tokio::time::sleep;

    const SECOND: Duration = Duration::from_secs(1);

    pub(crate) fn defaults() -> Pace {
        let settings = BrokerSettings::resolve(&BrokerKeys::default()).unwrap();
        Pace::new(settings.quorum, settings.broker_session_timeout)
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_trip_is_held_for_longer_than_its_session_and_then_forgotten() {
        let pace = defaults();
        let timeouts = || (pace.silence(), pace.session_at(pace.round_trip()));
        pace.hold(SECOND / 4);
        assert_eq!(timeouts(), (SECOND, SECOND * 2));
        sleep(HOLD - SECOND / 10).await;
        pace.hold(SECOND * 60);
        sleep(SECOND * 9).await;
        pace.hold(SECOND);
        assert_eq!(timeouts(), (SECOND * 9 / 2, SECOND * 9));
        sleep(SECOND * 6).await;
        assert_eq!(timeouts(), (SECOND * 3, SECOND * 6));
        sleep(HOLD).await;
        assert_eq!(timeouts(), (SECOND, SECOND * 2));
    }
}

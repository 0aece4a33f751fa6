//! Decides when the task of a source has caught up for the first time. Plugins whose tables it fills wait for that.
//!
//! A poll without records proves nothing, because a source also has those while it prepares a snapshot. A source proves it by asking for a pause.
//! One that never asks has caught up when it has left no record waiting for some time.

use std::time::Duration;
use tokio::time::Instant;

/// The time for which all rounds of a source that asks for no pause must end with an empty poll.
const DRAINED: Duration = Duration::from_secs(10);

/// The rounds of a task that has not caught up yet.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    /// Since when each round has ended with an empty poll.
    drained_since: Option<Instant>,
}

impl CatchUp {
    /// Notes a round that is stored, and returns true if the task has caught up. `idle` is the pause that the source has asked for, or `None` if
    /// it has more records.
    pub fn after_round(&mut self, idle: Option<Duration>) -> bool {
        let Some(idle) = idle else {
            self.drained_since = None;
            return false;
        };
        !idle.is_zero() || self.drained_since.get_or_insert_with(Instant::now).elapsed() >= DRAINED
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_source_has_caught_up_when_it_asks_for_a_pause_or_has_been_drained_for_long() {
        assert!(CatchUp::default().after_round(Some(Duration::from_millis(1))));
        let (mut task, empty) = (CatchUp::default(), Some(Duration::ZERO));
        for (idle, has_caught_up) in [(empty, false), (None, false), (empty, false), (empty, true)] {
            assert_eq!(task.after_round(idle), has_caught_up);
            tokio::time::advance(DRAINED).await;
        }
    }
}

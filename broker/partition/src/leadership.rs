//! The leadership of this node for a partition.

use millrace_metadata::{Assignment, Leadership};
use millrace_model::{LeaderEpoch, Offset};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// What this node knows of the followers while it leads the partition. Its lock may be taken while the log is locked, not the other way
/// round.
#[derive(Debug)]
pub(super) struct CurrentLeadership {
    /// The moment from which a [`Leadership`] counts its times.
    created: Instant,
    state: Mutex<Option<Leadership>>,
    /// The last leader epoch, and when it was assigned.
    began: Mutex<(LeaderEpoch, Instant)>,
}

impl CurrentLeadership {
    /// `end` is the end of the log.
    pub(super) fn new(assignment: &Assignment, end: Offset) -> Self {
        let began = Mutex::new((assignment.leader_epoch, Instant::now()));
        let current = Self { created: Instant::now(), state: Mutex::default(), began };
        current.assign(assignment, end);
        current
    }

    /// Applies an assignment. `end` is the end of the log.
    pub(super) fn assign(&self, assignment: &Assignment, end: Offset) {
        let now = self.created.elapsed();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        *state = Leadership::assigned(state.take(), assignment, end, now);
        let mut began = self.began.lock().unwrap_or_else(PoisonError::into_inner);
        if began.0 != assignment.leader_epoch {
            *began = (assignment.leader_epoch, Instant::now());
        }
    }

    /// Returns the time since the leader epoch was assigned.
    pub(super) fn age(&self) -> Duration {
        self.began.lock().unwrap_or_else(PoisonError::into_inner).1.elapsed()
    }

    /// Calls `act` with the leadership and the current time. Returns `None` if this node does not lead the partition.
    pub(super) fn with<T>(&self, act: impl FnOnce(&mut Leadership, Duration) -> T) -> Option<T> {
        let now = self.created.elapsed();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.as_mut().map(|leadership| act(leadership, now))
    }
}

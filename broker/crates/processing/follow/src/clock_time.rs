//! The time of an aggregate with `stream-time = "clock"`. Its state gets the broker's clock, and no record advances it.
//!
//! Only the state has that time. The order of the task's records and the time that it commits still follow its sources.

use crate::task::Task;
use millrace_model::duration_of;
use millrace_plugins::KeyedStore;
use std::time::Duration;
use tokio::time::sleep;

/// The least time between two transactions that only the clock causes.
const TICK: Duration = Duration::from_millis(200);
/// The longest time for which a timer stands in for the clock.
const LONGEST_WAIT: Duration = Duration::from_secs(60);

impl Task {
    /// Advances its state to the clock, if it follows that. No call of the aggregate may be running.
    pub fn pass_clock_to(&self, state: Option<&KeyedStore>) {
        if let Some(state) = state.filter(|_| self.chain.main.follow.time.follows_clock) {
            // What the aggregate deletes by a clock that is wrongly ahead would not return.
            state.follow_clock(self.io.clock.earliest().get());
        }
    }

    /// Waits until the clock has reached a time at which the aggregate wants to be woken. It never ends for other tasks.
    /// The future can be dropped at any point.
    pub async fn await_clock(&self, state: Option<&KeyedStore>) {
        let follows_clock = self.chain.main.follow.time.follows_clock;
        let Some(due) = state.filter(|_| follows_clock).and_then(KeyedStore::next_wake) else {
            return std::future::pending().await;
        };
        sleep(TICK).await;
        // The timers do not follow a step of the clock, so the watch announces one as a change of the lineage.
        let _watch = self.events.watch_clock(&self.io.clock);
        let mut changes = self.chain.time.lineage(self).changes();
        while let left @ 1.. = due.saturating_sub(self.io.clock.earliest().get()) {
            tokio::select! {
                biased;
                Ok(()) = changes.changed() => {}
                () = sleep(duration_of(left).min(LONGEST_WAIT)) => {}
            }
        }
    }
}

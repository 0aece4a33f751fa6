//! How long a task stays out of the [rounds](crate::rounds) after an output has refused a record that it had held.
//!
//! Such a refusal fails the transaction of all tasks, and makes this one restore its state. Alone, it costs nothing but
//! the fault policy. So a task returns soon after a single refusal, and ever more rarely while they continue.

use std::time::Duration;
use tokio::time::Instant;

/// The length of an absence. It doubles with each further one, until a task has had no refusal for the longest.
const FIRST: Duration = Duration::from_secs(2);
const LONGEST: Duration = Duration::from_secs(3600);
/// An absence takes at least this many times as long as the restoration of the state before it.
const PER_RESTORATION: u32 = 20;

/// The absences of one task.
#[derive(Debug)]
pub(crate) struct Absence {
    /// Whether one begins when the task has its state again.
    is_due: bool,
    until: Instant,
    next: Duration,
}

impl Absence {
    pub fn new() -> Self {
        Self { is_due: false, until: Instant::now(), next: FIRST }
    }

    pub fn note_refusal(&mut self) {
        if self.until.elapsed() > LONGEST {
            self.next = FIRST;
        }
        self.is_due = true;
    }

    /// Begins an absence if one is due. The task has just restored its state, which took this long.
    pub fn begin(&mut self, restoring: Duration) {
        if std::mem::take(&mut self.is_due) {
            self.until = Instant::now() + self.next.max(restoring * PER_RESTORATION);
            self.next = LONGEST.min(2 * self.next);
        }
    }

    pub fn is_over(&self) -> bool {
        Instant::now() >= self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    /// Returns the whole seconds of the absence after a refusal, and lets them pass.
    async fn seconds_after_refusal(absence: &mut Absence, restoring: Duration) -> u64 {
        absence.note_refusal();
        absence.begin(restoring);
        let mut seconds = 0;
        while !absence.is_over() {
            advance(Duration::from_secs(1)).await;
            seconds += 1;
        }
        seconds
    }

    #[tokio::test(start_paused = true)]
    async fn absences_grow_while_refusals_continue_and_with_the_cost_of_the_state() {
        let mut absence = Absence::new();
        absence.begin(Duration::from_secs(5));
        assert!(absence.is_over(), "another error causes no absence");
        for expected in [2, 4, 8] {
            assert_eq!(seconds_after_refusal(&mut absence, Duration::ZERO).await, expected);
        }
        assert_eq!(seconds_after_refusal(&mut absence, Duration::from_secs(5)).await, 100);

        advance(2 * LONGEST).await;
        assert_eq!(seconds_after_refusal(&mut absence, Duration::ZERO).await, 2);
    }
}

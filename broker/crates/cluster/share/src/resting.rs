//! The last counts of queues that have ended because nobody used them. The watch of readers and the metrics ask for the counts of all queues
//! again and again, and would otherwise keep them all running.

use crate::Queues;
use crate::inspect::count;
use crate::queue::Queue;
use millrace_coordinator::share_state::StateKey;
use millrace_model::{LeaderEpoch, Offset, lock, millis};
use millrace_partition::PartitionHandle;
use millrace_protocol::queues::QueueCounts;
use std::time::Duration;
use tokio::time::Instant;

/// Counts are forgotten if nobody has asked for them for this long, because their group may be deleted.
const KEPT: Duration = Duration::from_secs(600);
/// The longest time for which the counts of a queue with delayed records hold. Its memory may not have all their times.
const LONGEST_DELAY: Duration = Duration::from_secs(600);

/// The things outside a queue on which its counts depend.
#[derive(Clone, Copy, Debug)]
struct CountBasis {
    leader_epoch: LeaderEpoch,
    state_epoch: i32,
    log_start: Offset,
    stable: Offset,
    high_watermark: Offset,
}

impl CountBasis {
    fn of(source: &PartitionHandle, state_epoch: i32) -> Self {
        Self {
            leader_epoch: source.leader_epoch(),
            state_epoch,
            log_start: source.log_start(),
            stable: source.last_stable_offset(),
            high_watermark: source.high_watermark(),
        }
    }
}

/// The counts with which a queue has ended.
#[derive(Debug)]
pub(crate) struct RestingQueue {
    counts: QueueCounts,
    basis: CountBasis,
    counted: Instant,
    asked: Instant,
    /// The time from the count until the next delayed record is due.
    due_after: Option<Duration>,
}

impl RestingQueue {
    /// Counts a queue that is about to end. Returns `None` if it has no state, or its log cannot be read.
    pub async fn of(queue: &Queue) -> Option<Self> {
        let state_epoch = lock(&queue.state).state_epoch;
        let (basis, counted) = (CountBasis::of(&queue.source, state_epoch), Instant::now());
        let next_ms = queue.update(|deliveries, now| deliveries.next_event_ms(now))?;
        let counts = count(queue).await.ok()?;
        let due_after = (counts.waiting > 0).then_some(Duration::from_millis(next_ms).min(LONGEST_DELAY));
        Some(Self { counts, basis, counted, asked: counted, due_after })
    }

    /// Returns the counts after some time, or `None` if only the running queue can tell them.
    fn counts_after(&self, elapsed: Duration, now: CountBasis) -> Option<QueueCounts> {
        let (then, mut counts) = (self.basis, self.counts.clone());
        let is_replaced = (now.leader_epoch, now.state_epoch) != (then.leader_epoch, then.state_epoch);
        let has_lost = now.log_start > then.log_start && now.log_start.get() > counts.start_offset;
        // New offsets may have nothing for the queue. That matters only if no record has waited so far.
        let may_have_first = counts.available <= counts.behind_scheduled
            && (now.stable, now.high_watermark) != (then.stable, then.high_watermark);
        if is_replaced || has_lost || may_have_first || self.due_after.is_some_and(|due| elapsed >= due) {
            return None;
        }
        if counts.reads_committed {
            counts.available += now.stable.since(then.stable).max(0);
            counts.unstable = now.high_watermark.since(now.stable).max(0);
        } else {
            counts.available += now.high_watermark.since(then.high_watermark).max(0);
        }
        if counts.oldest_ms >= 0 {
            counts.oldest_ms = counts.oldest_ms.saturating_add(millis(elapsed));
        }
        Some(counts)
    }
}

impl Queues {
    /// Keeps the counts of a queue that ends now, until it starts again.
    pub(crate) fn rest(&self, key: &StateKey, queue: RestingQueue) {
        let mut resting = lock(&self.0.resting);
        if resting.len().is_power_of_two() {
            resting.retain(|_, it| it.asked.elapsed() < KEPT);
        }
        resting.insert(key.clone(), queue);
    }

    /// Returns the counts of a queue that is not running, if they are known without starting it.
    pub(crate) async fn resting_counts(&self, key: &StateKey) -> Option<QueueCounts> {
        lock(&self.0.resting).get_mut(key)?.asked = Instant::now();
        let stored = self.context().states.summary(key).await.ok().filter(|it| it.start >= 0)?;
        let basis = CountBasis::of(&self.led_partition(key).ok()?, stored.state_epoch);
        let resting = lock(&self.0.resting);
        resting.get(key).and_then(|it| it.counts_after(it.counted.elapsed(), basis))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn basis(end: i64) -> CountBasis {
        let (leader_epoch, end) = (LeaderEpoch::new(1), Offset::new(end));
        CountBasis { leader_epoch, state_epoch: 1, log_start: Offset::ZERO, stable: end, high_watermark: end }
    }

    fn resting(available: i64) -> RestingQueue {
        let oldest_ms = if available > 0 { 5 } else { -1 };
        let counts = QueueCounts { start_offset: 10 - available, available, oldest_ms, ..QueueCounts::default() };
        RestingQueue { counts, basis: basis(10), counted: Instant::now(), asked: Instant::now(), due_after: None }
    }

    #[test]
    fn an_idle_queue_is_counted_without_a_start_while_its_backlog_grows_or_it_has_none() {
        let grown = resting(3).counts_after(MINUTE, basis(14)).unwrap();
        assert_eq!((grown.available, grown.oldest_ms), (7, 60_005));
        let trimmed = CountBasis { log_start: Offset::new(10), ..basis(10) };
        assert_eq!(resting(0).counts_after(MINUTE, trimmed), Some(resting(0).counts));
    }

    #[test]
    fn an_idle_queue_starts_for_its_first_job_a_loss_a_reset_and_a_job_that_is_due() {
        assert_eq!(resting(0).counts_after(MINUTE, basis(11)), None);
        assert_eq!(resting(3).counts_after(MINUTE, CountBasis { log_start: Offset::new(8), ..basis(10) }), None);
        assert_eq!(resting(3).counts_after(MINUTE, CountBasis { state_epoch: 2, ..basis(10) }), None);
        let delayed = RestingQueue { due_after: Some(2 * MINUTE), ..resting(0) };
        assert_eq!(
            [1_u32, 2].map(|minutes| delayed.counts_after(minutes * MINUTE, basis(10)).is_some()),
            [true, false]
        );
    }
}

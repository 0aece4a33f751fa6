//! When tasks without records wake up.
//!
//! To wake a thread costs more than what an idle task then does. So a task waits for events where there are any, and its
//! other waits end at multiples of a step on the node's monotonic clock, together with those of other tasks.

use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The time between two flushes while records arrive. Each costs the target a sync.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two flushes while the sink only buffers, and the least between two searches for new partitions.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time between two saves of a sink's offsets while they advance. Each costs the brokers a transaction.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a source is polled although its files have not changed.
pub(crate) const LONGEST_SLEEP: Duration = Duration::from_mins(1);
/// The most that is added to the pause of a source.
const LONGEST_POLL_STEP: Duration = Duration::from_millis(64);
/// The wait of a fetch for a task that has read all records, and its step. Their sum must stay below the ten seconds
/// after which the client gives up a request.
const LONG_FETCH: (Duration, Duration) = (Duration::from_secs(7), Duration::from_millis(1024));

/// Lengthens a wait that begins now, so that it ends at a multiple of a step.
fn aligned(now_ns: u64, wait: Duration, step: Duration) -> Duration {
    let end = u128::from(now_ns) + wait.as_nanos();
    let added = end.next_multiple_of(step.as_nanos()) - end;
    wait + Duration::from_nanos(u64::try_from(added).unwrap_or_default())
}

/// Returns the pause of a source that has found nothing. It is at most an eighth longer than the source has asked for.
pub(crate) fn poll_pause(now_ns: u64, asked: Duration) -> Duration {
    // Steps are powers of two, so that sources with different pauses also meet.
    let exponent = (asked / 8).min(LONGEST_POLL_STEP).as_millis().checked_ilog2();
    exponent.map_or(asked, |exponent| aligned(now_ns, asked, Duration::from_millis(1 << exponent)))
}

/// Returns the milliseconds for which a leader may keep the fetch of a task that has read all records.
pub(crate) fn long_fetch_ms(now_ns: u64) -> i32 {
    i32::try_from(aligned(now_ns, LONG_FETCH.0, LONG_FETCH.1).as_millis()).unwrap_or(i32::MAX)
}

/// Decides when the task of a sink flushes, and looks for new partitions.
#[derive(Debug)]
pub(crate) struct FlushTimer<T> {
    metadata: watch::Receiver<T>,
    flushed: Instant,
    due: Instant,
    /// Whether the last flush has left nothing to do, and nothing has happened since.
    is_suspended: bool,
}

impl<T> FlushTimer<T> {
    pub fn new(metadata: watch::Receiver<T>) -> Self {
        let flushed = Instant::now();
        Self { metadata, flushed, due: flushed + IDLE_INTERVAL, is_suspended: false }
    }

    /// Waits until a flush is due, which begins then. Dropping the future loses nothing.
    pub async fn tick(&mut self) {
        sleep_until(self.due).await;
        if self.is_suspended {
            // This fails only while the node stops.
            let _ = self.metadata.changed().await;
        }
        self.flushed = Instant::now();
        self.due = self.flushed + IDLE_INTERVAL;
    }

    /// Notes the end of a flush. If the task is idle, the next one waits for a change of the metadata, or for [`Self::resume`].
    pub fn flushed(&mut self, is_idle: bool) {
        self.is_suspended = is_idle;
        // Otherwise slow flushes would leave no time for records.
        self.due = self.due.max(Instant::now() + FLUSH_INTERVAL);
    }

    /// Lets the next flush come when it is due.
    pub const fn resume(&mut self) {
        self.is_suspended = false;
    }

    /// Makes the next flush due sooner, because records have arrived.
    pub fn hasten(&mut self) {
        self.due = self.due.min(self.flushed + FLUSH_INTERVAL);
    }
}

/// Decides which flushes of a sink also save its offsets. After a quiet time all do, and then ever fewer.
#[derive(Debug)]
pub(crate) struct SaveTimer {
    busy_since: Instant,
    /// When the sink last had offsets to save.
    asked: Instant,
    saved: Instant,
}

impl SaveTimer {
    pub fn new() -> Self {
        let now = Instant::now();
        Self { busy_since: now, asked: now, saved: now }
    }

    /// Notes that offsets have advanced. Returns true if it is time to save them.
    pub fn is_due(&mut self) -> bool {
        let now = Instant::now();
        if now - self.asked > SAVE_INTERVAL {
            self.busy_since = now;
        }
        self.asked = now;
        let interval = SAVE_INTERVAL.min((now - self.busy_since) / 4);
        now - self.saved >= interval
    }

    /// Like [`Self::is_due`], for a caller that saves them if it is.
    pub fn take_turn(&mut self) -> bool {
        let is_due = self.is_due();
        if is_due {
            self.saved = Instant::now();
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use tokio::time::timeout_at;

    /// Counts the ticks within a time.
    async fn ticks(timer: &mut FlushTimer<()>, millis: u64) -> usize {
        let (end, mut count) = (Instant::now() + Duration::from_millis(millis), 0);
        while timeout_at(end, timer.tick()).await.is_ok() {
            count += 1;
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn a_sink_without_work_flushes_only_when_the_metadata_changes_and_at_most_once_a_second() {
        let (metadata, changes) = watch::channel(());
        let mut timer = FlushTimer::new(changes);
        assert_eq!(ticks(&mut timer, 3500).await, 3);
        timer.flushed(true);
        assert_eq!(ticks(&mut timer, 3_600_000).await, 0);
        for (millis, count) in [(10, 1), (900, 0), (60_000, 1)] {
            metadata.send_replace(());
            assert_eq!(ticks(&mut timer, millis).await, count, "within {millis} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_records_after_a_quiet_time_are_flushed_at_once_and_the_next_ones_after_an_interval() {
        let (_metadata, changes) = watch::channel(());
        let mut timer = FlushTimer::new(changes);
        timer.flushed(true);
        assert_eq!(ticks(&mut timer, 60_000).await, 0);
        timer.resume();
        for (millis, count) in [(10, 1), (80, 0), (20, 1)] {
            timer.hasten();
            assert_eq!(ticks(&mut timer, millis).await, count, "within {millis} ms");
        }
    }

    /// Counts the saves among so many flushes.
    async fn saves(timer: &mut SaveTimer, flushes: usize) -> usize {
        let mut count = 0;
        for _ in 0..flushes {
            count += usize::from(timer.take_turn());
            tokio::time::advance(FLUSH_INTERVAL).await;
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_flushes_after_a_quiet_time_save_offsets_and_those_of_a_steady_load_once_a_second() {
        let mut timer = SaveTimer::new();
        for _ in 0..2 {
            assert_eq!(saves(&mut timer, 5).await, 5);
            saves(&mut timer, 50).await;
            assert_eq!(saves(&mut timer, 600).await, 60);
            tokio::time::advance(2 * SAVE_INTERVAL).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_sink_that_flushes_only_when_a_save_is_due_does_so_once_a_second() {
        let mut timer = SaveTimer::new();
        saves(&mut timer, 55).await;
        let mut flushes = 0;
        for _ in 0..600 {
            if timer.is_due() {
                flushes += 1;
                assert!(timer.take_turn());
            }
            tokio::time::advance(FLUSH_INTERVAL).await;
        }
        assert_eq!(flushes, 60);
    }

    /// Returns at how many different milliseconds 500 tasks wake up that begin a wait within one second.
    fn wake_ups(wait: impl Fn(u64) -> Duration) -> usize {
        let end = |now_ns| (Duration::from_nanos(now_ns) + wait(now_ns)).as_millis();
        (0..500_u64).map(|task| end(task * 2_000_000)).collect::<BTreeSet<_>>().len()
    }

    #[test]
    fn idle_tasks_wake_up_together() {
        assert_eq!(wake_ups(|now_ns| poll_pause(now_ns, Duration::from_secs(1))), 17);
        assert_eq!(wake_ups(|now_ns| Duration::from_millis(long_fetch_ms(now_ns).try_into().unwrap())), 2);
    }

    #[test]
    fn a_pause_is_never_shorter_than_the_source_has_asked_for_and_only_a_little_longer() {
        for asked in [0, 7, 10, 100, 1000, 60_000, u64::from(u32::MAX)].map(Duration::from_millis) {
            let longest = asked + (asked / 8).min(Duration::from_millis(64));
            for now_ns in (0..1000).map(|number| number * 1_234_567) {
                assert!((asked..=longest).contains(&poll_pause(now_ns, asked)), "{asked:?} at {now_ns} ns");
            }
        }
    }
}

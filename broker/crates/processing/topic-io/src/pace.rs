//! Decides when a reader begins its next round, so that a steady load does not pay for a commit with each record.

use millrace_model::{Timestamp, duration_of, millis};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The rounds that may follow each other at once after a quiet time.
const BURST: u32 = 8;

/// A token bucket for rounds. A single record passes at once, and a steady load gets one round in each interval.
#[derive(Debug)]
pub struct Pace {
    interval: Duration,
    /// The time at which the bucket is full again.
    full_at: Instant,
}

impl Default for Pace {
    fn default() -> Self {
        Self::new()
    }
}

impl Pace {
    /// The usual interval. On average, a record of a steady load waits for half of it.
    pub const INTERVAL: Duration = Duration::from_millis(60);

    /// Returns a pace with the usual interval.
    pub fn new() -> Self {
        Self::with_interval(Self::INTERVAL)
    }

    /// Returns a pace with another interval.
    pub fn with_interval(interval: Duration) -> Self {
        Self { interval, full_at: Instant::now() }
    }

    /// Waits until the next round may begin. If the future is dropped, the round does not count.
    pub async fn wait(&mut self) {
        self.begin_after(self.delay()).await;
    }

    /// Like [`Self::wait`], but a wait ends when the wall clock is at a multiple of the interval. So the busy readers of
    /// all nodes begin their rounds together. `now` is the time of that clock.
    pub async fn wait_for_tick(&mut self, now: Timestamp) {
        let mut delay = self.delay();
        if !delay.is_zero() {
            let interval = millis(self.interval);
            let due = now.get() + millis(delay);
            let nearest_tick = (due + interval / 2) / interval * interval;
            delay = duration_of((nearest_tick - now.get()).max(0));
        }
        self.begin_after(delay).await;
    }

    fn delay(&self) -> Duration {
        self.full_at.saturating_duration_since(Instant::now() + (BURST - 1) * self.interval)
    }

    async fn begin_after(&mut self, delay: Duration) {
        if !delay.is_zero() {
            sleep(delay).await;
        }
        self.full_at = self.full_at.max(Instant::now()) + self.interval;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn single_rounds_begin_at_once_and_a_steady_load_gets_one_in_each_interval() {
        let mut pace = Pace::new();
        for _ in 0..100 {
            let began = Instant::now();
            pace.wait().await;
            assert_eq!(began.elapsed(), Duration::ZERO);
            sleep(Pace::INTERVAL).await;
        }
        let began = Instant::now();
        for _ in 0..BURST + 100 {
            pace.wait().await;
        }
        assert_eq!(began.elapsed().as_millis() / Pace::INTERVAL.as_millis(), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn busy_readers_begin_at_the_ticks_of_the_wall_clock() {
        let began = Instant::now();
        let now = || Timestamp::new(1_000_017 + millis(began.elapsed()));
        let mut pace = Pace::new();
        for round in 0..BURST + 100 {
            pace.wait_for_tick(now()).await;
            assert!(round < BURST || now().get() % millis(Pace::INTERVAL) <= 1, "round {round} began at {:?}", now());
            sleep(Duration::from_millis(5)).await;
        }
        assert!((100..=101).contains(&(began.elapsed().as_millis() / Pace::INTERVAL.as_millis())));
    }
}

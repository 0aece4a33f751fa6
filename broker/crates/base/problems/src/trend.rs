//! Tells a lag that only grows from one that rises and falls.

use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// The number of periods for which the lag must not fall.
const PERIODS: usize = 3;

/// The recent lag of one reader.
#[derive(Debug)]
pub struct LagTrend {
    period: Duration,
    /// One sample for each period since the lag last fell, at most the last [`PERIODS`] + 1.
    samples: VecDeque<Sample>,
    is_growing: bool,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    time: Instant,
    end: i64,
    lag: i64,
}

impl LagTrend {
    /// Creates a trend. A reader that commits at least once in a period, and keeps up, is never reported.
    pub const fn new(period: Duration) -> Self {
        Self { period, samples: VecDeque::new(), is_growing: false }
    }

    /// Adds an observation. Returns the lag if it only grows: the reader is more than a period behind, and its lag has risen in most of the last
    /// periods and fallen in none. That holds until the lag falls.
    pub fn observe(&mut self, offset: i64, end: i64) -> Option<i64> {
        let (time, lag) = (Instant::now(), end.saturating_sub(offset).max(0));
        if self.samples.back().is_some_and(|last| lag < last.lag) {
            self.samples.clear();
            self.is_growing = false;
        }
        let last = self.samples.back().copied();
        if last.is_none_or(|last| time - last.time >= self.period) {
            self.samples.push_back(Sample { time, end, lag });
            self.samples.drain(..self.samples.len().saturating_sub(PERIODS + 1));
            let pairs = self.samples.iter().zip(self.samples.iter().skip(1));
            let rises = pairs.filter(|(earlier, later)| later.lag > earlier.lag).count();
            let is_behind = last.is_some_and(|last| offset < last.end);
            self.is_growing |= self.samples.len() > PERIODS && 2 * rises > PERIODS && is_behind;
        }
        self.is_growing.then_some(lag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the periods in which a reader with these offsets and ends is reported.
    async fn reported(observations: &[(i64, i64)]) -> Vec<usize> {
        let (mut trend, mut found) = (LagTrend::new(Duration::from_secs(20)), Vec::new());
        for (at, (offset, end)) in observations.iter().enumerate() {
            found.extend(trend.observe(*offset, *end).map(|_| at));
            tokio::time::sleep(Duration::from_secs(20)).await;
        }
        found
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_stands_or_is_too_slow_is_reported_until_its_lag_falls() {
        assert_eq!(reported(&[(0, 10), (0, 20), (0, 30), (0, 40), (0, 40), (0, 40), (5, 40)]).await, [3, 4, 5]);
        assert_eq!(reported(&[(0, 100), (50, 200), (100, 300), (150, 400)]).await, [3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_keeps_up_or_meets_a_burst_is_not_reported() {
        assert!(reported(&[(99, 100), (198, 200), (297, 300), (396, 400), (495, 500)]).await.is_empty());
        assert!(reported(&[(9, 10), (9, 10), (9, 10), (9, 10), (9, 5000), (5000, 5001)]).await.is_empty());
    }
}

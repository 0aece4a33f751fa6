//! Decides whether the machine has room for another job.

use std::num::NonZero;
use std::time::{Duration, Instant};
use std::{fs, thread};

/// The most jobs for each processor. Waiting jobs can all wake up at once, and must then still meet the broker's timeouts.
const MAX_JOBS_PER_PROCESSOR: usize = 3;
/// The time over which the processors are observed. A new job needs about as long to show how busy it is.
const WINDOW: Duration = Duration::from_millis(250);
/// The share of a processor that must have been idle.
const MIN_IDLE: f64 = 0.25;

/// Observes the processors.
pub struct Load {
    processors: usize,
    since: Instant,
    idle: Option<Duration>,
}

impl Load {
    pub fn new() -> Self {
        let processors = thread::available_parallelism().map_or(1, NonZero::get);
        Self { processors, since: Instant::now(), idle: idle_time() }
    }

    /// Returns true if a job may start beside so many others.
    pub fn has_room(&mut self, running: usize) -> bool {
        if running <= self.processors {
            return true;
        }
        let elapsed = self.since.elapsed();
        if elapsed < WINDOW {
            return false;
        }
        self.since = Instant::now();
        let before = std::mem::replace(&mut self.idle, idle_time());
        // Only Linux reports idle time in this way.
        let was_idle =
            before.zip(self.idle).is_none_or(|(before, now)| now.saturating_sub(before) > elapsed.mul_f64(MIN_IDLE));
        was_idle && running < MAX_JOBS_PER_PROCESSOR * self.processors
    }
}

/// Returns for how long all processors together have had nothing to do. Work of low priority counts as busy, because
/// the broker compiles plugins and runs queries that way, and further jobs would starve them.
fn idle_time() -> Option<Duration> {
    let statistics = fs::read_to_string("/proc/stat").ok()?;
    let ticks: Vec<u64> = statistics.split_whitespace().skip(1).map_while(|field| field.parse().ok()).collect();
    let [_user, _nice, _system, idle, waiting_for_disks, ..] = ticks[..] else { return None };
    Some(Duration::from_millis(10 * (idle + waiting_for_disks)))
}

//! The rest of a watcher whose upstream partitions are all idle.
//!
//! A partition that this node leads announces its records, and its task its commits. For one on another node, the watcher
//! needs in-sync replicas of it and of its offsets. Without them, it rests only if its tasks can do without the time until
//! they get records.

use super::{Survey, TaskNeeds};
use crate::events::Events;
use crate::rest::{Rest, is_in_sync};
use crate::task::Task;
use millrace_model::{Timestamp, duration_of};
use millrace_partition::{Waiter, Waiting};
use millrace_topic_io::TopicIo;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// What ends the rest of a watcher.
pub(super) struct RestingWatcher {
    pub rest: Rest,
    pub needs: Arc<TaskNeeds>,
    pub events: Arc<Events>,
    idle_timeout: Option<Duration>,
}

impl RestingWatcher {
    pub fn new(task: &Task, needs: Arc<TaskNeeds>) -> Self {
        let rest = Rest::new(Arc::clone(task.chain.time.lineage(task)));
        let idle_timeout = task.chain.main.follow.time.idle_timeout(task.chain.main.has_state());
        Self { rest, needs, events: Arc::clone(&task.events), idle_timeout }
    }

    /// Waits until another survey can tell the tasks something that this one does not.
    pub async fn wait(&mut self, io: &TopicIo, survey: &Survey) {
        let waiter = Waiter::new();
        let Some(_waiting) = self.register(io, survey, &waiter) else { return };
        let limit = self.idle_timeout.and_then(|timeout| until_timeout(survey, timeout, io.clock.monotonic()));
        tokio::select! {
            biased;
            () = self.needs.asked.notified() => {}
            () = waiter.woken() => {}
            () = self.rest.wait(io, limit.unwrap_or(Duration::MAX)) => {}
        }
    }

    /// Registers with the upstream partitions of this node. Returns `None` if the watcher must not rest.
    fn register(&self, io: &TopicIo, survey: &Survey, waiter: &Arc<Waiter>) -> Option<Vec<Waiting>> {
        let image = io.cluster.image();
        let needs_time = self.needs.needs_time.load(Ordering::Relaxed);
        if needs_time && !self.rest.notices_all_commits() {
            return None;
        }
        let mut waiting = Vec::new();
        for ((topic, _, index), surveyed) in &survey.partitions {
            let replica = io.partitions.replica(image.locate(topic, *index)?);
            let Some(partition) = replica.filter(|replica| needs_time || replica.is_leader()) else {
                if needs_time {
                    return None;
                }
                continue;
            };
            waiting.push(partition.wait(waiter));
            // Records that have arrived since the survey do not wake the waiter.
            if partition.high_watermark().get() > surveyed.last_commit.0? || !is_in_sync(io, &partition) {
                return None;
            }
        }
        Some(waiting)
    }
}

/// Returns the time until the next partition has been unchanged for `timeout`, unless the survey shows that of all.
fn until_timeout(survey: &Survey, timeout: Duration, now: Timestamp) -> Option<Duration> {
    let changes = survey.partitions.values().map(|partition| partition.quiet_since);
    let recent = changes.filter(|change| duration_of(survey.began_ms.since(*change)) < timeout);
    recent.map(|change| timeout.saturating_sub(duration_of(now.since(change)))).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upstream::Activity::CaughtUp;
    use crate::upstream::tests::survey;

    #[tokio::test(start_paused = true)]
    async fn a_rest_ends_when_the_next_partition_passes_the_timeout() {
        let idle = survey(&[(0, CaughtUp, 70), (0, CaughtUp, 50), (0, CaughtUp, 10)]);
        let until = |timeout, now| until_timeout(&idle, Duration::from_secs(timeout), Timestamp::new(now));
        assert_eq!(until(60, 1000), Some(Duration::from_secs(9)));
        assert_eq!(until(60, 20_000), Some(Duration::ZERO));
        assert_eq!(until(5, 1000), None);
    }
}

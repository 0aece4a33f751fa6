//! Runs the jobs of a tenant's followers together. Most take less time than the way to a guest thread and back.

use futures::future::BoxFuture;
use millrace_model::lock;
use millrace_plugin_host::{CancelOnDrop, CancelToken};
use millrace_plugins::Plugins;
use millrace_shares::{Pool, Tenant};
use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

/// The time after which a turn begins no further job, so that the results of the earlier ones reach their clients.
const TURN_TIME: Duration = Duration::from_millis(5);
/// After a job that takes at least this time, its tenant pauses for as long.
const LONG_JOB: Duration = Duration::from_millis(1);

/// Passes on the result of a job. On a guest thread, each would have to wake another thread.
type Delivery = Box<dyn FnOnce() + Send>;
/// Returns `None` if nobody waits for it any more.
type Job = Box<dyn FnOnce() -> Option<Delivery> + Send>;

/// The jobs that wait. Clones share them.
#[derive(Clone)]
pub(crate) struct FollowerJobs {
    /// One turn of a tenant runs at a time.
    turns: Pool,
    /// By the names of the tenants. Each that has an entry has a task that runs its jobs.
    queues: Arc<Mutex<BTreeMap<Option<String>, VecDeque<Job>>>>,
}

impl std::fmt::Debug for FollowerJobs {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("FollowerJobs")
    }
}

/// What a guest thread has done at a time.
#[derive(Default)]
struct Turn {
    deliveries: Vec<Delivery>,
    left: VecDeque<Job>,
    /// The time of the long jobs.
    pause: Duration,
}

impl FollowerJobs {
    pub fn new() -> Self {
        Self { turns: Pool::new("follower-jobs", 1), queues: Arc::default() }
    }

    /// Runs a job on a guest thread with a low priority. Dropping the future cancels it. Returns `None` if it panicked.
    pub async fn run<T: Send + 'static>(
        &self,
        plugins: &Plugins,
        work: impl FnOnce(&CancelToken) -> T + Send + 'static,
    ) -> Option<T> {
        let waiting = CancelOnDrop::within(CancelToken::default());
        let cancel = waiting.token();
        let (send, receive) = oneshot::channel();
        let job = move || -> Option<Delivery> {
            if cancel.is_cancelled() {
                return None;
            }
            let result = work(&cancel);
            Some(Box::new(move || drop(send.send(result))))
        };
        self.enqueue(plugins, Box::new(job));
        receive.await.ok()
    }

    fn enqueue(&self, plugins: &Plugins, job: Job) {
        let tenant = Tenant::current();
        let name = tenant.name().map(str::to_owned);
        let mut queues = lock(&self.queues);
        if let Some(queue) = queues.get_mut(&name) {
            return queue.push_back(job);
        }
        queues.insert(name.clone(), VecDeque::from([job]));
        drop(queues);
        tokio::spawn(tenant.run(self.clone().drain(plugins.clone(), name)));
    }

    /// Runs the jobs of a tenant until there are none.
    fn drain(self, plugins: Plugins, tenant: Option<String>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut jobs = VecDeque::new();
            while self.refill(&tenant, &mut jobs) {
                let _permit = self.turns.take(1).await;
                let turn = plugins.in_background(move |_| Turn::run(jobs)).await.unwrap_or_default();
                turn.deliveries.into_iter().for_each(|deliver| deliver());
                jobs = turn.left;
                if !turn.pause.is_zero() {
                    sleep(turn.pause).await;
                }
            }
        })
    }

    /// Appends the queue of a tenant to `jobs`. If there are none then, it removes that queue and returns false.
    fn refill(&self, tenant: &Option<String>, jobs: &mut VecDeque<Job>) -> bool {
        let mut queues = lock(&self.queues);
        if let Some(queue) = queues.get_mut(tenant) {
            jobs.append(queue);
        }
        if jobs.is_empty() {
            queues.remove(tenant);
        }
        !jobs.is_empty()
    }
}

impl Turn {
    /// Runs the first jobs. Blocks.
    fn run(jobs: VecDeque<Job>) -> Self {
        let mut turn = Self { left: jobs, ..Self::default() };
        let began = Instant::now();
        while let Some(job) = turn.left.pop_front() {
            let job_began = Instant::now();
            // A panic ends only the follower whose job it is.
            turn.deliveries.extend(catch_unwind(AssertUnwindSafe(job)).ok().flatten());
            let ended = Instant::now();
            if ended - job_began >= LONG_JOB {
                turn.pause += ended - job_began;
            }
            if ended - began >= TURN_TIME {
                break;
            }
        }
        turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_thousand_short_jobs_take_one_turn_and_survive_a_panic_among_them() {
        let job = |number: usize| -> Job {
            Box::new(move || -> Option<Delivery> {
                assert_ne!(number, 7, "this job panics");
                Some(Box::new(|| {}))
            })
        };
        let turn = Turn::run((0..1000).map(job).collect());
        assert_eq!(turn.deliveries.len(), 999);
        assert!(turn.left.is_empty());
    }
}

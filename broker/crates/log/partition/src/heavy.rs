//! Work that decompresses or compresses many records. One job can take seconds and hundreds of megabytes, so it must not run on the
//! threads that serve clients, and not many at once.

use futures::FutureExt as _;
use millrace_model::Offload;
use millrace_shares::Pool;
use millrace_storage::io::bulk;
use std::sync::Arc;
use tokio::runtime::Handle;

/// Runs heavy jobs, of each tenant at most as many at once as there are processors. Clones share this limit.
#[derive(Clone, Debug)]
pub struct HeavyWork {
    turns: Pool,
    offload: Arc<dyn Offload>,
}

impl HeavyWork {
    pub(super) fn new(name: &'static str, offload: Arc<dyn Offload>) -> Self {
        // The runtime has one worker for each processor.
        let processors = Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
        Self { turns: Pool::of_processors(name, processors), offload }
    }

    /// Returns the threads, for short jobs that need no turn.
    pub fn offload(&self) -> Arc<dyn Offload> {
        Arc::clone(&self.offload)
    }

    /// Runs a job when it is its turn. Returns `None` if the job panics or the node stops.
    pub async fn call<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let mut turn = self.turns.take(1);
        let free_turn = (&mut turn).now_or_never();
        // A tenant that has to wait keeps processors busy. Its jobs give way to the others, which therefore must not do so.
        let has_waited = free_turn.is_none();
        let permit = match free_turn {
            Some(permit) => permit,
            None => turn.await,
        };
        let job = move || {
            // Held until the job ends, even if nobody waits for its result any more.
            let _permit = permit;
            if has_waited { bulk::giving_way(job) } else { job() }
        };
        self.offload.call(job).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Held;
    use futures::future::join_all;

    #[tokio::test]
    async fn no_more_heavy_jobs_run_at_once_than_there_are_permits() {
        let held = Arc::new(Held::default());
        let offload: Arc<dyn Offload> = held.clone();
        let heavy = HeavyWork { turns: Pool::new("heavy-jobs", 2), offload };
        let mut jobs = Box::pin(join_all((0..5).map(|number| heavy.call(move || number))));
        for expected in [2, 2, 1] {
            assert!(jobs.as_mut().now_or_never().is_none());
            let running = held.take();
            assert_eq!(running.len(), expected);
            running.into_iter().for_each(|job| job());
        }
        assert_eq!(jobs.await, (0..5).map(Some).collect::<Vec<_>>());
    }
}

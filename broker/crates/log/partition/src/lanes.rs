//! Bounds the threads that wait for one data directory, so that a slow disk cannot take those that other disks, the
//! metadata and logins need. Each kind of work has a lane of its own, so a backlog of one kind delays no other.

use super::deletion::checkpoint::StartCheckpoint;
use super::heavy::HeavyWork;
use super::shared_syncs::SharedSyncs;
use millrace_model::{IntoOrdered as _, Offload, lock};
use millrace_storage::data_dir::{DataDir, DataDirs, DirIndex};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;

/// The most appends of producers that wait for one disk on their own threads. Further ones wait without a thread.
pub(super) const APPENDS: usize = 256;
/// Syncs that run at the same time share the flushes of the disk's cache.
pub(super) const SYNCS: usize = 64;
/// The most flushes for `flush.ms` at a time. They leave room for the syncs for which producers wait.
const TIMED_FLUSHES: usize = SYNCS / 2;
/// The most logs to which retention is applied at a time.
const RETENTIONS: usize = 16;
/// The most reads that wait for one disk, and the most changes that wait for a blocked log on it.
const WAITS: usize = 32;
/// The most jobs of one kind that change the data directory itself. More would only wait for each other.
const DIRECTORY_JOBS: usize = 4;

type Job = Box<dyn FnOnce() + Send>;

/// The lanes of one data directory.
#[derive(Debug)]
pub(super) struct Lanes {
    pub(super) appends: Semaphore,
    pub(super) truncations: Semaphore,
    pub(super) timed_flushes: Semaphore,
    pub(super) retentions: Semaphore,
    pub(super) syncs: Arc<SharedSyncs>,
    pub(super) reads: Arc<dyn Offload>,
    /// Searches by timestamp. They decompress batches, but must not hold the permits of the node while they read.
    pub(super) searches: HeavyWork,
    pub(super) changes: Arc<dyn Offload>,
    pub(super) writeback: Arc<dyn Offload>,
    /// Renames the directories of deleted logs.
    pub(super) renames: Arc<dyn Offload>,
    /// One file at a time, or the pauses of a removal would leave no room for others.
    pub(super) removals: Arc<dyn Offload>,
    pub(super) start_checkpoint: StartCheckpoint,
}

impl Lanes {
    fn new(dir: &DataDir, offload: &Arc<dyn Offload>) -> Self {
        let syncs = SharedSyncs::new(Arc::clone(dir.journal()), Lane::over(offload, SYNCS), Arc::clone(offload));
        Self {
            appends: Semaphore::new(APPENDS),
            truncations: Semaphore::new(DIRECTORY_JOBS),
            timed_flushes: Semaphore::new(TIMED_FLUSHES),
            retentions: Semaphore::new(RETENTIONS),
            syncs: Arc::new(syncs),
            reads: Lane::over(offload, WAITS),
            searches: HeavyWork::new("time-searches", Arc::clone(offload)),
            changes: Lane::over(offload, WAITS),
            writeback: Lane::over(offload, 1),
            renames: Lane::over(offload, DIRECTORY_JOBS),
            removals: Lane::over(offload, 1),
            start_checkpoint: StartCheckpoint::default(),
        }
    }
}

/// The lanes of all data directories.
#[derive(Debug)]
pub(super) struct AllLanes {
    first: Lanes,
    further: BTreeMap<DirIndex, Lanes>,
}

impl AllLanes {
    pub(super) fn new(dirs: &DataDirs, offload: &Arc<dyn Offload>) -> Self {
        let further = dirs.iter().skip(1).map(|(index, dir)| (index, Lanes::new(dir, offload))).into_map();
        Self { first: Lanes::new(dirs.first(), offload), further }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Lanes> {
        std::iter::once(&self.first).chain(self.further.values())
    }

    pub(super) fn of(&self, dir: DirIndex) -> &Lanes {
        self.further.get(&dir).unwrap_or(&self.first)
    }
}

/// Passes a limited number of jobs on at a time, in their order. Clones share the limit.
#[derive(Clone, derive_more::Debug)]
#[debug("Lane")]
struct Lane {
    offload: Arc<dyn Offload>,
    queue: Arc<Mutex<Queue>>,
}

struct Queue {
    free: usize,
    waiting: VecDeque<Job>,
}

impl Lane {
    fn over(offload: &Arc<dyn Offload>, limit: usize) -> Arc<dyn Offload> {
        let queue = Arc::new(Mutex::new(Queue { free: limit, waiting: VecDeque::new() }));
        Arc::new(Self { offload: Arc::clone(offload), queue })
    }

    fn start(&self, job: Job) {
        let mut slot = Slot { lane: self.clone(), has_begun: false };
        self.offload.run(Box::new(move || slot.run(job)));
    }
}

impl Offload for Lane {
    fn run(&self, job: Job) {
        let mut queue = lock(&self.queue);
        let Some(free) = queue.free.checked_sub(1) else { return queue.waiting.push_back(job) };
        queue.free = free;
        drop(queue);
        self.start(job);
    }
}

/// The place of a job that was passed on. The next job gets it, also after a panic.
struct Slot {
    lane: Lane,
    has_begun: bool,
}

impl Slot {
    fn run(&mut self, job: Job) {
        self.has_begun = true;
        job();
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut queue = lock(&self.lane.queue);
        // Only a node that stops drops a job, and it would drop the waiting ones, too.
        let dropped = (!self.has_begun).then(|| std::mem::take(&mut queue.waiting));
        let next = queue.waiting.pop_front();
        queue.free += usize::from(next.is_none());
        drop((queue, dropped));
        if let Some(job) = next {
            self.lane.start(job);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Held;
    use futures::FutureExt;
    use futures::future::join_all;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    fn lane(limit: usize) -> (Arc<Held>, Arc<dyn Offload>) {
        let held = Arc::new(Held::default());
        let offload: Arc<dyn Offload> = held.clone();
        (held, Lane::over(&offload, limit))
    }

    #[test]
    fn jobs_beyond_the_limit_wait_and_get_the_place_of_one_that_ends_or_panics() {
        let (held, lane) = lane(2);
        let results = join_all((0..5).map(|number| lane.call(move || 12 / number)));
        for expected in [2, 2, 1, 0] {
            let running = held.take();
            assert_eq!(running.len(), expected);
            running.into_iter().for_each(|job| drop(catch_unwind(AssertUnwindSafe(job))));
        }
        assert_eq!(results.now_or_never().unwrap(), [None, Some(12), Some(6), Some(4), Some(3)]);
        (0..3).for_each(|_| lane.run(Box::new(|| ())));
        assert_eq!(held.take().len(), 2);
    }

    #[test]
    fn nobody_waits_for_a_job_after_the_threads_have_ended() {
        let (held, lane) = lane(1);
        let results = join_all((0..3).map(|number| lane.call(move || number)));
        drop(held.take());
        assert_eq!(results.now_or_never().unwrap(), [None; 3]);
    }
}

//! The threads on which guests run, as a trait, so that a simulation can run them on the caller's thread.
//!
//! Every job belongs to a lane; each topic's pipeline has one. The pool has a fixed number of slots. A job holds a slot while it runs,
//! and the lane that has used the least time gets the next free slot. The lanes of a user share the time of one, and leave a slot to others.
//!
//! Each attachment has a share of the time. Those of a pipeline run in one job, so that a batch changes threads only once, and their lane is charged
//! for the slowest of them. So none gets more time than an attachment of another topic, and none gets less because it is part of a pipeline.
//!
//! A job keeps its slot for [`SLICE`] of CPU time. After that it continues without a slot: its thread gets a lower priority and ends
//! with the job, and another thread takes the slot. After [`LONG`] it gets only CPU time that no other thread wants. So neither other
//! topics nor the threads that serve sockets wait for guests that compute for long, even if `limits.time` is large.
//!
//! A large record may rightly take seconds, and with the lowest priority it would take minutes on a busy machine. So the time
//! of its call does not count towards [`LONG`], unless the plugin has already run out of time on a record of that job.
//!
//! A priority alone does not bound how long other threads wait: Linux gives even the lowest one its turn, and does not interrupt that for several
//! milliseconds. So a job also yields the processor at each tick but its first one, and after a fault.
//!
//! The control plane (compiling, checking an attachment, starting a pipeline) has its own slots. It keeps its priority, because users wait
//! for it.

use crate::priority::{self, Priority};
use millrace_model::lock;
use millrace_shares::Tenant;
use std::cell::{Cell, OnceCell};
use std::collections::VecDeque;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

/// Work that runs on a guest thread.
pub type Job = Box<dyn FnOnce() + Send>;

/// A sequence of jobs that begin in order and share their CPU time.
#[derive(Debug)]
pub struct Lane {
    id: u64,
    is_control: bool,
    tenant: Tenant,
    /// Shows the queue whether further jobs can come.
    alive: Arc<()>,
}

impl Lane {
    /// Creates a lane for batches of the current tenant.
    pub fn new() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let id = NEXT.fetch_add(1, Ordering::Relaxed);
        Self { id, is_control: false, tenant: Tenant::current(), alive: Arc::new(()) }
    }

    /// Creates a lane of the control plane. Its jobs never wait for batches.
    pub fn control() -> Self {
        Self { is_control: true, ..Self::new() }
    }

    /// Returns the tenant for which its jobs work.
    pub const fn tenant(&self) -> &Tenant {
        &self.tenant
    }
}

impl Default for Lane {
    fn default() -> Self {
        Self::new()
    }
}

/// Runs jobs on guest threads.
pub trait GuestThreads: Send + Sync + fmt::Debug {
    /// Runs the job soon. Jobs of one lane begin in the order of the calls. A panic in a job affects no other job. A job must not
    /// submit other jobs.
    fn run(&self, lane: &Lane, job: Job);

    /// Notes that the job of the calling thread continues with another attachment, which has its own share of the time.
    fn next_share(&self) {}

    /// Lets the job of the calling thread continue without a slot and with a lower priority, because no client waits for it.
    fn step_back(&self) {}
}

/// Runs each job immediately on the caller's thread. For simulations, in which fuel limits the guests.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallerThread;

impl GuestThreads for CallerThread {
    fn run(&self, _: &Lane, job: Job) {
        job();
    }
}

/// A pool with a fixed number of slots. All threads but the first one are started on demand.
#[derive(Debug)]
pub struct OsThreads {
    batches: Arc<Pool>,
    control: Arc<Pool>,
}

#[derive(Debug)]
struct Pool {
    queue: Mutex<Queue>,
    wake: Condvar,
    slots: usize,
    /// Its threads keep their priority.
    is_control: bool,
}

#[derive(Debug, Default)]
struct Queue {
    /// The lanes that have waiting or running jobs, or that still exist and have used more than their share of time.
    lanes: Vec<LaneQueue>,
    /// The `used` time with which a new lane begins.
    now: u64,
    /// The number of threads that have a slot.
    threads: usize,
    /// The number of threads that continue without one.
    demoted: usize,
    idle: usize,
    /// The number of idle threads that were notified but have not woken up yet.
    called: usize,
    closed: bool,
    /// Whether it is that of the control plane.
    is_control: bool,
}

#[derive(derive_more::Debug)]
#[debug("lane {id}: {} waiting, {running} running, {demoted} demoted, {used} ns", waiting.len())]
struct LaneQueue {
    id: u64,
    tenant: Tenant,
    alive: Weak<()>,
    waiting: VecDeque<Job>,
    /// The number of jobs that hold a slot.
    running: usize,
    /// The number of jobs that continue without one.
    demoted: usize,
    /// The time that its jobs have run, in nanoseconds, plus `Queue::now` at the creation of the lane.
    used: u64,
}

impl LaneQueue {
    fn has_jobs(&self) -> bool {
        self.running + self.demoted + self.waiting.len() > 0
    }
}

/// The CPU time for which a job keeps its slot.
const SLICE: Duration = Duration::from_millis(10);
/// The CPU time after which a job gets the lowest priority, and between two decisions about that.
const LONG: Duration = Duration::from_millis(200);
/// Maximum number of threads of a pool without a slot; each has a stack of [`STACK`] bytes. Beyond this number jobs keep their slots.
const MAX_DEMOTED: usize = 256;
/// Maximum number of jobs of one user that have begun, among batches and in the control plane. Batches may wait for other systems.
const MAX_OF_USER: usize = MAX_DEMOTED / 4;
const MAX_CONTROL_OF_USER: usize = 4;
/// The number of slots of the control plane.
const CONTROL_SLOTS: usize = 2;
/// The size of the stack of a thread or a fiber, of which a guest may use 512 KiB. The codecs run on top of the guest, and
/// in an unoptimized build they need about 1.5 MiB for the deepest value.
pub(crate) const STACK: usize = 4 << 20;
/// The least time that is counted for a job, so that many tiny jobs are not free.
const LEAST_NS: u64 = 1_000;
/// The most time by which a lane can be ahead of `Queue::now`, so that a lane does not wait forever for its past jobs.
const MEMORY_NS: u64 = 1_000_000_000;

impl OsThreads {
    /// Creates a pool with this number of slots for batches, but at least two, because one lane never gets all slots.
    pub fn new(slots: usize) -> Self {
        Self { batches: Pool::new(slots.max(2), false), control: Pool::new(CONTROL_SLOTS, true) }
    }

    /// Creates a pool with two more slots than the machine has processors.
    pub fn for_this_machine() -> Self {
        Self::new(std::thread::available_parallelism().map_or(4, |n| n.get() + 2))
    }
}

impl Drop for OsThreads {
    fn drop(&mut self) {
        for pool in [&self.batches, &self.control] {
            pool.lock().closed = true;
            pool.wake.notify_all();
        }
    }
}

impl GuestThreads for OsThreads {
    fn run(&self, lane: &Lane, job: Job) {
        let pool = if lane.is_control { &self.control } else { &self.batches };
        let mut queue = pool.lock();
        queue.push(lane, job);
        if queue.call_idle() {
            drop(queue);
            pool.wake.notify_one();
        } else if queue.threads < pool.slots {
            queue.threads += 1;
            drop(queue);
            if !pool.start_thread() {
                pool.lock().threads -= 1;
            }
        }
    }

    fn next_share(&self) {
        with_worker(Worker::end_share);
    }

    fn step_back(&self) {
        will_take_long();
    }
}

impl Pool {
    /// Starts the first thread. A thread ends only after another one has taken its slot, so jobs always find one, even if the system
    /// refuses new threads for a while.
    fn new(slots: usize, is_control: bool) -> Arc<Self> {
        let queue = Mutex::new(Queue { is_control, ..Queue::default() });
        let pool = Arc::new(Self { queue, wake: Condvar::new(), slots, is_control });
        let threads = usize::from(pool.start_thread());
        pool.lock().threads += threads;
        pool
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        lock(&self.queue)
    }

    /// Starts a thread for a slot that is already counted.
    fn start_thread(self: &Arc<Self>) -> bool {
        let pool = Arc::clone(self);
        let spawned = std::thread::Builder::new().name("guest".into()).stack_size(STACK).spawn(move || pool.work());
        if let Err(error) = &spawned {
            tracing::error!(%error, "a thread for plugins could not be started");
        }
        spawned.is_ok()
    }

    fn work(self: Arc<Self>) {
        let worker = Worker {
            pool: Arc::clone(&self),
            lane: Cell::new(0),
            began: Cell::new(None),
            share_began: Cell::new(Instant::now()),
            longest_share: Cell::default(),
            decided: Cell::default(),
            has_timed_out: Cell::new(false),
            next_yield: Cell::new(Instant::now()),
            has_slot: Cell::new(true),
            priority: Cell::new(Priority::Normal),
        };
        CURRENT.with(|current| drop(current.set(worker)));
        let mut queue = self.lock();
        loop {
            if let Some((id, job)) = queue.take(self.slots) {
                drop(queue);
                with_worker(|worker| {
                    worker.lane.set(id);
                    worker.began.set(None);
                    worker.has_timed_out.set(false);
                    worker.share_began.set(Instant::now());
                    worker.longest_share.set(Duration::ZERO);
                });
                if catch_unwind(AssertUnwindSafe(job)).is_err() {
                    tracing::error!("a job of a plugin panicked");
                }
                let ns =
                    u64::try_from(with_worker(Worker::end_share).unwrap_or_default().as_nanos()).unwrap_or(u64::MAX);
                let is_demoted = with_worker(|worker| !worker.has_slot.get()).unwrap_or(false);
                queue = self.lock();
                queue.done(id, ns, is_demoted);
                if is_demoted {
                    // The lane may get a slot now that this job has ended.
                    if queue.call_idle() {
                        self.wake.notify_one();
                    }
                    return;
                }
            } else if queue.closed {
                queue.threads -= 1;
                return;
            } else {
                queue.idle += 1;
                queue = self.wake.wait(queue).unwrap_or_else(PoisonError::into_inner);
                queue.idle -= 1;
                queue.called = queue.called.saturating_sub(1);
            }
        }
    }
}

/// The state of a pool's thread, for the job that it runs.
struct Worker {
    pool: Arc<Pool>,
    lane: Cell<u64>,
    /// The time at the job's first tick.
    began: Cell<Option<ThreadTime>>,
    /// When the job began with its current attachment.
    share_began: Cell<Instant>,
    /// The longest time that one of its earlier attachments has taken.
    longest_share: Cell<Duration>,
    /// The time of the last decision about the lowest priority.
    decided: Cell<ThreadTime>,
    /// Whether a record of the job has exceeded its time limit.
    has_timed_out: Cell<bool>,
    /// The time before which the thread does not yield.
    next_yield: Cell<Instant>,
    has_slot: Cell<bool>,
    priority: Cell<Priority>,
}

/// The CPU time of a thread and the time of a monotonic clock, in nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ThreadTime {
    pub(crate) cpu: u64,
    pub(crate) wall: u64,
}

impl ThreadTime {
    pub(crate) const fn since(self, earlier: Self) -> Self {
        Self { cpu: self.cpu.saturating_sub(earlier.cpu), wall: self.wall.saturating_sub(earlier.wall) }
    }
}

thread_local! {
    static CURRENT: OnceCell<Worker> = const { OnceCell::new() };
}

fn with_worker<T>(act: impl FnOnce(&Worker) -> T) -> Option<T> {
    CURRENT.with(|current| current.get().map(act))
}

/// Lets other threads run. Takes the slot from the job of this thread if it has run for too long, and lowers its priority. Called at each tick.
pub(crate) fn computing(now: ThreadTime) {
    with_worker(|worker| {
        let Some(began) = worker.began.get() else {
            worker.began.set(Some(now));
            return worker.decided.set(now);
        };
        if Duration::from_nanos(now.since(began).cpu) >= SLICE {
            worker.step_back();
            worker.lower_further(now);
        }
        worker.let_others_run();
    });
}

/// Keeps the time until now from giving the job of this thread the lowest priority.
pub(crate) fn keep_priority(now: ThreadTime) {
    with_worker(|worker| {
        if !worker.has_timed_out.get() {
            worker.decided.set(now);
        }
    });
}

/// Notes that a record has exceeded its time limit. [`keep_priority`] then has no effect for the rest of the job.
pub(crate) fn note_timeout() {
    with_worker(|worker| worker.has_timed_out.set(true));
}

/// Yields the processor during work without ticks.
pub(crate) fn let_others_run() {
    with_worker(Worker::let_others_run);
}

/// Gives up the slot of this thread before work without ticks that takes long, such as compiling.
pub(crate) fn will_take_long() {
    with_worker(Worker::step_back);
}

impl Worker {
    /// Ends the time of the current attachment. Returns the longest time of an attachment in this job.
    fn end_share(&self) -> Duration {
        let now = Instant::now();
        self.longest_share.set(self.longest_share.get().max(now - self.share_began.replace(now)));
        self.longest_share.get()
    }

    /// Yields the processor. On a busy machine that costs a whole turn, so the job then computes for as long as it has waited.
    fn let_others_run(&self) {
        let began = Instant::now();
        if !self.pool.is_control && began >= self.next_yield.get() {
            std::thread::yield_now();
            let now = Instant::now();
            self.next_yield.set(now + (now - began).min(SLICE));
        }
    }

    /// Continues without a slot and with a lower priority.
    fn step_back(&self) {
        if self.has_slot.get() && self.give_up_slot() {
            self.has_slot.set(false);
            // A new thread inherits the priority, so the thread that takes the slot was started before this.
            self.lower(Priority::Low);
        }
    }

    /// Gives a job that computes for long the lowest priority.
    ///
    /// With [`Priority::Idle`] it would hardly continue on a machine whose processors are busy with other work, and even a plugin that is
    /// only slow would exceed the time limit. So a job gets this priority only if it had at least half of the CPU time that it would have
    /// had if only such jobs were running.
    fn lower_further(&self, now: ThreadTime) {
        let since = now.since(self.decided.get());
        if self.has_slot.get() || self.priority.get() == Priority::Idle || Duration::from_nanos(since.cpu) < LONG {
            return;
        }
        self.decided.set(now);
        let processors = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
        let competitors = (self.pool.lock().demoted as u64).max(processors);
        let is_busy = 2 * since.cpu * competitors < since.wall * processors;
        self.lower(if is_busy { Priority::Lowest } else { Priority::Idle });
    }

    fn lower(&self, priority: Priority) {
        if priority > self.priority.get() && !self.pool.is_control {
            self.priority.set(priority);
            priority::lower(priority);
        }
    }

    fn give_up_slot(&self) -> bool {
        {
            let mut queue = self.pool.lock();
            if queue.demoted >= MAX_DEMOTED {
                return false;
            }
            queue.demote(self.lane.get());
        }
        let started = self.pool.start_thread();
        if !started {
            self.pool.lock().promote(self.lane.get());
        }
        started
    }
}

impl Queue {
    fn push(&mut self, &Lane { id, ref tenant, ref alive, .. }: &Lane, job: Job) {
        let now = self.now;
        let Some(lane) = self.lane(id) else {
            let (tenant, alive, waiting) = (tenant.clone(), Arc::downgrade(alive), [job].into());
            return self.lanes.push(LaneQueue { id, tenant, alive, waiting, running: 0, demoted: 0, used: now });
        };
        // A lane gets no credit for the time in which it had no jobs.
        if !lane.has_jobs() {
            lane.used = lane.used.max(now);
        }
        lane.waiting.push_back(job);
    }

    /// Returns true if there is an idle thread. The caller must notify it.
    fn call_idle(&mut self) -> bool {
        let is_there = self.idle > self.called;
        self.called += usize::from(is_there);
        is_there
    }

    fn lane(&mut self, id: u64) -> Option<&mut LaneQueue> {
        self.lanes.iter_mut().find(|lane| lane.id == id)
    }

    /// Returns the next job, from the lane that has used the least time. One lane never gets all slots. While as many jobs as there are
    /// slots continue without one, lanes with such jobs get no slot.
    fn take(&mut self, slots: usize) -> Option<(u64, Job)> {
        let is_crowded = self.demoted >= slots;
        let busy_users = self.busy_users(slots);
        let is_ready = |lane: &&mut LaneQueue| {
            let has_room = lane.running + 1 < slots && !(is_crowded && lane.demoted > 0);
            !lane.waiting.is_empty() && has_room && !busy_users.contains(&lane.tenant)
        };
        let lane = self.lanes.iter_mut().filter(is_ready).min_by_key(|lane| lane.used)?;
        let job = lane.waiting.pop_front()?;
        lane.running += 1;
        self.now = self.now.max(lane.used);
        Some((lane.id, job))
    }

    /// Returns the users that may begin no further job, because they have all slots but one, or many jobs without a slot.
    fn busy_users(&self, slots: usize) -> Vec<Tenant> {
        let mut users: Vec<(Tenant, usize, usize)> = Vec::new();
        for lane in self.lanes.iter().filter(|lane| lane.tenant.is_user() && lane.running + lane.demoted > 0) {
            match users.iter_mut().find(|(user, ..)| *user == lane.tenant) {
                Some((_, running, demoted)) => {
                    *running += lane.running;
                    *demoted += lane.demoted;
                }
                None => users.push((lane.tenant.clone(), lane.running, lane.demoted)),
            }
        }
        let most = if self.is_control { MAX_CONTROL_OF_USER } else { MAX_OF_USER };
        users.retain(|(_, running, demoted)| running + 1 >= slots || running + demoted >= most);
        users.into_iter().map(|(user, ..)| user).collect()
    }

    /// Returns the number of lanes with jobs that share their time with this one, including itself.
    fn sharing_time(&self, id: u64) -> u64 {
        let Some(own) = self.lanes.iter().find(|lane| lane.id == id && lane.tenant.is_user()) else { return 1 };
        self.lanes.iter().filter(|lane| lane.has_jobs() && lane.tenant == own.tenant).count() as u64
    }

    /// Notes that a running job of the lane continues without its slot.
    fn demote(&mut self, id: u64) {
        self.demoted += 1;
        if let Some(lane) = self.lane(id) {
            lane.running -= 1;
            lane.demoted += 1;
        }
    }

    /// Undoes [`Self::demote`].
    fn promote(&mut self, id: u64) {
        self.demoted -= 1;
        if let Some(lane) = self.lane(id) {
            lane.running += 1;
            lane.demoted -= 1;
        }
    }

    fn done(&mut self, id: u64, ns: u64, is_demoted: bool) {
        if is_demoted {
            self.promote(id);
        }
        let charged = ns.max(LEAST_NS).saturating_mul(self.sharing_time(id));
        if let Some(lane) = self.lane(id) {
            lane.running -= 1;
            lane.used = lane.used.saturating_add(charged);
        }
        let now = self.now;
        // New lanes do not advance `now`, so it might never reach those that have had a single job.
        let owes_time = |lane: &LaneQueue| lane.used > now && lane.alive.strong_count() > 0;
        self.lanes.retain(|lane| lane.has_jobs() || owes_time(lane));
        for lane in &mut self.lanes {
            lane.used = lane.used.min(now.saturating_add(MEMORY_NS));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    fn after(cpu: Duration, wall: Duration) -> ThreadTime {
        ThreadTime { cpu: cpu.as_nanos() as u64, wall: wall.as_nanos() as u64 }
    }

    /// Returns a lane that the queue never sees dropped.
    fn lasting(id: u64, tenant: &Tenant) -> Lane {
        let lane = Lane { id, tenant: tenant.clone(), ..Lane::new() };
        let _ = Arc::into_raw(Arc::clone(&lane.alive));
        lane
    }

    /// Returns the priority of a job's thread after it has computed for [`LONG`] within `wall`.
    fn priority_after_long(lane: &Lane, wall: Duration) -> (bool, i32) {
        let threads = OsThreads::new(2);
        let (send, receive) = mpsc::channel();
        let job = move || {
            computing(ThreadTime::default());
            computing(after(SLICE, SLICE));
            computing(after(LONG, wall));
            send.send(priority::current()).unwrap();
        };
        threads.run(lane, Box::new(job));
        receive.recv().unwrap()
    }

    #[test]
    fn plugins_that_compute_for_long_get_the_time_that_others_leave_and_the_control_plane_keeps_its_priority() {
        let normal = priority::current();
        assert_eq!(priority_after_long(&Lane::control(), LONG), normal, "users wait for it");
        assert_eq!(priority_after_long(&Lane::new(), 50 * LONG), (false, 19), "it continues on a busy machine");
        assert!(priority_after_long(&Lane::new(), LONG).0, "it yields at once to threads that serve sockets");
    }

    #[test]
    fn a_large_record_keeps_its_priority_on_a_busy_machine_until_one_has_timed_out() {
        let threads = OsThreads::new(2);
        let (send, receive) = mpsc::channel();
        let job = move || {
            let tick = |cpu: Duration| {
                keep_priority(after(cpu, 50 * cpu));
                computing(after(cpu, 50 * cpu));
                send.send(priority::current()).unwrap();
            };
            computing(ThreadTime::default());
            tick(SLICE);
            tick(10 * LONG);
            note_timeout();
            tick(11 * LONG);
        };
        threads.run(&Lane::new(), Box::new(job));
        let [after_slice, after_long, after_timeout] = [(); 3].map(|()| receive.recv().unwrap());
        assert_eq!(after_long, after_slice);
        assert_eq!(after_timeout, (false, 19));
    }

    #[test]
    fn a_busy_lane_does_not_delay_another_one() {
        let threads = OsThreads::new(2);
        let (busy, quick) = (Lane::new(), Lane::new());
        let (finish, finished) = mpsc::channel::<()>();
        let finished = Arc::new(Mutex::new(finished));
        for _ in 0..50 {
            let finished = Arc::clone(&finished);
            threads.run(&busy, Box::new(move || _ = finished.lock().unwrap().recv()));
        }
        let (send, receive) = mpsc::channel();
        for _ in 0..20 {
            let send = send.clone();
            threads.run(&quick, Box::new(move || send.send(()).unwrap()));
            receive.recv_timeout(Duration::from_secs(60)).expect("it runs while no job of the other lane ends");
        }
        drop(finish);
    }

    #[test]
    fn jobs_of_one_lane_begin_in_order_and_a_panic_ends_only_its_job() {
        let threads = OsThreads::new(2);
        let lane = Lane::new();
        let (send, receive) = mpsc::channel();
        for i in 0..100 {
            let send = send.clone();
            threads.run(
                &lane,
                Box::new(move || {
                    if i == 50 {
                        panic!("on purpose");
                    }
                    send.send(i).unwrap();
                }),
            );
        }
        drop(send);
        assert_eq!(receive.iter().collect::<Vec<_>>(), (0..100).filter(|&i| i != 50).collect::<Vec<_>>());
    }

    #[test]
    fn the_lane_that_used_least_goes_first() {
        let mut queue = Queue::default();
        let job = || Box::new(|| {}) as Job;
        queue.push(&lasting(1, &Tenant::NODE), job());
        assert_eq!(queue.take(4).unwrap().0, 1);
        queue.push(&lasting(1, &Tenant::NODE), job());
        queue.done(1, 20_000_000, false);
        queue.push(&lasting(2, &Tenant::NODE), job());
        queue.push(&lasting(2, &Tenant::NODE), job());
        assert_eq!(queue.take(4).unwrap().0, 2);
        queue.done(2, 1_000_000, false);
        assert_eq!(queue.take(4).unwrap().0, 2);
        assert_eq!(queue.take(4).unwrap().0, 1);
        assert!(queue.take(4).is_none());
    }

    #[test]
    fn a_lane_that_is_dropped_leaves_the_queue_with_its_last_job() {
        let mut queue = Queue::default();
        for _ in 0..100 {
            queue.push(&Lane::new(), Box::new(|| {}));
            let (id, _) = queue.take(4).unwrap();
            queue.done(id, 1_000_000, false);
        }
        assert_eq!(queue.lanes.len(), 0);
    }

    #[test]
    fn a_lane_is_charged_for_the_slowest_attachment_of_a_job() {
        // The job moves the start of each share into the past, by so much that the time of the test itself does not matter.
        const EACH: Duration = Duration::from_secs(600);
        let (threads, lane, (send, receive)) = (Arc::new(OsThreads::new(2)), Lane::new(), mpsc::channel());
        let (pool, longest) = (Arc::clone(&threads), send.clone());
        let job = move || {
            for _ in 0..4 {
                with_worker(|worker| worker.share_began.set(worker.share_began.get() - EACH));
                pool.next_share();
            }
            longest.send(with_worker(Worker::end_share).unwrap()).unwrap();
        };
        threads.run(&lane, Box::new(job));
        // The lane has one slot, so the first job is charged when this one begins.
        let pool = Arc::clone(&threads.batches);
        threads.run(&lane, Box::new(move || send.send(Duration::from_nanos(pool.lock().lanes[0].used)).unwrap()));
        let (longest, charged) = (receive.recv().unwrap(), receive.recv().unwrap());
        assert!((EACH..2 * EACH).contains(&longest), "{longest:?}");
        assert_eq!(charged, Duration::from_nanos(MEMORY_NS), "it is charged as much as a lane can be");
    }

    #[test]
    fn long_jobs_release_their_slots() {
        let threads = OsThreads::new(2);
        let (begun, computing_now) = mpsc::channel();
        let (finish, finished) = mpsc::channel::<()>();
        let finished = Arc::new(Mutex::new(finished));
        let lanes: Vec<Lane> = (0..8).map(|_| Lane::new()).collect();
        for lane in &lanes {
            let (begun, finished) = (begun.clone(), Arc::clone(&finished));
            let job = move || {
                computing(ThreadTime::default());
                computing(after(SLICE, SLICE));
                begun.send(()).unwrap();
                assert!(finished.lock().unwrap().recv().is_err(), "nothing is sent");
            };
            threads.run(lane, Box::new(job));
        }
        for _ in &lanes {
            computing_now.recv_timeout(Duration::from_secs(60)).expect("each lane gets a slot");
        }
        let (send, receive) = mpsc::channel();
        threads.run(&Lane::new(), Box::new(move || send.send(()).unwrap()));
        receive.recv_timeout(Duration::from_secs(60)).expect("another lane gets a slot while all of them compute");
        drop(finish);
    }

    #[test]
    fn a_pool_always_has_a_thread_in_case_the_system_refuses_new_ones() {
        let threads = OsThreads::new(2);
        assert_eq!((threads.batches.lock().threads, threads.control.lock().threads), (1, 1));
        let (send, receive) = mpsc::channel();
        // The thread of a job that gives up its slot ends with the job.
        let job = move || {
            computing(ThreadTime::default());
            computing(after(SLICE, SLICE));
            send.send(()).unwrap();
        };
        threads.run(&Lane::new(), Box::new(job));
        receive.recv().unwrap();
        assert!(threads.batches.lock().threads > 0);
    }

    #[test]
    fn a_lane_gets_no_more_slots_while_many_long_jobs_run() {
        let mut queue = Queue::default();
        for _ in 0..9 {
            queue.push(&lasting(1, &Tenant::NODE), Box::new(|| {}));
        }
        for _ in 0..4 {
            assert_eq!(queue.take(4).unwrap().0, 1);
            queue.demote(1);
        }
        assert!(queue.take(4).is_none());
        queue.push(&lasting(2, &Tenant::NODE), Box::new(|| {}));
        assert_eq!(queue.take(4).unwrap().0, 2);
        queue.done(1, 1, true);
        assert_eq!(queue.take(4).unwrap().0, 1);
    }

    #[test]
    fn many_lanes_give_a_user_neither_all_slots_nor_more_time() {
        let tenants = millrace_shares::Tenants::default();
        let [bob, hr] = ["bob", "hr"].map(|name| tenants.user(name));
        let mut queue = Queue::default();
        for id in (1..=10).cycle().take(1000) {
            queue.push(&lasting(id, &bob), Box::new(|| {}));
        }
        let running: Vec<_> = std::iter::from_fn(|| queue.take(4)).map(|(id, _)| id).collect();
        assert_eq!(running.len(), 3);
        running.into_iter().for_each(|id| queue.done(id, 1_000_000, false));

        (0..1000).for_each(|_| queue.push(&lasting(11, &hr), Box::new(|| {})));
        let mut of_hr = 0;
        for _ in 0..400 {
            let (id, _) = queue.take(4).unwrap();
            queue.done(id, 1_000_000, false);
            of_hr += usize::from(id == 11);
        }
        assert!((190..=210).contains(&of_hr), "{of_hr}");
    }
}

//! Lets a thread that serves clients call the disk, although any such call can block.
//!
//! Nearly all writes end in the page cache within microseconds, and the way to another thread and back would cost more
//! than they do. So the serving thread makes the call itself. If the call does not return soon, a *standby* thread takes
//! over the other tasks, sockets and timers, and only the calling task waits.
//!
//! Tokio's `block_in_place` does such a handover, but for every call: it offers its worker until the call returns, and
//! gives the blocking threads of the current runtime a job that takes it. For the first call, the current runtime is
//! that of the standby, whose only thread is busy with [`watch`]. The job therefore waits in the queue, and the caller
//! takes its worker back. One such job is enough, so later calls give theirs to a runtime that has shut down. The watch
//! ends when it finds a blocked call, and then the job runs.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, TryLockError};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};

/// A call counts as blocked if the watch finds it twice, this far apart.
const INTERVAL: Duration = Duration::from_millis(4);
/// The same while another call is blocked. Many are likely to follow, and their delays would add up.
const SHORT_INTERVAL: Duration = Duration::from_micros(100);
/// After this many intervals without a call, the watch sleeps until the next one. Waking it costs as much as one interval.
const QUIET_INTERVALS: u32 = 2;
/// The value of [`Calls::edges`] after the watch has ended.
const HANDED_OVER: u64 = u64::MAX;

/// The calls that were found blocked and have not returned.
static BLOCKED: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static IS_SERVING: Cell<bool> = const { Cell::new(false) };
    static STANDBY: Cell<Option<Box<Standby>>> = const { Cell::new(None) };
}

/// Declares whether this thread runs tasks of a multi-threaded tokio runtime. Other threads need no handover.
pub fn set_serving(is_serving: bool) {
    IS_SERVING.set(is_serving);
}

/// Makes a call that can block on a disk. If it does, another thread continues the other work of this one.
///
/// The call must not use tokio. Without a standby, because the system refuses a thread, it simply blocks.
pub fn may_block<T>(call: impl FnOnce() -> T) -> T {
    if !IS_SERVING.get() {
        return call();
    }
    let Some(standby) = STANDBY.take().or_else(Standby::start) else { return call() };
    let (begun, runtime) = standby.begin_call();
    let entered = runtime.enter();
    let result = tokio::task::block_in_place(|| {
        drop(entered);
        call()
    });
    let is_watched = standby.calls.edges.swap(begun + 1, SeqCst) != HANDED_OVER;
    STANDBY.set(is_watched.then_some(standby));
    result
}

/// Locks a mutex whose holder can block on a disk.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    match mutex.try_lock() {
        Ok(guard) => guard,
        Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
        Err(TryLockError::WouldBlock) => may_block(|| mutex.lock().unwrap_or_else(PoisonError::into_inner)),
    }
}

/// What a serving thread shares with its watch.
#[derive(Default)]
struct Calls {
    /// Counts the beginnings and ends of calls, so it is odd during one.
    edges: AtomicU64,
    is_watch_asleep: AtomicBool,
    blocked: OnceLock<Blocked>,
}

/// Counts in [`BLOCKED`] until it is dropped.
struct Blocked;

impl Blocked {
    fn new() -> Self {
        BLOCKED.fetch_add(1, SeqCst);
        Self
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        BLOCKED.fetch_sub(1, SeqCst);
    }
}

/// The standby of one serving thread. It serves for one handover.
struct Standby {
    /// Only its blocking thread is used. `None` while this is dropped.
    runtime: Option<Runtime>,
    /// A runtime that has shut down, and drops every job.
    closed: Handle,
    calls: Arc<Calls>,
    /// A message wakes the watch, and dropping this ends it.
    wake: Sender<()>,
}

impl Standby {
    fn start() -> Option<Box<Self>> {
        // Tokio panics if the system refuses the thread, so this finds out quietly first.
        std::thread::Builder::new().spawn(|| {}).ok()?.join().ok()?;
        let mut builder = Builder::new_current_thread();
        builder.max_blocking_threads(1).thread_name("millrace-io").on_thread_start(|| set_serving(true));
        let runtime = builder.build().ok()?;
        let closed = runtime.handle().clone();
        runtime.shutdown_background();
        let (wake, woken) = mpsc::channel();
        let standby = Self { runtime: Some(builder.build().ok()?), closed, calls: Arc::default(), wake };
        let (runtime, calls) = (standby.runtime.as_ref()?, Arc::clone(&standby.calls));
        let stat = std::fs::canonicalize("/proc/thread-self/stat").unwrap_or_default();
        catch_unwind(AssertUnwindSafe(|| drop(runtime.spawn_blocking(move || watch(&calls, &woken, &stat))))).ok()?;
        Some(Box::new(standby))
    }

    /// Returns the number of edges during the call, and the runtime for its job.
    fn begin_call(&self) -> (u64, &Handle) {
        let edges = self.calls.edges.fetch_add(1, SeqCst) + 1;
        if self.calls.is_watch_asleep.load(SeqCst) && self.calls.is_watch_asleep.swap(false, SeqCst) {
            _ = self.wake.send(());
        }
        (edges, self.runtime.as_ref().filter(|_| edges == 1).map_or(&self.closed, Runtime::handle))
    }
}

impl Drop for Standby {
    fn drop(&mut self) {
        // Its thread may be a worker by now, so nothing can wait for it. It ends when it has no more work.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Returns true if the thread with this `stat` file computes or waits for a processor. Another thread would fare no better.
fn is_runnable(stat: &Path) -> bool {
    millrace_model::uses_linux_calls()
        && std::fs::read_to_string(stat)
            .is_ok_and(|stat| stat.rsplit_once(") ").is_some_and(|it| it.1.starts_with('R')))
}

/// Returns when a call is blocked, or when the standby is dropped.
fn watch(calls: &Calls, woken: &Receiver<()>, stat: &Path) {
    let mut quiet = 0;
    loop {
        let seen = calls.edges.load(SeqCst);
        let interval = if BLOCKED.load(SeqCst) > 0 { SHORT_INTERVAL } else { INTERVAL };
        match woken.recv_timeout(interval) {
            Ok(()) => continue,
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {}
        }
        let (is_same, is_in_call) = (calls.edges.load(SeqCst) == seen, seen % 2 == 1);
        let is_blocked = is_same && is_in_call && !is_runnable(stat);
        if is_blocked && calls.edges.compare_exchange(seen, HANDED_OVER, SeqCst, SeqCst).is_ok() {
            calls.blocked.get_or_init(Blocked::new);
            return;
        }
        quiet = if is_same && !is_in_call { quiet + 1 } else { 0 };
        if quiet == QUIET_INTERVALS {
            quiet = 0;
            calls.is_watch_asleep.store(true, SeqCst);
            if calls.edges.load(SeqCst) == seen && woken.recv().is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use tokio::sync::oneshot;

    /// Turns a hang into a failure.
    const PATIENCE: Duration = Duration::from_secs(60);

    fn one_worker() -> Runtime {
        Builder::new_multi_thread().worker_threads(1).on_thread_start(|| set_serving(true)).build().unwrap()
    }

    #[test]
    fn other_tasks_run_however_many_calls_block() {
        let (runtime, disk) = (one_worker(), Arc::new(Mutex::new(())));
        let (held, (arrive, arrived)) = (disk.lock().unwrap(), mpsc::channel());
        let tasks = Vec::from_iter((0..100).map(|_| {
            let (disk, arrive) = (Arc::clone(&disk), arrive.clone());
            runtime.spawn(async move {
                arrive.send(()).unwrap();
                drop(lock(&disk));
                tokio::spawn(async { 1 }).await.unwrap()
            })
        }));
        (0..100).for_each(|_| arrived.recv_timeout(PATIENCE).unwrap());
        drop(held);
        assert_eq!(tasks.into_iter().map(|task| runtime.block_on(task).unwrap()).sum::<u32>(), 100);
    }

    #[test]
    fn a_task_that_the_caller_has_woken_runs_during_the_call_whatever_calls_came_before() {
        let runtime = one_worker();
        for earlier in [0, 1, 2, 3000] {
            let task = runtime.spawn(async move {
                (0..earlier).for_each(|_| may_block(|| ()));
                let (done, is_done) = mpsc::channel();
                tokio::spawn(async move { done.send(()) });
                may_block(|| is_done.recv_timeout(PATIENCE))
            });
            assert_eq!(runtime.block_on(task).unwrap(), Ok(()), "after {earlier} calls");
        }
    }

    #[test]
    fn a_call_wakes_a_watch_that_has_fallen_asleep() {
        let runtime = one_worker();
        let task = runtime.spawn(async {
            let calls = loop {
                may_block(|| ());
                let Some(standby) = STANDBY.take() else { continue };
                let calls = Arc::clone(&standby.calls);
                STANDBY.set(Some(standby));
                break calls;
            };
            while !calls.is_watch_asleep.load(SeqCst) {
                std::thread::yield_now();
            }
            let (done, is_done) = mpsc::channel();
            tokio::spawn(async move { done.send(()) });
            may_block(|| is_done.recv_timeout(PATIENCE))
        });
        assert_eq!(runtime.block_on(task).unwrap(), Ok(()));
    }

    /// Fails if tokio finds the thread for the handover in another way, and thus hands over at every call.
    #[test]
    fn quick_calls_stay_on_their_thread() {
        let (runtime, (send, threads)) = (one_worker(), oneshot::channel());
        runtime.spawn(async move {
            let mut threads = Vec::new();
            for _ in 0..10_000 {
                may_block(|| (0..200).for_each(|_| std::hint::spin_loop()));
                tokio::task::yield_now().await;
                threads.push(format!("{:?}", std::thread::current().id()));
            }
            send.send(threads)
        });
        let threads = runtime.block_on(threads).unwrap();
        // A call can wait for a page or for a lock of the allocator, and then counts as blocked.
        let changes = threads.windows(2).filter(|pair| pair[0] != pair[1]).count();
        assert!(
            changes < threads.len() / 20,
            "{changes} changes among {} threads",
            BTreeSet::from_iter(&threads).len()
        );
    }
}

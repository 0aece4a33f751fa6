//! Makes the appends of a response so that one that blocks does not hold up the fetcher.
//!
//! An append calls the disk on its own thread, and blocks its task if the disk does. So one other task makes the
//! appends in turn, and the fetcher waits for that task until a deadline. Tokio runs a new task, and then the task that
//! its end wakes, next on the same worker, so a quick disk costs no change of threads. If an append blocks, a standby
//! thread takes over the worker (`storage/io/handover.rs`). At the deadline, each remaining append gets a task.
//!
//! Invariants, for each data directory:
//! - At most [`THREADS`] appends run. Each of them keeps its response in memory.
//! - The others wait without a thread, and keep at most [`WAITING_BYTES`] together.

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, RemoteHandle};
use millrace_model::lock;
use millrace_storage::data_dir::DirIndex;
use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, Sleep};

/// The most appends of one fetcher that wait for one disk on their own threads.
const THREADS: usize = 8;
/// The most bytes that the further appends for that disk keep. Records that do not fit are fetched again.
const WAITING_BYTES: usize = 64 << 20;

type Job = BoxFuture<'static, ()>;

/// An append that has not begun.
pub(super) struct Append {
    job: Job,
    pause: RemoteHandle<Duration>,
}

/// The state of an append when the fetcher stops waiting. Its result is how long the partition must not be fetched.
pub(super) enum AppendState {
    Ended(Duration),
    /// Dropping the handle cancels an append that still waits for a thread.
    Late(RemoteHandle<Duration>),
}

/// The limits of one data directory.
struct Limits {
    threads: Semaphore,
    waiting_bytes: Semaphore,
}

impl Limits {
    fn new() -> Self {
        Self { threads: Semaphore::new(THREADS), waiting_bytes: Semaphore::new(WAITING_BYTES) }
    }

    async fn write(self: Arc<Self>, records: Bytes, write: impl FnOnce(Bytes) -> Duration) -> Duration {
        if let Ok(_thread) = self.threads.try_acquire() {
            return write(records);
        }
        let room = self.waiting_bytes.try_acquire_many(u32::try_from(records.len()).unwrap_or(u32::MAX));
        // A slice would keep the whole response. An append without records still takes over the high watermark, which
        // the leader does not send again.
        let kept = if room.is_ok() { Bytes::copy_from_slice(&records) } else { Bytes::new() };
        drop(records);
        let _thread = self.threads.acquire().await;
        write(kept)
    }
}

/// Makes the appends of one fetcher.
pub(super) struct Appender {
    limits: BTreeMap<DirIndex, Arc<Limits>>,
    /// Postponing a timer is cheap, whereas a new one can wake the thread that waits for the sockets.
    timer: Pin<Box<Sleep>>,
}

impl Appender {
    pub(super) fn new() -> Self {
        Self { limits: BTreeMap::new(), timer: Box::pin(tokio::time::sleep_until(Instant::now())) }
    }

    /// Returns an append that calls `write` with the records, or with none if they could not be kept.
    pub(super) fn append(
        &mut self,
        dir: DirIndex,
        records: Bytes,
        write: impl FnOnce(Bytes) -> Duration + Send + 'static,
    ) -> Append {
        let limits = Arc::clone(self.limits.entry(dir).or_insert_with(|| Arc::new(Limits::new())));
        let (job, pause) = limits.write(records, write).remote_handle();
        Append { job: Box::pin(job), pause }
    }

    /// Makes the appends, and waits for them at most until the deadline. Returns their states in the same order.
    pub(super) async fn run(&mut self, appends: Vec<Append>, deadline: Instant) -> Vec<AppendState> {
        if appends.is_empty() {
            return Vec::new();
        }
        let (jobs, pauses): (VecDeque<_>, Vec<_>) = appends.into_iter().map(|it| (it.job, it.pause)).unzip();
        let jobs = Arc::new(Mutex::new(jobs));
        let task = tokio::spawn(run_in_turn(Arc::clone(&jobs)));
        self.timer.as_mut().reset(deadline);
        tokio::select! {
            biased;
            _ = task => {}
            () = self.timer.as_mut() => {}
        }
        // Any of the remaining appends can block, too.
        while let Some(job) = take_next(&jobs) {
            tokio::spawn(job);
        }
        pauses.into_iter().map(state_of).collect()
    }
}

async fn run_in_turn(jobs: Arc<Mutex<VecDeque<Job>>>) {
    while let Some(mut job) = take_next(&jobs) {
        // A job is pending only if all threads of its directory are taken, and then nobody should wait for it.
        if job.as_mut().now_or_never().is_none() {
            tokio::spawn(job);
        }
    }
}

/// Unlocks the queue before the caller runs the job.
fn take_next(jobs: &Mutex<VecDeque<Job>>) -> Option<Job> {
    lock(jobs).pop_front()
}

fn state_of(mut pause: RemoteHandle<Duration>) -> AppendState {
    match (&mut pause).now_or_never() {
        Some(ended) => AppendState::Ended(ended),
        None => AppendState::Late(pause),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_storage::io::handover::{may_block, set_serving};
    use std::sync::mpsc;
    use tokio::runtime::Builder;
    use tokio::sync::oneshot;

    /// Turns a hang into a failure.
    const PATIENCE: Duration = Duration::from_secs(60);
    const WAIT: Duration = Duration::from_millis(8);
    const PAUSE: Duration = Duration::from_secs(7);

    fn on_one_worker(test: impl Future<Output = ()> + Send + 'static) {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_time().on_thread_start(|| set_serving(true)).build().unwrap();
        runtime.block_on(runtime.spawn(test)).unwrap();
    }

    /// Returns an append of `sent` bytes whose write must get `written` bytes.
    fn quick(appender: &mut Appender, sent: usize, written: usize) -> Append {
        appender.append(DirIndex::FIRST, Bytes::from(vec![0_u8; sent]), move |records: Bytes| {
            assert_eq!(records.len(), written);
            PAUSE
        })
    }

    /// Runs `count` appends whose writes block, followed by `others`. Returns when all of these writes have begun, with
    /// the senders that end them.
    async fn hold(
        appender: &mut Appender,
        count: usize,
        others: Vec<Append>,
    ) -> (Vec<AppendState>, Vec<mpsc::Sender<()>>) {
        let (mut appends, mut beginnings, mut releases) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..count {
            let ((begin, begun), (release, released)) = (oneshot::channel::<()>(), mpsc::channel::<()>());
            appends.push(appender.append(DirIndex::FIRST, Bytes::new(), move |_: Bytes| {
                begin.send(()).unwrap();
                may_block(|| released.recv_timeout(PATIENCE)).unwrap();
                PAUSE
            }));
            beginnings.push(begun);
            releases.push(release);
        }
        appends.extend(others);
        let states = appender.run(appends, Instant::now() + WAIT).await;
        for begun in beginnings {
            begun.await.unwrap();
        }
        (states, releases)
    }

    fn is_late(state: &AppendState) -> bool {
        matches!(state, AppendState::Late(_))
    }

    async fn all_end(states: Vec<AppendState>) {
        for state in states {
            let pause = match state {
                AppendState::Ended(pause) => pause,
                AppendState::Late(pause) => pause.await,
            };
            assert_eq!(pause, PAUSE);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn quick_appends_share_one_task_and_end_before_the_next_request() {
        let (mut appender, (send, tasks), mut appends) = (Appender::new(), mpsc::channel(), Vec::new());
        for _ in 0..3 * THREADS {
            let send = send.clone();
            appends.push(appender.append(DirIndex::FIRST, Bytes::new(), move |_: Bytes| {
                send.send(tokio::task::id()).unwrap();
                PAUSE
            }));
        }
        let states = appender.run(appends, Instant::now() + WAIT).await;
        assert!(!states.iter().any(is_late));
        let tasks: Vec<tokio::task::Id> = tasks.try_iter().collect();
        assert_eq!(tasks, vec![tasks[0]; 3 * THREADS]);
    }

    #[test]
    fn held_writes_delay_neither_the_rest_of_their_response_nor_the_next_one() {
        on_one_worker(async {
            let mut appender = Appender::new();
            let behind = vec![quick(&mut appender, 1, 1)];
            let (mut held, releases) = hold(&mut appender, 2, behind).await;
            all_end(held.split_off(2)).await;
            let next = vec![quick(&mut appender, 2, 2)];
            all_end(appender.run(next, Instant::now() + WAIT).await).await;

            assert!(held.iter().all(is_late));
            for release in releases {
                release.send(()).unwrap();
            }
            all_end(held).await;
        });
    }

    #[test]
    fn appends_for_a_blocked_directory_wait_without_a_thread_and_keep_a_limited_number_of_bytes() {
        on_one_worker(async {
            let mut appender = Appender::new();
            let (held, releases) = hold(&mut appender, THREADS, Vec::new()).await;
            let further = vec![quick(&mut appender, 1, 1), quick(&mut appender, WAITING_BYTES, 0)];
            let further = appender.run(further, Instant::now() + 2 * PATIENCE).await;
            assert!(further.iter().all(is_late));
            for release in releases {
                release.send(()).unwrap();
            }
            all_end(held).await;
            all_end(further).await;
        });
    }
}

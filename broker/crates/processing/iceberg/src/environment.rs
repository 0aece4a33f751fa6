//! What the writers of several tables share: the seams, a directory, and a budget of memory.

use crate::TableError;
use crate::error::Result;
use futures::future::BoxFuture;
use millrace_model::{Clock, Offload, Random, Timestamp, duration_of};
use millrace_storage::io::Disk;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinHandle;

/// What the writers of several tables share.
#[derive(Debug)]
pub struct Environment {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) offload: Arc<dyn Offload>,
    pub(crate) directory: PathBuf,
    /// The bytes for the rows and the unfinished files of all tables. The one rewrite takes about as much again.
    pub(crate) memory: usize,
    /// The rewrites and the large merges of indexes take turns.
    pub(crate) rewrites: Semaphore,
    used: AtomicUsize,
    users: AtomicUsize,
}

impl Environment {
    /// Creates an environment whose tables take about `memory` bytes for rows and files, maintenance included.
    /// Their indexes are files without names on the volume of `directory`, which is created when it is needed.
    pub fn new(
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
        disk: Arc<dyn Disk>,
        offload: Arc<dyn Offload>,
        directory: PathBuf,
        memory: usize,
    ) -> Arc<Self> {
        let (used, users, rewrites) = (AtomicUsize::new(0), AtomicUsize::new(0), Semaphore::new(1));
        Arc::new(Self { clock, random, disk, offload, directory, memory: memory / 2, rewrites, used, users })
    }

    /// Returns the bytes of the rows that are encoded or sorted at once.
    pub(crate) const fn batch_size(&self) -> usize {
        self.memory / 8
    }

    pub(crate) fn now(&self) -> Moment {
        Moment { wall: self.clock.now(), monotonic: self.clock.monotonic() }
    }

    /// Runs a future on the threads that may block, so it can compute and use the disk. It holds no thread while it waits.
    pub(crate) async fn offloaded<T: Send + 'static>(&self, mut work: BoxFuture<'static, T>) -> Result<T> {
        let signal = Arc::new(Signal(Notify::new()));
        loop {
            let (waker, runtime) = (Waker::from(Arc::clone(&signal)), Handle::current());
            let polled = self.offload.call(move || {
                let _entered = runtime.enter();
                (work.as_mut().poll(&mut Context::from_waker(&waker)), work)
            });
            match polled.await.ok_or_else(interrupted)? {
                (Poll::Ready(result), _) => return Ok(result),
                (Poll::Pending, rest) => work = rest,
            }
            signal.0.notified().await;
        }
    }
}

pub(crate) fn interrupted() -> TableError {
    TableError::Unavailable("the work on the table was interrupted".into())
}

/// A task that ends with its writer.
pub(crate) struct Job<T>(JoinHandle<Result<T>>);

impl<T: Send + 'static> Job<T> {
    pub fn spawn(environment: &Arc<Environment>, work: BoxFuture<'static, T>) -> Self {
        let environment = Arc::clone(environment);
        Self(tokio::spawn(async move { environment.offloaded(work).await }))
    }

    /// Takes the result of a job that has finished.
    pub async fn take(job: &mut Option<Self>) -> Result<Option<T>> {
        let Some(mut job) = job.take_if(|it| it.0.is_finished()) else { return Ok(None) };
        (&mut job.0).await.map_err(|_| interrupted())?.map(Some)
    }
}

impl<T> Drop for Job<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

struct Signal(Notify);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// A time on both clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment {
    pub monotonic: Timestamp,
    pub wall: Timestamp,
}

impl Moment {
    /// Returns the time since `earlier` on the faster clock, so that a clock that is set back delays nothing.
    pub fn since(self, earlier: Self) -> Duration {
        duration_of(self.wall.since(earlier.wall).max(self.monotonic.since(earlier.monotonic)))
    }
}

/// The part of the budget that one table uses.
pub(crate) struct Share {
    environment: Arc<Environment>,
    bytes: usize,
}

impl Share {
    pub fn new(environment: &Arc<Environment>) -> Self {
        Self { environment: Arc::clone(environment), bytes: 0 }
    }

    pub fn set(&mut self, bytes: usize) {
        let Environment { used, users, .. } = &*self.environment;
        used.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
        users.fetch_add(usize::from(bytes > 0).wrapping_sub(usize::from(self.bytes > 0)), Relaxed);
        self.bytes = bytes;
    }

    /// Returns true if the budget is exceeded, and this table has more than an equal part of it.
    pub fn is_excessive(&self) -> bool {
        let Environment { used, users, memory, .. } = &*self.environment;
        used.load(Relaxed) > *memory && self.bytes > memory / users.load(Relaxed).max(1)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}

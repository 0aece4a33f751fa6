//! The background tasks of a node. A task that panics or ends is started again, because a missing task has late and
//! severe effects: without retention the disk fills up, and without `flush.ms` a power loss removes more records.

use futures::FutureExt;
use futures::future::BoxFuture;
use std::any::Any;
use std::future::{Future, pending};
use std::panic::AssertUnwindSafe;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// The delay before a task is started again. It doubles each time, up to [`LONGEST_DELAY`].
const FIRST_DELAY: Duration = Duration::from_secs(1);
const LONGEST_DELAY: Duration = Duration::from_secs(60);

/// Runs a background task. If it panics or ends, this is logged, and it is started again after a delay. Each start gets a
/// clone of `handles`.
pub fn keep_running<H: Clone + Send + 'static, F: Future<Output = ()> + Send + 'static>(
    task: &'static str,
    handles: H,
    start: impl Fn(H) -> F + Send + 'static,
) -> JoinHandle<()> {
    supervise(task, Box::new(move || start(handles.clone()).boxed()))
}

/// The part of [`keep_running`] that is compiled only once.
fn supervise(task: &'static str, start: Box<dyn Fn() -> BoxFuture<'static, ()> + Send>) -> JoinHandle<()> {
    tokio::spawn(async move {
        let mut delay = FIRST_DELAY;
        loop {
            let started = Instant::now();
            let cause = match AssertUnwindSafe(start()).catch_unwind().await {
                Ok(()) => "it returned".to_owned(),
                Err(panic) => format!("it panicked: {}", message(&*panic)),
            };
            if started.elapsed() >= LONGEST_DELAY {
                delay = FIRST_DELAY;
            }
            tracing::error!(task, cause, delay_s = delay.as_secs(), "a background task has ended; it is started again");
            sleep(delay).await;
            delay = (2 * delay).min(LONGEST_DELAY);
        }
    })
}

/// Runs a task that may end, for example because a config disables it, and then waits for ever.
pub async fn once(task: impl Future<Output = ()>) {
    task.await;
    pending().await
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("without a message")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[tokio::test(start_paused = true)]
    async fn a_background_task_that_panics_or_ends_is_started_again() {
        let starts = Arc::new(AtomicU32::new(0));
        let task = keep_running("test", Arc::clone(&starts), |counted| {
            let start = counted.fetch_add(1, Ordering::Relaxed);
            async move {
                match start {
                    0 => panic!("on purpose"),
                    1 => {}
                    _ => pending().await,
                }
            }
        });
        sleep(Duration::from_millis(999)).await;
        assert_eq!(starts.load(Ordering::Relaxed), 1);
        sleep(Duration::from_millis(2)).await;
        assert_eq!(starts.load(Ordering::Relaxed), 2);
        sleep(Duration::from_secs(3600)).await;
        assert_eq!(starts.load(Ordering::Relaxed), 3, "the third one runs");
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
    }
}

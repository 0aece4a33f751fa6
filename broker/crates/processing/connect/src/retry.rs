//! Repeats the requests that tasks send to the brokers.

use millrace_client::{Backoff, Retry};
use millrace_plugin_host::connector::Failure;
use std::fmt::Display;
use std::time::Duration;

/// How requests to the brokers are repeated before the task is opened again and reports the error. Errors are usual while
/// a leader or a coordinator changes.
pub(crate) const fn retry<E>() -> Retry<E> {
    let first_pause = Duration::from_millis(5);
    let longest_pause = Duration::from_millis(250);
    Retry { first_pause, longest_pause, ..Retry::within(Duration::from_secs(30)) }
}

/// Repeats a request to the brokers.
pub(crate) async fn retried<T, E: Display, F: Future<Output = Result<T, E>>>(
    request: impl Fn() -> F,
) -> Result<T, Failure> {
    retry().run(request).await.map_err(Failure::retriable)
}

/// The pauses of [`retried`], for attempts that change the state of their task.
pub(crate) fn retries() -> Backoff {
    retry::<()>().backoff()
}

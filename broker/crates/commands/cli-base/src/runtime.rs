//! Runs the futures of a command.
//!
//! The generic functions only box their future, so that tokio's `block_on` is compiled once.

use crate::error::CliError;
use futures::FutureExt;
use futures::future::{BoxFuture, LocalBoxFuture};
use std::io;
use std::time::Duration;
use tokio::runtime::Builder;

/// Runs a future in a new runtime.
pub fn in_runtime<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let mut outcome = None;
    block_on(work.map(|result| outcome = Some(result)).boxed_local()).map_err(no_threads)?;
    outcome.ok_or_else(unfinished)?
}

/// Waits for a future on a thread of its own, so the caller may be inside a runtime or outside.
pub fn wait_for<T: Send>(work: impl Future<Output = T> + Send) -> Result<T, CliError> {
    let mut outcome = None;
    block_on_new_thread(work.map(|value| outcome = Some(value)).boxed()).map_err(no_threads)?;
    outcome.ok_or_else(unfinished)
}

fn block_on(work: LocalBoxFuture<'_, ()>) -> io::Result<()> {
    let runtime =
        Builder::new_multi_thread().enable_all().thread_name("millrace-io").thread_keep_alive(Duration::MAX).build()?;
    // A thread for blocking work starts now and stays, so names are still looked up if the system refuses further ones.
    runtime.block_on(runtime.spawn_blocking(|| {})).map_err(io::Error::other)?;
    runtime.block_on(work);
    Ok(())
}

fn block_on_new_thread(work: BoxFuture<'_, ()>) -> io::Result<()> {
    let run = || Builder::new_current_thread().enable_all().build().map(|runtime| runtime.block_on(work));
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, run)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Returns the error of a command whose runtime cannot start.
pub fn no_threads(error: io::Error) -> CliError {
    CliError::new(format!("no threads can be started: {error}"))
}

/// The error for a future without an outcome. A runtime returns only after its future has ended.
fn unfinished() -> CliError {
    CliError::new("the command has ended before its work")
}

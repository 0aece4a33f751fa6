//! The log and the async runtime of a process that runs a node.

use futures::FutureExt;
use millrace_cli_base::error::CliError;
use millrace_cli_base::escape::for_terminal;
use millrace_cli_base::runtime::no_threads;
use millrace_http::{LogLevels, log_filter};
use millrace_node::new_process_runtime;
use std::future::Future;
use std::io::{IsTerminal, Write};
use tracing_subscriber::EnvFilter;

/// Gets whole lines of the log, which plugins and clients may have chosen parts of, and writes them to stderr.
struct EscapedLog {
    colours: bool,
}

impl Write for EscapedLog {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        std::io::stderr().write_all(for_terminal(line, self.colours).as_bytes()).map(|()| line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        std::io::stderr().flush()
    }
}

/// Writes the log to stderr.
pub(super) fn start_log(default: &str) {
    // The loggers keep the names that the operator has written.
    let written = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(default));
    let directives = written.to_string();
    let filter = log_filter(&directives).unwrap_or(written);
    let colours = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    // With `log_internal_errors`, a failed write to the log is reported on stderr, which is the log itself, and a
    // second failure panics. A full disk would then end every task that logs. Without it, such lines are lost.
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(move || EscapedLog { colours })
        .with_ansi(colours)
        .log_internal_errors(false)
        .with_filter_reloading();
    let handle = log.reload_handle();
    // A program that embeds the command line may have installed its own subscriber.
    if log.try_init().is_ok() {
        LogLevels::install(&directives, move |filter| handle.reload(filter).map_err(|error| error.to_string()));
    }
}

/// Runs a future in a new runtime that is set up for a node.
pub(super) fn in_runtime<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let runtime = new_process_runtime().map_err(no_threads)?;
    // Without the box, rustc compiles the whole future once for each way in which tokio can poll it.
    runtime.block_on(work.boxed_local())
}

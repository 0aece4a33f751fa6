//! The part of a query that moves between its task and guest threads: the runner, the rows, and what became of the records.

use super::rows::ResultRows;
use super::runner::{PlanRunner, RunnerOutput};
use millrace_api::{ErrorKind, SqlProgress};
use millrace_control::ControlError;
use millrace_model::{Message, message};
use millrace_plugin_host::CancelToken;
use millrace_plugins::{Plugins, RecordOrigin};
use std::time::Duration;
use tokio::time::Instant;

/// The time after which a job begins no further step, so that other queries and searches get their turns.
const JOB_TIME: Duration = Duration::from_millis(100);
/// Maximum number of faulty records that are named.
const NAMED_FAULTS: usize = 10;

pub(super) struct Execution {
    pub plugins: Plugins,
    pub runner: PlanRunner,
    pub rows: ResultRows,
    /// The figures, except for those of the readers.
    pub progress: SqlProgress,
    pub memory_limit: u64,
    pub halts: bool,
    /// Whether the runner may have work.
    pub is_busy: bool,
    /// The record that has ended the query. The rows before it are still sent, and can complete a `LIMIT`.
    pub fault: Option<String>,
}

impl Drop for Execution {
    /// To free millions of entries would keep a thread from its sockets. A guest thread, which is in no runtime, can do it itself.
    fn drop(&mut self) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let kept = (std::mem::take(&mut self.runner), std::mem::take(&mut self.rows));
            runtime.spawn(self.plugins.in_background(move |_| drop(kept)));
        }
    }
}

impl Execution {
    /// Works until there are rows to send, until nothing is left, or until its turn is over. It blocks.
    pub fn work(&mut self, cancel: &CancelToken) -> Result<(), ControlError> {
        let began = Instant::now();
        while self.is_busy && !self.rows.has_page() && began.elapsed() < JOB_TIME && !cancel.is_cancelled() {
            let outcome = self.runner.work(cancel);
            match &outcome {
                Ok(Some(RunnerOutput { results, faults, late })) => {
                    self.rows.add(results);
                    self.progress.late += late;
                    self.add_faults(faults, faults.len() as u64);
                    self.is_busy = !self.halts || faults.is_empty();
                }
                Ok(None) | Err(_) => self.is_busy = false,
            }
            // This comes first, because a step whose state is full would give the advice for a topic file.
            self.check_memory()?;
            outcome.map_err(|error| ControlError::Other { kind: ErrorKind::Refused, reason: Message::of(&error) })?;
        }
        self.progress.absent_fields = self.runner.absent_fields();
        self.progress.withheld = self.runner.withheld().map(str::to_owned).collect();
        Ok(())
    }

    /// Applies the fault policy to `count` records, of which these are the first.
    pub fn add_faults(&mut self, first: &[(RecordOrigin, String)], count: u64) {
        let mut described = first.iter().map(|fault| self.runner.describe(fault));
        if self.halts {
            self.fault = described.next().or(self.fault.take());
        } else {
            self.progress.dropped += count;
            self.progress.faults.extend(described.take(NAMED_FAULTS - self.progress.faults.len()));
        }
    }

    fn check_memory(&mut self) -> Result<(), ControlError> {
        self.progress.memory_bytes = self.runner.memory() + self.rows.memory();
        if self.progress.memory_bytes <= self.memory_limit {
            return Ok(());
        }
        let reason = message!(
            "the query needs more than its {} MiB of memory; read a shorter time, select fewer rows or columns, give ORDER BY \
             a LIMIT, give followed windows a grace period, or define a topic by the query",
            self.memory_limit >> 20
        );
        Err(ControlError::Other { kind: ErrorKind::TooLarge, reason })
    }
}

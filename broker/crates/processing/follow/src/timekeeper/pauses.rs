//! How the stream time of a query advances while a source has no records.
//!
//! ```text
//! source ──rows, and the time that it has reached──▶ later task
//!    │   ◀─────────────── asks for a time ─────────────┘
//!    └─ a record is behind that time ─▶ time log ─▶ rebuild
//! ```
//!
//! A later task never passes an idle partition, and never closes a window by the clock. It commits the time that it would
//! take for those reasons as a request. The task on each quiet partition of its sources then commits that time as its
//! own, and stamps no further row with an earlier one. So all that a pause changes are the stamps of one source.
//!
//! Invariants:
//! - No row is processed at a later stream time than that of its stamp.
//! - If an advance can change what becomes of a record, the transaction of that record adds it to the time log.

use super::Timekeeper;
use super::requests::{Request, Requests};
use crate::FollowError;
use crate::progress::{Progress, timestamps};
use crate::task::Task;
use crate::time_log::{Advance, Replay, TimeLog};
use millrace_client::Producer;
use millrace_model::{Batch, Offset, duration_of};
use millrace_plugins::{KeyedStore, Processed};
use std::sync::Arc;
use tokio::sync::watch;

/// An advance that is not in the time log, and that the present records may be behind.
#[derive(Clone, Copy, Debug)]
struct Unlogged {
    advance: Advance,
    /// It matters to a record before this time.
    matters_before: i64,
    matters: bool,
}

/// What a task knows about the pauses of its query.
#[derive(Debug, Default)]
pub(super) struct Pauses {
    /// The stream time of a later task if its idle upstream partitions follow the others.
    pub expected: i64,
    /// What the task on a source is asked for.
    requests: Option<(Arc<Requests>, watch::Receiver<Option<Request>>)>,
    replay: Option<Replay>,
    log: TimeLog,
    unlogged: Option<Unlogged>,
}

impl Pauses {
    /// Waits until the requests change. Returns `None` at once if there can be none.
    pub async fn next_request(&mut self) -> Option<()> {
        self.requests.as_mut()?.1.changed().await.ok()
    }
}

impl Timekeeper {
    /// Returns true for a later task of a query that takes its time only from the sources.
    pub fn asks_for_time(&self) -> bool {
        self.lineage.has_time_logs && self.merge.is_some() && !self.ignores_time()
    }

    /// Asks for a time or advances to one, in place of closing windows by the clock. Returns true if that has to be committed.
    pub(super) fn pass_pause(&mut self, task: &Task, has_caught_up: bool, state: Option<&KeyedStore>) -> bool {
        let has_askers = self.lineage.source.as_ref().is_some_and(|source| !source.askers.is_empty());
        if has_askers != self.pauses.requests.is_some() {
            let requests = has_askers.then(|| task.chain.time.requests(task));
            self.pauses.requests = requests.map(|it| (Arc::clone(&it), it.latest.clone()));
        }
        let before = self.progress;
        if self.asks_for_time() {
            let closing = self.take_timeout(state);
            self.ask(closing, state);
        } else if self.lineage.source.is_some() {
            let closing = self.take_timeout(state);
            self.progress.advanced = before.advanced.max(closing).max(self.granted(has_caught_up));
        }
        self.progress != before
    }

    /// Returns the time up to which `idle-timeout` has something to close. Old records may follow, so it goes no further.
    fn take_timeout(&mut self, state: Option<&KeyedStore>) -> i64 {
        let until = std::mem::take(&mut self.timed_out);
        state.filter(|state| state.is_due(until)).map_or(0, |state| until.min(self.last_due(state)))
    }

    fn last_due(&self, state: &KeyedStore) -> i64 {
        self.progress.last_due.max(state.last_request())
    }

    fn ask(&mut self, closing: i64, state: Option<&KeyedStore>) {
        let Some(survey) = &self.survey else { return };
        let reached = survey.reached().max(self.releases.current.time);
        let expected = self.pauses.expected;
        let is_awaited = self.lineage.feeds_aggregate
            || self.merge.as_ref().is_some_and(|merge| merge.next_time().is_some())
            || state.is_some_and(|state| state.is_due(expected));
        let wanted = closing.max(if is_awaited { expected } else { 0 });
        let asked = self.progress.asks;
        // A request rises only after it was granted, or each moment of the clock would cost a transaction.
        let is_new = asked <= reached && wanted > reached;
        self.progress.asks = if is_new { wanted } else { asked.min(wanted.max(reached)) };
    }

    /// Returns the time that the task on a source is asked for, if that is known.
    fn request(&self) -> Option<i64> {
        let Some((_, latest)) = &self.pauses.requests else { return Some(0) };
        latest.borrow().filter(|request| request.lineage == self.lineage.since).map(|request| request.time)
    }

    /// Returns true if it is asked for a time that it has not reached.
    pub(super) fn is_asked(&self) -> bool {
        self.request().is_some_and(|time| time > self.progress.time)
    }

    /// Returns true if it has had no time yet. The later tasks may have one, because partitions can be added.
    const fn is_new(&self) -> bool {
        self.progress.read == 0 && self.progress.advanced == 0
    }

    /// Returns true if its first records have to wait until it knows the time of the later tasks.
    pub(super) fn awaits_requests(&self) -> bool {
        self.is_new() && self.request().is_none()
    }

    /// Returns the requested time, unless the pause for which it was asked has ended since.
    fn granted(&self, has_caught_up: bool) -> i64 {
        let pause = duration_of(self.clock.monotonic().since(self.last_read));
        let has_paused = has_caught_up && self.lineage.source.as_ref().is_some_and(|it| pause >= it.least_pause);
        self.request().filter(|_| self.is_asked() && (has_paused || self.is_new())).unwrap_or(0)
    }

    /// Adds what has to outlast the task to a progress at the stream time `input`.
    pub(super) fn with_pauses(&self, progress: Progress, input: i64, state: Option<&KeyedStore>) -> Progress {
        let closing = state.filter(|_| self.lineage.has_time_logs && self.can_time_out);
        Progress {
            asks: if self.asks_for_time() { progress.asks.max(input) } else { 0 },
            last_due: closing.map_or(0, |state| self.last_due(state)),
            replays: self.pauses.replay.is_some(),
            ..progress
        }
    }

    /// Finds the advances of an earlier build, for a task that begins at an offset with this progress.
    pub async fn begin_time_log(
        &mut self,
        task: &Task,
        offset: Offset,
        committed: Progress,
    ) -> Result<(), FollowError> {
        (self.pauses.log, self.pauses.replay) = (TimeLog::default(), None);
        let lineage = task.chain.time.lineage(task);
        if let Some(source) = lineage.source.as_ref().filter(|_| committed.replays || committed.read == 0) {
            self.pauses.replay = Box::pin(Replay::open(task, source, offset)).await?;
        }
        Ok(())
    }

    /// Repeats the advances before the record at an offset, and returns the offset of the next one.
    pub async fn repeat_advances(&mut self, task: &Task, offset: Offset) -> Result<Offset, FollowError> {
        while let Some(replay) = &mut self.pauses.replay {
            match Box::pin(replay.peek(task)).await? {
                None => self.pauses.replay = None,
                Some(next) if next.offset > offset => return Ok(next.offset),
                Some(Advance { time, .. }) => {
                    replay.pop();
                    self.progress.advanced = self.progress.advanced.max(time);
                    // The advances of a twin are logged again, because that can be deleted.
                    self.progress.logged = self.progress.logged.max(if replay.is_own { time } else { 0 });
                }
            }
        }
        Ok(Offset::new(i64::MAX))
    }

    /// Prepares for the records of a source from an offset on. Returns the least stream time that they have.
    pub fn begin_records(&mut self, offset: Offset) -> i64 {
        self.pauses.unlogged = None;
        let Some(source) = &self.lineage.source else { return 0 };
        let Progress { read, written, advanced, logged, .. } = self.progress;
        let stream_time = self.stream_time(offset);
        let (time, of_records) = match self.has_time_column() {
            true => (stream_time.min(written).max(advanced), written),
            false => (stream_time, read),
        };
        // The time of a mixed topic never follows from its records. Most of its advances must not cost an entry.
        let (known, slack) = if self.lineage.is_mixed { (logged, source.grace) } else { (logged.max(of_records), 0) };
        let advance = Advance { offset, time };
        let unlogged = Unlogged { advance, matters_before: time.saturating_sub(slack), matters: false };
        self.pauses.unlogged = Some(unlogged).filter(|_| time > known);
        stream_time
    }

    /// Returns true if the rows for later tasks have the times of a column, and not those of their records.
    fn has_time_column(&self) -> bool {
        self.query.is_some_and(|role| role.sets_time && role.feeds_task)
    }

    /// Notes whether the records or the results of a step are behind an advance that is not in the time log.
    pub(super) fn watch_for_delays(
        &mut self,
        records: &Batch,
        processed: &Processed,
        (are_read, are_written): (bool, bool),
    ) -> Result<(), FollowError> {
        let timed = match self.has_time_column() {
            true => are_written.then(|| processed.batch.as_ref().unwrap_or(records)),
            false => are_read.then_some(records),
        };
        if let Some((unlogged, timed)) = self.pauses.unlogged.as_mut().zip(timed) {
            unlogged.matters |= timestamps(timed)?.into_iter().any(|time| time < unlogged.matters_before);
        }
        Ok(())
    }

    /// Adds the advance before the last records to the open transaction, if it matters to them. The source begins at `log_start`.
    pub async fn log_advance(
        &mut self,
        task: &Task,
        producer: &mut Producer,
        log_start: Offset,
    ) -> Result<(), FollowError> {
        let unlogged = self.pauses.unlogged.take().filter(|unlogged| unlogged.matters);
        if let Some((Unlogged { advance, .. }, source)) = unlogged.zip(self.lineage.source.as_ref()) {
            Box::pin(self.pauses.log.append(task, &source.log, producer, (advance, log_start))).await?;
            self.progress.logged = advance.time;
        }
        Ok(())
    }
}

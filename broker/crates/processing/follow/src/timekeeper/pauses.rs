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
//! Invariant: no row is processed at a later stream time than that of its stamp.

use super::Timekeeper;
use super::requests::{Request, Requests};
use crate::task::Task;
use millrace_model::{Offset, Timestamp, duration_of};
use millrace_plugins::KeyedStore;
use std::sync::Arc;
use tokio::sync::watch;

/// What a task knows about the pauses of its query.
#[derive(Debug, Default)]
pub(super) struct Pauses {
    /// The stream time of a later task if its idle upstream partitions follow the others.
    pub expected: i64,
    /// The stream time, and since when it has had it by the monotonic clock.
    standing: Option<(i64, Timestamp)>,
    /// What the task on a source is asked for.
    requests: Option<(Arc<Requests>, watch::Receiver<Option<Request>>)>,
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
    pub(super) fn pass_pause(
        &mut self,
        task: &Task,
        (offset, end): (Offset, Offset),
        state: Option<&KeyedStore>,
    ) -> bool {
        let has_askers = self.lineage.source.as_ref().is_some_and(|source| !source.askers.is_empty());
        if has_askers != self.pauses.requests.is_some() {
            let requests = has_askers.then(|| task.chain.time.requests(task));
            self.pauses.requests = requests.map(|it| (Arc::clone(&it), it.latest.clone()));
        }
        let before = self.progress;
        if !self.asks_for_time() && self.lineage.source.is_none() {
            return false;
        }
        let closing = self.take_timeout(state).max(self.next_moment(task, offset, state));
        match self.lineage.source {
            // On a backlog, only the time log may advance the time.
            Some(_) if offset < end => self.progress.advanced = before.advanced.max(self.granted(false)),
            Some(_) => self.progress.advanced = before.advanced.max(closing).max(self.granted(true)),
            None => self.ask(closing, state),
        }
        self.progress != before
    }

    /// Returns the time up to which `idle-timeout` has something to close. Old records may follow, so it goes no further.
    fn take_timeout(&mut self, state: Option<&KeyedStore>) -> i64 {
        let until = std::mem::take(&mut self.timed_out);
        state.filter(|state| state.is_due(until)).map_or(0, |state| until.min(state.last_request()))
    }

    /// Returns the next millisecond if rows wait for it, and the time has stood for `idle-timeout`. All rows do after a
    /// record from the future, whether or not the source pauses.
    fn next_moment(&mut self, task: &Task, offset: Offset, state: Option<&KeyedStore>) -> i64 {
        let (time, now) = (self.time_reached(offset), self.clock.monotonic());
        let since = self.pauses.standing.filter(|(known, _)| *known == time).map_or(now, |(_, since)| since);
        self.pauses.standing = Some((time, since));
        let timeout = task.chain.main.follow.time.idle_timeout_ms;
        let has_stood = time > 0 && timeout.is_some_and(|timeout| now.since(since).unsigned_abs() >= timeout);
        let next = time.saturating_add(1);
        if has_stood && state.is_some_and(|state| state.is_due(next)) { next } else { 0 }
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

    /// Returns the requested time, unless the pause for which it was asked has ended since. The [next moment](Self::next_moment)
    /// needs none.
    fn granted(&self, has_caught_up: bool) -> i64 {
        let pause = duration_of(self.clock.monotonic().since(self.last_read));
        let has_paused = self.lineage.source.as_ref().is_some_and(|it| pause >= it.least_pause);
        let Some(time) = self.request().filter(|_| self.is_asked()) else { return 0 };
        let is_next = time - 1 == self.progress.time;
        if self.is_new() || has_caught_up && (has_paused || is_next) { time } else { 0 }
    }
}

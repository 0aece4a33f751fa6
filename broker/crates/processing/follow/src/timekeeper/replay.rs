//! Lets a rebuild give the records of a source the stream times that they have had.
//!
//! Invariant: if a time that does not follow from the records can change what becomes of one of them, the transaction of
//! that record adds it to the [time log](crate::time_log).

use super::Timekeeper;
use crate::FollowError;
use crate::progress::{Progress, timestamps};
use crate::task::Task;
use crate::time_log::{Entry, Replay, TimeLog};
use crate::writer::Writer;
use millrace_model::{Batch, Offset};
use millrace_plugins::Processed;

/// A time that is not in the time log.
#[derive(Clone, Copy, Debug)]
struct Unlogged {
    time: i64,
    /// Whether it can change what becomes of one of the present records.
    matters: bool,
}

/// The times of the records that a task is processing.
#[derive(Clone, Copy, Debug)]
struct Watch {
    offset: Offset,
    /// The time that they have at least. It matters to a record that is more than `slack` before it.
    least: Option<Unlogged>,
    /// The time of the upstream partitions, if that limits the times of a column. It matters to a row that is more than
    /// `slack` before the `latest` one.
    upstream: Option<Unlogged>,
    latest: i64,
    slack: i64,
}

impl Watch {
    fn note(&mut self, time: i64) {
        let time_with_slack = time.saturating_add(self.slack);
        self.least.iter_mut().for_each(|least| least.matters |= time_with_slack < least.time);
        self.upstream.iter_mut().for_each(|upstream| upstream.matters |= time_with_slack < self.latest);
        self.latest = self.latest.max(time);
    }
}

/// The time log of the task on a source.
#[derive(Debug, Default)]
pub(super) struct Logging {
    /// It is there until the task has caught up.
    pub replay: Option<Replay>,
    log: TimeLog,
    watch: Option<Watch>,
}

impl Logging {
    /// Returns the time of the upstream partitions for the record at an offset, where the task has found `own`.
    pub fn upstream_time(&self, offset: Offset, own: i64) -> i64 {
        match self.replay.as_ref().and_then(|replay| replay.upstream_from(offset)) {
            Some(entry) if entry.offset <= offset => entry.time,
            // The time cannot go back for the next entry.
            Some(entry) => own.min(entry.time),
            None => own,
        }
    }

    fn has_upstream_time(&self, offset: Offset) -> bool {
        let own = self.replay.as_ref().filter(|replay| replay.is_own);
        own.and_then(|replay| replay.upstream_from(offset)).is_some_and(|entry| entry.offset <= offset)
    }
}

impl Timekeeper {
    /// Finds the entries of an earlier build, for a task that begins at an offset with this progress.
    pub async fn begin_time_log(
        &mut self,
        task: &Task,
        offset: Offset,
        committed: Progress,
    ) -> Result<(), FollowError> {
        self.logging = Logging::default();
        let lineage = task.chain.time.lineage(task).get();
        if let Some(source) = lineage.source.as_ref().filter(|_| committed.replays || committed.read == 0) {
            self.logging.replay = Some(Box::pin(Replay::open(task, source, offset)).await?);
        }
        Ok(())
    }

    /// Repeats the pauses before the record at an offset. Returns the offset before which the next records must end.
    pub async fn follow_time_log(&mut self, task: &Task, offset: Offset) -> Result<Option<Offset>, FollowError> {
        let Some(replay) = &mut self.logging.replay else { return Ok(None) };
        let (advanced, end) = Box::pin(replay.pass(task, offset)).await?;
        self.progress.advanced = self.progress.advanced.max(advanced);
        // The entries of a twin are logged again, because that can be deleted.
        self.progress.logged = self.progress.logged.max(if replay.is_own { advanced } else { 0 });
        Ok(end)
    }

    /// Prepares for the records of a source from an offset on. Returns the least stream time that they have.
    pub fn begin_records(&mut self, offset: Offset) -> i64 {
        self.logging.watch = None;
        let Some(source) = &self.lineage.source else { return 0 };
        let Progress { read, written, advanced, logged, .. } = self.progress;
        let (stream_time, is_mixed) = (self.stream_time(offset), self.lineage.is_mixed);
        let is_limited = is_mixed && self.has_time_column();
        let (least, latest) = if self.has_time_column() { (advanced, written) } else { (stream_time, read) };
        if is_limited {
            // The stamps then depend on nothing but the rows so far and the present time.
            self.progress.stamp = self.progress.stamp.max(written.min(stream_time));
        }
        // The time of a mixed topic never follows from its records. Most of its advances must not cost an entry.
        let (known, slack) = if is_mixed { (logged, source.grace) } else { (logged.max(latest), 0) };
        let unlogged = |time| Unlogged { time, matters: false };
        let least = (least > known).then(|| unlogged(least));
        let upstream = (is_limited && !self.logging.has_upstream_time(offset)).then(|| unlogged(stream_time));
        self.logging.watch = least.or(upstream).map(|_| Watch { offset, least, upstream, latest, slack });
        stream_time
    }

    /// Returns true if the rows for later tasks have the times of a column, and not those of their records.
    fn has_time_column(&self) -> bool {
        self.query.is_some_and(|role| role.sets_time && role.feeds_task)
    }

    /// Notes the times of the records or the results of a step.
    pub(super) fn watch_times(
        &mut self,
        records: &Batch,
        processed: &Processed,
        (are_read, are_written): (bool, bool),
    ) -> Result<(), FollowError> {
        let timed = match self.has_time_column() {
            true => are_written.then(|| processed.batch.as_ref().unwrap_or(records)),
            false => are_read.then_some(records),
        };
        if let Some((watch, timed)) = self.logging.watch.as_mut().zip(timed) {
            timestamps(timed)?.into_iter().for_each(|time| watch.note(time));
        }
        Ok(())
    }

    /// Adds the times that have mattered to the records before `end` to the open transaction. The source begins at `log_start`.
    pub async fn end_records(
        &mut self,
        task: &Task,
        writer: &mut Writer,
        (log_start, end): (Offset, Offset),
    ) -> Result<(), FollowError> {
        let Some((watch, source)) = self.logging.watch.take().zip(self.lineage.source.as_ref()) else { return Ok(()) };
        let entry = |unlogged: Option<Unlogged>, end| {
            unlogged.filter(|it| it.matters).map(|it| Entry { offset: watch.offset, end, time: it.time })
        };
        let least = entry(watch.least, None);
        self.progress.logged = least.map_or(self.progress.logged, |entry| entry.time);
        let entries = Vec::from_iter(least.into_iter().chain(entry(watch.upstream, Some(end))));
        if !entries.is_empty() {
            Box::pin(self.logging.log.append(task, &source.log, writer, (entries, log_start))).await?;
        }
        Ok(())
    }
}

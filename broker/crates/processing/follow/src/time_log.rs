//! The time log of a query's source: what a rebuild needs to give its records the same stream times, as far as those matter.
//! Each partition of the source has the partition with the same number of a compacted topic.
//!
//! | key | value |
//! |---|---|
//! | `OFFSET` | the time to which a [pause](crate::timekeeper::pauses) has advanced before this record |
//! | `OFFSET-END` | the time of the upstream partitions for these records, if that limits the times of a column |
//!
//! The numbers are in decimal. An entry is deleted when the source no longer has its records.

use crate::lineage::SourceRole;
use crate::task::Task;
use crate::writer::Writer;
use crate::{FollowError, changelog};
use millrace_client::OffsetSpec;
use millrace_metadata::Topic;
use millrace_model::record::encode::HeaderSource;
use millrace_model::record::{NewRecord, RecordView};
use millrace_model::{Compression, Offset};
use millrace_plugins::RoutePartition;
use millrace_topic_io::output::Batches;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// An entry of a time log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub offset: Offset,
    /// With an end, it has the time of the upstream partitions, and otherwise that of a pause.
    pub end: Option<Offset>,
    pub time: i64,
}

impl Entry {
    fn of(record: &RecordView<'_>) -> Option<Self> {
        let key = str::from_utf8(record.key()?).ok()?;
        let mut offsets = key.split('-').map_while(|offset| offset.parse().ok()).map(Offset::new);
        let time = str::from_utf8(record.value()?).ok()?.parse().ok()?;
        Some(Self { offset: offsets.next()?, end: offsets.next(), time })
    }

    fn key(&self) -> String {
        self.end.map_or_else(|| self.offset.to_string(), |end| format!("{}-{end}", self.offset))
    }

    /// Returns true if it is about records before an offset only.
    fn is_before(&self, offset: Offset) -> bool {
        self.end.unwrap_or_else(|| self.offset.next()) <= offset
    }
}

/// Returns the offsets of the task's partition of a time log from `from` on.
async fn stored(task: &Task, log: &Topic, from: Offset) -> Result<Range<Offset>, FollowError> {
    let (client, partition) = (&task.io.client, task.at.partition);
    let start = client.offset(log, partition, OffsetSpec::LogStart).await?;
    Ok(start.max(from)..client.offset(log, partition, OffsetSpec::LastStable).await?)
}

/// Returns the first entries in a range that is not empty, and the offset after them.
async fn read(task: &Task, log: &Topic, range: Range<Offset>) -> Result<(Vec<Entry>, Offset), FollowError> {
    let chunk = task.io.read(log, task.at.partition, range).await?;
    let mut entries = Vec::new();
    chunk.for_each(|record| entries.extend(Entry::of(&record)))?;
    Ok((entries, chunk.next))
}

/// The entries that a task still has to follow.
#[derive(Debug)]
pub(crate) struct Replay {
    log: String,
    /// Whether the log is that of its own query. That of a twin still grows.
    pub is_own: bool,
    /// The offset in the source at which the task has begun.
    from: Offset,
    ahead: VecDeque<Entry>,
    unread: Range<Offset>,
}

impl Replay {
    /// Returns the entries from an offset of the source on. The task must have fenced the earlier ones.
    pub async fn open(task: &Task, source: &SourceRole, from: Offset) -> Result<Self, FollowError> {
        let log = source.log_of_twin.clone().unwrap_or_else(|| source.log.clone());
        let (is_own, unread) = (source.log_of_twin.is_none(), Offset::ZERO..Offset::ZERO);
        let mut replay = Self { log, is_own, from, ahead: VecDeque::new(), unread };
        replay.find_end(task).await?;
        replay.refill(task).await?;
        Ok(replay)
    }

    /// Returns the log, if it has the partition of the task.
    fn topic(&self, task: &Task) -> Option<Arc<Topic>> {
        task.io.cluster.image().topic(&self.log).filter(|log| log.partition(task.at.partition).is_some()).cloned()
    }

    async fn find_end(&mut self, task: &Task) -> Result<(), FollowError> {
        if let Some(log) = self.topic(task) {
            self.unread = stored(task, &log, self.unread.start).await?;
        }
        Ok(())
    }

    async fn refill(&mut self, task: &Task) -> Result<(), FollowError> {
        while self.ahead.is_empty()
            && !self.unread.is_empty()
            && let Some(log) = self.topic(task)
        {
            let (entries, next) = read(task, &log, self.unread.clone()).await?;
            self.ahead.extend(entries.into_iter().filter(|entry| !entry.is_before(self.from)));
            self.unread.start = next;
        }
        Ok(())
    }

    /// Moves on to the record at an offset. Returns the time of the last pause on the way, or 0, and the offset at which
    /// the next entry begins or ends.
    pub async fn pass(&mut self, task: &Task, offset: Offset) -> Result<(i64, Option<Offset>), FollowError> {
        if !self.is_own && self.ahead.is_empty() {
            self.find_end(task).await?;
        }
        let mut advanced = 0;
        loop {
            self.refill(task).await?;
            let Some(&next) = self.ahead.front() else { return Ok((advanced, None)) };
            match next.end {
                _ if next.offset > offset => return Ok((advanced, Some(next.offset))),
                Some(end) if end > offset => return Ok((advanced, Some(end))),
                Some(_) => {}
                None => advanced = advanced.max(next.time),
            }
            self.ahead.pop_front();
        }
    }

    /// Returns the next entry with a time of the upstream partitions, from the record at an offset on.
    pub fn upstream_from(&self, offset: Offset) -> Option<&Entry> {
        self.ahead.iter().find(|entry| entry.end.is_some_and(|end| end > offset))
    }
}

/// Writes the entries of one attempt of a task, and deletes those whose records the source has deleted.
#[derive(Debug, Default)]
pub(crate) struct TimeLog {
    /// The offset of the log before which all entries are deleted.
    cleared: i64,
    /// The start of the source for which none was left to delete.
    cleared_for: i64,
}

impl TimeLog {
    /// Adds entries to the open transaction. The source begins at `log_start`.
    pub async fn append(
        &mut self,
        task: &Task,
        name: &str,
        writer: &mut Writer,
        (entries, log_start): (Vec<Entry>, Offset),
    ) -> Result<(), FollowError> {
        let io = &task.io;
        let creating = task.chain.creating.lock().await;
        let log = changelog::prepare(io, task.at.topic, name).await?;
        drop(creating);
        let deleted = self.outdated(task, &log, log_start).await?.into_iter().map(|it| (it.key(), None));
        let added = entries.into_iter().map(|it| (it.key(), Some(it.time.to_string())));
        let output = io.output(&io.cluster.image(), name)?;
        let mut batches = Batches::new(Compression::None);
        for (key, time) in deleted.chain(added) {
            let (key, value) = (Some(key.as_bytes()), time.as_ref().map(String::as_bytes));
            let record = NewRecord { timestamp: io.clock.now(), key, value, headers: HeaderSource::None };
            batches.append(&output, (task.at.partition, RoutePartition::Same), record, 0)?;
        }
        match writer.produce(io, batches.close()?).await?.pop() {
            Some(refused) => Err(FollowError::TimeRefused { log: name.to_owned(), reason: refused.reason }),
            None => Ok(()),
        }
    }

    /// Returns the next entries before the start of the source.
    async fn outdated(&mut self, task: &Task, log: &Topic, log_start: Offset) -> Result<Vec<Entry>, FollowError> {
        if log_start.get() <= self.cleared_for {
            return Ok(Vec::new());
        }
        let range = stored(task, log, Offset::new(self.cleared)).await?;
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let (mut entries, next) = read(task, log, range).await?;
        if entries.iter().all(|entry| entry.is_before(log_start)) {
            self.cleared = next.get();
        } else {
            self.cleared_for = log_start.get();
        }
        entries.retain(|entry| entry.is_before(log_start));
        Ok(entries)
    }
}

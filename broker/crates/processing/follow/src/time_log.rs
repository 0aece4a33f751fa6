//! The time log of a query's source: the advances of the stream time during [pauses](crate::timekeeper::pauses) that have
//! left records behind. Each partition of the source has the partition with the same number of a compacted topic.
//!
//! | key | value |
//! |---|---|
//! | the offset of the first record after the advance, in decimal | the time, in decimal, or null when the source no longer has that record |

use crate::lineage::SourceRole;
use crate::task::Task;
use crate::{FollowError, changelog};
use millrace_client::{OffsetSpec, Producer};
use millrace_metadata::Topic;
use millrace_model::record::encode::HeaderSource;
use millrace_model::record::{NewRecord, RecordView};
use millrace_model::{Compression, Offset, TopicId};
use millrace_plugins::RoutePartition;
use millrace_topic_io::output::Batches;
use std::collections::VecDeque;
use std::ops::Range;

/// The records from an offset on have at least this stream time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Advance {
    pub offset: Offset,
    pub time: i64,
}

impl Advance {
    fn of(record: &RecordView<'_>) -> Option<Self> {
        let number = |bytes: Option<&[u8]>| str::from_utf8(bytes?).ok()?.parse().ok();
        Some(Self { offset: Offset::new(number(record.key())?), time: number(record.value())? })
    }
}

/// Returns the offsets of the task's partition of a time log, up to a boundary.
async fn stored(task: &Task, log: &Topic, upto: OffsetSpec) -> Result<Range<Offset>, FollowError> {
    let (client, partition) = (&task.io.client, task.at.partition);
    Ok(client.offset(log, partition, OffsetSpec::LogStart).await?..client.offset(log, partition, upto).await?)
}

/// Returns the first advances in a range that is not empty, and the offset after them.
async fn read(task: &Task, log: &Topic, range: Range<Offset>) -> Result<(Vec<Advance>, Offset), FollowError> {
    let chunk = task.io.read(log, task.at.partition, range).await?;
    let mut advances = Vec::new();
    chunk.for_each(|record| advances.extend(Advance::of(&record)))?;
    Ok((advances, chunk.next))
}

/// The advances that a task still has to repeat.
#[derive(Debug)]
pub(crate) struct Replay {
    log: TopicId,
    /// Whether the log is that of its own query.
    pub is_own: bool,
    /// The offset in the source at which the task has begun.
    from: Offset,
    ahead: VecDeque<Advance>,
    unread: Range<Offset>,
}

impl Replay {
    /// Returns the advances from an offset of the source on, unless there is no log. The task must have fenced the earlier ones.
    pub async fn open(task: &Task, source: &SourceRole, from: Offset) -> Result<Option<Self>, FollowError> {
        let image = task.io.cluster.image();
        let is_own = source.log_of_twin.is_none();
        let log = image.topic(source.log_of_twin.as_ref().unwrap_or(&source.log));
        let Some(log) = log.filter(|log| log.partition(task.at.partition).is_some()) else { return Ok(None) };
        let unread = stored(task, log, OffsetSpec::LastStable).await?;
        Ok(Some(Self { log: log.id, is_own, from, ahead: VecDeque::new(), unread }))
    }

    /// Returns the next advance. There are no more once the log is deleted.
    pub async fn peek(&mut self, task: &Task) -> Result<Option<Advance>, FollowError> {
        while self.ahead.is_empty()
            && !self.unread.is_empty()
            && let Some(log) = task.io.cluster.image().topic_by_id(self.log).cloned()
        {
            let (advances, next) = read(task, &log, self.unread.clone()).await?;
            self.ahead.extend(advances.into_iter().filter(|advance| advance.offset >= self.from));
            self.unread.start = next;
        }
        Ok(self.ahead.front().copied())
    }

    /// Removes the next advance.
    pub fn pop(&mut self) {
        self.ahead.pop_front();
    }
}

/// Writes the advances of one attempt of a task, and deletes those whose records the source has deleted.
#[derive(Debug, Default)]
pub(crate) struct TimeLog {
    /// The offset of the log before which all advances are deleted.
    cleared: i64,
    /// The start of the source for which none was left to delete.
    cleared_for: i64,
}

impl TimeLog {
    /// Adds an advance to the open transaction. The source begins at `log_start`.
    pub async fn append(
        &mut self,
        task: &Task,
        name: &str,
        producer: &mut Producer,
        (advance, log_start): (Advance, Offset),
    ) -> Result<(), FollowError> {
        let io = &task.io;
        let creating = task.chain.creating.lock().await;
        let log = changelog::prepare(io, task.at.topic, name).await?;
        drop(creating);
        let deleted = self.outdated(task, &log, log_start).await?.into_iter().map(|it| (it.offset, None));
        let output = io.output(&io.cluster.image(), name)?;
        let mut batches = Batches::new(Compression::None);
        for (offset, time) in deleted.chain([(advance.offset, Some(advance.time.to_string()))]) {
            let key = offset.to_string();
            let (key, value) = (Some(key.as_bytes()), time.as_ref().map(String::as_bytes));
            let record = NewRecord { timestamp: io.clock.now(), key, value, headers: HeaderSource::None };
            batches.append(&output, (task.at.partition, RoutePartition::Same), record, 0)?;
        }
        match io.produce(producer, batches.close()?).await?.pop() {
            Some(refused) => Err(FollowError::TimeRefused { log: name.to_owned(), reason: refused.reason }),
            None => Ok(()),
        }
    }

    /// Returns the next advances before the start of the source.
    async fn outdated(&mut self, task: &Task, log: &Topic, log_start: Offset) -> Result<Vec<Advance>, FollowError> {
        if log_start.get() <= self.cleared_for {
            return Ok(Vec::new());
        }
        let stored = stored(task, log, OffsetSpec::LastStable).await?;
        let range = stored.start.max(Offset::new(self.cleared))..stored.end;
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let (mut advances, next) = read(task, log, range).await?;
        if advances.iter().all(|advance| advance.offset < log_start) {
            self.cleared = next.get();
        } else {
            self.cleared_for = log_start.get();
        }
        advances.retain(|advance| advance.offset < log_start);
        Ok(advances)
    }
}

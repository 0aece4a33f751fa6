//! Finds out whether a table has got a newer change of a row from another partition, for records that are very late.

use super::mapping::Purpose;
use super::merge::KeyChange;
use super::table::OpenTable;
use crate::error::TaskError;
use crate::feed::Feed;
use crate::fetch::boundary;
use crate::retry::retried;
use millrace_client::{Isolation, OffsetSpec};
use millrace_model::{Offset, TopicPartition, usual_partitions_of_key};
use millrace_plugin_host::connector::Failure;
use millrace_topic_io::chunk::Chunk;
use std::sync::Arc;

impl OpenTable {
    /// Notes which of the changes in a chunk are where the usual partitioners put their keys. The others count as strays.
    pub fn note_strays(&self, at: TopicPartition, chunk: &Chunk, changes: &mut [KeyChange]) -> Result<(), TaskError> {
        if self.merge.queues.iter().any(|it| it.at.topic != at.topic) {
            return Ok(());
        }
        let partitions = i32::try_from(self.merge.queues.len()).unwrap_or(i32::MAX);
        let mut offsets = chunk.offsets.iter();
        let mut changes = changes.iter_mut().peekable();
        Ok(chunk.for_each(|record| {
            let offset = offsets.next();
            let usual = record.key().map(|key| usual_partitions_of_key(key, partitions));
            while let Some(change) = changes.next_if(|it| Some(&it.offset) == offset) {
                change.is_stray = usual.map_or([true; 2], |usual| usual.map(|it| it != at.partition.get()));
            }
        })?)
    }

    /// Reads what the table has got since the time of the doubtful changes, and tells the merge about their rows.
    pub async fn search_rivals(&mut self, feed: &Feed) -> Result<(), Failure> {
        let Some((mut rivals, since)) = self.merge.doubtful_rows() else { return Ok(()) };
        let io = Arc::clone(&self.context.io);
        let first = OffsetSpec::Time(since.max(0), Isolation::ReadCommitted);
        for (queue, at) in Vec::from_iter(self.merge.queues.iter().map(|it| it.at)).into_iter().enumerate() {
            let source = (at, feed.partitions.get(&at).ok_or(TaskError::TopicDeleted)?);
            let start = retried(|| boundary(&io, at, first)).await?;
            let mut note = |KeyChange { key, place, .. }| {
                key.and_then(|row| rivals.get_mut(&row)).map(|places| places.insert(queue, place));
            };
            if start >= Offset::ZERO {
                self.read_from(source, start, Purpose::Search, &mut note).await?;
            }
        }
        self.merge.note_rivals(&rivals, since);
        Ok(())
    }
}

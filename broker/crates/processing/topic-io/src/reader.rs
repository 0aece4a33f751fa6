//! Reads the offsets and the committed records of partitions from their leaders, which may be other nodes.

use crate::chunk::{self, Chunk};
use crate::{TopicError, TopicIo};
use futures::future::BoxFuture;
use millrace_client::{Isolation, OffsetSpec, PartitionRef};
use millrace_metadata::{StartAt, Topic};
use millrace_model::{Offset, PartitionId};
use std::collections::BTreeMap;
use std::ops::Range;

/// The most records of one read. The task that inserts them into a store does not yield meanwhile.
const RECORDS: usize = 8192;

impl TopicIo {
    /// Returns an offset for each partition of a topic.
    pub fn offsets<'a>(
        &'a self,
        topic: &'a Topic,
        spec: OffsetSpec,
    ) -> BoxFuture<'a, Result<BTreeMap<PartitionId, Offset>, TopicError>> {
        Box::pin(async move { Ok(self.client.offsets(topic, &all_partitions(topic), spec).await?) })
    }

    /// Returns the offset in each partition at which a plugin would begin now.
    pub fn starts<'a>(&'a self, topic: &'a Topic, from: StartAt) -> BoxFuture<'a, Result<Vec<Offset>, TopicError>> {
        Box::pin(async move { self.starts_in(topic, &all_partitions(topic), from).await })
    }

    /// Like [`Self::starts`], for some partitions. A start beyond the end of a partition is its end.
    pub fn starts_in<'a>(
        &'a self,
        topic: &'a Topic,
        partitions: &'a [PartitionId],
        from: StartAt,
    ) -> BoxFuture<'a, Result<Vec<Offset>, TopicError>> {
        Box::pin(async move {
            let find = async |spec| self.client.offsets(topic, partitions, spec).await.map(BTreeMap::into_values);
            let (first, ends) = (find(OffsetSpec::LogStart).await?, find(OffsetSpec::LastStable).await?);
            Ok(match from {
                StartAt::Beginning => first.collect(),
                StartAt::Now => ends.collect(),
                StartAt::Offset(offset) => {
                    first.zip(ends).map(|(first, end)| Offset::new(offset).min(end).max(first)).collect()
                }
                StartAt::Time(time) => {
                    let found = find(OffsetSpec::Time(time, Isolation::ReadCommitted)).await?;
                    found.zip(ends).map(|(found, end)| if found < Offset::ZERO { end } else { found }).collect()
                }
            })
        })
    }

    /// Reads the first committed records in a range that is not empty. Fails if it begins with an open transaction.
    pub fn read<'a>(
        &'a self,
        topic: &'a Topic,
        partition: PartitionId,
        range: Range<Offset>,
    ) -> BoxFuture<'a, Result<Chunk, TopicError>> {
        Box::pin(async move {
            let offset = range.start;
            let chunk = if topic.partition(partition).is_some_and(|it| it.leader == self.cluster.node_id()) {
                let log = self.partitions.get(topic.at(partition));
                let log = log.ok_or_else(|| TopicError::NotOpen { topic: topic.name.clone(), partition })?;
                chunk::read(self, &log, range, RECORDS).await?
            } else {
                self.fetch(topic, partition, range, RECORDS).await?
            };
            if chunk.next > offset {
                return Ok(chunk);
            }
            let topic = topic.name.clone();
            Err(match chunk.unreadable {
                Some((error, _)) => TopicError::Unreadable { topic, partition, offset, source: Box::new(error) },
                None => TopicError::Uncommitted { topic, partition, offset },
            })
        })
    }

    /// Fetches at most `most` committed records with offsets in a range. There may be none.
    pub fn fetch<'a>(
        &'a self,
        topic: &'a Topic,
        partition: PartitionId,
        range: Range<Offset>,
        most: usize,
    ) -> BoxFuture<'a, Result<Chunk, TopicError>> {
        Box::pin(async move {
            let (batches, aborted) =
                self.client.stable_batches(PartitionRef::of(topic, partition), range.start).await?;
            self.compute(move || chunk::merge(batches, aborted, range, most)).await?
        })
    }
}

fn all_partitions(topic: &Topic) -> Vec<PartitionId> {
    topic.numbered().map(|(partition, _)| partition).collect()
}

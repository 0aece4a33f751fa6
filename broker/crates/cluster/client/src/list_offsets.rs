//! The ListOffsets request. A new leader does not answer it before it knows what its predecessor has committed (KIP-207).

use crate::routing::{PartitionResults, only};
use crate::{Client, ClientError, Destination, Isolation, PartitionRef, check_with, topic_name};
use futures::future::BoxFuture;
use millrace_metadata::Topic;
use millrace_model::{Offset, PartitionId, TopicId};
use millrace_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use millrace_protocol::messages::{BrokerId, ListOffsetsRequest};
use std::collections::BTreeMap;

const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
const LATEST: i64 = -1;
/// The replica id of consumers.
const CONSUMER: BrokerId = BrokerId(-1);
/// The replica id for which any replica returns the end of its log.
const DEBUGGING: BrokerId = BrokerId(-2);

/// An offset of a partition.
#[derive(Clone, Copy, Debug)]
pub enum OffsetSpec {
    /// The log start offset.
    LogStart,
    /// The first offset that the broker has on its disk. Earlier records are only in the bucket.
    LocalStart,
    /// The last stable offset.
    LastStable,
    /// The high watermark.
    HighWatermark,
    /// The end of the log of the broker that is asked, with the records that are not replicated yet.
    LogEnd,
    /// The first record with at least this timestamp, or -1 if there is none.
    Time(i64, Isolation),
}

impl Client {
    /// Returns an offset for each of these partitions of one broker.
    pub fn list_offsets<'a>(
        &'a self,
        broker: Destination,
        partitions: &'a [PartitionRef],
        spec: OffsetSpec,
    ) -> BoxFuture<'a, Result<Vec<Result<Offset, ClientError>>, ClientError>> {
        Box::pin(async move {
            let (timestamp, isolation, replica) = match spec {
                OffsetSpec::LogStart => (EARLIEST, Isolation::ReadUncommitted, CONSUMER),
                OffsetSpec::LocalStart => (EARLIEST_LOCAL, Isolation::ReadUncommitted, CONSUMER),
                OffsetSpec::LastStable => (LATEST, Isolation::ReadCommitted, CONSUMER),
                OffsetSpec::HighWatermark => (LATEST, Isolation::ReadUncommitted, CONSUMER),
                OffsetSpec::LogEnd => (LATEST, Isolation::ReadUncommitted, DEBUGGING),
                OffsetSpec::Time(time, isolation) => (time.max(0), isolation, CONSUMER),
            };
            let partition = |it: &PartitionRef| {
                ListOffsetsPartition::default().with_partition_index(it.index.get()).with_timestamp(timestamp)
            };
            let topics = partitions.chunk_by(|a, b| a.topic == b.topic).filter_map(|same| {
                let topic = ListOffsetsTopic::default().with_name(topic_name(&same.first()?.topic));
                Some(topic.with_partitions(same.iter().map(partition).collect()))
            });
            let request = ListOffsetsRequest::default()
                .with_replica_id(replica)
                .with_isolation_level(isolation as i8)
                .with_topics(topics.collect());
            let mut results = PartitionResults::new("ListOffsets");
            for topic in self.ask(broker, &request).await?.topics {
                results.add(&topic.name, TopicId::NIL, topic.partitions, |it| it.partition_index);
            }
            let offset = |partition| {
                let found = results.take(partition)?;
                let reason = Some(&found.reason).filter(|reason| !reason.is_empty());
                check_with("ListOffsets", found.error_code, reason).map(|()| Offset::new(found.offset))
            };
            Ok(partitions.iter().map(offset).collect())
        })
    }

    /// Like [`Self::list_offsets`], for one partition.
    pub fn list_offset(
        &self,
        broker: Destination,
        partition: PartitionRef,
        spec: OffsetSpec,
    ) -> BoxFuture<'_, Result<Result<Offset, ClientError>, ClientError>> {
        Box::pin(async move { self.list_offsets(broker, &[partition], spec).await.map(only) })
    }

    /// Asks the leaders for an offset of each of these partitions, which belong to one topic.
    pub fn offsets_of(
        &self,
        partitions: Vec<PartitionRef>,
        spec: OffsetSpec,
    ) -> BoxFuture<'_, Result<BTreeMap<PartitionId, Offset>, ClientError>> {
        Box::pin(async move {
            let mut found = BTreeMap::new();
            for (leader, led) in self.by_leader(partitions, |it| it).await? {
                let offsets = self.list_offsets(leader, &led, spec).await?;
                for (partition, offset) in led.iter().zip(offsets) {
                    found.insert(partition.index, offset?);
                }
            }
            Ok(found)
        })
    }

    /// Like [`Self::offsets_of`], for a topic of this node's cluster.
    pub fn offsets<'a>(
        &'a self,
        topic: &'a Topic,
        partitions: &'a [PartitionId],
        spec: OffsetSpec,
    ) -> BoxFuture<'a, Result<BTreeMap<PartitionId, Offset>, ClientError>> {
        Box::pin(async move {
            self.offsets_of(partitions.iter().map(|index| PartitionRef::of(topic, *index)).collect(), spec).await
        })
    }

    /// Like [`Self::offsets`], for one partition.
    pub fn offset<'a>(
        &'a self,
        topic: &'a Topic,
        index: PartitionId,
        spec: OffsetSpec,
    ) -> BoxFuture<'a, Result<Offset, ClientError>> {
        Box::pin(async move {
            let partition = PartitionRef::of(topic, index);
            self.list_offset(self.leader(&partition).await?, partition, spec).await?
        })
    }
}

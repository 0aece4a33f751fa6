//! The committed offsets of consumer groups.

use crate::{Client, ClientError, CoordinatorKind, Destination, check, group_id, text, topic_name};
use futures::future::BoxFuture;
use millrace_model::{LeaderEpoch, Offset, PartitionId, TopicId};
use millrace_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use millrace_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use millrace_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use millrace_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest, OffsetFetchResponse, TopicName};
use std::sync::Arc;

/// The first version of OffsetFetch that takes several groups (KIP-709, Kafka 3.0).
const WITH_SEVERAL_GROUPS: i16 = 8;

/// The offset of a consumer group in a partition.
#[derive(Clone, Debug)]
pub struct GroupOffset {
    /// The name of the topic.
    pub topic: Arc<str>,
    /// The number of the partition.
    pub partition: i32,
    /// The offset of the next record.
    pub offset: i64,
    /// The leader epoch that is committed with it.
    pub leader_epoch: LeaderEpoch,
    /// The text that is committed with it.
    pub metadata: String,
}

impl GroupOffset {
    /// Returns an offset without a leader epoch.
    pub fn new(topic: &str, partition: PartitionId, offset: Offset, metadata: String) -> Self {
        let (partition, offset) = (partition.get(), offset.get());
        Self { topic: topic.into(), partition, offset, leader_epoch: LeaderEpoch::NONE, metadata }
    }
}

/// What a read of offsets does while a transaction may change one of them (KIP-447).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PendingOffsets {
    /// It fails with UNSTABLE_OFFSET_COMMIT.
    Fail,
    /// It returns the offset from before the transaction.
    Ignore,
}

/// The name of a group, and its offsets or the reason why they are unknown.
type OffsetsOfGroup = (String, Result<Vec<GroupOffset>, ClientError>);

impl Client {
    /// Returns the offsets that a group has committed in these partitions, or in all.
    pub fn group_offsets<'a>(
        &'a self,
        group: &'a str,
        wanted: Option<&'a [(Arc<str>, i32)]>,
        pending: PendingOffsets,
    ) -> BoxFuture<'a, Result<Vec<GroupOffset>, ClientError>> {
        Box::pin(async move {
            let coordinator = self.coordinator(CoordinatorKind::Group, group).await?;
            let found = self.fetch_group_offsets(coordinator, &[group], wanted, pending).await?.pop();
            found.ok_or_else(|| ClientError::Incomplete { request: "OffsetFetch", missing: group.to_owned() })?.1
        })
    }

    /// Like [`Self::group_offsets`], for several groups of one coordinator. Returns each result with its group.
    pub fn fetch_group_offsets<'a>(
        &'a self,
        coordinator: Destination,
        groups: &'a [&'a str],
        wanted: Option<&'a [(Arc<str>, i32)]>,
        pending: PendingOffsets,
    ) -> BoxFuture<'a, Result<Vec<OffsetsOfGroup>, ClientError>> {
        Box::pin(async move {
            let mut all = Vec::new();
            for group in groups {
                let request = |version| {
                    let request = if version >= WITH_SEVERAL_GROUPS {
                        of_groups(groups, wanted)
                    } else {
                        of_group(group, wanted)
                    };
                    request.with_require_stable(pending == PendingOffsets::Fail)
                };
                let (answer, version) = self.ask_by_version(coordinator, i16::MAX, request).await?;
                if version >= WITH_SEVERAL_GROUPS {
                    all = answer.groups;
                    break;
                }
                all.push(as_one_of_several(group, answer));
            }
            Ok(all.iter().map(|group| (group.group_id.to_string(), self.committed(group))).collect())
        })
    }

    fn committed(&self, group: &OffsetFetchResponseGroup) -> Result<Vec<GroupOffset>, ClientError> {
        check("OffsetFetch", group.error_code)?;
        let mut offsets = Vec::new();
        for topic in &group.topics {
            let name = self.name_of(&topic.name, TopicId::new(topic.topic_id));
            for it in &topic.partitions {
                check("OffsetFetch", it.error_code)?;
                offsets.extend((it.committed_offset >= 0).then(|| GroupOffset {
                    topic: Arc::clone(&name),
                    partition: it.partition_index,
                    offset: it.committed_offset,
                    leader_epoch: LeaderEpoch::new(it.committed_leader_epoch),
                    metadata: it.metadata.as_deref().unwrap_or_default().to_owned(),
                }));
            }
        }
        Ok(offsets)
    }

    /// Commits offsets for a group without members. Fails with the first error of a partition.
    pub fn commit_offsets<'a>(
        &'a self,
        coordinator: Destination,
        group: &'a str,
        offsets: &'a [GroupOffset],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let partition = |it: &GroupOffset| {
                OffsetCommitRequestPartition::default()
                    .with_partition_index(it.partition)
                    .with_committed_offset(it.offset)
                    .with_committed_leader_epoch(it.leader_epoch.get())
                    .with_committed_metadata(Some(text(&it.metadata)))
            };
            let topics = offsets.chunk_by(|a, b| a.topic == b.topic).filter_map(|same| {
                let topic = OffsetCommitRequestTopic::default().with_name(topic_name(&same.first()?.topic));
                Some(topic.with_partitions(same.iter().map(partition).collect()))
            });
            let request = OffsetCommitRequest::default()
                .with_group_id(group_id(group))
                .with_generation_id_or_member_epoch(-1)
                .with_topics(topics.collect());
            let answer = self.ask(coordinator, &request).await?;
            answer.topics.iter().flat_map(|it| &it.partitions).try_for_each(|it| check("OffsetCommit", it.error_code))
        })
    }
}

fn by_topic<T>(wanted: Option<&[(Arc<str>, i32)]>, topic: fn(TopicName, Vec<i32>) -> T) -> Option<Vec<T>> {
    let topics = wanted?.chunk_by(|a, b| a.0 == b.0).filter_map(|same| {
        Some(topic(topic_name(&same.first()?.0), same.iter().map(|(_, partition)| *partition).collect()))
    });
    Some(topics.collect())
}

fn of_groups(groups: &[&str], wanted: Option<&[(Arc<str>, i32)]>) -> OffsetFetchRequest {
    let topic = |name, indexes| OffsetFetchRequestTopics::default().with_name(name).with_partition_indexes(indexes);
    let group = |group: &&str| {
        OffsetFetchRequestGroup::default()
            .with_group_id(group_id(group))
            .with_member_id(None)
            .with_member_epoch(-1)
            .with_topics(by_topic(wanted, topic))
    };
    OffsetFetchRequest::default().with_groups(groups.iter().map(group).collect())
}

fn of_group(group: &str, wanted: Option<&[(Arc<str>, i32)]>) -> OffsetFetchRequest {
    let topic = |name, indexes| OffsetFetchRequestTopic::default().with_name(name).with_partition_indexes(indexes);
    OffsetFetchRequest::default().with_group_id(group_id(group)).with_topics(by_topic(wanted, topic))
}

/// Converts a response for one group to the form of the newer versions.
fn as_one_of_several(group: &str, answer: OffsetFetchResponse) -> OffsetFetchResponseGroup {
    let partition = |it: OffsetFetchResponsePartition| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(it.partition_index)
            .with_committed_offset(it.committed_offset)
            .with_committed_leader_epoch(it.committed_leader_epoch)
            .with_metadata(it.metadata)
            .with_error_code(it.error_code)
    };
    let topics = answer.topics.into_iter().map(|it| {
        let partitions = it.partitions.into_iter().map(partition).collect();
        OffsetFetchResponseTopics::default().with_name(it.name).with_partitions(partitions)
    });
    let group = OffsetFetchResponseGroup::default().with_group_id(group_id(group));
    group.with_topics(topics.collect()).with_error_code(answer.error_code)
}

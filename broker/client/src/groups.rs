//! The committed offsets of consumer groups.

use crate::{Client, ClientError, CoordinatorKind, Destination, check, group_id, text, topic_name};
use millrace_model::{LeaderEpoch, Offset, PartitionId, TopicId};
use millrace_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use millrace_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use millrace_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use millrace_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest};
use std::sync::Arc;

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

impl Client {
    /// Returns the offsets that a group has committed in these partitions, or in all.
    pub async fn group_offsets(
        &self,
        group: &str,
        wanted: Option<&[(Arc<str>, i32)]>,
        pending: PendingOffsets,
    ) -> Result<Vec<GroupOffset>, ClientError> {
        let coordinator = self.coordinator(CoordinatorKind::Group, group).await?;
        let found = self.fetch_group_offsets(coordinator, &[group], wanted, pending).await?.pop();
        found.ok_or_else(|| ClientError::Incomplete { request: "OffsetFetch", missing: group.to_owned() })?.1
    }

    /// Like [`Self::group_offsets`], for several groups of one coordinator. Returns each result with its group.
    pub async fn fetch_group_offsets(
        &self,
        coordinator: Destination,
        groups: &[&str],
        wanted: Option<&[(Arc<str>, i32)]>,
        pending: PendingOffsets,
    ) -> Result<Vec<(String, Result<Vec<GroupOffset>, ClientError>)>, ClientError> {
        let topic = |same: &[(Arc<str>, i32)]| {
            let topic = OffsetFetchRequestTopics::default().with_name(topic_name(&same.first()?.0));
            Some(topic.with_partition_indexes(same.iter().map(|(_, partition)| *partition).collect()))
        };
        let group = |group: &&str| {
            OffsetFetchRequestGroup::default()
                .with_group_id(group_id(group))
                .with_member_id(None)
                .with_member_epoch(-1)
                .with_topics(wanted.map(|wanted| wanted.chunk_by(|a, b| a.0 == b.0).filter_map(topic).collect()))
        };
        let request = OffsetFetchRequest::default()
            .with_groups(groups.iter().map(group).collect())
            .with_require_stable(pending == PendingOffsets::Fail);
        let groups = self.ask(coordinator, &request).await?.groups;
        Ok(groups.iter().map(|group| (group.group_id.to_string(), self.committed(group))).collect())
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
    pub async fn commit_offsets(
        &self,
        coordinator: Destination,
        group: &str,
        offsets: &[GroupOffset],
    ) -> Result<(), ClientError> {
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
    }
}

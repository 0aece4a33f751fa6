//! The requests that list, describe and delete groups, and those about the offsets of share groups.

use crate::topic_admin::single;
use crate::{Client, ClientError, Destination, GroupOffset, check, check_with, group_id, topic_name};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use millrace_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use millrace_protocol::messages::list_groups_response::ListedGroup;
use millrace_protocol::messages::{
    AlterShareGroupOffsetsRequest, ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest,
    DescribeShareGroupOffsetsRequest, ListGroupsRequest, ShareGroupDescribeRequest, StreamsGroupDescribeRequest,
};
use millrace_protocol::queues::QueueCounts;

/// A member of a group of any protocol.
#[derive(Clone, Debug)]
pub struct DescribedMember {
    /// Its member id.
    pub id: String,
    /// Its client id.
    pub client: String,
    /// The address from which it connects.
    pub host: String,
    /// Its partitions.
    pub assignment: MemberAssignment,
}

/// The partitions of a member.
#[derive(Clone, Debug)]
pub enum MemberAssignment {
    /// Those that the coordinator has assigned, by topic. In a streams group, those that its active tasks read.
    Partitions(Vec<(String, Vec<i32>)>),
    /// What the leader of a classic group has sent to it.
    Encoded(Bytes),
}

/// The counts of a share group in a partition, or why its leader has none.
pub type CountedPartition = ((String, i32), Result<QueueCounts, ClientError>);

impl Client {
    /// Returns the groups that a broker coordinates.
    pub fn list_groups(&self, broker: Destination) -> BoxFuture<'_, Result<Vec<ListedGroup>, ClientError>> {
        Box::pin(async move {
            let answer = self.ask(broker, &ListGroupsRequest::default()).await?;
            check("ListGroups", answer.error_code).map(|()| answer.groups)
        })
    }

    /// Returns the members of a group. Each protocol has its own request for them.
    pub fn group_members<'a>(
        &'a self,
        coordinator: Destination,
        group: &'a str,
        protocol: &'a str,
    ) -> BoxFuture<'a, Result<Vec<DescribedMember>, ClientError>> {
        Box::pin(async move {
            // The four responses have the same form, but no common types.
            macro_rules! members {
                ($request:expr, |$described:ident, $member:ident| $assignment:expr) => {{
                    let $described = single("DescribeGroups", group, self.ask(coordinator, &$request).await?.groups)?;
                    check_with("DescribeGroups", $described.error_code, $described.error_message.as_ref())?;
                    let members = $described.members.iter().map(|$member| DescribedMember {
                        id: $member.member_id.to_string(),
                        client: $member.client_id.to_string(),
                        host: $member.client_host.to_string(),
                        assignment: $assignment,
                    });
                    members.collect()
                }};
            }
            let ids = vec![group_id(group)];
            Ok(match protocol.to_ascii_lowercase().as_str() {
                "consumer" => {
                    members!(ConsumerGroupDescribeRequest::default().with_group_ids(ids), |described, member| {
                        let topics = member.assignment.topic_partitions.iter();
                        MemberAssignment::Partitions(
                            topics.map(|it| (it.topic_name.to_string(), it.partitions.clone())).collect(),
                        )
                    })
                }
                "share" => members!(ShareGroupDescribeRequest::default().with_group_ids(ids), |described, member| {
                    let topics = member.assignment.topic_partitions.iter();
                    MemberAssignment::Partitions(
                        topics.map(|it| (it.topic_name.to_string(), it.partitions.clone())).collect(),
                    )
                }),
                "streams" => {
                    members!(StreamsGroupDescribeRequest::default().with_group_ids(ids), |described, member| {
                        let topics = member.assignment.active_tasks.iter().flat_map(|tasks| {
                            let all =
                                described.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten());
                            let own = all.filter(|it| it.subtopology_id == tasks.subtopology_id);
                            let topics = own.flat_map(|it| {
                                it.source_topics.iter().chain(it.repartition_source_topics.iter().map(|it| &it.name))
                            });
                            topics.map(|topic| (topic.to_string(), tasks.partitions.clone()))
                        });
                        MemberAssignment::Partitions(topics.collect())
                    })
                }
                _ => members!(DescribeGroupsRequest::default().with_groups(ids), |described, member| {
                    MemberAssignment::Encoded(member.member_assignment.clone())
                }),
            })
        })
    }

    /// Returns the counts of each partition that a share group reads. The start offset is -1 before its first fetch.
    pub fn queue_counts<'a>(
        &'a self,
        coordinator: Destination,
        group: &'a str,
    ) -> BoxFuture<'a, Result<Vec<CountedPartition>, ClientError>> {
        Box::pin(async move {
            const NAME: &str = "DescribeShareGroupOffsets";
            let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: group_id(group), topics: None }];
            let found =
                single(NAME, group, self.ask(coordinator, &DescribeShareGroupOffsetsRequest { groups }).await?.groups)?;
            check_with(NAME, found.error_code, found.error_message.as_ref())?;
            let counts = found.topics.into_iter().flat_map(|topic| {
                topic.partitions.into_iter().map(move |it| {
                    // Kafka has only the start and the lag.
                    let of_kafka = QueueCounts {
                        start_offset: it.start_offset,
                        available: it.lag.max(0),
                        ..QueueCounts::default()
                    };
                    let checked = check_with(NAME, it.error_code, it.error_message.as_ref());
                    let counts = if it.counts.start_offset < 0 { of_kafka } else { it.counts };
                    ((topic.topic_name.to_string(), it.partition_index), checked.map(|()| counts))
                })
            });
            Ok(counts.collect())
        })
    }

    /// Makes a share group without members begin anew at these offsets. Fails with the first error of a partition.
    pub fn restart_queues<'a>(
        &'a self,
        coordinator: Destination,
        group: &'a str,
        offsets: &'a [GroupOffset],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            const NAME: &str = "AlterShareGroupOffsets";
            let partition = |it: &GroupOffset| AlterShareGroupOffsetsRequestPartition {
                partition_index: it.partition,
                start_offset: it.offset,
            };
            let topics = offsets.chunk_by(|a, b| a.topic == b.topic).filter_map(|same| {
                let partitions = same.iter().map(partition).collect();
                Some(AlterShareGroupOffsetsRequestTopic { topic_name: topic_name(&same.first()?.topic), partitions })
            });
            let request = AlterShareGroupOffsetsRequest { group_id: group_id(group), topics: topics.collect() };
            let answer = self.ask(coordinator, &request).await?;
            check_with(NAME, answer.error_code, answer.error_message.as_ref())?;
            let mut results = answer.responses.iter().flat_map(|it| &it.partitions);
            results.try_for_each(|it| check_with(NAME, it.error_code, it.error_message.as_ref()))
        })
    }

    /// Deletes a group without members, and its offsets.
    pub fn delete_group<'a>(
        &'a self,
        coordinator: Destination,
        group: &'a str,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request = DeleteGroupsRequest::default().with_groups_names(vec![group_id(group)]);
            let result = single("DeleteGroups", group, self.ask(coordinator, &request).await?.results)?;
            check("DeleteGroups", result.error_code)
        })
    }
}

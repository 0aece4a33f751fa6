//! The members of a group. Each protocol has its own request for them.

use crate::cli::kafka::{Kafka, check};
use millrace_client::{ClientError, group_id};
use millrace_coordinator::group::consumer_protocol::Assignment;
use millrace_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, ShareGroupDescribeRequest, StreamsGroupDescribeRequest,
};
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(super) struct Member {
    id: String,
    pub client: String,
    host: String,
    /// The assigned partitions. In a streams group, those that its active tasks read.
    pub partitions: Vec<(String, i32)>,
}

pub(super) async fn of(kafka: &mut Kafka, group: &str, protocol: &str) -> Result<Vec<Member>, ClientError> {
    // The four responses have the same form, but no common types.
    macro_rules! members {
        ($request:expr, |$described:pat_param, $member:ident| $topics:expr) => {{
            let request = $request;
            let answer = kafka.ask_coordinator(group, &request, |answer| {
                answer.groups.iter().try_for_each(|it| check(it.error_code, it.error_message.as_ref()))
            });
            let groups = answer.await?.groups;
            let members = groups.iter().flat_map(|group| group.members.iter().map(move |member| (group, member)));
            let members = members.map(|($described, $member)| Member {
                id: $member.member_id.to_string(),
                client: $member.client_id.to_string(),
                host: $member.client_host.to_string(),
                partitions: $topics.flat_map(each_partition).collect(),
            });
            members.collect()
        }};
    }
    let ids = vec![group_id(group)];
    Ok(match protocol {
        "consumer" => members!(ConsumerGroupDescribeRequest::default().with_group_ids(ids), |_, member| {
            member.assignment.topic_partitions.iter().map(|it| (it.topic_name.to_string(), it.partitions.clone()))
        }),
        "share" => members!(ShareGroupDescribeRequest::default().with_group_ids(ids), |_, member| {
            member.assignment.topic_partitions.iter().map(|it| (it.topic_name.to_string(), it.partitions.clone()))
        }),
        "streams" => members!(StreamsGroupDescribeRequest::default().with_group_ids(ids), |described, member| {
            member.assignment.active_tasks.iter().flat_map(|tasks| {
                let all = described.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten());
                let own = all.filter(|it| it.subtopology_id == tasks.subtopology_id);
                let topics = own.flat_map(|it| {
                    it.source_topics.iter().chain(it.repartition_source_topics.iter().map(|it| &it.name))
                });
                topics.map(|topic| (topic.to_string(), tasks.partitions.clone()))
            })
        }),
        _ => members!(DescribeGroupsRequest::default().with_groups(ids), |_, member| {
            Assignment::read(&member.member_assignment).unwrap_or_default().partitions.into_iter()
        }),
    })
}

fn each_partition((topic, partitions): (String, Vec<i32>)) -> impl Iterator<Item = (String, i32)> {
    partitions.into_iter().map(move |partition| (topic.clone(), partition))
}

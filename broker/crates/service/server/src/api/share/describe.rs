//! ShareGroupDescribe (77), version 1: share groups with their members.

use crate::api::errors::Refusal;
use crate::api::group_wire::explained;
use crate::api::once::once;
use crate::api::{RequestContext, text};
use millrace_access::{Operation, Resource};
use millrace_coordinator::group::ShareMemberDescription;
use millrace_coordinator::groups::a_few_at_a_time;
use millrace_metadata::Image;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::share_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions};
use millrace_protocol::messages::{GroupId, ShareGroupDescribeRequest, ShareGroupDescribeResponse, TopicName};

pub(in crate::api) async fn handle(
    cx: RequestContext,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let (cx, with_operations) = (&cx, request.include_authorized_operations);
    let each = once(request.group_ids).into_iter().map(|id: GroupId| async move {
        let failed = |(code, message): Refusal| {
            DescribedGroup::default().with_error_code(code.code()).with_error_message(message)
        };
        describe(cx, &id, with_operations).await.unwrap_or_else(failed).with_group_id(id)
    });
    ShareGroupDescribeResponse::default().with_groups(a_few_at_a_time(each).await)
}

async fn describe(cx: &RequestContext, id: &str, with_operations: bool) -> Result<DescribedGroup, Refusal> {
    cx.admit_to_share_group(Operation::Describe, id)?;
    let group = cx.server.groups.describe_share(&id.into()).await.map_err(explained)?;
    let image = cx.server.cluster.image();
    let members: Vec<_> = group.members.into_iter().map(|it| member(cx, it, &image)).collect();
    if members.iter().flat_map(|member| &member.assignment.topic_partitions).any(|topic| !cx.sees(&topic.topic_name)) {
        let message = "The group has described topic(s) that the client is not authorized to describe.";
        return Err((ErrorCode::TopicAuthorizationFailed, Some(text(message))));
    }
    Ok(DescribedGroup::default()
        .with_group_state(text(group.state))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.epoch)
        .with_assignor_name(text("simple"))
        .with_members(members)
        .with_authorized_operations(if with_operations { cx.operations(Resource::group(id)) } else { i32::MIN }))
}

fn member(
    cx: &RequestContext,
    ShareMemberDescription { member_id, epoch, metadata, assignment }: ShareMemberDescription,
    image: &Image,
) -> Member {
    let topics = assignment.into_iter().filter_map(|(id, partitions)| {
        let topic_name = TopicName(text(&image.topic_by_id(id)?.name));
        Some(TopicPartitions { topic_id: id.get(), topic_name, partitions: partitions.into_iter().collect() })
    });
    Member {
        member_id: text(member_id),
        rack_id: metadata.rack_id,
        member_epoch: epoch,
        client_id: metadata.client_id,
        client_host: metadata.client_host,
        subscribed_topic_names: metadata
            .subscribed_topic_names
            .into_iter()
            .filter(|name| cx.sees(name))
            .map(TopicName)
            .collect(),
        assignment: Assignment { topic_partitions: topics.collect() },
    }
}

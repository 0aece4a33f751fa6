//! StreamsGroupDescribe (89), versions 0 and 1: streams groups with their topologies and members.
//!
//! Version 1 adds the assignor and the graph of the processors, which is never stored.

use crate::api::errors::Refusal;
use crate::api::group_wire::explained;
use crate::api::once::once;
use crate::api::{RequestContext, text};
use millrace_access::{Operation, Resource};
use millrace_coordinator::groups::a_few_at_a_time;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::streams_group_describe_response::DescribedGroup;
use millrace_protocol::messages::{GroupId, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};

const NOT_STORED: i8 = 1;

pub(in crate::api) async fn handle(
    cx: RequestContext,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    let (cx, request) = (&cx, &request);
    let each = once(request.group_ids.clone()).into_iter().map(|id: GroupId| async move {
        let failed = |(code, message): Refusal| {
            DescribedGroup::default().with_error_code(code.code()).with_error_message(message)
        };
        describe(cx, &id, request).await.unwrap_or_else(failed).with_group_id(id)
    });
    StreamsGroupDescribeResponse::default().with_groups(a_few_at_a_time(each).await)
}

async fn describe(
    cx: &RequestContext,
    id: &str,
    request: &StreamsGroupDescribeRequest,
) -> Result<DescribedGroup, Refusal> {
    super::admit(cx, Operation::Describe, id)?;
    let group = cx.server.groups.describe_streams(id).await.map_err(explained)?;
    let sees_all = group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten()).all(|it| {
        let internal = it.repartition_source_topics.iter().chain(&it.state_changelog_topics).map(|topic| &topic.name);
        it.source_topics.iter().chain(&it.repartition_sink_topics).chain(internal).all(|name| cx.sees(name))
    });
    if !sees_all {
        let message = "The described group uses topics that the client is not authorized to describe.";
        return Err((ErrorCode::TopicAuthorizationFailed, Some(text(message))));
    }
    let operations = if request.include_authorized_operations { cx.operations(Resource::group(id)) } else { i32::MIN };
    Ok(group
        .with_authorized_operations(operations)
        .with_topology_description_status(if request.include_topology_description { NOT_STORED } else { 0 }))
}

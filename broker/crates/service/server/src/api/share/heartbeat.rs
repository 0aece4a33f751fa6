//! ShareGroupHeartbeat (76), version 1: a member joins a share group, stays in it or leaves it, and gets its partitions.

use crate::api::errors::Refusal;
use crate::api::group_wire::{client_host, explained, optional};
use crate::api::{RequestContext, text};
use millrace_access::{Operation, Resource};
use millrace_coordinator::group::ShareHeartbeat;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use millrace_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

pub(in crate::api) async fn handle(
    cx: RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let response = ShareGroupHeartbeatResponse::default();
    beat(&cx, request)
        .await
        .unwrap_or_else(|(code, message)| response.with_error_code(code.code()).with_error_message(message))
}

async fn beat(
    cx: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, Refusal> {
    cx.admit_to_share_group(Operation::Read, &request.group_id)?;
    if !(1..=36).contains(&request.member_id.encode_utf16().count()) {
        return Err(super::wire::invalid("Invalid member id in the request."));
    }
    if !request.subscribed_topic_names.iter().flatten().all(|it| cx.allows(Operation::Describe, Resource::topic(it))) {
        return Err((ErrorCode::TopicAuthorizationFailed, None));
    }
    cx.note_consumer(&request.group_id);
    let beat = ShareHeartbeat {
        group: request.group_id.as_str().into(),
        member_id: request.member_id.as_str().into(),
        epoch: request.member_epoch,
        rack: optional(request.rack_id.as_ref()),
        topics: request.subscribed_topic_names.map(|names| names.iter().map(|name| name.as_str().to_owned()).collect()),
        client_id: cx.client_id().to_owned(),
        client_host: client_host(cx.connection.peer),
    };
    let reply = cx.server.groups.share_heartbeat(beat).await.map_err(explained)?;
    let assignment = reply.assignment.map(|topics| {
        let each = topics.into_iter().map(|(id, partitions)| TopicPartitions {
            topic_id: id.get(),
            partitions: partitions.into_iter().collect(),
        });
        Assignment { topic_partitions: each.collect() }
    });
    Ok(ShareGroupHeartbeatResponse::default()
        .with_member_id(Some(text(reply.member_id)))
        .with_member_epoch(reply.epoch)
        .with_heartbeat_interval_ms(reply.heartbeat_interval_ms)
        .with_assignment(assignment))
}

//! DeleteShareGroupOffsets (92), version 0: makes a share group without members forget topics.

use crate::api::errors::{self, Refusal};
use crate::api::group_wire::explained;
use crate::api::once::once;
use crate::api::{RequestContext, text};
use millrace_access::{Operation, Resource};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as Topic;
use millrace_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};

pub(in crate::api) async fn handle(
    cx: RequestContext,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let response = DeleteShareGroupOffsetsResponse::default();
    match delete(&cx, request).await {
        Ok(topics) => response.with_responses(topics),
        Err((code, message)) => response.with_error_code(code.code()).with_error_message(message),
    }
}

async fn delete(cx: &RequestContext, request: DeleteShareGroupOffsetsRequest) -> Result<Vec<Topic>, Refusal> {
    cx.admit_to_share_group(Operation::Delete, &request.group_id).map_err(super::wire::with_message)?;
    let image = cx.server.cluster.image();
    let found = once(request.topics.into_iter().map(|topic| topic.topic_name)).into_iter().map(|name| {
        let id = match cx.allows(Operation::Read, Resource::topic(&name)) {
            true => image
                .topic(&name)
                .map(|topic| topic.id)
                .ok_or((ErrorCode::UnknownTopicOrPartition, errors::UNKNOWN_TOPIC_OR_PARTITION)),
            false => Err((ErrorCode::TopicAuthorizationFailed, errors::TOPIC_AUTHORIZATION_FAILED)),
        };
        (name, id)
    });
    let found: Vec<_> = found.collect();
    let ids: Vec<_> = found.iter().filter_map(|(_, id)| id.ok()).collect();
    let before = cx
        .server
        .groups
        .delete_share_offsets(&request.group_id.as_str().into(), Some(&ids))
        .await
        .map_err(explained)?;
    cx.changed(&format!("offsets of share group {}", request.group_id.as_str()));
    let refreshed = cx.server.queues.refresh_holds(request.group_id.as_str()).await;
    refreshed.map_err(|error| (ErrorCode::CoordinatorNotAvailable, Some(text(error.to_string()))))?;
    let topics = found.into_iter().map(|(name, id)| {
        let (topic, unused) = (
            Topic::default().with_topic_name(name),
            (ErrorCode::UnknownTopicOrPartition, "There is no offset information to delete."),
        );
        match id.and_then(|id| before.contains_key(&id).then_some(id).ok_or(unused)) {
            Ok(id) => topic.with_topic_id(id.get()),
            Err((code, message)) => topic.with_error_code(code.code()).with_error_message(Some(text(message))),
        }
    });
    Ok(topics.collect())
}

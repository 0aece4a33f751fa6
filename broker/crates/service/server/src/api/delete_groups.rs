//! DeleteGroups (42), versions 0 to 3: deletes groups without members, and their offsets.
//!
//! Version 3 has room for a message. As in Kafka, the errors of these groups have none.

use super::group_wire::number;
use super::once::once;
use super::{RequestContext, text};
use millrace_access::{Operation, Resource};
use millrace_coordinator::group::GroupError;
use millrace_protocol::messages::delete_groups_response::DeletableGroupResult;
use millrace_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse, GroupId};
use std::sync::Arc;

pub(super) async fn handle(cx: RequestContext, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    // A group that the request names twice is deleted once.
    let ids = once(request.groups_names.iter().map(|group| group.as_str())).into_iter().map(Arc::<str>::from);
    let (ids, refused): (Vec<_>, Vec<_>) = ids.partition(|id| cx.allows(Operation::Delete, Resource::group(id)));
    let mut deleted = cx.server.groups.delete_groups(ids).await;
    deleted.iter().filter(|(_, error)| error.is_none()).for_each(|(id, _)| cx.changed(&format!("group {id}")));
    for (id, _) in deleted.iter().filter(|(_, error)| error.is_none()) {
        if let Err(error) = cx.server.queues.end_queue_of_workers(id).await {
            tracing::warn!(group = ?id, %error, "a queue outlasts the deletion of its group; delete the group again");
        }
        if let Err(error) = cx.server.queues.refresh_holds(id).await {
            let reason = error.to_string();
            tracing::warn!(group = ?id, reason, "the leader of a queue has not confirmed the deletion of its group");
        }
    }
    deleted.extend(refused.into_iter().map(|id| (id, Some(GroupError::GroupNotAuthorized))));
    let result = |(group, error)| {
        DeletableGroupResult::default().with_group_id(GroupId(text(&group))).with_error_code(number(error))
    };
    DeleteGroupsResponse::default().with_results(deleted.into_iter().map(result).collect())
}

//! DeleteGroups (42), versions 0 to 2: deletes groups without members, and their offsets.

use super::group_wire::number;
use super::once::once;
use super::{RequestContext, text};
use millrace_protocol::messages::delete_groups_response::DeletableGroupResult;
use millrace_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse, GroupId};

pub(super) async fn handle(cx: RequestContext, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    // A group that the request names twice is deleted once.
    let ids = once(request.groups_names.iter().map(|group| group.as_str())).into_iter().map(Into::into).collect();
    let deleted = cx.server.groups.delete_groups(ids).await;
    let result = |(group, error)| {
        DeletableGroupResult::default().with_group_id(GroupId(text(&group))).with_error_code(number(error))
    };
    DeleteGroupsResponse::default().with_results(deleted.into_iter().map(result).collect())
}

//! UnregisterController (94), version 0: forgets a controller that has left the quorum.
//!
//! A controller has no registration apart from its vote, so nothing is left to remove after RemoveRaftVoter. Unlike Kafka,
//! a node that still has a vote is refused.

use super::{RequestContext, text};
use millrace_access::Operation;
use millrace_model::NodeId;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};

pub(super) fn handle(cx: RequestContext, request: UnregisterControllerRequest) -> UnregisterControllerResponse {
    let (cluster, id) = (&cx.server.cluster, NodeId::new(request.controller_id));
    let (error, message) = if let Err(refused) = cx.check_cluster(Operation::Alter) {
        refused
    } else if cluster.controller() == Some(id) {
        (ErrorCode::InvalidRequest, "Controller cannot unregister itself while it is active.".to_owned())
    } else if cluster.voters().contains(&id) {
        (ErrorCode::InvalidRequest, format!("Controller {id} has a vote. Remove it from the quorum first."))
    } else if !cluster.has_had_node(id) {
        (ErrorCode::ControllerIdNotRegistered, format!("Controller ID {id} is not currently registered."))
    } else {
        return UnregisterControllerResponse::default();
    };
    UnregisterControllerResponse::default().with_error_code(error.code()).with_error_message(Some(text(message)))
}

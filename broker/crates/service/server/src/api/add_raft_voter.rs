//! AddRaftVoter (80), versions 0 and 1: gives a node a vote in elections of the controller (KIP-853).
//!
//! The node must run and belong to the cluster. Its address is known, so the listeners of the request have no effect. Version 1 can ask for a
//! response before the change is committed, but the response always comes after.

use super::{RequestContext, errors, text};
use millrace_access::Operation;
use millrace_cluster::VoterChange;
use millrace_model::NodeId;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse};

pub(super) async fn handle(cx: RequestContext, request: AddRaftVoterRequest) -> AddRaftVoterResponse {
    let change =
        VoterChange { node: NodeId::new(request.voter_id), directory: request.voter_directory_id, votes: true };
    let (error, message) = change_voter(&cx, request.cluster_id.as_deref(), change).await;
    AddRaftVoterResponse::default().with_error_code(error.code()).with_error_message(message.map(text))
}

/// Changes the voters. Returns the error code and the error message of the response.
pub(super) async fn change_voter(
    cx: &RequestContext,
    cluster_id: Option<&str>,
    change: VoterChange,
) -> (ErrorCode, Option<String>) {
    if let Err((error, message)) = cx.check_cluster(Operation::Alter) {
        return (error, Some(message));
    }
    let cluster = &cx.server.cluster;
    let ours = cluster.cluster_id();
    if let Some(theirs) = cluster_id.filter(|theirs| *theirs != ours) {
        return (ErrorCode::InconsistentClusterId, Some(format!("This is the cluster {ours}, not {theirs}.")));
    }
    let node = change.node;
    match cluster.change_voter(change).await {
        Ok(()) => {
            cx.changed(&format!("voter {node}"));
            (ErrorCode::None, None)
        }
        Err(error) => (errors::voter(&error), Some(error.to_string())),
    }
}

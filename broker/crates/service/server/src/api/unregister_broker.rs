//! UnregisterBroker (64), version 0: removes a broker that does not come back from the cluster (KIP-631).
//!
//! Unlike Kafka, a broker that is running is not removed. Its replicas would be regarded as lost although it still serves them.

use super::errors::Failure;
use super::{RequestContext, text};
use millrace_access::Operation;
use millrace_metadata::Command;
use millrace_model::NodeId;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

pub(super) async fn handle(cx: RequestContext, request: UnregisterBrokerRequest) -> UnregisterBrokerResponse {
    let failure = unregister(&cx, NodeId::new(request.broker_id.0)).await.err();
    let (error, message) = failure.map_or((ErrorCode::None, None), |(error, reason)| (error, Some(text(reason))));
    UnregisterBrokerResponse::default().with_error_code(error.code()).with_error_message(message)
}

async fn unregister(cx: &RequestContext, id: NodeId) -> Result<(), Failure> {
    cx.check_cluster(Operation::Alter)?;
    if cx.server.cluster.image().broker(id).is_some_and(|broker| !broker.fenced) {
        return Err((ErrorCode::InvalidRequest, format!("Broker {id} is running. Stop it before you remove it.")));
    }
    cx.propose(Command::UnregisterBroker { id }).await?;
    cx.changed(&format!("broker {id}"));
    Ok(())
}

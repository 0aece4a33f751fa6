//! ShareAcknowledge (79), versions 1 and 2: a member of a share group acknowledges records without fetching.
//!
//! The response is sent when the acknowledgements are stored. Version 2 adds renewals of locks (KIP-1222).

use super::wire::{self, CLOSE, OPEN, refusal};
use crate::api::RequestContext;
use crate::api::errors::Refusal;
use crate::api::leaders::CurrentLeaders;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::share_acknowledge_response::{PartitionData, ShareAcknowledgeTopicResponse};
use millrace_protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use millrace_share::QueueError;

pub(in crate::api) async fn handle(cx: RequestContext, request: ShareAcknowledgeRequest) -> ShareAcknowledgeResponse {
    let response = ShareAcknowledgeResponse::default();
    acknowledge(&cx, request)
        .await
        .unwrap_or_else(|(code, message)| response.with_error_code(code.code()).with_error_message(message))
}

async fn acknowledge(
    cx: &RequestContext,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, Refusal> {
    let (queues, group) = (&cx.server.queues, request.group_id.as_ref().map(|id| id.as_str()));
    let (group, member) = cx.share_member(group, request.member_id.as_deref())?;
    let session = match request.share_session_epoch {
        OPEN => Err(QueueError::SessionEpoch),
        epoch => queues.session(group, member, Some(epoch).filter(|epoch| *epoch != CLOSE)),
    };
    let session = session.map_err(refusal)?;
    let named = request.topics.into_iter().flat_map(|topic| {
        topic
            .partitions
            .into_iter()
            .map(move |it| (wire::partition(topic.topic_id, it.partition_index), it.acknowledgement_batches))
    });
    let stored = cx.acknowledge(&session, wire::acknowledgements(named), request.is_renew_ack);
    if request.share_session_epoch == CLOSE {
        queues.close_session(&session);
    }
    let outcomes = stored.await;
    let mut leaders = CurrentLeaders::new(&cx.server, cx.connection.listener());
    let results = outcomes.into_iter().map(|(at, outcome)| {
        let (code, error_message) = outcome.err().unwrap_or((ErrorCode::None, None));
        let current_leader = wire::leader(&mut leaders, at, code.code());
        (
            at,
            PartitionData {
                partition_index: at.partition.get(),
                error_code: code.code(),
                error_message,
                current_leader,
            },
        )
    });
    let topics = wire::by_topic(results)
        .into_iter()
        .map(|(topic_id, partitions)| ShareAcknowledgeTopicResponse { topic_id, partitions });
    Ok(ShareAcknowledgeResponse::default()
        .with_acquisition_lock_timeout_ms(cx.lock_ms(&cx.server.cluster.image(), group))
        .with_responses(topics.collect())
        .with_node_endpoints(wire::endpoints(&leaders)))
}

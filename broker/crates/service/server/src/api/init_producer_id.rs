//! InitProducerId (22), versions 0 to 5: returns an id for an idempotent producer, or the id and the epoch of a
//! transactional one.
//!
//! - From version 3 on the producer sends its current id and epoch (KIP-360). From version 4 on a fenced producer gets
//!   PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH.
//! - Each node allocates ids from blocks that the cluster assigns to it, so that ids are unique. While a node gets no
//!   block, it answers an idempotent producer with COORDINATOR_LOAD_IN_PROGRESS, unless it is the only broker.
//! - Version 6 adds two-phase commit (KIP-939); Kafka 4.4 does not serve it.
//! - With the field [`ABORTED_START_TAG`], the request aborts only the transaction that began at that time.
//! - With the field [`FENCE_TAG`], it fences the producer without waiting for the markers of its last transaction.

use super::{RequestContext, errors, txn_wire};
use crate::stalls::{Hindrance, Obstacle};
use millrace_access::{Operation, Resource, ResourceType};
use millrace_coordinator::txn::InitProducer;
use millrace_model::Timestamp;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};
use millrace_protocol::node::{ABORTED_START_TAG, FENCE_TAG};
use std::time::Duration;
use tokio::time::timeout;

/// The longest time for which an idempotent producer waits for a block of ids. librdkafka sends no records and asks no
/// other broker while this request has no response.
const BLOCK_WAIT: Duration = Duration::from_secs(2);

pub(super) async fn handle(cx: RequestContext, request: InitProducerIdRequest) -> InitProducerIdResponse {
    match &request.transactional_id {
        Some(id) if !cx.may_transact(id) => return refused(ErrorCode::TransactionalIdAuthorizationFailed),
        None if !may_be_idempotent(&cx) => return refused(ErrorCode::ClusterAuthorizationFailed),
        _ => {}
    }
    let expected = match (request.producer_id.0, request.producer_epoch) {
        (-1, -1) => None,
        (-1, _) | (_, -1) => return refused(ErrorCode::InvalidRequest),
        (id, epoch) => Some(txn_wire::producer(id, epoch)),
    };
    let Some(id) = &request.transactional_id else { return idempotent(&cx).await };
    let tagged = request.unknown_tagged_fields.get(&ABORTED_START_TAG);
    let Ok(aborted_start) = tagged.map(|bytes| <[u8; 8]>::try_from(bytes.as_ref())).transpose() else {
        return refused(ErrorCode::InvalidRequest);
    };
    let ask = InitProducer {
        id: id.as_str().into(),
        timeout_ms: request.transaction_timeout_ms,
        expected: expected.filter(|_| cx.version >= 3),
        aborted_start: aborted_start.map(|bytes| Timestamp::new(i64::from_be_bytes(bytes))),
        only_fences: request.unknown_tagged_fields.contains_key(&FENCE_TAG),
        fresh: None,
    };
    match txn_wire::watched(&cx, cx.server.transactions.init(ask)).await {
        Ok(producer) => InitProducerIdResponse::default()
            .with_producer_id(ProducerId(producer.id.get()))
            .with_producer_epoch(producer.epoch.get()),
        Err(error) => refused(txn_wire::code_since(4, cx.version, error)),
    }
}

/// Returns true if the caller may write to any topic (KIP-679), or has the older right on the cluster.
fn may_be_idempotent(cx: &RequestContext) -> bool {
    let image = cx.server.cluster.image();
    cx.server.authorizer.would_allow_some(&image, &cx.caller, Operation::Write, ResourceType::Topic)
        || cx.allows(Operation::IdempotentWrite, Resource::CLUSTER)
}

async fn idempotent(cx: &RequestContext) -> InitProducerIdResponse {
    let can_ask_another = cx.connection.is_of_client() && cx.server.cluster.image().brokers().len() > 1;
    let limit = if can_ask_another { BLOCK_WAIT } else { Duration::MAX };
    let unanswered =
        || Obstacle::new(cx.key, Hindrance::Disk, "this node has not stored a new block of producer ids yet");
    let fresh = cx.writes().watch(cx.server.transactions.fresh_producer_id(), unanswered);
    let (code, reason) = match timeout(limit, fresh).await {
        Ok(Ok(id)) => {
            cx.writes().answered();
            return InitProducerIdResponse::default().with_producer_id(ProducerId(id.get())).with_producer_epoch(0);
        }
        Ok(Err(error)) => {
            tracing::warn!(%error, "no producer id is available: the cluster did not assign a new block");
            match errors::propose(&error) {
                code if code.is_retriable() => (ErrorCode::CoordinatorLoadInProgress, error.to_string()),
                code => return refused(code),
            }
        }
        Err(_) => (ErrorCode::CoordinatorLoadInProgress, "the controller has not answered yet".to_owned()),
    };
    let reason = format!("this node needs a new block of producer ids: {reason}");
    cx.writes().refused(Obstacle::new(cx.key, Hindrance::Controller, &reason).with_error(code));
    refused(code)
}

fn refused(code: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse::default()
        .with_error_code(code.code())
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1)
}

//! AddOffsetsToTxn (25), versions 0 to 4: adds the offsets partition of a group to a transaction.
//!
//! - From version 2 on a fenced producer gets PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH. Version 4 adds
//!   TRANSACTION_ABORTABLE.

use super::RequestContext;
use super::txn_wire::{code_since, producer, watched};
use millrace_access::Operation;
use millrace_coordinator::txn::{AddPartitions, TxnVersion};
use millrace_metadata::CONSUMER_OFFSETS;
use millrace_model::coordinator_partition;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

pub(super) async fn handle(cx: RequestContext, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse {
    let code = add(&cx, &request).await.err().unwrap_or(ErrorCode::None);
    AddOffsetsToTxnResponse::default().with_error_code(code.code())
}

async fn add(cx: &RequestContext, request: &AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
    if !cx.may_transact(&request.transactional_id) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    let group = request.group_id.as_str();
    cx.check_group(Operation::Read, group).map_err(super::group_wire::code)?;
    // This creates the offsets topic if it does not exist.
    cx.server.groups.coordinator_of(group).await.map_err(super::group_wire::code)?;
    let image = cx.server.cluster.image();
    let topic = image.topic(CONSUMER_OFFSETS).ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let index = coordinator_partition(group, topic.partitions.len());
    let ask = AddPartitions {
        id: request.transactional_id.as_str().into(),
        producer: producer(request.producer_id.0, request.producer_epoch),
        partitions: [(CONSUMER_OFFSETS.into(), index.get())].into(),
        version: TxnVersion::V0,
    };
    watched(cx, cx.server.transactions.add(ask)).await.map_err(|error| code_since(2, cx.version, error))
}

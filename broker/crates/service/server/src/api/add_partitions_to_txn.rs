//! AddPartitionsToTxn (24), versions 0 to 5: adds partitions to transactions, or verifies that they were added.
//!
//! - Up to version 3 a client sends one transaction. From version 4 on brokers send many, some of which are only verified
//!   (KIP-890). Version 5 adds TRANSACTION_ABORTABLE.
//! - Clients cannot add partitions of internal topics.
//! - If one partition of a transaction does not exist, none is added.

use super::RequestContext;
use super::txn_wire::{code, code_since, producer, watched};
use millrace_access::{Operation, Resource};
use millrace_coordinator::txn::{AddPartitions, ProducerIdentity, TxnPartition, TxnVersion};
use millrace_metadata::{is_internal_topic, is_plugin_transaction};
use millrace_model::{IntoOrdered as _, PartitionId};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use millrace_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use millrace_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use std::collections::BTreeMap;
use std::sync::Arc;

/// One transaction of the request.
struct Wanted<'a> {
    id: &'a str,
    producer: ProducerIdentity,
    topics: &'a [AddPartitionsToTxnTopic],
    verify_only: bool,
}

pub(super) async fn handle(cx: RequestContext, request: AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse {
    if cx.version < 4 {
        let wanted = Wanted {
            id: &request.v3_and_below_transactional_id,
            producer: producer(request.v3_and_below_producer_id.0, request.v3_and_below_producer_epoch),
            topics: &request.v3_and_below_topics,
            verify_only: false,
        };
        let results = one(&cx, &wanted).await;
        return AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results);
    }
    if !cx.allows(Operation::ClusterAction, Resource::CLUSTER) {
        return AddPartitionsToTxnResponse::default().with_error_code(ErrorCode::ClusterAuthorizationFailed.code());
    }
    let mut results = Vec::with_capacity(request.transactions.len());
    for transaction in &request.transactions {
        let wanted = Wanted {
            id: &transaction.transactional_id,
            producer: producer(transaction.producer_id.0, transaction.producer_epoch),
            topics: &transaction.topics,
            verify_only: transaction.verify_only,
        };
        let result = AddPartitionsToTxnResult::default().with_transactional_id(transaction.transactional_id.clone());
        results.push(result.with_topic_results(one(&cx, &wanted).await));
    }
    AddPartitionsToTxnResponse::default().with_results_by_transaction(results)
}

async fn one(cx: &RequestContext, wanted: &Wanted<'_>) -> Vec<AddPartitionsToTxnTopicResult> {
    let image = cx.server.cluster.image();
    let exists = |partition: &TxnPartition| image.locate(&partition.0, PartitionId::new(partition.1)).is_some();
    let mut codes: BTreeMap<TxnPartition, ErrorCode> = BTreeMap::new();
    for topic in wanted.topics {
        let name: Arc<str> = topic.name.as_str().into();
        codes.extend(topic.partitions.iter().map(|index| ((Arc::clone(&name), *index), ErrorCode::None)));
    }
    // A broker that sends version 4 has checked the rights of the producer.
    let may_transact = match cx.version {
        ..4 => cx.may_transact(wanted.id),
        _ => cx.caller.node().is_some() || !is_plugin_transaction(wanted.id),
    };
    // Clients add the offsets partition of a group with AddOffsetsToTxn or TxnOffsetCommit.
    let is_open = |name: &str| !is_internal_topic(name) && cx.allows(Operation::Write, Resource::topic(name));
    let names = wanted.topics.iter().map(|topic| topic.name.as_str());
    let closed = names.filter(|name| may_transact && cx.version < 4 && !is_open(name)).into_set();
    let is_closed = |partition: &TxnPartition| closed.contains(&*partition.0);
    let is_view = |partition: &TxnPartition| image.topic(&partition.0).is_some_and(|topic| topic.view_of.is_some());
    if !may_transact {
        codes.values_mut().for_each(|code| *code = ErrorCode::TransactionalIdAuthorizationFailed);
    } else if codes.keys().all(|partition| exists(partition) && !is_closed(partition)) {
        decide(cx, wanted, &mut codes).await;
    } else {
        for (partition, code) in &mut codes {
            *code = match partition {
                partition if is_closed(partition) => ErrorCode::TopicAuthorizationFailed,
                partition if is_view(partition) => ErrorCode::InvalidRequest,
                partition if !exists(partition) => ErrorCode::UnknownTopicOrPartition,
                _ => ErrorCode::OperationNotAttempted,
            };
        }
    }
    wanted.topics.iter().map(|topic| result(topic, &codes)).collect()
}

async fn decide(cx: &RequestContext, wanted: &Wanted<'_>, codes: &mut BTreeMap<TxnPartition, ErrorCode>) {
    let ask = AddPartitions {
        id: wanted.id.into(),
        producer: wanted.producer,
        partitions: codes.keys().cloned().into_set(),
        version: if cx.version > 3 { TxnVersion::V2 } else { TxnVersion::V0 },
    };
    let outcome = if wanted.verify_only {
        cx.server.transactions.verify(ask).await
    } else {
        watched(cx, cx.server.transactions.add(ask)).await.map(|()| Vec::new())
    };
    match outcome {
        Ok(verdicts) => {
            for (partition, error) in verdicts {
                codes.insert(partition, error.map_or(ErrorCode::None, code));
            }
        }
        Err(error) => codes.values_mut().for_each(|code| *code = code_since(2, cx.version, error)),
    }
}

fn result(topic: &AddPartitionsToTxnTopic, codes: &BTreeMap<TxnPartition, ErrorCode>) -> AddPartitionsToTxnTopicResult {
    let name: Arc<str> = topic.name.as_str().into();
    let partitions = topic.partitions.iter().map(|index| {
        let code = codes.get(&(Arc::clone(&name), *index)).copied().unwrap_or(ErrorCode::UnknownServerError);
        AddPartitionsToTxnPartitionResult::default().with_partition_index(*index).with_partition_error_code(code.code())
    });
    AddPartitionsToTxnTopicResult::default()
        .with_name(topic.name.clone())
        .with_results_by_partition(partitions.collect())
}

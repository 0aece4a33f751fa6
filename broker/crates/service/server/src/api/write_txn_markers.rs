//! WriteTxnMarkers (27), versions 1 and 2: writes the markers that end transactions, for transaction coordinators and
//! for operators.
//!
//! Version 2 adds the transaction version. From transaction version 2 on every transaction has an epoch of its own, and the
//! epoch of a marker must be newer than that of the records (KIP-890). An operator who aborts a hanging transaction with
//! version 1 sends the epoch of the records.

use super::RequestContext;
use super::once::each_topic_once;
use super::txn_wire::producer;
use millrace_access::{Operation, Resource};
use millrace_coordinator::MarkerError;
use millrace_coordinator::txn::TxnVersion;
use millrace_metadata::TRANSACTION_STATE;
use millrace_model::control::Marker;
use millrace_model::{PartitionId, ProducerId, join_all};
use millrace_partition::waking_together;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use millrace_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use millrace_protocol::messages::{
    ProducerId as WireProducerId, TopicName, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;

/// The results by producer, topic and partition.
type Outcomes = BTreeMap<WireProducerId, BTreeMap<TopicName, BTreeMap<i32, ErrorCode>>>;

pub(super) async fn handle(cx: RequestContext, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let (cx, mut writes) = (&cx, Vec::new());
    for marker in &request.markers {
        let topics = marker.topics.iter().map(|topic| (topic.name.clone(), topic.partition_indexes.clone()));
        for (topic, indexes) in each_topic_once(topics) {
            writes.extend(indexes.into_iter().map(|index| (marker, topic.clone(), index)));
        }
    }
    // The markers are appended in this order, and then wait for the replicas of their partitions together.
    let codes = writes.iter().map(|(marker, topic, index)| write(cx, marker, topic, PartitionId::new(*index)));
    let is_allowed = cx.holds_on_cluster(Operation::ClusterAction) || cx.allows(Operation::Alter, Resource::CLUSTER);
    let codes = if is_allowed {
        let mut all = pin!(join_all(codes));
        poll_fn(|task| waking_together(|| all.as_mut().poll(task))).await
    } else {
        vec![ErrorCode::ClusterAuthorizationFailed; writes.len()]
    };
    // The response contains each producer once, and none whose marker names no partition.
    let mut outcomes = Outcomes::new();
    for ((marker, topic, index), code) in writes.into_iter().zip(codes) {
        if code.is_none() && cx.caller.node().is_none() {
            cx.changed(&format!(
                "transaction of producer {} in partition {}-{index}",
                marker.producer_id.0,
                topic.as_str()
            ));
        }
        outcomes.entry(marker.producer_id).or_default().entry(topic).or_default().insert(index, code);
    }
    let partition = |(index, code): (i32, ErrorCode)| {
        WritableTxnMarkerPartitionResult::default().with_partition_index(index).with_error_code(code.code())
    };
    let markers = outcomes.into_iter().map(|(producer, topics)| {
        let topics = topics.into_iter().map(|(name, partitions)| {
            let result = WritableTxnMarkerTopicResult::default().with_name(name);
            result.with_partitions(partitions.into_iter().map(partition).collect())
        });
        WritableTxnMarkerResult::default().with_producer_id(producer).with_topics(topics.collect())
    });
    WriteTxnMarkersResponse::default().with_markers(markers.collect())
}

async fn write(cx: &RequestContext, wanted: &WritableTxnMarker, topic: &str, index: PartitionId) -> ErrorCode {
    let identity = producer(wanted.producer_id.0, wanted.producer_epoch);
    let version = wanted.transaction_version;
    if wanted.producer_id.0 < 0 || wanted.producer_epoch < 0 || version < 0 {
        // No batch can have these values.
        return ErrorCode::UnknownServerError;
    }
    let mut coordinator_epoch = wanted.coordinator_epoch;
    if cx.caller.node().is_none() {
        // After a marker with a newer epoch than the producer's coordinator has, the partition would refuse the markers of that coordinator.
        let certain = last_coordinator_epoch(cx, topic, index, identity.id).max(oldest_coordinator_epoch(cx));
        coordinator_epoch = coordinator_epoch.min(certain);
    }
    let marker = Marker {
        producer_id: identity.id,
        producer_epoch: identity.epoch,
        committed: wanted.transaction_result,
        coordinator_epoch,
    };
    let strict = TxnVersion::of_level(version.into()).bumps_epoch();
    cx.server.transactions.write_marker(topic, index, marker, strict).await.err().map_or(ErrorCode::None, code)
}

/// Returns the oldest epoch of all transaction coordinators: the leader epochs of their partitions. The request does not name the
/// transactional id, so its own partition is unknown.
fn oldest_coordinator_epoch(cx: &RequestContext) -> i32 {
    let image = cx.server.cluster.image();
    let partitions = image.topic(TRANSACTION_STATE).into_iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| partition.leader_epoch.get()).min().unwrap_or(0)
}

/// Returns the coordinator epoch of the producer's last marker in a partition, or −1 if there is none.
fn last_coordinator_epoch(cx: &RequestContext, topic: &str, index: PartitionId, producer: ProducerId) -> i32 {
    let partition = cx.server.partitions.topic_named(topic).and_then(|topic| topic.get(index).cloned());
    partition.map_or(-1, |partition| partition.coordinator_epoch(producer))
}

fn code(error: MarkerError) -> ErrorCode {
    match error {
        MarkerError::Unknown | MarkerError::NotLeader => ErrorCode::UnknownTopicOrPartition,
        MarkerError::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        MarkerError::CoordinatorFenced => ErrorCode::TransactionCoordinatorFenced,
        MarkerError::NotAvailable => ErrorCode::KafkaStorageError,
    }
}

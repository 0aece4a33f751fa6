//! DescribeQuorum (55), versions 0 to 2: the state of the metadata log and of its replicas.
//!
//! Only the controller knows how far the others are, so every other broker asks it. Version 1 adds the times of the replicas (KIP-836), version 2 their
//! directories and addresses (KIP-853). Nodes without a vote are observers.

use super::{RequestContext, text};
use millrace_access::Operation;
use millrace_cluster::{QuorumStatus, ReplicaStatus};
use millrace_config::HostPort;
use millrace_model::Timestamp;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_quorum_response::{
    DescribeQuorumResponse, Listener, Node, PartitionData, ReplicaState, TopicData,
};
use millrace_protocol::messages::{BrokerId, DescribeQuorumRequest, TopicName};
use std::time::Duration;

/// The name and the partition of Kafka's metadata log.
const METADATA: (&str, i32) = ("__cluster_metadata", 0);
/// The name of the listener for other nodes, as Kafka's documentation calls it.
pub(super) const LISTENER: &str = "CONTROLLER";
/// The time for the response of the controller.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn handle(cx: RequestContext, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    if let Err((code, message)) = cx.check_cluster(Operation::Describe) {
        return DescribeQuorumResponse::default().with_error_code(code.code()).with_error_message(Some(text(message)));
    }
    if !is_about_metadata(&request) {
        return unknown(&request);
    }
    let cluster = &cx.server.cluster;
    if let Some(status) = cluster.quorum_status() {
        return describe(&cx, &status);
    }
    // Another node has taken this one for the controller. It will ask again.
    if cx.caller.node().is_none()
        && let Some((controller, address)) = cluster.controller_address()
    {
        match cluster.peers().ask((controller, &address), &request, CONTROLLER_TIMEOUT).await {
            Ok(response) => return for_version(cx.version, response),
            Err(error) => tracing::debug!(%error, "the controller does not describe the quorum"),
        }
    }
    let (_, index) = METADATA;
    metadata_log(failed(index, ErrorCode::NotLeaderOrFollower))
}

/// Removes what versions 0 and 1 cannot encode.
fn for_version(version: i16, mut response: DescribeQuorumResponse) -> DescribeQuorumResponse {
    if version < 2 {
        response.nodes.clear();
        for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            let replicas = partition.current_voters.iter_mut().chain(&mut partition.observers);
            replicas.for_each(|replica| replica.replica_directory_id = ReplicaState::default().replica_directory_id);
        }
    }
    response
}

fn is_about_metadata(request: &DescribeQuorumRequest) -> bool {
    let [topic] = request.topics.as_slice() else { return false };
    let [partition] = topic.partitions.as_slice() else { return false };
    (topic.topic_name.as_str(), partition.partition_index) == METADATA
}

fn unknown(request: &DescribeQuorumRequest) -> DescribeQuorumResponse {
    let topics = request.topics.iter().map(|topic| {
        let failed = topic.partitions.iter().map(|it| failed(it.partition_index, ErrorCode::UnknownTopicOrPartition));
        TopicData::default().with_topic_name(topic.topic_name.clone()).with_partitions(failed.collect())
    });
    DescribeQuorumResponse::default().with_topics(topics.collect())
}

fn failed(index: i32, error: ErrorCode) -> PartitionData {
    PartitionData::default().with_partition_index(index).with_error_code(error.code())
}

fn metadata_log(partition: PartitionData) -> DescribeQuorumResponse {
    let topic = TopicData::default().with_topic_name(TopicName(text(METADATA.0))).with_partitions(vec![partition]);
    DescribeQuorumResponse::default().with_topics(vec![topic])
}

fn describe(cx: &RequestContext, status: &QuorumStatus) -> DescribeQuorumResponse {
    let now = cx.server.clock.now();
    let of = |is_voter| {
        let replicas = status.replicas.iter().filter(move |replica| replica.is_voter == is_voter);
        replicas.map(|replica| state(replica, now)).collect()
    };
    let partition = PartitionData::default()
        .with_partition_index(METADATA.1)
        .with_leader_id(BrokerId(cx.server.node.get()))
        .with_leader_epoch(i32::try_from(status.term).unwrap_or(i32::MAX))
        .with_high_watermark(offset(Some(status.committed)))
        .with_current_voters(of(true))
        .with_observers(of(false));
    let voters = status.replicas.iter().filter(|replica| replica.is_voter);
    for_version(cx.version, metadata_log(partition).with_nodes(voters.filter_map(node).collect()))
}

fn offset(end: Option<u64>) -> i64 {
    end.and_then(|end| i64::try_from(end).ok()).unwrap_or(-1)
}

fn state(replica: &ReplicaStatus, now: Timestamp) -> ReplicaState {
    let before = |since: Option<Duration>| {
        let since = since.and_then(|since| i64::try_from(since.as_millis()).ok());
        since.map_or(-1, |since| now.get() - since)
    };
    ReplicaState::default()
        .with_replica_id(BrokerId(replica.node.get()))
        .with_log_end_offset(offset(replica.log_end))
        .with_last_fetch_timestamp(before(replica.heard))
        .with_last_caught_up_timestamp(before(replica.caught_up))
        .with_replica_directory_id(replica.directory.unwrap_or_default())
}

fn node(replica: &ReplicaStatus) -> Option<Node> {
    let address: HostPort = replica.address.as_ref()?.parse().ok()?;
    let listener = Listener::default().with_name(text(LISTENER)).with_host(text(address.host)).with_port(address.port);
    Some(Node::default().with_node_id(BrokerId(replica.node.get())).with_listeners(vec![listener]))
}

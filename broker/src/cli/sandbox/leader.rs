//! `/leader`: makes a node the leader of a partition, by a reassignment and an election as an operator would.

use super::cluster::Cluster;
use millrace_api::{ErrorAnswer, ErrorKind};
use millrace_cluster::{ClusterHandle, ProposeError};
use millrace_control::ControlError;
use millrace_metadata::{Command, ElectionKind, Image, Partition, Reassignment, Response};
use millrace_model::{NodeId, PartitionId, TopicPartition};
use serde::Deserialize;
use serde_json::{Value, json};

/// The body of `POST /leader`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LeaderRequest {
    topic: String,
    partition: i32,
    node: i32,
}

/// Returns when all nodes that serve know the new leader.
pub(super) async fn elect(cluster: &Cluster, body: LeaderRequest) -> Result<Value, ErrorAnswer> {
    let node = cluster.find(&body.node.to_string())?;
    let conflict = |error: String| Err(ErrorAnswer::new(ErrorKind::Conflict, error));
    if !cluster.runs(node) {
        return conflict(format!("node {node} is killed; start it with POST /nodes/{node}/start"));
    } else if !cluster.has_majority() {
        return conflict("an election needs a majority of the nodes; start some with POST /nodes/ID/start".to_owned());
    }
    let answer = json!({"topic": body.topic, "partition": body.partition, "node": body.node});
    let moved = cluster.on_any(move |running| async move { move_to(running.node().cluster(), &body, node).await });
    cluster.spread(moved.await??).await;
    Ok(answer)
}

/// Returns the index of the metadata in which the node leads.
async fn move_to(cluster: &ClusterHandle, body: &LeaderRequest, node: NodeId) -> Result<u64, ErrorAnswer> {
    let refused = |error: ProposeError| ErrorAnswer::from(ControlError::from(error));
    // The test may have created the topic on another node a moment ago. An empty command brings this node up to date.
    cluster.propose(Command::All(Vec::new())).await.map_err(refused)?;
    let (at, partition) = locate(&cluster.image(), body)?;
    let reassignment = Reassignment { at, replicas: Some(led_by(&partition, node)), keeps_factor: false };
    let reassigned = cluster.propose(Command::ReassignPartitions { partitions: vec![reassignment] }).await;
    if let Response::Reassigned(results) = reassigned.map_err(refused)? {
        results.into_iter().try_for_each(|result| result.map_err(|error| refused(ProposeError::Refused(error))))?;
    }
    let mut images = cluster.watch();
    loop {
        let image = images.borrow_and_update().clone();
        let (_, partition) = locate(&image, body)?;
        if partition.leader == node && !partition.is_reassigned() {
            return Ok(image.index());
        }
        if partition.leader != node && partition.isr.contains(&node) {
            let election = Command::ElectLeaders { partitions: Some(vec![at]), kind: ElectionKind::Preferred };
            // If the replica has left the in-sync set meanwhile, the election fails and is repeated.
            cluster.propose(election).await.map_err(refused)?;
        }
        images.changed().await.map_err(|_| ErrorAnswer::new(ErrorKind::Unavailable, "the sandbox is ending"))?;
    }
}

/// A view has the leaders of its source.
fn locate(image: &Image, body: &LeaderRequest) -> Result<(TopicPartition, Partition), ErrorAnswer> {
    let missing = |error: String| ErrorAnswer::new(ErrorKind::NotFound, error);
    let (name, index) = (&body.topic, PartitionId::new(body.partition));
    let topic = image.source(image.topic(name).ok_or_else(|| missing(format!("there is no topic {name:?}")))?);
    let count = topic.partitions.len();
    let partition = topic.partition(index);
    let partition = partition.ok_or_else(|| missing(format!("{name} has no partition {index}; it has {count}")))?;
    Ok((topic.at(index), partition.clone()))
}

/// Returns the replicas with this node as the first. If it has none yet, it takes the place of the last one.
fn led_by(partition: &Partition, node: NodeId) -> Vec<NodeId> {
    let replicas = partition.target();
    let others = replicas.iter().copied().filter(|id| *id != node);
    std::iter::once(node).chain(others).take(replicas.len()).collect()
}

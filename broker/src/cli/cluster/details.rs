//! The parts of `millrace cluster status` that each broker has to be asked for. They are missing for a broker that does not answer.

use super::{Node, Status};
use crate::cli::kafka::{Kafka, name};
use millrace_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use millrace_protocol::messages::{BrokerId, DescribeLogDirsRequest, ListOffsetsRequest};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

const DESCRIBE_LOG_DIRS: i16 = 4;
const LIST_OFFSETS: i16 = 6;
/// The replica id with which followers answer, too.
const DEBUGGING: BrokerId = BrokerId(-2);
const LATEST: i64 = -1;
const PATIENCE: Duration = Duration::from_secs(2);

/// A data directory.
#[derive(Debug, Serialize)]
pub(super) struct Directory {
    pub path: String,
    /// False if it has failed or is full.
    pub online: bool,
    pub replicas: usize,
    pub log_bytes: u64,
    pub free_bytes: Option<u64>,
}

/// The log end offsets of one broker by topic and partition.
type Ends = BTreeMap<(String, i32), i64>;

/// Adds the directories of the nodes, and the lag and the `min.insync.replicas` of degraded partitions.
pub(super) async fn add(kafka: &mut Kafka, status: &mut Status) {
    let topics = status.degraded.chunk_by(|a, b| a.topic == b.topic).filter_map(|degraded| {
        let latest = ListOffsetsPartition::default().with_timestamp(LATEST);
        let partitions = degraded.iter().map(|one| latest.clone().with_partition_index(one.partition));
        Some(
            ListOffsetsTopic::default().with_name(name(&degraded.first()?.topic)).with_partitions(partitions.collect()),
        )
    });
    let request = ListOffsetsRequest::default().with_replica_id(DEBUGGING).with_topics(topics.collect());
    let mut ends = BTreeMap::new();
    for node in &mut status.nodes {
        ends.insert(node.id, tokio::time::timeout(PATIENCE, ask(kafka, node, &request)).await.ok().flatten());
    }
    let mut least = BTreeMap::new();
    for one in &mut status.degraded {
        let end = |node: &i32| ends.get(node)?.as_ref()?.get(&(one.topic.clone(), one.partition)).copied();
        let behind = one.replicas.iter().filter(|node| !one.in_sync_replicas.contains(node));
        let lag = |node| Some((end(&one.leader?)? - end(node)?).max(0));
        one.lag = behind.map(|node| (*node, lag(node))).collect();
        if !least.contains_key(&one.topic) {
            least.insert(one.topic.clone(), kafka.topic_config(&one.topic, "min.insync.replicas").await.unwrap_or(1));
        }
        let is_short =
            least.get(&one.topic).is_some_and(|least| one.in_sync_replicas.len() < one.replicas.len().min(*least));
        status.under_min_isr += usize::from(is_short || one.leader.is_none());
    }
}

async fn ask(kafka: &mut Kafka, node: &mut Node, offsets: &ListOffsetsRequest) -> Option<Ends> {
    let (address, request) = (node.address.as_ref()?, DescribeLogDirsRequest::default().with_topics(None));
    for dir in kafka.ask_at(address, DESCRIBE_LOG_DIRS, &request).await.ok()?.results {
        let logs = || dir.topics.iter().flat_map(|topic| &topic.partitions);
        node.directories.push(Directory {
            path: dir.log_dir.to_string(),
            online: dir.error_code == 0,
            replicas: logs().filter(|log| !log.is_future_key).count(),
            log_bytes: logs().map(|log| log.partition_size.unsigned_abs()).sum(),
            free_bytes: dir.usable_bytes.try_into().ok(),
        });
    }
    let mut ends = Ends::new();
    for topic in kafka.ask_at(address, LIST_OFFSETS, offsets).await.ok()?.topics {
        let found = topic.partitions.iter().filter(|it| it.error_code == 0);
        ends.extend(found.map(|it| ((topic.name.to_string(), it.partition_index), it.offset)));
    }
    Some(ends)
}

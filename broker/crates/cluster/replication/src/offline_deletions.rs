//! Replicas that are offline because their disk is full do not fetch. They ask their leaders where the logs begin, so that DeleteRecords frees their
//! space, too.

use millrace_cluster::ClusterHandle;
use millrace_metadata::Role;
use millrace_model::{NodeId, Offset, join_all};
use millrace_partition::{PartitionHandle, Partitions};
use millrace_protocol::StrBytes;
use millrace_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use millrace_protocol::messages::{BrokerId, ListOffsetsRequest, TopicName};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time between two requests, and the time for a response.
const INTERVAL: Duration = Duration::from_secs(2);
/// The timestamp that asks for the log start offset.
const EARLIEST: i64 = -2;

/// Replicas by the name of their topic and by partition.
type Replicas = BTreeMap<String, BTreeMap<i32, PartitionHandle>>;

/// Runs until it is dropped.
pub(super) async fn follow(cluster: ClusterHandle, partitions: Partitions) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let (image, mut by_leader) = (cluster.image(), BTreeMap::<NodeId, Replicas>::new());
        for replica in partitions.on_full_disks() {
            let is_offline =
                image.partition(replica.id()).is_some_and(|(_, it)| it.offline.contains(&cluster.node_id()));
            if let (true, Role::Follower { leader }) = (is_offline, replica.assignment().role) {
                let topic = by_leader.entry(leader).or_default().entry(replica.topic().to_string()).or_default();
                topic.insert(replica.index().get(), replica);
            }
        }
        let starts =
            join_all(by_leader.iter().map(|(leader, replicas)| later_starts(&cluster, *leader, replicas))).await;
        let starts: Vec<_> = starts.into_iter().flatten().flatten().collect();
        // A failure is logged, and the next round tries again.
        join_all(starts.iter().map(|(start, replica)| partitions.follow_deletion(replica, *start))).await;
    }
}

/// Returns the replicas that have records before the log start offset of their leader, with that offset.
async fn later_starts(
    cluster: &ClusterHandle,
    leader: NodeId,
    replicas: &Replicas,
) -> Option<Vec<(Offset, PartitionHandle)>> {
    let partition = |(index, replica): (&i32, &PartitionHandle)| {
        ListOffsetsPartition::default()
            .with_partition_index(*index)
            .with_current_leader_epoch(replica.leader_epoch().get())
            .with_timestamp(EARLIEST)
    };
    let topics = replicas.iter().map(|(name, replicas)| {
        let name = TopicName(StrBytes::from_string(name.clone()));
        ListOffsetsTopic::default().with_name(name).with_partitions(replicas.iter().map(partition).collect())
    });
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics.collect());
    let address = cluster.address_of(leader)?;
    let response = cluster.peers().ask((leader, &address), &request, INTERVAL).await.ok()?;
    let mut starts = Vec::new();
    for topic in &response.topics {
        for found in topic.partitions.iter().filter(|found| found.error_code == 0) {
            let (replica, start) =
                (replicas.get(topic.name.as_str())?.get(&found.partition_index)?, Offset::new(found.offset));
            if start.min(replica.log_end()) > replica.local_start() {
                starts.push((start, replica.clone()));
            }
        }
    }
    Some(starts)
}

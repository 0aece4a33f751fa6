//! Keeps a replica that has lost records from leading while another one has more.

use super::selection::Selection;
use millrace_cluster::{ClusterHandle, ProposeError};
use millrace_metadata::{Command, LogEnd, MetadataVersion};
use millrace_model::{LeaderEpoch, TopicPartition};
use millrace_partition::{PartitionHandle, Partitions};
use std::time::Duration;

/// How often the partitions without a leader are examined.
const INTERVAL: Duration = Duration::from_secs(1);
/// The most partitions in one command.
const MOST: usize = 2_000;

/// Reports the replicas of a broker that starts for which `has_lost` returns true. It gets the name of the topic and the partition.
///
/// # Errors
/// Fails if the controller refuses the report.
pub async fn report_lost_records(
    cluster: &ClusterHandle,
    has_lost: impl Fn(&str, TopicPartition) -> bool,
) -> Result<(), ProposeError> {
    let (image, mut broker, mut lost) = (cluster.image(), cluster.broker_epoch(), Vec::new());
    for topic in image.topics() {
        for (index, partition) in topic.numbered() {
            let is_candidate = partition.can_elect(broker.id) || partition.last_known_elr.contains_key(&broker.id);
            // The leader may have proposed to add any other replica to the in-sync set. The report makes that proposal fail (KIP-903).
            let counts = is_candidate || partition.replicas.contains(&broker.id);
            // The report of an only replica lets it take records from the bucket, and moves its readers back.
            let has_effect = image.can_recover_from_bucket() || image.version() >= MetadataVersion::V14;
            if counts && (partition.replicas.len() > 1 || has_effect) && has_lost(&topic.name, topic.at(index)) {
                if is_candidate {
                    tracing::warn!(topic = topic.name, partition = %index, "the log of a replica is missing or has lost records");
                }
                lost.push(topic.at(index));
            }
        }
    }
    for part in lost.chunks(MOST) {
        let report =
            |broker| cluster.propose_at_start(Command::ReportLostRecords { broker, partitions: part.to_vec() });
        // A registration that was repeated can take effect a second time, and give this process another epoch.
        while let Err(error) = report(broker).await {
            if std::mem::replace(&mut broker, cluster.broker_epoch()) == broker {
                return Err(error);
            }
        }
    }
    Ok(())
}

/// Reports the replicas for which `is_old` returns true, because no power loss explains what they lack. It must follow
/// [`report_lost_records`].
///
/// # Errors
/// Fails if the controller refuses the report.
pub async fn report_old_logs(
    cluster: &ClusterHandle,
    is_old: impl Fn(TopicPartition) -> bool,
) -> Result<(), ProposeError> {
    let image = cluster.image();
    let node = cluster.node_id();
    let mut old = Vec::new();
    for topic in image.topics().filter(|_| image.version() >= MetadataVersion::V14) {
        let compared = topic
            .numbered()
            .filter(|(_, partition)| partition.isr.is_empty() && partition.last_known_elr.contains_key(&node));
        old.extend(compared.map(|(index, _)| topic.at(index)).filter(|at| is_old(*at)));
    }
    for part in old.chunks(MOST) {
        cluster.propose_at_start(Command::ReportOldLogs { node, partitions: part.to_vec() }).await?;
    }
    Ok(())
}

/// Reports where logs end whenever an election waits for that. Runs until it is dropped.
pub(super) async fn report_log_ends(cluster: ClusterHandle, partitions: Partitions) {
    let mut awaiting = Selection::default();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let (image, broker) = (cluster.image(), cluster.broker_epoch());
        // From here on the replicas know that they have no leader, so their logs do not change. Topics that still wait
        // for a disk are left to a later round.
        let behind = partitions.topics_behind(image.index()).await;
        let awaited = awaiting.of(&image, |partition| partition.awaits_log_end(broker.id));
        let awaited = Vec::from_iter(awaited.iter().copied().filter(|at| !behind.contains(&at.topic)));
        let end = |at| {
            let (partition, replica) = (image.partition(at)?.1, partitions.replica(at)?);
            let counts = partition.log_to_continue(broker.id).is_none_or(|other| continues(&replica, other));
            Some((at, partition.leader_epoch, if counts { log_end(&replica) } else { LogEnd::NONE }))
        };
        let ends: Vec<_> = awaited.iter().copied().filter_map(end).collect();
        if awaited.len() > ends.len() {
            tracing::error!(
                partitions = awaited.len() - ends.len(),
                "elections wait for logs that this node cannot open; repair or remove their directories",
            );
        }
        for part in ends.chunks(MOST) {
            match cluster.propose(Command::ReportLogEnds { broker, ends: part.to_vec() }).await {
                Ok(_) => tracing::warn!(
                    partitions = part.len(),
                    "all replicas that could lead may have lost records; when all of them run, the most complete log is elected",
                ),
                Err(error) => tracing::warn!(%error, "the ends of logs were not reported; trying again"),
            }
        }
    }
}

/// Returns true if a replica has more records than the log that ends at `other`, and none that differs from it.
fn continues(replica: &PartitionHandle, other: LogEnd) -> bool {
    let (epoch, end) = replica.stored_epoch_end(other.epoch);
    let has_all = other.epoch == LeaderEpoch::NONE || epoch == other.epoch && end >= other.offset;
    has_all && replica.log_end() > other.offset
}

fn log_end(replica: &PartitionHandle) -> LogEnd {
    LogEnd { epoch: replica.latest_stored_epoch(), offset: replica.end_of_records() }
}

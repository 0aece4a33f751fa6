//! Hands partitions over to other replicas if their disk has failed or is full, or if their logs cannot be opened.
//!
//! Otherwise their leaders would refuse producers, and their followers would delay every commit for `replica.lag.time.max.ms`. These replicas are
//! offline until they can be written again; a log whose sync has failed stays so until a restart. The whole broker is fenced if the first data
//! directory is affected, because that has the metadata, and before metadata version 4.

use super::selection::Selection;
use crate::cluster::ClusterHandle;
use crate::partition::Partitions;
use millrace_metadata::{Command, MetadataVersion};
use millrace_model::TopicPartition;
use std::collections::BTreeSet;
use std::time::Duration;

/// How often the partitions are examined.
const INTERVAL: Duration = Duration::from_secs(1);
/// The most partitions in one command.
const MOST: usize = 2_000;

/// Runs until it is dropped.
pub(super) async fn watch(cluster: ClusterHandle, partitions: Partitions) {
    let mut offline = Selection::default();
    loop {
        let directories = partitions.directories().await;
        let is_writable = directories.first().is_some_and(|first| first.is_writable);
        let unusable = partitions.unusable(&directories);
        let can_report = is_writable && cluster.image().version() >= MetadataVersion::V4;
        let holds_up_others = unusable.iter().any(|(_, assignment)| assignment.is_in_sync_with_others());
        let must_be_fenced = cluster.is_stuck() || holds_up_others && !can_report;
        if must_be_fenced || is_writable {
            cluster.set_can_lead(!must_be_fenced);
        }
        if can_report {
            let unusable = unusable.into_iter().map(|(at, _)| at).collect();
            let known = offline.of(&cluster.image(), |partition| partition.offline.contains(&cluster.node_id()));
            // The broker must be fenced soon if its journal fails meanwhile.
            drop(tokio::time::timeout(INTERVAL, report(&cluster, known, &unusable)).await);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Tells the controller how the replicas that are offline differ from those that it knows.
async fn report(cluster: &ClusterHandle, known: &BTreeSet<TopicPartition>, unusable: &BTreeSet<TopicPartition>) {
    let broker = cluster.broker_epoch();
    for (offline, changed) in [(true, unusable - known), (false, known - unusable)] {
        for part in Vec::from_iter(changed).chunks(MOST) {
            let count = part.len();
            match cluster.propose(Command::SetReplicasOffline { broker, partitions: part.to_vec(), offline }).await {
                Ok(_) if offline => {
                    tracing::error!(count, "replicas are offline, because their logs cannot be opened or written")
                }
                Ok(_) => tracing::info!(count, "replicas are online again"),
                Err(error) => {
                    tracing::warn!(%error, "the controller does not know which replicas are offline; trying again")
                }
            }
        }
    }
}

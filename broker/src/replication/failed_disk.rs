//! Hands partitions over to other replicas if their disk has failed or is full, or if their logs cannot be opened.
//!
//! Otherwise their leaders would refuse producers, and their followers would delay every commit for `replica.lag.time.max.ms`. These replicas are
//! offline until they can be written again; a log whose sync has failed stays so until a restart. The whole broker is fenced if the first data
//! directory is affected, because that has the metadata, and before metadata version 4.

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
    // Whether the metadata is known to have no offline replica of this node.
    let mut is_whole = false;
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
        if can_report && !(is_whole && unusable.is_empty()) {
            let unusable: BTreeSet<_> = unusable.into_iter().map(|(at, _)| at).collect();
            is_whole = unusable.is_empty();
            // The broker must be fenced soon if its journal fails meanwhile.
            is_whole &= tokio::time::timeout(INTERVAL, report(&cluster, &unusable)).await == Ok(true);
        }
        let index = cluster.image().index();
        tokio::time::sleep(INTERVAL).await;
        // A report without an answer can still take effect.
        is_whole &= cluster.image().index() == index;
    }
}

/// Tells the controller which replicas are offline. Returns true if it knew that.
async fn report(cluster: &ClusterHandle, unusable: &BTreeSet<TopicPartition>) -> bool {
    let (image, broker, mut known) = (cluster.image(), cluster.broker_epoch(), BTreeSet::new());
    for topic in image.topics() {
        let offline = topic.numbered().filter(|(_, partition)| partition.offline.contains(&broker.id));
        known.extend(offline.map(|(index, _)| topic.at(index)));
    }
    for (offline, changed) in [(true, unusable - &known), (false, &known - unusable)] {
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
    known == *unusable
}

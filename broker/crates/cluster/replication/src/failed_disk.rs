//! Hands partitions over to other replicas if their disk has failed or is full, or if their logs are damaged or cannot be opened.
//!
//! Otherwise their leaders would refuse producers, and their followers would delay every commit for `replica.lag.time.max.ms`. These replicas are
//! offline until they can be written again; a log whose sync has failed stays so until a restart. The whole broker is fenced if its metadata cannot
//! be written.
//!
//! A replica on a full disk is offline only while the others can commit records without it. If they cannot, producers would gain nothing, and
//! consumers need it. So all partitions can be read when all disks are full.

use super::selection::Selection;
use millrace_cluster::ClusterHandle;
use millrace_metadata::{Command, Image};
use millrace_model::{IntoOrdered as _, NodeId, TopicPartition};
use millrace_partition::{PartitionHandle, Partitions};
use millrace_storage::data_dir::Condition;
use std::collections::BTreeSet;
use std::time::Duration;

/// How often the partitions are examined.
const INTERVAL: Duration = Duration::from_secs(1);
/// The most partitions in one command.
const MOST: usize = 2_000;

type Replicas = BTreeSet<TopicPartition>;

/// Runs until it is dropped.
pub(super) async fn watch(cluster: ClusterHandle, partitions: Partitions) {
    let (node, mut offline) = (cluster.node_id(), Selection::default());
    loop {
        let directories = partitions.directories().await;
        let image = cluster.image();
        let has_metadata = directories.first().is_some_and(|first| !matches!(first.condition, Condition::Failed(_)));
        let unusable = partitions.unusable(&directories);
        let mut spare = spare(&partitions.on_full_disks(), &image, node);
        let damaged = partitions.giving_way();
        let holds_up_others = !spare.is_empty() || unusable.iter().any(|(_, it)| it.is_in_sync_with_others());
        let must_be_fenced = cluster.is_stuck() || holds_up_others && !has_metadata;
        if must_be_fenced || has_metadata {
            cluster.set_can_lead(!must_be_fenced);
        }
        if has_metadata {
            let unusable = unusable.into_iter().map(|(at, _)| at).collect();
            let known = offline.of(&image, |partition| partition.offline.contains(&node));
            // A damaged replica that is offline stays so during its repair.
            let damaged = damaged.iter().map(PartitionHandle::id);
            spare.extend(damaged.filter(|at| known.contains(at) || image.commits_without(*at, node)));
            // The broker must be fenced soon if its journal fails meanwhile.
            drop(tokio::time::timeout(INTERVAL, report(&cluster, known, &unusable, &spare)).await);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns the replicas without which their partitions can commit records.
fn spare(replicas: &[PartitionHandle], image: &Image, node: NodeId) -> Replicas {
    replicas.iter().map(PartitionHandle::id).filter(|at| image.commits_without(*at, node)).into_set()
}

/// Tells the controller how the replicas that are offline differ from those that it knows.
async fn report(cluster: &ClusterHandle, known: &Replicas, unusable: &Replicas, spare: &Replicas) {
    let broker = cluster.broker_epoch();
    let set = |offline| move |partitions| Command::SetReplicasOffline { broker, partitions, offline };
    // Two nodes can each count on the other at the same moment, so the controller has to check again.
    let give_way = |partitions| Command::YieldReplicas { broker, partitions };
    let count = propose(cluster, unusable - known, set(true)).await;
    if count > 0 {
        tracing::error!(count, "replicas are offline, because their logs are damaged, or cannot be opened or written");
    }
    let count = propose(cluster, &(spare - unusable) - known, give_way).await;
    if count > 0 {
        tracing::error!(count, "replicas are offline, because their disk is full or their logs are damaged");
    }
    let count = propose(cluster, &(known - unusable) - spare, set(false)).await;
    if count > 0 {
        tracing::info!(count, "replicas are online again");
    }
}

/// Proposes a command for some replicas. Returns the number of those for which it was applied.
async fn propose(cluster: &ClusterHandle, all: Replicas, command: impl Fn(Vec<TopicPartition>) -> Command) -> usize {
    let mut count = 0;
    for part in Vec::from_iter(all).chunks(MOST) {
        match cluster.propose(command(part.to_vec())).await {
            Ok(_) => count += part.len(),
            Err(error) => {
                tracing::warn!(%error, "the controller does not know which replicas are offline; trying again");
            }
        }
    }
    count
}

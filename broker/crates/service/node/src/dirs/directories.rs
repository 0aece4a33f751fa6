//! The data directories at the start and at the shutdown. Only the first one can make these fail.

use crate::base::Seams;
use millrace_cluster::{ClusterHandle, ProposeError};
use millrace_config::kafka_keys::TopicSettings;
use millrace_files::NodeOptions;
use millrace_metadata::{CutSince, Image, NO_LEADER, Partition};
use millrace_model::{LeaderEpoch, NodeId, Offset, TopicPartition, duration_of};
use millrace_partition::Partitions;
use millrace_replication::report_lost_records;
use millrace_storage::StorageError;
use millrace_storage::data_dir::{DataDir, DataDirs, DirIndex};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

/// Returns true if the replica on this node may be the only one with all committed records.
fn is_only(partition: &Partition, node: NodeId) -> bool {
    let Partition { isr, elr, last_known_elr, .. } = partition;
    let may_have_most = last_known_elr.get(&node).is_some_and(|end| end.is_none_or(|end| end.offset > Offset::ZERO));
    isr.iter().chain(elr).all(|id| *id == node)
        && (partition.can_elect(node) || last_known_elr.is_empty() || may_have_most)
}

/// Creates the removed directories of the replicas that no other one can replace. Their logs then list what is lost.
pub fn recreate_removed(dirs: &DataDirs, image: &Image, node: NodeId) -> Result<(), StorageError> {
    for topic in image.topics() {
        for (index, partition) in topic.numbered() {
            if partition.replicas.contains(&node) && is_only(partition, node) && !image.is_read_replica(topic.at(index))
            {
                dirs.recreate_removed(&topic.name, topic.at(index))?;
            }
        }
    }
    Ok(())
}

/// Returns the replicas of a node, each with the name of its topic.
pub fn replicas_of(image: &Image, node: NodeId) -> Vec<(&str, TopicPartition)> {
    let mut replicas = Vec::new();
    for topic in image.topics() {
        let here = topic.numbered().filter(|(_, partition)| partition.replicas.contains(&node));
        replicas.extend(here.map(|(index, _)| (topic.name.as_str(), topic.at(index))));
    }
    replicas
}

/// Finds the logs of the node's replicas. Returns those that are not where they were.
///
/// The same disk may be missing on all nodes. The controller puts their reports in an order, so the last node sees that it cannot count on the others.
pub async fn locate(dirs: &DataDirs, cluster: &ClusterHandle) -> Result<BTreeSet<TopicPartition>, ProposeError> {
    let (image, node) = (cluster.image(), cluster.node_id());
    let has_others = |at| image.partition(at).is_some_and(|(_, partition)| !is_only(partition, node));
    report_lost_records(cluster, |_, at| dirs.is_gone(at) && has_others(at)).await?;
    let image = cluster.image();
    let mut replicas = Vec::new();
    for topic in image.topics() {
        let here = topic.numbered().filter(|(_, partition)| partition.replicas.contains(&node));
        replicas.extend(here.map(|(index, it)| (topic.name.as_str(), topic.at(index), is_only(it, node))));
    }
    Ok(dirs.locate(&replicas))
}

/// Removes the logs of replicas that were moved away while the node was down. They would fill the disk, and if one were used again, it could have
/// records whose tombstones are gone.
pub fn remove_moved(dir: &DataDir, image: &Image, options: &NodeOptions, seams: &Seams) -> Result<(), StorageError> {
    let node = options.node_id;
    let keys = options.keys.with_dynamic(image.cluster_config(), image.broker_config(node));
    for found in dir.verified_partitions(&|name| image.topic(name).map(|topic| topic.id))? {
        let at = found.topic_id.map(|topic| TopicPartition { topic, partition: found.partition });
        let Some((topic, partition)) = at.and_then(|at| image.partition(at)) else { continue };
        let may_have_returned = partition.adding.contains(&node)
            && !partition.can_elect(node)
            && !partition.last_known_elr.contains_key(&node)
            && TopicSettings::of(topic, &keys)
                .is_ok_and(|it| it.compact && age(&found.path, seams) >= it.delete_retention);
        if topic.name != found.topic || partition.replicas.contains(&node) && !may_have_returned {
            continue;
        }
        let is_sound = partition.replicas.iter().all(|id| partition.isr.contains(id) || partition.adding.contains(id));
        let last_epoch = dir.last_epoch(&found).ok().flatten().unwrap_or(LeaderEpoch::NONE);
        if partition.cut_since(last_epoch) != CutSince::Never {
            let aside = dir.set_astray(&found)?;
            tracing::warn!(aside = %aside.display(), "the log of a former replica is renamed; it may have records that its partition has lost");
        } else if is_sound && partition.leader != NO_LEADER && !dir.is_foreign() {
            tracing::info!(directory = %found.path.display(), "removing the log of a replica that has moved");
            dir.set_deleted(&found)?;
        } else {
            let aside = dir.set_astray(&found)?;
            tracing::warn!(aside = %aside.display(), "the log of a replica that has moved is renamed; delete it when its partition is in sync");
        }
    }
    Ok(())
}

/// Returns the time since a segment in the directory of a partition was last written.
fn age(dir: &Path, seams: &Seams) -> Duration {
    let segments = seams.disk.list(dir).unwrap_or_default().into_iter().filter(|name| name.ends_with(".log"));
    let written = segments.filter_map(|name| seams.disk.stat(&dir.join(name)).ok()).map(|it| it.modified_ms).max();
    duration_of(seams.clock.now().get().saturating_sub(written.unwrap_or(0)))
}

/// Records that the logs were opened in this boot. The recovery points show which. A log that could not be opened, for example because the disk
/// is full, is checked at the next start. If it is from before Kafka 0.11, it is converted then.
pub fn mark_recovered(dirs: &DataDirs, partitions: &Partitions) -> Result<(), StorageError> {
    for (index, dir) in dirs.iter() {
        let is_current = dir.same_boot() || partitions.all().is_empty();
        let written = if is_current { Ok(()) } else { partitions.write_checkpoints(index) };
        match written.and_then(|()| dir.mark_recovered()) {
            Err(error) if index != DirIndex::FIRST => tracing::warn!(%error, "the next start checks these logs again"),
            marked => marked?,
        }
    }
    Ok(())
}

/// Closes all logs, and marks the shutdown as clean in all directories but the first.
pub async fn close(dirs: &DataDirs, partitions: &Partitions) -> Result<(), StorageError> {
    // Only a log that was open counts as closed cleanly.
    partitions.deferred_opened().await;
    partitions.cancel_moves().await;
    for (index, dir) in Vec::from_iter(dirs.iter().skip(1)) {
        if let Err(error) = partitions.close(index).await.and_then(|()| dir.mark_clean()) {
            tracing::error!(directory = %dir.path().display(), %error, "the next start checks the logs of a data directory");
        }
    }
    partitions.close(DirIndex::FIRST).await?;
    dirs.sync_created_logs()
}

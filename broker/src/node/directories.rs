//! The data directories at the start and at the shutdown. Only the first one can make these fail.

use crate::partition::Partitions;
use millrace_metadata::{Image, Partition};
use millrace_model::{NodeId, TopicPartition};
use millrace_storage::StorageError;
use millrace_storage::data_dir::{DataDirs, DirIndex};
use std::collections::BTreeSet;

/// Finds the logs of the node's replicas. Returns those that are not where they were.
pub(super) fn locate(dirs: &DataDirs, image: &Image, node: NodeId) -> BTreeSet<TopicPartition> {
    let is_only = |it: &Partition| it.isr.iter().chain(&it.elr).chain(it.last_known_elr.keys()).all(|id| *id == node);
    let mut replicas = Vec::new();
    for topic in image.topics() {
        let here = topic.numbered().filter(|(_, partition)| partition.replicas.contains(&node));
        replicas.extend(here.map(|(index, it)| (topic.name.as_str(), topic.at(index), is_only(it))));
    }
    dirs.locate(&replicas)
}

/// Records that the logs were opened in this boot. The recovery points show which. A log that could not be opened, for example because the disk
/// is full, is checked at the next start. If it is from before Kafka 0.11, it is converted then.
pub(super) fn mark_recovered(dirs: &DataDirs, partitions: &Partitions) -> Result<(), StorageError> {
    for (index, dir) in dirs.iter().filter(|(_, dir)| !dir.same_boot()) {
        let written = if partitions.all().is_empty() { Ok(()) } else { partitions.write_checkpoints(index) };
        match written.and_then(|()| dir.mark_recovered()) {
            Err(error) if index != DirIndex::FIRST => tracing::warn!(%error, "the next start checks these logs again"),
            marked => marked?,
        }
    }
    Ok(())
}

/// Closes all logs, and marks the shutdown as clean in all directories but the first.
pub(super) async fn close(dirs: &DataDirs, partitions: &Partitions) -> Result<(), StorageError> {
    partitions.cancel_moves().await;
    for (index, dir) in Vec::from_iter(dirs.iter().skip(1)) {
        if let Err(error) = partitions.close(index).await.and_then(|()| dir.mark_clean()) {
            tracing::error!(directory = %dir.path().display(), %error, "the next start checks the logs of a data directory");
        }
    }
    partitions.close(DirIndex::FIRST).await
}

//! Removes the logs of deleted topics and of replicas that have moved to other nodes.
//!
//! That awaits the cleaner, a running sync and a rename, so each topic has a task for it. Until its directories are
//! renamed, their names count as being opened (`opening`), and a new partition of the same name waits.

use super::handle::PartitionHandle;
use super::opening::OpeningBatch;
use super::partitions::{LocalPartitions, Partitions};
use millrace_model::{IntoOrdered as _, TopicId, TopicPartition, join_all};
use millrace_storage::DeletedDir;
use millrace_storage::data_dir::DirIndex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

impl Partitions {
    /// Begins to remove what the image with this index takes from this node: the open `partitions`, which are no longer
    /// in the table, the deleted `topics`, and all `replicas`, open or not. The caller holds the turn.
    pub(super) fn begin_removal(
        &self,
        partitions: Vec<PartitionHandle>,
        mut topics: BTreeSet<Arc<str>>,
        replicas: Vec<TopicPartition>,
        index: u64,
    ) {
        let open = partitions.iter().map(PartitionHandle::id).into_set();
        replicas.into_iter().filter(|at| !open.contains(at)).for_each(|at| self.options().dirs.forget(at));
        topics.extend(partitions.iter().map(|partition| Arc::clone(partition.topic())));
        millrace_model::lock(&self.local().removed).extend(topics);
        let mut by_topic = BTreeMap::<_, Vec<_>>::new();
        for partition in partitions {
            by_topic.entry(partition.id().topic).or_default().push(partition);
        }
        by_topic.into_iter().for_each(|(topic, partitions)| self.spawn_removal(topic, partitions, index));
    }

    fn spawn_removal(&self, topic: TopicId, partitions: Vec<PartitionHandle>, index: u64) {
        let ids = Vec::from_iter(partitions.iter().map(PartitionHandle::id));
        let names = partitions.iter().map(|partition| (Arc::clone(partition.topic()), partition.index()));
        let successors = OpeningBatch::claim(self, names.collect());
        let (all, unfinished) = (self.clone(), self.local().applied.postpone(index, topic));
        let task = async move {
            all.local().remove(partitions).await;
            ids.into_iter().for_each(|at| all.options().dirs.forget(at));
            drop(unfinished);
            successors.open().await;
        };
        tokio::spawn(task);
    }
}

impl PartitionHandle {
    /// Closes the log and renames its directory. Returns `None` if it was closed before, or if that fails.
    async fn delete_log(&self) -> Option<DeletedDir> {
        let partition = self.inner();
        let log = partition.take_log()?;
        // Running jobs use files by name. They must not find those of a later topic.
        partition.cleaning.stop().await;
        let files = partition.flusher.files().await;
        let job = move || {
            let _files = files;
            log.delete()
        };
        let deleted = partition.lanes().renames.call(job).await?;
        if let Err(error) = &deleted {
            tracing::error!(partition = %partition.name, %error, "a deleted partition remains on the disk");
        }
        deleted.ok()
    }
}

impl LocalPartitions {
    /// Closes partitions and deletes their directories, the latter after `file.delete.delay.ms`.
    pub(super) async fn remove(&self, partitions: Vec<PartitionHandle>) {
        let deleted = join_all(partitions.iter().map(PartitionHandle::delete_log)).await;
        let mut renamed = BTreeMap::<_, Vec<_>>::new();
        for (partition, deleted) in partitions.iter().zip(deleted) {
            if let Some(deleted) = deleted {
                let (dir, delay) = (partition.location().dir, partition.settings().file_delete_delay);
                renamed.entry((dir, delay)).or_default().push(deleted);
            }
        }
        renamed.into_iter().for_each(|((dir, delay), logs)| self.remove_later(dir, delay, logs));
    }

    /// Removes the renamed logs of a data directory after a delay, or as soon as it is full.
    fn remove_later(&self, dir: DirIndex, delay: Duration, logs: Vec<DeletedDir>) {
        // The task must not keep the directories locked after a shutdown.
        let (dirs, offload) = (Arc::downgrade(&self.options.dirs), Arc::clone(&self.lanes.of(dir).removals));
        let fills = async move {
            while !dirs.upgrade().is_some_and(|dirs| dirs.get(dir).is_full()) {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        let task = async move {
            drop(tokio::time::timeout(delay, fills).await);
            for log in logs {
                if let Some(Err(error)) = offload.call(move || log.remove()).await {
                    tracing::warn!(%error, "a deleted partition remains on the disk");
                }
            }
        };
        tokio::spawn(task);
    }
}

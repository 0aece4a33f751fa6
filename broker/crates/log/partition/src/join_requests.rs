//! Tells `replication` which partitions have a follower that can join the in-sync replicas.

use millrace_model::{TopicPartition, lock};
use std::collections::BTreeSet;
use std::sync::Mutex;
use tokio::sync::Notify;

/// The partitions in which a follower has every committed record and is not in sync yet.
#[derive(Debug, Default)]
pub struct JoinRequests {
    partitions: Mutex<BTreeSet<TopicPartition>>,
    added: Notify,
}

impl JoinRequests {
    pub(super) fn add(&self, partition: TopicPartition) {
        lock(&self.partitions).insert(partition);
        self.added.notify_one();
    }

    /// Waits until there are such partitions, and removes them from the list.
    pub async fn take(&self) -> BTreeSet<TopicPartition> {
        loop {
            let added = self.added.notified();
            let partitions = std::mem::take(&mut *lock(&self.partitions));
            if !partitions.is_empty() {
                return partitions;
            }
            added.await;
        }
    }
}

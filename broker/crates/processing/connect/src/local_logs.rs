//! Tells the task of a sink which of its partitions on this node have changed, so that a round costs nothing for the others.

use millrace_model::{Offset, TopicPartition};
use millrace_partition::{Changes, PartitionHandle, Waiting};
use millrace_topic_io::Pace;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The logs that a task watches.
pub(crate) struct LocalLogs {
    changes: Arc<Changes>,
    watched: BTreeMap<TopicPartition, Waiting>,
    pace: Pace,
}

impl LocalLogs {
    pub fn new(pace: Pace) -> Self {
        Self { changes: Arc::default(), watched: BTreeMap::new(), pace }
    }

    /// Begins to watch a log, and returns the last stable offset after which it reports changes. Returns `None` if the log is
    /// watched already.
    pub fn watch(&mut self, log: &PartitionHandle) -> Option<Offset> {
        if self.watched.contains_key(&log.id()) {
            return None;
        }
        self.watched.insert(log.id(), log.watch(&self.changes));
        Some(log.last_stable_offset())
    }

    /// Ends all watches, and returns their partitions.
    pub fn forget_all(&mut self) -> BTreeSet<TopicPartition> {
        let mut partitions = BTreeSet::new();
        partitions.extend(std::mem::take(&mut self.watched).into_keys());
        partitions
    }

    /// Waits for changes, and returns their partitions. Dropping the future loses nothing.
    ///
    /// These are no longer watched, because the node may have replaced their logs.
    pub async fn changed(&mut self) -> BTreeSet<TopicPartition> {
        self.changes.any().await;
        self.pace.wait().await;
        let changed = self.changes.take();
        for at in &changed {
            self.watched.remove(at);
        }
        changed
    }
}

//! The set of the active partitions, and the entry of one partition into it.

use millrace_model::{TopicPartition, lock};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// The ids of the active partitions. No other lock is taken while this one is held.
#[derive(Debug, Default)]
pub(crate) struct ActiveSet(pub(super) Mutex<BTreeSet<TopicPartition>>);

impl ActiveSet {
    pub(crate) fn insert(&self, id: TopicPartition) {
        lock(&self.0).insert(id);
    }

    pub(super) fn ids(&self) -> Vec<TopicPartition> {
        lock(&self.0).iter().copied().collect()
    }
}

/// Enters one partition into the [`ActiveSet`].
#[derive(Debug)]
pub(crate) struct Activity {
    set: Arc<ActiveSet>,
    /// True if the partition was used since the last tick. So a busy partition locks the set only once in a tick.
    pub(super) was_used: AtomicBool,
}

impl Activity {
    pub(crate) fn new(set: Arc<ActiveSet>) -> Self {
        Self { set, was_used: AtomicBool::new(false) }
    }

    pub(crate) fn mark(&self, id: TopicPartition) {
        if !self.was_used.load(Ordering::SeqCst) {
            self.was_used.store(true, Ordering::SeqCst);
            self.set.insert(id);
        }
    }
}

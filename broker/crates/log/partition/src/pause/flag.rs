//! The flag that each commit of a leader reads.

use crate::state::PartitionState;
use millrace_model::{Offset, TopicPartition, lock};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether the commits of a node are paused.
#[derive(Debug, Default)]
pub(crate) struct PauseFlag {
    /// A copy of `is_on`. The locks of the tails order its accesses.
    is_set: AtomicBool,
    /// No other lock is taken while this one is held.
    state: Mutex<PauseState>,
}

impl PauseFlag {
    /// Returns the number of a new pause, or `None` if one is under way.
    pub(super) fn begin(&self) -> Option<u64> {
        let mut state = lock(&self.state);
        if state.is_on {
            return None;
        }
        (state.number, state.is_on) = (state.number + 1, true);
        self.is_set.store(true, Ordering::Relaxed);
        Some(state.number)
    }

    /// Returns the partitions that have waited for a pause, or `None` if it has ended before.
    pub(super) fn end(&self, number: u64) -> Option<BTreeSet<TopicPartition>> {
        let mut state = lock(&self.state);
        if !state.is_on || state.number != number {
            return None;
        }
        state.is_on = false;
        self.is_set.store(false, Ordering::Relaxed);
        Some(std::mem::take(&mut state.waiting))
    }

    /// Returns the offset up to which a partition may commit now. The caller holds the lock of its tail.
    pub(crate) fn limit(&self, partition: &PartitionState, upto: Offset) -> Offset {
        if !self.is_set.load(Ordering::Relaxed) {
            return upto;
        }
        // Deleted and archived records were committed long before.
        let paused = partition.high_watermark().max(partition.local_start()).max(partition.archive.get().end);
        if upto <= paused || !partition.assignment().is_leader() {
            return upto;
        }
        let mut state = lock(&self.state);
        if !state.is_on {
            return upto;
        }
        state.waiting.insert(partition.id);
        paused
    }
}

#[derive(Debug, Default)]
struct PauseState {
    /// The number of the last pause.
    number: u64,
    is_on: bool,
    /// The partitions that have commits to make up for.
    waiting: BTreeSet<TopicPartition>,
}

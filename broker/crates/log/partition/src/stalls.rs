//! Finds logs whose disk does not return from a write or a sync.
//!
//! Appends measure nothing for this. The detector samples the locks that such an operation holds. A log is stalled if a lock is held in all samples of
//! `log.dir.failure.timeout.ms`, and the offset that the operation would advance has not changed. Samples are counted, not timed, so a process that was
//! suspended does not blame its disk.

use super::partitions::Partitions;
use millrace_model::{IntoOrdered as _, Offset, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The number of samples in `log.dir.failure.timeout.ms`.
const SAMPLES: u32 = 30;
/// The shortest time between two samples.
const SHORTEST_INTERVAL: Duration = Duration::from_millis(10);

/// An operation that does not return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StalledOperation {
    /// It holds the log's lock. It holds up the task that makes it, and each further one that needs the log.
    Write,
    /// It runs on a thread that may block, and holds up only its own log.
    Sync,
}

/// Samples the active logs of a node.
#[derive(Debug)]
pub struct StallDetector {
    partitions: Partitions,
    /// The operations in the last sample, each with its offset and the number of samples that have found it there.
    running: BTreeMap<(TopicPartition, StalledOperation), (Offset, u32)>,
}

impl StallDetector {
    /// Creates a detector that has taken no sample.
    pub const fn new(partitions: Partitions) -> Self {
        Self { partitions, running: BTreeMap::new() }
    }

    /// Returns the time that the caller must leave between two samples.
    pub fn interval(&self) -> Duration {
        (self.partitions.local().directory_timeout / SAMPLES).max(SHORTEST_INTERVAL)
    }

    /// Takes a sample, without waiting for a log or a disk. Returns the data directories with stalled operations. [`Partitions::directories`] reports them
    /// as not writable until a later sample does not return them.
    pub fn sample(&mut self) -> BTreeSet<(PathBuf, StalledOperation)> {
        let (before, mut stalled) = (std::mem::take(&mut self.running), BTreeSet::new());
        for handle in self.partitions.active() {
            let (partition, flushed) = (handle.inner(), handle.inner().flushed());
            let write = partition.is_locked().then(|| (StalledOperation::Write, partition.log_end()));
            let sync = partition.flusher.is_waiting(flushed).then_some((StalledOperation::Sync, flushed));
            for (operation, offset) in write.into_iter().chain(sync) {
                let earlier = before.get(&(handle.id(), operation)).filter(|(at, _)| *at == offset);
                let samples = earlier.map_or(1, |(_, samples)| samples.saturating_add(1));
                self.running.insert((handle.id(), operation), (offset, samples));
                if samples > SAMPLES {
                    stalled.insert((handle.location().dir, operation));
                }
            }
        }
        self.partitions.local().stalled.store(Arc::new(stalled.iter().map(|(dir, _)| *dir).into_set()));
        let dirs = &self.partitions.options().dirs;
        stalled.into_iter().map(|(dir, operation)| (dirs.get(dir).path().to_owned(), operation)).into_set()
    }
}

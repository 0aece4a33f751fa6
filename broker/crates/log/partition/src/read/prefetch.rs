//! Loads data for a reader that does not wait for it. A follower thus gets its other partitions while one is read from
//! the disk.

use super::PendingRead;
use arc_swap::ArcSwap;
use millrace_model::{IntoOrdered as _, Offset, TopicPartition};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// Loads the data of one reader in the background, with at most one job at a time.
#[derive(Debug, Default)]
pub struct Prefetcher {
    is_running: AtomicBool,
    /// The partitions and offsets of the last job that has ended.
    loaded: ArcSwap<BTreeSet<(TopicPartition, Offset)>>,
    end: Notify,
}

impl Prefetcher {
    /// Begins a job for these reads, unless one is running.
    pub fn begin(self: &Arc<Self>, reads: Vec<PendingRead>) {
        let Some(first) = reads.first() else { return };
        if self.is_running.swap(true, Ordering::Acquire) {
            return;
        }
        let (prefetcher, offload) = (Arc::clone(self), Arc::clone(&first.partition.inner().lanes().reads));
        offload.run(Box::new(move || {
            // An error occurs again when the reader repeats its read.
            reads.iter().for_each(|read| drop(read.run()));
            prefetcher.loaded.store(Arc::new(reads.iter().map(first_offset).into_set()));
            prefetcher.is_running.store(false, Ordering::Release);
            prefetcher.end.notify_one();
        }));
    }

    /// Returns when a job has ended.
    pub async fn ended(&self) {
        self.end.notified().await;
    }

    /// Returns true if the last job has made this read. The reader must then await it, or it would never advance on a
    /// file system that reports no page as cached.
    pub fn has_loaded(&self, read: &PendingRead) -> bool {
        self.loaded.load().contains(&first_offset(read))
    }
}

fn first_offset(read: &PendingRead) -> (TopicPartition, Offset) {
    (read.partition.id(), read.request.from)
}

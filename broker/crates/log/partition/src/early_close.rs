//! Keeps the logs with the broker's own state about as small as that state.
//!
//! Compaction never reaches the active segment. With Kafka's 100 MB for one of `__consumer_offsets`, a few offsets that change
//! often would fill that much in each partition, and a new coordinator would have to read it all. Nobody needs the history of
//! these logs, so the cleaner closes their active segment as soon as that makes a round due. The closed segments thus have to be
//! outweighed first, and a large state is not rewritten more often than `min.cleanable.dirty.ratio` allows.
//!
//! The same goes for the records between two steps. They are deleted once they are processed, but only a closed segment leaves
//! the disk.

use super::error::AppendError;
use super::handle::PartitionHandle;
use super::partitions::Partitions;
use millrace_metadata::InternalTopic;
use std::sync::Arc;

/// A smaller segment is not worth the syncs of a round.
const MIN_CLOSED_BYTES: u64 = 4 << 20;

impl Partitions {
    /// Closes the active segments that have outgrown the state in their logs.
    pub(super) async fn close_outgrown_segments(&self) {
        for partition in self.select(|partition| partition.closes_early() && partition.has_outgrown_state()) {
            partition.close_active_segment().await;
        }
    }
}

impl PartitionHandle {
    /// Returns true if the log has the broker's own state, and no operator has chosen the size of its segments.
    pub(super) fn closes_early(&self) -> bool {
        let usual = InternalTopic::of(self.topic()).and_then(InternalTopic::usual_segment_bytes);
        usual.is_some_and(|bytes| bytes == self.settings().segment_bytes)
    }

    fn has_outgrown_state(&self) -> bool {
        let active = self.reader().active_size();
        let min_ratio = self.settings().min_cleanable_dirty_ratio;
        active >= MIN_CLOSED_BYTES && active as f64 > min_ratio * self.log_size() as f64
    }

    /// Closes the active segment if it has records, so that compaction and retention can reach them.
    pub(super) async fn close_active_segment(&self) {
        let partition = Arc::clone(self.inner());
        let active = self.reader().active_base();
        let roll = move || Ok::<_, AppendError>(partition.lock().log()?.roll_unless_empty()?);
        if let Some(Err(error)) = self.inner().options.offload.call(roll).await {
            tracing::debug!(partition = %self.name(), %error, "the active segment cannot be closed");
        }
        if self.reader().closed_after(active).is_some() {
            self.inner().flush_behind();
        }
    }
}

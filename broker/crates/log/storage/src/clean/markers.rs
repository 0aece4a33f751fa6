//! Finds the commit markers that nobody needs, so that they do not have to wait for their delete horizon.
//!
//! A marker without records still matters to whoever has read these records before compaction removed them: a replica that is
//! behind or away, a coordinator that loads, or a log that is repaired from several copies. Without any marker, their
//! transaction would stay open. But the producer's next marker ends it just as well. If that is an abort, the reader drops
//! records that compaction has removed anyway.
//!
//! ```text
//!   written    a=1  commit  a=2  commit  a=3  commit
//!   cleaned                              a=3  commit      a reader that has a=1 ends its transaction here
//! ```
//!
//! Invariants:
//! - Only commit markers go early. A later commit in place of an abort would reveal aborted records.
//! - The later marker has no delete horizon yet. So it stays at least as long as the removed one would have, and until all
//!   replicas have it.
//! - The records go first, because the groups of segments are swapped in the order of the log.

use super::transactions::Marker;
use millrace_model::{BatchHeader, Offset, ProducerId};
use std::collections::{BTreeMap, BTreeSet};

/// What a round knows of the markers of each producer.
#[derive(Debug, Default)]
pub(super) struct Markers {
    /// The offset of each producer's last marker in the dirty part.
    last: BTreeMap<ProducerId, Offset>,
    /// The producers of which the rewrite has retained a batch since their last commit marker.
    with_batches: BTreeSet<ProducerId>,
}

impl Markers {
    /// Notes a control batch of the dirty part. `marker` is `None` if the batch is empty.
    pub(super) fn note_dirty(&mut self, header: &BatchHeader, marker: Option<Marker>) {
        if matches!(marker, Some(Marker::Commit | Marker::Abort)) && !header.attributes.has_delete_horizon() {
            self.last.insert(header.producer_id, header.base_offset);
        }
    }

    /// Notes that the rewrite retains a batch, with or without records.
    pub(super) fn note_retained(&mut self, header: &BatchHeader) {
        if header.attributes.is_transactional() && !header.attributes.is_control() {
            self.with_batches.insert(header.producer_id);
        }
    }

    /// Passes a commit marker in the rewrite. Returns true if its transaction has no batches left, and a later marker stands
    /// in for it.
    pub(super) fn pass_commit(&mut self, header: &BatchHeader) -> bool {
        let has_batches = self.with_batches.remove(&header.producer_id);
        !has_batches && self.last.get(&header.producer_id).is_some_and(|last| *last > header.base_offset)
    }
}

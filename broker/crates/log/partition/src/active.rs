//! The active partitions of a node. Periodic tasks look only at these, so idle partitions cost them nothing.
//!
//! A partition becomes active when it is opened, when its log is locked or flushed, and when its high watermark or a
//! follower moves. Housekeeping removes it when nothing of that has happened for a whole tick, and no work is pending.
//!
//! Invariant: a partition that is not active has no running write or sync, no failed log, no records that wait for a
//! flush, and no in-sync follower that lacks records.

pub(super) mod set;

use super::handle::{Partition, PartitionHandle};
use super::partitions::Partitions;
use millrace_model::lock;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Partitions {
    /// Returns the replicas that were used in the last seconds, are being written or synced, have failed, wait for a
    /// flush, or have an in-sync follower that lacks records. They are sorted by their ids.
    pub fn active(&self) -> Vec<PartitionHandle> {
        self.local().active.ids().into_iter().filter_map(|id| self.replica(id)).collect()
    }

    /// Removes the partitions that have been idle since the last call from the active ones. Returns false if none was
    /// active before, so that no offset has changed since the last call.
    pub(super) fn deactivate_idle(&self) -> bool {
        let set = &self.local().active;
        let ids = set.ids();
        let is_busy = |it: &PartitionHandle| {
            it.inner().activity.was_used.swap(false, Ordering::SeqCst) || it.inner().has_pending_work()
        };
        for id in &ids {
            let found = self.replica(*id);
            if found.as_ref().is_some_and(is_busy) {
                continue;
            }
            // A partition that is used or opened after this second check inserts itself after the removal.
            let mut active = lock(&set.0);
            let is_unused = |it: PartitionHandle| {
                found.as_ref().is_some_and(|found| Arc::ptr_eq(found.inner(), it.inner()))
                    && !it.inner().activity.was_used.load(Ordering::SeqCst)
            };
            if self.replica(*id).is_none_or(is_unused) {
                active.remove(id);
            }
        }
        !ids.is_empty()
    }
}

impl Partition {
    fn has_pending_work(&self) -> bool {
        if self.is_locked() || self.flusher.is_waiting(self.flushed()) {
            return true;
        }
        // A slow write or sync may have ended a moment ago, so its offsets and its failure are read only now.
        let (end, flushed) = (self.log_end(), self.flushed());
        self.reader().is_failed()
            || self.repair.gives_way()
            || self.hides_unflushed()
            || flushed < end && self.settings().flush_interval.is_some()
            || self.leadership.with(|leadership, _| leadership.has_lagging_follower(end)) == Some(true)
    }
}

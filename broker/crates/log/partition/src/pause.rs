//! Pauses of the high watermarks, with which all nodes record the same moment for a restore point.
//!
//! ```text
//! Partitions::pause   sets the flag, and then reads each partition under the lock of its tail
//! a leader's commit   sees the flag under that lock, and leaves the high watermark where it is
//! the end             clears the flag, and advances the partitions that have waited
//! ```
//!
//! Appends and followers continue meanwhile. Only acknowledgements and readers wait.
//!
//! Invariants:
//! - A recorded high watermark does not move until the pause or the leadership ends.
//! - A pause ends at its limit, whatever happens to its caller. A later pause does not prolong it.

pub(super) mod flag;

use super::handle::PartitionHandle;
use super::partitions::Partitions;
use super::state::Appended;
use millrace_metadata::Archive;
use millrace_model::{LeaderEpoch, Offset};
use std::time::Duration;
use tokio::task::AbortHandle;

/// The longest pause. A pause lasts for a round trip between the nodes, so only a slow network needs that much.
pub const LONGEST_PAUSE: Duration = Duration::from_secs(4);

/// The committed records of a partition that this node leads, at one moment.
#[derive(Clone, Debug)]
pub struct Cut {
    /// The partition.
    pub partition: PartitionHandle,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The log start offset. It is not before the start of `archive`.
    pub start: Offset,
    /// The last stable offset. It is not before the end of `archive`.
    pub stable: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The archive.
    pub archive: Archive,
    /// False while the leader may not have committed all that a former leader has, or lacks records of its archive. The offsets
    /// mean nothing then.
    pub is_complete: bool,
}

impl PartitionHandle {
    /// Returns `None` if this node does not lead the partition.
    fn cut(&self) -> Option<Cut> {
        let (partition, archive) = (self.inner(), self.archive());
        let start = self.log_start().max(archive.start);
        let tail = partition.tail();
        let assignment = partition.assignment();
        if !assignment.is_leader() {
            return None;
        }
        if self.is_read_replica() {
            // Its records are in another bucket. A restore brings it back empty, and it then catches up.
            let (partition, leader_epoch) = (self.clone(), assignment.leader_epoch);
            let (start, stable, end, archive) = (Offset::ZERO, Offset::ZERO, Offset::ZERO, Archive::EMPTY);
            return Some(Cut { partition, leader_epoch, start, stable, end, archive, is_complete: true });
        }
        let (end, decided) = (partition.high_watermark(), partition.decided());
        let (leader_epoch, first_own) = (assignment.leader_epoch, partition.leadership.start());
        drop(tail);
        let is_complete = end >= first_own.max(start).max(archive.end) && self.matches_archive();
        let stable = decided.max(start).max(archive.end);
        Some(Cut { partition: self.clone(), leader_epoch, start, stable, end, archive, is_complete })
    }

    /// Returns true if the partition has no other replica. Only a pause then comes between an append and its commit.
    pub fn is_sole_replica(&self) -> bool {
        self.inner().assignment().others.is_empty()
    }

    /// Waits for the pause that keeps an append to a sole replica from being committed. In Kafka, consumers find such
    /// records as soon as their producer has its answer, also with `acks=1`.
    pub async fn await_pause(&self, appended: &Appended) {
        if self.is_sole_replica() {
            let committed = self.committed(appended.last_offset.next(), appended.leader_epoch);
            drop(tokio::time::timeout(2 * LONGEST_PAUSE, committed).await);
        }
    }
}

/// A pause of the commits of this node. It ends when this is dropped, if not earlier.
#[derive(Debug)]
pub struct Pause {
    partitions: Partitions,
    number: u64,
    timer: AbortHandle,
}

impl Pause {
    /// Ends the pause. Returns false if its limit has ended it before.
    pub fn end(self) -> bool {
        self.partitions.resume(self.number)
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        self.timer.abort();
        self.partitions.resume(self.number);
    }
}

impl Partitions {
    /// Returns the state of the open partitions that this node leads. Without a pause, each is of another moment.
    pub fn cuts(&self) -> Vec<Cut> {
        self.all().iter().filter_map(PartitionHandle::cut).collect()
    }

    /// Stops the high watermarks of all partitions that this node leads or begins to lead, for at most `limit` or
    /// [`LONGEST_PAUSE`]. Returns their state, or `None` if another pause is under way.
    pub fn pause(&self, limit: Duration) -> Option<(Pause, Vec<Cut>)> {
        let (partitions, expiry) = (self.clone(), tokio::time::sleep(limit.min(LONGEST_PAUSE)));
        let number = self.local().pause.begin()?;
        let task = async move {
            expiry.await;
            partitions.resume(number);
        };
        let timer = tokio::spawn(task);
        Some((Pause { partitions: self.clone(), number, timer: timer.abort_handle() }, self.cuts()))
    }

    /// Ends a pause. Returns false if it has ended before.
    fn resume(&self, number: u64) -> bool {
        let Some(waiting) = self.local().pause.end(number) else { return false };
        for handle in waiting.into_iter().filter_map(|at| self.replica(at)) {
            handle.inner().advance(&handle.inner().tail());
        }
        true
    }
}

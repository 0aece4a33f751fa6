//! What a replica knows of its partition's archive, which are the records in the bucket.
//!
//! A partition has two starts. The *local start* is that of the replica's log. It is what the checkpoints store, what bounds the
//! high watermark, and what a follower reports. The *log start offset* is what clients see. It is the start of the archive if
//! that has history, and else the local start.
//!
//! Invariants:
//! - The archive in force changes under the lock of the log, and no later than the assignment of the same image. So a new leader
//!   knows all that its predecessors have stored.
//! - No replica has readable records before the start of its archive.
//! - A leader that does not match its archive appends and commits nothing (`partition/catch_up.rs`).
//! - A leader does not match either while its archive has a `recovery`, because the packs may have records that it lacks.
//! - All transactions in the parts of an archive are decided, also those that began before its start. But their markers can be
//!   after its end. A leader that lacks such a marker does not match. Otherwise the producer's next marker would decide the
//!   transaction again.

pub(super) mod known;

use super::handle::PartitionHandle;
use super::state::PartitionState;
use millrace_metadata::Archive;
use millrace_model::{LeaderEpoch, Offset};
use millrace_storage::Log;
use std::sync::atomic::Ordering;

impl PartitionState {
    /// Brings the announced archive into force.
    pub(super) fn follow_archive(&self, log: &mut Log) {
        if self.archive.adopt(log) {
            self.compare_with_archive(log);
            self.deleted(log);
        }
    }

    /// Determines whether the log matches its archive, after one of them has changed. The tail must have the end of the log.
    pub(super) fn compare_with_archive(&self, log: &Log) {
        if !self.assignment().is_leader() {
            // A truncation can have removed the markers.
            self.archive.set_marked(Offset::ZERO);
        } else if self.is_catching_up() {
            // What the leadership has learned is about another log.
            self.leadership.continue_at(log.end_offset());
            self.gate.begin(log.producers());
        }
        if self.archive.compare(log) {
            self.wake();
        }
    }

    /// Returns true if this node may append as the leader of this epoch.
    pub(super) fn appends_at(&self, epoch: LeaderEpoch) -> bool {
        self.assignment().leads_at(epoch) && self.archive.is_complete() && !self.holds_appends()
    }

    pub(super) fn is_catching_up(&self) -> bool {
        (!self.archive.is_complete() || self.awaits_original.load(Ordering::Acquire)) && self.assignment().is_leader()
    }
}

impl PartitionHandle {
    /// Returns the records of the partition that are in the bucket.
    pub fn archive(&self) -> Archive {
        self.inner().archive.get()
    }

    /// Returns the first offset that can be read from the disk of this node. It is not before the log start offset.
    pub fn local_start(&self) -> Offset {
        self.inner().local_start()
    }

    /// Returns false if the log is shorter than its archive, or has another record at the archive's end. A leader also
    /// needs the markers of the transactions in the archive.
    pub fn matches_archive(&self) -> bool {
        self.inner().archive.matches() && !self.is_catching_up()
    }

    /// Returns true if this node leads the partition, and lacks only markers or packed records; see [`Self::end_archived_transactions`].
    pub fn lacks_only_markers(&self) -> bool {
        self.inner().archive.matches() && self.is_catching_up()
    }

    /// Returns true if this node leads the partition, but must not serve it because its log does not match the archive,
    /// or because it is a read replica before [`Self::begin_serving`].
    pub fn is_catching_up(&self) -> bool {
        self.inner().is_catching_up()
    }

    /// Records that a read replica has the records of its original. One that was opened without local records is catching up
    /// until then, because its readers would take it for empty.
    pub fn begin_serving(&self) {
        let partition = self.inner();
        if partition.awaits_original.swap(false, Ordering::AcqRel) {
            partition.advance(&partition.tail());
            partition.wake();
        }
    }

    /// Returns the leader epoch of the record at `offset − 1`, or −1 if it is unknown.
    pub fn epoch_before(&self, offset: Offset) -> LeaderEpoch {
        self.reader().epoch_before(offset)
    }
}

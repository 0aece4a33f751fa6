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

use super::handle::PartitionHandle;
use super::state::PartitionState;
use millrace_metadata::Archive;
use millrace_model::{LeaderEpoch, Offset, lock};
use millrace_storage::Log;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// The archive of one replica.
#[derive(Debug)]
pub(super) struct KnownArchive {
    /// `None` as long as the archive is that of a new partition. No other lock is taken while this one is held.
    versions: Mutex<Option<Box<Versions>>>,
    /// The start of the archive if it has history, and else the largest offset. Appends read it without the lock.
    history_start: AtomicI64,
    /// The end of the archive.
    end: AtomicI64,
    matches: AtomicBool,
    /// The log matches, and has the markers of the archive's transactions.
    is_complete: AtomicBool,
    /// The end of the archive whose markers this leader has written, or 0. The parts know no transaction that is still open.
    marked_end: AtomicI64,
}

#[derive(Debug)]
struct Versions {
    in_force: Archive,
    /// That of the newest image.
    announced: Archive,
}

impl KnownArchive {
    /// Applies an archive to a log that was just opened.
    pub(super) fn new(archive: Archive, log: &mut Log) -> Self {
        let (history_start, end) = (AtomicI64::new(i64::MAX), AtomicI64::new(0));
        let (matches, is_complete) = (AtomicBool::new(true), AtomicBool::new(true));
        let known = Self {
            versions: Mutex::default(),
            history_start,
            end,
            matches,
            is_complete,
            marked_end: AtomicI64::new(0),
        };
        known.announce(archive);
        known.adopt(log);
        known.compare(log);
        known
    }

    pub(super) fn get(&self) -> Archive {
        lock(&self.versions).as_ref().map_or(Archive::EMPTY, |versions| versions.in_force)
    }

    /// Lets the next change of the partition bring this archive into force.
    pub(super) fn announce(&self, archive: Archive) {
        let mut versions = lock(&self.versions);
        if let Some(versions) = versions.as_mut() {
            versions.announced = archive;
        } else if archive != Archive::EMPTY {
            *versions = Some(Box::new(Versions { in_force: Archive::EMPTY, announced: archive }));
        }
    }

    /// Returns the announced archive, unless it is in force.
    pub(super) fn pending(&self) -> Option<Archive> {
        lock(&self.versions).as_ref().filter(|it| it.announced != it.in_force).map(|it| it.announced)
    }

    pub(super) fn has_history(&self) -> bool {
        self.history_start.load(Ordering::Acquire) != i64::MAX
    }

    pub(super) fn matches(&self) -> bool {
        self.matches.load(Ordering::Acquire)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::Acquire)
    }

    /// Records that the log has the markers of all transactions in the archive with this end.
    pub(super) fn set_marked(&self, end: Offset) {
        self.marked_end.store(end.get(), Ordering::Release);
    }

    fn end(&self) -> Offset {
        Offset::new(self.end.load(Ordering::Acquire))
    }

    /// Returns the log start offset of a replica with this local start.
    pub(super) fn log_start(&self, local_start: Offset) -> Offset {
        let start = Offset::new(self.history_start.load(Ordering::Acquire));
        // If the records after the archive are deleted, so is the archive. Its leader has only not said so yet.
        if start < local_start && local_start <= self.end() { start } else { local_start }
    }

    /// Brings the announced archive into force. Returns false if it is already.
    fn adopt(&self, log: &mut Log) -> bool {
        let Some(archive) = self.pending() else { return false };
        delete_before(log, archive.start);
        let history_start = archive.has_history.then_some(archive.start);
        log.set_history_start(history_start);
        if let Some(versions) = lock(&self.versions).as_mut() {
            versions.in_force = archive;
        }
        self.end.store(archive.end.get(), Ordering::Release);
        self.history_start.store(history_start.map_or(i64::MAX, Offset::get), Ordering::Release);
        true
    }

    /// Deletes the records that a log has got although they are before the start of the archive.
    pub(super) fn trim(&self, log: &mut Log) {
        if self.end() > log.start_offset() {
            delete_before(log, self.get().start);
        }
    }

    /// Determines whether the log matches. Returns true if it has begun to, or has got its last marker.
    fn compare(&self, log: &Log) -> bool {
        let matches = self.end() == Offset::ZERO || is_match(&self.get(), log);
        // A trim can pass a transaction that is not decided. It then passes the end too, and leaves no parts.
        let is_archived = |first: Offset| first < self.end() && self.get().manifest.is_some();
        let is_marked = self.end() == Offset::ZERO || self.end().get() == self.marked_end.load(Ordering::Acquire);
        // A marker can be in a hole, and a second one would end a later transaction. The repair compares again.
        let lacks_marker =
            || log.first_open_transaction().is_some_and(is_archived) && log.reader().has_reliable_state();
        let is_complete = matches && self.get().recovery.is_none() && (is_marked || !lacks_marker());
        let matched = self.matches.swap(matches, Ordering::AcqRel);
        let was_complete = self.is_complete.swap(is_complete, Ordering::AcqRel);
        (matches && !matched) || (is_complete && !was_complete)
    }
}

/// The metadata remembers this deletion, so it needs no checkpoint.
fn delete_before(log: &mut Log, start: Offset) {
    // It fails only for an offset after the end.
    drop(log.advance_start(start.min(log.end_offset())));
}

/// A leader that does not match gives up its records after the archive. So a log matches unless it is known not to.
fn is_match(archive: &Archive, log: &Log) -> bool {
    let (start, end) = (log.start_offset(), log.end_offset());
    if end < archive.end {
        return false;
    }
    if archive.last_epoch == LeaderEpoch::NONE {
        return true;
    }
    let lacks_state = || archive.has_history && log.reader().epoch_before(end) == LeaderEpoch::NONE;
    if start == archive.end && start == end {
        !lacks_state()
    } else {
        !log.contradicts(archive.end, archive.last_epoch)
    }
}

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

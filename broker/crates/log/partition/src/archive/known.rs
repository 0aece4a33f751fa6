//! The archive that a replica has in force, and whether its log matches it.

use millrace_metadata::Archive;
use millrace_model::{LeaderEpoch, Offset, lock};
use millrace_storage::Log;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// The archive of one replica.
#[derive(Debug)]
pub(crate) struct KnownArchive {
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

impl KnownArchive {
    /// Applies an archive to a log that was just opened.
    pub(crate) fn new(archive: Archive, log: &mut Log) -> Self {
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

    pub(crate) fn get(&self) -> Archive {
        lock(&self.versions).as_ref().map_or(Archive::EMPTY, |versions| versions.in_force)
    }

    /// Lets the next change of the partition bring this archive into force.
    pub(crate) fn announce(&self, archive: Archive) {
        let mut versions = lock(&self.versions);
        if let Some(versions) = versions.as_mut() {
            versions.announced = archive;
        } else if archive != Archive::EMPTY {
            *versions = Some(Box::new(Versions { in_force: Archive::EMPTY, announced: archive }));
        }
    }

    /// Returns the announced archive, unless it is in force.
    pub(crate) fn pending(&self) -> Option<Archive> {
        lock(&self.versions).as_ref().filter(|it| it.announced != it.in_force).map(|it| it.announced)
    }

    pub(crate) fn has_history(&self) -> bool {
        self.history_start.load(Ordering::Acquire) != i64::MAX
    }

    pub(crate) fn matches(&self) -> bool {
        self.matches.load(Ordering::Acquire)
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::Acquire)
    }

    /// Records that the log has the markers of all transactions in the archive with this end.
    pub(crate) fn set_marked(&self, end: Offset) {
        self.marked_end.store(end.get(), Ordering::Release);
    }

    fn end(&self) -> Offset {
        Offset::new(self.end.load(Ordering::Acquire))
    }

    /// Returns the log start offset of a replica with this local start.
    pub(crate) fn log_start(&self, local_start: Offset) -> Offset {
        let start = Offset::new(self.history_start.load(Ordering::Acquire));
        // If the records after the archive are deleted, so is the archive. Its leader has only not said so yet.
        if start < local_start && local_start <= self.end() { start } else { local_start }
    }

    /// Brings the announced archive into force. Returns false if it is already.
    pub(super) fn adopt(&self, log: &mut Log) -> bool {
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
    pub(crate) fn trim(&self, log: &mut Log) {
        if self.end() > log.start_offset() {
            delete_before(log, self.get().start);
        }
    }

    /// Determines whether the log matches. Returns true if it has begun to, or has got its last marker.
    pub(super) fn compare(&self, log: &Log) -> bool {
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

#[derive(Debug)]
struct Versions {
    in_force: Archive,
    /// That of the newest image.
    announced: Archive,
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

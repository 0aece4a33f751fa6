//! A segment: its log file and its two sparse indexes.
//!
//! The module `index` describes the layout of the indexes. Those of sealed segments are mapped (`mapped`); the others
//! are searched with a few positioned reads.
//!
//! Invariants:
//! - Only the writer changes a segment, and only until it is sealed. `size` includes only complete batches.
//! - An index entry is written after the batch that it points to. If entries are missing, lookups only read more batches.
//! - Files are opened on demand and closed by [`FileCache`], so a segment that is not used holds no descriptor. A reader that holds an open
//!   file can continue to read it.

mod cache;
mod health;
mod mapped;
mod verify;

pub use cache::FileCache;
pub use health::Checks;
pub(crate) use health::{Evidence, Health};
pub(crate) use verify::{Origin, fits_epochs};

use crate::StorageError;
use crate::index::{
    INDEX_ENTRY, IndexBuilder, MaxTimestamp, TIME_ENTRY, padded, parse_index, parse_time, partition_point,
};
use crate::io::handover::lock;
use crate::io::{Disk, DiskFile, Open, Resident, with_suffix};
use crate::journal::Journal;
use crate::summary::{SegmentState, Summary};
use crate::transactions::AbortedTransaction;
use crate::walk::{HEADER_ONLY, LOOKUP, SCAN, Walk, WalkStep};
use mapped::MappedIndex;
use millrace_model::batch::crc;
use millrace_model::{BatchHeader, Offset, Timestamp};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock, Weak};
use verify::Trusted;

const NOT_COUNTED: u32 = u32::MAX;
const NOT_READ: i64 = i64::MIN;
/// The suffix of files that will be removed.
const DELETED: &str = ".deleted";
/// The number of index entries in one read.
const PAGE_ENTRIES: u32 = 512;

/// A partition's directory on its disk.
#[derive(Debug)]
pub(crate) struct Dir {
    pub(crate) disk: Arc<dyn Disk>,
    /// It changes when the log moves to another data directory.
    pub(crate) path: Mutex<PathBuf>,
    /// Closes the files of segments that are not used.
    pub(crate) cache: Arc<FileCache>,
    /// The offset in the name of the file that marks the first segment.
    pub(crate) start_marker: Mutex<Option<Offset>>,
    /// The names of the files that were rebuilt and are not reported yet.
    pub(crate) rebuilt: Mutex<Vec<String>>,
    may_have_gaps: AtomicBool,
    /// No cleaner had passed this offset when the log was opened.
    pub(crate) cleaned_upto: Option<Offset>,
    /// Whether files that were not synced have survived since the log was last open.
    pub(crate) same_boot: bool,
    /// The journal that has had the last entry of the log.
    pub(crate) journal: Mutex<Weak<Journal>>,
    /// How often files have left the journal.
    pub(crate) departures: AtomicU64,
}

impl Dir {
    pub(crate) fn new(disk: Arc<dyn Disk>, path: PathBuf, cache: Arc<FileCache>) -> Self {
        let path = Mutex::new(path);
        Self {
            disk,
            path,
            cache,
            start_marker: Mutex::default(),
            rebuilt: Mutex::default(),
            may_have_gaps: false.into(),
            cleaned_upto: None,
            same_boot: false,
            journal: Mutex::default(),
            departures: AtomicU64::new(0),
        }
    }

    /// Returns true if the log is compacted, or Kafka has written it. Kafka's cleaner leaves gaps between segments.
    pub(crate) fn may_have_gaps(&self) -> bool {
        self.may_have_gaps.load(Ordering::Relaxed)
    }

    /// Returns true if Kafka's cleaner can have left a gap after the segment with this base offset.
    pub(crate) fn may_have_gap_after(&self, base: Offset) -> bool {
        self.may_have_gaps() && self.cleaned_upto.is_none_or(|upto| base < upto)
    }

    pub(crate) fn allow_gaps(&self, are_allowed: bool) {
        self.may_have_gaps.fetch_or(are_allowed, Ordering::Relaxed);
    }

    pub(crate) fn path(&self) -> PathBuf {
        lock(&self.path).clone()
    }

    pub(crate) fn set_path(&self, path: PathBuf) {
        *lock(&self.path) = path;
    }

    pub(crate) fn file(&self, base: Offset, extension: &str) -> PathBuf {
        lock(&self.path).join(format!("{:020}.{extension}", base.get()))
    }

    /// Syncs the names of the files.
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        let path = self.path();
        self.disk.sync_dir(&path).map_err(StorageError::io("sync", path))
    }

    /// Removes a file if it exists.
    pub(crate) fn remove(&self, path: PathBuf) -> Result<(), StorageError> {
        self.disk.remove_file(&path).or_else(crate::io::ignore_missing).map_err(StorageError::io("remove", path))
    }
}

/// The files of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Log,
    Index,
    TimeIndex,
    /// The index of aborted transactions (see `transactions`). It exists only if the segment has one.
    Aborted,
    Summary,
    /// The unreadable bytes of a hole. Nothing reads them.
    Unreadable,
}

impl Kind {
    /// The files that the writer creates. The summary comes first, because one without its log file shows a loss.
    pub(crate) const ALL: [Self; 5] = [Self::Summary, Self::Log, Self::Index, Self::TimeIndex, Self::Aborted];

    pub(crate) fn of(extension: &str) -> Option<Self> {
        Self::ALL.into_iter().chain([Self::Unreadable]).find(|kind| kind.extension() == extension)
    }

    pub(crate) const fn extension(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Index => "index",
            Self::TimeIndex => "timeindex",
            Self::Aborted => "txnindex",
            Self::Summary => "summary",
            Self::Unreadable => "damaged",
        }
    }
}

/// The open files of a segment.
#[derive(Debug, Default)]
struct OpenFiles {
    log: Option<Arc<dyn DiskFile>>,
    index: Option<Arc<dyn DiskFile>>,
    time_index: Option<Arc<dyn DiskFile>>,
    aborted: Option<Arc<dyn DiskFile>>,
    summary: Option<Arc<dyn DiskFile>>,
    /// The checked content of the transaction index.
    aborted_entries: Option<Arc<Vec<AbortedTransaction>>>,
    mapped_index: Option<Arc<MappedIndex>>,
    mapped_time_index: Option<Arc<MappedIndex>>,
    /// Whether the segment is in the cache's queue.
    queued: bool,
    /// Whether a file was used since the cache last checked the segment.
    used: bool,
}

impl OpenFiles {
    fn slot(&mut self, kind: Kind) -> &mut Option<Arc<dyn DiskFile>> {
        match kind {
            Kind::Log => &mut self.log,
            Kind::Index => &mut self.index,
            Kind::TimeIndex => &mut self.time_index,
            Kind::Aborted | Kind::Unreadable => &mut self.aborted,
            Kind::Summary => &mut self.summary,
        }
    }

    fn close(&mut self) {
        *self = Self { queued: self.queued, ..Self::default() };
    }
}

/// The last offset of a batch, and its position.
#[derive(Clone, Copy, Debug)]
struct IndexEntry {
    offset: Offset,
    position: u64,
}

/// A segment.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) base: Offset,
    dir: Arc<Dir>,
    files: Mutex<OpenFiles>,
    size: AtomicU64,
    index_entries: AtomicU32,
    time_entries: AtomicU32,
    health: Mutex<Health>,
    trusted: Mutex<Trusted>,
    max_timestamp: Mutex<Option<MaxTimestamp>>,
    sealed: AtomicBool,
    synced: AtomicBool,
    /// Whether the files have been renamed to `.deleted`. Another segment can then use the old names.
    retired: AtomicBool,
    /// Whether the cleaner wrote the segment to replace others.
    cleaned: bool,
    first_timestamp: AtomicI64,
    rebuilding: Mutex<bool>,
    /// False once the index files may be truncated. A search in a mapping holds the lock.
    may_map: RwLock<bool>,
}

impl Segment {
    pub(crate) fn new(dir: Arc<Dir>, base: Offset, size: u64, sealed: bool) -> Self {
        let state = if sealed { SegmentState::Closed } else { SegmentState::Active };
        Self {
            base,
            dir,
            files: Mutex::default(),
            size: AtomicU64::new(size),
            index_entries: AtomicU32::new(NOT_COUNTED),
            time_entries: AtomicU32::new(NOT_COUNTED),
            health: Mutex::new(Health::new(Summary::assumed(state, size, base), Evidence::Absent)),
            trusted: Mutex::new(Trusted::from(size)),
            max_timestamp: Mutex::new(None),
            sealed: AtomicBool::new(sealed),
            synced: AtomicBool::new(false),
            retired: AtomicBool::new(false),
            cleaned: false,
            first_timestamp: AtomicI64::new(NOT_READ),
            rebuilding: Mutex::new(false),
            may_map: RwLock::new(true),
        }
    }

    /// Creates an active segment without batches.
    pub(crate) fn empty(dir: Arc<Dir>, base: Offset, index_interval: u32) -> Arc<Self> {
        let health = Mutex::new(Health::new(Summary::empty(base, index_interval), Evidence::Absent));
        Arc::new(Self { health, ..Self::new(dir, base, 0, false) })
    }

    /// Creates a segment that the cleaner has written and synced.
    pub(crate) fn cleaned(dir: Arc<Dir>, base: Offset, summary: Summary) -> Self {
        Self {
            cleaned: true,
            synced: AtomicBool::new(true),
            health: Mutex::new(Health::new(summary, Evidence::Recorded)),
            trusted: Mutex::new(Trusted::from(0)),
            ..Self::new(dir, base, summary.size, true)
        }
    }

    /// Returns true if the cleaner wrote the segment. Such a segment was never the active one.
    pub(crate) const fn is_cleaned(&self) -> bool {
        self.cleaned
    }

    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    pub(crate) fn set_size(&self, size: u64) {
        self.size.store(size, Ordering::Release);
    }

    /// Publishes the number of entries in the index files to readers.
    pub(crate) fn set_indexed(&self, index_entries: u32, time_entries: u32) {
        self.time_entries.store(time_entries, Ordering::Release);
        self.index_entries.store(index_entries, Ordering::Release);
    }

    pub(crate) fn set_max_timestamp(&self, max: MaxTimestamp) {
        *lock(&self.max_timestamp) = Some(max);
    }

    /// Returns the number of bytes that are known to be in the offset index or the time index.
    pub(crate) fn indexed_bytes(&self, kind: Kind) -> usize {
        let entries = if kind == Kind::TimeIndex { &self.time_entries } else { &self.index_entries };
        let entries = Some(entries.load(Ordering::Acquire)).filter(|entries| *entries != NOT_COUNTED);
        entries.unwrap_or(0) as usize * entry_len(kind) as usize
    }

    /// Returns the entries of the transaction index if they are in memory. They stay there while the files are open.
    pub(crate) fn cached_aborted(&self) -> Option<Arc<Vec<AbortedTransaction>>> {
        let mut files = lock(&self.files);
        files.used = true;
        files.aborted_entries.clone()
    }

    pub(crate) fn change_cached_aborted(&self, change: impl FnOnce(&mut Option<Arc<Vec<AbortedTransaction>>>)) {
        change(&mut lock(&self.files).aborted_entries);
    }

    pub(crate) fn dir(&self) -> &Dir {
        &self.dir
    }

    /// A hash of the partition's name and the first offset. It is the same after a restart and on every node.
    pub(crate) fn draw(&self) -> u32 {
        let name = crc(self.dir.path().file_name().unwrap_or_default().as_encoded_bytes());
        let mut bytes = self.base.get().to_be_bytes();
        for (byte, of_name) in bytes.iter_mut().zip(name.to_be_bytes()) {
            *byte ^= of_name;
        }
        crc(&bytes)
    }

    pub(crate) fn seal(&self) {
        self.sealed.store(true, Ordering::Release);
    }

    /// Marks all files of the sealed segment as synced.
    pub(crate) fn set_synced(&self) {
        self.synced.store(true, Ordering::Release);
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.synced.load(Ordering::Acquire)
    }

    pub(crate) fn path(&self, kind: Kind) -> PathBuf {
        let path = self.dir.file(self.base, kind.extension());
        if self.retired.load(Ordering::Acquire) { with_suffix(&path, DELETED) } else { path }
    }

    /// See [`Dir::leave_journal`].
    pub(crate) fn leave_journal(&self) -> Result<(), StorageError> {
        self.dir.leave_journal(&self.path(Kind::Log))
    }

    /// Renames the files to `.deleted` and returns their new names. Readers of the segment continue with the renamed files.
    pub(crate) fn retire(&self) -> Result<Vec<PathBuf>, StorageError> {
        self.leave_journal()?;
        // No file may be opened or rebuilt before `retired` is set.
        let _rebuilding = lock(&self.rebuilding);
        let mut files = lock(&self.files);
        files.close();
        let mut renamed = Vec::new();
        let unreadable = (self.size() == 0).then_some(Kind::Unreadable);
        for extension in Kind::ALL.into_iter().chain(unreadable).map(Kind::extension) {
            let path = self.dir.file(self.base, extension);
            let deleted = with_suffix(&path, DELETED);
            match self.dir.disk.rename(&path, &deleted) {
                Ok(()) => renamed.push(deleted),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(StorageError::io("rename", path)(error)),
            }
        }
        self.retired.store(true, Ordering::Release);
        Ok(renamed)
    }

    /// Returns one of the files. Opens it in the mode `how` if it is not open.
    pub(crate) fn open(self: &Arc<Self>, kind: Kind, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        let mut files = lock(&self.files);
        files.used = true;
        if let Some(file) = files.slot(kind) {
            return Ok(Arc::clone(file));
        }
        let file = self.dir.disk.open(&self.path(kind), how)?;
        *files.slot(kind) = Some(Arc::clone(&file));
        let was_queued = std::mem::replace(&mut files.queued, true);
        drop(files);
        if !was_queued {
            self.dir.cache.admit(self);
        }
        Ok(file)
    }

    /// Returns one of the files, or `None` if it does not exist.
    pub(crate) fn open_if_exists(self: &Arc<Self>, kind: Kind) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
        match self.open(kind, Open::Write) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some).map_err(self.failed("open", kind)),
        }
    }

    /// Returns one of the files for reading. Without permission to block, fails if the file is not open.
    pub(crate) fn read_file(self: &Arc<Self>, kind: Kind, access: Access) -> Result<Arc<dyn DiskFile>, StorageError> {
        if !access.waits {
            let mut files = lock(&self.files);
            files.used = true;
            let open = files.slot(kind).clone();
            return open.map(|file| Arc::new(Resident(file)) as _).ok_or_else(|| self.would_wait(kind));
        }
        self.open(kind, Open::Write).map_err(self.failed("open", kind)).inspect_err(|error| self.suspect_after(error))
    }

    /// Returns the conversion of an error. It creates the path only if there is an error.
    pub(crate) fn failed(&self, operation: &'static str, kind: Kind) -> impl FnOnce(io::Error) -> StorageError {
        move |source| StorageError::Io { operation, path: self.path(kind), source }
    }

    pub(crate) fn would_wait(&self, kind: Kind) -> StorageError {
        self.failed("read", kind)(io::ErrorKind::WouldBlock.into())
    }

    /// Closes the files. A file that a reader still uses stays open until then.
    pub(crate) fn close_files(&self) {
        lock(&self.files).close();
    }

    /// Returns the open files if none was used since the last call, or if `forced`. The segment is then no longer in the queue of
    /// the cache. Never waits: whoever has locked the files may be opening or renaming one on a disk that blocks.
    fn take_unused_files(&self, forced: bool) -> Option<OpenFiles> {
        let mut files = self.files.try_lock().ok()?;
        if std::mem::take(&mut files.used) && !forced {
            return None;
        }
        Some(std::mem::take(&mut *files))
    }

    /// Returns the position and the header of the first batch whose last offset is `target` or larger, or `None` if there is none in
    /// the first `upto` bytes.
    pub(crate) fn find(
        self: &Arc<Self>,
        target: Offset,
        upto: u64,
        access: Access,
    ) -> Result<Option<(u64, BatchHeader)>, StorageError> {
        if upto == 0 {
            return Ok(None);
        }
        let find_indexed = || self.find_from(self.index_floor(target, upto, access)?, target, upto, access);
        let found = match find_indexed() {
            Err(StorageError::Corrupt { .. }) if !access.waits => Err(self.would_wait(Kind::Index)),
            Err(StorageError::Corrupt { reason, .. }) if self.sealed.load(Ordering::Acquire) => {
                tracing::warn!(path = %self.path(Kind::Index).display(), %reason, "the index does not match its log and is rebuilt");
                self.rebuild(access).and_then(|()| find_indexed())
            }
            // The index of the active segment is being written.
            Err(StorageError::Corrupt { .. }) => self.find_from(None, target, upto, access).inspect(|_| self.suspect()),
            other => other,
        };
        found.inspect_err(|error| self.suspect_after(error))
    }

    /// Searches from the batch of an index entry on, or else from the first one.
    fn find_from(
        self: &Arc<Self>,
        entry: Option<IndexEntry>,
        target: Offset,
        upto: u64,
        access: Access,
    ) -> Result<Option<(u64, BatchHeader)>, StorageError> {
        let (file, path) = (self.read_file(Kind::Log, access)?, self.path(Kind::Log));
        let from = entry.map_or(0, |entry| entry.position);
        let mut walk = Walk::new(&*file, &path, from, upto, self.base, LOOKUP, false);
        let mut passed = None;
        let mut found = walk.next_batch()?;
        if let Some((entry, (position, header))) = entry.zip(found)
            && !self.is_batch_of(entry, &header)
        {
            return Err(StorageError::Corrupt { path, position, reason: "the index points to another batch".into() });
        }
        while found.is_some_and(|(_, header)| header.last_offset() < target) {
            passed = std::mem::replace(&mut found, walk.next_batch()?);
        }
        if (passed.is_some() || entry.is_none()) && (found.is_some() || upto >= self.size()) {
            let start = passed.map_or(self.base, |(_, header)| header.next_offset());
            self.check_gap(start, (passed, found), access)?;
        }
        // If no batch has the offset, a damaged header must not be the reason.
        if let Some((position, _)) = passed.filter(|_| found.is_none_or(|(_, header)| header.base_offset > target)) {
            Walk::new(&*file, &path, position, upto, self.base, HEADER_ONLY, true).next_batch()?;
        }
        Ok(found)
    }

    fn is_batch_of(&self, entry: IndexEntry, header: &BatchHeader) -> bool {
        // In Kafka's indexes, the offset can be that of a later batch of the same append.
        header.last_offset() == entry.offset
            || header.last_offset() < entry.offset && self.summary().index_interval == 0
    }

    /// Returns the entry of a batch at or before the one that contains `target`.
    fn index_floor(
        self: &Arc<Self>,
        target: Offset,
        upto: u64,
        access: Access,
    ) -> Result<Option<IndexEntry>, StorageError> {
        if target <= self.base {
            return Ok(None);
        }
        self.indexed(access, |entry| entry.offset <= target && entry.position < upto)
    }

    /// Returns the last index entry for which `holds` is true.
    fn indexed(
        self: &Arc<Self>,
        access: Access,
        holds: impl Fn(IndexEntry) -> bool,
    ) -> Result<Option<IndexEntry>, StorageError> {
        let parse = |entry: &[u8; 12]| {
            let (relative, position) = parse_index(entry);
            IndexEntry { offset: self.base.plus(relative.into()), position: position.into() }
        };
        let found =
            self.search(Kind::Index, self.entries(Kind::Index, access)?, access, |entry| holds(parse(entry)))?;
        Ok(found.as_ref().map(parse))
    }

    /// Returns the position of the last batch border at or before `position`, among the first `upto` bytes. Returns `position` itself if
    /// the border cannot be found.
    pub(crate) fn border_before(
        self: &Arc<Self>,
        position: u64,
        upto: u64,
        access: Access,
    ) -> Result<u64, StorageError> {
        let from = self.indexed(access, |entry| entry.position <= position)?.map_or(0, |entry| entry.position);
        let (file, path) = (self.read_file(Kind::Log, access)?, self.path(Kind::Log));
        let mut walk = Walk::new(&*file, &path, from, upto, self.base, LOOKUP, false);
        loop {
            let border = walk.position();
            match walk.step()? {
                WalkStep::Batch(_) if walk.position() <= position => {}
                WalkStep::Batch(_) | WalkStep::End => return Ok(border),
                // The index does not match the log. The next search for an offset rebuilds it.
                WalkStep::Torn(_) => return Ok(position),
            }
        }
    }

    /// Returns an offset from which a search for the first record with the timestamp `target` or a later one can begin.
    pub(crate) fn time_floor(self: &Arc<Self>, target: Timestamp, access: Access) -> Result<Offset, StorageError> {
        let entries = self.entries(Kind::TimeIndex, access)?;
        let found = self.search(Kind::TimeIndex, entries, access, |entry| parse_time(entry).0 <= target)?;
        let Some((timestamp, relative)) = found.as_ref().map(parse_time) else { return Ok(self.base) };
        let offset = self.base.plus(relative.into());
        // An entry is right if its batch has its timestamp.
        if self.find(offset, self.size(), access)?.is_some_and(|(_, header)| header.max_timestamp == timestamp) {
            return Ok(offset);
        }
        self.suspect();
        Ok(self.base)
    }

    /// Returns the largest timestamp, or `None` if no record has one.
    pub(crate) fn max_timestamp(self: &Arc<Self>, access: Access) -> Result<Option<MaxTimestamp>, StorageError> {
        if let Some(max) = *lock(&self.max_timestamp) {
            return Ok((max.timestamp > Timestamp::NONE).then_some(max));
        }
        if self.is_hole() {
            return Ok(self.summary().max);
        }
        let max = match self.last_entry(Kind::TimeIndex, self.entries(Kind::TimeIndex, access)?, access)? {
            Some(entry) => {
                let (timestamp, relative) = parse_time(&entry);
                MaxTimestamp { timestamp, offset: self.base.plus(relative.into()) }
            }
            None => MaxTimestamp { timestamp: Timestamp::NONE, offset: self.base },
        };
        // The index has no checksum, and retention must not delete a segment because of a changed bit.
        let last = self.find(self.summary().end.plus(-1).max(self.base), self.size(), access)?;
        let max = match last {
            Some((_, last)) if last.max_timestamp > max.timestamp => {
                MaxTimestamp { timestamp: last.max_timestamp, offset: last.last_offset() }
            }
            _ => max,
        };
        self.set_max_timestamp(max);
        Ok((max.timestamp > Timestamp::NONE).then_some(max))
    }

    /// Returns the largest timestamp if the segment has one, and it is in memory.
    pub(crate) fn known_max_timestamp(&self) -> Option<Timestamp> {
        lock(&self.max_timestamp).map(|max| max.timestamp).filter(|timestamp| *timestamp > Timestamp::NONE)
    }

    /// Returns the largest timestamp of the first batch, or `None` if there is no batch.
    pub(crate) fn first_timestamp(self: &Arc<Self>, access: Access) -> Result<Option<Timestamp>, StorageError> {
        let known = self.first_timestamp.load(Ordering::Relaxed);
        if known != NOT_READ {
            return Ok(Some(Timestamp::new(known)));
        }
        let (file, path) = (self.read_file(Kind::Log, access)?, self.path(Kind::Log));
        let mut walk = Walk::new(&*file, &path, 0, self.size(), self.base, HEADER_ONLY, false);
        let Some((_, header)) = walk.next_batch().inspect_err(|error| self.suspect_after(error))? else {
            return Ok(None);
        };
        self.first_timestamp.store(header.max_timestamp.get(), Ordering::Relaxed);
        Ok(Some(header.max_timestamp))
    }

    /// Returns the time from which `retention.ms` counts: the largest timestamp, or else that of the last write.
    pub(crate) fn retention_time(self: &Arc<Self>) -> Result<Timestamp, StorageError> {
        self.max_timestamp(Access::WAITS)?.map_or_else(|| self.modified(), |max| Ok(max.timestamp))
    }

    /// Returns the modification time of the log file.
    pub(crate) fn modified(&self) -> Result<Timestamp, StorageError> {
        let path = self.path(Kind::Log);
        let stat = self.dir.disk.stat(&path).map_err(StorageError::io("stat", path))?;
        Ok(Timestamp::new(stat.modified_ms))
    }

    /// Returns the last of `entries` entries.
    pub(crate) fn last_entry(
        self: &Arc<Self>,
        kind: Kind,
        entries: u32,
        access: Access,
    ) -> Result<Option<[u8; 12]>, StorageError> {
        let Some(last) = entries.checked_sub(1) else { return Ok(None) };
        Ok(Some(self.entry(&*self.read_file(kind, access)?, kind, last)?))
    }

    /// Returns the number of entries of an index file for which `holds` is true, and the last of them. `holds` must be true for a prefix of
    /// the entries. Returns `None` if there is no such entry or no file.
    pub(crate) fn last_entry_where(
        self: &Arc<Self>,
        kind: Kind,
        access: Access,
        holds: impl Fn(&[u8; 12]) -> bool,
    ) -> Result<Option<(u32, [u8; 12])>, StorageError> {
        let Some(entries) = self.count_where(kind, holds)? else { return Ok(None) };
        Ok(self.last_entry(kind, entries, access)?.map(|entry| (entries, entry)))
    }

    /// Returns the length of the prefix of an index file for which `holds` is true, or `None` if the file is missing.
    fn count_where(
        self: &Arc<Self>,
        kind: Kind,
        holds: impl Fn(&[u8; 12]) -> bool,
    ) -> Result<Option<u32>, StorageError> {
        let Some(file) = self.open_if_exists(kind)? else { return Ok(None) };
        let len = file.len().map_err(self.failed("stat", kind))?;
        let slots = u32::try_from(len / entry_len(kind)).unwrap_or(NOT_COUNTED - 1);
        // Kafka extends the index files of the active segment with zeros, which remain after a crash. No valid entry is all zeros.
        let entries = partition_point(slots, |at| {
            let entry = self.entry(&*file, kind, at)?;
            Ok(entry.iter().any(|byte| *byte != 0) && holds(&entry))
        });
        entries.map(Some)
    }

    /// Returns the number of entries of the offset index or the time index.
    pub(crate) fn entries(self: &Arc<Self>, kind: Kind, access: Access) -> Result<u32, StorageError> {
        let counted = match kind {
            Kind::TimeIndex => &self.time_entries,
            _ => &self.index_entries,
        };
        match counted.load(Ordering::Acquire) {
            NOT_COUNTED if !access.waits => return Err(self.would_wait(kind)),
            NOT_COUNTED => {}
            known => return Ok(known),
        }
        match self.count(kind, access)? {
            Some(entries) => counted.store(entries, Ordering::Release),
            None => self.rebuild(access).inspect_err(|error| self.suspect_after(error))?,
        }
        Ok(match counted.load(Ordering::Acquire) {
            NOT_COUNTED => 0,
            known => known,
        })
    }

    /// Returns the number of entries of an index file, or `None` if the file is missing or not valid.
    pub(crate) fn count(self: &Arc<Self>, kind: Kind, access: Access) -> Result<Option<u32>, StorageError> {
        let Some(filled) = self.count_where(kind, |_| true)? else { return Ok(None) };
        let Some(last) = self.last_entry(kind, filled, access)? else { return Ok(Some(0)) };
        let sane = match kind {
            Kind::TimeIndex => parse_time(&last).0 >= Timestamp::new(0),
            _ => parse_index(&last).0 >= 0 && u64::from(parse_index(&last).1) < self.size(),
        };
        Ok(sane.then_some(filled))
    }

    /// Returns the last of the first `entries` entries for which `holds` is true. `holds` must be true for a prefix of them.
    fn search(
        self: &Arc<Self>,
        kind: Kind,
        entries: u32,
        access: Access,
        holds: impl Fn(&[u8; 12]) -> bool,
    ) -> Result<Option<[u8; 12]>, StorageError> {
        if entries == 0 {
            return Ok(None);
        }
        let file = self.read_file(kind, access)?;
        if let Some(found) = self.search_mapped(kind, entries, access, &holds) {
            return Ok(found);
        }
        let pages = entries.div_ceil(PAGE_ENTRIES);
        // Finds the last page whose first entry satisfies `holds`, then reads this page.
        let page = partition_point(pages, |page| Ok(holds(&self.entry(&*file, kind, page * PAGE_ENTRIES)?)))?;
        let Some(page) = page.checked_sub(1) else { return Ok(None) };
        let len = entry_len(kind);
        let first = page * PAGE_ENTRIES;
        let count = PAGE_ENTRIES.min(entries - first);
        let mut bytes = [0; PAGE_ENTRIES as usize * TIME_ENTRY as usize];
        let want = usize::try_from(u64::from(count) * len).unwrap_or(0);
        let into = bytes.get_mut(..want).unwrap_or_default();
        let read = file.read_at(u64::from(first) * len, into).map_err(self.failed("read", kind))?;
        let whole = into.get(..read).unwrap_or_default().chunks_exact(usize::try_from(len).unwrap_or(1));
        Ok(whole.map(padded).take_while(|entry| holds(entry)).last())
    }

    fn entry(&self, file: &dyn DiskFile, kind: Kind, at: u32) -> Result<[u8; 12], StorageError> {
        let mut entry = [0; 12];
        let len = entry_len(kind);
        let into = entry.get_mut(..usize::try_from(len).unwrap_or(0)).unwrap_or_default();
        file.read_at(u64::from(at) * len, into).map_err(self.failed("read", kind))?;
        Ok(entry)
    }

    /// Rebuilds both indexes of a sealed segment from its log file.
    fn rebuild(self: &Arc<Self>, access: Access) -> Result<(), StorageError> {
        let mut done = lock(&self.rebuilding);
        // Another reader may have rebuilt the indexes in the meantime. A second failure has another cause.
        if std::mem::replace(&mut *done, true) || !self.sealed.load(Ordering::Acquire) {
            return Ok(());
        }
        // Otherwise the new index would confirm a changed offset.
        if self.summary().content.is_some() {
            self.check_headers()?;
        }
        let (file, path) = (self.read_file(Kind::Log, access)?, self.path(Kind::Log));
        let mut walk = Walk::new(&*file, &path, 0, self.size(), self.base, SCAN, false);
        let mut builder =
            IndexBuilder::new(self.base, Some(self.summary().index_interval).filter(|it| *it > 0).unwrap_or(4096));
        while let Some((position, header)) = walk.next_batch()? {
            builder.batch(&header, header.base_offset, position);
        }
        builder.finish();
        self.replace_indexes(&builder)?;
        self.dir.note_rebuilt(self.file_name(Kind::Index));
        Ok(())
    }

    /// Replaces both indexes of a sealed segment.
    pub(crate) fn replace_indexes(&self, builder: &IndexBuilder) -> Result<(), StorageError> {
        for (kind, bytes) in [(Kind::TimeIndex, &builder.time), (Kind::Index, &builder.index)] {
            let path = self.path(kind);
            self.dir.disk.replace(&path, bytes).map_err(StorageError::io("write", &path))?;
        }
        self.close_files();
        self.set_max_timestamp(builder.max);
        self.set_indexed(builder.index_entries, builder.time_entries);
        Ok(())
    }
}

fn entry_len(kind: Kind) -> u64 {
    if kind == Kind::TimeIndex { TIME_ENTRY } else { INDEX_ENTRY }
}

/// How a lookup reads files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Access {
    /// Whether it can block on the disk. If not, it fails with [`io::ErrorKind::WouldBlock`] instead.
    pub(crate) waits: bool,
}

impl Access {
    pub(crate) const WAITS: Self = Self { waits: true };
}

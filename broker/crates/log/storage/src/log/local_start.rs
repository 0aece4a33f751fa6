//! A log whose older records are only in the bucket.
//!
//! ```text
//! start of the history          local start                 end
//!         │ only in the bucket       │ segments ─────────────│
//!         │ leader epochs, generations of plugins ───────────│
//! ```
//!
//! The file `local-start` has the offset of a border between batches as i64, its CRC-32C, and the [`LogState`] there. The
//! snapshots and the file of the epochs can be lost with the power, because the segments can replace them. For the records
//! before the local start, only this file can.
//!
//! Invariants:
//! - The file is synced before any segment is deleted for it. From then on the log never starts before its offset.
//! - It is removed before the log gets other records below its offset. It is ignored once its segment is deleted.

use super::Log;
use super::inspect::Names;
use super::replay::{SNAPSHOT_LIMIT, read_control};
use crate::io::read_if_exists;
use crate::producers::Producers;
use crate::retention::{Candidate, choose};
use crate::segment::{Access, Dir, Kind, Segment};
use crate::walk::{SCAN, Walk};
use crate::{Cleanup, LogConfig, LogReader, LogState, StorageError};
use millrace_model::batch::{HEADER_LEN, crc};
use millrace_model::{BatchHeader, LeaderEpoch, Offset, Timestamp};
use std::ops::RangeInclusive;
use std::sync::Arc;

pub(super) const FILE: &str = "local-start";

/// Which segments a log deletes although their records live on in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalRetention {
    /// Only segments that end at or before this offset are deleted.
    pub upto: Offset,
    /// `local.retention.ms`; `None` means no limit.
    pub ms: Option<i64>,
    /// `local.retention.bytes`; `None` means no limit.
    pub bytes: Option<u64>,
}

/// Stores the state of a log at its next local start. Can run on any thread.
#[derive(Debug)]
#[must_use]
pub struct StartTask {
    dir: Arc<Dir>,
    offset: Offset,
    /// The segments before `offset`.
    segments: Vec<Arc<Segment>>,
    /// The epochs and generations at `offset`.
    state: LogState,
}

impl StartTask {
    /// Returns the offset for [`Log::advance_start`]. The log must not be truncated or moved until then.
    ///
    /// # Errors
    /// If the disk fails or is full. No segment may be deleted then.
    pub fn run(self) -> Result<Offset, StorageError> {
        let first = self.segments.first().map_or(self.offset, |segment| segment.base);
        let stored = producers_before(&self.dir, first..=self.offset)?;
        let (from, producers) = stored.unwrap_or_else(|| (first.plus(-1), Producers::default()));
        let mut replayed = LogState { producers, ..LogState::default() };
        // Usually the roll has left a snapshot at the offset. On a full disk it may have failed.
        let first = self.segments.partition_point(|segment| segment.base <= from).saturating_sub(1);
        for segment in self.segments.iter().skip(first).filter(|_| from < self.offset) {
            replay(segment, from, &mut replayed)?;
        }
        write(&self.dir, self.offset, &LogState { producers: replayed.producers, ..self.state })?;
        Ok(self.offset)
    }
}

/// Returns the last of some offsets at which the producers of a log are stored, and these producers.
pub(crate) fn producers_before(
    dir: &Dir,
    offsets: RangeInclusive<Offset>,
) -> Result<Option<(Offset, Producers)>, StorageError> {
    let from_snapshot = |at: Offset| {
        let bytes = dir.disk.read(&dir.file(at, "snapshot"), SNAPSHOT_LIMIT).ok()?;
        Some((at, Producers::decode(&bytes).ok()?))
    };
    let at_start = read(dir)?.filter(|(at, _)| offsets.contains(at)).map(|(at, state)| (at, state.producers));
    let is_wanted = |at: &Offset| offsets.contains(at) && at_start.as_ref().is_none_or(|(start, _)| at > start);
    // Each roll leaves a snapshot, so the directory need not be listed usually.
    let mut found = Some(*offsets.end()).filter(is_wanted).and_then(from_snapshot);
    if found.is_none() && offsets.start() < offsets.end() {
        found = Names::list(dir)?.snapshots.into_iter().rev().filter(is_wanted).find_map(from_snapshot);
    }
    Ok(found.or(at_start))
}

/// Applies the batches of a closed segment from an offset on.
fn replay(segment: &Arc<Segment>, from: Offset, state: &mut LogState) -> Result<(), StorageError> {
    let Some((position, _)) = segment.find(from, segment.size(), Access::WAITS)? else { return Ok(()) };
    let (file, path) = (segment.read_file(Kind::Log, Access::WAITS)?, segment.path(Kind::Log));
    let mut walk = Walk::new(&*file, &path, position, segment.size(), segment.base, SCAN, false);
    while let Some((position, header)) = walk.next_batch().inspect_err(|error| segment.suspect_after(error))? {
        state.apply_batch(&header, read_control(&header, &*file, &path, position)?.as_deref());
    }
    Ok(())
}

fn write(dir: &Dir, offset: Offset, state: &LogState) -> Result<(), StorageError> {
    let (path, offset) = (dir.path().join(FILE), offset.get().to_be_bytes());
    let bytes = [offset.as_slice(), &crc(&offset).to_be_bytes(), &state.encode()].concat();
    dir.disk.replace_synced(&path, &bytes).map_err(StorageError::io("write", path))
}

/// Reads the file. Returns `None` if it is missing or damaged.
pub(super) fn read(dir: &Dir) -> Result<Option<(Offset, LogState)>, StorageError> {
    let path = dir.path().join(FILE);
    let Some(bytes) = read_if_exists(&*dir.disk, &path, SNAPSHOT_LIMIT)? else { return Ok(None) };
    let report = |reason: &String| {
        tracing::error!(path = %path.display(), reason, "the state at the local start is damaged and is ignored; the snapshots and checkpoints of the log apply");
    };
    Ok(decode(&bytes).inspect_err(report).ok())
}

fn decode(bytes: &[u8]) -> Result<(Offset, LogState), String> {
    let (offset, rest) = bytes.split_first_chunk::<8>().ok_or("the file is incomplete")?;
    let (expected, state) = rest.split_first_chunk().ok_or("the file is incomplete")?;
    if crc(offset) != u32::from_be_bytes(*expected) {
        return Err("its offset has a wrong checksum".to_owned());
    }
    Ok((Offset::new(i64::from_be_bytes(*offset)), LogState::decode(state).map_err(|error| error.to_string())?))
}

impl Log {
    /// Sets the first offset of the records that are in the bucket, or `None` if readers get none from there. The log
    /// keeps the leader epochs and the generations of plugins from there on. The caller must repeat this after opening the log.
    pub fn set_history_start(&mut self, start: Option<Offset>) {
        if std::mem::replace(&mut self.history_start, start) != start {
            self.cut_epochs();
        }
    }

    /// Returns the first offset of the partition's records, be they local or not.
    pub(super) fn first_offset(&self) -> Offset {
        self.history_start.map_or(self.start_offset(), |start| start.min(self.start_offset()))
    }

    /// Removes the leader epochs of deleted records.
    pub(super) fn cut_epochs(&mut self) {
        if self.epochs.cut_start(self.first_offset()) {
            self.show_epochs();
        }
    }

    /// Removes all records, and continues as if the log had grown to `offset`, where it has this state. That is durable when
    /// this returns. After a crash before that, the log has either the new state or a prefix of its old records. The caller
    /// must first lower the recovery point in the checkpoint to `offset`.
    ///
    /// # Errors
    /// If the disk fails. The log may then reject writes.
    pub fn continue_at(&mut self, offset: Offset, state: &LogState) -> Result<(), StorageError> {
        self.finish_cut()?;
        self.shared.check_not_failed()?;
        if self.end >= offset {
            // The next start would take these records for those that follow the state.
            self.restart_at(offset)?;
            self.shared.dir.sync()?;
        }
        self.has_start_file = true;
        write(&self.shared.dir, offset, state)?;
        self.remove_records(offset)?;
        self.shared.dir.sync().inspect_err(|_| self.fail())?;
        self.recovery_point = offset;
        Ok(())
    }

    /// Returns the content of the file, unless its offset is outside of the segments.
    pub(super) fn start_state(&self) -> Result<Option<(Offset, LogState)>, StorageError> {
        let first = self.shared.segments.load().first().map_or(self.end, |segment| segment.base);
        let stored = if self.has_start_file { read(&self.shared.dir)? } else { None };
        Ok(stored.filter(|(at, _)| (first..=self.end).contains(at)))
    }

    pub(super) fn remove_start_file(&mut self) -> Result<(), StorageError> {
        if std::mem::take(&mut self.has_start_file) {
            self.shared.dir.remove(self.shared.dir.path().join(FILE))?;
            self.shared.dir.sync()?;
        }
        Ok(())
    }

    /// Returns true if the local record at `end − 1` has another leader epoch than this one. Reads the disk only if the
    /// epochs in memory differ.
    pub fn contradicts(&self, end: Offset, epoch: LeaderEpoch) -> bool {
        let (last, reader) = (end.plus(-1), self.reader());
        if !(self.start_offset()..self.end).contains(&last) || self.epochs.before(end) == epoch {
            return false;
        }
        let slice = reader.read(last, self.end, 1, true).ok();
        let head = slice.and_then(|slice| slice.part(0, u32::try_from(HEADER_LEN).ok()?).to_bytes().ok());
        let Some(header) = head.and_then(|head| BatchHeader::parse(&head).ok()) else { return false };
        let differs = if header.base_offset > last {
            // A copy of a compacted log can lack that record, and its whole epoch. The next batch then has no older epoch.
            header.leader_epoch < epoch
        } else if header.records_count == 0 {
            // A repair fills such a gap with the epoch before it.
            header.leader_epoch > epoch
        } else {
            header.leader_epoch != epoch
        };
        differs && header.leader_epoch != LeaderEpoch::NONE
    }

    /// Returns false if [`Self::retain_locally`] would do nothing. Does not use the disk.
    pub fn needs_local_retention(&self, rule: &LocalRetention, now: Timestamp) -> bool {
        let segments = self.shared.segments.load();
        let newest =
            |i: usize| segments.get(i).and_then(|it| it.known_max_timestamp()).filter(|it| *it <= now).ok_or(());
        let may_roll = self.active.size > 0 && self.active.first_timestamp.is_none();
        may_roll || self.outlives(rule, now) || self.choose_local(&segments, rule, now, newest) != Ok(0)
    }

    /// Closes the active segment if it alone exceeds the local retention. Returns a task if segments can be deleted.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn retain_locally(&mut self, rule: &LocalRetention, now: Timestamp) -> Result<Option<StartTask>, StorageError> {
        if self.active.size > 0 {
            // This reads the first timestamp.
            self.active_age(now);
        }
        if self.outlives(rule, now) {
            self.shared.check_not_failed()?;
            self.roll_now()?;
        }
        let segments = self.shared.segments.load_full();
        let newest = |i: usize| {
            let Some(segment) = segments.get(i) else { return Ok(now) };
            // The record stays in the bucket, so a timestamp in the future need not keep the segment (KAFKA-20609).
            let max = segment.max_timestamp(Access::WAITS)?.map(|max| max.timestamp).filter(|max| *max <= now);
            max.map_or_else(|| segment.modified(), Ok)
        };
        let count = self.choose_local(&segments, rule, now, newest)?;
        // The state at the new start cannot be stored while a hole hides a part of it.
        let Some(kept) = segments.get(count).filter(|_| !self.lacks_state()) else { return Ok(None) };
        let offset = kept.base;
        if offset <= self.start_offset() {
            return Ok(None);
        }
        let (epochs, generations) = (self.epochs.clone(), self.generations.clone());
        let mut state = LogState { producers: Producers::default(), epochs, generations };
        state.epochs.cut_end(offset);
        state.generations.cut_end(offset);
        self.has_start_file = true;
        Ok(Some(StartTask {
            dir: Arc::clone(&self.shared.dir),
            offset,
            segments: segments.iter().take(count).cloned().collect(),
            state,
        }))
    }

    /// Returns true if the active segment is larger than the local retention allows, or its first record older.
    fn outlives(&self, rule: &LocalRetention, now: Timestamp) -> bool {
        let first = self.active.first_timestamp.filter(|first| (Timestamp::new(0)..=now).contains(first));
        let age = now.since(first.unwrap_or(self.active.created));
        let size = self.active.size;
        size > 0 && (rule.bytes.is_some_and(|most| size > most) || rule.ms.is_some_and(|most| age > most))
    }

    /// Returns the number of closed segments that the local retention deletes.
    fn choose_local<E>(
        &self,
        segments: &[Arc<Segment>],
        rule: &LocalRetention,
        now: Timestamp,
        newest: impl FnMut(usize) -> Result<Timestamp, E>,
    ) -> Result<usize, E> {
        let cleanup = Cleanup { delete: true, compact: false };
        let config = LogConfig { retention_ms: rule.ms, retention_bytes: rule.bytes, cleanup, ..self.config.clone() };
        let upto = rule.upto.min(self.active.base());
        choose(&Candidate::all(segments, self.end), &config, self.start_offset(), upto, now, newest)
    }
}

/// A closed segment, as far as it is known without the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClosedSegment {
    /// The first offset of the next segment.
    pub end: Offset,
    /// The largest timestamp of its records, if that is in memory.
    pub newest: Option<Timestamp>,
    /// The size of the later segments in bytes.
    pub bytes_after: u64,
}

impl LogReader {
    /// Returns the leader epoch of the record at `offset − 1`, or −1 if it is unknown.
    pub fn epoch_before(&self, offset: Offset) -> LeaderEpoch {
        if offset > self.end_offset() { LeaderEpoch::NONE } else { self.shared.epochs.load().before(offset) }
    }

    /// Returns the first closed segment that ends after an offset.
    pub fn closed_after(&self, offset: Offset) -> Option<ClosedSegment> {
        let segments = self.segments();
        let next = segments.partition_point(|segment| segment.base <= offset).max(1);
        Some(ClosedSegment {
            end: segments.get(next)?.base,
            newest: segments.get(next - 1)?.known_max_timestamp(),
            bytes_after: segments.iter().skip(next).map(|segment| segment.size()).sum(),
        })
    }

    /// Returns the end of the segments that `retention.ms` and `retention.bytes` allow to delete once all records before
    /// `from` are deleted, or `from` if there are none. Only segments that end at or before `upto` count. Blocks.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn expired_before(
        &self,
        config: &LogConfig,
        from: Offset,
        upto: Offset,
        now: Timestamp,
    ) -> Result<Offset, StorageError> {
        // The end is read first, so that it is not after a record that the timestamp of the active segment leaves out.
        let (end, segments) = (self.end_offset(), self.segments());
        let candidates = Candidate::all(&segments, end);
        let newest = |i: usize| segments.get(i).map_or(Ok(now), |segment| segment.retention_time());
        let count = choose(&candidates, config, from, upto, now, newest)?;
        Ok(candidates.iter().take(count).map(|segment| segment.end).fold(from, Offset::max))
    }
}

//! Restores the state of a log besides its batches: the leader epochs, the generations of plugins, and the producers with
//! their transactions. It comes from the newest snapshot and the batch headers after it.

use super::Log;
use super::flush::{EPOCHS_FILE, GENERATIONS_FILE};
use crate::StorageError;
use crate::epochs::Epochs;
use crate::generations::{self, Generations};
use crate::io::{DiskFile, read_if_exists};
use crate::mend::with_ends;
use crate::producers::Producers;
use crate::reader::NOTHING_HIDDEN;
use crate::segment::{Access, Kind, Segment};
use crate::summary::CheckpointSums;
use crate::transactions::AbortedTransaction;
use crate::walk::{HEADER_ONLY, SCAN, Walk};
use millrace_model::batch::{HEADER_LEN, crc};
use millrace_model::control::Marker;
use millrace_model::{BatchHeader, LeaderEpoch, Offset, ProducerId};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The largest size of a snapshot in bytes. A million producers with five batches each need 230 MB.
pub(super) const SNAPSHOT_LIMIT: u64 = 1 << 30;
const EPOCHS_LIMIT: u64 = 64 << 20;

impl Log {
    /// Reads the state. Unless the files are trusted (`believed`), the indexes of aborted transactions are rebuilt from the newest
    /// snapshot on. With `checks_sums`, the files of the epochs and generations must have the checksums that the log knows.
    pub(super) fn load_state(&mut self, believed: bool, checks_sums: bool) -> Result<(), StorageError> {
        self.load_checkpoints(self.checkpoint_sums.filter(|_| checks_sums))?;
        self.load_producers(believed)?;
        if self.epochs.cut_end(self.end) {
            self.show_epochs();
        }
        if self.generations.cut_end(self.end) {
            self.show_generations();
        }
        self.producers.expire(self.clock.monotonic(), self.config.producer_id_expiration_ms);
        Ok(())
    }

    /// Reads the files of the epochs and the generations. If one is damaged, the epochs are empty, so that all headers are read.
    pub(super) fn load_checkpoints(&mut self, expected: Option<CheckpointSums>) -> Result<(), StorageError> {
        let dir = Arc::clone(&self.shared.dir);
        let epochs = read_if_exists(&*dir.disk, &dir.path().join(EPOCHS_FILE), EPOCHS_LIMIT)?;
        let generations = read_if_exists(&*dir.disk, &dir.path().join(GENERATIONS_FILE), generations::LARGEST as u64)?;
        let found = CheckpointSums {
            epochs: epochs.as_deref().map_or(0, crc),
            generations: generations.as_deref().map_or(0, crc),
        };
        self.has_generations_file = generations.is_some();

        let epochs = match epochs {
            _ if expected.is_some_and(|sums| sums.epochs != found.epochs) => None,
            Some(bytes) => std::str::from_utf8(&bytes).ok().and_then(Epochs::from_text),
            None => Some(Epochs::default()),
        };
        let generations = match generations {
            _ if expected.is_some_and(|sums| sums.generations != found.generations) => None,
            Some(bytes) => std::str::from_utf8(&bytes).ok().and_then(Generations::from_text),
            None => Some(Generations::default()),
        };
        let damaged = [epochs.is_none().then_some(EPOCHS_FILE), generations.is_none().then_some(GENERATIONS_FILE)];
        for name in damaged.into_iter().flatten() {
            tracing::warn!(path = %dir.path().join(name).display(), "a file is not valid; its content is read from the log");
            // A power loss can leave the file empty, but then there is no checksum.
            if expected.is_some() {
                dir.note_rebuilt(name.to_owned());
            }
            self.checkpoints_changed = true;
            self.checkpoints_unsynced = true;
        }
        // Until a damaged file is replaced, the next start must notice it, too.
        self.checkpoint_sums = expected.or(Some(found));
        self.epochs = epochs.filter(|_| generations.is_some()).unwrap_or_default();
        self.generations = generations.unwrap_or_default();
        self.shared.epochs.store(Arc::new(self.epochs.clone()));
        self.shared.generations.store(self.generations.entries());
        Ok(())
    }

    /// Rebuilds producers, generations of plugins and leader epochs from the newest valid snapshot and the batch headers after it. Without known
    /// epochs all headers are read. The state at the local start replaces what is missing or older. Unless the files are
    /// trusted (`believed`), the indexes of aborted transactions are rebuilt from the snapshot on.
    pub(super) fn load_producers(&mut self, believed: bool) -> Result<(), StorageError> {
        self.producers = Producers::default();
        let mut from = None;
        let mut first_damaged = None;
        while let Some(&offset) = self.snapshots.last() {
            let path = self.shared.dir.file(offset, "snapshot");
            let read = self.shared.dir.disk.read(&path, SNAPSHOT_LIMIT).map_err(|error| error.to_string());
            match read.and_then(|bytes| Producers::decode(&bytes).map_err(|error| error.to_string())) {
                Ok(producers) => {
                    self.producers = producers;
                    self.producers.loaded_at(self.clock.monotonic());
                    from = Some(offset);
                    break;
                }
                Err(reason) => {
                    tracing::warn!(path = %path.display(), %reason, "a producer snapshot is not valid and is ignored");
                    // Snapshots are not synced, so a power loss tears them on a sound disk.
                    if believed && self.shared.dir.same_boot {
                        self.shared.dir.note_rebuilt(format!("{:020}.snapshot", offset.get()));
                    }
                    self.remove_snapshots(|other| other == offset)?;
                }
            }
        }
        let segments = self.shared.segments.load_full();
        let first = segments.first().map_or(self.end, |segment| segment.base);
        let mut from = from.unwrap_or(first);
        // The epochs were written before the snapshot. Those that begin later may belong to truncated records.
        let before = self.epochs.clone();
        self.epochs.cut_end(from);
        self.generations.cut_end(from);
        let stored = self.start_state()?;
        let has_history = stored.as_ref().is_some_and(|(at, _)| *at == self.end);
        if let Some((at, state)) = stored.filter(|(at, _)| *at >= from || self.epochs.is_empty()) {
            (self.producers, self.epochs, self.generations) = (state.producers, state.epochs, state.generations);
            self.producers.loaded_at(self.clock.monotonic());
            self.epochs.cut_end(at);
            from = at;
        }
        let walk_from = if self.epochs.is_empty() { first } else { from };
        let believed = if believed { self.end } else { from };
        for (segment, end) in with_ends(&segments, self.end) {
            let is_active = segment.base == self.active.base();
            let summary = segment.summary();
            // The index of a synced segment is complete, and would be unsynced if it were written again.
            if is_active || end > believed && end >= self.recovery_point {
                segment.trim_aborted(believed)?;
            }
            if end > walk_from {
                first_damaged = first_damaged.or(segment.is_hole().then_some(segment.base));
                match self.replay(segment, walk_from, from) {
                    // The state is read again when the segment is mended.
                    Err(error) if error.is_damage() => {
                        segment.suspect();
                        first_damaged.get_or_insert(segment.base);
                    }
                    replayed => replayed?,
                }
            }
            if !is_active && segment.summary() != summary {
                segment.write_summary()?;
            }
        }
        self.replayed = if self.replayed.is_empty() { from..self.end } else { self.replayed.start.min(from)..self.end };
        if self.epochs != before {
            self.show_epochs();
        }
        self.shared.hidden_from.store(first_damaged.map_or(NOTHING_HIDDEN, Offset::get), Ordering::Release);
        if self.shared.generations.load().as_slice() != self.generations.entries().as_slice() {
            self.show_generations();
        }
        if self.start_offset() >= self.end && !has_history {
            // As in Kafka, a transaction whose records were all deleted no longer holds back the last stable offset after the log is opened
            // again.
            if self.producers.open_transactions().next().is_some() {
                self.producers.forget_transactions();
                // Otherwise the start after a crash would find the records of these transactions in the segments, and they would hold back the last
                // stable offset again.
                self.since_snapshot = super::SNAPSHOT_AT_ONCE;
            }
        }
        self.end_cleaned_transactions(&segments, from)
    }

    /// A snapshot may contain an open transaction whose marker the cleaner has removed since. The cleaner removes the
    /// records of a transaction before its marker, and none of an open transaction. So the transaction is open only if its
    /// first batch is still there.
    fn end_cleaned_transactions(&mut self, segments: &[Arc<Segment>], from: Offset) -> Result<(), StorageError> {
        let open: Vec<_> = self.producers.open_transactions().filter(|(_, first)| *first < from).collect();
        for (id, first) in open {
            let place = segments.partition_point(|segment| segment.base <= first).checked_sub(1);
            // Retention may have deleted the segment.
            let Some(segment) = place.and_then(|place| segments.get(place)) else { continue };
            let is_there = match self.begins_transaction(segment, id, first) {
                // Damage must not end a transaction.
                Err(error) if error.is_damage() || matches!(error, StorageError::Hole { .. }) => {
                    segment.suspect_after(&error);
                    continue;
                }
                is_there => is_there?,
            };
            if !is_there {
                tracing::info!(path = %self.shared.dir.path().display(), producer = %id, %first, "the snapshot has an open transaction that has ended; its marker was removed by compaction");
                self.producers.forget_transaction(id);
            }
        }
        Ok(())
    }

    /// Returns true if the batch at an offset is a transactional one of this producer.
    fn begins_transaction(&self, segment: &Arc<Segment>, id: ProducerId, offset: Offset) -> Result<bool, StorageError> {
        let size = self.size_of(segment);
        if let Some((position, header)) = segment.find(offset, size, Access::WAITS)? {
            if header.base_offset == offset && header.producer_id == id && header.attributes.is_transactional() {
                return Ok(true);
            }
            let file = segment.read_file(Kind::Log, Access::WAITS)?;
            Walk::new(&*file, &segment.path(Kind::Log), position, size, segment.base, HEADER_ONLY, true)
                .next_batch()?;
        }
        if size > 0 || segment.is_hole() {
            segment.check_headers()?;
        }
        Ok(false)
    }

    fn size_of(&self, segment: &Segment) -> u64 {
        if segment.base == self.active.base() { self.active.size } else { segment.size() }
    }

    fn restore_aborted(&mut self, segment: &Arc<Segment>, entry: &AbortedTransaction) -> Result<(), StorageError> {
        if !segment.lacks_aborted(entry.last_offset)? {
            return Ok(());
        }
        segment.push_aborted(entry)?;
        if segment.base == self.active.base() {
            self.aborted_unsynced = true;
        } else if self.unsynced.iter().all(|other| other.base != segment.base) {
            self.unsynced.push(Arc::clone(segment));
        }
        Ok(())
    }

    fn replay(&mut self, segment: &Arc<Segment>, walk_from: Offset, from: Offset) -> Result<(), StorageError> {
        let size = self.size_of(segment);
        if size == 0 || walk_from >= self.end {
            return Ok(());
        }
        let Some((position, _)) = segment.find(walk_from, size, Access::WAITS)? else { return Ok(()) };
        let now = self.clock.monotonic();
        let (file, path) = (segment.read_file(Kind::Log, Access::WAITS)?, segment.path(Kind::Log));
        self.recovered.replayed_bytes += size - position;
        let mut walk = Walk::new(&*file, &path, position, size, segment.base, SCAN, false);
        let health = segment.health();
        let mut epochs = LeaderEpoch::NONE..=health.summary.newest_epoch;
        while let Some((position, header)) = walk.next_batch()? {
            if !epochs.contains(&header.leader_epoch) && health.summary.content.is_some() && !health.has_odd_epochs {
                segment.suspect();
            }
            epochs = header.leader_epoch..=*epochs.end();
            self.epochs.assign(header.leader_epoch, header.base_offset);
            let control = read_control(&header, &*file, &path, position)?;
            if let Some(generations) =
                control.as_ref().and_then(|it| Generations::read(&header, it, header.base_offset))
            {
                self.generations = generations;
            }
            if header.base_offset >= from {
                let marker = control.as_ref().and_then(|it| Marker::read(&header, it));
                let aborted = marker.as_ref().and_then(|it| self.producers.aborted_by(it, header.base_offset));
                if let Some(aborted) = aborted {
                    self.restore_aborted(segment, &aborted)?;
                }
                self.producers.update(&header, header.base_offset, marker.as_ref(), now);
            }
        }
        Ok(())
    }
}

/// Reads the records section of the control batch at a position. Returns `None` for other batches, and for control batches that are too large to be
/// ours.
pub(crate) fn read_control(
    header: &BatchHeader,
    file: &dyn DiskFile,
    path: &Path,
    position: u64,
) -> Result<Option<Vec<u8>>, StorageError> {
    if !header.attributes.is_control() || header.total_len() > generations::LARGEST {
        return Ok(None);
    }
    let mut batch = vec![0; header.total_len()];
    let read = file.read_at(position, &mut batch).map_err(StorageError::io("read", path))?;
    Ok(Some(batch.get(HEADER_LEN..read).unwrap_or_default().to_vec()))
}

//! A round of log compaction. It indexes the keys, then rewrites the segments, in steps between which the caller can wait.
//!
//! Invariant: between two steps, the only incomplete files are the `.cleaned` files of one group.

use super::filter::{Filter, Kept, LastOfProducers, readable_records};
use super::map::OffsetMap;
use super::markers::Markers;
use super::read::Entries;
use super::transactions::{self, Marker, Transactions};
use super::write::Output;
use super::{CleanOptions, CleanStats, Cleanable, CleanerStep, KeptTombstones, parts, plan};
use crate::index::{INDEX_ENTRY, TIME_ENTRY};
use crate::reader::{LogReader, Shared};
use crate::segment::{Access, Kind, Segment};
use crate::{LogConfig, StorageError};
use millrace_model::record::Records;
use millrace_model::{Offset, Timestamp};
use std::collections::VecDeque;
use std::sync::Arc;

/// A round of log compaction on one log.
#[derive(Debug)]
pub struct Round {
    shared: Arc<Shared>,
    config: LogConfig,
    options: CleanOptions,
    now: Timestamp,
    producers: LastOfProducers,
    kept_tombstones: Option<Arc<KeptTombstones>>,
    first_dirty: Offset,
    upto: Offset,
    /// All sealed segments before `upto`.
    segments: Vec<Arc<Segment>>,
    map: OffsetMap,
    markers: Markers,
    phase: Phase,
    stats: CleanStats,
}

#[derive(Debug)]
enum Phase {
    /// The headers of each segment are compared with its summary. A rewrite would hide damage for ever.
    Verify {
        next: usize,
    },
    Index {
        next: usize,
        batches: Option<Entries>,
        transactions: Transactions,
    },
    Rewrite {
        groups: VecDeque<Vec<Arc<Segment>>>,
        current: Option<Box<Rewrite>>,
        transactions: Transactions,
    },
    /// A step is running, or the round is complete or has failed.
    Over,
}

/// A group of segments that is being rewritten.
#[derive(Debug)]
struct Rewrite {
    sources: Vec<Arc<Segment>>,
    /// The index of the source after the current one.
    next: usize,
    batches: Entries,
    output: Output,
    changed: bool,
}

impl Round {
    /// Creates a round for the dirty part `cleanable`. See [`crate::Log::clean`].
    pub(crate) fn new(
        reader: &LogReader,
        config: LogConfig,
        options: CleanOptions,
        cleanable: &Cleanable,
        producers: LastOfProducers,
        now: Timestamp,
    ) -> Self {
        let Cleanable { first_dirty, upto, .. } = *cleanable;
        let shared = Arc::clone(&reader.shared);
        let all = shared.segments.load_full();
        let sealed = all.iter().take(all.len().saturating_sub(1));
        let segments: Vec<_> = sealed.filter(|segment| segment.base < upto).cloned().collect();
        Self {
            shared,
            config,
            options,
            now,
            producers,
            kept_tombstones: None,
            first_dirty,
            upto,
            segments,
            map: OffsetMap::new(0, options.table_load, 0, first_dirty),
            markers: Markers::default(),
            phase: Phase::Verify { next: 0 },
            stats: CleanStats::default(),
        }
    }

    /// Makes it retain some tombstones beyond their delete horizons.
    pub fn keep_tombstones(&mut self, kept: Option<Arc<KeptTombstones>>) {
        self.kept_tombstones = kept;
    }

    /// Returns the statistics so far.
    pub const fn stats(&self) -> &CleanStats {
        &self.stats
    }

    /// Continues the round until it has read about `bytes` bytes or has a result for the caller. Blocks on the disk.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] if a segment is damaged, [`StorageError::Io`] if the disk fails, [`StorageError::Failed`] if the log
    /// has failed or was deleted. The round cannot continue then.
    pub fn step(&mut self, bytes: u64) -> Result<CleanerStep, StorageError> {
        self.advance(bytes).inspect_err(|error| {
            let StorageError::Corrupt { path, .. } = error else { return };
            self.segments.iter().filter(|segment| segment.path(Kind::Log) == *path).for_each(|it| it.suspect());
        })
    }

    fn advance(&mut self, bytes: u64) -> Result<CleanerStep, StorageError> {
        let until = self.stats.bytes_read.saturating_add(bytes.max(1));
        loop {
            self.shared.check_not_failed()?;
            let event = match std::mem::replace(&mut self.phase, Phase::Over) {
                Phase::Verify { next } => self.verify(next, bytes)?,
                Phase::Index { next, batches, transactions } => self.index(next, batches, transactions, until)?,
                Phase::Rewrite { groups, current, transactions } => {
                    self.rewrite(groups, current, transactions, until)?
                }
                Phase::Over => return Err(self.shared.failed()),
            };
            if let Some(event) = event {
                return Ok(event);
            }
            if self.stats.bytes_read >= until {
                return Ok(CleanerStep::More);
            }
        }
    }

    /// Cancels the round and removes its incomplete files.
    pub fn discard(self) {
        if let Phase::Rewrite { current: Some(rewrite), .. } = self.phase {
            rewrite.output.discard();
        }
    }

    /// Checks the segments from `next` on, until they have this many bytes.
    fn verify(&mut self, next: usize, mut bytes: u64) -> Result<Option<CleanerStep>, StorageError> {
        for (at, segment) in self.segments.iter().enumerate().skip(next) {
            // The swap would do this while the log is locked.
            segment.leave_journal()?;
            segment.check_headers()?;
            bytes = bytes.saturating_sub(segment.size());
            if bytes == 0 {
                self.phase = Phase::Verify { next: at + 1 };
                return Ok(Some(CleanerStep::More));
            }
        }
        self.begin()
    }

    /// Creates the offset map and reads the aborted transactions of the dirty part.
    fn begin(&mut self) -> Result<Option<CleanerStep>, StorageError> {
        let most = u64::try_from(self.upto.since(self.first_dirty)).unwrap_or(0);
        let CleanOptions { table_bytes, table_load, .. } = self.options;
        self.map = OffsetMap::new(table_bytes, table_load, most, self.first_dirty);
        let transactions = self.transactions(self.first_dirty, self.upto)?;
        let next = self.segments.partition_point(|segment| segment.base <= self.first_dirty).saturating_sub(1);
        self.phase = Phase::Index { next, batches: None, transactions };
        Ok(None)
    }

    fn transactions(&self, from: Offset, upto: Offset) -> Result<Transactions, StorageError> {
        // The entry of a transaction is in the transaction index of the segment that contains its marker, which can be
        // any later one.
        let segments = self.shared.segments.load_full();
        let skip = segments.partition_point(|segment| segment.base <= from).saturating_sub(1);
        let later = segments.get(skip..).unwrap_or_default();
        Ok(Transactions::new(transactions::aborted(later, from, upto)?))
    }

    fn index(
        &mut self,
        next: usize,
        batches: Option<Entries>,
        mut transactions: Transactions,
        until: u64,
    ) -> Result<Option<CleanerStep>, StorageError> {
        let Some(mut batches) = batches else {
            let Some(segment) = self.segments.get(next).cloned() else {
                self.map.note(self.upto.plus(-1));
                return self.end_of_index();
            };
            let found = segment.find(self.first_dirty, segment.size(), Access::WAITS)?;
            let from = found.map_or(segment.size(), |(position, _)| position);
            let batches = Some(self.batches(&segment, from)?);
            self.phase = Phase::Index { next: next + 1, batches, transactions };
            return Ok(None);
        };
        while self.stats.bytes_read < until {
            match self.index_batch(&mut batches, &mut transactions)? {
                Indexed::Batch => {}
                Indexed::End => {
                    self.phase = Phase::Index { next, batches: None, transactions };
                    return Ok(None);
                }
                Indexed::Full => return self.end_of_index(),
            }
        }
        self.phase = Phase::Index { next, batches: Some(batches), transactions };
        Ok(None)
    }

    fn index_batch(&mut self, batches: &mut Entries, transactions: &mut Transactions) -> Result<Indexed, StorageError> {
        let Some((header, bytes)) = batches.next()? else { return Ok(Indexed::End) };
        self.stats.bytes_read += bytes.len() as u64;
        let control = header.attributes.is_control();
        if control || !transactions.is_aborted(&header) {
            let mut decompressed = Vec::new();
            let limit = self.options.decompressed_limit;
            let section = readable_records(&header, bytes, limit, &mut decompressed).unwrap_or_else(|| {
                let (dir, offset) = (self.shared.dir.path().display().to_string(), header.base_offset);
                tracing::warn!(%dir, %offset, "the records of a batch cannot be read, so compaction retains them");
                &[]
            });
            let mut records = Records::new(section, header.records_count).map_while(Result::ok);
            if control {
                let marker = records.next().map(|record| Marker::of(record.key()));
                transactions.marker(&header, marker);
                self.markers.note_dirty(&header, marker);
            }
            let hashes = self.map.hash_keys(Records::new(section, header.records_count));
            for (record, key) in records.zip(hashes).filter(|_| !control) {
                let offset = header.base_offset.plus(record.offset_delta().into());
                if record.key().is_some() && offset >= self.first_dirty && !self.map.put(key, offset) {
                    return Ok(Indexed::Full);
                }
            }
        }
        self.map.note(header.last_offset());
        Ok(Indexed::Batch)
    }

    /// Divides the segments to rewrite into groups.
    fn end_of_index(&mut self) -> Result<Option<CleanerStep>, StorageError> {
        let end = self.map.latest().next();
        self.stats.keys = self.map.len();
        self.segments.retain(|segment| segment.base < end);
        let mut parts = parts(&self.segments, None)?;
        for (part, segment) in parts.iter_mut().zip(&self.segments) {
            part.index_bytes = u64::from(segment.entries(Kind::Index, Access::WAITS)?) * INDEX_ENTRY;
            part.time_index_bytes = u64::from(segment.entries(Kind::TimeIndex, Access::WAITS)?) * TIME_ENTRY;
        }
        let LogConfig { segment_bytes, segment_index_bytes, .. } = self.config;
        let ranges = plan::groups(&parts, self.upto, segment_bytes, segment_index_bytes);
        let groups = ranges.into_iter().filter_map(|range| self.segments.get(range).map(<[_]>::to_vec));
        let groups = groups.filter(|group| group.iter().any(|segment| segment.size() > 0)).collect();
        let first = self.segments.first().map_or(end, |first| first.base);
        let transactions = self.transactions(first, self.upto)?;
        self.phase = Phase::Rewrite { groups, current: None, transactions };
        Ok(None)
    }

    fn rewrite(
        &mut self,
        mut groups: VecDeque<Vec<Arc<Segment>>>,
        current: Option<Box<Rewrite>>,
        mut transactions: Transactions,
        until: u64,
    ) -> Result<Option<CleanerStep>, StorageError> {
        let mut rewrite = match current {
            Some(rewrite) => rewrite,
            None => match groups.pop_front() {
                Some(sources) => self.begin_group(sources)?,
                None => {
                    // The renamed files must be durable before the caller writes the offset to the checkpoint.
                    self.shared.dir.sync()?;
                    return Ok(Some(CleanerStep::Done(self.map.latest().next())));
                }
            },
        };
        while self.stats.bytes_read < until {
            let done = if !rewrite.batches.is_over() {
                self.rewrite_batch(&mut rewrite, &mut transactions)
            } else if let Some(source) = rewrite.sources.get(rewrite.next).cloned() {
                rewrite.next += 1;
                self.batches(&source, 0).map(|batches| rewrite.batches = batches)
            } else {
                self.phase = Phase::Rewrite { groups, current: None, transactions };
                return self.end_group(rewrite);
            };
            if let Err(error) = done {
                rewrite.output.discard();
                return Err(error);
            }
        }
        self.phase = Phase::Rewrite { groups, current: Some(rewrite), transactions };
        Ok(None)
    }

    fn begin_group(&self, sources: Vec<Arc<Segment>>) -> Result<Box<Rewrite>, StorageError> {
        let first = sources.first().ok_or_else(|| self.shared.failed())?;
        let batches = self.batches(first, 0)?;
        let interval = self.config.index_interval_bytes;
        let output = Output::new(Arc::clone(&self.shared.dir), first.base, interval, self.options.io_bytes)?;
        Ok(Box::new(Rewrite { changed: sources.len() > 1, sources, next: 1, batches, output }))
    }

    fn rewrite_batch(&mut self, rewrite: &mut Rewrite, transactions: &mut Transactions) -> Result<(), StorageError> {
        let mut filter = Filter {
            map: &self.map,
            markers: &mut self.markers,
            producers: &self.producers,
            now: self.now,
            retains_expired: self.options.retains_expired,
            kept_tombstones: self.kept_tombstones.as_deref(),
            next_expiry: self.stats.next_expiry,
            has_tombstones: self.stats.has_tombstones,
            delete_retention_ms: self.config.compaction.delete_retention_ms,
            decompressed_limit: self.options.decompressed_limit,
            removed_end: self.stats.removed_end,
            removed_records: self.stats.removed_records,
        };
        let position = rewrite.batches.position();
        let nothing_after =
            rewrite.sources.get(rewrite.next..).unwrap_or_default().iter().all(|source| source.size() == 0);
        let (filtered, len, last) = {
            let end = rewrite.batches.end();
            let Some((header, bytes)) = rewrite.batches.next()? else { return Ok(()) };
            let last = nothing_after && position + bytes.len() as u64 == end;
            let filtered = filter.batch(&header, bytes, transactions, last);
            if let Ok((Kept::AsItIs, _)) = &filtered {
                rewrite.output.batch(&header, bytes)?;
                self.stats.bytes_written += bytes.len() as u64;
            }
            (filtered, bytes.len() as u64, last)
        };
        debug_assert!(!last || !matches!(filtered, Ok((Kept::Gone, _))), "the last batch of a group is retained");
        self.stats.bytes_read += len;
        self.stats.removed_end = filter.removed_end;
        self.stats.removed_records = filter.removed_records;
        self.stats.next_expiry = filter.next_expiry;
        self.stats.has_tombstones = filter.has_tombstones;
        let (kept, entry) = filtered.map_err(|error| rewrite.batches.corrupt_at(position, error.to_string()))?;
        rewrite.changed |= !matches!(kept, Kept::AsItIs);
        if let Kept::Changed(batch) = kept {
            rewrite.output.batch(batch.header(), batch.bytes())?;
            self.stats.bytes_written += batch.bytes().len() as u64;
        }
        if let Some(entry) = entry {
            rewrite.output.aborted(&entry);
        }
        Ok(())
    }

    fn end_group(&mut self, rewrite: Box<Rewrite>) -> Result<Option<CleanerStep>, StorageError> {
        let before: u64 = rewrite.sources.iter().map(|source| source.size()).sum();
        self.stats.bytes_before += before;
        self.stats.bytes_after += rewrite.output.size();
        if !rewrite.changed {
            rewrite.output.discard();
            return Ok(None);
        }
        rewrite.output.finish(rewrite.sources).map(|cleaned| Some(CleanerStep::Swap(cleaned)))
    }

    fn batches(&self, segment: &Arc<Segment>, from: u64) -> Result<Entries, StorageError> {
        let file = segment.read_file(Kind::Log, Access::WAITS)?;
        Ok(Entries::new(file, segment.path(Kind::Log), from, segment.size(), self.options.io_bytes))
    }
}

/// The result of indexing a batch.
enum Indexed {
    Batch,
    End,
    Full,
}

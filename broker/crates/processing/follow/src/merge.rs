//! Gives the records of a merged topic to its aggregate in the order of their [stamps](crate::stamp), whatever their order in the log is.
//!
//! ```text
//!  committed offset                      scanned
//!        ▼                                  ▼
//! log:   │ a a a │ b b │ a a │ c c c │ b b b │ …      runs: consecutive records of one writer
//! ```
//!
//! The log is the buffer. The task scans it ahead, keeps an index of runs, and takes the earliest record of all runs for as long as no writer can
//! still write an earlier one. So a writer that is far ahead takes no state, and little memory.
//!
//! Invariants:
//! - A record before `scanned` has been processed if and only if its turn is not after that of the [`Cursor`].
//! - A record that is scanned after its turn is processed at once. That happens only if its writer has counted as idle.
//! - No record before the committed offset waits.
//! - The offsets of different runs do not overlap, so a record that is read again belongs to one run only.

mod coarsen;
mod deferred;

use crate::FollowError;
use crate::stamp::{Stamp, without_stamp};
use deferred::Deferred;
use millrace_model::builder::BatchBuilder;
use millrace_model::codec::Compression;
use millrace_model::record::{NewRecord, Records};
use millrace_model::{Batch, Offset, Timestamp};
use millrace_plugins::{Horizon, RecordOrigin, RecordOrigins};
use millrace_topic_io::chunk::Chunk;
use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// Maximum number of bytes of scanned records that stay in memory. Further ones are read again when it is their turn.
const KEPT: usize = 4 << 20;
/// No record is added to a batch of this size.
const ENOUGH: usize = 1 << 20;
/// Maximum number of runs in the index. Beyond that, those with the latest turns are joined.
const MAX_RUNS: usize = 1 << 18;

/// The place of a record in the merged order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    time: i64,
    topic: Arc<str>,
    partition: i32,
    /// Its offset in the merged topic.
    offset: Offset,
}

/// How far a merge has come. It is part of the metadata of the committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// The offset up to which the log was scanned, unless that is 0.
    pub scanned: Offset,
    /// The turn of the last record that was taken.
    taken: Option<Turn>,
}

impl Default for Cursor {
    fn default() -> Self {
        Self { scanned: Offset::ZERO, taken: None }
    }
}

impl Cursor {
    /// Reads the metadata of an offset.
    pub fn parse(metadata: &str) -> Self {
        let value = |name| metadata.split(' ').find_map(|word| word.strip_prefix(name));
        let turn = |text: &str| {
            let mut parts = text.split(',');
            let time = parts.next()?.parse().ok()?;
            let partition = parts.next()?.parse().ok()?;
            Some(Turn {
                time,
                partition,
                offset: Offset::new(parts.next()?.parse().ok()?),
                topic: parts.next()?.into(),
            })
        };
        let scanned = Offset::new(value("scanned=").and_then(|it| it.parse().ok()).unwrap_or(0));
        Self { scanned, taken: value("taken=").and_then(turn) }
    }
}

impl fmt::Display for Cursor {
    /// Writes each word after a space.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.scanned > Offset::ZERO {
            write!(f, " scanned={}", self.scanned)?;
        }
        let Some(Turn { time, topic, partition, offset }) = &self.taken else { return Ok(()) };
        write!(f, " taken={time},{partition},{offset},{topic}")
    }
}

/// A scanned record.
#[derive(Debug)]
struct Entry {
    time: i64,
    offset: Offset,
    /// Its offset in the partition of its writer.
    origin: i64,
    timestamp: Timestamp,
    /// Its place in the bytes of its run.
    bytes: Range<usize>,
}

/// Consecutive records that wait for their turns. While they are in memory, they are all from one writer.
#[derive(Debug)]
struct Run {
    /// The earliest of their turns.
    next: Turn,
    /// Offsets that include theirs.
    offsets: Range<Offset>,
    /// The records, the earliest last. It is empty while they are not in memory.
    entries: Vec<Entry>,
    bytes: Vec<u8>,
}

impl Ord for Run {
    fn cmp(&self, other: &Self) -> Ordering {
        self.next.cmp(&other.next)
    }
}

impl PartialOrd for Run {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Run {
    fn eq(&self, other: &Self) -> bool {
        self.next == other.next
    }
}

impl Eq for Run {}

/// Records for the aggregate, without their stamps.
#[derive(Debug)]
pub(crate) struct Merged {
    pub records: Batch,
    /// Their offsets in the merged topic.
    pub offsets: Vec<Offset>,
    /// Their places in the inputs. The times are those of their stamps.
    pub origins: RecordOrigins,
}

/// Collects records for the aggregate.
#[derive(Default)]
pub(crate) struct Collector {
    records: BatchBuilder,
    offsets: Vec<Offset>,
    origins: RecordOrigins,
}

impl Collector {
    /// Appends a record with an offset in the merged topic.
    pub fn push(&mut self, record: NewRecord<'_>, offset: Offset, stamp: Stamp<'_>) -> Result<(), FollowError> {
        let topics = &mut self.origins.topics;
        let topic = topics.iter().position(|it| **it == *stamp.topic).unwrap_or_else(|| {
            topics.push(stamp.topic.into());
            topics.len() - 1
        });
        let topic = u32::try_from(topic).unwrap_or(0);
        let Stamp { time, partition, offset: origin, .. } = stamp;
        self.origins.records.push(RecordOrigin { topic, partition, offset: origin, time });
        self.offsets.push(offset);
        Ok(without_stamp(record, |it| it.append_to(&mut self.records))?)
    }

    pub fn finish(self) -> Result<Option<Merged>, FollowError> {
        let Self { records, offsets, origins } = self;
        Ok(if offsets.is_empty() { None } else { Some(Merged { records: records.build()?, offsets, origins }) })
    }
}

/// The records of one partition that wait for their turns.
#[derive(Debug)]
pub(crate) struct Merge {
    cursor: Cursor,
    runs: BinaryHeap<Reverse<Run>>,
    /// Records that `cursor` includes, but that the aggregate has not processed yet.
    deferred: Option<Deferred>,
    /// The bytes of the runs that are in memory.
    kept: usize,
    most_runs: usize,
    /// The end of the last offsets that were taken to be read again. The index may still lack records before it.
    missing_end: Offset,
    /// The largest time in a scanned stamp, up to the horizon.
    pub latest: i64,
    horizon: Horizon,
    /// The codec of the last scanned batch.
    pub codec: Compression,
}

impl Merge {
    /// Continues at a cursor. The caller must [add](Self::add) the records from the committed offset up to that.
    pub fn new(cursor: Cursor) -> Self {
        Self {
            cursor,
            runs: BinaryHeap::new(),
            deferred: None,
            kept: 0,
            most_runs: MAX_RUNS,
            missing_end: Offset::ZERO,
            latest: 0,
            horizon: Horizon::default(),
            codec: Compression::None,
        }
    }

    /// Takes the present horizon. A turn that it rules out is forgotten as soon as no record waits, because all further
    /// records would have missed theirs.
    pub fn set_horizon(&mut self, horizon: Horizon) {
        self.horizon = horizon;
        if self.next_time().is_none() {
            self.cursor.taken.take_if(|turn| horizon.rules_out(turn.time));
        }
    }

    /// Returns true if the horizon rules out the stamps of all records that wait. Their turns would never come.
    pub fn has_only_future_turns(&self) -> bool {
        self.next_time().is_some_and(|time| self.horizon.rules_out(time))
    }

    /// Returns the cursor that includes exactly the processed records.
    pub fn cursor(&self) -> &Cursor {
        self.deferred.as_ref().map_or(&self.cursor, |deferred| &deferred.cursor)
    }

    /// Returns the offset before which no record waits.
    pub fn offset(&self) -> Offset {
        let deferred = self.deferred.iter().flat_map(|it| it.records.offsets.iter().copied());
        self.runs.iter().map(|run| run.0.offsets.start).chain(deferred).min().unwrap_or(self.cursor.scanned)
    }

    /// Returns the time of the record whose turn is next.
    pub fn next_time(&self) -> Option<i64> {
        let deferred = self.deferred.iter().flat_map(|it| &it.records.origins.records).map(|origin| origin.time);
        deferred.min().or_else(|| self.runs.peek().map(|run| run.0.next.time))
    }

    /// Adds the records at the end of the scanned part. Returns those whose turn has passed.
    pub fn scan(&mut self, chunk: &Chunk) -> Result<Option<Merged>, FollowError> {
        let mut passed = Collector::default();
        self.index(chunk, Some(&mut passed))?;
        self.cursor.scanned = self.cursor.scanned.max(chunk.next);
        passed.finish()
    }

    /// Adds records that were scanned before.
    pub fn add(&mut self, chunk: &Chunk) -> Result<(), FollowError> {
        self.index(chunk, None)
    }

    /// Removes the next run if its records are not in memory, and returns its offsets. The caller must [add](Self::add) their records,
    /// in their order, before it does anything else.
    pub fn take_missing(&mut self) -> Option<Range<Offset>> {
        let offsets =
            self.runs.peek_mut().filter(|run| run.0.entries.is_empty()).map(|run| PeekMut::pop(run).0.offsets)?;
        self.missing_end = offsets.end;
        Some(offsets)
    }

    fn index(&mut self, chunk: &Chunk, mut passed: Option<&mut Collector>) -> Result<(), FollowError> {
        let Some(batch) = &chunk.records else { return Ok(()) };
        let header = batch.header();
        let section = batch.records_section();
        let mut open = None::<Run>;
        self.codec = chunk.codec;
        // The bytes of the open run in the section, and the end of the current record.
        let mut span = 0..0;
        let mut end = 0;
        for (record, &offset) in Records::new(&section, header.records_count).zip(&chunk.offsets) {
            let record = record?;
            let start = end;
            end += record.bytes().len();
            let stamp = Stamp::of(&record).ok_or(FollowError::NoStamp(offset))?;
            let Stamp { time, partition, topic, .. } = stamp;
            let parts = NewRecord::of(header, &record);
            self.latest = self.latest.max(self.horizon.believed(time));
            let is_after =
                |it: &Turn| (time, topic, partition, offset) > (it.time, &*it.topic, it.partition, it.offset);
            if !self.cursor.taken.as_ref().is_none_or(is_after) {
                passed.as_mut().map(|passed| passed.push(parts, offset, stamp)).transpose()?;
                continue;
            }
            if let Some(run) = open.take_if(|run| (&*run.next.topic, run.next.partition) != (topic, partition)) {
                self.close(run, section.get(span.clone()).unwrap_or_default());
            }
            span = if open.is_some() { span.start..end } else { start..end };
            let run = open.get_or_insert_with(|| Run {
                next: Turn { time, topic: topic.into(), partition, offset },
                offsets: offset..offset,
                entries: Vec::new(),
                bytes: Vec::new(),
            });
            let bytes = start - span.start..span.len();
            run.entries.push(Entry { time, offset, origin: stamp.offset, timestamp: parts.timestamp, bytes });
            run.offsets.end = offset.next();
        }
        if let Some(run) = open {
            self.close(run, section.get(span).unwrap_or_default());
        }
        Ok(())
    }

    fn close(&mut self, mut run: Run, bytes: &[u8]) {
        run.entries.sort_unstable_by_key(|entry| Reverse((entry.time, entry.offset)));
        if let Some(first) = run.entries.last() {
            run.next.time = first.time;
            run.next.offset = first.offset;
        }
        if self.kept > KEPT && self.runs.peek().is_some_and(|first| first.0 < run) {
            run.entries = Vec::new();
        } else {
            run.bytes = bytes.to_vec();
        }
        self.kept += run.bytes.len();
        self.runs.push(Reverse(run));
        if self.runs.len() > self.most_runs {
            self.coarsen();
        }
    }

    /// Takes the next records whose times are before `before`, at most `most`, as far as they are in memory. The one at the offset `alone` gets
    /// a batch of its own.
    pub fn take(&mut self, before: i64, most: usize, alone: Option<Offset>) -> Result<Option<Merged>, FollowError> {
        let mut taken = Collector::default();
        while taken.offsets.len() < most && taken.records.len() < ENOUGH {
            let Some(mut first) = self.runs.peek_mut().filter(|run| run.0.next.time < before) else { break };
            let Reverse(run) = &mut *first;
            let is_alone = Some(run.next.offset) == alone;
            let Some(entry) = run.entries.pop_if(|_| !is_alone || taken.offsets.is_empty()) else { break };
            let bytes = run.bytes.get(entry.bytes).unwrap_or_default();
            let record = Records::new(bytes, 1).next().ok_or(FollowError::NoStamp(entry.offset))??;
            let key = record.key();
            let value = record.value();
            let headers = record.headers().into();
            let Turn { time, ref topic, partition, offset } = run.next;
            let stamp = Stamp { time, partition, offset: entry.origin, topic };
            taken.push(NewRecord { timestamp: entry.timestamp, key, value, headers }, offset, stamp)?;
            self.cursor.taken = Some(run.next.clone());
            match run.entries.last() {
                Some(next) => (run.next.time, run.next.offset) = (next.time, next.offset),
                None => self.kept -= PeekMut::pop(first).0.bytes.len(),
            }
            if is_alone {
                break;
            }
        }
        taken.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::record::encode::HeaderSource;

    /// A log, as the topics and the times of its records.
    pub(super) struct Log(pub Vec<(&'static str, i64)>);

    impl Log {
        pub fn read(&self, range: Range<Offset>, size: usize) -> Chunk {
            let (mut batch, offsets) = (BatchBuilder::new(), Vec::from_iter(range.start.get()..range.end.get()));
            for &offset in &offsets {
                let ((topic, time), value) = (self.0[offset as usize], vec![b'x'; size]);
                let (timestamp, headers) = (Timestamp::new(time), HeaderSource::None);
                let record = NewRecord { timestamp, key: None, value: Some(&value), headers };
                let stamp = Stamp { time, partition: 0, offset, topic };
                stamp.lend(record, &mut String::new(), |it| it.append_to(&mut batch)).unwrap();
            }
            let records = (!offsets.is_empty()).then(|| batch.build().unwrap());
            Chunk { records, offsets: offsets.into_iter().map(Offset::new).collect(), ..Chunk::empty(range.end) }
        }
    }

    pub(super) fn offsets(merged: Option<Merged>) -> Vec<i64> {
        merged.into_iter().flat_map(|it| it.offsets).map(Offset::get).collect()
    }

    pub(super) fn range(start: i64, end: i64) -> Range<Offset> {
        Offset::new(start)..Offset::new(end)
    }

    #[test]
    fn records_wait_for_their_turns_and_one_that_has_missed_its_turn_comes_at_once() {
        let log = Log(vec![("b", 1), ("b", 5), ("b", 9), ("a", 5), ("a", 6), ("c", 2), ("c", 7)]);
        let mut merge = Merge::new(Cursor::default());
        assert!(merge.scan(&log.read(range(0, 5), 1)).unwrap().is_none());
        assert_eq!(offsets(merge.take(6, 99, None).unwrap()), [0, 3, 1], "the name of the topic decides a tie");
        assert_eq!(offsets(merge.scan(&log.read(range(5, 7), 1)).unwrap()), [5]);
        let alone = Some(Offset::new(6));
        assert_eq!([0; 3].map(|_| offsets(merge.take(i64::MAX, 99, alone).unwrap())), [[4], [6], [2]]);
        assert_eq!(merge.offset(), Offset::new(7));
    }

    #[test]
    fn the_order_returns_after_stamps_in_the_future() {
        let log = Log(vec![("a", 5), ("a", 900_000), ("b", 9), ("a", 7)]);
        let horizon = Horizon::at(Timestamp::new(1000));
        let mut merge = Merge::new(Cursor::default());
        merge.set_horizon(horizon);
        assert!(merge.scan(&log.read(range(0, 2), 1)).unwrap().is_none());
        assert_eq!((merge.latest, merge.has_only_future_turns()), (5, false));
        assert_eq!(offsets(merge.take(6, 99, None).unwrap()), [0]);
        assert!(merge.has_only_future_turns());
        assert_eq!(offsets(merge.take(i64::MAX, 99, None).unwrap()), [1]);

        merge.set_horizon(horizon);
        assert!(merge.scan(&log.read(range(2, 4), 1)).unwrap().is_none());
        assert_eq!(offsets(merge.take(10, 99, None).unwrap()), [3, 2]);
    }

    #[test]
    fn each_record_comes_once_and_in_order_whenever_the_task_begins_again() {
        // The first writer is far ahead, and its records do not all fit into memory. The second has no order.
        let mut records = Vec::from_iter((0..40).map(|at| ("a", at * 10)));
        records.extend((0..40).flat_map(|at| [("b", (at ^ 1) * 10 + 3), ("c", at * 7)]));
        let (log, size, mut expected) = (Log(records), 200 << 10, Vec::from_iter(0..120));
        expected.sort_by_key(|at| (log.0[*at as usize].1, log.0[*at as usize].0));
        for restart_after in [1, 7, 1000] {
            let (mut merge, mut got) = (Merge::new(Cursor::default()), Vec::new());
            (0..30).for_each(|at| assert!(merge.scan(&log.read(range(4 * at, 4 * at + 4), size)).unwrap().is_none()));
            assert!(merge.kept < 2 * KEPT, "{}", merge.kept);
            for round in 1.. {
                while let Some(missing) = merge.take_missing() {
                    merge.add(&log.read(missing, size)).unwrap();
                }
                let Some(taken) = merge.take(i64::MAX, 30, None).unwrap() else { break };
                got.extend(offsets(Some(taken)));
                if round % restart_after == 0 {
                    let (from, cursor) = (merge.offset(), Cursor::parse(&format!("1{}", merge.cursor())));
                    merge = Merge::new(cursor);
                    merge.add(&log.read(from..merge.cursor().scanned, 1)).unwrap();
                }
            }
            assert_eq!((&got, merge.offset().get(), merge.kept), (&expected, 120, 0), "{restart_after}");
        }
    }
}

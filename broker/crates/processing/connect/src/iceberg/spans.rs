//! Finds the offsets at which the transactions of a table's source end. It does no I/O.
//!
//! A transaction of Kafka ends with its marker. A source such as postgres-cdc divides its records otherwise, and gives each
//! but the last of a transaction the header [`UNFINISHED`]. Once a table has seen that, only the header counts.

use crate::error::TaskError;
use crate::fetch::{Border, Fetched};
use millrace_iceberg_records::UNFINISHED;
use millrace_model::{Offset, ProducerId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use tokio::time::Instant;

/// The offsets of a partition at which a reader has a part of a transaction.
#[derive(Debug, Default)]
pub(super) struct Spans {
    ended: VecDeque<Range<Offset>>,
    /// The first of the offsets whose end is not known yet.
    open_from: Option<Offset>,
}

impl Spans {
    /// Notes that a transaction has the record at an offset, and goes on.
    fn extend(&mut self, record: Offset) {
        self.open_from.get_or_insert(record.next());
    }

    /// Notes that no transaction goes on after the record at an offset.
    fn end(&mut self, record: Offset) {
        self.ended.extend(self.open_from.take().map(|first| first..record.next()));
    }

    /// Returns the first offset from this one on at which a reader has only whole transactions, if that is known.
    pub fn whole_from(&self, offset: Offset) -> Option<Offset> {
        let later = self.ended.partition_point(|span| span.end <= offset);
        match self.ended.get(later).filter(|span| span.contains(&offset)) {
            Some(span) => Some(span.end),
            None => self.open_from.is_none_or(|first| offset < first).then_some(offset),
        }
    }

    pub fn contains(&self, offset: Offset) -> bool {
        self.whole_from(offset) != Some(offset)
    }

    pub fn forget_before(&mut self, offset: Offset) {
        self.ended.drain(..self.ended.partition_point(|span| span.end <= offset));
    }
}

/// What the fetches have shown of one partition.
#[derive(Debug, Default)]
pub(super) struct PartitionTransactions {
    /// Records can be fetched again, and count only the first time.
    seen_until: Option<Offset>,
    /// The offset after the last record that was seen.
    records_end: Option<Offset>,
    open: BTreeSet<ProducerId>,
    pub of_kafka: Spans,
    pub of_source: Spans,
}

impl PartitionTransactions {
    /// Returns true if more than a marker follows its last record.
    pub fn ends_with_gap(&self) -> bool {
        self.seen_until > self.records_end.map(Offset::next)
    }

    /// Returns whether a reader at an offset is within a transaction of Kafka, and whether its last record had the header.
    pub fn state_at(&self, offset: Offset) -> (bool, bool) {
        (self.of_kafka.contains(offset), self.of_source.contains(offset))
    }
}

/// The transactions of a table's partitions.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    pub partitions: BTreeMap<TopicPartition, PartitionTransactions>,
    /// Whether a record has had the header.
    pub is_marked: bool,
    /// The first two producers that have begun a transaction since the last commit.
    producers: BTreeSet<ProducerId>,
    pub last_record: Option<Instant>,
    /// Since when the table waits for an end, because its commit is due.
    pub awaited_since: Option<Instant>,
    /// Whether its task is about to end, so that it takes no records after the next end.
    pub is_winding_down: bool,
    /// The offsets of a merged table before its last round that began at an end.
    pub last_end: Vec<Offset>,
}

impl Transactions {
    /// Notes the next records of a partition. Only with `has_events` does it look for the header outside of transactions.
    pub fn note(&mut self, fetched: &Fetched, has_events: bool) -> Result<(), TaskError> {
        let Fetched { at, chunk, borders, .. } = fetched;
        let partition = self.partitions.entry(*at).or_default();
        let seen_until = partition.seen_until;
        let is_new = |offset: Offset| Some(offset) >= seen_until && offset < chunk.next;
        for &Border { offset, producer, is_end } in borders.iter().filter(|it| is_new(it.offset)) {
            if is_end {
                partition.open.remove(&producer);
                if partition.open.is_empty() {
                    partition.of_kafka.end(offset);
                }
            } else {
                partition.open.insert(producer);
                partition.of_kafka.extend(offset);
                if self.producers.len() < 2 {
                    self.producers.insert(producer);
                }
            }
        }
        if has_events || self.is_marked || !borders.is_empty() {
            let mut offsets = chunk.offsets.iter().copied();
            chunk.for_each(|record| match offsets.next().filter(|offset| is_new(*offset)) {
                Some(offset) if record.headers().last(UNFINISHED).is_some() => {
                    self.is_marked = true;
                    partition.of_source.extend(offset);
                }
                Some(offset) => partition.of_source.end(offset),
                None => {}
            })?;
        }
        partition.records_end = partition.records_end.max(chunk.offsets.last().map(|last| last.next()));
        partition.seen_until = seen_until.max(Some(chunk.next));
        self.last_record = Some(Instant::now());
        Ok(())
    }

    pub fn has_several_producers(&self) -> bool {
        let mut all = self.producers.iter().chain(self.partitions.values().flat_map(|it| &it.open));
        all.next().is_some_and(|first| all.any(|other| other != first))
    }

    /// Returns true if the table takes records only up to the next end.
    pub const fn seeks_end(&self) -> bool {
        self.awaited_since.is_some() || self.is_winding_down
    }

    pub fn note_commit(&mut self) {
        self.producers.clear();
        self.awaited_since = None;
    }
}

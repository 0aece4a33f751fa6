//! Finds the offsets at which the transactions of a table's source end, so that no snapshot has a part of one.
//!
//! A transaction of Kafka ends with its marker. A source such as postgres-cdc divides its records otherwise, and gives each
//! but the last of a transaction the header [`UNFINISHED`]. Once a table has seen that, only the header counts.

use super::table::OpenTable;
use crate::error::TaskError;
use crate::feed::Feed;
use crate::fetch::{Border, Fetched};
use millrace_connector_config::{Action, ConnectorSettings};
use millrace_iceberg_records::UNFINISHED;
use millrace_metadata::{Connector, ConnectorKind, Image, Stage, Topic};
use millrace_model::{Offset, ProducerId, TopicPartition};
use millrace_topic_io::chunk::Chunk;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// The longest wait for a common end of the transactions of several producers.
const OVERLAP_PATIENCE: Duration = Duration::from_secs(10);
/// The time after which a transaction counts as ended if a filter can have removed its last record.
const SILENCE: Duration = Duration::from_secs(5);
/// The time after which operators are shown that a table waits for the rest of a transaction.
const REPORTED: Duration = Duration::from_secs(90);

/// The offsets of a partition at which a reader has a part of a transaction.
#[derive(Debug, Default)]
struct Spans {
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
    fn whole_from(&self, offset: Offset) -> Option<Offset> {
        let later = self.ended.partition_point(|span| span.end <= offset);
        match self.ended.get(later).filter(|span| span.contains(&offset)) {
            Some(span) => Some(span.end),
            None => self.open_from.is_none_or(|first| offset < first).then_some(offset),
        }
    }

    fn contains(&self, offset: Offset) -> bool {
        self.whole_from(offset) != Some(offset)
    }

    fn forget_before(&mut self, offset: Offset) {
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
    of_kafka: Spans,
    of_source: Spans,
}

impl PartitionTransactions {
    /// Returns true if more than a marker follows its last record.
    fn ends_with_gap(&self) -> bool {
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
    last_record: Option<Instant>,
    /// Since when the table waits for an end, because its commit is due.
    pub awaited_since: Option<Instant>,
    /// Whether its task is about to end, so that it takes no records after the next end.
    pub is_winding_down: bool,
    /// The offsets of a merged table before its last round that began at an end.
    pub last_end: Vec<Offset>,
}

impl Transactions {
    /// Notes the next records of a partition. Only with `has_events` does it look for the header outside of transactions.
    fn note(&mut self, fetched: &Fetched, has_events: bool) -> Result<(), TaskError> {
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

    fn has_several_producers(&self) -> bool {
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

impl OpenTable {
    /// Notes the transactions of fetched records. While a commit is due, it cuts them at the first end.
    pub fn note_transactions(&mut self, feed: &Feed, fetched: &mut Fetched) -> Result<(), TaskError> {
        let at = fetched.at;
        let Some(assigned) = feed.partitions.get(&at).filter(|it| it.inbox_of.is_none()) else { return Ok(()) };
        if !self.settings.commits_transactions {
            return Ok(());
        }
        if fetched.missing.is_some() {
            // The end can be among the missing records, and the way past them assumes that the table has all before.
            self.transactions.partitions.clear();
            self.transactions.is_marked = false;
            return Ok(());
        }
        let has_events = self.previewer().takes_events();
        self.transactions.note(fetched, has_events)?;
        if let Some(partition) = self.transactions.partitions.get_mut(&at) {
            partition.of_kafka.forget_before(assigned.next);
            partition.of_source.forget_before(assigned.next);
        }
        if self.transactions.seeks_end()
            && self.merge.queues.is_empty()
            && let Some(end) = self.spans_of(at).and_then(|spans| spans.whole_from(fetched.from))
        {
            cut_at(&mut fetched.chunk, end)?;
        }
        Ok(())
    }

    /// Returns true if the header decides. That of several partitions has a meaning only in the order of a merge.
    fn follows_marks(&self) -> bool {
        self.transactions.is_marked && (self.ways_on.partitions.len() == 1 || !self.merge.queues.is_empty())
    }

    fn spans_of(&self, at: TopicPartition) -> Option<&Spans> {
        let partition = self.transactions.partitions.get(&at)?;
        Some(if self.follows_marks() { &partition.of_source } else { &partition.of_kafka })
    }

    pub fn offsets_in(&self, feed: &Feed) -> Vec<Offset> {
        self.assigned(feed).filter(|(_, it)| it.inbox_of.is_none()).map(|(_, it)| it.next).collect()
    }

    /// Returns true if the table has got a part of a transaction.
    pub fn is_in_transaction(&self, feed: &Feed) -> bool {
        if self.follows_marks() && !self.merge.queues.is_empty() {
            let next_of = |at| feed.partitions.get(&at).map(|it| it.next);
            let has_whole_round = self.merge.queues.iter().all(|queue| next_of(queue.at) == Some(queue.next));
            let is_at_end = has_whole_round && !self.merge.is_in_transaction(true);
            return !is_at_end && self.offsets_in(feed) != self.transactions.last_end;
        }
        self.assigned(feed).any(|(at, it)| self.spans_of(at).is_some_and(|spans| spans.contains(it.next)))
    }

    /// Returns true if a commit must wait for the rest of a transaction.
    pub fn must_await_end(&mut self, feed: &Feed) -> bool {
        // A doubt must be stored, or a restart would pass over it.
        if self.checks.doubt.is_some() || !self.is_in_transaction(feed) {
            return false;
        }
        if self.follows_marks() {
            return !self.may_have_lost_end(feed);
        }
        // A connector's transactions are not those of its database, and need not cost the records before a refused one.
        if self.has_halted && self.previewer().takes_events() {
            return false;
        }
        let patience = self.settings.commit_interval.min(OVERLAP_PATIENCE);
        let has_waited = self.transactions.awaited_since.is_some_and(|since| since.elapsed() >= patience);
        !(has_waited && self.transactions.has_several_producers())
    }

    /// Returns true if the table takes no further records of a partition before its next commit.
    pub fn has_reached_end(&self, feed: &Feed, at: TopicPartition) -> bool {
        let is_whole = |next| self.spans_of(at).is_some_and(|spans| !spans.contains(next));
        self.transactions.seeks_end()
            && self.merge.queues.is_empty()
            && feed.partitions.get(&at).is_some_and(|it| is_whole(it.next))
    }

    fn has_been_silent_for(&self, feed: &Feed, time: Duration) -> bool {
        self.transactions.last_record.is_some_and(|last| last.elapsed() >= time)
            && self.assigned(feed).all(|(_, it)| it.is_at_end && it.fetch_position().0 == it.next)
    }

    /// Returns true if the rest of a transaction does not come, and its last record can have been filtered out.
    fn may_have_lost_end(&self, feed: &Feed) -> bool {
        if !self.has_been_silent_for(feed, SILENCE) {
            return false;
        }
        let image = self.context.io.cluster.image();
        let is_merge_blind = !self.merge.queues.is_empty() && may_drop_records(&self.context.common);
        let mut topics = self.ways_on.partitions.keys().map(|at| image.topic_by_id(at.topic));
        // Compaction removes a last tombstone, and the deletion before it.
        let is_end_compacted = self.tombstones.has_compacted_topic()
            && self.transactions.partitions.values().any(PartitionTransactions::ends_with_gap);
        is_merge_blind
            || is_end_compacted
            || !topics.all(|topic| topic.is_some_and(|it| has_all_records_of_source(&image, it)))
    }

    /// Returns the reason if a transaction has been unfinished for a long time.
    pub fn lasting_transaction(&self, feed: &Feed) -> Option<String> {
        let is_stuck = self.transactions.awaited_since.is_some() && self.has_been_silent_for(feed, REPORTED);
        is_stuck.then(|| {
            format!(
                "table {}: it waits for the rest of a transaction. Check its source, or set commit.at to record, so \
                 that it commits the part that it has",
                self.ways_on.table
            )
        })
    }
}

fn may_drop_records(settings: &ConnectorSettings) -> bool {
    settings.tolerates || settings.transforms.iter().any(|it| !matches!(it.action, Action::Route(_)))
}

/// Returns true if a source of this cluster writes a topic, and nothing can drop its records on their way.
fn has_all_records_of_source(image: &Image, topic: &Topic) -> bool {
    let writes_all = |connector: &Connector| {
        let spec = &connector.spec;
        spec.kind == ConnectorKind::Source
            && connector.topics.contains(&topic.name)
            && !may_drop_records(&ConnectorSettings::read(spec.kind, &spec.settings).0)
    };
    topic.view_of.is_none()
        && topic.attachments.iter().all(|it| it.stage == Stage::Follow)
        && image.connectors().any(|it| writes_all(it))
}

/// Lets a chunk end at an offset, unless it ends before. The rest is fetched again.
fn cut_at(chunk: &mut Chunk, end: Offset) -> Result<(), TaskError> {
    if end < chunk.next {
        super::order::shorten(chunk, chunk.offsets.partition_point(|offset| *offset < end))?;
        chunk.next = end;
    }
    Ok(())
}

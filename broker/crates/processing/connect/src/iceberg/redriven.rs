//! Chooses the redriven records that a table must not get, because they would double a row or replace a newer one.
//!
//! A table keeps no trace of deleted rows, so the logs decide: they are read from the first redriven record on.

use super::mapping::Purpose;
use super::merge::KeyChange;
use super::table::{OpenTable, TaskContext};
use crate::feed::{Assigned, Feed, leader_of};
use crate::fetch::boundary;
use crate::retry::retried;
use crate::routing::Routing;
use crate::rows::{Effects, Rows};
use crate::target::{Exclusion, Exclusions, Offer};
use millrace_client::{
    AbortedProducers, Destination, FetchOptions, FetchPosition, Isolation, OffsetSpec, PartitionRef,
};
use millrace_iceberg_format::Operation;
use millrace_iceberg_records::Place;
use millrace_model::{Batch, IntoOrdered as _, Offset, TopicPartition};
use millrace_plugin_host::connector::Failure;
use millrace_topic_io::TopicError;
use millrace_topic_io::chunk::{self, Chunk};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The offsets of the last changes of a row.
#[derive(Clone, Copy, Default)]
struct LastChanges {
    /// That of an upsert of the whole row, or of a deletion.
    whole: Option<Offset>,
    /// That of an upsert which keeps columns.
    partial: Option<Offset>,
    /// The places of the same in other partitions.
    whole_elsewhere: Option<Place>,
    partial_elsewhere: Option<Place>,
}

/// What the partitions have after some redriven records.
#[derive(Default)]
struct LaterRecords {
    /// The keys that each redriven record changes, by its offset.
    keys: BTreeMap<Offset, Vec<Option<u64>>>,
    /// Whether the redriven records arrive in order. They then replace each other in the table.
    are_in_order: bool,
    /// Those that the log has not shown.
    unseen: BTreeSet<Offset>,
    of_key: BTreeMap<Option<u64>, LastChanges>,
    truncation: Option<Offset>,
    truncation_elsewhere: Option<Place>,
    /// The places of those that the log has shown.
    places: BTreeMap<Offset, Place>,
}

impl LaterRecords {
    fn new(redriven: Vec<KeyChange>) -> Self {
        let mut later = Self { are_in_order: redriven.is_sorted_by_key(|it| it.offset), ..Self::default() };
        for KeyChange { offset, key, .. } in redriven.into_iter().filter(|it| it.operation != Operation::Truncate) {
            later.of_key.insert(key, LastChanges::default());
            later.keys.entry(offset).or_default().push(key);
            later.unseen.insert(offset);
        }
        later
    }

    fn add(&mut self, KeyChange { offset, key, operation, place, .. }: KeyChange) {
        if self.unseen.remove(&offset) {
            self.places.insert(offset, place);
        }
        match (operation, self.of_key.get_mut(&key)) {
            _ if self.are_in_order && self.keys.contains_key(&offset) => {}
            (Operation::Append, _) => {}
            (Operation::Truncate, _) => self.truncation = Some(offset),
            (Operation::Upsert { kept, .. }, Some(last)) if !kept.is_empty() => last.partial = Some(offset),
            (_, Some(last)) => last.whole = Some(offset),
            (_, None) => {}
        }
    }

    fn add_elsewhere(&mut self, KeyChange { key, operation, place, .. }: KeyChange) {
        let last = match (operation, self.of_key.get_mut(&key)) {
            (Operation::Truncate, _) => &mut self.truncation_elsewhere,
            (Operation::Append, _) | (_, None) => return,
            (Operation::Upsert { kept, .. }, Some(last)) if !kept.is_empty() => &mut last.partial_elsewhere,
            (_, Some(last)) => &mut last.whole_elsewhere,
        };
        *last = Some(place).max(*last);
    }

    fn exclusion(&self, origin: Offset) -> Option<Exclusion> {
        let mut rows = self.keys.get(&origin)?.iter().filter_map(|key| self.of_key.get(key));
        let place = self.places.get(&origin).copied();
        let elsewhere = |last: &LastChanges| last.whole_elsewhere.max(self.truncation_elsewhere);
        let is_replaced = |last: &LastChanges| {
            last.whole.max(self.truncation) > Some(origin) || place.is_some() && elsewhere(last) > place
        };
        if rows.clone().all(is_replaced) {
            return Some(Exclusion::Needless);
        }
        let doubt = match rows.clone().any(|last| last.whole.max(last.partial) > Some(origin)) {
            true => "later records have replaced a part of it",
            false if self.unseen.contains(&origin) => {
                "its topic no longer shows whether a later record has replaced it"
            }
            false if rows.any(|last| elsewhere(last).max(last.partial_elsewhere) >= place) => {
                "a record of another partition may have replaced it"
            }
            false => return None,
        };
        Some(Exclusion::Refused(format!(
            "it was redriven, and {doubt}; produce the current row to the topic, and discard the dead letter"
        )))
    }
}

/// A partition of a topic or a view.
type Source<'a> = (TopicPartition, &'a Assigned);

impl OpenTable {
    /// Returns the exclusions for records that have the offsets `origins` in a partition.
    pub async fn exclusions(
        &mut self,
        feed: &Feed,
        source: Source<'_>,
        (records, origins): (&Rows, &[Offset]),
    ) -> Result<Exclusions, Failure> {
        let mut later = LaterRecords::default();
        if self.writer.schema().is_some() && self.previewer().needs_order() {
            later = LaterRecords::new(self.key_changes(source, records.clone(), origins, Purpose::Redrive).await?.0);
            self.read_later(feed, source, &mut later).await?;
        }
        let all = origins.iter().enumerate().filter_map(|(position, origin)| match *origin < source.1.next {
            true => Some((position, later.exclusion(*origin)?)),
            // The sink was set back, and reads the record from the topic again.
            false => Some((position, Exclusion::Needless)),
        });
        let all = all.into_map();
        let records = all.values().filter(|it| matches!(it, Exclusion::Needless)).count();
        if records > 0 {
            let connector = &self.context.connector.name;
            let topic = &*source.1.topic;
            tracing::info!(connector, topic, records, "a sink leaves out redriven records that it does not need");
        }
        Ok(all)
    }

    /// Reads the partition of the redriven records, and then the others from their time on.
    async fn read_later(&mut self, feed: &Feed, source: Source<'_>, later: &mut LaterRecords) -> Result<(), Failure> {
        let io = Arc::clone(&self.context.io);
        let Some(first) = later.unseen.first().copied() else { return Ok(()) };
        let start = retried(|| boundary(&io, source.0, OffsetSpec::LogStart)).await?;
        self.read_from(source, start.max(first), Purpose::Redrive, &mut |change| later.add(change)).await?;
        let Some(time) = later.places.values().map(|it| it.time_ms).min() else { return Ok(()) };
        for (at, other) in &feed.partitions {
            if *at != source.0 && self.ways_on.partitions.contains_key(at) {
                let start = retried(|| boundary(&io, *at, OffsetSpec::Time(time, Isolation::ReadCommitted))).await?;
                if start >= Offset::ZERO {
                    self.read_from((*at, other), start, Purpose::Redrive, &mut |change| later.add_elsewhere(change))
                        .await?;
                }
            }
        }
        Ok(())
    }

    /// Reads a partition up to the records that the table has not got yet.
    pub async fn read_from(
        &mut self,
        source: Source<'_>,
        mut next: Offset,
        purpose: Purpose,
        visit: &mut (dyn FnMut(KeyChange) + Send),
    ) -> Result<(), Failure> {
        while next < source.1.next {
            let shown = read_chunk(&self.context, source, next..source.1.next).await?;
            let chunk = self.with_deletions(source.0, next, shown).await?;
            next = chunk.next;
            let records = Rows::new(chunk.records, (0..chunk.offsets.len()).collect());
            self.key_changes(source, records, &chunk.offsets, purpose).await?.0.into_iter().for_each(&mut *visit);
        }
        Ok(())
    }

    /// Returns what stored records would do to the table after the transforms, and the number of records at their end that
    /// it has not seen. For the order, those are the ones that the table cannot reach.
    pub async fn key_changes(
        &mut self,
        (at, source): Source<'_>,
        mut records: Rows,
        mut offsets: &[Offset],
        purpose: Purpose,
    ) -> Result<(Vec<KeyChange>, usize), Failure> {
        let known_as = &source.for_sink(at);
        let count = offsets.len();
        let mut all = Vec::<KeyChange>::new();
        while !offsets.is_empty() {
            let (rows, Effects { refused, rest, schemas, .. }) = match &self.context.transforms {
                Some(transforms) => {
                    let mut routing = Routing::fetched(&source.topic, at.partition, offsets);
                    match transforms.apply(records.clone(), Vec::new(), &mut routing).await {
                        Err(_) if purpose == Purpose::Order && offsets.len() < count => break,
                        applied => applied?,
                    }
                }
                None => (records.clone(), Effects::default()),
            };
            let offer =
                Offer { at, known_as, rows: &rows, schemas: &schemas, offsets, origins: None, refused: &refused };
            let (changes, halt) = self.preview(offer, purpose).await?;
            all = if all.is_empty() { changes } else { all.into_iter().chain(changes).collect() };
            let (Some(rest), None) = (rest, halt) else {
                return Ok((all, halt.map_or(0, |last| offsets.len() - last - 1)));
            };
            (records, offsets) = (records.select(|it| it >= rest)?.numbered(), offsets.get(rest..).unwrap_or_default());
        }
        Ok((all, offsets.len()))
    }
}

/// Returns the first records among some offsets. It passes over a batch that cannot be read.
pub(super) async fn read_chunk(
    context: &TaskContext,
    source: Source<'_>,
    offsets: Range<Offset>,
) -> Result<Chunk, Failure> {
    let (batches, aborted) = retried(|| fetch(context, source, offsets.start)).await?;
    let mut chunk = context.io.compute(move || chunk::merge(batches, aborted, offsets, usize::MAX)).await??;
    chunk.next = chunk.unreadable.take().map_or(chunk.next, |(_, after)| after);
    Ok(chunk)
}

/// Returns at least one batch of a topic or a view, as the owner of the sink gets it.
async fn fetch(
    TaskContext { io, owner, .. }: &TaskContext,
    (at, source): Source<'_>,
    offset: Offset,
) -> Result<(Vec<Batch>, AbortedProducers), TopicError> {
    let unreadable = || TopicError::Uncommitted { topic: source.topic.to_string(), partition: at.partition, offset };
    let leader = Destination::Broker(leader_of(&io.cluster.image(), at).ok_or_else(unreadable)?);
    let partition = PartitionRef { topic: source.topic.clone(), topic_id: at.topic, index: at.partition };
    let client = io.client.acting_for(&owner.caller);
    let wanted = [FetchPosition { partition, offset, last_epoch: None }];
    let fetched = client.fetch(leader, &wanted, FetchOptions::COMMITTED).await?.pop().transpose()?;
    fetched.map(|it| it.into_batches()).filter(|(batches, _)| !batches.is_empty()).ok_or_else(unreadable)
}

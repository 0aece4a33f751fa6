//! Chooses the redriven records that a table must not get, because they would double a row or replace a newer one.
//!
//! A table keeps no trace of deleted rows, so the log decides: it is read from the first redriven record on.

use super::mapping::KeyChange;
use super::table::{OpenTable, TaskContext};
use crate::feed::{Assigned, leader_of};
use crate::fetch::boundary;
use crate::retry::retried;
use crate::routing::Routing;
use crate::rows::{Effects, Rows};
use crate::target::{Exclusion, Exclusions, Offer};
use millrace_client::{AbortedProducers, Destination, FetchOptions, FetchPosition, OffsetSpec, PartitionRef};
use millrace_iceberg_format::Operation;
use millrace_model::{Batch, Offset, TopicPartition};
use millrace_plugin_host::connector::Failure;
use millrace_topic_io::TopicError;
use millrace_topic_io::chunk;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The offsets of the last changes of a row.
#[derive(Clone, Copy, Default)]
struct LastChanges {
    /// That of an upsert of the whole row, or of a deletion.
    whole: Option<Offset>,
    /// That of an upsert which keeps columns.
    partial: Option<Offset>,
}

/// What a partition has after some redriven records.
#[derive(Default)]
struct LaterRecords {
    /// The keys that each redriven record changes, by its offset.
    keys: BTreeMap<Offset, Vec<Vec<u8>>>,
    /// Whether the redriven records arrive in order. They then replace each other in the table.
    are_in_order: bool,
    /// Those that the log has not shown.
    unseen: BTreeSet<Offset>,
    of_key: BTreeMap<Vec<u8>, LastChanges>,
    truncation: Option<Offset>,
}

impl LaterRecords {
    fn new(redriven: Vec<KeyChange>) -> Self {
        let mut later = Self { are_in_order: redriven.is_sorted_by_key(|it| it.offset), ..Self::default() };
        for KeyChange { offset, key, .. } in redriven.into_iter().filter(|it| it.operation != Operation::Truncate) {
            later.of_key.insert(key.clone(), LastChanges::default());
            later.keys.entry(offset).or_default().push(key);
            later.unseen.insert(offset);
        }
        later
    }

    fn add(&mut self, KeyChange { offset, key, operation }: KeyChange) {
        self.unseen.remove(&offset);
        match (operation, self.of_key.get_mut(&key)) {
            _ if self.are_in_order && self.keys.contains_key(&offset) => {}
            (Operation::Truncate, _) => self.truncation = Some(offset),
            (Operation::Upsert { kept, .. }, Some(last)) if !kept.is_empty() => last.partial = Some(offset),
            (_, Some(last)) => last.whole = Some(offset),
            (_, None) => {}
        }
    }

    fn exclusion(&self, origin: Offset) -> Option<Exclusion> {
        let mut rows = self.keys.get(&origin)?.iter().filter_map(|key| self.of_key.get(key));
        if rows.clone().all(|last| last.whole.max(self.truncation) > Some(origin)) {
            return Some(Exclusion::Needless);
        }
        let doubt = match rows.any(|last| last.whole.max(last.partial) > Some(origin)) {
            true => "later records have replaced a part of it",
            false if self.unseen.contains(&origin) => {
                "its topic no longer shows whether a later record has replaced it"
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
        source: Source<'_>,
        (records, origins): (&Rows, &[Offset]),
    ) -> Result<Exclusions, Failure> {
        let mut later = LaterRecords::default();
        if self.key_columns().is_some() {
            later = LaterRecords::new(self.key_changes(source, records.clone(), origins).await?);
            self.read_later(source, &mut later).await?;
        }
        let all = origins.iter().enumerate().filter_map(|(position, origin)| match *origin < source.1.next {
            true => Some((position, later.exclusion(*origin)?)),
            // The sink was set back, and reads the record from the topic again.
            false => Some((position, Exclusion::Needless)),
        });
        let all = Exclusions::from_iter(all);
        let records = all.values().filter(|it| matches!(it, Exclusion::Needless)).count();
        if records > 0 {
            let (connector, topic) = (&self.context.connector.name, &*source.1.topic);
            tracing::info!(connector, topic, records, "a sink leaves out redriven records that it does not need");
        }
        Ok(all)
    }

    /// Reads the partition up to the records that the table has not got yet.
    async fn read_later(&mut self, source: Source<'_>, later: &mut LaterRecords) -> Result<(), Failure> {
        let (context, end) = (Arc::clone(&self.context), source.1.next);
        let start = retried(|| boundary(&context.io, source.0, OffsetSpec::LogStart)).await?;
        let mut next = later.unseen.first().map_or(end, |first| start.max(*first));
        while next < end {
            let (batches, aborted) = retried(|| fetch(&context, source, next)).await?;
            let chunk = context.io.compute(move || chunk::merge(batches, aborted, next..end, usize::MAX)).await??;
            next = chunk.unreadable.map_or(chunk.next, |(_, after)| after);
            let records = Rows::new(chunk.records, (0..chunk.offsets.len()).collect());
            self.key_changes(source, records, &chunk.offsets).await?.into_iter().for_each(|change| later.add(change));
        }
        Ok(())
    }

    /// Returns what stored records would do to the table after the transforms.
    async fn key_changes(
        &mut self,
        (at, source): Source<'_>,
        mut records: Rows,
        mut offsets: &[Offset],
    ) -> Result<Vec<KeyChange>, Failure> {
        let (known_as, mut all) = (&source.for_sink(at), Vec::new());
        while !offsets.is_empty() {
            let (rows, Effects { refused, rest, schemas, .. }) = match &self.context.transforms {
                Some(transforms) => {
                    let mut routing = Routing::fetched(&source.topic, at.partition, offsets);
                    transforms.apply(records.clone(), Vec::new(), &mut routing).await?
                }
                None => (records.clone(), Effects::default()),
            };
            let offer =
                Offer { at, known_as, rows: &rows, schemas: &schemas, offsets, origins: None, refused: &refused };
            all.append(&mut self.preview(offer).await?);
            let Some(rest) = rest else { break };
            (records, offsets) = (records.select(|it| it >= rest)?.numbered(), offsets.get(rest..).unwrap_or_default());
        }
        Ok(all)
    }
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
    let (client, wanted) =
        (io.client.acting_for(&owner.caller), [FetchPosition { partition, offset, last_epoch: None }]);
    let fetched = client.fetch(leader, &wanted, FetchOptions::COMMITTED).await?.pop().transpose()?;
    fetched.map(|it| it.into_batches()).filter(|(batches, _)| !batches.is_empty()).ok_or_else(unreadable)
}

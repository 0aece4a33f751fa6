//! The tables of a task as the target of a sink.

use super::table::{OpenTable, TaskContext};
use crate::error::TaskError;
use crate::feed::Feed;
use crate::fetch::boundary;
use crate::retry::retried;
use crate::rows::Rows;
use crate::target::{Exclusions, Flushed, Offer, Receipt, SinkTarget};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use millrace_client::OffsetSpec;
use millrace_iceberg_catalog::TableName;
use millrace_model::{Offset, TopicPartition};
use millrace_plugin_host::connector::Failure;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most tables that are loaded or committed at once.
const AT_ONCE: usize = 8;

pub(super) struct Tables {
    context: Arc<TaskContext>,
    tables: Vec<OpenTable>,
    /// The position of each partition's table.
    positions: BTreeMap<TopicPartition, usize>,
    barriers: Vec<Barrier>,
}

/// Holds partitions back until others have reached the ends that they had when the task was opened.
struct Barrier {
    held: Vec<TopicPartition>,
    ends: Vec<(TopicPartition, Offset)>,
}

/// Runs a job for each table, and returns the results in their order.
fn for_all<'a, T: Send + 'a>(jobs: Vec<BoxFuture<'a, T>>) -> BoxFuture<'a, Vec<T>> {
    Box::pin(stream::iter(jobs).buffered(AT_ONCE).collect())
}

/// Returns the partition from which the records of an inbox come.
fn origin_of(feed: &Feed, inbox: TopicPartition) -> Option<TopicPartition> {
    let topic = feed.partitions.get(&inbox)?.inbox_of.as_ref()?;
    feed.partitions.iter().find(|(at, it)| at.partition == inbox.partition && it.topic == *topic).map(|(at, _)| *at)
}

impl Tables {
    pub fn new(context: TaskContext) -> Self {
        Self { context: context.into(), tables: Vec::new(), positions: BTreeMap::new(), barriers: Vec::new() }
    }

    fn table_of(&mut self, at: TopicPartition) -> Result<&mut OpenTable, TaskError> {
        self.positions.get(&at).and_then(|position| self.tables.get_mut(*position)).ok_or(TaskError::UnknownOutput)
    }

    /// Returns the partitions of each table of the task. The table of a deleted topic has none, and is only maintained.
    fn divide(&self, feed: &Feed) -> Result<BTreeMap<TableName, Vec<TopicPartition>>, String> {
        let TaskContext { io, connector, owner, settings, .. } = &*self.context;
        settings.check_topics(feed.partitions.values().map(|it| &**it.origin()).collect())?;
        let image = io.cluster.image();
        let all = settings.tables(&image, image.connector(&connector.name).unwrap_or(connector), owner);
        let own = all.into_iter().filter(|table| feed.has_table(table.name.name()));
        let mut tables = BTreeMap::from_iter(own.map(|table| (table.name, Vec::new())));
        for (at, assigned) in &feed.partitions {
            tables.entry(settings.table_of(assigned.origin())?).or_default().push(*at);
        }
        Ok(tables)
    }

    async fn open_all(&mut self, feed: &mut Feed) -> Result<(), Failure> {
        let mut jobs = Vec::<BoxFuture<'_, _>>::new();
        for (name, partitions) in self.divide(feed).map_err(Failure::fatal)? {
            jobs.push(Box::pin(OpenTable::load(Arc::clone(&self.context), name, partitions, feed)));
        }
        let loaded = for_all(jobs).await;
        for table in loaded {
            let mut table = table?;
            match table.resume(feed).await {
                Err(failure) if table.is_left_to_others(&failure) => continue,
                resumed => resumed?,
            }
            self.positions.extend(table.partitions.iter().map(|at| (*at, self.tables.len())));
            self.tables.push(table);
        }
        for (first, held) in self.precedences(feed) {
            let (io, mut ends) = (&self.context.io, Vec::new());
            for at in first {
                ends.push((at, retried(|| boundary(io, at, OffsetSpec::LastStable)).await?));
            }
            self.barriers.push(Barrier { held, ends });
        }
        self.lift_barriers(feed);
        Ok(())
    }

    /// Returns partitions whose present records must be read before those of others.
    fn precedences(&self, feed: &Feed) -> Vec<(Vec<TopicPartition>, Vec<TopicPartition>)> {
        // If a partition was set back, only its present offset shows which redriven records it delivers again.
        let mut all =
            Vec::from_iter(feed.partitions.keys().filter_map(|at| Some((vec![*at], vec![origin_of(feed, *at)?]))));
        // Keys move to added partitions, so those have their newer values.
        for table in self.tables.iter().filter(|table| table.key_columns().is_some()) {
            for of_topic in table.partitions.chunk_by(|a, b| a.topic == b.topic) {
                let has_begun =
                    |at| feed.partitions.get(at).is_some_and(|it| it.next > Offset::ZERO && it.inbox_of.is_none());
                let (old, added) = of_topic.split_at(of_topic.iter().rposition(has_begun).map_or(0, |last| last + 1));
                all.extend((!added.is_empty()).then(|| (old.to_vec(), added.to_vec())));
            }
        }
        all
    }

    fn lift_barriers(&mut self, feed: &Feed) {
        let is_behind = |(at, end): &(TopicPartition, Offset)| feed.partitions.get(at).is_some_and(|it| it.next < *end);
        self.barriers.retain(|barrier| barrier.ends.iter().any(is_behind));
    }

    async fn flush_all(&mut self, feed: &mut Feed, force: bool) -> Result<Flushed, Failure> {
        self.lift_barriers(feed);
        let mut jobs = Vec::<BoxFuture<'_, _>>::new();
        for table in &mut self.tables {
            jobs.push(Box::pin(table.flush(feed, force)));
        }
        let (outcomes, mut flushed) = (for_all(jobs).await, Flushed::default());
        for (table, outcome) in self.tables.iter_mut().zip(outcomes) {
            let has_committed = match outcome {
                Err(failure) if table.is_left_to_others(&failure) => {
                    table.committed = None;
                    continue;
                }
                outcome => outcome?,
            };
            if has_committed {
                let mark = table.mark();
                for at in &table.partitions {
                    feed.partitions.entry(*at).and_modify(|it| it.mark = Some(mark.clone()));
                }
            } else if table.buffers() {
                flushed.buffered.extend(table.assigned(feed).map(|(at, it)| it.position(at, it.durable)));
            }
            flushed.works |= has_committed;
        }
        flushed.works |= flushed.buffered.is_empty() && feed.is_at_end();
        flushed.obstacle = self.tables.iter().find_map(|table| Some(table.outage.as_ref()?.reason.clone()));
        Ok(flushed)
    }
}

impl OpenTable {
    /// Returns true if a failure only ends its maintenance. Anybody may drop or change the table of a deleted topic.
    fn is_left_to_others(&self, Failure { reason, retriable }: &Failure) -> bool {
        let is_left = self.partitions.is_empty() && !retriable;
        if is_left {
            let connector = &self.context.connector.name;
            tracing::warn!(connector, reason, "a sink no longer maintains the table of a deleted topic");
        }
        is_left
    }
}

impl SinkTarget for Tables {
    fn open<'a>(&'a mut self, feed: &'a mut Feed) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(self.open_all(feed))
    }

    fn put<'a>(&'a mut self, offer: Offer<'a>) -> BoxFuture<'a, Result<Receipt, Failure>> {
        Box::pin(async move { self.table_of(offer.at)?.put(offer).await })
    }

    fn flush<'a>(&'a mut self, feed: &'a mut Feed, force: bool) -> BoxFuture<'a, Result<Flushed, Failure>> {
        Box::pin(self.flush_all(feed, force))
    }

    fn is_idle(&self) -> bool {
        self.tables.iter().all(|table| table.committed.is_none() && !table.buffers())
    }

    fn holds(&self, at: &TopicPartition) -> bool {
        let table = self.positions.get(at).and_then(|position| self.tables.get(*position));
        table.is_some_and(|it| it.outage.is_some()) || self.barriers.iter().any(|it| it.held.contains(at))
    }

    fn exclude<'a>(
        &'a mut self,
        feed: &'a Feed,
        inbox: TopicPartition,
        records: (&'a Rows, &'a [Offset]),
    ) -> BoxFuture<'a, Result<Exclusions, Failure>> {
        Box::pin(async move {
            let origin = origin_of(feed, inbox).and_then(|at| Some((at, feed.partitions.get(&at)?)));
            self.table_of(inbox)?.exclusions(origin.ok_or(TaskError::TopicDeleted)?, records).await
        })
    }
}

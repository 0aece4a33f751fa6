//! The tables of a task as the target of a sink.

use super::table::{OpenTable, TaskContext};
use crate::error::TaskError;
use crate::feed::Feed;
use crate::fetch::{Fetched, boundary};
use crate::retry::retried;
use crate::rows::Rows;
use crate::target::{Exclusions, Flushed, Offer, Receipt, SinkTarget};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use millrace_client::OffsetSpec;
use millrace_iceberg_catalog::TableName;
use millrace_model::{IntoOrdered as _, Offset, TopicPartition};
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

/// Holds a partition back until its inbox has reached the end that it had when the task was opened. If the partition was
/// set back, only its present offset shows which redriven records it delivers again.
struct Barrier {
    held: TopicPartition,
    inbox: TopicPartition,
    end: Offset,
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
        let mut tables = own.map(|table| (table.name, Vec::new())).into_map();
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
        let io = &self.context.io;
        for inbox in feed.partitions.keys() {
            let Some(held) = origin_of(feed, *inbox) else { continue };
            let end = retried(|| boundary(io, *inbox, OffsetSpec::LastStable)).await?;
            self.barriers.push(Barrier { held, inbox: *inbox, end });
        }
        self.lift_barriers(feed);
        Ok(())
    }

    fn lift_barriers(&mut self, feed: &Feed) {
        self.barriers.retain(|barrier| feed.partitions.get(&barrier.inbox).is_some_and(|it| it.next < barrier.end));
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
        // A merge also waits for a partition whose fetches fail, and only the feed knows why they do.
        flushed.obstacle = flushed.obstacle.or_else(|| feed.lasting_error());
        flushed.obstacle = flushed.obstacle.or_else(|| self.tables.iter().find_map(OpenTable::lasting_wait));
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

    fn admit<'a>(&'a mut self, feed: &'a mut Feed, all: Vec<Fetched>) -> BoxFuture<'a, Result<Vec<Fetched>, Failure>> {
        Box::pin(async move {
            let mut admitted = Vec::new();
            for fetched in all {
                // A fetch may have waited since before a right was revoked.
                if feed.check_rights().is_ok() && !self.holds(&fetched.at) {
                    admitted.extend(self.table_of(fetched.at)?.admit(feed, fetched).await?);
                }
            }
            Ok(admitted)
        })
    }

    fn release<'a>(&'a mut self, feed: &'a mut Feed) -> BoxFuture<'a, Result<Vec<Fetched>, Failure>> {
        Box::pin(async move {
            let (mut jobs, mut released) = (Vec::<BoxFuture<'_, _>>::new(), Vec::new());
            for table in &mut self.tables {
                table.align_queues(feed, table.outage.is_some());
                if table.needs_log_ends() {
                    jobs.push(Box::pin(table.note_log_ends()));
                }
            }
            millrace_model::join_all(jobs).await;
            for table in &mut self.tables {
                released.append(&mut table.release(feed).await?);
            }
            Ok(released)
        })
    }

    fn halt(&self) -> Option<Failure> {
        self.tables.iter().find_map(OpenTable::halt)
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
        table.is_some_and(|it| it.outage.is_some()) || self.barriers.iter().any(|it| it.held == *at)
    }

    fn exclude<'a>(
        &'a mut self,
        feed: &'a Feed,
        inbox: TopicPartition,
        records: (&'a Rows, &'a [Offset]),
    ) -> BoxFuture<'a, Result<Exclusions, Failure>> {
        Box::pin(async move {
            let origin = origin_of(feed, inbox).and_then(|at| Some((at, feed.partitions.get(&at)?)));
            self.table_of(inbox)?.exclusions(feed, origin.ok_or(TaskError::TopicDeleted)?, records).await
        })
    }
}

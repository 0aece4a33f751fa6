//! The task of a sink: passes the committed records of its partitions to the plugin, and saves the positions that the plugin has confirmed.

use super::feed::{Feed, Fetched};
use super::topics::{self, DeadLetter, Refused};
use super::transforms::{Rows, Transforms};
use super::worker::{Attempt, FIRST_PAUSE, Patience, Worker};
use crate::config::connector::ConnectorSettings;
use crate::processor::output::OutputBatch;
use crate::processor::producer::{GroupOffset, Producer};
use crate::processor::source::Chunk;
use millrace_metadata::{ConnectorChange, RunState};
use millrace_model::{Offset, TopicPartition};
use millrace_plugin_host::Records;
use millrace_plugin_host::connector::{ConnectorInstance, Failure, Outcome, Position, Unconfirmed};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The time between two flushes while records arrive. Each costs the target a sync, and the brokers a transaction.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two flushes while the sink only buffers, and between two searches for new partitions.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

struct SinkTask<'a> {
    worker: &'a mut Worker,
    instance: ConnectorInstance,
    settings: Arc<ConnectorSettings>,
    transforms: Transforms,
    producer: Producer,
    feed: Feed,
    /// Whether the sink has records that may not be durable.
    buffers: bool,
}

/// Runs a task until it must stop, or must be opened again because it has other partitions.
pub(super) async fn run(worker: &mut Worker, attempt: Attempt) -> Result<(), Failure> {
    let Attempt { mut instance, setup, settings, transforms } = attempt;
    let producer = worker.claim().await?;
    let mut feed = Feed::open(worker, &settings, &setup).await?;
    let saved = feed.partitions.iter().map(|(at, it)| Position {
        topic: it.topic.to_string(),
        partition: at.partition.get(),
        offset: it.saved,
    });
    for stored in instance.open_sink(setup, saved.collect()).await?.iter().filter(|it| it.offset >= 0) {
        feed.find(stored).into_iter().for_each(|partition| partition.next = Offset::new(stored.offset));
    }
    worker.opened().await;
    let mut task = SinkTask { worker, instance, settings, transforms, producer, feed, buffers: false };
    let (mut flushed, mut due) = (Instant::now(), Instant::now());
    while !task.worker.must_stop() {
        tokio::select! {
            biased;
            () = task.worker.stop() => break,
            () = sleep_until(due) => {
                if task.feed.is_outdated() {
                    break;
                }
                flushed = Instant::now();
                task.flush(false).await?;
                due = flushed + IDLE_INTERVAL;
            }
            fetched = task.feed.next() => {
                for Fetched { at, chunk } in fetched? {
                    task.deliver(at, chunk).await?;
                    due = due.min(flushed + FLUSH_INTERVAL);
                }
            }
        }
    }
    task.flush(true).await?;
    task.instance.close_sink().await
}

impl SinkTask<'_> {
    /// Passes the next records of a partition to the sink, and moves its position over those that are confirmed or skipped.
    async fn deliver(
        &mut self,
        at: TopicPartition,
        Chunk { records, offsets, mut next, .. }: Chunk,
    ) -> Result<(), Failure> {
        let Some(topic) =
            self.feed.partitions.get(&at).filter(|_| !self.worker.must_stop()).map(|it| Arc::clone(&it.topic))
        else {
            return Ok(());
        };
        let (began, fetched, mut refused) =
            (Instant::now(), Rows::new(records, (0..offsets.len()).collect()), Vec::new());
        self.announce(&topic).await?;
        let mut rows = self.transforms.apply(fetched.clone(), &mut refused).await?;
        // The records before the first refused one are delivered, even if that one ends the task.
        let halt = refused.iter().map(|it| it.source).min().filter(|_| !self.settings.tolerates);
        if let Some(halt) = halt {
            rows = rows.select(|at| rows.sources.get(at).is_some_and(|source| *source < halt))?;
        }
        let before = refused.len();
        let left = self.put((&topic, at), rows, &offsets, &mut refused).await?;
        let end = left.or(halt);
        next = end.and_then(|source| offsets.get(source)).copied().unwrap_or(next);
        // A sink that has rejected a record may store a position after it when it flushes.
        if halt.is_some() && refused.len() == before {
            self.feed.advance(at, next);
            self.flush(true).await?;
        }
        refused.retain(|it| left.is_none_or(|left| it.source < left));
        refused.sort();
        refused.dedup_by_key(|it| it.source);
        let mut rest = refused.iter().peekable();
        let records = fetched.iter().zip(&offsets).take(refused.last().map_or(0, |last| last.source + 1));
        let letter = |((source, record), offset): ((usize, _), &Offset)| {
            Some(DeadLetter {
                refused: rest.next_if(|it| it.source == source)?,
                record,
                topic: &topic,
                place: Some((at.partition, *offset)),
            })
        };
        let letters: Vec<_> = records.filter_map(letter).collect();
        // They are committed before the next flush, for the same reason.
        let batches = topics::tolerate(self.worker, &self.settings, &letters).await?;
        self.commit(batches, &[]).await?;
        self.feed.advance(at, next);
        self.worker.metrics.records.inc_by(end.unwrap_or(offsets.len()).saturating_sub(refused.len()) as u64);
        self.worker.metrics.skipped.inc_by(refused.len() as u64);
        if let Some(rate) = self.settings.rate {
            self.worker.pause_until(began + Duration::from_secs(offsets.len() as u64) / rate).await;
        }
        Ok(())
    }

    /// Adds a topic to those that the connector has used.
    async fn announce(&mut self, topic: &str) -> Result<(), Failure> {
        let image = self.worker.parts.cluster.image();
        match image.connector(&self.worker.connector.name).is_some_and(|it| it.topics.contains(topic)) {
            true => Ok(()),
            false => self.worker.propose(ConnectorChange::UseTopics([topic.to_owned()].into())).await,
        }
    }

    /// Puts records until each is confirmed or refused. If it ends before, returns the source of the first that is neither.
    async fn put(
        &mut self,
        (topic, at): (&Arc<str>, TopicPartition),
        mut rows: Rows,
        offsets: &[Offset],
        refused: &mut Vec<Refused>,
    ) -> Result<Option<usize>, Failure> {
        let (mut stuck, mut pause, all) = ((0, Instant::now()), FIRST_PAUSE, rows.sources.len());
        while let Some(batch) = &rows.batch {
            let (mut records, header) = (Records::default(), batch.header());
            records
                .parse(batch.records_section(), header.records_count, header.base_timestamp.get())
                .map_err(Failure::retriable)?;
            let of_rows =
                rows.sources.iter().filter_map(|source| offsets.get(*source)).map(|offset| offset.get()).collect();
            self.buffers = true;
            let unconfirmed = self.instance.put((Arc::clone(topic), at.partition.get()), of_rows, records).await?;
            let source = |record: &Unconfirmed| rows.sources.get(record.index as usize).copied().unwrap_or_default();
            let (rejected, mut again): (Vec<_>, Vec<_>) =
                unconfirmed.into_iter().partition(|it| it.outcome == Outcome::Rejected);
            refused.extend(rejected.into_iter().map(|it| Refused {
                source: source(&it),
                stage: "TASK_PUT",
                reason: it.reason,
            }));
            let Some(first) = again
                .first()
                .cloned()
                .filter(|_| self.settings.tolerates || !refused.iter().any(|it| it.stage == "TASK_PUT"))
            else {
                break;
            };
            let uncertain = again.iter().filter(|it| it.outcome == Outcome::Uncertain).count();
            self.worker.metrics.uncertain.inc_by(uncertain as u64);
            // If the sink has confirmed all records up to one, the position moves there, so that it can be saved before the others are put.
            let confirmed = rows.sources.partition_point(|other| *other < source(&first));
            if confirmed > 0 && confirmed + again.len() == rows.sources.len() && rows.sources.len() == all {
                return Ok(Some(source(&first)));
            }
            self.worker.metrics.retried.inc_by((again.len() - uncertain) as u64);
            // Each record has its own time, which begins when it is the first that is not confirmed.
            if source(&first) != stuck.0 {
                (stuck, pause) = ((source(&first), Instant::now()), FIRST_PAUSE);
            }
            if self.settings.retry_timeout.is_some_and(|timeout| stuck.1.elapsed() >= timeout) {
                let outcome =
                    if first.outcome == Outcome::Uncertain { "the target may have it" } else { "it is not delivered" };
                let reason = format!("errors.retry.timeout is over, and {outcome}: {}", first.reason);
                refused.push(Refused { source: source(&first), stage: "TASK_PUT", reason });
                again.drain(..if self.settings.tolerates { 1 } else { again.len() });
            } else {
                self.worker.report(RunState::Running, Some(format!("records are tried again: {}", first.reason))).await;
                self.worker.pause_until(Instant::now() + pause).await;
                pause = (2 * pause).min(self.settings.longest_pause).max(FIRST_PAUSE);
            }
            if self.worker.must_stop() {
                return Ok(again.first().map(source));
            }
            let again: BTreeSet<_> = again.iter().map(|it| it.index as usize).collect();
            rows = rows.select(|at| again.contains(&at))?;
        }
        Ok(None)
    }

    /// Lets the sink make its records durable, and saves the positions up to which they are.
    async fn flush(&mut self, force: bool) -> Result<(), Failure> {
        let buffered = if self.buffers { self.instance.flush(force).await? } else { Vec::new() };
        if self.buffers || self.feed.is_at_end() {
            self.worker.advanced().await;
        }
        self.buffers = !buffered.is_empty();
        self.feed.partitions.values_mut().for_each(|partition| partition.durable = partition.next.get());
        for first in &buffered {
            self.feed.find(first).into_iter().for_each(|it| it.durable = it.durable.min(first.offset.max(it.saved)));
        }
        let moved = self.feed.partitions.iter().filter(|(_, it)| it.durable != it.saved && it.durable >= 0);
        let position = |(at, it): (&TopicPartition, &super::feed::Assigned)| GroupOffset {
            topic: Arc::clone(&it.topic),
            partition: at.partition.get(),
            offset: it.durable,
            metadata: String::new(),
        };
        let positions: Vec<_> = moved.map(position).collect();
        self.commit(Vec::new(), &positions).await?;
        self.feed.partitions.values_mut().for_each(|partition| partition.saved = partition.durable);
        Ok(())
    }

    /// Commits dead letters and positions. The transaction makes sure that a task which was replaced changes nothing.
    async fn commit(&mut self, letters: Vec<OutputBatch>, positions: &[GroupOffset]) -> Result<(), Failure> {
        let (mut patience, group) = (Patience::new(), self.worker.connector.group());
        while !letters.is_empty() || !positions.is_empty() {
            let committed = match self.producer.produce(letters.clone()).await.map(|refused| refused.into_iter().next())
            {
                Ok(Some(refused)) => {
                    drop(self.worker.claim().await);
                    return Err(topics::letter_refused(&refused.reason));
                }
                Ok(None) => self.producer.commit_with(&group, positions).await,
                Err(error) => Err(error),
            };
            let Err(error) = committed else { break };
            patience.after(error).await?;
            self.producer = self.worker.claim().await?;
        }
        Ok(())
    }
}

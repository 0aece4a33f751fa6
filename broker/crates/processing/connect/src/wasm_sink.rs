//! A WebAssembly component as the target of a sink.

use crate::attempt::{ALIASES, Attempt};
use crate::feed::{Assigned, Feed};
use crate::rows::Rows;
use crate::target::{Flushed, Offer, Receipt, SinkTarget};
use crate::worker::Worker;
use crate::{sink, typed};
use futures::future::BoxFuture;
use millrace_model::TopicPartition;
use millrace_plugin_host::Records;
use millrace_plugin_host::connector::{ConnectorInstance, Failure, Position, SinkBatch, TaskSetup};

/// The records of a call take about this fraction of the sink's memory at most, however large their batch is or transforms have made it.
const SHARE_OF_MEMORY: u64 = 8;
/// A round with so many bytes gets no further partition, because the way to the sink's thread is then a small part of its cost.
const ROUND_BYTES: usize = 64 << 10;

struct WasmSink {
    instance: ConnectorInstance,
    setup: TaskSetup,
    /// The bytes of the records of one call.
    most_bytes: usize,
    /// Whether the sink has records that may not be durable.
    buffers: bool,
    /// Whether the last flush has left some.
    holds_back: bool,
    /// Whether the sink is told the end of each round, at which it writes its records.
    takes_rounds: bool,
}

/// Runs a task until it must stop, or must be opened again.
pub(crate) async fn run(worker: &mut Worker, attempt: Attempt) -> Result<(), Failure> {
    let Attempt { instance, mut setup, settings, transforms, takes_aliases, takes_rounds } = attempt;
    let producer = Box::pin(worker.claim()).await?;
    let mut feed = Box::pin(Feed::open(worker, &settings, None)).await?;
    match takes_aliases {
        true => setup
            .config
            .extend(feed.aliases(&settings)?.into_iter().map(|(topic, alias)| (format!("{ALIASES}{topic}"), alias))),
        false => feed.rename(&settings)?,
    }
    let most_bytes = usize::try_from(settings.limits.memory / SHARE_OF_MEMORY).unwrap_or(usize::MAX);
    let target = Box::new(WasmSink { instance, setup, most_bytes, buffers: false, holds_back: false, takes_rounds });
    sink::SinkTask::new(worker, producer, settings, feed, Some(transforms.into()), target).run().await
}

impl SinkTarget for WasmSink {
    fn open<'a>(&'a mut self, feed: &'a mut Feed) -> BoxFuture<'a, Result<(), Failure>> {
        let position =
            |(at, it): (&TopicPartition, &Assigned)| it.position(*at, if it.is_tentative { -1 } else { it.saved });
        let assigned = feed.partitions.iter().map(position).collect();
        let setup = TaskSetup { config: std::mem::take(&mut self.setup.config), ..self.setup.clone() };
        Box::pin(async move {
            for stored in self.instance.open_sink(setup, assigned).await? {
                if stored.offset >= 0 {
                    feed.continue_at(&stored).await?;
                }
            }
            Ok(())
        })
    }

    fn put<'a>(&'a mut self, offers: Vec<Offer<'a>>) -> BoxFuture<'a, Result<Vec<Receipt>, Failure>> {
        Box::pin(async move {
            let batches = round_of(&offers, self.most_bytes)?;
            let counts = Vec::from_iter(batches.iter().map(|batch| batch.records.len()));
            self.buffers = true;
            let answers = self.instance.put_round(batches, self.takes_rounds).await?;
            let receipts = std::iter::zip(counts, answers);
            Ok(receipts.map(|(taken, unconfirmed)| Receipt { taken, unconfirmed, halt: None }).collect())
        })
    }

    fn has_written_all(&self) -> bool {
        self.takes_rounds && !self.holds_back
    }

    fn flush<'a>(&'a mut self, feed: &'a mut Feed, force: bool) -> BoxFuture<'a, Result<Flushed, Failure>> {
        Box::pin(async move {
            let buffered: Vec<Position> = if self.buffers { self.instance.flush(force).await? } else { Vec::new() };
            self.holds_back = !buffered.is_empty();
            let works = std::mem::replace(&mut self.buffers, self.holds_back) || feed.is_at_end();
            Ok(Flushed { buffered, works, obstacle: None })
        })
    }

    fn is_idle(&self) -> bool {
        !self.buffers
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, Result<(), Failure>> {
        self.instance.close_sink()
    }
}

/// Returns the calls for the first offers. Each has about `most` bytes at most.
fn round_of(offers: &[Offer<'_>], most: usize) -> Result<Vec<SinkBatch>, Failure> {
    let mut batches = Vec::new();
    let mut bytes = 0;
    for offer in offers {
        let Offer { known_as, offsets, rows, schemas, .. } = *offer;
        let announced = (!schemas.is_empty()).then(|| typed::announce(rows, schemas, most)).transpose()?;
        let records = first_records(announced.as_ref().unwrap_or(rows), most)?;
        let sources = rows.sources.iter().take(records.len());
        let offsets = sources.filter_map(|source| offsets.get(*source)).map(|offset| offset.get()).collect();
        let (topic, partition) = known_as.clone();
        batches.push(SinkBatch { topic, partition, offsets, records });
        bytes += rows.batch.as_ref().map_or(0, |batch| batch.bytes().len());
        if bytes >= ROUND_BYTES {
            break;
        }
    }
    Ok(batches)
}

/// Returns the first records that have about `most` bytes in a call, and at least one. The results of one source stay together.
fn first_records(rows: &Rows, most: usize) -> Result<Records, Failure> {
    let parse = |rows: &Rows| -> Result<Records, Failure> {
        let mut records = Records::default();
        if let Some(batch) = &rows.batch {
            let section = batch.records_section();
            let header = batch.header();
            records.parse(section, header.records_count, header.base_timestamp.get()).map_err(Failure::retriable)?;
        }
        Ok(records)
    };
    let all = parse(rows)?;
    let fitting = all.chunks(most).next().map_or(0, |first| first.end);
    let last = rows.sources.get(fitting.saturating_sub(1));
    let count = rows.sources.partition_point(|source| Some(source) <= last);
    if count == all.len() { Ok(all) } else { parse(&rows.select(|at| at < count)?) }
}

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
use millrace_plugin_host::connector::{ConnectorInstance, Failure, Position, TaskSetup};

/// The records of a call take about this fraction of the sink's memory at most, however large their batch is or transforms have made it.
const SHARE_OF_MEMORY: u64 = 8;

struct WasmSink {
    instance: ConnectorInstance,
    setup: TaskSetup,
    /// The bytes of the records of one call.
    most_bytes: usize,
    /// Whether the sink has records that may not be durable.
    buffers: bool,
}

/// Runs a task until it must stop, or must be opened again.
pub(crate) async fn run(worker: &mut Worker, attempt: Attempt) -> Result<(), Failure> {
    let Attempt { instance, mut setup, settings, transforms, takes_aliases } = attempt;
    let producer = Box::pin(worker.claim()).await?;
    let mut feed = Box::pin(Feed::open(worker, &settings, None)).await?;
    match takes_aliases {
        true => setup
            .config
            .extend(feed.aliases(&settings)?.into_iter().map(|(topic, alias)| (format!("{ALIASES}{topic}"), alias))),
        false => feed.rename(&settings)?,
    }
    let most_bytes = usize::try_from(settings.limits.memory / SHARE_OF_MEMORY).unwrap_or(usize::MAX);
    let target = Box::new(WasmSink { instance, setup, most_bytes, buffers: false });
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

    fn put<'a>(&'a mut self, offer: Offer<'a>) -> BoxFuture<'a, Result<Receipt, Failure>> {
        Box::pin(async move {
            let Offer { known_as, offsets, rows, schemas, .. } = offer;
            let most = self.most_bytes;
            let announced = (!schemas.is_empty()).then(|| typed::announce(rows, schemas, most)).transpose()?;
            let records = first_records(announced.as_ref().unwrap_or(rows), most)?;
            let taken = records.len();
            let sources = rows.sources.iter().take(taken);
            let of_rows = sources.filter_map(|source| offsets.get(*source)).map(|offset| offset.get()).collect();
            self.buffers = true;
            Ok(Receipt { taken, unconfirmed: self.instance.put(known_as.clone(), of_rows, records).await?, halt: None })
        })
    }

    fn flush<'a>(&'a mut self, feed: &'a mut Feed, force: bool) -> BoxFuture<'a, Result<Flushed, Failure>> {
        Box::pin(async move {
            let buffered: Vec<Position> = if self.buffers { self.instance.flush(force).await? } else { Vec::new() };
            let works = std::mem::replace(&mut self.buffers, !buffered.is_empty()) || feed.is_at_end();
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

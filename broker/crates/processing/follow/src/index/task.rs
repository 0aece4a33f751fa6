//! The task that owns an index. It answers the waiting requests together, and follows the topic between them.

use super::copy::IndexCopy;
use super::entries::{IndexPage, IndexQuery, IndexedPartition, select};
use super::source::{IndexKind, IndexSource};
use super::{IndexContext, IndexError, ReadOffsets};
use millrace_model::{PartitionId, TopicId};
use millrace_topic_io::Pace;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

/// The time after its last answer at which an index is dropped.
const UNUSED: Duration = Duration::from_secs(600);
/// Maximum number of requests that are answered together.
const TOGETHER: usize = 32;
/// The shortest and the longest pause between two reads of the topic.
const PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_secs(1));
/// An index without a request for this time reads no more often than a [`Pace`] allows.
const RECENTLY_USED: Duration = Duration::from_secs(10);
/// The pause adapts so that a read finds about this many offsets. A request has to apply as many before its answer.
const OFFSETS_OF_A_READ: u64 = 32;

#[derive(Debug)]
pub(super) struct IndexRequest {
    pub kind: IndexKind,
    pub query: IndexQuery,
    pub reply: oneshot::Sender<Result<IndexPage, IndexError>>,
}

struct IndexTask {
    context: Arc<IndexContext>,
    topic: TopicId,
    progress: Arc<ReadOffsets>,
    copy: IndexCopy,
}

/// Serves an index until it is unused, or until its topic is deleted.
pub(super) async fn run(
    context: Arc<IndexContext>,
    topic: TopicId,
    mut queue: mpsc::Receiver<IndexRequest>,
    progress: Arc<ReadOffsets>,
) {
    let copy = IndexCopy::new(&context);
    let mut task = IndexTask { context, topic, progress, copy };
    let mut used = Instant::now();
    let mut pause = PAUSES.1;
    let mut followed = None::<IndexKind>;
    while used.elapsed() < UNUSED && task.context.io.cluster.image().topic_by_id(topic).is_some() {
        let mut requests = Vec::<IndexRequest>::new();
        if timeout(pause, queue.recv_many(&mut requests, TOGETHER)).await.is_ok_and(|count| count == 0) {
            return;
        }
        requests.retain(|request| !request.reply.is_closed());
        let read = if let Some(kind) = requests.last().map(|request| request.kind.clone()) {
            // A view is read in the name of a caller, and so only when that caller asks.
            followed = Some(kind.clone()).filter(|kind| !matches!(kind, IndexKind::View(_)));
            let read = task.answer(kind, requests).await;
            used = Instant::now();
            read
        } else if let Some(kind) = followed.clone() {
            // The next request meets the same error, and reports it.
            let wanted = Vec::from_iter(task.copy.partitions().map(|it| it.partition));
            task.catch_up(kind, Some(wanted)).await.map_or(0, |(read, _)| read)
        } else {
            0
        };
        let shortest = if used.elapsed() < RECENTLY_USED { PAUSES.0 } else { Pace::INTERVAL };
        pause = if read >= OFFSETS_OF_A_READ { shortest.max(pause / 2) } else { PAUSES.1.min(pause * 5 / 4) };
        task.copy.sweep_some(&task.context).await;
    }
}

impl IndexTask {
    /// Reads some partitions, or all. Returns the number of offsets that it has read, and whether the keys are typed.
    async fn catch_up(&mut self, kind: IndexKind, wanted: Option<Vec<PartitionId>>) -> Result<(u64, bool), IndexError> {
        let source = IndexSource::of(&self.context.io, self.topic, kind)?;
        let mut partitions = Vec::from_iter(source.stored.numbered().map(|(partition, _)| partition));
        partitions.retain(|partition| wanted.as_ref().is_none_or(|wanted| wanted.contains(partition)));
        let read = self.copy.catch_up(&self.context, &source, &partitions, &self.progress).await?;
        Ok((read, source.rules.schemas.is_some()))
    }

    /// Returns the number of offsets that it had to read first.
    async fn answer(&mut self, kind: IndexKind, requests: Vec<IndexRequest>) -> u64 {
        let wanted: Option<Vec<_>> = requests.iter().map(|request| request.query.partition).collect();
        let is_state = matches!(kind, IndexKind::Changelog);
        let (read, is_typed) = match self.catch_up(kind, wanted).await {
            Ok(outcome) => outcome,
            Err(error) => {
                requests.into_iter().for_each(|request| drop(request.reply.send(Err(error.clone()))));
                return 0;
            }
        };
        let store = self.copy.store.clone();
        let partitions = Vec::from_iter(self.copy.partitions());
        let job = move || {
            let mut is_intact = true;
            for IndexRequest { mut query, reply, .. } in requests {
                if is_typed {
                    query.ignore_spaces();
                }
                let covers = |it: &IndexedPartition| query.partition.is_none_or(|wanted| wanted == it.partition);
                let page = select(&store, partitions.iter().copied().filter(covers).collect(), &query, is_state);
                is_intact &= matches!(page, Ok(_) | Err(IndexError::UnknownRow(_)));
                drop(reply.send(page));
            }
            is_intact
        };
        if !self.context.io.compute(job).await.unwrap_or(false) {
            self.copy = IndexCopy::new(&self.context);
        }
        read
    }
}

//! What administrators do with a queue on any node: count its records, and make dead ones available again.

use crate::queue::Queue;
use crate::read::LogChunk;
use crate::{LeaderError, QueueError, Queues};
use futures::future::BoxFuture;
use millrace_coordinator::share_state::{StateError, StateKey};
use millrace_model::{Offset, lock};
use millrace_protocol::StrBytes;
use millrace_protocol::queues::{QueueCounts, QueueRequest, QueueResponse};
use rangemap::RangeSet;
use std::sync::Arc;

/// The most offsets that [`Queues::reopen`] takes.
pub const REOPENED_AT_ONCE: usize = 4_000;

impl Queues {
    /// Returns true if a queue has begun to read.
    ///
    /// # Errors
    /// Fails with the reason why its share coordinator has not answered.
    pub fn has_begun<'a>(&'a self, key: &'a StateKey) -> BoxFuture<'a, Result<bool, StateError>> {
        Box::pin(async move { self.context().states.summary(key).await.map(|stored| stored.start >= 0) })
    }

    /// Returns the counts of a queue that has begun to read. Starts it on its leader.
    ///
    /// # Errors
    /// Fails with the reason why the leader has not counted.
    pub fn counts<'a>(&'a self, key: &'a StateKey) -> BoxFuture<'a, Result<QueueCounts, LeaderError>> {
        Box::pin(async move { self.ask_leader(key, &[]).await })
    }

    /// Returns the counts like [`Self::counts`], but lets a queue end that nobody else uses. It is for callers that ask periodically.
    ///
    /// # Errors
    /// Fails with the reason why the leader has not counted.
    pub fn observe<'a>(&'a self, key: &'a StateKey) -> BoxFuture<'a, Result<QueueCounts, LeaderError>> {
        Box::pin(async move {
            match self.forward_to_leader(key, QueueRequest::default().with_is_passive(true)).await? {
                Some(response) => {
                    response.error.map_or(Ok(response.counts), |error| Err(LeaderError::Remote(error.to_string())))
                }
                None => Ok(self.observe_here(key).await?),
            }
        })
    }

    /// Counts a queue that this node leads, which is no use of it.
    ///
    /// # Errors
    /// Fails like [`Self::inspect_here`].
    pub fn observe_here<'a>(&'a self, key: &'a StateKey) -> BoxFuture<'a, Result<QueueCounts, QueueError>> {
        Box::pin(async move {
            if let Some(counts) = self.resting_counts(key).await {
                return Ok(counts);
            }
            let queue = match confirm(self.open(key)?).await {
                Err(QueueError::Replaced) => confirm(self.open(key)?).await?,
                outcome => outcome?,
            };
            count(&queue).await
        })
    }

    /// Makes records of a queue that has begun to read available again, for its group alone. Returns when that is stored.
    ///
    /// # Errors
    /// Fails with the reason. All of the records may be available, or none.
    pub fn reopen<'a>(&'a self, key: &'a StateKey, offsets: &'a [Offset]) -> BoxFuture<'a, Result<(), LeaderError>> {
        Box::pin(async move { self.ask_leader(key, offsets).await.map(drop) })
    }

    async fn ask_leader(&self, key: &StateKey, reopen: &[Offset]) -> Result<QueueCounts, LeaderError> {
        let request = QueueRequest::default().with_reopen(reopen.iter().map(|offset| offset.get()).collect());
        match self.forward_to_leader(key, request).await? {
            Some(response) => {
                response.error.map_or(Ok(response.counts), |error| Err(LeaderError::Remote(error.to_string())))
            }
            None => Ok(self.inspect_here(key, reopen).await?),
        }
    }

    /// Sends a request about a queue to its leader. Returns `None` if this node is the leader.
    pub(crate) async fn forward_to_leader(
        &self,
        key: &StateKey,
        request: QueueRequest,
    ) -> Result<Option<QueueResponse>, LeaderError> {
        let (context, node) = (self.context(), &self.context().node);
        let image = node.cluster.image();
        let partition =
            image.topic_by_id(key.at.topic).and_then(|topic| image.source(topic).partition(key.at.partition));
        let leader = partition.ok_or(QueueError::UnknownPartition)?.leader;
        if leader == node.node {
            return Ok(None);
        }
        let request = QueueRequest {
            group_id: StrBytes::from_string(key.group.to_string()),
            topic_id: key.at.topic.get(),
            partition: key.at.partition.get(),
            ..request
        };
        let address = node.cluster.address_of(leader).ok_or(LeaderError::NoLeader)?;
        let response = node.cluster.peers().ask((leader, &address), &request, 3 * context.options.write_timeout).await;
        response.map(Some).map_err(|source| LeaderError::Unanswered { leader, source })
    }

    /// Reopens records of a queue that this node leads, and counts them all.
    ///
    /// # Errors
    /// Fails if another node leads it, or its state cannot be read or stored.
    pub fn inspect_here<'a>(
        &'a self,
        key: &'a StateKey,
        reopen: &'a [Offset],
    ) -> BoxFuture<'a, Result<QueueCounts, QueueError>> {
        Box::pin(async move {
            let queue = self.present(key).await?;
            let valid = reopen.iter().filter(|offset| (0..i64::MAX).contains(&offset.get()));
            let offsets: RangeSet<_> = valid.map(|offset| *offset..offset.next()).collect();
            if !offsets.is_empty() {
                if !queue.update(|deliveries, _| deliveries.reopen(&offsets)).ok_or(QueueError::NotLeader)? {
                    return Err(QueueError::Full);
                }
                queue.confirmed(queue.ticket()).await?;
            }
            count(&queue).await
        })
    }

    /// Returns a queue that has the present state. Opens it once more if its state was replaced.
    pub(crate) async fn present(&self, key: &StateKey) -> Result<Arc<Queue>, QueueError> {
        match self.open_confirmed(key).await {
            Err(QueueError::Replaced) => self.open_confirmed(key).await,
            outcome => outcome,
        }
    }

    async fn open_confirmed(&self, key: &StateKey) -> Result<Arc<Queue>, QueueError> {
        let queue = self.open(key)?;
        queue.update_state(|state, now| state.used = now.tick);
        confirm(queue).await
    }
}

/// Returns the queue when the share coordinator has confirmed that it has the present state.
async fn confirm(queue: Arc<Queue>) -> Result<Arc<Queue>, QueueError> {
    let outcome = queue.confirmed(queue.ticket()).await;
    outcome.map_err(|error| lock(&queue.state).obstacle.clone().unwrap_or(error))?;
    Ok(queue)
}

pub(crate) async fn count(queue: &Queue) -> Result<QueueCounts, QueueError> {
    let counted = queue.update(|deliveries, now| {
        let (counts, end, due) =
            (deliveries.counts(), queue.readable_end(deliveries), deliveries.timetable.due(now.earliest));
        let scheduled = (deliveries.timetable.len() - due - counts.cancelled).max(0);
        let counts = QueueCounts {
            start_offset: deliveries.start().get(),
            available: counts.available + due + end.since(deliveries.end()).max(0),
            in_flight: counts.held,
            waiting: counts.waiting + counts.dying + scheduled,
            dead: counts.dead,
            oldest_ms: -1,
            oldest_offset: if due > 0 { deliveries.start() } else { deliveries.oldest() }.get(),
            unstable: if deliveries.settings.reads_committed {
                queue.source.high_watermark().since(end).max(0)
            } else {
                0
            },
            reads_committed: deliveries.settings.reads_committed,
            is_full: deliveries.is_stalled(end, now),
            behind_scheduled: deliveries.behind_scheduled(end),
            finished: deliveries.finished,
        };
        (counts, deliveries.oldest().max(queue.source.log_start())..end, now.wall)
    });
    let (mut counts, offsets, now) = counted.ok_or(QueueError::NotLeader)?;
    if !offsets.is_empty() && queue.source.is_in_history(offsets.start) {
        let time = queue.source.time_in_history(offsets.start).await;
        counts.oldest_ms = time.map_or(-1, |time| now.since(time).max(0));
    } else if !offsets.is_empty() {
        let first = match LogChunk::read(queue, offsets, 1, false).await {
            Ok(chunk) => chunk.batches.into_iter().next(),
            // Only the age is unknown. An operator needs the counts to move the queue past these records.
            Err(QueueError::Damaged(_) | QueueError::Unreadable(_)) => None,
            Err(error) => return Err(error),
        };
        counts.oldest_ms = first.map_or(-1, |(batch, _)| now.since(batch.header().max_timestamp).max(0));
    }
    Ok(counts)
}

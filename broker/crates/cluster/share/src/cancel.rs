//! Cancels a job that waits for its time, from any node.

use crate::queue::Queue;
use crate::read::{LogChunk, times_of};
use crate::task::longer;
use crate::{QueueError, Queues, StateKey};
use futures::future::BoxFuture;
use millrace_model::{Message, Offset, Timestamp};
use millrace_protocol::queues::QueueRequest;
use std::time::Duration;
use thiserror::Error;
use tokio::time::{Instant, sleep};

/// Why a job was not cancelled.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CancelError {
    /// The job does not wait, or the queue has no room to remember the cancellation. Nothing has changed.
    #[error("{0}")]
    Refused(Message),
    /// The leader has not confirmed the cancellation. It may still take effect.
    #[error("{0}")]
    Unconfirmed(Message),
}

impl Queues {
    /// Cancels a job of a queue that has begun to read, for its group alone. Returns when that is stored. The caller
    /// must make sure that all nodes know this request.
    ///
    /// # Errors
    /// Fails unless the job waits for its delivery time or for the end of a backoff.
    pub fn cancel<'a>(&'a self, key: &'a StateKey, offset: Offset) -> BoxFuture<'a, Result<(), CancelError>> {
        Box::pin(async move {
            if offset < Offset::ZERO {
                return Err(CancelError::Refused("an offset cannot be negative".into()));
            }
            let request = QueueRequest::default().with_cancel(offset.get());
            let forwarded = self.forward_to_leader(key, request).await;
            let Some(response) = forwarded.map_err(|error| CancelError::Unconfirmed(Message::of(&error)))? else {
                return self.cancel_here(key, offset).await;
            };
            match response.error {
                None => Ok(()),
                Some(error) if response.is_refused => Err(CancelError::Refused(Message::of(&error))),
                Some(error) => Err(CancelError::Unconfirmed(Message::of(&error))),
            }
        })
    }

    /// Cancels a job of a queue that this node leads.
    ///
    /// # Errors
    /// Fails like [`Self::cancel`].
    pub fn cancel_here<'a>(&'a self, key: &'a StateKey, offset: Offset) -> BoxFuture<'a, Result<(), CancelError>> {
        Box::pin(async move {
            self.cancel_job(key, offset).await.map_err(|error| match error {
                QueueError::Invalid(_) | QueueError::Full => CancelError::Refused(Message::of(&error)),
                _ => CancelError::Unconfirmed(Message::of(&error)),
            })
        })
    }

    async fn cancel_job(&self, key: &StateKey, offset: Offset) -> Result<(), QueueError> {
        let queue = self.present(key).await?;
        let time = self.delivery_time(&queue, offset).await?;
        let (deadline, mut pause) = (Instant::now() + self.context().options.write_timeout, Duration::ZERO);
        while !queue.update(|deliveries, now| deliveries.cancel(offset, time, now)).ok_or(QueueError::NotLeader)?? {
            if Instant::now() >= deadline {
                let reason = "the queue has not reached the job yet, because of a backlog or an open transaction";
                return Err(QueueError::Unreadable(reason.to_owned()));
            }
            pause = longer(pause);
            sleep(pause).await;
        }
        queue.confirmed(queue.ticket()).await
    }

    /// Returns the time in the header of a record, if the group has such a record.
    async fn delivery_time(&self, queue: &Queue, offset: Offset) -> Result<Option<Timestamp>, QueueError> {
        let upto = queue.source.high_watermark();
        if !(queue.source.log_start()..upto).contains(&offset) {
            return Ok(None);
        }
        let reads_committed = queue.look(|it| it.settings.reads_committed).ok_or(QueueError::NotLeader)?;
        let chunk = LogChunk::read(queue, offset..upto, 1, reads_committed).await?;
        let Some((batch, true)) = chunk.batches.into_iter().next() else { return Ok(None) };
        let find = move || times_of(&batch).remove(&offset).and_then(Result::ok);
        self.context().node.partitions.heavy().call(find).await.ok_or(QueueError::NotLeader)
    }
}

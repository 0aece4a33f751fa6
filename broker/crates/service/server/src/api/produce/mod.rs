//! Produce (0), versions 3 to 13: appends one batch to each partition that the request names.
//!
//! * acks=0 wants no response: an error closes the connection, which is all that a client can notice. With acks=−1 the response
//!   waits until every in-sync replica has the batches, or for `timeout_ms`.
//! * From version 7 on batches may be compressed with zstd. Version 8 names the records at fault (KIP-467), 10 the current
//!   leader (KIP-951). From version 12 on the request adds partitions to the producer's transaction (KIP-890), and version
//!   13 identifies topics by id.
//! * Only Kafka's admin client may write to internal topics. It is recognised by its client id, and with an authorizer needs
//!   CLUSTER_ACTION, the right of brokers.
//! * Only nodes may write to mirror topics, with a tagged field of their own ([`millrace_protocol::node::MIRROR_END_TAG`]).
//!
//! ```text
//! request       decodes; each batch becomes Ready, Unverified or Done (refused)
//! verification  Unverified: asks the transaction coordinator, then appends
//! mod, combine  Ready: appends, one request alone or several requests with one write for each partition
//! response      encodes the outcomes; with acks=0 closes the connection on an error
//! obstacles     explains retriable errors and long waits
//! ```
//!
//! The order of a partition's batches is fixed while [`handle`] runs. If neither a stage nor a flush has to be awaited, the
//! response is ready when it returns, without a task or a future.

mod closed;
mod combine;
mod obstacles;
mod request;
mod response;
mod verification;

use super::{Context, errors};
use crate::gathering;
use crate::service::{Answer, Call, Outcome};
use crate::stalls::Writes;
use bytes::BytesMut;
use futures::future::join_all;
use millrace_access::Identity;
use millrace_model::{Batch, Message, Offset, PartitionId, TopicId};
use millrace_partition::{Append, AppendCondition, AppendError, Appended, Guard, PartitionHandle, RecordRejection};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::TopicName;
use std::sync::Arc;
use std::time::Duration;

pub(super) use combine::{can_batch, handle_batch};

/// From this version on the request adds partitions to the producer's transaction (KIP-890).
const ADDS_PARTITIONS: i16 = 12;

/// The value of `acks` that waits for all in-sync replicas.
const ACKS_ALL: i16 = -1;

/// A decoded request and the state of its batches.
struct Production {
    context: Arc<Context>,
    connection: Arc<crate::ConnectionInfo>,
    /// The client that plugins get as the producer.
    caller: Option<Arc<Identity>>,
    out: BytesMut,
    version: i16,
    correlation: i32,
    acks: i16,
    /// The longest time to wait for other replicas.
    timeout: Duration,
    /// The size of the request in bytes.
    size: usize,
    topics: Vec<TopicBatches>,
}

struct TopicBatches {
    id: TopicId,
    name: TopicName,
    partitions: Vec<(PartitionId, BatchState)>,
}

/// The state of one partition's batch.
enum BatchState {
    /// It passed the checks of the request and can be appended.
    Ready(Batch, PartitionHandle),
    /// It is the first batch of a transaction on this partition. The transaction coordinator is asked before the append.
    Unverified(Box<Unverified>),
    /// The partition has it, and the outcome has to be awaited.
    Appending(Append, PartitionHandle),
    /// It is in the log of this node, but not yet on all in-sync replicas.
    Uncommitted(Appended, PartitionHandle),
    Done(Result<Appended, Failure>),
}

struct Unverified {
    batch: Batch,
    guard: Guard,
    handle: PartitionHandle,
    /// The topic is internal and the client may not write to it.
    is_forbidden: bool,
}

/// Why a batch was not appended, as the response says it.
struct Failure {
    error: ErrorCode,
    records: Vec<RecordRejection>,
    message: Option<Message>,
    /// The first offset of the log, if Kafka reports it with this error.
    log_start: Option<Offset>,
    /// The error of the partition, which says more than the response.
    source: Option<Box<AppendError>>,
}

/// Handles one request.
pub(super) fn handle(context: &Arc<Context>, call: Call) -> Answer {
    let (mut production, transaction) = match request::read(context, call) {
        Ok(read) => read,
        Err(refused) => return refused,
    };
    for (caller, batch) in production.batches_with_caller() {
        batch.append(caller);
    }
    if let Some(id) = transaction
        && production.any(|batch| matches!(batch, BatchState::Unverified(_)))
    {
        // A later request must not append to these partitions before this one.
        return Answer::Alone(Box::pin(async move {
            verification::verify(&mut production, &id).await;
            production.finish().await
        }));
    }
    production.answer()
}

fn batches_of(topics: &mut [TopicBatches]) -> impl Iterator<Item = &mut BatchState> {
    topics.iter_mut().flat_map(|topic| topic.partitions.iter_mut().map(|(_, batch)| batch))
}

impl Production {
    fn batches_with_caller(&mut self) -> impl Iterator<Item = (Option<&Arc<Identity>>, &mut BatchState)> {
        let caller = self.caller.as_ref();
        self.topics.iter_mut().flat_map(|topic| &mut topic.partitions).map(move |(_, batch)| (caller, batch))
    }

    fn any(&self, predicate: impl Fn(&BatchState) -> bool) -> bool {
        self.topics.iter().flat_map(|topic| &topic.partitions).any(|(_, batch)| predicate(batch))
    }

    /// Answers at once if no outcome has to be awaited.
    fn answer(self) -> Answer {
        let must_wait = |batch: &BatchState| match batch {
            BatchState::Appending(..) => true,
            BatchState::Uncommitted(_, handle) => self.acks == ACKS_ALL || (self.acks != 0 && handle.is_sole_replica()),
            _ => false,
        };
        let waits = self.any(must_wait);
        let is_large = self.size >= gathering::MIN_REQUEST_BYTES;
        let should_gather = waits && is_large && !self.any(BatchState::may_wait_for_more_than_disk);
        self.connection.gathering.set_wanted(should_gather);
        if waits { Answer::Later(Box::pin(self.finish())) } else { Answer::Now(response::encode(self)) }
    }

    /// Awaits the outcomes, then answers.
    async fn finish(mut self) -> Outcome {
        let commit_within = (self.acks == ACKS_ALL).then_some(self.timeout);
        let writes = Writes::of(&self.context, &self.connection);
        join_all(batches_of(&mut self.topics).map(|batch| batch.complete(writes, commit_within))).await;
        response::encode(self)
    }
}

impl BatchState {
    fn refused(error: ErrorCode) -> Self {
        Self::Done(Err(Failure::new(error, None)))
    }

    /// Returns true if other replicas or plugins have to handle the batch. They work best with a steady flow of requests.
    fn may_wait_for_more_than_disk(&self) -> bool {
        let (Self::Appending(_, handle) | Self::Uncommitted(_, handle)) = self else { return false };
        let has_plugins = handle.generations().last().is_some_and(|generation| !generation.plugins.is_empty());
        has_plugins || !handle.is_sole_replica()
    }

    /// Appends the batch if it is ready.
    fn append(&mut self, caller: Option<&Arc<Identity>>) {
        if let Self::Ready(batch, handle) = self {
            let append = handle.append_for(caller, batch.clone(), AppendCondition::default());
            *self = Self::appending(append, handle.clone());
        }
    }

    /// Returns the state of a batch that its partition has accepted for an append.
    fn appending(append: Append, handle: PartitionHandle) -> Self {
        match append.now() {
            Ok(outcome) => Self::appended(outcome, handle),
            Err(append) => Self::Appending(append, handle),
        }
    }

    /// Returns the state of a batch whose append has completed.
    fn appended(outcome: Result<Appended, AppendError>, handle: PartitionHandle) -> Self {
        match outcome {
            Ok(appended) if !handle.is_committed(appended.last_offset.next(), appended.leader_epoch) => {
                Self::Uncommitted(appended, handle)
            }
            outcome => Self::Done(outcome.map_err(|error| Failure::of(error, handle.log_start()))),
        }
    }

    /// Awaits the append, and then for at most `commit_within` the commit.
    async fn complete(&mut self, writes: Writes<'_>, commit_within: Option<Duration>) {
        if let Self::Appending(append, handle) = self {
            let outcome = writes.watch(append, || obstacles::of_append(writes.context, handle)).await;
            *self = Self::appended(outcome, handle.clone());
        }
        if let Self::Uncommitted(appended, handle) = &*self
            && let Some(limit) = commit_within
        {
            let committed = handle.committed(appended.last_offset.next(), appended.leader_epoch);
            let outcome = match writes.watch_within(limit, committed, || obstacles::of_commit(handle)).await {
                Ok(Ok(())) => Ok(*appended),
                Ok(Err(error)) => Err(Failure::of(error, handle.log_start())),
                Err(_) => Err(Failure::new(ErrorCode::RequestTimedOut, None)),
            };
            *self = Self::Done(outcome);
        }
        if let Self::Uncommitted(appended, handle) = self {
            handle.await_pause(appended).await;
        }
    }
}

impl Failure {
    /// The message must name no other topic than that of the batch.
    fn new(error: ErrorCode, message: Option<&str>) -> Self {
        let message = message.map(|words| Message::own(words.to_owned()));
        Self { error, records: Vec::new(), message, log_start: None, source: None }
    }

    /// Converts the error of an append. `log_start` is kept only for the errors with which Kafka reports it.
    fn of(error: AppendError, log_start: Offset) -> Self {
        let code = errors::append(&error);
        let log_start = match error {
            AppendError::Invalid { .. }
            | AppendError::InvalidTimestamp { .. }
            | AppendError::Malformed { .. }
            | AppendError::Undecodable(_)
            | AppendError::Producer(_) => Some(log_start),
            _ => None,
        };
        match error {
            AppendError::Invalid { records, message } | AppendError::InvalidTimestamp { records, message } => {
                Self { error: code, records, message: Some(message), log_start, source: None }
            }
            AppendError::Outgrown { message } => Self { message: Some(message), ..Self::new(code, None) },
            AppendError::StageUnavailable { message } => {
                let source = Box::new(AppendError::StageUnavailable { message: message.clone() });
                Self { message: Some(message), source: Some(source), ..Self::new(code, None) }
            }
            // Kafka sends a message only if it names the records at fault.
            error => {
                tracing::debug!(%error, "a batch is refused");
                Self { log_start, source: Some(Box::new(error)), ..Self::new(code, None) }
            }
        }
    }
}

//! ShareFetch (78), versions 1 and 2: a member of a share group acknowledges records, and gets further ones.
//!
//! - The session has the partitions. It ends with its connection, and the member's records then become available.
//!   Their deliveries count only if the client has ended it.
//! - Version 2 adds a mode in which `max_records` is exact (KIP-1206), and renewals of locks (KIP-1222).
//! - Unlike in Kafka, a `max_records` below the default of the clients is exact in both modes. librdkafka cannot ask for
//!   the exact one. All clients drop the records of a batch that are not acquired.
//! - `batch_size` is a hint on how Kafka stores its locks. It has no effect here.

use super::wire::{self, CLOSE, OPEN, invalid, refusal};
use crate::api::errors::Refusal;
use crate::api::leaders::CurrentLeaders;
use crate::api::{RequestContext, answer};
use crate::context::Context;
use crate::service::{Answer, Call};
use millrace_model::{TopicPartition, duration_of, lock};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::share_fetch_request::FetchTopic;
use millrace_protocol::messages::share_fetch_response::{PartitionData, ShareFetchableTopicResponse};
use millrace_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use millrace_share::{Delivered, FetchLimits, QueueError, Session};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The mode in which a member gets no more records than it asks for.
const RECORD_LIMIT: i8 = 1;
/// The default of `max.poll.records` in Java and librdkafka. A member that asks for this many or more can get the rest
/// of a batch, too, which saves sending that batch again.
const DEFAULT_MAX_RECORDS: i32 = 500;
/// The longest wait. Until its end, the records of a member that has gone stay locked.
const LONGEST_WAIT: Duration = Duration::from_secs(30);

pub(in crate::api) fn handle(context: &Arc<Context>, call: Call) -> Answer {
    let allowance = context.fetch_allowance(&call);
    answer(context, call, move |cx, request| async move {
        let response = ShareFetchResponse::default();
        fetch(&cx, request, allowance)
            .await
            .unwrap_or_else(|(code, message)| response.with_error_code(code.code()).with_error_message(message))
    })
}

/// `allowance` is the most bytes that the client's quota grants it, or `None` if it gets no records.
async fn fetch(
    cx: &RequestContext,
    mut request: ShareFetchRequest,
    allowance: Option<u32>,
) -> Result<ShareFetchResponse, Refusal> {
    let (queues, limits) = (&cx.server.queues, limits(cx, &request, allowance));
    let partitions_of = |topic: FetchTopic| {
        topic
            .partitions
            .into_iter()
            .map(move |it| (wire::partition(topic.topic_id, it.partition_index), it.acknowledgement_batches))
    };
    let batches = Vec::from_iter(std::mem::take(&mut request.topics).into_iter().flat_map(partitions_of));
    let named = BTreeSet::from_iter(batches.iter().map(|(at, _)| *at));
    let acknowledgements = wire::acknowledgements(batches.into_iter());
    let session = session(cx, &request, !acknowledgements.is_empty(), limits.max_wait).await?;
    let stored = cx.acknowledge(&session, acknowledgements, request.is_renew_ack);

    let (mut results, wanted) = partitions(cx, &request, &session, named);
    let wants_records = request.share_session_epoch != CLOSE && limits.max_records > 0 && limits.max_bytes > 0;
    let fetched = match wants_records && !wanted.is_empty() {
        true => queues.fetch(&session, &cx.caller, &wanted, limits).await,
        false => BTreeMap::new(),
    };
    if request.share_session_epoch == CLOSE {
        queues.close_session(&session);
    }
    let with_records = fetched.iter().filter(|(_, outcome)| outcome.as_ref().is_ok_and(|it| !it.records.is_empty()));
    for topic in BTreeSet::from_iter(with_records.map(|(at, _)| at.topic)) {
        cx.server.audit_read(&cx.caller, "ShareFetch", topic);
    }
    for (at, outcome) in fetched {
        results.insert(at, outcome.map_or_else(|error| failed(fetch_refusal(error)), delivered));
    }
    for (at, outcome) in stored.await {
        let ((code, message), result) =
            (outcome.err().unwrap_or((ErrorCode::None, None)), results.entry(at).or_default());
        (result.acknowledge_error_code, result.acknowledge_error_message) = (code.code(), message);
    }
    Ok(response(cx, &session, results))
}

fn limits(cx: &RequestContext, request: &ShareFetchRequest, allowance: Option<u32>) -> FetchLimits {
    let positive = |number: i32| u32::try_from(number).unwrap_or(0);
    let max_bytes = positive(request.max_bytes).min(cx.server.settings.fetch_max_bytes).min(allowance.unwrap_or(0));
    FetchLimits {
        max_wait: duration_of(request.max_wait_ms).min(LONGEST_WAIT),
        min_bytes: positive(request.min_bytes).min(max_bytes),
        max_bytes,
        max_records: positive(request.max_records),
        is_exact: request.share_acquire_mode == RECORD_LIMIT || request.max_records < DEFAULT_MAX_RECORDS,
    }
}

/// Checks the request, and returns its session.
async fn session(
    cx: &RequestContext,
    request: &ShareFetchRequest,
    acknowledges: bool,
    max_wait: Duration,
) -> Result<Arc<Session>, Refusal> {
    let (queues, group) = (&cx.server.queues, request.group_id.as_ref().map(|id| id.as_str()));
    let (group, member) = cx.share_member(group, request.member_id.as_deref())?;
    if request.is_renew_ack
        && [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms] != [0; 4]
    {
        return Err(invalid("maxBytes, minBytes, maxRecords and maxWaitMs must be set to 0 if isRenewAck is true."));
    }
    match request.share_session_epoch {
        OPEN if acknowledges => Err(invalid("The request that opens a share session cannot have acknowledgements.")),
        OPEN => match queues.open_session(group, member) {
            Ok((session, guard)) => {
                let mut guards = lock(&cx.connection.share_sessions);
                guards.retain(|guard| guard.session().is_some());
                guards.push(guard);
                Ok(session)
            }
            Err(error) => {
                // Otherwise the client would ask again at once.
                tokio::time::sleep(max_wait).await;
                Err(refusal(error))
            }
        },
        epoch => queues.session(group, member, Some(epoch).filter(|epoch| *epoch != CLOSE)).map_err(refusal),
    }
}

/// Updates the partitions of the session. Returns the results that are known already, and the partitions to fetch from.
fn partitions(
    cx: &RequestContext,
    request: &ShareFetchRequest,
    session: &Session,
    named: BTreeSet<TopicPartition>,
) -> (BTreeMap<TopicPartition, PartitionData>, Vec<TopicPartition>) {
    let (image, mut results, mut wanted) = (cx.server.cluster.image(), BTreeMap::new(), Vec::new());
    if request.share_session_epoch == CLOSE {
        return (results, wanted);
    }
    // A session takes only partitions that exist, so that its memory is bounded.
    let exists = |at: &TopicPartition| {
        image.topic_by_id(at.topic).is_some_and(|topic| image.source(topic).partition(at.partition).is_some())
    };
    let (known, unknown): (Vec<_>, Vec<_>) = named.into_iter().partition(exists);
    let forgotten = request
        .forgotten_topics_data
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| wire::partition(topic.topic_id, *index)));
    session.change(known, forgotten);
    for at in session.partitions().into_iter().chain(unknown).filter(|_| !request.is_renew_ack) {
        match cx.check_shared(&image, at) {
            Ok(()) => wanted.push(at),
            Err(refusal) => drop(results.insert(at, failed(refusal))),
        }
    }
    // The first response of a session names all of its partitions.
    results.extend(
        wanted.iter().filter(|_| request.share_session_epoch == OPEN).map(|at| (*at, PartitionData::default())),
    );
    (results, wanted)
}

/// Clients give up after an error that they do not expect from a fetch.
fn fetch_refusal(error: QueueError) -> Refusal {
    match refusal(error) {
        (ErrorCode::CoordinatorNotAvailable, message) => (ErrorCode::KafkaStorageError, message),
        other => other,
    }
}

fn failed((code, message): Refusal) -> PartitionData {
    PartitionData::default().with_error_code(code.code()).with_error_message(message)
}

fn delivered(Delivered { records, acquired }: Delivered) -> PartitionData {
    let acquired = acquired.into_iter().map(wire::acquired);
    PartitionData::default().with_records(records).with_acquired_records(acquired.collect())
}

fn response(
    cx: &RequestContext,
    session: &Session,
    results: BTreeMap<TopicPartition, PartitionData>,
) -> ShareFetchResponse {
    let mut leaders = CurrentLeaders::new(&cx.server, cx.connection.listener());
    let results = results.into_iter().map(|(at, result)| {
        let leader = wire::leader(&mut leaders, at, result.error_code);
        (at, result.with_partition_index(at.partition.get()).with_current_leader(leader))
    });
    let topics = wire::by_topic(results)
        .into_iter()
        .map(|(topic_id, partitions)| ShareFetchableTopicResponse { topic_id, partitions });
    ShareFetchResponse::default()
        .with_acquisition_lock_timeout_ms(cx.lock_ms(&cx.server.cluster.image(), &session.group))
        .with_responses(topics.collect())
        .with_node_endpoints(wire::endpoints(&leaders))
}

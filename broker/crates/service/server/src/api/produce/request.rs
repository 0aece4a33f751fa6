//! From the request to batches that can be appended, and the checks that need no log.

use super::{ACKS_ALL, ADDS_PARTITIONS, BatchState, Failure, Production, TopicBatches, Unverified};
use crate::api::{Context, errors, refuse};
use crate::service::{Answer, Call};
use bytes::Bytes;
use millrace_access::{Operation, Proof, Resource};
use millrace_metadata::{InternalTopic, may_write_results};
use millrace_model::{Batch, Offset, PartitionId, TopicId, duration_of};
use millrace_partition::{Admission, PartitionHandle, RefusalReason, TopicPartitions};
use millrace_protocol::messages::produce_request::TopicProduceData;
use millrace_protocol::messages::{ProduceRequest, TransactionalId};
use millrace_protocol::node::MIRROR_END_TAG;
use millrace_protocol::{ErrorCode, decode};
use std::sync::Arc;

/// From this version on the request identifies topics by id.
const TOPIC_IDS: i16 = 13;
/// The number of zstd among the compression codecs.
const ZSTD: i16 = 4;
/// The position of the magic byte in a batch.
const MAGIC_AT: usize = 16;
/// The position of the lower byte of the attributes in a batch, and its bit for transactional batches.
const ATTRIBUTES_AT: usize = 22;
const TRANSACTIONAL: u8 = 0x10;
/// The client id of Kafka's admin client.
const ADMIN_CLIENT: &[u8] = b"__admin_client";
/// The client id of what a node sends for a client of its HTTP port, and the beginning of it if that goes to another node.
const IN_PROCESS: &[u8] = b"millrace";
const FORWARDED: &[u8] = b"millrace-for ";

/// The fields of a request that matter for each of its batches.
#[derive(Clone, Copy)]
struct RequestFacts {
    version: i16,
    acks: i16,
    has_transactional_id: bool,
    /// The client may write to internal topics.
    is_admin: bool,
    /// The request is from a node of the cluster.
    is_node: bool,
    /// The client may write to a topic that a query defines.
    writes_results: bool,
    /// The client has to ask another broker.
    is_sent_away: bool,
}

/// Decodes a request. Returns each of its batches as refused, ready or unverified, and the transactional id.
pub(super) fn read(context: &Arc<Context>, call: Call) -> Result<(Production, Option<TransactionalId>), Answer> {
    let Call { header, body, out, caller, connection } = call;
    let version = header.version;
    let size = body.len();
    let request: ProduceRequest =
        decode(body, version).map_err(|error| refuse(format!("Produce version {version}: {error}")))?;
    let has_transactional_id = request.transactional_id.is_some();
    let is_admin = header.client_id.as_deref() == Some(ADMIN_CLIENT)
        && context.would_allow(&caller, Operation::ClusterAction, Resource::CLUSTER);
    let is_node = caller.node().is_some();
    let is_sent_away = context.sends_away(&caller);
    let writes_results = is_node && request.transactional_id.as_ref().is_some_and(|id| may_write_results(id));
    let acks = request.acks;
    let facts = RequestFacts { version, acks, has_transactional_id, is_admin, is_node, writes_results, is_sent_away };

    // Some errors refuse all batches of the request, so they are looked for first.
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut batches = partitions.filter_map(|data| data.records.as_deref());
    let is_id_refused = request.transactional_id.as_ref().is_some_and(|id| {
        context.authorizer.is_on() && batches.clone().any(is_transactional) && !context.may_transact(&caller, id)
    });
    let fatal = if is_id_refused {
        Some(FatalError::transaction("the client may not write with the transactional id of the request"))
    } else {
        batches.find_map(|batch| fatal_error(batch, has_transactional_id))
    };

    let topics = request.topic_data.into_iter().map(|data| {
        let id = TopicId::new(data.topic_id);
        let name = (version < TOPIC_IDS).then_some(data.name.as_str());
        let topic = if version >= TOPIC_IDS {
            context.partitions.topic(id)
        } else {
            context.partitions.topic_named(&data.name)
        };
        let refusal = context.refuses_records((&connection, &caller), Operation::Write, topic.as_deref(), (id, name));
        match (&fatal, refusal) {
            (None, None) => read_topic(context, facts, topic.as_deref(), data),
            (None, Some(code)) => {
                let indexes = data.partition_data.iter().map(|partition| PartitionId::new(partition.index));
                let partitions = indexes.map(|index| (index, BatchState::refused(code)));
                TopicBatches { id, partitions: partitions.collect(), name: data.name }
            }
            // A client without the right leaves no trace in the topic's list of refusals.
            (Some(error), _) => refuse_topic(error, topic.as_deref().filter(|_| refusal.is_none()), data),
        }
    });
    let mut production = Production {
        topics: topics.collect(),
        context: Arc::clone(context),
        connection,
        caller: caller.with_roles(&context.cluster.image()).as_producer().cloned(),
        out,
        size,
        version,
        correlation: header.correlation_id,
        acks: request.acks,
        timeout: duration_of(request.timeout_ms),
    };
    super::closed::refuse(&mut production);

    // Plugins and connectors have counters of their own.
    if let Some(client) = caller.client().filter(|client| client.proof != Proof::Owner) {
        let client_id = header.client_id.as_deref().unwrap_or_default();
        let client_id = if client_id.starts_with(FORWARDED) { IN_PROCESS } else { client_id };
        for topic in &production.topics {
            count(context, topic, client_id, &client.principal);
        }
        if has_transactional_id && let Some(producer) = producer_id(&production) {
            context.clients.note_producer(producer, &caller, std::str::from_utf8(client_id).unwrap_or_default());
        }
    }
    Ok((production, request.transactional_id))
}

/// Returns the producer id of the first batch that has passed the checks of the request.
fn producer_id(production: &Production) -> Option<i64> {
    production.topics.iter().flat_map(|topic| &topic.partitions).find_map(|(_, state)| match state {
        BatchState::Ready(batch, _) => Some(batch.header().producer_id.get()),
        BatchState::Unverified(unverified) => Some(unverified.batch.header().producer_id.get()),
        _ => None,
    })
}

/// Counts the batches of a topic that have passed the checks of the request. Its plugins may still refuse them.
fn count(context: &Context, topic: &TopicBatches, client_id: &[u8], principal: &str) {
    let mut id = None;
    let mut records = 0;
    let mut bytes = 0;
    for (_, state) in &topic.partitions {
        let (batch, handle) = match state {
            BatchState::Ready(batch, handle) => (batch, handle),
            BatchState::Unverified(unverified) => (&unverified.batch, &unverified.handle),
            _ => continue,
        };
        id = Some(handle.id().topic);
        records += u64::try_from(batch.header().records_count).unwrap_or(0);
        bytes += batch.bytes().len() as u64;
    }
    if let Some(id) = id {
        context.traffic.count_produced(id, client_id, principal, records, bytes);
    }
}

/// An error in one batch for which Kafka refuses all batches of the request.
struct FatalError {
    code: ErrorCode,
    reason: RefusalReason,
    cause: String,
}

impl FatalError {
    fn transaction(cause: &str) -> Self {
        Self {
            code: ErrorCode::TransactionalIdAuthorizationFailed,
            reason: RefusalReason::Transaction,
            cause: cause.to_owned(),
        }
    }
}

fn is_transactional(batch: &[u8]) -> bool {
    batch.get(MAGIC_AT) == Some(&2) && batch.get(ATTRIBUTES_AT).is_some_and(|bits| bits & TRANSACTIONAL != 0)
}

/// Returns the error if the bytes of this batch make the whole request invalid.
fn fatal_error(batch: &[u8], has_transactional_id: bool) -> Option<FatalError> {
    match batch.get(MAGIC_AT).map(|byte| i8::from_be_bytes([*byte])) {
        Some(2) if !has_transactional_id && is_transactional(batch) => Some(FatalError::transaction(
            "a batch of the request is transactional, but the request has no transactional id",
        )),
        None | Some(0..=2) => None,
        Some(magic) => Some(FatalError {
            code: ErrorCode::CorruptMessage,
            reason: RefusalReason::Corrupt,
            cause: format!("Invalid magic found in record: {magic}"),
        }),
    }
}

/// Refuses the batches of a topic because of an error in any batch of the request.
fn refuse_topic(error: &FatalError, topic: Option<&TopicPartitions>, data: TopicProduceData) -> TopicBatches {
    let message = (error.code == ErrorCode::CorruptMessage).then_some(error.cause.as_str());
    let partitions = data.partition_data.iter().map(|partition| {
        let index = PartitionId::new(partition.index);
        if let Some(handle) = topic.and_then(|topic| topic.get(index)) {
            handle.report_refused(error.reason, &error.cause);
        }
        (index, BatchState::Done(Err(Failure::new(error.code, message))))
    });
    TopicBatches { partitions: partitions.collect(), id: TopicId::new(data.topic_id), name: data.name }
}

/// Checks the batches of a topic to which the client may write.
fn read_topic(
    context: &Context,
    facts: RequestFacts,
    topic: Option<&TopicPartitions>,
    data: TopicProduceData,
) -> TopicBatches {
    let id = TopicId::new(data.topic_id);
    let partitions = data.partition_data.into_iter().map(|partition| {
        let index = PartitionId::new(partition.index);
        let batch = if topic.is_some() && !matches!(facts.acks, -1..=1) {
            BatchState::refused(ErrorCode::InvalidRequiredAcks)
        } else if let Some(end) = partition.unknown_tagged_fields.get(&MIRROR_END_TAG).filter(|_| facts.is_node) {
            match topic.and_then(|topic| topic.get(index)) {
                Some(handle) => mirrored(handle, end, partition.records),
                None => BatchState::refused(ErrorCode::NotLeaderOrFollower),
            }
        } else {
            read_partition(context, facts, id, topic, index, partition.records)
        };
        (index, batch)
    });
    TopicBatches { id, name: data.name, partitions: partitions.collect() }
}

/// Checks the batch of one partition, and returns it as ready, unverified or refused.
fn read_partition(
    context: &Context,
    facts: RequestFacts,
    id: TopicId,
    topic: Option<&TopicPartitions>,
    index: PartitionId,
    records: Option<Bytes>,
) -> BatchState {
    let handle = topic.and_then(|topic| topic.get(index));
    let Some(handle) = handle.filter(|handle| may_lead(context, facts, handle)) else {
        // This node may be about to lead the partition.
        if let Some(replica) = topic.and_then(|topic| topic.replica(index))
            && let Ok(batch) = single_batch(facts.version, records.unwrap_or_default())
        {
            replica.expect_again(batch.header());
        }
        return BatchState::Done(Err(missing_partition(context, facts.version, id, topic, index)));
    };
    let batch = match single_batch(facts.version, records.unwrap_or_default()) {
        Ok(batch) => batch,
        Err((error, cause)) => {
            handle.report_refused(RefusalReason::Corrupt, &cause);
            return BatchState::refused(error);
        }
    };
    if let Some(reason) = why_read_only(context, facts, handle) {
        // Not retriable for any client.
        return BatchState::Done(Err(Failure::new(ErrorCode::InvalidRequest, Some(&reason))));
    }
    // The refusal of an internal topic comes last, after the coordinator has been asked about a transaction.
    let is_forbidden = match InternalTopic::of(handle.topic()) {
        Some(internal) if internal.is_only_for_nodes() => !facts.is_node,
        Some(_) => !facts.is_admin,
        None => false,
    };
    if !is_forbidden && facts.acks == ACKS_ALL && !handle.has_enough_in_sync() {
        handle.expect_again(batch.header());
        let failure = Failure::new(ErrorCode::NotEnoughReplicas, None);
        return BatchState::Done(Err(Failure { log_start: Some(handle.log_start()), ..failure }));
    }
    let header = batch.header();
    // Without a transactional id no coordinator can be asked. The partition then refuses the batch unless its transaction is
    // open there.
    if facts.has_transactional_id
        && header.attributes.is_transactional()
        && header.producer_id.is_some()
        && (facts.version >= ADDS_PARTITIONS || handle.settings().verifies_transactions)
        && let Admission::Verify(guard) = handle.admission(header.producer_id, header.producer_epoch)
    {
        return BatchState::Unverified(Box::new(Unverified { batch, guard, handle: handle.clone(), is_forbidden }));
    }
    if is_forbidden {
        return BatchState::refused(ErrorCode::InvalidTopicException);
    }
    BatchState::Ready(batch, handle.clone())
}

/// Returns true if this node may act as the leader of a partition for this request.
fn may_lead(context: &Context, facts: RequestFacts, handle: &PartitionHandle) -> bool {
    if facts.is_sent_away {
        return false;
    }
    let cluster = &context.cluster;
    if facts.acks != 1 || cluster.has_lease() {
        return true;
    }
    // With acks=1 no follower confirms that this node still leads, and a successor would not have the records.
    let image = cluster.image();
    image.partition(handle.id()).is_some_and(|(_, partition)| cluster.is_unreplaced(&partition.replicas))
}

/// Returns the reason if the topic of a partition gets its records only from its original, or from its query.
fn why_read_only(context: &Context, facts: RequestFacts, handle: &PartitionHandle) -> Option<String> {
    let topic = handle.topic();
    if handle.is_mirror() {
        return Some(if handle.is_read_replica() {
            format!("{topic} is a read replica; produce to its original")
        } else {
            format!("{topic} is a read-only mirror topic; `millrace topic promote {topic}` makes it writable")
        });
    }
    if facts.writes_results {
        return None;
    }
    let has_query = context.cluster.image().topic_by_id(handle.id().topic)?.build.is_some();
    has_query.then(|| format!("only its query writes to {topic}; produce to a source of that query"))
}

/// Appends the batches of the connector `mirror` at once. They have their place in the order by their offsets.
fn mirrored(handle: &PartitionHandle, end: &[u8], records: Option<Bytes>) -> BatchState {
    let batches: Result<Vec<_>, _> = Batch::all(records.unwrap_or_default()).collect();
    let (Ok(end), Ok(batches)) = (end.try_into().map(i64::from_be_bytes), batches) else {
        return BatchState::refused(ErrorCode::CorruptMessage);
    };
    if !handle.has_enough_in_sync() {
        return BatchState::refused(ErrorCode::NotEnoughReplicas);
    }
    BatchState::appending(handle.append_mirrored(Offset::new(end), &batches), handle.clone())
}

/// Returns the error for a partition that this node does not lead.
fn missing_partition(
    context: &Context,
    version: i16,
    id: TopicId,
    topic: Option<&TopicPartitions>,
    index: PartitionId,
) -> Failure {
    let image = context.cluster.image();
    let has_id = version >= TOPIC_IDS;
    let known = topic.map(TopicPartitions::id).or(has_id.then_some(id));
    let unknown = if has_id { ErrorCode::UnknownTopicId } else { ErrorCode::UnknownTopicOrPartition };
    let Some(topic) = known.and_then(|id| image.topic_by_id(id)) else { return Failure::new(unknown, None) };
    if topic.view_of.is_some() {
        // Not retriable for any client.
        let reason = if context.authorizer.is_on() {
            // The client may have no right to know the source.
            format!("{} is a view and stores nothing", topic.name)
        } else {
            format!("{} is a view of {} and stores nothing", topic.name, image.source(topic).name)
        };
        return Failure::new(ErrorCode::InvalidRequest, Some(&reason));
    }
    Failure::new(context.not_led(&image, topic, index), None)
}

/// Reads the batch of a partition. There must be exactly one, with a codec that clients of this version may use. Fails with the
/// error code and the cause.
fn single_batch(version: i16, mut records: Bytes) -> Result<Batch, (ErrorCode, String)> {
    let batch = Batch::split_from(&mut records).map_err(|error| (errors::batch(&error), error.to_string()))?;
    if !records.is_empty() {
        return Err((ErrorCode::InvalidRecord, "the request has more than one batch for the partition".to_owned()));
    }
    if version >= 7 {
        return Ok(batch);
    }
    let codec = batch.header().attributes.codec();
    let error = match codec {
        ZSTD => ErrorCode::UnsupportedCompressionType,
        // Kafka fails on an unknown codec while it looks for zstd.
        5.. => ErrorCode::UnknownServerError,
        _ => return Ok(batch),
    };
    Err((error, format!("compression codec {codec} is not allowed in Produce version {version}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_without_a_batch_or_with_half_of_one_is_an_invalid_record() {
        for records in [&[][..], &[0; 30]] {
            let (error, _) = single_batch(9, Bytes::copy_from_slice(records)).unwrap_err();
            assert_eq!(error, ErrorCode::InvalidRecord);
        }
    }
}

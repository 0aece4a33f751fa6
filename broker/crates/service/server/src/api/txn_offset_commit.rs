//! TxnOffsetCommit (28), versions 0 to 6: stores offsets that become visible when the producer's transaction
//! commits.
//!
//! - Version 2 adds leader epochs, 3 the member of the group (KIP-447), 4 TRANSACTION_ABORTABLE. From version 5 on the request
//!   adds the offsets partition of the group to the transaction (KIP-890). In older versions the transaction coordinator is
//!   asked whether the partition was added.
//! - Version 6 identifies topics by id, and has the errors GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH (KIP-1319).

use super::group_wire::{number, optional};
use super::offset_commit::{learn_of_new_leaders, sort_out};
use super::once::merge_topics;
use super::txn_wire::{Retries, admit, code, producer};
use super::{RequestContext, group_wire, text};
use millrace_access::Operation;
use millrace_coordinator::group::TxnOffsetCommit;
use millrace_coordinator::group::{CommitPartition, CommitTopic, OffsetCommit, TopicOutcome};
use millrace_coordinator::txn::TxnError;
use millrace_model::{LeaderEpoch, Offset, TopicId};
use millrace_partition::{Admission, Guard, PartitionHandle};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use millrace_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use millrace_protocol::messages::{TopicName, TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use std::sync::Arc;

/// From this version on the request adds the offsets partition of the group to the transaction (KIP-890).
const ADDS_PARTITION: i16 = 5;

/// From this version on topics are identified by id.
const BY_ID: i16 = 6;

/// The name and the id of a topic, and its partitions with their error codes.
type TopicCodes = ((Arc<str>, TopicId), Vec<(i32, i16)>);

pub(super) async fn handle(cx: RequestContext, request: TxnOffsetCommitRequest) -> TxnOffsetCommitResponse {
    let image = cx.server.cluster.image();
    let mut codes = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    let refusal = match cx.may_transact(&request.transactional_id) {
        true => cx.check_group(Operation::Read, &request.group_id).err().map(group_wire::code),
        false => Some(ErrorCode::TransactionalIdAuthorizationFailed),
    };
    for topic in request.topics.iter().map(offered) {
        let (refused, known) = match refusal {
            Some(error) => (all_refused(&topic, error), None),
            None => {
                let (refused, known) = sort_out(&cx, &image, topic, cx.version >= BY_ID, None);
                (numbered(refused), known)
            }
        };
        codes.extend(Some(refused).filter(|(_, partitions)| !partitions.is_empty()));
        topics.extend(known);
    }
    if !topics.is_empty() {
        cx.note_consumer(&request.group_id);
        if cx.connection.is_of_client() {
            cx.server.clients.note_producer(request.producer_id.0, &cx.caller, cx.client_id());
        }
        learn_of_new_leaders(&cx, &image, &topics).await;
        codes.extend(store(&cx, &request, topics).await);
    }
    let partition =
        |(index, code)| TxnOffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(code);
    // A topic that the request names several times gets one result, in which the missing partitions come first.
    let topics = merge_topics(codes).into_iter().map(|((name, id), partitions)| TxnOffsetCommitResponseTopic {
        name: TopicName(text(&name)),
        topic_id: id.get(),
        partitions: partitions.into_iter().map(partition).collect(),
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

fn offered(topic: &TxnOffsetCommitRequestTopic) -> CommitTopic {
    let partitions = topic.partitions.iter().map(|partition| CommitPartition {
        partition: partition.partition_index,
        offset: Offset::new(partition.committed_offset),
        leader_epoch: LeaderEpoch::new(partition.committed_leader_epoch),
        metadata: optional(partition.committed_metadata.as_ref()),
    });
    CommitTopic { name: topic.name.as_str().into(), id: TopicId::new(topic.topic_id), partitions: partitions.collect() }
}

fn all_refused(topic: &CommitTopic, error: ErrorCode) -> TopicCodes {
    ((Arc::clone(&topic.name), topic.id), topic.partitions.iter().map(|it| (it.partition, error.code())).collect())
}

fn numbered(topic: TopicOutcome) -> TopicCodes {
    ((topic.name, topic.id), topic.partitions.into_iter().map(|(index, error)| (index, number(error))).collect())
}

async fn store(cx: &RequestContext, request: &TxnOffsetCommitRequest, topics: Vec<CommitTopic>) -> Vec<TopicCodes> {
    let refuse = |error: ErrorCode| topics.iter().map(|topic| all_refused(topic, error)).collect();
    let guard = match admission(cx, request).await {
        Ok(guard) => guard,
        Err(error) => return refuse(error),
    };
    let commit = OffsetCommit {
        group: request.group_id.as_str().into(),
        generation: request.generation_id_or_member_epoch,
        member_id: request.member_id.as_str().to_owned(),
        instance_id: optional(request.group_instance_id.as_ref()),
        retention_time_ms: -1,
        knows_group_id_not_found: cx.version >= BY_ID,
        topics: topics.clone(),
    };
    let producer = producer(request.producer_id.0, request.producer_epoch);
    let commit = TxnOffsetCommit { commit, producer_id: producer.id, producer_epoch: producer.epoch, guard };
    match cx.server.groups.commit_in_transaction(commit).await {
        Ok(stored) => stored.into_iter().map(numbered).collect(),
        Err(error) => match group_wire::code(error) {
            ErrorCode::InvalidTxnState if is_former(cx, request, guard).await => {
                refuse(ErrorCode::CoordinatorLoadInProgress)
            }
            code => refuse(code),
        },
    }
}

/// Returns true if the group got a new coordinator while the transaction was verified. That can be this node again.
async fn is_former(cx: &RequestContext, request: &TxnOffsetCommitRequest, guard: Option<Guard>) -> bool {
    let partition = cx.server.groups.partition_for(&request.group_id).await.ok();
    guard.is_some_and(|guard| partition.is_none_or(|partition| partition.is_former(guard)))
}

/// Makes sure that the offsets partition of the group is part of the transaction. Returns the guard for the append, or none
/// if the transaction is open there already.
async fn admission(cx: &RequestContext, request: &TxnOffsetCommitRequest) -> Result<Option<Guard>, ErrorCode> {
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    // Only its task may move the offset of a plugin or a sink.
    if cx.caller.node().is_none() && cx.server.cluster.image().is_group_of_follower(&request.group_id) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    let partition = cx.server.groups.partition_for(&request.group_id).await.map_err(group_wire::code)?;
    let producer = producer(request.producer_id.0, request.producer_epoch);
    if cx.version < ADDS_PARTITION && !partition.settings().verifies_transactions {
        return Ok(None);
    }
    let mut retries = Retries::new(&cx.server, cx.version >= ADDS_PARTITION);
    loop {
        let guard = match partition.admission(producer.id, producer.epoch) {
            Admission::Open => return Ok(None),
            Admission::Verify(guard) => guard,
        };
        let Some(error) = ask(cx, request, &partition).await else { return Ok(Some(guard)) };
        partition.abandon(producer.id, guard);
        if !retries.again(Some(error)).await {
            return Err(refusal(error, cx.version));
        }
    }
}

async fn ask(cx: &RequestContext, request: &TxnOffsetCommitRequest, partition: &PartitionHandle) -> Option<TxnError> {
    let partitions = [(Arc::clone(partition.topic()), partition.index().get())].into();
    let producer = producer(request.producer_id.0, request.producer_epoch);
    let adds = cx.version >= ADDS_PARTITION;
    let verdicts = admit(&cx.server, &request.transactional_id, producer, partitions, adds).await;
    verdicts.into_values().flatten().next()
}

fn refusal(error: TxnError, version: i16) -> ErrorCode {
    match error {
        TxnError::Fenced => ErrorCode::InvalidProducerEpoch,
        TxnError::Abortable if version < 4 => ErrorCode::InvalidTxnState,
        // Older clients do not retry after CONCURRENT_TRANSACTIONS.
        TxnError::Concurrent if version < 5 => ErrorCode::CoordinatorLoadInProgress,
        TxnError::NotCoordinator => ErrorCode::CoordinatorLoadInProgress,
        error => code(error),
    }
}

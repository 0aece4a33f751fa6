//! Error responses. Each has the code where clients look for it: at its top, or at each topic, partition or group.

use super::topics::{Selection, decoded, deleted_by};
use crate::api::{KafkaApi, encode, refuse};
use crate::service::{Answer, Call, Outcome, Service};
use bytes::BytesMut;
use millrace_protocol::header::SIZE_LEN;
use millrace_protocol::messages::*;
use millrace_protocol::{ApiKey, Encodable, ErrorCode, Served, decode_response};

/// The requests that [`fail`] can answer.
pub(super) const KEYS: &[ApiKey] = &[
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::FindCoordinator,
    ApiKey::JoinGroup,
    ApiKey::Heartbeat,
    ApiKey::LeaveGroup,
    ApiKey::SyncGroup,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::EndTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
];

/// Answers a request with an error. In Produce, Fetch and Metadata only the selected topics get it.
pub(super) fn fail(api: &KafkaApi, call: Call, code: i16, selection: Selection) -> Answer {
    macro_rules! at_top {
        ($request:ty, $response:ty) => {
            reply(call, |_: $request| <$response>::default().with_error_code(code))
        };
    }
    let version = call.header.version;
    match call.header.key {
        ApiKey::Produce => produce(api, call, code, &selection),
        ApiKey::Fetch => reply(call, |request| fetch(request, code, &selection)),
        ApiKey::ListOffsets => reply(call, |request| list_offsets(request, code)),
        ApiKey::Metadata => metadata(api, call, code, selection),
        ApiKey::OffsetCommit => reply(call, |request| offset_commit(request, code)),
        ApiKey::OffsetFetch => reply(call, |request| offset_fetch(request, code)),
        ApiKey::FindCoordinator => reply(call, |request| find_coordinator(request, code, version)),
        ApiKey::JoinGroup => reply(call, |request: JoinGroupRequest| {
            JoinGroupResponse::default().with_error_code(code).with_member_id(request.member_id)
        }),
        ApiKey::Heartbeat => at_top!(HeartbeatRequest, HeartbeatResponse),
        ApiKey::LeaveGroup => at_top!(LeaveGroupRequest, LeaveGroupResponse),
        ApiKey::SyncGroup => at_top!(SyncGroupRequest, SyncGroupResponse),
        ApiKey::CreateTopics => reply(call, |request| create_topics(request, code)),
        ApiKey::DeleteTopics => reply(call, |request| delete_topics(request, code)),
        ApiKey::InitProducerId => at_top!(InitProducerIdRequest, InitProducerIdResponse),
        ApiKey::AddPartitionsToTxn => reply(call, |request| add_partitions_to_txn(request, code)),
        ApiKey::AddOffsetsToTxn => at_top!(AddOffsetsToTxnRequest, AddOffsetsToTxnResponse),
        ApiKey::EndTxn => at_top!(EndTxnRequest, EndTxnResponse),
        ApiKey::TxnOffsetCommit => reply(call, |request| txn_offset_commit(request, code)),
        ApiKey::ConsumerGroupHeartbeat => at_top!(ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse),
        ApiKey::ShareGroupHeartbeat => at_top!(ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse),
        ApiKey::ShareFetch => at_top!(ShareFetchRequest, ShareFetchResponse),
        ApiKey::ShareAcknowledge => at_top!(ShareAcknowledgeRequest, ShareAcknowledgeResponse),
        key => refuse(format!("{key} has no error response")),
    }
}

/// Answers that the session of a Fetch request does not exist.
pub(super) fn end_fetch_session(call: Call) -> Answer {
    reply(call, |_: FetchRequest| FetchResponse::default().with_error_code(ErrorCode::FetchSessionIdNotFound.code()))
}

fn malformed(call: &Call) -> Answer {
    refuse(format!("{} version {} is malformed", call.header.key, call.header.version))
}

fn reply<R: Served>(call: Call, respond: impl FnOnce(R) -> R::Response) -> Answer {
    let Some(request) = decoded(&call) else { return malformed(&call) };
    Answer::Now(encode::<R>(call.out, call.header.version, call.header.correlation_id, &respond(request)))
}

/// Lets the real handler answer, and changes its response.
fn amend<R: Served + 'static>(
    api: &KafkaApi,
    call: Call,
    change: impl FnOnce(&mut R::Response) + Send + 'static,
) -> Answer {
    let (version, correlation) = (call.header.version, call.header.correlation_id);
    let answer = api.call(call);
    Answer::Alone(Box::pin(async move {
        let reply = match answer.outcome().await {
            Outcome::Reply(reply) => reply,
            other => return other,
        };
        match decode_response::<R>(reply.bytes.freeze().slice(SIZE_LEN..), version, correlation) {
            Ok(mut response) => {
                change(&mut response);
                encode::<R>(BytesMut::new(), version, correlation, &response)
            }
            Err(error) => Outcome::Close(error.to_string()),
        }
    }))
}

/// The batches of the other topics are appended.
fn produce(api: &KafkaApi, call: Call, code: i16, selection: &Selection) -> Answer {
    use produce_response::{PartitionProduceResponse, TopicProduceResponse};
    let Some(mut request) = decoded::<ProduceRequest>(&call) else { return malformed(&call) };
    if request.acks == 0 {
        return refuse("a request with acks=0 has got the error of a fault".to_owned());
    }
    let failed = request.topic_data.extract_if(.., |topic| selection.has(&topic.name, topic.topic_id)).map(|topic| {
        let failure = PartitionProduceResponse::default().with_error_code(code).with_base_offset(-1);
        let partitions = topic.partition_data.iter().map(|it| failure.clone().with_index(it.index)).collect();
        let response = TopicProduceResponse::default().with_name(topic.name).with_topic_id(topic.topic_id);
        response.with_partition_responses(partitions)
    });
    let (failed, mut body) = (Vec::from_iter(failed), BytesMut::new());
    if request.topic_data.is_empty() {
        return reply(call, |_: ProduceRequest| ProduceResponse::default().with_responses(failed));
    }
    if request.encode(&mut body, call.header.version).is_err() {
        return malformed(&call);
    }
    amend::<ProduceRequest>(api, Call { body: body.freeze(), ..call }, |response| response.responses.extend(failed))
}

/// The partitions of the other topics have no records this time.
fn fetch(request: FetchRequest, code: i16, selection: &Selection) -> FetchResponse {
    use fetch_response::{FetchableTopicResponse, PartitionData};
    let topics = request.topics.into_iter().map(|topic| {
        let code = if selection.has(&topic.topic, topic.topic_id) { code } else { 0 };
        let empty = PartitionData::default().with_error_code(code).with_high_watermark(-1);
        let partitions = topic.partitions.iter().map(|it| empty.clone().with_partition_index(it.partition)).collect();
        let response = FetchableTopicResponse::default().with_topic(topic.topic).with_topic_id(topic.topic_id);
        response.with_partitions(partitions)
    });
    FetchResponse::default().with_responses(topics.collect())
}

fn list_offsets(request: ListOffsetsRequest, code: i16) -> ListOffsetsResponse {
    use list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
    let failure = ListOffsetsPartitionResponse::default().with_error_code(code);
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| failure.clone().with_partition_index(it.partition_index));
        ListOffsetsTopicResponse::default().with_partitions(partitions.collect()).with_name(topic.name)
    });
    ListOffsetsResponse::default().with_topics(topics.collect())
}

/// The response keeps the brokers, because the client needs them to try again.
fn metadata(api: &KafkaApi, call: Call, code: i16, selection: Selection) -> Answer {
    amend::<MetadataRequest>(api, call, move |response| {
        for topic in &mut response.topics {
            if selection.has(&topic.name.clone().unwrap_or_default(), topic.topic_id) {
                (topic.error_code, topic.partitions) = (code, Vec::new());
            }
        }
    })
}

fn offset_commit(request: OffsetCommitRequest, code: i16) -> OffsetCommitResponse {
    use offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
    let failure = OffsetCommitResponsePartition::default().with_error_code(code);
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| failure.clone().with_partition_index(it.partition_index));
        let response = OffsetCommitResponseTopic::default().with_partitions(partitions.collect());
        response.with_name(topic.name).with_topic_id(topic.topic_id)
    });
    OffsetCommitResponse::default().with_topics(topics.collect())
}

/// Version 1 has the code only at the partitions, versions 2 to 7 at the top, and later ones at the groups.
fn offset_fetch(request: OffsetFetchRequest, code: i16) -> OffsetFetchResponse {
    use offset_fetch_response::{OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponseTopic};
    let failure = OffsetFetchResponsePartition::default().with_error_code(code).with_committed_offset(-1);
    let topics = request.topics.into_iter().flatten().map(|topic| {
        let partitions = topic.partition_indexes.iter().map(|index| failure.clone().with_partition_index(*index));
        OffsetFetchResponseTopic::default().with_partitions(partitions.collect()).with_name(topic.name)
    });
    let failure = OffsetFetchResponseGroup::default().with_error_code(code);
    let groups = request.groups.into_iter().map(|group| failure.clone().with_group_id(group.group_id));
    OffsetFetchResponse::default().with_error_code(code).with_topics(topics.collect()).with_groups(groups.collect())
}

fn find_coordinator(request: FindCoordinatorRequest, code: i16, version: i16) -> FindCoordinatorResponse {
    let (response, nobody) = (FindCoordinatorResponse::default(), BrokerId(-1));
    if version < 4 {
        return response.with_error_code(code).with_node_id(nobody).with_port(-1);
    }
    let failure = find_coordinator_response::Coordinator::default().with_error_code(code).with_node_id(nobody);
    let failure = failure.with_port(-1);
    response.with_coordinators(request.coordinator_keys.into_iter().map(|key| failure.clone().with_key(key)).collect())
}

fn create_topics(request: CreateTopicsRequest, code: i16) -> CreateTopicsResponse {
    let failure = create_topics_response::CreatableTopicResult::default().with_error_code(code);
    let topics = request.topics.into_iter().map(|topic| failure.clone().with_name(topic.name));
    CreateTopicsResponse::default().with_topics(topics.collect())
}

fn delete_topics(request: DeleteTopicsRequest, code: i16) -> DeleteTopicsResponse {
    let failure = delete_topics_response::DeletableTopicResult::default().with_error_code(code);
    let topics = deleted_by(request).into_iter();
    let topics = topics.map(|(name, id)| failure.clone().with_name(id.is_nil().then_some(name)).with_topic_id(id));
    DeleteTopicsResponse::default().with_responses(topics.collect())
}

/// Only brokers send versions after 3.
fn add_partitions_to_txn(request: AddPartitionsToTxnRequest, code: i16) -> AddPartitionsToTxnResponse {
    use add_partitions_to_txn_response::{AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult};
    let failure = AddPartitionsToTxnPartitionResult::default().with_partition_error_code(code);
    let topics = request.v3_and_below_topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| failure.clone().with_partition_index(*index));
        AddPartitionsToTxnTopicResult::default().with_results_by_partition(partitions.collect()).with_name(topic.name)
    });
    AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics.collect())
}

fn txn_offset_commit(request: TxnOffsetCommitRequest, code: i16) -> TxnOffsetCommitResponse {
    use txn_offset_commit_response::{TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic};
    let failure = TxnOffsetCommitResponsePartition::default().with_error_code(code);
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| failure.clone().with_partition_index(it.partition_index));
        let response = TxnOffsetCommitResponseTopic::default().with_partitions(partitions.collect());
        response.with_name(topic.name).with_topic_id(topic.topic_id)
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

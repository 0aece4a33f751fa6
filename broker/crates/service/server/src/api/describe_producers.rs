//! DescribeProducers (61), version 0: returns the producers that a replica knows, with the first offsets of their open transactions.

use super::list_offsets::missing;
use super::once::each_topic_once;
use super::{RequestContext, errors, text};
use millrace_access::{Operation, Resource};
use millrace_model::{Offset, PartitionId};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use millrace_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse, ProducerId};
use millrace_storage::ProducerFacts;

pub(super) async fn handle(cx: RequestContext, request: DescribeProducersRequest) -> DescribeProducersResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    let named = request.topics.into_iter().map(|topic| (topic.name, topic.partition_indexes));
    for (name, indexes) in each_topic_once(named) {
        let is_allowed = cx.allows(Operation::Read, Resource::topic(&name));
        let message = match cx.server.cluster.image().topic(&name) {
            _ if !is_allowed => Some(text(errors::TOPIC_AUTHORIZATION_FAILED)),
            None => Some(text(errors::UNKNOWN_TOPIC_OR_PARTITION)),
            Some(_) => None,
        };
        let mut partitions = Vec::with_capacity(indexes.len());
        for index in indexes {
            let response = PartitionResponse::default().with_partition_index(index);
            let found = match is_allowed {
                true => producers(&cx, &name, PartitionId::new(index)),
                false => Err(ErrorCode::TopicAuthorizationFailed),
            };
            partitions.push(match found {
                Ok(producers) => response.with_active_producers(producers),
                Err(error) => response.with_error_code(error.code()).with_error_message(message.clone()),
            });
        }
        topics.push(TopicResponse::default().with_name(name).with_partitions(partitions));
    }
    DescribeProducersResponse::default().with_topics(topics)
}

fn producers(cx: &RequestContext, topic: &str, index: PartitionId) -> Result<Vec<ProducerState>, ErrorCode> {
    let found = cx.server.partitions.source_named(topic).and_then(|topic| topic.replica(index).cloned());
    let Some(partition) = found else { return Err(missing(cx, topic, index)) };
    // The producers of a view are those of its source.
    if !cx.would_allow(Operation::Read, Resource::topic(partition.topic())) {
        return Ok(Vec::new());
    }
    let producers = partition.producers().map_err(|error| errors::append(&error))?;
    Ok(producers.into_iter().map(state).collect())
}

fn state(producer: ProducerFacts) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(producer.id.get()))
        .with_producer_epoch(producer.epoch.get().into())
        .with_last_sequence(producer.last_sequence)
        .with_last_timestamp(producer.last_timestamp.get())
        .with_coordinator_epoch(producer.coordinator_epoch)
        .with_current_txn_start_offset(producer.transaction_start.map_or(-1, Offset::get))
}

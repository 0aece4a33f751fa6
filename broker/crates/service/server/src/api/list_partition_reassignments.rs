//! ListPartitionReassignments (46), version 0: the partitions that move to other brokers (KIP-455).
//!
//! Topics and partitions that do not exist or do not move are left out of the response. Without a list of topics, all moves are returned.

use super::once::each_topic_once;
use super::{RequestContext, broker_ids, text};
use millrace_access::Operation;
use millrace_metadata::{Partition, Topic};
use millrace_model::PartitionId;
use millrace_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use millrace_protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName};

pub(super) fn handle(
    cx: RequestContext,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    if let Err((code, message)) = cx.check_cluster(Operation::Describe) {
        return ListPartitionReassignmentsResponse::default()
            .with_error_code(code.code())
            .with_error_message(Some(text(message)));
    }
    let image = cx.server.cluster.image();
    let topics = match request.topics {
        None => image.topics().filter_map(|topic| moves(topic, topic.numbered())).collect(),
        Some(wanted) => {
            let wanted = each_topic_once(wanted.into_iter().map(|topic| (topic.name, topic.partition_indexes)));
            let of_topic = |(name, indexes): (TopicName, Vec<i32>)| {
                let topic = image.topic(&name)?;
                let indexes = indexes.into_iter().map(PartitionId::new);
                moves(topic, indexes.filter_map(|index| Some((index, topic.partition(index)?))))
            };
            wanted.into_iter().filter_map(of_topic).collect()
        }
    };
    ListPartitionReassignmentsResponse::default().with_error_message(None).with_topics(topics)
}

/// Returns the partitions that move, or `None` if there are none.
fn moves<'a>(
    topic: &Topic,
    partitions: impl Iterator<Item = (PartitionId, &'a Partition)>,
) -> Option<OngoingTopicReassignment> {
    let moving = partitions.filter(|(_, partition)| partition.is_reassigned()).map(|(index, partition)| {
        OngoingPartitionReassignment::default()
            .with_partition_index(index.get())
            .with_replicas(broker_ids(&partition.replicas))
            .with_adding_replicas(broker_ids(&partition.adding))
            .with_removing_replicas(broker_ids(&partition.removing))
    });
    let moving: Vec<_> = moving.collect();
    let topic = OngoingTopicReassignment::default().with_name(TopicName(text(&topic.name)));
    (!moving.is_empty()).then(|| topic.with_partitions(moving))
}

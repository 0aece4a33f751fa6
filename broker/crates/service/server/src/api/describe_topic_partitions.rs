//! DescribeTopicPartitions (75), version 0: describes topics in pages (KIP-966).
//!
//! Topics are sorted by name. A page contains as many partitions as the client and `max.request.partition.size.limit` allow.
//! If there are more, `next_cursor` is the beginning of the next page.

use super::metadata::NOT_ASKED;
use super::{RequestContext, broker_ids, text};
use millrace_access::{Operation, Resource};
use millrace_metadata::{Image, Partition, Topic};
use millrace_model::{IntoOrdered as _, NodeId, PartitionId};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
};
use millrace_protocol::messages::{BrokerId, DescribeTopicPartitionsRequest, TopicName};
use std::collections::BTreeSet;

pub(super) async fn handle(
    cx: RequestContext,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let image = cx.server.cluster.image();
    let mut names: BTreeSet<&str> = request.topics.iter().map(|topic| topic.name.as_str()).into_set();
    if request.topics.is_empty() {
        names = image.topics().map(|topic| topic.name.as_str()).filter(|name| cx.sees(name)).into_set();
    }
    let (from_topic, mut from_partition) = match &request.cursor {
        Some(cursor) => (cursor.topic_name.as_str(), cursor.partition_index.max(0)),
        None => ("", 0),
    };
    if !request.topics.is_empty() && !from_topic.is_empty() && !names.contains(from_topic) {
        let refused = names.iter().map(|name| refused(name, ErrorCode::InvalidRequest, NOT_ASKED));
        return DescribeTopicPartitionsResponse::default().with_topics(refused.collect());
    }
    let limit = cx.server.settings.describe_partitions_limit;
    let mut room = usize::try_from(request.response_partition_limit.clamp(1, i32::try_from(limit).unwrap_or(i32::MAX)))
        .unwrap_or(1);
    let mut topics = Vec::new();
    let mut next = None;
    let may_describe = |name: &&str| request.topics.is_empty() || cx.allows(Operation::Describe, Resource::topic(name));
    let (names, hidden): (Vec<&str>, Vec<&str>) = names.range(from_topic..).copied().partition(may_describe);
    for name in names {
        let operations = cx.operations(Resource::topic(name));
        if name != from_topic {
            from_partition = 0;
        }
        let Some(topic) = image.topic(name) else {
            // A topic can only be missing if the request named it.
            topics.push(missing(name, operations));
            continue;
        };
        if room == 0 {
            next = Some(cursor(name, 0));
            break;
        }
        let from = usize::try_from(from_partition).unwrap_or(usize::MAX);
        let source = image.source(topic);
        let page: Vec<_> = source.numbered().skip(from).take(room).collect();
        room -= page.len();
        let end = from.saturating_add(page.len());
        topics.push(describe(&image, topic, &page).with_topic_authorized_operations(operations));
        if end < source.partitions.len() {
            next = Some(cursor(name, i32::try_from(end).unwrap_or(i32::MAX)));
            break;
        }
    }
    topics.extend(hidden.into_iter().map(|name| refused(name, ErrorCode::TopicAuthorizationFailed, NOT_ASKED)));
    DescribeTopicPartitionsResponse::default().with_topics(topics).with_next_cursor(next)
}

fn cursor(topic: &str, partition: i32) -> Cursor {
    Cursor::default().with_topic_name(TopicName(text(topic))).with_partition_index(partition)
}

fn missing(name: &str, operations: i32) -> DescribeTopicPartitionsResponseTopic {
    let error = match millrace_metadata::check_topic_name(name) {
        Ok(()) => ErrorCode::UnknownTopicOrPartition,
        Err(_) => ErrorCode::InvalidTopicException,
    };
    refused(name, error, operations)
}

fn refused(name: &str, error: ErrorCode, operations: i32) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default()
        .with_error_code(error.code())
        .with_name(Some(TopicName(text(name))))
        .with_topic_authorized_operations(operations)
}

fn describe(image: &Image, topic: &Topic, page: &[(PartitionId, &Partition)]) -> DescribeTopicPartitionsResponseTopic {
    let partitions = page.iter().map(|(index, partition)| {
        let offline = |node: &NodeId| !image.is_online(partition, *node);
        let led = !offline(&partition.leader);
        let gone: Vec<NodeId> = partition.replicas.iter().copied().filter(offline).collect();
        // The metadata keeps the last in-sync set of a partition without a leader. Kafka shows it as the eligible leader replicas.
        let (isr, last) =
            if partition.leader.get() < 0 { (&[][..], &*partition.isr) } else { (&*partition.isr, &[][..]) };
        let last_known =
            partition.last_known_elr.keys().chain(last.first().filter(|_| partition.last_known_elr.is_empty()));
        DescribeTopicPartitionsResponsePartition::default()
            .with_error_code(if led { ErrorCode::None } else { ErrorCode::LeaderNotAvailable }.code())
            .with_partition_index(index.get())
            .with_leader_id(BrokerId(if led { partition.leader.get() } else { -1 }))
            .with_leader_epoch(partition.leader_epoch.get())
            .with_replica_nodes(broker_ids(&partition.replicas))
            .with_isr_nodes(broker_ids(isr))
            .with_eligible_leader_replicas(Some(broker_ids(&[last, &partition.elr].concat())))
            .with_last_known_elr(Some(broker_ids(&Vec::from_iter(last_known.copied()))))
            .with_offline_replicas(broker_ids(&gone))
    });
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(TopicName(text(&topic.name))))
        .with_topic_id(topic.id.get())
        .with_is_internal(topic.internal)
        .with_partitions(partitions.collect())
}

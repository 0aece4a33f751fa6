//! DescribeShareGroupOffsets (90), versions 0 and 1: the start offsets of share groups. Version 1 adds the lag (KIP-1226).
//!
//! The leader of each partition counts its records. A tagged field has these counts for `millrace group describe`.

use crate::api::errors::{self, Refusal};
use crate::api::group_wire::explained;
use crate::api::once::{each_topic_once, first_of_each};
use crate::api::{RequestContext, text};
use millrace_access::{Operation, Resource};
use millrace_coordinator::group::{GroupError, SharePartitions};
use millrace_coordinator::groups::a_few_at_a_time;
use millrace_coordinator::share_state::StateKey;
use millrace_metadata::Topic;
use millrace_model::PartitionId;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as Wanted;
use millrace_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group, DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as DescribedTopic,
};
use millrace_protocol::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, TopicName};
use std::sync::Arc;

pub(in crate::api) async fn handle(
    cx: RequestContext,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let mut groups = Vec::new();
    for (wanted, _) in first_of_each(request.groups, |group| Some(group.group_id.clone())) {
        let group = Group::default().with_group_id(wanted.group_id.clone());
        groups.push(match describe(&cx, wanted).await {
            Ok(topics) => group.with_topics(topics),
            Err((code, message)) => group.with_error_code(code.code()).with_error_message(message),
        });
    }
    DescribeShareGroupOffsetsResponse::default().with_groups(groups)
}

async fn describe(cx: &RequestContext, wanted: Wanted) -> Result<Vec<DescribedTopic>, Refusal> {
    cx.admit_to_share_group(Operation::Describe, &wanted.group_id)?;
    let (group, image) = (Arc::from(wanted.group_id.as_str()), cx.server.cluster.image());
    let topics = match wanted.topics {
        Some(topics) => each_topic_once(topics.into_iter().map(|topic| (topic.topic_name, topic.partitions))),
        None => match cx.server.groups.share_partitions(&group, SharePartitions::List).await {
            Err(refusal)
                if matches!(
                    refusal.error,
                    GroupError::GroupIdNotFound | GroupError::WrongType | GroupError::InvalidGroupId
                ) =>
            {
                Vec::new()
            }
            listed => {
                let named = listed
                    .map_err(explained)?
                    .into_iter()
                    .filter_map(|(id, partitions)| Some((&image.topic_by_id(id)?.name, partitions)));
                named
                    .filter(|(name, _)| cx.sees(name))
                    .map(|(name, it)| (TopicName(text(name)), it.into_iter().collect()))
                    .collect()
            }
        },
    };
    let mut described = Vec::new();
    for (topic_name, indexes) in topics {
        let is_allowed = cx.allows(Operation::Describe, Resource::topic(&topic_name));
        let (topic, group) = (image.topic(&topic_name).filter(|_| is_allowed), &group);
        let each = indexes.into_iter().map(|index| async move {
            let unknown = Partition::default().with_partition_index(index).with_start_offset(-1);
            match topic {
                Some(topic) => partition(cx, group, topic, unknown).await,
                None if is_allowed => unknown,
                None => unknown
                    .with_error_code(ErrorCode::TopicAuthorizationFailed.code())
                    .with_error_message(Some(text(errors::TOPIC_AUTHORIZATION_FAILED))),
            }
        });
        let partitions = a_few_at_a_time(each).await;
        described.push(DescribedTopic {
            topic_name,
            topic_id: topic.map(|topic| topic.id.get()).unwrap_or_default(),
            partitions,
        });
    }
    Ok(described)
}

async fn partition(cx: &RequestContext, group: &Arc<str>, topic: &Topic, unknown: Partition) -> Partition {
    let key = StateKey { group: Arc::clone(group), at: topic.at(PartitionId::new(unknown.partition_index)) };
    if cx.server.cluster.image().source(topic).partition(key.at.partition).is_none() {
        return unknown;
    }
    let stored = match cx.server.groups.share_states().summary(&key).await {
        Ok(stored) if stored.start >= 0 => stored,
        Err(error) if error.is_retriable() => {
            return unknown.with_error_code(error.code().code()).with_error_message(Some(text(error.to_string())));
        }
        _ => return unknown,
    };
    let known = unknown.with_start_offset(stored.start).with_leader_epoch(stored.leader_epoch);
    match cx.server.queues.counts(&key).await {
        Ok(counts) => known.with_lag(if cx.version >= 1 { counts.lag() } else { -1 }).with_counts(counts),
        Err(error) => known
            .with_error_code(ErrorCode::LeaderNotAvailable.code())
            .with_error_message(Some(text(error.to_string()))),
    }
}

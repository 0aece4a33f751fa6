//! AlterShareGroupOffsets (91), version 0: makes a share group without members begin anew at these offsets.

use crate::api::errors::{self, Refusal};
use crate::api::group_wire::explained;
use crate::api::once::merge_topics;
use crate::api::{RequestContext, text};
use millrace_access::{Operation, Resource};
use millrace_model::{Offset, PartitionId};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as Partition, AlterShareGroupOffsetsResponseTopic as Topic,
};
use millrace_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use std::collections::BTreeMap;

pub(in crate::api) async fn handle(
    cx: RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let response = AlterShareGroupOffsetsResponse::default();
    match alter(&cx, request).await {
        Ok(topics) => response.with_responses(topics),
        Err((code, message)) => response.with_error_code(code.code()).with_error_message(message),
    }
}

async fn alter(cx: &RequestContext, request: AlterShareGroupOffsetsRequest) -> Result<Vec<Topic>, Refusal> {
    cx.admit_to_share_group(Operation::Read, &request.group_id).map_err(super::wire::with_message)?;
    let (image, mut starts, mut topics) = (cx.server.cluster.image(), BTreeMap::new(), Vec::new());
    for (topic_name, wanted) in
        merge_topics(request.topics.into_iter().map(|topic| (topic.topic_name, topic.partitions)))
    {
        let is_allowed = cx.allows(Operation::Read, Resource::topic(&topic_name));
        let topic = image.topic(&topic_name).filter(|_| is_allowed);
        let partitions = wanted.into_iter().map(|wanted| {
            let (index, result) = (
                PartitionId::new(wanted.partition_index),
                Partition::default().with_partition_index(wanted.partition_index),
            );
            let (code, message) = match topic.filter(|topic| image.source(topic).partition(index).is_some()) {
                Some(topic) => {
                    starts.insert(topic.at(index), Offset::new(wanted.start_offset));
                    return result;
                }
                None if is_allowed => (ErrorCode::UnknownTopicOrPartition, errors::UNKNOWN_TOPIC_OR_PARTITION),
                None => (ErrorCode::TopicAuthorizationFailed, errors::TOPIC_AUTHORIZATION_FAILED),
            };
            result.with_error_code(code.code()).with_error_message(Some(text(message)))
        });
        topics.push(Topic {
            partitions: partitions.collect(),
            topic_name,
            topic_id: topic.map(|topic| topic.id.get()).unwrap_or_default(),
        });
    }
    cx.server.groups.alter_share_offsets(&request.group_id.as_str().into(), &starts).await.map_err(explained)?;
    cx.changed(&format!("offsets of share group {}", request.group_id.as_str()));
    let refreshed = cx.server.queues.refresh_holds(request.group_id.as_str()).await;
    refreshed.map_err(|error| (ErrorCode::CoordinatorNotAvailable, Some(text(error.to_string()))))?;
    Ok(topics)
}

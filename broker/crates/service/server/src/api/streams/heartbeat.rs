//! StreamsGroupHeartbeat (88), versions 0 and 1: a member joins a streams group, stays in it or leaves it, and gets its tasks.
//!
//! The internal topics that the topology lacks are created with the rights and the quota of the member. Version 1 adds the status for
//! missing tags, and the lag at which a warm-up task has caught up.

use crate::api::errors::Refusal;
use crate::api::group_wire::{client_host, explained};
use crate::api::{RequestContext, answer, create_topics, text};
use crate::context::Context;
use crate::service::{Answer, Call};
use bytes::Bytes;
use millrace_access::{Operation, Resource};
use millrace_coordinator::group::streams::topics_of;
use millrace_coordinator::group::{StreamsHeartbeat, StreamsHeartbeatReply};
use millrace_metadata::{check_topic_name, is_internal_topic};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use millrace_protocol::messages::streams_group_heartbeat_request::{TopicInfo, Topology};
use millrace_protocol::messages::{CreateTopicsRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use std::sync::Arc;

const MISSING_INTERNAL_TOPICS: i8 = 3;
const MISSING_CLIENT_TAGS: i8 = 6;

pub(in crate::api) fn handle(context: &Arc<Context>, call: Call) -> Answer {
    // The group keeps slices of the body, and the buffer of the connection is much larger.
    let call = Call { body: Bytes::copy_from_slice(&call.body), ..call };
    answer(context, call, |cx, request| async move {
        let response = StreamsGroupHeartbeatResponse::default();
        beat(&cx, request)
            .await
            .unwrap_or_else(|(code, message)| response.with_error_code(code.code()).with_error_message(message))
    })
}

async fn beat(
    cx: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> Result<StreamsGroupHeartbeatResponse, Refusal> {
    super::admit(cx, Operation::Read, &request.group_id)?;
    request.topology.iter().try_for_each(|topology| check_topics(cx, topology))?;
    let beat = StreamsHeartbeat {
        request,
        client_id: cx.client_id().to_owned(),
        client_host: client_host(cx.connection.peer),
    };
    let StreamsHeartbeatReply { mut response, missing } =
        *cx.server.groups.streams_heartbeat(beat).await.map_err(explained)?;
    let statuses = response.status.get_or_insert_default();
    statuses.retain(|status| status.status_code != MISSING_CLIENT_TAGS || cx.version >= 1);
    if let Some(status) = statuses.iter_mut().find(|status| status.status_code == MISSING_INTERNAL_TOPICS)
        && let Err(reason) = create(cx, missing).await
    {
        status.status_detail = text(format!("{}; {reason}.", status.status_detail));
    }
    Ok(response)
}

fn check_topics(cx: &RequestContext, topology: &Topology) -> Result<(), Refusal> {
    let topics = topics_of(&topology.subtopologies);
    let named = |is_meant: fn(&str) -> bool| {
        Some(Vec::from_iter(topics.iter().copied().filter(|it| is_meant(it)))).filter(|it| !it.is_empty())
    };
    let invalid = |message: String| Err((ErrorCode::StreamsInvalidTopology, Some(text(message))));
    if let Some(names) = named(is_internal_topic) {
        return invalid(format!(
            "Use of Kafka internal topics {:.1000} in a Kafka Streams topology is prohibited.",
            names.join(",")
        ));
    } else if let Some(names) = named(|name| check_topic_name(name).is_err()) {
        return invalid(format!("Topic names {:.1000} are not valid topic names.", names.join(",")));
    }
    topics
        .iter()
        .all(|name| cx.allows(Operation::Describe, Resource::topic(name)))
        .then_some(())
        .ok_or((ErrorCode::TopicAuthorizationFailed, None))
}

/// Creates internal topics. Fails with what the member should be told.
async fn create(cx: &RequestContext, missing: Vec<TopicInfo>) -> Result<(), String> {
    let forbidden: Vec<_> =
        missing.iter().map(|topic| topic.name.as_str()).filter(|name| !cx.may_create(name)).collect();
    if !forbidden.is_empty() {
        return Err(format!("Unauthorized to CREATE on topics {}", forbidden.join(", ")));
    }
    let topics = missing.into_iter().map(|topic| {
        let configs = topic
            .topic_configs
            .into_iter()
            .map(|it| CreatableTopicConfig::default().with_name(it.key).with_value(Some(it.value)));
        CreatableTopic::default()
            .with_name(topic.name)
            .with_num_partitions(topic.partitions)
            .with_replication_factor(if topic.replication_factor == 0 { -1 } else { topic.replication_factor })
            .with_configs(configs.collect())
    });
    let request = CreateTopicsRequest::default().with_topics(topics.collect()).with_timeout_ms(i32::MAX);
    let results = create_topics::handle(cx.clone(), request).await.topics;
    let failed = results.iter().filter(|topic| ![0, ErrorCode::TopicAlreadyExists.code()].contains(&topic.error_code));
    let failed: Vec<_> = failed
        .take(3)
        .map(|it| format!("{} ({})", it.name.as_str(), it.error_message.as_deref().unwrap_or_default()))
        .collect();
    if failed.is_empty() { Ok(()) } else { Err(format!("Creation failed: {}", failed.join(", "))) }
}

//! Metadata (3), versions 0 to 13: the brokers, the topics, and the leaders of their partitions.
//!
//! Version 0 requests all topics with an empty list, later versions with null. Responses contain topic ids from version
//! 10 on. From version 12 on, requests can identify topics by id.
//!
//! The response for a topic that does not exist is UNKNOWN_TOPIC_OR_PARTITION. If the client and the broker
//! (`auto.create.topics.enable`) allow it, the topic is then created in the background, and the client finds it with
//! its next request. The response never waits for the creation, because a client that has just deleted a topic must not
//! see it again. A topic that had plugins when it was deleted is not created automatically, because its records would
//! be stored without them. One that a hook refuses has the error POLICY_VIOLATION.

use super::create_topics::default_topic;
use super::{Context, RequestContext, broker_ids, text};
use millrace_access::{Operation, Resource};
use millrace_metadata::{
    ApplyError, CONSUMER_OFFSETS, Command, Image, InternalTopic, Response, TRANSACTION_STATE, Topic, check_topic_name,
    is_internal_topic,
};
use millrace_model::{NodeId, TopicId, lock};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::metadata_request::MetadataRequestTopic;
use millrace_protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use millrace_protocol::messages::{BrokerId, MetadataRequest, TopicName};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

/// The most topics that are automatically created with one command.
const PART: usize = 100;
/// The shortest interval between two warnings about topics that are not created because they had plugins.
const REPORT_EVERY: Duration = Duration::from_secs(10);
/// The value of a bit field that was not requested.
pub(super) const NOT_ASKED: i32 = i32::MIN;

pub(super) async fn handle(cx: RequestContext, request: MetadataRequest) -> MetadataResponse {
    let context = &cx.server;
    if cx.version < 12 && request.topics.iter().flatten().any(|topic| topic.name.is_none() || !topic.topic_id.is_nil())
    {
        return refuse(&request);
    }
    context.cluster.await_failover().await;
    let image = context.cluster.image();
    let creates = request.allow_auto_topic_creation && context.settings.auto_create_topics;
    let all = request.topics.as_ref().is_none_or(|topics| cx.version == 0 && topics.is_empty());
    let mut topics: Vec<_> = if all {
        let visible = image.topics().filter(|topic| cx.sees(&topic.name));
        visible.map(|topic| describe(&image, topic)).collect()
    } else {
        // A topic that is named twice is described once.
        let mut seen = BTreeSet::new();
        let asked_for = request.topics.iter().flatten();
        let asked_for = asked_for.filter(|topic| seen.insert((topic.name.as_deref(), topic.topic_id)));
        asked_for.map(|topic| one(&cx, &image, topic, creates)).collect()
    };
    if request.include_topic_authorized_operations {
        for topic in topics.iter_mut().filter(|topic| topic.error_code != ErrorCode::TopicAuthorizationFailed.code()) {
            let operations = topic.name.as_ref().map(|name| cx.operations(Resource::topic(name)));
            topic.topic_authorized_operations = operations.unwrap_or(NOT_ASKED);
        }
    }
    if let Some(lost) = context.cluster.lost_broker() {
        hide_leader(&mut topics, lost, ErrorCode::LeaderNotAvailable);
    }
    // Clients stay with the broker that they are connected to, as long as it lists itself.
    let absent = context.sends_away(&cx.caller).then_some(context.node);
    absent.into_iter().for_each(|node| hide_leader(&mut topics, node, ErrorCode::LeaderNotAvailable));
    let listener = cx.connection.listener();
    for broker in image.brokers().filter(|broker| broker.address(listener).is_none()) {
        let error = if cx.version >= 6 { ErrorCode::ListenerNotFound } else { ErrorCode::LeaderNotAvailable };
        hide_leader(&mut topics, broker.id(), error);
    }
    let is_missing = |topic: &MetadataResponseTopic| topic.error_code == ErrorCode::UnknownTopicOrPartition.code();
    if creates && topics.iter().any(is_missing) {
        // A client repeats its request while its topics are being created.
        let is_new = |topic: &MetadataResponseTopic| {
            is_missing(topic)
                && topic.name.as_ref().is_some_and(|name| !lock(&context.creating).contains(name.as_str()))
        };
        let mut new = Vec::from_iter(topics.iter_mut().filter(|topic| is_new(topic)));
        let turn = if new.is_empty() { None } else { cx.admission_turn().await };
        let mut planned = context.cluster.image();
        let mut missing = Vec::new();
        for topic in &mut new {
            let Some(name) = topic.name.clone() else { continue };
            let command = || Command::CreateTopics { topics: vec![default_topic(context, &name)] };
            // Coordinators create their topics with settings of their own.
            let admitted =
                if is_internal_topic(&name) { Ok(()) } else { cx.ask_hooks(&mut planned, &name, command).await };
            match admitted {
                Ok(()) => missing.push(name),
                Err((ErrorCode::PolicyViolation, reason)) => {
                    tracing::debug!(topic = ?name.as_str(), ?reason, "a topic is not created for a client");
                    topic.error_code = ErrorCode::PolicyViolation.code();
                }
                Err(_) => {}
            }
        }
        create_missing(&cx, &image, missing.iter().map(|name| name.as_str()), turn);
    }
    let brokers = image.brokers().filter(|broker| !broker.fenced && Some(broker.id()) != absent);
    let brokers =
        brokers.filter_map(|broker| Some((broker, broker.address(listener)?))).map(|(broker, (host, port))| {
            MetadataResponseBroker::default()
                .with_node_id(BrokerId(broker.id().get()))
                .with_host(text(host))
                .with_port(port.into())
                .with_rack(broker.registration.rack.as_deref().map(text))
        });
    let cluster = cx.version >= 8 && request.include_cluster_authorized_operations;
    MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(image.cluster_id().map(text))
        .with_controller_id(controller(context, &image))
        .with_topics(topics)
        .with_cluster_authorized_operations(if cluster { cx.operations(Resource::CLUSTER) } else { NOT_ASKED })
}

/// Reports that partitions have no leader if their leader has ended, is cut off or lacks the listener of the client. Clients then send their next request
/// after a short time. Otherwise they would try to connect to that node, and wait longer after each attempt.
fn hide_leader(topics: &mut [MetadataResponseTopic], lost: NodeId, error: ErrorCode) {
    let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for partition in partitions.filter(|partition| partition.leader_id.0 == lost.get()) {
        partition.leader_id = BrokerId(-1);
        partition.error_code = error.code();
    }
}

/// Versions 10 and 11 have a field for topic ids, but requests must not use it.
fn refuse(request: &MetadataRequest) -> MetadataResponse {
    let topics = request.topics.iter().flatten().map(|topic| {
        MetadataResponseTopic::default()
            .with_error_code(ErrorCode::InvalidRequest.code())
            .with_name(Some(topic.name.clone().unwrap_or_default()))
            .with_topic_id(topic.topic_id)
            .with_topic_authorized_operations(NOT_ASKED)
    });
    MetadataResponse::default()
        .with_controller_id(BrokerId(-1))
        .with_topics(topics.collect())
        .with_cluster_authorized_operations(NOT_ASKED)
}

/// Returns the controller, to which clients send administrative requests. If there is none, returns this broker,
/// or another one if this is cut off, because every broker forwards these requests.
pub(super) fn controller(context: &Context, image: &Image) -> BrokerId {
    let controller = context.cluster.live_controller();
    let controller = controller.filter(|node| image.broker(*node).is_some_and(|broker| !broker.fenced));
    let others = image.brokers().filter(|broker| !broker.fenced && broker.id() != context.node);
    let other = || others.map(|broker| broker.id()).next().filter(|_| context.cluster.is_cut_off());
    BrokerId(controller.or_else(other).unwrap_or(context.node).get())
}

/// Describes a topic that the request names. With `creates`, a missing one needs the right to create it.
fn one(cx: &RequestContext, image: &Image, asked: &MetadataRequestTopic, creates: bool) -> MetadataResponseTopic {
    let failed = |error: ErrorCode| MetadataResponseTopic::default().with_error_code(error.code());
    let may_describe = |name: &str| cx.allows(Operation::Describe, Resource::topic(name));
    // A client that requests a topic by id may send an empty name instead of null, as Java's consumers do.
    let Some(name) = asked.name.as_ref().filter(|_| asked.topic_id.is_nil()) else {
        let error = match image.topic_by_id(TopicId::new(asked.topic_id)) {
            Some(topic) if may_describe(&topic.name) => return describe(image, topic),
            Some(_) => ErrorCode::TopicAuthorizationFailed,
            None => ErrorCode::UnknownTopicId,
        };
        return failed(error).with_name(None).with_topic_id(asked.topic_id);
    };
    if !may_describe(name) {
        return failed(ErrorCode::TopicAuthorizationFailed).with_name(Some(name.clone()));
    }
    let error = match image.topic(name) {
        Some(topic) => return describe(image, topic),
        None if creates && !cx.may_create(name) => ErrorCode::TopicAuthorizationFailed,
        None if check_topic_name(name).is_err() => ErrorCode::InvalidTopicException,
        None => ErrorCode::UnknownTopicOrPartition,
    };
    failed(error).with_name(Some(name.clone())).with_is_internal(is_internal_topic(name))
}

fn describe(image: &Image, topic: &Topic) -> MetadataResponseTopic {
    let partitions = image.source(topic).numbered().map(|(index, partition)| {
        let led = image.broker(partition.leader).is_some_and(|broker| !broker.fenced);
        let error = if led { ErrorCode::None } else { ErrorCode::LeaderNotAvailable };
        let offline: Vec<_> =
            partition.replicas.iter().copied().filter(|node| !image.is_online(partition, *node)).collect();
        MetadataResponsePartition::default()
            .with_error_code(error.code())
            .with_partition_index(index.get())
            .with_leader_id(BrokerId(if led { partition.leader.get() } else { -1 }))
            .with_leader_epoch(partition.leader_epoch.get())
            .with_replica_nodes(broker_ids(&partition.replicas))
            .with_isr_nodes(broker_ids(&partition.isr))
            .with_offline_replicas(broker_ids(&offline))
    });
    MetadataResponseTopic::default()
        .with_name(Some(TopicName(text(&topic.name))))
        .with_topic_id(topic.id.get())
        .with_is_internal(topic.internal)
        .with_partitions(partitions.collect())
}

/// Creates missing topics with the broker's defaults, in the background. Skips topics that are already being created,
/// and names that differ from an existing one only in '.' and '_'.
fn create_missing<'a>(
    cx: &RequestContext,
    image: &Image,
    names: impl Iterator<Item = &'a str>,
    turn: Option<OwnedMutexGuard<()>>,
) {
    let context = &cx.server;
    let missing = names.filter(|name| image.colliding_topic(name).is_none() && check_topic_name(name).is_ok());
    let missing = missing.filter(|name| !InternalTopic::of(name).is_some_and(InternalTopic::is_only_for_nodes));
    let missing = missing.filter(|name| context.cluster.check_unreserved(name).is_ok());
    let (guarded, missing): (Vec<&str>, Vec<&str>) = missing.partition(|name| image.is_guarded(name));
    report_guarded(context, &guarded);
    let command = |name| Command::CreateTopics { topics: vec![default_topic(context, name)] };
    let is_admitted =
        |name: &&'a str| !lock(&context.creating).contains(*name) && cx.admit_mutation(|| command(*name)).is_ok();
    let missing: Vec<_> = missing.into_iter().filter(is_admitted).collect();
    let names: Vec<String> = {
        let mut creating = lock(&context.creating);
        missing.into_iter().filter(|name| creating.insert((*name).to_owned())).map(str::to_owned).collect()
    };
    if names.is_empty() {
        return;
    }
    let cx = cx.clone();
    let task = async move {
        let mut turn = turn;
        let context = &cx.server;
        // Between two parts, other changes of the metadata can take effect.
        for part in names.chunks(PART) {
            create(&cx, part).await;
            // The opening of logs must not hold up the caller's other requests.
            drop(turn.take_if(|_| part.last() == names.last()));
            let names: Vec<_> = part.iter().map(String::as_str).collect();
            context.partitions.opened(context.cluster.image().index(), &names).await;
            let mut creating = lock(&context.creating);
            for name in part {
                creating.remove(name);
            }
        }
    };
    tokio::spawn(task);
}

/// Logs why topics are not created, at most once in [`REPORT_EVERY`], because clients repeat their requests.
fn report_guarded(context: &Context, names: &[&str]) {
    let Some(topic) = names.first() else { return };
    let mut last = lock(&context.guarded_reported);
    if last.is_none_or(|last| last.elapsed() >= REPORT_EVERY) {
        *last = Some(Instant::now());
        tracing::warn!(
            topic,
            others = names.len() - 1,
            "a client asks for a topic that had plugins when it was deleted; it is not created automatically, because its records \
             would be stored without them: apply the topic's file, or create the topic explicitly",
        );
    }
}

async fn create(cx: &RequestContext, names: &[String]) {
    let context = &cx.server;
    let mut ordinary = Vec::with_capacity(names.len());
    for name in names {
        // The topic of a coordinator has its own configs, so the coordinator creates it.
        let created = match name.as_str() {
            CONSUMER_OFFSETS => context.groups.coordinator_of("").await.map_err(|error| error.to_string()),
            TRANSACTION_STATE => context.transactions.coordinator_of("").await.map_err(|error| error.to_string()),
            millrace_metadata::SHARE_GROUP_STATE if cx.require(millrace_metadata::Feature::Share).is_err() => continue,
            millrace_metadata::SHARE_GROUP_STATE => {
                context.groups.share_states().coordinator_of("").await.map_err(|error| error.to_string())
            }
            _ => {
                ordinary.push(name);
                continue;
            }
        };
        if let Err(error) = created {
            tracing::warn!(topic = name, %error, "the topic could not be created for a client");
        }
    }
    if ordinary.is_empty() {
        return;
    }
    let topics = ordinary.iter().map(|name| default_topic(context, name)).collect();
    match context.cluster.propose(Command::CreateTopics { topics }).await {
        Ok(Response::Created(created)) => {
            let mut refused = Vec::new();
            for (name, outcome) in ordinary.iter().zip(created) {
                match outcome {
                    Ok(_) => {
                        tracing::info!(topic = name, "topic created because a client asked for it");
                        cx.changed(&format!("topic {name}"));
                    }
                    Err(ApplyError::TopicExists { .. }) => {}
                    Err(error) => refused.push((name, error)),
                }
            }
            if let Some((name, error)) = refused.first() {
                let others = refused.len() - 1;
                tracing::warn!(topic = name, others, %error, "topics could not be created for a client");
            }
        }
        Ok(_) => {}
        Err(error) => tracing::warn!(topics = ?ordinary, %error, "topics could not be created for a client"),
    }
}

//! CreateTopics (19), versions 2 to 7.
//!
//! Each topic succeeds or fails independently. With `validate_only` the command is only checked against the current metadata.
//! From version 5 on the response contains the number of partitions and replicas and the configs of each topic. The
//! partitions of a created topic are open when the response is sent. A timeout of zero or less fails at once, as in Kafka; a
//! positive one is ignored, because the creation takes milliseconds.

use super::errors::{self, Failure};
use super::once::first_of_each;
use super::{Context, RequestContext, node_ids, text};
use millrace_access::{Operation, Resource};
use millrace_config::kafka_keys::{KeyError, describe_topic, validate_tiering, validate_topic};
use millrace_metadata::{ApplyError, Command, CreatedTopic, InternalTopic, NewTopic, Placement, Response};
use millrace_model::{IntoOrdered as _, Message, PartitionId, TopicId};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use millrace_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult, CreateTopicsResponse,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The name of the log of Kafka's controller.
const METADATA_TOPIC: &str = "__cluster_metadata";

pub(super) async fn handle(cx: RequestContext, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let context = &cx.server;
    if request.timeout_ms <= 0 {
        // Kafka checks the timeout before it checks the topics.
        let failed = |topic: &CreatableTopic| {
            let result = CreatableTopicResult::default().with_name(topic.name.clone());
            failed(result, ErrorCode::RequestTimedOut, "").with_error_message(None)
        };
        return CreateTopicsResponse::default().with_topics(request.topics.iter().map(failed).collect());
    }
    // A topic that the request names twice gets one error.
    let decide = |(topic, is_repeated): (&'_ CreatableTopic, bool)| match is_repeated {
        true => refuse("Duplicate topic name."),
        false if cx.may_create(&topic.name) => new_topic(context, topic).and_then(|new| {
            let command = || Command::CreateTopics { topics: vec![new.clone()] };
            if request.validate_only { Ok(new) } else { cx.admit_mutation(command).map(|()| new) }
        }),
        false => Err((ErrorCode::TopicAuthorizationFailed, "Authorization failed.".to_owned())),
    };
    let mut decided: Vec<_> =
        first_of_each(&request.topics, |&topic| Some(&topic.name)).into_iter().map(|it| (it.0, decide(it))).collect();
    let turn = cx.admission_turn().await;
    let mut planned = context.cluster.image();
    for (_, outcome) in &mut decided {
        let Ok(new) = outcome else { continue };
        let command = || Command::CreateTopics { topics: vec![new.clone()] };
        if let Err(failure) = cx.ask_hooks(&mut planned, &new.name, command).await {
            *outcome = Err(failure);
        }
    }
    let topics = decided.iter().filter_map(|(_, new)| new.as_ref().ok().cloned()).collect();
    let mut outcomes = create(context, topics, request.validate_only, turn).await.into_iter();
    let results = decided.into_iter().map(|(topic, new)| {
        let nothing = || Err((ErrorCode::InvalidRequest, "The topic was not created.".into()));
        // The checks before the command name only the requested topic.
        let new = new.map_err(|(code, reason): Failure| (code, Message::own(reason)));
        let outcome = new.and_then(|new| Ok((outcomes.next().unwrap_or_else(nothing)?, new.config)));
        let result = CreatableTopicResult::default().with_name(topic.name.clone());
        if outcome.is_ok() && !request.validate_only {
            cx.changed(&format!("topic {}", topic.name.as_str()));
        }
        match outcome {
            Ok((created, config)) => succeeded(&cx, result, &created, &config),
            Err((code, reason)) => failed(result, code, &cx.hide_topics(&reason, topic.name.as_str())),
        }
    });
    CreateTopicsResponse::default().with_topics(results.collect())
}

fn refuse<T>(reason: &str) -> Result<T, Failure> {
    Err((ErrorCode::InvalidRequest, reason.to_owned()))
}

/// Returns a new topic with the broker's defaults.
pub(super) fn default_topic(context: &Context, name: &str) -> NewTopic {
    let placement = Placement::Spread {
        partitions: i32::try_from(context.settings.default_partitions).unwrap_or(1),
        factor: i16::try_from(context.settings.default_replication_factor).unwrap_or(1),
        seed: context.random.u64(),
    };
    let id = TopicId::new(context.random.uuid());
    NewTopic { id, name: name.to_owned(), placement, config: BTreeMap::new(), attachments: Vec::new() }
}

fn new_topic(context: &Context, requested: &CreatableTopic) -> Result<NewTopic, Failure> {
    if requested.name.as_str() == METADATA_TOPIC {
        return refuse("Creation of internal topic __cluster_metadata is prohibited.");
    }
    let internal = InternalTopic::of(&requested.name);
    if let Some(internal) = internal.filter(|it| it.is_only_for_nodes()) {
        return refuse(&internal.refusal(&requested.name, "only the nodes create it"));
    }
    let unreserved = context.cluster.check_unreserved(&requested.name);
    unreserved.map_err(|reserved| (ErrorCode::PolicyViolation, reserved.to_string()))?;
    let mut topic = default_topic(context, &requested.name);
    topic.config = config(requested).map_err(|error| (ErrorCode::InvalidConfig, error.to_string()))?;
    let image = context.cluster.image();
    // The answer for a topic that exists is that it exists.
    if image.topic(&topic.name).is_none() {
        let checked = validate_tiering(&image, &topic.name, &topic.config, &context.keys_in(&image));
        checked.map_err(|error| (ErrorCode::InvalidConfig, error.to_string()))?;
    }
    let checked = internal.map_or(Ok(()), |it| it.check_configs(&topic.name, &BTreeMap::new(), &topic.config));
    checked.map_err(|error| (ErrorCode::PolicyViolation, error.to_string()))?;
    if requested.assignments.is_empty() {
        if let Placement::Spread { partitions, factor, .. } = &mut topic.placement {
            if requested.num_partitions != -1 {
                *partitions = requested.num_partitions;
            }
            if requested.replication_factor != -1 {
                *factor = requested.replication_factor;
            }
        }
        return Ok(topic);
    }
    if requested.replication_factor != -1 {
        return refuse("A manual partition assignment was specified, but replication factor was not set to -1.");
    }
    if requested.num_partitions != -1 {
        return refuse("A manual partition assignment was specified, but numPartitions was not set to -1.");
    }
    let mut assigned = BTreeMap::new();
    for partition in &requested.assignments {
        let nodes = node_ids(&partition.broker_ids);
        if assigned.insert(PartitionId::new(partition.partition_index), nodes).is_some() {
            let reason =
                format!("Found multiple manual partition assignments for partition {}", partition.partition_index);
            return Err((ErrorCode::InvalidReplicaAssignment, reason));
        }
    }
    topic.placement = Placement::Assigned(assigned);
    Ok(topic)
}

fn config(requested: &CreatableTopic) -> Result<BTreeMap<String, String>, KeyError> {
    let nulls = requested.configs.iter().filter(|config| config.value.is_none()).map(|config| config.name.as_str());
    let nulls: Vec<&str> = nulls.collect();
    if !nulls.is_empty() {
        return Err(KeyError::Null { names: nulls.join(",") });
    }
    let named = requested.configs.iter();
    let set = named.filter_map(|config| Some((config.name.to_string(), config.value.as_ref()?.to_string())));
    let set: BTreeMap<String, String> = set.into_map();
    validate_topic(&set)?;
    Ok(set)
}

async fn create(
    context: &Arc<Context>,
    topics: Vec<NewTopic>,
    validate_only: bool,
    turn: Option<tokio::sync::OwnedMutexGuard<()>>,
) -> Vec<Result<CreatedTopic, (ErrorCode, Message)>> {
    if topics.is_empty() {
        return Vec::new();
    }
    let count = topics.len();
    let command = Command::CreateTopics { topics };
    let response = if validate_only {
        let image = context.cluster.image();
        image.apply(image.index() + 1, &command).1.map_err(|error| (errors::apply(&error), Message::of(&error)))
    } else {
        context.cluster.propose(command).await.map_err(|error| (errors::propose(&error), Message::of(&error)))
    };
    drop(turn);
    match response {
        Ok(Response::Created(created)) => {
            if !validate_only {
                // Another request may have created a topic a moment ago. This client then uses it at once, too.
                let names = created.iter().filter_map(|outcome| match outcome {
                    Ok(CreatedTopic { name, .. }) | Err(ApplyError::TopicExists { name }) => Some(name.as_str()),
                    Err(_) => None,
                });
                let names: Vec<_> = names.collect();
                context.partitions.opened(context.cluster.image().index(), &names).await;
            }
            let refused = |error: ApplyError| (errors::apply(&error), Message::of(&error));
            created.into_iter().map(|created| created.map_err(refused)).collect()
        }
        Ok(_) => Vec::new(),
        Err(refused) => vec![Err(refused); count],
    }
}

fn failed(result: CreatableTopicResult, code: ErrorCode, reason: &str) -> CreatableTopicResult {
    result
        .with_error_code(code.code())
        .with_error_message(Some(text(reason)))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
}

fn succeeded(
    cx: &RequestContext,
    result: CreatableTopicResult,
    created: &CreatedTopic,
    config: &BTreeMap<String, String>,
) -> CreatableTopicResult {
    let result = result.with_topic_id(created.id.get()).with_error_message(None);
    if cx.version < 5 {
        return result;
    }
    if !cx.would_allow(Operation::DescribeConfigs, Resource::topic(&created.name)) {
        return result.with_topic_config_error_code(ErrorCode::TopicAuthorizationFailed.code());
    }
    let configs = describe_topic(config, &cx.server.keys_in(&cx.server.cluster.image()))
        .unwrap_or_default()
        .into_iter()
        .map(|entry| {
            CreatableTopicConfigs::default()
                .with_name(text(entry.name))
                .with_value(entry.value.map(text))
                .with_read_only(entry.read_only)
                .with_config_source(entry.source.wire())
                .with_is_sensitive(entry.sensitive)
        });
    result
        .with_num_partitions(created.partitions)
        .with_replication_factor(created.replication_factor)
        .with_configs(Some(configs.collect()))
}

//! What the operations on topics and groups share: they send Kafka's requests with the rights of their caller, so that the rules
//! and the errors stand only in the handlers of these requests.

use crate::{ControlError, Guard, required};
use futures::future::BoxFuture;
use millrace_access::hooks::HookFailure;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{ConfigInfo, ConfigSource, ErrorKind, ExpectQuery, Revision};
use millrace_client::{Client, ClientError, ConfigOwner, OffsetSpec, PartitionRef, Retry};
use millrace_config::kafka_keys::{Source, broker_key, describe_group, describe_topic, schema_keys};
use millrace_group_reader::known_offsets;
use millrace_metadata::{Image, Topic};
use millrace_model::{Message, PartitionId, Sentence, message};
use millrace_protocol::ErrorCode;
use millrace_topic_io::TopicIo;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The time in which the leaders must name the offsets that a change needs.
const OFFSETS_LIMIT: Duration = Duration::from_secs(10);
/// How long requests are repeated while leaders or coordinators change.
pub const RETRY: Duration = Duration::from_secs(15);

/// Returns the error of a request that cannot be carried out.
pub fn refusal(kind: ErrorKind, reason: impl Sentence) -> ControlError {
    ControlError::Other { kind, reason: message!("{:.1000}", Into::<Message>::into(reason)) }
}

/// Converts the error of a Kafka request about a subject such as `the topic orders`.
pub fn failure(subject: &Message, error: &ClientError) -> ControlError {
    use ErrorCode::{
        GroupIdNotFound, InvalidConfig, InvalidGroupId, InvalidPartitions, InvalidReplicationFactor, InvalidRequest,
        InvalidTopicException, NonEmptyGroup, OffsetOutOfRange, PolicyViolation, RequestTimedOut, TopicAlreadyExists,
        TopicDeletionDisabled, UnknownMemberId, UnknownTopicOrPartition,
    };
    let message = error.response().and_then(|response| response.message.clone()).filter(|it| !it.is_empty());
    let (kind, next) = match error.code() {
        _ if error.lacks_right() => (ErrorKind::Forbidden, "; ask an administrator for the right"),
        Some(UnknownTopicOrPartition | GroupIdNotFound) => (ErrorKind::NotFound, ""),
        Some(NonEmptyGroup | UnknownMemberId) => {
            (ErrorKind::Conflict, "; a member has joined, so stop it and try again")
        }
        Some(TopicAlreadyExists | PolicyViolation | TopicDeletionDisabled | OffsetOutOfRange) => {
            (ErrorKind::Conflict, "")
        }
        Some(
            InvalidConfig
            | InvalidGroupId
            | InvalidPartitions
            | InvalidReplicationFactor
            | InvalidRequest
            | InvalidTopicException,
        ) => (ErrorKind::InvalidRequest, ""),
        Some(RequestTimedOut) if message.as_deref().is_some_and(HookFailure::is_in) => (ErrorKind::Unavailable, ""),
        Some(RequestTimedOut) => (ErrorKind::TimedOut, "; it may still take effect"),
        _ => (ErrorKind::Unavailable, "; look at the problems of the cluster, and try again"),
    };
    // Kafka's port has rendered its message for the caller, for whom the client acts.
    let reason = message.map_or_else(|| Message::of(error), |text| Message::own(text.trim_end_matches('.').to_owned()));
    refusal(kind, message!("{subject:.300}: {reason:.600}{next}", next = Message::from(next)))
}

/// Returns a partition of a topic or a view for a request. The client finds the leader by the id, which is that of the source.
pub fn partition_of(image: &Image, topic: &Topic, index: i32) -> PartitionRef {
    PartitionRef { topic: topic.name.as_str().into(), topic_id: image.source(topic).id, index: PartitionId::new(index) }
}

/// Returns the chosen partitions of a topic in order, or all.
pub fn chosen(image: &Image, topic: &Topic, chosen: Option<&[i32]>) -> Result<Vec<PartitionRef>, ControlError> {
    let all = 0..i32::try_from(image.source(topic).partitions.len()).unwrap_or(i32::MAX);
    let indexes = chosen.map_or_else(|| BTreeSet::from_iter(all.clone()), |it| it.iter().copied().collect());
    if let Some(other) = indexes.iter().find(|index| !all.contains(index)) {
        let reason = message!("{} has no partition {other}; it has 0 to {}", topic.name, all.end - 1);
        return Err(refusal(ErrorKind::NotFound, reason));
    } else if indexes.is_empty() {
        let reason = message!("the list of the partitions of {} is empty; leave it out to choose all", topic.name);
        return Err(refusal(ErrorKind::InvalidRequest, reason));
    }
    Ok(indexes.into_iter().map(|index| partition_of(image, topic, index)).collect())
}

/// Like [`known_offsets`], for a change, which needs all of them.
pub fn offsets<'a>(
    client: &'a Client,
    partitions: &'a [PartitionRef],
    spec: OffsetSpec,
) -> BoxFuture<'a, Result<Vec<i64>, ControlError>> {
    Box::pin(async move {
        match known_offsets(client, partitions, spec, OFFSETS_LIMIT).await {
            (_, Some(error)) => Err(failure(&message!("nothing has changed, because offsets are not known"), &error)),
            (found, None) => Ok(found.into_iter().flatten().collect()),
        }
    })
}

/// Returns a Kafka client with the rights of a caller.
pub fn client_for(io: &Option<Arc<TopicIo>>, caller: &Caller) -> Result<Client, ControlError> {
    Ok(required(io)?.client.acting_for(caller))
}

/// Returns all configs of a topic, a group or a broker, or none if the caller may not describe them.
pub fn configs<'a>(
    guard: &'a Guard,
    (io, image): (&'a TopicIo, &'a Image),
    caller: &'a Caller,
    owner: ConfigOwner,
    name: &'a str,
) -> BoxFuture<'a, Result<Vec<ConfigInfo>, ControlError>> {
    Box::pin(async move {
        let (keys, none) = (io.broker_keys(image), BTreeMap::new());
        let (resource, defaults, unlisted) = match owner {
            ConfigOwner::Topic => (Resource::topic(name), describe_topic(&none, &keys), schema_keys()),
            ConfigOwner::Group => (Resource::group(name), describe_group(name, &none, &keys), &[][..]),
            ConfigOwner::Broker => (Resource::CLUSTER, Ok(Vec::new()), &[][..]),
        };
        if !guard.may(caller, Operation::DescribeConfigs, resource) {
            return Ok(Vec::new());
        }
        let described = io.client.acting_for(caller).describe_configs(owner, name).await;
        let described = described.map_err(|error| failure(&message!("the configs of {name}"), &error))?;
        // Kafka's response has the keys that Kafka does not know only if they are set.
        let unlisted = unlisted.iter().map(|key| (key.name, key.default.map(str::to_owned), key.documentation()));
        let defaults = defaults.unwrap_or_default().into_iter().map(|it| (it.name, it.value, it.documentation));
        let mut all = BTreeMap::new();
        for (name, default, description) in defaults.chain(unlisted) {
            let (value, source, description) = (default.clone(), ConfigSource::Default, description.to_owned());
            all.insert(name.to_owned(), ConfigInfo { name: name.to_owned(), value, source, default, description });
        }
        for config in described {
            let (name, description) =
                (config.name.to_string(), config.documentation.as_deref().unwrap_or_default().into());
            let (value, source) = (config.value.as_deref().map(str::to_owned), source(config.config_source));
            let default = match owner {
                ConfigOwner::Broker => broker_key(&name).and_then(|key| key.default).map(str::to_owned),
                _ => all.remove(&name).and_then(|it| it.default),
            };
            all.insert(name.clone(), ConfigInfo { name, value, source, default, description });
        }
        Ok(all.into_values().collect())
    })
}

fn source(wire: i8) -> ConfigSource {
    let all = [
        (Source::Topic, ConfigSource::Own),
        (Source::Group, ConfigSource::Own),
        (Source::DynamicBroker, ConfigSource::Broker),
        (Source::DynamicCluster, ConfigSource::Cluster),
        (Source::StaticBroker, ConfigSource::NodeFile),
    ];
    all.into_iter().find(|(source, _)| source.wire() == wire).map_or(ConfigSource::Default, |(_, source)| source)
}

/// Returns the error of a request that is wrong in itself.
pub fn invalid(reason: impl Sentence) -> ControlError {
    ControlError::Other { kind: ErrorKind::InvalidRequest, reason: reason.into() }
}

/// Refuses a change if its caller expects another revision of its subject, which is such as `the user shop`.
pub fn require_revision(query: &ExpectQuery, present: &Revision, subject: &Message) -> Result<(), ControlError> {
    let Some(expected) = query.expect.as_ref().filter(|expected| *expected != present) else { return Ok(()) };
    let cause = if *expected == Revision::default() { "exists already" } else { "has changed since it was shown" };
    Err(refusal(
        ErrorKind::Conflict,
        message!("nothing was changed, because {subject:.300} {cause}; look at it first", cause = Message::from(cause)),
    ))
}

/// Returns the topic with this name.
pub fn existing<'a>(image: &'a Image, name: &str) -> Result<&'a Topic, ControlError> {
    image.topic(name).map(|topic| &**topic).ok_or_else(|| unknown_topic(name))
}

/// Returns the error for a topic that does not exist.
pub fn unknown_topic(name: &str) -> ControlError {
    ControlError::UnknownTopic(format!("{name:.250}"))
}

/// Repeats a request until it succeeds or [`RETRY`] is over.
pub async fn retried<T, E, F: Future<Output = Result<T, E>>>(request: impl Fn() -> F) -> Result<T, E> {
    Retry::within(RETRY).run(request).await
}

//! DeleteTopics (20), versions 1 to 6.
//!
//! Up to version 5 the request names topics; from version 6 on it identifies each by name or by id, but not by both.
//! In a cluster that owns a bucket, the deletion first waits a few seconds for a restore point.
//! A topic with dependents is refused, unless they are overridden (`metadata/dependents.rs`).

use super::errors::{self, Failure};
use super::once::first_of_each;
use super::{RequestContext, last_point, text};
use millrace_access::hooks::NotAdmitted;
use millrace_access::{Operation, Resource};
use millrace_metadata::{Command, HookKind, Image, Response};
use millrace_model::{IntoOrdered as _, TopicId, duration_of};
use millrace_protocol::messages::TopicName;
use millrace_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use millrace_protocol::messages::delete_topics_response::{DeletableTopicResult, DeleteTopicsResponse};
use millrace_protocol::node::CASCADE_TAG;
use millrace_protocol::{ErrorCode, StrBytes};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// A topic of the request.
struct Given {
    name: Option<TopicName>,
    id: Uuid,
    outcome: Result<TopicId, Failure>,
}

pub(super) async fn handle(cx: RequestContext, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let context = &cx.server;
    let image = context.cluster.image();
    let given: Vec<Given> = if cx.version >= 6 {
        request.topics.iter().map(|topic| given(&cx, &image, topic)).collect()
    } else {
        request.topic_names.iter().map(|name| named(&cx, &image, name)).collect()
    };
    if request.timeout_ms <= 0 {
        let failed =
            |given: Given| result(given.name, given.id, ErrorCode::RequestTimedOut, "").with_error_message(None);
        return DeleteTopicsResponse::default().with_responses(given.into_iter().map(failed).collect());
    }
    let given = refuse_doubles(given);
    if !context.settings.delete_topics {
        let code = if cx.version < 3 { ErrorCode::InvalidRequest } else { ErrorCode::TopicDeletionDisabled };
        let results = given.into_iter().map(|given| result(given.name, given.id, code, "Topic deletion is disabled."));
        return DeleteTopicsResponse::default().with_responses(results.collect());
    }
    let mut given = refuse_used(&image, given);
    let cascade = request.unknown_tagged_fields.contains_key(&CASCADE_TAG);
    let command = |id: TopicId| cx.overriding(&image, Command::DeleteTopics { topics: vec![id] }, cascade);
    for one in &mut given {
        let admit = |id: TopicId| cx.admit_mutation(|| command(id)).map(|()| id);
        one.outcome = one.outcome.clone().and_then(admit);
    }
    if image.has_hook(HookKind::Admit) {
        ask_hooks(&cx, &image, &mut given, cascade).await;
    }
    let mut deleted = delete(&cx, ids(&given), cascade, duration_of(request.timeout_ms)).await.into_iter();
    let results = given.into_iter().map(|given| {
        let outcome = given.outcome.and_then(|id| match deleted.next() {
            Some(Ok(name)) => Ok((id, name)),
            Some(Err(refused)) => Err(refused),
            None => Err((ErrorCode::UnknownServerError, String::new())),
        });
        match outcome {
            Ok((id, name)) => DeletableTopicResult::default().with_name(Some(TopicName(name))).with_topic_id(id.get()),
            Err((code, reason)) => result(given.name, given.id, code, &reason),
        }
    });
    DeleteTopicsResponse::default().with_responses(results.collect())
}

/// Refuses the deletions to which a hook objects. A topic that another one of the request uses is asked about after that one.
async fn ask_hooks(cx: &RequestContext, image: &Arc<Image>, given: &mut [Given], cascade: bool) {
    let mut planned = Arc::clone(image);
    let mut open = Vec::from_iter(given.iter_mut().filter_map(|one| Some((one.outcome.clone().ok()?, one))));
    loop {
        let count = open.len();
        let mut failed = Vec::new();
        for (id, one) in open {
            let name = image.topic_by_id(id).map_or("", |topic| &topic.name);
            let command = cx.overriding(image, Command::DeleteTopics { topics: vec![id] }, cascade);
            let admitted = cx.server.authorizer.admit(&mut planned, &cx.caller, &command).await;
            one.outcome = admitted.as_ref().map(|()| id).map_err(|error| cx.not_admitted(error, name));
            if matches!(admitted, Err(NotAdmitted::Invalid(_))) {
                failed.push((id, one));
            }
        }
        if failed.is_empty() || failed.len() == count {
            return;
        }
        open = failed;
    }
}

fn result(name: Option<TopicName>, id: Uuid, code: ErrorCode, reason: &str) -> DeletableTopicResult {
    DeletableTopicResult::default()
        .with_name(name)
        .with_topic_id(id)
        .with_error_code(code.code())
        .with_error_message(Some(text(reason)))
}

fn ids(given: &[Given]) -> Vec<TopicId> {
    given.iter().filter_map(|given| given.outcome.as_ref().ok().copied()).collect()
}

/// Refuses the internal topics that are in use, with the error code of a policy.
fn refuse_used(image: &Image, mut given: Vec<Given>) -> Vec<Given> {
    let internal = image.internal_topics_in_use(&ids(&given));
    for one in &mut given {
        if let Some(error) = one.outcome.as_ref().ok().and_then(|id| internal.get(id)) {
            one.outcome = Err((ErrorCode::PolicyViolation, error.to_string()));
        }
    }
    given
}

/// Returns one error for a topic that the request names twice.
fn refuse_doubles(given: Vec<Given>) -> Vec<Given> {
    let once =
        first_of_each(given, |given| given.name.clone()).into_iter().map(|(given, is_repeated)| match is_repeated {
            true => Given { outcome: Err((ErrorCode::InvalidRequest, "Duplicate topic name.".to_owned())), ..given },
            false => given,
        });
    once.collect()
}

/// Returns true if the caller may do this with a topic, which the right to delete on the cluster includes.
fn may(cx: &RequestContext, operation: Operation, topic: &str) -> bool {
    cx.holds_on_cluster(Operation::Delete) || cx.allows(operation, Resource::topic(topic))
}

fn unauthorized() -> Result<TopicId, Failure> {
    Err((ErrorCode::TopicAuthorizationFailed, errors::TOPIC_AUTHORIZATION_FAILED.to_owned()))
}

fn named(cx: &RequestContext, image: &Image, name: &TopicName) -> Given {
    let outcome = match image.topic(name) {
        _ if !may(cx, Operation::Describe, name) => unauthorized(),
        Some(topic) if may(cx, Operation::Delete, name) => Ok(topic.id),
        Some(_) => unauthorized(),
        None => Err((ErrorCode::UnknownTopicOrPartition, errors::UNKNOWN_TOPIC_OR_PARTITION.to_owned())),
    };
    Given { name: Some(name.clone()), id: Uuid::nil(), outcome }
}

fn given(cx: &RequestContext, image: &Image, topic: &DeleteTopicState) -> Given {
    let invalid = |reason: &str| Err((ErrorCode::InvalidRequest, reason.to_owned()));
    let outcome = match (&topic.name, topic.topic_id) {
        (Some(name), id) if id.is_nil() => return named(cx, image, name),
        (Some(_), _) => invalid("You may not specify both topic name and topic id."),
        (None, id) if id.is_nil() => invalid("Neither topic name nor id were specified."),
        (None, id) => match image.topic_by_id(TopicId::new(id)) {
            Some(topic) if may(cx, Operation::Delete, &topic.name) => Ok(topic.id),
            Some(topic) => {
                let name = cx.sees(&topic.name).then(|| TopicName(text(&topic.name)));
                return Given { name, id, outcome: unauthorized() };
            }
            None => Err((ErrorCode::UnknownTopicId, "This server does not host this topic ID.".to_owned())),
        },
    };
    Given { name: topic.name.clone(), id: topic.topic_id, outcome }
}

/// Deletes topics. Returns their names, in the order of the ids.
async fn delete(
    cx: &RequestContext,
    topics: Vec<TopicId>,
    cascade: bool,
    timeout: Duration,
) -> Vec<Result<StrBytes, Failure>> {
    if topics.is_empty() {
        return Vec::new();
    }
    let (count, awaited) = (topics.len(), topics.iter().copied().into_set());
    let before = cx.server.cluster.image();
    let command = cx.overriding(&before, Command::DeleteTopics { topics: topics.clone() }, cascade);
    match last_point::delete(&cx.server, &topics, command.clone(), timeout).await {
        Ok(Response::Deleted(deleted)) => {
            cx.audit_stops(&before, &command);
            deleted.iter().flatten().for_each(|topic| cx.changed(&format!("topic {}", topic.name)));
            let index = cx.server.cluster.image().index();
            cx.server.partitions.topics_in_line_with(index, &awaited).await;
            let outcomes = deleted.into_iter().zip(&topics).map(|(deleted, id)| {
                let name = before.topic_by_id(*id).map_or("", |topic| &topic.name);
                deleted.map(|it| text(it.name)).map_err(|error| (errors::apply(&error), cx.explain(&error, name)))
            });
            outcomes.collect()
        }
        Ok(_) => Vec::new(),
        Err(error) => vec![Err((errors::propose(&error), error.to_string())); count],
    }
}

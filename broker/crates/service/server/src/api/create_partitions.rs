//! CreatePartitions (37), versions 0 to 3: adds partitions to topics.
//!
//! Each topic succeeds or fails independently. The new partitions are open when the response is sent. With `validate_only`
//! the command is only checked against the current metadata.

use super::once::first_of_each;
use super::{RequestContext, errors, node_ids, text};
use millrace_access::{Operation, Resource};
use millrace_metadata::{ApplyError, Command, CreatedTopic, Image, InternalTopic, NewPartitions, Response};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::CreatePartitionsRequest;
use millrace_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use millrace_protocol::messages::create_partitions_response::{CreatePartitionsResponse, CreatePartitionsTopicResult};
use millrace_protocol::node::CASCADE_TAG;

type Refused = (ErrorCode, Option<String>);

pub(super) async fn handle(cx: RequestContext, request: CreatePartitionsRequest) -> CreatePartitionsResponse {
    if request.timeout_ms <= 0 {
        let failed = |topic: &CreatePartitionsTopic| {
            let result = CreatePartitionsTopicResult::default().with_name(topic.name.clone()).with_error_message(None);
            result.with_error_code(ErrorCode::RequestTimedOut.code())
        };
        return CreatePartitionsResponse::default().with_results(request.topics.iter().map(failed).collect());
    }
    let _turn = cx.admission_turn().await;
    let image = cx.server.cluster.image();
    let cascade = request.unknown_tagged_fields.contains_key(&CASCADE_TAG);
    // A topic that the request names twice gets one error.
    let decide = |(topic, is_repeated): (&CreatePartitionsTopic, bool)| match is_repeated {
        true => Err((ErrorCode::InvalidRequest, Some("Duplicate topic name.".to_owned()))),
        false if cx.allows(Operation::Alter, Resource::topic(&topic.name)) => {
            let more = wanted(&image, topic, cx.server.random.u64())?;
            if !request.validate_only {
                // Without its overrides the command would fail in this check, and so count as nothing.
                let command = cx.overriding(&image, Command::CreatePartitions { topics: vec![more.clone()] }, cascade);
                let admitted = cx.admit_mutation(|| command);
                admitted.map_err(|(code, reason)| (code, Some(reason)))?;
            }
            Ok(more)
        }
        false => Err((ErrorCode::TopicAuthorizationFailed, None)),
    };
    let mut decided: Vec<_> =
        first_of_each(&request.topics, |&topic| Some(&topic.name)).into_iter().map(|it| (it.0, decide(it))).collect();
    let mut planned = std::sync::Arc::clone(&image);
    for (topic, outcome) in &mut decided {
        let Ok(more) = outcome else { continue };
        let command = || cx.overriding(&image, Command::CreatePartitions { topics: vec![more.clone()] }, cascade);
        if let Err((code, reason)) = cx.ask_hooks(&mut planned, &topic.name, command).await {
            *outcome = Err((code, Some(reason)));
        }
    }
    let topics = decided.iter().filter_map(|(_, wanted)| wanted.as_ref().ok().cloned()).collect();
    let mut outcomes = extend(&cx, &image, topics, request.validate_only, cascade).await.into_iter();
    let results = decided.into_iter().map(|(topic, wanted)| {
        let nothing = || Err((ErrorCode::UnknownServerError, None));
        let outcome = wanted.and_then(|_| outcomes.next().unwrap_or_else(nothing));
        let result = CreatePartitionsTopicResult::default().with_name(topic.name.clone());
        match outcome {
            Ok(_) => result.with_error_message(None),
            Err((code, reason)) => result.with_error_code(code.code()).with_error_message(reason.map(text)),
        }
    });
    CreatePartitionsResponse::default().with_results(results.collect())
}

fn wanted(image: &Image, topic: &CreatePartitionsTopic, seed: u64) -> Result<NewPartitions, Refused> {
    let Some(found) = image.topic(&topic.name) else {
        return Err((ErrorCode::UnknownTopicOrPartition, None));
    };
    if let Some(internal) = InternalTopic::of(&found.name) {
        let reason =
            internal.refusal(&found.name, "it cannot get more partitions; the broker would not find its records again");
        return Err((ErrorCode::PolicyViolation, Some(reason)));
    }
    let assignment = topic.assignments.as_ref().map(|all| all.iter().map(|it| node_ids(&it.broker_ids)).collect());
    Ok(NewPartitions { topic: found.id, total: topic.count, assignment, seed })
}

async fn extend(
    cx: &RequestContext,
    image: &Image,
    topics: Vec<NewPartitions>,
    validate_only: bool,
    cascade: bool,
) -> Vec<Result<CreatedTopic, Refused>> {
    // The caller has ALTER on these topics, which lets it describe them.
    let refused = |error: ApplyError| (errors::apply(&error), Some(cx.explain(&error, "")));
    let command = cx.overriding(image, Command::CreatePartitions { topics: topics.clone() }, cascade);
    if validate_only || topics.is_empty() {
        let image = image.overridden_by(&command);
        return topics.iter().map(|topic| image.check_partitions(topic).map_err(refused)).collect();
    }
    let count = topics.len();
    match cx.server.cluster.propose(command.clone()).await {
        Ok(Response::Created(created)) => {
            cx.audit_stops(image, &command);
            let names: Vec<_> = created.iter().flatten().map(|topic| topic.name.as_str()).collect();
            names.iter().for_each(|name| cx.changed(&format!("topic {name}")));
            cx.server.partitions.opened(cx.server.cluster.image().index(), &names).await;
            created.into_iter().map(|created| created.map_err(refused)).collect()
        }
        Ok(_) => Vec::new(),
        Err(error) => vec![Err((errors::propose(&error), Some(error.to_string()))); count],
    }
}

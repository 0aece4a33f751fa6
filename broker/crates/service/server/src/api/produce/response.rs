//! Encodes the response, or closes the connection if a request with acks=0 failed.

use super::{BatchState, Failure, Production, TopicBatches, batches_of, obstacles};
use crate::api::Context;
use crate::api::leaders::CurrentLeaders;
use crate::service::Outcome;
use millrace_access::Caller;
use millrace_model::{Offset, PartitionId};
use millrace_partition::RecordRejection;
use millrace_protocol::ErrorCode;
use millrace_protocol::produce_response::{ProduceResponse, Produced};

/// Maximum number of bytes of reasons that a response lists. A small batch can have a million records that are refused.
const MAX_REASON_BYTES: usize = 128 << 10;

/// Encodes the outcomes. None of them may have to be awaited any more.
pub(super) fn encode(mut production: Production) -> Outcome {
    obstacles::note_outcome(&production);
    if production.acks == 0 {
        return without_response(production);
    }
    super::closed::refuse(&mut production);
    if production.any(|batch| matches!(batch, BatchState::Done(Err(Failure { message: Some(_), .. })))) {
        hide_topics(&mut production);
    }
    let Production { context, connection, out, version, correlation, topics, .. } = production;
    let mut response = ProduceResponse::begin(out, version, correlation, topics.len());
    let mut leaders = CurrentLeaders::new(&context, connection.listener());
    let mut room = MAX_REASON_BYTES;
    for topic in &topics {
        response.topic(topic.id, &topic.name, topic.partitions.len());
        for (index, batch) in &topic.partitions {
            encode_partition(&context, &mut response, topic, *index, batch, &mut leaders, &mut room);
        }
        response.end_topic();
    }
    Outcome::Reply(response.finish(&leaders.endpoints()).into())
}

/// Takes the topics that the producer may not describe out of the messages, such as a dead-letter topic.
fn hide_topics(production: &mut Production) {
    let Some(caller) = production.caller.clone().map(Caller::Client) else { return };
    let image = production.context.cluster.image();
    let hidden = production.context.authorizer.hidden_topics(&image, &caller, "");
    for batch in batches_of(&mut production.topics) {
        if let BatchState::Done(Err(Failure { message: Some(message), .. })) = batch {
            *message = hidden.hide(message);
        }
    }
}

/// Returns the first refused records whose reasons fit into the room, and reduces it.
fn listed<'a>(records: &'a [RecordRejection], room: &mut usize) -> Vec<(i32, &'a str)> {
    let mut listed = Vec::new();
    for record in records {
        let size = record.reason.len() + size_of::<i32>();
        if size > *room {
            *room = 0;
            break;
        }
        *room -= size;
        listed.push((record.index, record.reason.as_str()));
    }
    listed
}

/// Encodes the outcome of one batch. `room` is the number of bytes that remain for reasons.
fn encode_partition(
    context: &Context,
    response: &mut ProduceResponse,
    topic: &TopicBatches,
    index: PartitionId,
    batch: &BatchState,
    leaders: &mut CurrentLeaders<'_>,
    room: &mut usize,
) {
    match batch {
        BatchState::Done(Ok(appended)) | BatchState::Uncommitted(appended, _) => response.partition(&Produced {
            base_offset: appended.base_offset,
            log_append_time: appended.log_append_time,
            log_start: appended.log_start,
            ..Produced::error(index, ErrorCode::None)
        }),
        BatchState::Done(Err(failure)) => {
            let records = listed(&failure.records, room);
            let full_disk = obstacles::full_disk(context, failure);
            response.partition(&Produced {
                records: &records,
                message: failure.message.as_deref().or(full_disk.as_deref()),
                current_leader: leaders.for_error(failure.error, (topic.id, topic.name.as_str()), index),
                log_start: failure.log_start.unwrap_or(Offset::new(-1)),
                ..Produced::error(index, failure.error)
            });
        }
        // The caller has awaited all batches, so these states do not occur.
        BatchState::Ready(..) | BatchState::Appending(..) | BatchState::Unverified(_) => {
            response.partition(&Produced::error(index, ErrorCode::UnknownServerError));
        }
    }
}

/// Returns the outcome of a request with acks=0. Its client can notice an error only if the connection closes.
fn without_response(production: Production) -> Outcome {
    let mut batches = production.topics.iter().flat_map(|topic| &topic.partitions);
    let failed = batches.find_map(|(index, batch)| match batch {
        BatchState::Done(Err(failure)) => Some((index, failure.error)),
        _ => None,
    });
    match failed {
        Some((index, error)) => Outcome::Close(format!("Produce with acks=0 failed for partition {index}: {error}")),
        None => Outcome::Silent(production.out),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reasons_of_all_refused_records_of_a_request_have_a_limit() {
        let refused = |index| RecordRejection { index, reason: "x".repeat(100) };
        let records: Vec<_> = (0..10_000).map(refused).collect();
        let mut room = MAX_REASON_BYTES;
        assert_eq!(listed(&records[..2], &mut room).len(), 2);
        let listed_later = (0..3).map(|_| listed(&records, &mut room).len()).sum::<usize>();
        assert_eq!(listed_later, MAX_REASON_BYTES / 104 - 2);
    }
}

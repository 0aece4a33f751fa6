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
        render_failures(&mut production);
    }
    let Production { context, connection, out, version, correlation, topics, .. } = production;
    let mut response = ProduceResponse::begin(out, version, correlation, topics.len());
    let mut leaders = CurrentLeaders::new(&context, connection.listener());
    for topic in &topics {
        response.topic(topic.id, &topic.name, topic.partitions.len());
        for (index, batch) in &topic.partitions {
            encode_partition(&context, &mut response, topic, *index, batch, &mut leaders);
        }
        response.end_topic();
    }
    Outcome::Reply(response.finish(&leaders.endpoints()).into())
}

/// Shortens the lists of refused records, and takes the topics that the producer may not describe out of all texts.
fn render_failures(production: &mut Production) {
    let caller = production.caller.clone().map(Caller::Client);
    let image = production.context.cluster.image();
    let authorizer = &production.context.authorizer;
    let hidden = caller.as_ref().map(|caller| authorizer.hidden_topics(&image, caller, ""));
    let mut room = MAX_REASON_BYTES;
    for batch in batches_of(&mut production.topics) {
        let BatchState::Done(Err(failure)) = batch else { continue };
        keep_fitting(&mut failure.records, &mut room);
        let Some(hidden) = &hidden else { continue };
        let reasons = failure.records.iter_mut().map(|record| &mut record.reason);
        for message in reasons.chain(&mut failure.message) {
            *message = hidden.render(message).into();
        }
    }
}

/// Keeps the first refused records whose reasons fit into the room, and reduces it.
fn keep_fitting(records: &mut Vec<RecordRejection>, room: &mut usize) {
    records.retain(|record| {
        let rest = room.checked_sub(record.reason.len() + size_of::<i32>());
        *room = rest.unwrap_or(0);
        rest.is_some()
    });
}

/// Encodes the outcome of one batch.
fn encode_partition(
    context: &Context,
    response: &mut ProduceResponse,
    topic: &TopicBatches,
    index: PartitionId,
    batch: &BatchState,
    leaders: &mut CurrentLeaders<'_>,
) {
    match batch {
        BatchState::Done(Ok(appended)) | BatchState::Uncommitted(appended, _) => response.partition(&Produced {
            base_offset: appended.base_offset,
            log_append_time: appended.log_append_time,
            log_start: appended.log_start,
            ..Produced::error(index, ErrorCode::None)
        }),
        BatchState::Done(Err(failure)) => {
            let records = Vec::from_iter(failure.records.iter().map(|record| (record.index, &*record.reason)));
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
        let refused = |index| RecordRejection { index, reason: "x".repeat(100).into() };
        let mut room = MAX_REASON_BYTES;
        let mut listed = |count: i32| {
            let mut records: Vec<_> = (0..count).map(refused).collect();
            keep_fitting(&mut records, &mut room);
            records.len()
        };
        assert_eq!(listed(2), 2);
        let listed_later = (0..3).map(|_| listed(10_000)).sum::<usize>();
        assert_eq!(listed_later, MAX_REASON_BYTES / 104 - 2);
    }
}

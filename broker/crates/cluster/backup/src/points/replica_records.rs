//! Lets a leader get records from the disk of another replica, which can have more of a tiered partition.

use super::messages::{ANSWER_TIME, Answer, ReplicaRecords, Request, Response};
use crate::Context;
use bytes::Bytes;
use millrace_cluster::Channel;
use millrace_model::{NodeId, Offset, TopicPartition};
use millrace_storage::AbortedTransaction;
use std::ops::Range;

/// The most bytes of a response with several batches. They take four times as much as JSON.
const RESPONSE_BYTES: u32 = 256 << 10;

/// Returns some records from the first of these offsets on, or `None` if the node does not have them or does not answer.
pub(crate) async fn ask_for_records(
    context: &Context,
    node: NodeId,
    at: TopicPartition,
    offsets: Range<Offset>,
) -> Option<(Bytes, Vec<AbortedTransaction>)> {
    let request = Request::Records { at, from: offsets.start, upto: offsets.end };
    let answer = context.cluster.ask_on_channel::<Answer>(Channel::RestorePoints, node, &request, ANSWER_TIME).await;
    let Ok(Ok(Response::Records(records))) = answer else { return None };
    let transaction = |(producer_id, first_offset, last_offset, last_stable_offset)| AbortedTransaction {
        producer_id,
        first_offset,
        last_offset,
        last_stable_offset,
    };
    Some((records.batches.into(), records.aborted.into_iter().map(transaction).collect()))
}

pub(super) async fn read(context: &Context, at: TopicPartition, from: Offset, upto: Offset) -> Answer {
    let handle = context.partitions.replica(at).ok_or("it has no such replica")?;
    // A log that matches the archive has its records, and a stable one knows which of them are aborted.
    let is_known = handle.matches_archive() && upto <= handle.archive().end.min(handle.last_stable_offset());
    if !is_known || from < handle.local_start() {
        return Err("its replica does not have these records".to_owned());
    }
    let (batches, aborted) = handle.read_stored(from, upto, RESPONSE_BYTES).await.map_err(|error| error.to_string())?;
    let fields = |it: &AbortedTransaction| (it.producer_id, it.first_offset, it.last_offset, it.last_stable_offset);
    Ok(Response::Records(ReplicaRecords { batches: batches.to_vec(), aborted: aborted.iter().map(fields).collect() }))
}

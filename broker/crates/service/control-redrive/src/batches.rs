//! Finds out what became of the batch of a dead letter of the produce stage.
//!
//! The dead letter is written before its batch is appended, and outside of the producer's transaction. No other
//! producer's batch is appended meanwhile. So the batch, if it was stored, is the first one with records after the
//! offset that the dead letter names.

use super::RedriveError;
use millrace_client::{OffsetSpec, PartitionRef};
use millrace_dead_letter_format::BatchMark;
use millrace_metadata::Topic;
use millrace_model::record::Records;
use millrace_model::validate::DECOMPRESSED_LIMIT;
use millrace_model::{Batch, Offset, PartitionId, rewrite};
use millrace_topic_io::TopicIo;
use std::collections::BTreeSet;

/// What became of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum BatchOutcome {
    /// It is committed at this offset, with the records at these positions. They are not known if plugins have added records.
    Committed(Offset, BTreeSet<i32>),
    /// Its transaction was aborted.
    Aborted,
    /// A transaction is open at its place, or the replicas do not have it yet.
    Undecided,
    /// Another batch has its place.
    NotStored,
    /// The log ends at its place, so it may still be appended.
    Awaited,
    /// Retention or compaction has removed its place, the topic was created anew, or the dead letter names no batch.
    Unknown,
}

/// Returns the outcome of the batch that a dead letter names.
pub(super) async fn batch_outcome(
    io: &TopicIo,
    topic: &Topic,
    partition: PartitionId,
    mark: BatchMark,
) -> Result<BatchOutcome, RedriveError> {
    if topic.id != mark.topic || io.client.offset(topic, partition, OffsetSpec::LogStart).await? > mark.log_end {
        return Ok(BatchOutcome::Unknown);
    }
    let (end, mut next) = (io.client.offset(topic, partition, OffsetSpec::LogEnd).await?, mark.log_end);
    while next < end {
        let (batches, mut aborted) = io.client.stable_batches(PartitionRef::of(topic, partition), next).await?;
        if batches.is_empty() {
            return Ok(BatchOutcome::Undecided);
        }
        for batch in batches {
            let (header, is_committed) = (*batch.header(), aborted.admits(&batch));
            if header.base_offset > next {
                return Ok(BatchOutcome::Unknown);
            }
            next = header.next_offset();
            if header.attributes.is_control() {
                continue;
            }
            return Ok(match (mark.is_of(&header), is_committed) {
                (false, _) => BatchOutcome::NotStored,
                (true, false) => BatchOutcome::Aborted,
                (true, true) if header.last_offset_delta != mark.last_offset_delta => {
                    BatchOutcome::Committed(header.base_offset, BTreeSet::new())
                }
                (true, true) => {
                    BatchOutcome::Committed(header.base_offset, io.compute(move || offset_deltas(&batch)).await??)
                }
            });
        }
    }
    Ok(BatchOutcome::Awaited)
}

/// Returns the positions that the records of a stored batch had when it was produced.
fn offset_deltas(batch: &Batch) -> Result<BTreeSet<i32>, RedriveError> {
    let plain = rewrite::plain_records(batch, DECOMPRESSED_LIMIT)?;
    let records = Records::new(&plain, batch.header().records_count);
    records.map(|record| Ok(record?.offset_delta())).collect()
}

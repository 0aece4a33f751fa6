//! Judges the dead letters of the produce stage that do not name their batches, as those of earlier releases.
//!
//! Such a dead letter is from a batch that lacks records. If all of those that could be its batch have the same
//! outcome, that is the dead letter's.

use super::RedriveError;
use super::batches::BatchOutcome;
use millrace_client::{OffsetSpec, PartitionRef};
use millrace_dead_letter_format::DeadLetter;
use millrace_metadata::Topic;
use millrace_model::{BatchHeader, Offset, PartitionId, Timestamp};
use millrace_topic_io::TopicIo;
use std::collections::BTreeSet;

/// The batches of a partition that lack records.
#[derive(Debug, Default)]
pub(super) struct IncompleteBatches {
    committed: Candidates,
    aborted: Candidates,
    /// Whether a transaction is open.
    is_undecided: bool,
    /// The time of the first batch after the last one that was deleted, if any was.
    complete_from: Option<Timestamp>,
}

#[derive(Debug, Default)]
struct Candidates {
    /// The timestamps of the batches that had one record.
    single: BTreeSet<Timestamp>,
    /// Whether one had several. The timestamps of its missing records are not known.
    has_several: bool,
}

impl Candidates {
    fn add(&mut self, header: &BatchHeader) {
        if header.last_offset_delta == 0 && !header.attributes.is_log_append_time() {
            self.single.insert(header.max_timestamp);
        } else {
            self.has_several = true;
        }
    }

    fn may_have(&self, time: Timestamp) -> bool {
        self.has_several || self.single.contains(&time)
    }
}

impl IncompleteBatches {
    /// Reads a whole partition.
    pub async fn read(io: &TopicIo, topic: &Topic, partition: PartitionId) -> Result<Self, RedriveError> {
        const NEVER: Timestamp = Timestamp::new(i64::MAX);
        let find = |spec| io.client.offset(topic, partition, spec);
        let (written, end) = (find(OffsetSpec::HighWatermark).await?, find(OffsetSpec::LastStable).await?);
        let mut next = find(OffsetSpec::LogStart).await?;
        let complete_from = (next > Offset::ZERO).then_some(NEVER);
        let mut found = Self { is_undecided: end < written, complete_from, ..Self::default() };
        while next < end {
            let (batches, mut aborted) = io.client.stable_batches(PartitionRef::of(topic, partition), next).await?;
            if batches.is_empty() {
                return Err(RedriveError::Uncommitted { topic: topic.name.clone(), partition, offset: next });
            }
            for batch in batches {
                let (header, is_committed) = (batch.header(), aborted.admits(&batch));
                if header.base_offset > next {
                    found.complete_from = Some(NEVER);
                }
                next = header.next_offset();
                if header.attributes.is_control() {
                    continue;
                }
                if found.complete_from == Some(NEVER) {
                    found.complete_from = Some(header.max_timestamp);
                }
                if header.records_count <= header.last_offset_delta {
                    if is_committed { found.committed.add(header) } else { found.aborted.add(header) }
                }
            }
        }
        Ok(found)
    }

    /// Returns the outcome of the batch of a dead letter. The offset of a committed batch is not known.
    pub fn batch_outcome(&self, dead_letter: &DeadLetter) -> BatchOutcome {
        let time = dead_letter.record.timestamp;
        let is_matched = self.committed.single.contains(&time) || self.aborted.single.contains(&time);
        if self.is_undecided {
            return BatchOutcome::Undecided;
        }
        if !is_matched && self.complete_from.is_some_and(|from| time.min(dead_letter.written) < from) {
            return BatchOutcome::Unknown;
        }
        match (self.committed.may_have(time), self.aborted.may_have(time)) {
            (true, false) => BatchOutcome::Committed(Offset::new(-1), BTreeSet::new()),
            (false, true) => BatchOutcome::Aborted,
            (false, false) if self.complete_from.is_none() => BatchOutcome::NotStored,
            _ => BatchOutcome::Unknown,
        }
    }
}

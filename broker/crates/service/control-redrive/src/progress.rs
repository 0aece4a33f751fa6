//! Reads the progress of redrives, and checks that it can take the dead letters that a request chooses.

use super::{RedriveError, retried};
use millrace_client::{OffsetSpec, PendingOffsets};
use millrace_control::ControlError;
use millrace_control::redrives::by_partition;
use millrace_control::requests::invalid;
use millrace_dead_letter_format::Progress;
use millrace_metadata::{Topic, redrive_group};
use millrace_model::{Offset, PartitionId, message};
use millrace_topic_io::TopicIo;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the progress in each partition, and the end of its committed records. Deleted offsets count as passed.
pub(super) async fn with_ends(
    io: &TopicIo,
    topic: &Topic,
    pending: PendingOffsets,
) -> Result<Vec<(PartitionId, Progress, Offset)>, RedriveError> {
    let offsets = io.client.group_offsets(&redrive_group(&topic.name), None, pending).await?;
    let (mut stored, mut all) = (by_partition(&topic.name, offsets), Vec::new());
    let starts = io.offsets(topic, OffsetSpec::LogStart).await?;
    let ends = io.offsets(topic, OffsetSpec::LastStable).await?;
    for ((partition, start), end) in starts.into_iter().zip(ends.into_values()) {
        let mut progress = stored.remove(&partition).unwrap_or_default();
        progress.pass(Offset::ZERO..start);
        all.push((partition, progress, end));
    }
    Ok(all)
}

/// Fails unless the chosen offsets exist, and the progress has room for them.
pub(super) async fn check_chosen(
    io: &TopicIo,
    topic: &Topic,
    chosen: &BTreeMap<i32, BTreeSet<i64>>,
) -> Result<(), ControlError> {
    let name = &topic.name;
    let all = retried(|| with_ends(io, topic, PendingOffsets::Ignore)).await.map_err(ControlError::unavailable)?;
    for (partition, offsets) in chosen {
        let Some((_, progress, end)) = all.iter().find(|(it, ..)| it.get() == *partition) else {
            return Err(invalid(message!("{name} has no partition {partition}; nothing has changed")));
        };
        if let Some(offset) = offsets.iter().find(|offset| !(0..end.get()).contains(*offset)) {
            return Err(invalid(message!(
                "{name} has no dead letter at {partition}:{offset}, so nothing has changed; `millrace dead-letters \
                 list {name}` shows those that wait"
            )));
        }
        let mut after = progress.clone();
        offsets.iter().copied().map(Offset::new).for_each(|offset| after.pass(offset..offset.next()));
        if after.metadata().len() > Progress::MOST_BYTES {
            return Err(invalid(message!(
                "too many dead letters in partition {partition} of {name} would be done while earlier ones still wait, \
                 so nothing has changed; choose fewer, or first send back or discard the oldest ones"
            )));
        }
    }
    Ok(())
}

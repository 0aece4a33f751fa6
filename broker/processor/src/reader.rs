//! Reads the partitions of changelogs and tables from their leaders, which may be other nodes.

use super::Parts;
use super::error::FollowError;
use super::source::{self, Chunk};
use millrace_client::{Isolation, OffsetSpec, PartitionRef};
use millrace_metadata::{StartAt, Topic};
use millrace_model::{Offset, PartitionId};
use std::collections::BTreeMap;
use std::ops::Range;

/// The most records of one read. The task that inserts them into a store does not yield meanwhile.
const RECORDS: usize = 8192;

/// Returns the offsets at which a plugin would begin now. A start beyond the end of a partition is its end.
pub(super) async fn starts(
    parts: &Parts,
    topic: &Topic,
    partitions: &[PartitionId],
    from: StartAt,
) -> Result<Vec<Offset>, FollowError> {
    let find = async |spec| parts.client.offsets(topic, partitions, spec).await.map(BTreeMap::into_values);
    let (first, ends) = (find(OffsetSpec::LogStart).await?, find(OffsetSpec::LastStable).await?);
    Ok(match from {
        StartAt::Beginning => first.collect(),
        StartAt::Now => ends.collect(),
        StartAt::Offset(offset) => {
            first.zip(ends).map(|(first, end)| Offset::new(offset).min(end).max(first)).collect()
        }
        StartAt::Time(time) => {
            let found = find(OffsetSpec::Time(time, Isolation::ReadCommitted)).await?;
            found.zip(ends).map(|(found, end)| if found < Offset::ZERO { end } else { found }).collect()
        }
    })
}

/// Reads the first committed records in a range that is not empty. Fails if the range begins with an open transaction.
pub(super) async fn read(
    parts: &Parts,
    topic: &Topic,
    partition: PartitionId,
    range: Range<Offset>,
) -> Result<Chunk, FollowError> {
    let from = range.start;
    let chunk = if topic.partition(partition).is_some_and(|it| it.leader == parts.cluster.node_id()) {
        let log = parts.partitions.get(topic.at(partition));
        let log =
            log.ok_or_else(|| FollowError::new(format!("partition {partition} of {} is not open", topic.name)))?;
        source::read(parts, &log, range, RECORDS).await?
    } else {
        let (batches, aborted) = parts.client.stable_batches(PartitionRef::of(topic, partition), from).await?;
        parts.compute(move || source::merge(batches, aborted, range, RECORDS)).await??
    };
    if chunk.next <= from {
        if let Some((error, _)) = chunk.unreadable {
            return Err(FollowError::new(format!(
                "offset {from} of {}-{partition} cannot be read: {error}",
                topic.name
            )));
        }
        return Err(FollowError::new(format!("offset {from} of {}-{partition} is not committed yet", topic.name)));
    }
    Ok(chunk)
}

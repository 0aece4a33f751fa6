//! Reads the partitions of changelogs and tables from their leaders, which may be other nodes.

use super::Parts;
use super::error::FollowError;
use super::producer::{check, text};
use super::source::{self, AbortedProducers, Chunk};
use millrace_metadata::{StartAt, Topic};
use millrace_model::{Batch, NodeId, Offset, PartitionId, TopicPartition};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use millrace_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use millrace_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest, TopicName};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The most records of one read. The task that inserts them into a store does not yield meanwhile.
const RECORDS: usize = 8192;
/// The isolation level of consumers that get only committed records.
const READ_COMMITTED: i8 = 1;
/// The replica id for which ListOffsets returns the end of the log.
const DEBUGGING: i32 = -2;

/// An offset that the leader of a partition knows.
#[derive(Clone, Copy, Debug)]
pub(super) enum Boundary {
    LogStart,
    LastStable,
    HighWatermark,
    /// The end of the leader's log, with the records that are not replicated yet.
    LogEnd,
    /// The first committed record with at least this timestamp, or -1 if there is none.
    Time(i64),
}

pub(super) fn leader(topic: &Topic, partition: PartitionId) -> Result<NodeId, FollowError> {
    let leader = topic.partition(partition).map(|partition| partition.leader).filter(|leader| leader.get() >= 0);
    leader.ok_or_else(|| FollowError::new(format!("partition {partition} of {} has no leader", topic.name)))
}

/// Returns an offset for each of these partitions. A new leader does not answer before it knows what its predecessor has committed (KIP-207).
pub(super) async fn offsets(
    parts: &Parts,
    topic: &Topic,
    partitions: &[PartitionId],
    boundary: Boundary,
) -> Result<BTreeMap<PartitionId, Offset>, FollowError> {
    let (timestamp, isolation) = match boundary {
        Boundary::LogStart => (-2, 0),
        Boundary::LastStable => (-1, READ_COMMITTED),
        Boundary::HighWatermark | Boundary::LogEnd => (-1, 0),
        Boundary::Time(time) => (time.max(0), READ_COMMITTED),
    };
    let mut leaders = BTreeMap::<NodeId, Vec<_>>::new();
    for partition in partitions {
        let asked = ListOffsetsPartition::default().with_partition_index(partition.get()).with_timestamp(timestamp);
        leaders.entry(leader(topic, *partition)?).or_default().push(asked);
    }
    let (mut found, replica) = (BTreeMap::new(), if matches!(boundary, Boundary::LogEnd) { DEBUGGING } else { -1 });
    for (leader, asked) in leaders {
        let asked = ListOffsetsTopic::default().with_name(TopicName(text(&topic.name))).with_partitions(asked);
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(replica)).with_isolation_level(isolation);
        let answer = parts.brokers.ask(leader, &request.with_topics(vec![asked])).await?;
        for partition in answer.topics.into_iter().flat_map(|topic| topic.partitions) {
            check("ListOffsets", partition.error_code)?;
            found.insert(PartitionId::new(partition.partition_index), Offset::new(partition.offset));
        }
    }
    Ok(found)
}

/// Like [`offsets`], for one partition.
pub(super) async fn offset(
    parts: &Parts,
    topic: &Topic,
    partition: PartitionId,
    boundary: Boundary,
) -> Result<Offset, FollowError> {
    let found = offsets(parts, topic, &[partition], boundary).await?.remove(&partition);
    found.ok_or_else(|| FollowError::new("the response to ListOffsets has no partition"))
}

/// Returns the offsets at which a plugin would begin now. A start beyond the end of a partition is its end.
pub(super) async fn starts(
    parts: &Parts,
    topic: &Topic,
    partitions: &[PartitionId],
    from: StartAt,
) -> Result<Vec<Offset>, FollowError> {
    let find = async |boundary| offsets(parts, topic, partitions, boundary).await.map(BTreeMap::into_values);
    let (first, ends) = (find(Boundary::LogStart).await?, find(Boundary::LastStable).await?);
    Ok(match from {
        StartAt::Beginning => first.collect(),
        StartAt::Now => ends.collect(),
        StartAt::Offset(offset) => {
            first.zip(ends).map(|(first, end)| Offset::new(offset).min(end).max(first)).collect()
        }
        StartAt::Time(time) => {
            let found = find(Boundary::Time(time)).await?;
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
    let (leader, from) = (leader(topic, partition)?, range.start);
    let chunk = if leader == parts.cluster.node_id() {
        let log = parts.partitions.get(topic.at(partition));
        let log =
            log.ok_or_else(|| FollowError::new(format!("partition {partition} of {} is not open", topic.name)))?;
        parts.compute(move || source::read(log.reader(), range, log.last_stable_offset(), RECORDS)).await??
    } else {
        let (batches, aborted) = batches(parts, topic, partition, from).await?;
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

/// Fetches the stable batches from the one with an offset on, and the transactions among them that were aborted.
pub(super) async fn batches(
    parts: &Parts,
    topic: &Topic,
    partition: PartitionId,
    from: Offset,
) -> Result<(Vec<Batch>, AbortedProducers), FollowError> {
    let request = fetch_request(&[(topic.name.as_str().into(), topic.at(partition), from)]);
    let answer = parts.brokers.ask(leader(topic, partition)?, &request).await?;
    check("Fetch", answer.error_code)?;
    let data = answer.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let data = data.ok_or_else(|| FollowError::new("the response to Fetch has no partition"))?;
    check("Fetch", data.error_code)?;
    let aborted = AbortedProducers::of_response(&data);
    // The last batch of a response may be incomplete.
    Ok((Batch::all(data.records.unwrap_or_default()).map_while(Result::ok).collect(), aborted))
}

/// Returns a request for the committed records of partitions, each with the name of its topic and the first offset.
pub(super) fn fetch_request(wanted: &[(Arc<str>, TopicPartition, Offset)]) -> FetchRequest {
    let partition = |(_, at, from): &(Arc<str>, TopicPartition, Offset)| {
        let asked = FetchPartition::default().with_partition(at.partition.get()).with_fetch_offset(from.get());
        asked.with_partition_max_bytes(source::READ.cast_signed())
    };
    let topics = wanted.chunk_by(|a, b| a.1.topic == b.1.topic).filter_map(|same| {
        let (name, at, _) = same.first()?;
        let topic = FetchTopic::default().with_topic(TopicName(text(name))).with_topic_id(at.topic.get());
        Some(topic.with_partitions(same.iter().map(partition).collect()))
    });
    FetchRequest::default().with_isolation_level(READ_COMMITTED).with_session_epoch(-1).with_topics(topics.collect())
}

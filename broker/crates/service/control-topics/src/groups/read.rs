//! Reads groups of all kinds with a Kafka client. The routes do that in process, and `millrace group` also with any Kafka cluster.

use futures::future::{BoxFuture, join, try_join_all};
use millrace_api::{GroupMember, GroupPosition, GroupState, QueueInfo};
use millrace_client::{
    Client, ClientError, CoordinatorKind, DescribedMember, Destination, MemberAssignment, OffsetSpec, PartitionRef,
    PendingOffsets,
};
use millrace_control::requests::known_offsets;
use millrace_control::stats::lag_in;
use millrace_coordinator::group::consumer_protocol::Assignment;
use millrace_protocol::queues::QueueCounts;
use std::collections::BTreeMap;
use std::time::Duration;

/// Returns the groups that these brokers coordinate, by name.
pub fn list(client: &Client, brokers: Vec<Destination>) -> BoxFuture<'_, Result<Vec<GroupState>, ClientError>> {
    Box::pin(async move {
        let listed = try_join_all(brokers.into_iter().map(|broker| client.list_groups(broker))).await?;
        let groups = listed.into_iter().flatten().map(|it| GroupState {
            name: it.group_id.to_string(),
            state: it.group_state.to_string(),
            protocol: it.group_type.to_string(),
        });
        let mut groups: Vec<_> = groups.collect();
        groups.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(groups)
    })
}

/// Returns the members of a group with their partitions.
pub fn members<'a>(client: &'a Client, group: &'a GroupState) -> BoxFuture<'a, Result<Vec<GroupMember>, ClientError>> {
    Box::pin(async move {
        let coordinator = client.coordinator(CoordinatorKind::Group, &group.name).await?;
        let member = |DescribedMember { id, client, host, assignment }| {
            let topics = match assignment {
                MemberAssignment::Partitions(topics) => topics,
                MemberAssignment::Encoded(bytes) => Assignment::read(&bytes).unwrap_or_default().partitions,
            };
            let each =
                topics.into_iter().flat_map(|(topic, all)| all.into_iter().map(move |index| (topic.clone(), index)));
            GroupMember { id, client, host, partitions: each.collect() }
        };
        Ok(client.group_members(coordinator, &group.name, &group.protocol).await?.into_iter().map(member).collect())
    })
}

/// Returns an offset without its end for each partition with a committed offset or a member, or that a share group
/// reads. Also returns the first error of a leader that has no counts of a share group.
pub fn committed_offsets<'a>(
    client: &'a Client,
    group: &'a GroupState,
    members: &'a [GroupMember],
) -> BoxFuture<'a, Result<(Vec<GroupPosition>, Option<ClientError>), ClientError>> {
    Box::pin(async move {
        let (mut all, mut first_error) = (BTreeMap::<(String, i32), GroupPosition>::new(), None);
        if group.is_share() {
            let coordinator = client.coordinator(CoordinatorKind::Group, &group.name).await?;
            for (partition, counts) in client.queue_counts(coordinator, &group.name).await? {
                all.insert(partition, counts.as_ref().map(of_queue).unwrap_or_default());
                first_error = first_error.or(counts.err());
            }
        } else {
            for it in client.group_offsets(&group.name, None, PendingOffsets::Ignore).await? {
                all.entry((it.topic.to_string(), it.partition)).or_default().committed_offset = Some(it.offset);
            }
            for member in members {
                for partition in &member.partitions {
                    all.entry(partition.clone()).or_default().client = Some(member.client.clone());
                }
            }
        }
        let named = |((topic, partition), entry)| GroupPosition { topic, partition, ..entry };
        Ok((all.into_iter().map(named).collect(), first_error))
    })
}

fn of_queue(counts: &QueueCounts) -> GroupPosition {
    let QueueCounts { start_offset, available, in_flight, waiting, dead, oldest_ms, .. } = *counts;
    let [start_offset, oldest_ms] = [start_offset, oldest_ms].map(|number| Some(number).filter(|it| *it >= 0));
    let queue = Some(QueueInfo { start_offset, available, in_flight, waiting, dead, oldest_ms });
    GroupPosition {
        committed_offset: start_offset,
        lag: start_offset.map(|_| counts.lag()),
        queue,
        ..GroupPosition::default()
    }
}

/// Adds the ends and the lag to offsets. `partitions` has the partition of each, as the client finds its leader.
///
/// # Errors
/// Fails with the first error of a leader, after it has added what the others have answered within the limit.
pub fn add_ends<'a>(
    client: &'a Client,
    committed: &'a mut [GroupPosition],
    partitions: &'a [PartitionRef],
    limit: Duration,
) -> BoxFuture<'a, Result<(), ClientError>> {
    Box::pin(async move {
        let ask = |spec| known_offsets(client, partitions, spec, limit);
        let ((starts, of_starts), (ends, of_ends)) =
            join(ask(OffsetSpec::LogStart), ask(OffsetSpec::HighWatermark)).await;
        for (entry, (start, end)) in committed.iter_mut().zip(starts.into_iter().zip(ends)) {
            let behind = start.zip(end).zip(entry.committed_offset).map(|((start, end), at)| lag_in(&(start..end), at));
            (entry.end_offset, entry.lag) = (end, entry.lag.or(behind));
        }
        of_ends.or(of_starts).map_or(Ok(()), Err)
    })
}

//! Copies the offsets of consumer groups. They only move forward in the target, and only while the group has no members there.

use super::error::MirrorError;
use super::pair::Topics;
use super::progress::{PartitionName, Progress};
use super::task::{MirrorTask, Subject, pause};
use millrace_client::{Client, ClientError, CoordinatorKind, Destination, GroupOffset, PendingOffsets};
use millrace_model::{IntoOrdered as _, LeaderEpoch, PartitionId, lock};
use millrace_protocol::ErrorCode;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of groups of one request.
const AT_ONCE: usize = 100;
/// The errors with which a group that has members refuses a commit from outside.
const HAS_MEMBERS: [ErrorCode; 4] = [
    ErrorCode::UnknownMemberId,
    ErrorCode::IllegalGeneration,
    ErrorCode::RebalanceInProgress,
    ErrorCode::StaleMemberEpoch,
];

/// Copies the offsets from time to time. Never returns.
pub(super) async fn run(task: &MirrorTask) {
    let Some(interval) = task.settings.groups_interval else { return std::future::pending().await };
    loop {
        let topics = Arc::clone(&task.topics.borrow());
        let mut outcome = Ok(());
        for broker in topics.source.brokers.iter().filter(|_| !topics.partitions.is_empty()) {
            outcome = outcome.and(copy_from(task, &topics, Destination::Broker(*broker)).await);
        }
        pause(task.note(Subject::Groups, outcome.err()).map(|pause| 4 * pause), interval).await;
    }
}

/// Copies the groups of one coordinator. An error of one group does not hold up the others.
async fn copy_from(task: &MirrorTask, topics: &Topics, broker: Destination) -> Result<(), MirrorError> {
    let listed = task.source.list_groups(broker).await?;
    let of_consumers = listed.iter().filter(|it| ["", "consumer", "streams"].contains(&it.protocol_type.as_str()));
    let groups: Vec<_> = of_consumers
        .map(|it| it.group_id.as_str())
        .filter(|it| task.settings.copies_group(it) && task.sees_group(it))
        .collect();
    let mut outcome = Ok(());
    for some in groups.chunks(AT_ONCE) {
        let mut wanted = BTreeMap::new();
        for (group, offsets) in task.source.fetch_group_offsets(broker, some, None, PendingOffsets::Ignore).await? {
            match offsets.map(|offsets| translate(task, topics, offsets)) {
                Ok(offsets) if offsets.is_empty() => {}
                Ok(offsets) => match task.authorize_commit(&group) {
                    Ok(()) => drop(wanted.insert(group, offsets)),
                    Err(denied) => outcome = Err(MirrorError::Forbidden(denied)),
                },
                Err(source) => outcome = Err(MirrorError::Group { group, source: source.into() }),
            }
        }
        if !wanted.is_empty() {
            outcome = outcome.and(commit_all(&task.target, &wanted).await);
        }
    }
    outcome
}

/// Returns the offsets for the copies of the task's partitions.
fn translate(task: &MirrorTask, topics: &Topics, offsets: Vec<GroupOffset>) -> Vec<GroupOffset> {
    let progress = lock(&task.progress);
    let each = offsets.into_iter().filter_map(|it| {
        let name = PartitionName { topic: Arc::clone(&it.topic), partition: PartitionId::new(it.partition) };
        let pair = topics.partitions.get(&name)?;
        // Without an id, the offset may be one of a topic that was created anew.
        let is_same = |it: &&Progress| it.differs_at.is_none() && (!pair.lacks_id() || it.compared.is_some());
        let progress = progress.get(&name).filter(|it| it.ids == Some(pair.ids())).filter(is_same)?;
        let is_shared = pair.is_returning && progress.runs.begin_alike_after(it.offset);
        let offset = if is_shared { it.offset } else { progress.translate(it.offset)? };
        // The leader epochs of the source mean nothing in the target.
        Some(GroupOffset { topic: Arc::clone(&pair.target.name), offset, leader_epoch: LeaderEpoch::NONE, ..it })
    });
    each.collect()
}

/// Commits the offsets of groups at their coordinators.
async fn commit_all(target: &Client, wanted: &BTreeMap<String, Vec<GroupOffset>>) -> Result<(), MirrorError> {
    let groups: Vec<_> = wanted.keys().map(String::as_str).collect();
    let found = target.find_coordinators(CoordinatorKind::Group, &groups).await?;
    let (mut coordinators, mut outcome) = (BTreeMap::<Destination, Vec<String>>::new(), Ok(()));
    for (group, coordinator) in found {
        match coordinator {
            Ok(coordinator) => coordinators.entry(coordinator).or_default().push(group),
            Err(error) => outcome = Err(error.into()),
        }
    }
    for (coordinator, groups) in coordinators {
        let groups: Vec<_> = groups.iter().map(String::as_str).collect();
        let all_present = target.fetch_group_offsets(coordinator, &groups, None, PendingOffsets::Ignore).await;
        for (group, present) in all_present.map_err(|error| outcome = Err(error.into())).unwrap_or_default() {
            let Some(wanted) = wanted.get(&group) else { continue };
            let done = async { commit_ahead(target, coordinator, &group, wanted, &present?).await };
            outcome = outcome.and(done.await.map_err(|source| MirrorError::Group { group, source: source.into() }));
        }
    }
    outcome
}

/// Commits the offsets that are ahead of the present ones, unless the group has members.
async fn commit_ahead(
    target: &Client,
    coordinator: Destination,
    group: &str,
    wanted: &[GroupOffset],
    present: &[GroupOffset],
) -> Result<(), ClientError> {
    let present = present.iter().map(|it| ((&it.topic, it.partition), it.offset)).into_map();
    let is_ahead = |it: &&GroupOffset| present.get(&(&it.topic, it.partition)).is_none_or(|before| *before < it.offset);
    let ahead: Vec<_> = wanted.iter().filter(is_ahead).cloned().collect();
    if ahead.is_empty() {
        return Ok(());
    }
    match target.commit_offsets(coordinator, group, &ahead).await {
        Err(error) if error.code().is_some_and(|code| HAS_MEMBERS.contains(&code)) => Ok(()),
        outcome => outcome,
    }
}

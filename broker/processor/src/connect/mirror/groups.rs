//! Copies the offsets of consumer groups. They only move forward in the target, and only while the group has no members there.

use super::endpoint::Endpoint;
use super::progress::PartitionName;
use super::topics::Topics;
use super::{MirrorTask, Subject, lock, pause};
use crate::error::FollowError;
use crate::producer::{check, text};
use millrace_model::{NodeId, PartitionId, TopicId};
use millrace_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use millrace_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use millrace_protocol::messages::{
    FindCoordinatorRequest, GroupId, ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest, TopicName,
};
use millrace_protocol::{ErrorCode, StrBytes};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most groups of one request.
const AT_ONCE: usize = 100;
/// The errors with which a group that has members refuses a commit from outside.
const HAS_MEMBERS: [ErrorCode; 4] = [
    ErrorCode::UnknownMemberId,
    ErrorCode::IllegalGeneration,
    ErrorCode::RebalanceInProgress,
    ErrorCode::StaleMemberEpoch,
];

/// The offset and the metadata for each partition.
type Offsets = BTreeMap<PartitionName, (i64, Option<StrBytes>)>;
/// The names of topics by their ids, for responses that have only those.
type Names = BTreeMap<TopicId, Arc<str>>;

/// Copies the offsets from time to time. Never returns.
pub(super) async fn run(task: &MirrorTask) {
    let Some(interval) = task.settings.groups_interval else { return std::future::pending().await };
    loop {
        let (topics, mut outcome) = (Arc::clone(&task.topics.borrow()), Ok(()));
        for broker in topics.source.brokers.iter().filter(|_| !topics.partitions.is_empty()) {
            outcome = outcome.and(copy_from(task, &topics, *broker).await);
        }
        pause(task.note(Subject::Groups, outcome).map(|pause| 4 * pause), interval).await;
    }
}

/// Copies the groups of one coordinator. An error of one group does not hold up the others.
async fn copy_from(task: &MirrorTask, topics: &Topics, broker: NodeId) -> Result<(), FollowError> {
    let listed = task.source.ask(broker, &ListGroupsRequest::default()).await?;
    check("ListGroups", listed.error_code)?;
    let of_consumers =
        listed.groups.iter().filter(|it| ["", "consumer", "streams"].contains(&it.protocol_type.as_str()));
    let groups: Vec<_> =
        of_consumers.map(|it| it.group_id.clone()).filter(|it| task.settings.copies_group(it)).collect();
    let sides = topics.partitions.values().flat_map(|pair| [&pair.source, &pair.target]);
    let (names, mut outcome): (Names, _) = (sides.map(|topic| (topic.id, Arc::clone(&topic.name))).collect(), Ok(()));
    for some in groups.chunks(AT_ONCE) {
        let mut wanted = BTreeMap::new();
        for (group, offsets) in committed(&task.source, broker, some, &names).await? {
            match offsets.map(|offsets| translate(task, topics, offsets)) {
                Ok(offsets) => wanted.extend((!offsets.is_empty()).then_some((group, offsets))),
                Err(error) => outcome = Err(error),
            }
        }
        if !wanted.is_empty() {
            outcome = outcome.and(commit_all(&task.target, wanted, &names).await);
        }
    }
    outcome
}

/// Returns the offsets for the copies of the task's partitions.
fn translate(task: &MirrorTask, topics: &Topics, offsets: Offsets) -> Offsets {
    let progress = lock(&task.progress);
    let each = offsets.into_iter().filter_map(|(name, (offset, metadata))| {
        let pair = topics.partitions.get(&name)?;
        let current = progress.get(&name).filter(|it| it.ids == Some(pair.ids()))?;
        let copy = PartitionName { topic: Arc::clone(&pair.target.name), ..name };
        Some((copy, (current.translate(offset)?, metadata)))
    });
    each.collect()
}

async fn committed(
    cluster: &Endpoint,
    coordinator: NodeId,
    groups: &[GroupId],
    names: &Names,
) -> Result<Vec<(GroupId, Result<Offsets, FollowError>)>, FollowError> {
    let all = OffsetFetchRequestGroup::default().with_member_id(None).with_member_epoch(-1).with_topics(None);
    let asked = groups.iter().map(|group| all.clone().with_group_id(group.clone())).collect();
    let answer = cluster.ask(coordinator, &OffsetFetchRequest::default().with_groups(asked)).await?;
    let each = answer.groups.into_iter().map(|group| {
        let mut offsets = Offsets::new();
        for topic in group.topics {
            let by_id = names.get(&TopicId::new(topic.topic_id)).filter(|_| topic.name.is_empty());
            let name = by_id.cloned().unwrap_or_else(|| topic.name.as_str().into());
            for it in topic.partitions.into_iter().filter(|it| it.error_code == 0 && it.committed_offset >= 0) {
                let at = PartitionName { topic: Arc::clone(&name), partition: PartitionId::new(it.partition_index) };
                offsets.insert(at, (it.committed_offset, it.metadata));
            }
        }
        let checked = check("OffsetFetch", group.error_code).map_err(|error| of_group(&group.group_id, &error));
        (group.group_id, checked.map(|()| offsets))
    });
    Ok(each.collect())
}

fn of_group(group: &str, error: &FollowError) -> FollowError {
    FollowError::new(format!("{error} for {group:.250}"))
}

/// Commits the offsets that are ahead of those in the target.
async fn commit_all(
    target: &Endpoint,
    mut wanted: BTreeMap<GroupId, Offsets>,
    names: &Names,
) -> Result<(), FollowError> {
    let request =
        FindCoordinatorRequest::default().with_coordinator_keys(wanted.keys().map(|it| it.0.clone()).collect());
    let (mut coordinators, mut outcome) = (BTreeMap::<NodeId, Vec<_>>::new(), Ok(()));
    for found in target.ask_controller(&request).await?.coordinators {
        match check("FindCoordinator", found.error_code) {
            Ok(()) => coordinators.entry(NodeId::new(found.node_id.0)).or_default().push(GroupId(found.key)),
            Err(error) => outcome = Err(error),
        }
    }
    for (coordinator, groups) in coordinators {
        let all_present = committed(target, coordinator, &groups, names).await;
        for (group, present) in all_present.map_err(|error| outcome = Err(error)).unwrap_or_default() {
            let Ok(present) = present.map_err(|error| outcome = Err(error)) else { continue };
            let mut ahead = wanted.remove(&group).unwrap_or_default();
            ahead.retain(|at, (offset, _)| present.get(at).is_none_or(|(before, _)| before < offset));
            if !ahead.is_empty() {
                let done = commit(target, coordinator, group.clone(), ahead).await;
                outcome = outcome.and(done.map_err(|error| of_group(&group, &error)));
            }
        }
    }
    outcome
}

async fn commit(target: &Endpoint, coordinator: NodeId, group: GroupId, offsets: Offsets) -> Result<(), FollowError> {
    let mut topics = BTreeMap::<Arc<str>, Vec<_>>::new();
    for (at, (offset, metadata)) in offsets {
        // It has no leader epoch, because those of the source mean nothing in the target.
        let partition = OffsetCommitRequestPartition::default().with_partition_index(at.partition.get());
        topics
            .entry(at.topic)
            .or_default()
            .push(partition.with_committed_offset(offset).with_committed_metadata(metadata));
    }
    let topic = |(name, partitions): (Arc<str>, _)| {
        OffsetCommitRequestTopic::default().with_name(TopicName(text(&name))).with_partitions(partitions)
    };
    let request = OffsetCommitRequest::default().with_group_id(group).with_generation_id_or_member_epoch(-1);
    let answer = target.ask(coordinator, &request.with_topics(topics.into_iter().map(topic).collect())).await?;
    let codes = answer.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code);
    let mut codes = codes.filter(|code| !HAS_MEMBERS.iter().any(|error| error.code() == *code));
    codes.try_for_each(|code| check("OffsetCommit", code))
}

//! Moves one member towards its target assignment.
//!
//! ```text
//!         has to revoke partitions                  has confirmed the revocation
//!   Stable ───────────────────────▶ UnrevokedPartitions ───────────┐
//!     ▲  │                                                         ▼
//!     │  └── others still own its partitions ──▶ UnreleasedPartitions (in the target's epoch already)
//!     └──────────────── all of them are free ───────────┘
//! ```
//! A member keeps its epoch until it has revoked the partitions that are not in its target, and gets only partitions without an
//! owner. Therefore no partition is ever assigned to two members.

use super::group::{ConsumerGroup, ConsumerMember};
use crate::group::records::{CurrentValue, Epochs, MemberState, Partitions};
use crate::group::types::GroupError;
use millrace_metadata::Image;
use millrace_model::{IntoOrdered as _, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The target of a member.
#[derive(Clone, Copy, Debug)]
struct Goal<'a> {
    /// The epoch of the target assignment.
    epoch: i32,
    /// The target assignment of the member.
    target: &'a Partitions,
    /// The partitions that the member reports as its own; `None` if it reports none.
    reported: Option<&'a Partitions>,
    /// The member has changed its subscription: partitions of topics that it left are revoked at once.
    has_new_subscription: bool,
}

/// Returns the current assignment of the member after this step. It is unchanged if the member cannot move yet.
///
/// # Errors
/// Fails with [`GroupError::FencedMemberEpoch`] if a newer broker has stored a state that this one does not know.
pub(super) fn step(
    group: &ConsumerGroup,
    image: &Image,
    member: &ConsumerMember,
    reported: Option<&Partitions>,
    has_new_subscription: bool,
) -> Result<CurrentValue, GroupError> {
    let nothing = Partitions::new();
    let target = group.target(&member.id).map_or(&nothing, Arc::as_ref);
    let goal = Goal { epoch: group.target_epoch, target, reported, has_new_subscription };
    let current = &member.current;
    if !goal.has_new_subscription && member.is_reconciled_to(goal.epoch) {
        return Ok(current.clone());
    }
    let reads = |topic: TopicId| image.topic_by_id(topic).is_some_and(|topic| group.reads(member, &topic.name));
    Ok(match current.state {
        MemberState::Stable if current.epoch != goal.epoch => next(group, member, goal, reads, current.epoch),
        MemberState::Stable => narrowed(current, goal, reads),
        MemberState::UnrevokedPartitions if has_any(goal.reported, &current.revoking) => narrowed(current, goal, reads),
        MemberState::UnrevokedPartitions | MemberState::UnreleasedPartitions => {
            next(group, member, goal, reads, current.epoch)
        }
        MemberState::Unknown if goal.reported.is_none_or(|reported| !reported.is_empty()) => {
            return Err(GroupError::FencedMemberEpoch);
        }
        MemberState::Unknown => next(group, member, goal, reads, goal.epoch),
    })
}

/// Revokes the topics to which the member no longer subscribes.
fn narrowed(current: &CurrentValue, goal: Goal<'_>, reads: impl Fn(TopicId) -> bool) -> CurrentValue {
    let mut assigned = current.assigned.clone();
    assigned.retain(|topic, _| reads(*topic));
    if !goal.has_new_subscription || assigned.len() == current.assigned.len() {
        return current.clone();
    }
    let mut revoking = current.revoking.clone();
    for (topic, partitions) in current.assigned.iter().filter(|(topic, _)| !assigned.contains_key(topic)) {
        revoking.entry(*topic).or_default().extend(partitions);
    }
    if has_any(goal.reported, &revoking) {
        let state = MemberState::UnrevokedPartitions;
        return CurrentValue { epoch: current.epoch, previous_epoch: current.epoch, state, assigned, revoking };
    }
    // The member has already revoked them.
    CurrentValue { previous_epoch: current.epoch, assigned, ..current.clone() }
}

fn next(
    group: &ConsumerGroup,
    member: &ConsumerMember,
    goal: Goal<'_>,
    reads: impl Fn(TopicId) -> bool,
    epoch: i32,
) -> CurrentValue {
    let current = &member.current;
    let nothing = BTreeSet::new();
    let topics: BTreeSet<TopicId> = goal.target.keys().chain(current.assigned.keys()).copied().into_set();
    let (mut assigned, mut revoking, mut fresh) = (Epochs::new(), Epochs::new(), Epochs::new());
    let mut waits = false;
    for topic in topics {
        let target = goal.target.get(&topic).filter(|_| reads(topic)).unwrap_or(&nothing);
        let has = current.assigned.get(&topic).cloned().unwrap_or_default();
        let gives_up = current.revoking.get(&topic);
        let (kept, gone): (BTreeMap<i32, i32>, BTreeMap<i32, i32>) =
            has.into_iter().partition(|(partition, _)| target.contains(partition));
        // Partitions that this member was revoking are free, because no other member can own them.
        let is_free = |partition: i32| {
            !group.is_owned(topic, partition) || gives_up.is_some_and(|gives_up| gives_up.contains_key(&partition))
        };
        let (free, taken): (BTreeSet<i32>, BTreeSet<i32>) =
            target.iter().filter(|partition| !kept.contains_key(partition)).partition(|partition| is_free(**partition));
        waits |= !taken.is_empty();
        put(&mut assigned, topic, kept);
        put(&mut revoking, topic, gone);
        put(&mut fresh, topic, free.into_iter().map(|partition| (partition, goal.epoch)).into_map());
    }
    if has_any(goal.reported, &revoking) {
        let state = MemberState::UnrevokedPartitions;
        return CurrentValue { epoch, previous_epoch: current.epoch, state, assigned, revoking };
    }
    for (topic, partitions) in fresh {
        assigned.entry(topic).or_default().extend(partitions);
    }
    let state = if waits { MemberState::UnreleasedPartitions } else { MemberState::Stable };
    CurrentValue { epoch: goal.epoch, previous_epoch: current.epoch, state, assigned, revoking: Epochs::new() }
}

fn put(epochs: &mut Epochs, topic: TopicId, partitions: BTreeMap<i32, i32>) {
    if !partitions.is_empty() {
        epochs.insert(topic, partitions);
    }
}

/// Returns true if the member may still own one of these partitions. A member that does not report its partitions may own all.
fn has_any(reported: Option<&Partitions>, revoking: &Epochs) -> bool {
    if revoking.is_empty() {
        return false;
    }
    let Some(reported) = reported else { return true };
    reported.iter().any(|(topic, partitions)| {
        revoking.get(topic).is_some_and(|gone| partitions.iter().any(|partition| gone.contains_key(partition)))
    })
}

//! Moves a member towards its target: it first gives up what it must not keep, and then gets what the others have given up.
//!
//! A copy of the state is not given up when its task is to become active. It stays until the task is free, so that nothing is restored
//! twice.

use super::tasks::{Current, Phase, Task, Tasks};
use super::{Member, StreamsGroup};
use millrace_model::IntoOrdered as _;

/// Returns what a member runs after a heartbeat in which it says that it `owns` these tasks.
pub(super) fn step(group: &StreamsGroup, id: &str, member: &Member, owns: Option<&Tasks>) -> Current {
    let (current, none) = (&member.current, Tasks::default());
    let target = group.targets.get(id).map_or(&none, |target| target);
    let still_owns = |tasks: &Tasks| tasks.len() > 0 && owns.is_none_or(|owned| owned.overlaps(tasks));
    let is_done = current.phase == Phase::Stable && current.epoch == group.target_epoch;
    if is_done || current.phase == Phase::Revoking && still_owns(&current.revoking) {
        return current.clone();
    }
    let (mut assigned, revoking) = split(&current.assigned, target);
    let mut next = if still_owns(&revoking) {
        Current { phase: Phase::Revoking, assigned, revoking, ..current.clone() }
    } else {
        let phase = if take_free(&mut assigned, target, group, id, member) { Phase::Stable } else { Phase::Awaiting };
        let previous_epoch = if current.epoch == group.target_epoch { current.previous_epoch } else { current.epoch };
        Current {
            epoch: group.target_epoch,
            previous_epoch,
            phase,
            assigned,
            revoking: none.clone(),
            since: <_>::default(),
        }
    };
    let active = next.assigned.active.iter().chain(&next.revoking.active);
    next.since = active.map(|task| (task.clone(), current.since.get(task).copied().unwrap_or(next.epoch))).into_map();
    next
}

/// Returns the tasks that a member keeps, and those that it gives up.
fn split(assigned: &Tasks, target: &Tasks) -> (Tasks, Tasks) {
    let (mut kept, mut revoked) = (Tasks::default(), Tasks::default());
    (kept.active, revoked.active) = assigned.active.iter().cloned().partition(|task| target.active.contains(task));
    for task in assigned.copies() {
        let is_warmup =
            target.warmup.contains(task) || !target.standby.contains(task) && assigned.warmup.contains(task);
        let tasks = if target.has(task) { &mut kept } else { &mut revoked };
        if is_warmup { &mut tasks.warmup } else { &mut tasks.standby }.insert(task.clone());
    }
    (kept, revoked)
}

/// Adds the tasks of the target that no other member is in the way of. Returns true if that were all.
fn take_free(assigned: &mut Tasks, target: &Tasks, group: &StreamsGroup, id: &str, member: &Member) -> bool {
    let is_free = |task: &Task, is_active: bool| {
        let mut others = group.members.iter().filter(|(other, _)| ***other != *id).map(|(_, other)| other);
        others.all(|other| {
            let is_neighbour = other.metadata.process_id == member.metadata.process_id;
            let is_in_the_way =
                |tasks: &Tasks| is_neighbour && tasks.has(task) || is_active && tasks.active.contains(task);
            !is_in_the_way(&other.current.assigned) && !is_in_the_way(&other.current.revoking)
        })
    };
    for task in (&target.active - &assigned.active).into_iter().filter(|task| is_free(task, true)) {
        assigned.standby.remove(&task);
        assigned.warmup.remove(&task);
        assigned.active.insert(task);
    }
    for (wanted, had) in [(&target.standby, &mut assigned.standby), (&target.warmup, &mut assigned.warmup)] {
        let lacking = wanted - had;
        had.extend(lacking.into_iter().filter(|task| is_free(task, false)));
    }
    assigned == target
}

//! Sets of tasks, and their forms in messages and records.

use millrace_model::IntoOrdered as _;
use millrace_protocol::StrBytes;
use millrace_protocol::messages::streams_group_heartbeat_request::TaskIds;
use millrace_protocol::stored::streams_group_current_member_assignment_value::TaskIds as StoredIds;
use millrace_protocol::stored::{StreamsGroupCurrentMemberAssignmentValue, StreamsGroupTargetAssignmentMemberValue};
use std::collections::{BTreeMap, BTreeSet};

/// A subtopology and a partition.
pub(super) type Task = (StrBytes, i32);

/// Tasks by their role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tasks {
    pub active: BTreeSet<Task>,
    pub standby: BTreeSet<Task>,
    /// Standby tasks that become active when they have caught up.
    pub warmup: BTreeSet<Task>,
}

pub(super) fn from_ids(ids: &[TaskIds]) -> BTreeSet<Task> {
    ids.iter().flat_map(|it| it.partitions.iter().map(|partition| (it.subtopology_id.clone(), *partition))).into_set()
}

pub(super) fn to_ids(tasks: &BTreeSet<Task>) -> Vec<TaskIds> {
    let mut ids = Vec::<TaskIds>::new();
    for (subtopology, partition) in tasks {
        match ids.last_mut().filter(|last| last.subtopology_id == *subtopology) {
            Some(last) => last.partitions.push(*partition),
            None => ids.push(TaskIds { subtopology_id: subtopology.clone(), partitions: vec![*partition] }),
        }
    }
    ids
}

impl Tasks {
    pub fn from_target(value: &StreamsGroupTargetAssignmentMemberValue) -> Self {
        let [active, standby, warmup] =
            [&value.active_tasks, &value.standby_tasks, &value.warmup_tasks].map(|it| from_ids(it));
        Self { active, standby, warmup }
    }

    pub fn to_target(&self) -> StreamsGroupTargetAssignmentMemberValue {
        let [active_tasks, standby_tasks, warmup_tasks] = self.to_ids();
        StreamsGroupTargetAssignmentMemberValue { active_tasks, standby_tasks, warmup_tasks }
    }

    /// Returns the active, the standby and the warm-up tasks.
    pub fn to_ids(&self) -> [Vec<TaskIds>; 3] {
        [&self.active, &self.standby, &self.warmup].map(to_ids)
    }

    /// Returns the tasks that only keep a copy of the state.
    pub fn copies(&self) -> impl Iterator<Item = &Task> {
        self.standby.iter().chain(&self.warmup)
    }

    pub fn has_copy(&self, task: &Task) -> bool {
        self.standby.contains(task) || self.warmup.contains(task)
    }

    pub fn has(&self, task: &Task) -> bool {
        self.active.contains(task) || self.has_copy(task)
    }

    pub fn len(&self) -> usize {
        self.active.len() + self.standby.len() + self.warmup.len()
    }

    /// Returns true if both have a task as an active one, or both as a copy.
    pub fn overlaps(&self, other: &Self) -> bool {
        !self.active.is_disjoint(&other.active) || self.copies().any(|task| other.has_copy(task))
    }
}

/// The progress of a member towards its target, with Kafka's numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Stable = 1,
    /// It has to give up tasks.
    Revoking = 2,
    /// It waits for tasks that others have not given up yet.
    Awaiting = 3,
}

/// What a member runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Current {
    pub epoch: i32,
    /// A member that did not get the last response still sends this epoch.
    pub previous_epoch: i32,
    pub phase: Phase,
    pub assigned: Tasks,
    pub revoking: Tasks,
    /// The epoch in which it got each active task, including those that it is giving up.
    pub since: BTreeMap<Task, i32>,
}

impl Current {
    pub fn from_stored(value: &StreamsGroupCurrentMemberAssignmentValue) -> Self {
        let with_epochs = |ids: &[StoredIds]| -> BTreeMap<Task, i32> {
            let each = ids.iter().flat_map(|it| {
                let epochs =
                    it.assignment_epochs.iter().flatten().copied().chain(std::iter::repeat(value.member_epoch));
                it.partitions.iter().map(|partition| (it.subtopology_id.clone(), *partition)).zip(epochs)
            });
            each.into_map()
        };
        let tasks = |roles: [&Vec<StoredIds>; 3]| {
            let [active, standby, warmup] = roles.map(|ids| with_epochs(ids).into_keys().into_set());
            Tasks { active, standby, warmup }
        };
        Self {
            epoch: value.member_epoch,
            previous_epoch: value.previous_member_epoch,
            phase: [Phase::Stable, Phase::Revoking]
                .into_iter()
                .find(|it| *it as i8 == value.state)
                .unwrap_or(Phase::Awaiting),
            assigned: tasks([&value.active_tasks, &value.standby_tasks, &value.warmup_tasks]),
            revoking: tasks([
                &value.active_tasks_pending_revocation,
                &value.standby_tasks_pending_revocation,
                &value.warmup_tasks_pending_revocation,
            ]),
            since: with_epochs(&value.active_tasks)
                .into_iter()
                .chain(with_epochs(&value.active_tasks_pending_revocation))
                .into_map(),
        }
    }

    pub fn to_stored(&self) -> StreamsGroupCurrentMemberAssignmentValue {
        let stored = |tasks: &BTreeSet<Task>, is_active: bool| {
            let each = to_ids(tasks).into_iter().map(|TaskIds { subtopology_id, partitions }| {
                let since =
                    |partition: &i32| self.since.get(&(subtopology_id.clone(), *partition)).copied().unwrap_or(0);
                let assignment_epochs = is_active.then(|| partitions.iter().map(since).collect());
                StoredIds { subtopology_id, partitions, assignment_epochs }
            });
            each.collect()
        };
        StreamsGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: self.phase as i8,
            active_tasks: stored(&self.assigned.active, true),
            standby_tasks: stored(&self.assigned.standby, false),
            warmup_tasks: stored(&self.assigned.warmup, false),
            active_tasks_pending_revocation: stored(&self.revoking.active, true),
            standby_tasks_pending_revocation: stored(&self.revoking.standby, false),
            warmup_tasks_pending_revocation: stored(&self.revoking.warmup, false),
        }
    }
}

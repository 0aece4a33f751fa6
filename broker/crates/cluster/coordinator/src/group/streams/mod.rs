//! Streams groups (KIP-1071): the coordinator creates the internal topics of a Kafka Streams application, and assigns its tasks.
//!
//! ```text
//! topology + topics ─plan─▶ tasks ─assign─▶ target of each member ─reconcile─▶ what a member runs now
//! ```
//! A heartbeat changes a copy of the group and returns the records of that change. The group changes when they are in the log.
//!
//! Invariants:
//! - A task is active on at most one member, which includes members that are still giving it up.
//! - No two members of one process have the same task, because they would share its state directory.

mod assign;
mod describe;
mod heartbeat;
mod members;
mod plan;
mod reconcile;
mod tasks;
mod validate;

pub use plan::topics_of;

use super::records::StreamsRecord;
use super::timers::Tick;
use super::types::{GroupError, OffsetCommit};
use super::{AWAY, LEFT};
use millrace_protocol::StrBytes;
use millrace_protocol::stored::{
    StreamsGroupMemberMetadataValue, StreamsGroupMetadataValue, StreamsGroupTopologyValue,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use tasks::{Current, Phase, Task, Tasks};

/// The stored state of a streams group.
#[derive(Clone, Debug)]
pub(super) struct StreamsGroup {
    value: StreamsGroupMetadataValue,
    topology: Option<Arc<StreamsGroupTopologyValue>>,
    /// The group epoch for which the targets were computed.
    target_epoch: i32,
    members: BTreeMap<Arc<str>, Arc<Member>>,
    targets: BTreeMap<Arc<str>, Arc<Tasks>>,
}

#[derive(Clone, Debug, Default)]
struct Member {
    metadata: StreamsGroupMemberMetadataValue,
    current: Current,
}

/// What the coordinator knows of a group with members and does not store. They tell a new coordinator again.
#[derive(Debug, Default)]
pub(super) struct Transient {
    /// No targets are computed before this, so that members which start together are assigned together.
    delayed_until: Tick,
    /// The member that has asked all others to shut down.
    shutdown_by: Option<Arc<str>>,
    reports: BTreeMap<Arc<str>, Report>,
}

/// How much of the state of its tasks a member has. Members of Kafka 4.4 and later report it.
#[derive(Clone, Debug, Default)]
struct Report {
    /// The sums of the offsets that it has restored from the changelogs.
    offsets: BTreeMap<Task, i64>,
    /// The sums of their end offsets.
    ends: BTreeMap<Task, i64>,
    /// When it was first seen to run each of its warm-up tasks.
    warming_since: BTreeMap<Task, Tick>,
}

impl Default for StreamsGroup {
    fn default() -> Self {
        let value = StreamsGroupMetadataValue::default().with_epoch(1);
        Self { value, topology: None, target_epoch: 1, members: BTreeMap::new(), targets: BTreeMap::new() }
    }
}

impl StreamsGroup {
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the number of members.
    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// Returns Kafka's name of the state.
    pub fn state(&self) -> &'static str {
        let is_reconciled =
            |it: &Arc<Member>| it.current.phase == Phase::Stable && it.current.epoch == self.target_epoch;
        match &self.topology {
            _ if self.is_empty() => "Empty",
            topology if topology.as_ref().is_none_or(|it| it.epoch != self.value.validated_topology_epoch) => {
                "NotReady"
            }
            _ if self.value.epoch > self.target_epoch => "Assigning",
            _ if self.members.values().all(is_reconciled) => "Stable",
            _ => "Reconciling",
        }
    }

    /// Returns the subtopologies that read a topic.
    fn readers<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a StrBytes> {
        let subtopologies = self.topology.iter().flat_map(|topology| &topology.subtopologies);
        subtopologies.filter(move |it| plan::sources_of(it).any(|name| name == topic)).map(|it| &it.subtopology_id)
    }

    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.is_empty() && self.readers(topic).next().is_some()
    }

    fn static_member(&self, instance: &str) -> Option<(&Arc<str>, &Arc<Member>)> {
        self.members.iter().find(|(_, member)| member.metadata.instance_id.as_deref() == Some(instance))
    }

    /// Checks the member of an offset commit. With an earlier epoch, it may commit for the tasks that it had then and still has.
    pub fn validate_commit(&self, commit: &OffsetCommit, is_transactional: bool) -> Result<(), GroupError> {
        let epoch = commit.generation;
        let is_anonymous =
            is_transactional && epoch == -1 && commit.member_id.is_empty() && commit.instance_id.is_none();
        if epoch < 0 && self.is_empty() || is_anonymous {
            return Ok(());
        }
        let current = &self.members.get(commit.member_id.as_str()).ok_or(GroupError::UnknownMemberId)?.current;
        if !is_transactional && !commit.knows_group_id_not_found {
            return Err(GroupError::UnsupportedVersion);
        }
        let had = |topic: &str, partition| {
            self.readers(topic)
                .any(|id| current.since.get(&(id.clone(), partition)).is_some_and(|since| *since <= epoch))
        };
        let had_all =
            || commit.topics.iter().all(|topic| topic.partitions.iter().all(|it| had(&topic.name, it.partition)));
        if epoch == current.epoch || epoch < current.epoch && had_all() {
            Ok(())
        } else {
            Err(GroupError::StaleMemberEpoch)
        }
    }

    /// Checks the member of an offset fetch.
    pub fn validate_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), GroupError> {
        if member.is_none() && epoch < 0 {
            return Ok(());
        }
        let member = self.members.get(member.unwrap_or_default()).ok_or(GroupError::UnknownMemberId)?;
        if member.current.epoch == epoch { Ok(()) } else { Err(GroupError::StaleMemberEpoch) }
    }

    /// Applies a record. Returns false if the group is deleted.
    pub fn apply(&mut self, record: StreamsRecord) -> bool {
        match record {
            StreamsRecord::Group(Some(value)) => self.value = value,
            StreamsRecord::Group(None) => return false,
            StreamsRecord::Topology(value) => self.topology = value.map(Arc::new),
            StreamsRecord::TargetEpoch(value) => self.target_epoch = value.map_or(-1, |it| it.assignment_epoch),
            StreamsRecord::Member(id, Some(value)) => {
                Arc::make_mut(self.members.entry(id).or_default()).metadata = value
            }
            StreamsRecord::Member(id, None) => drop(self.members.remove(&id)),
            StreamsRecord::Target(id, Some(value)) => {
                drop(self.targets.insert(id, Arc::new(Tasks::from_target(&value))))
            }
            StreamsRecord::Target(id, None) => drop(self.targets.remove(&id)),
            StreamsRecord::Current(id, Some(value)) => {
                Arc::make_mut(self.members.entry(id).or_default()).current = Current::from_stored(&value);
            }
            StreamsRecord::Current(_, None) => {}
        }
        true
    }

    /// Returns the records that delete a group without members.
    pub fn tombstones() -> [StreamsRecord; 3] {
        [StreamsRecord::TargetEpoch(None), StreamsRecord::Topology(None), StreamsRecord::Group(None)]
    }
}

/// A copy of a group, and the records that have changed it.
struct Draft {
    group: StreamsGroup,
    records: Vec<StreamsRecord>,
}

impl Draft {
    fn push(&mut self, record: StreamsRecord) {
        self.group.apply(record.clone());
        self.records.push(record);
    }

    fn remove(&mut self, member: &Arc<str>) {
        self.push(StreamsRecord::Current(Arc::clone(member), None));
        self.push(StreamsRecord::Target(Arc::clone(member), None));
        self.push(StreamsRecord::Member(Arc::clone(member), None));
    }

    /// Begins a new group epoch.
    fn renew(&mut self, value: StreamsGroupMetadataValue) {
        self.push(StreamsRecord::Group(Some(value.with_epoch(self.group.value.epoch.saturating_add(1)))));
    }
}

//! Descriptions of groups for ListGroups, DescribeGroups and ConsumerGroupDescribe.

use super::classic::State;
use super::consumer::{ConsumerGroup, ConsumerMember};
use super::machine::{Group, GroupMachine, Kind};
use super::records::{CurrentValue, Epochs, Partitions};
use super::types::{ConsumerGroupDescription, ConsumerMemberDescription, GroupDescription, GroupError, GroupOverview};
use millrace_model::IntoOrdered as _;
use std::collections::BTreeMap;
use std::sync::Arc;

impl GroupMachine {
    pub(super) fn list(&self, states: &[String], types: &[String]) -> Vec<GroupOverview> {
        let wanted = |filter: &[String], name: &str| {
            filter.is_empty() || filter.iter().any(|wanted| wanted.eq_ignore_ascii_case(name))
        };
        let mut all_pending = BTreeMap::<&Arc<str>, Vec<_>>::new();
        for (producer, groups) in &self.open_transactions {
            for (id, offsets) in groups {
                let pending = offsets.all().map(|(topic, partition, _)| (Arc::clone(topic), partition, *producer));
                all_pending.entry(id).or_default().extend(pending);
            }
        }
        let overview = |(id, group): (&Arc<str>, &Group)| {
            let (kind, protocol_type, members) = match &group.kind {
                Kind::Classic(classic) => ("classic", classic.protocol_type.clone().unwrap_or_default(), classic.len()),
                Kind::Consumer(consumer) => ("consumer", "consumer".to_owned(), consumer.size()),
                Kind::Share(share) => ("share", "share".to_owned(), share.size()),
                Kind::Streams(streams) => ("streams", "streams".to_owned(), streams.size()),
            };
            let pending = all_pending.get(id).cloned().unwrap_or_default();
            GroupOverview { group: Arc::clone(id), protocol_type, state: group.state(), kind, members, pending }
        };
        let shown = self.groups.iter().map(overview);
        shown.filter(|group| wanted(states, group.state) && wanted(types, group.kind)).collect()
    }

    /// DescribeGroups knows only classic groups.
    pub(super) fn describe(&self, id: &Arc<str>) -> GroupDescription {
        match self.groups.get(id).map(|group| &group.kind) {
            None => GroupDescription::refused(id, GroupError::GroupIdNotFound),
            Some(Kind::Consumer(_) | Kind::Share(_) | Kind::Streams(_)) => {
                GroupDescription::refused(id, GroupError::WrongType)
            }
            Some(Kind::Classic(classic)) => GroupDescription {
                group: Arc::clone(id),
                state: classic.state().name(),
                protocol_type: classic.protocol_type.clone().unwrap_or_default(),
                protocol: match classic.state() {
                    State::Stable => classic.protocol.clone().unwrap_or_default(),
                    _ => String::new(),
                },
                members: classic.describe_members(),
                error: None,
            },
        }
    }

    /// ConsumerGroupDescribe knows only consumer groups.
    pub(super) fn describe_consumer(&self, id: &Arc<str>) -> ConsumerGroupDescription {
        let default_assignor = self.options.consumer_assignors.first().map(String::as_str);
        match self.groups.get(id).map(|group| &group.kind) {
            // An empty group id is valid only for classic groups.
            _ if id.is_empty() => ConsumerGroupDescription::refused(id, GroupError::InvalidGroupId),
            None => ConsumerGroupDescription::refused(id, GroupError::GroupIdNotFound),
            Some(Kind::Classic(_) | Kind::Share(_) | Kind::Streams(_)) => {
                ConsumerGroupDescription::refused(id, GroupError::WrongType)
            }
            Some(Kind::Consumer(group)) => ConsumerGroupDescription {
                group: Arc::clone(id),
                state: group.state(),
                epoch: group.value.epoch,
                assignment_epoch: group.target_epoch,
                assignor: group.preferred_assignor().or(default_assignor).unwrap_or_default().to_owned(),
                members: group.members().map(|member| describe_member(group, member)).collect(),
                error: None,
            },
        }
    }
}

fn describe_member(group: &ConsumerGroup, member: &ConsumerMember) -> ConsumerMemberDescription {
    ConsumerMemberDescription {
        member_id: member.id.to_string(),
        epoch: member.current.epoch,
        metadata: member.metadata.clone(),
        assignment: had(&member.current),
        target: group.target(&member.id).map(|target| Partitions::clone(target)).unwrap_or_default(),
    }
}

/// Returns the partitions of a member: those assigned to it and those that it has not revoked yet.
fn had(current: &CurrentValue) -> Partitions {
    let mut had = numbers(&current.assigned);
    for (topic, partitions) in &current.revoking {
        had.entry(*topic).or_default().extend(partitions.keys());
    }
    had
}

/// Partitions without their epochs.
pub(super) fn numbers(epochs: &Epochs) -> Partitions {
    epochs.iter().map(|(topic, partitions)| (*topic, partitions.keys().copied().into_set())).into_map()
}

impl ConsumerGroupDescription {
    pub(super) fn refused(id: &Arc<str>, error: GroupError) -> Self {
        Self { group: Arc::clone(id), error: Some(error), ..Self::default() }
    }
}

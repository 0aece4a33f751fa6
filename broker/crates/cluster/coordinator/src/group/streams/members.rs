//! Members come and go: finds the member of a heartbeat, and removes those that leave or are overdue.

use super::tasks::{Current, Phase, Tasks};
use super::{AWAY, Draft, Member, StreamsGroup};
use crate::group::classic::Token;
use crate::group::machine::{Group, GroupMachine, GroupStep, Kind, Now, Reply};
use crate::group::records::{GroupRecord, StreamsRecord};
use crate::group::timers::{Due, Key};
use crate::group::types::{ExplainedError, GroupError, StreamsHeartbeat};
use millrace_model::IntoOrdered as _;
use millrace_protocol::StrBytes;
use millrace_protocol::messages::StreamsGroupHeartbeatRequest;
use millrace_protocol::stored::{StreamsGroupMemberMetadataValue, StreamsGroupTargetAssignmentMetadataValue};
use std::sync::Arc;

pub(super) fn store(id: &Arc<str>, records: Vec<StreamsRecord>, replies: impl Into<Vec<(Token, Reply)>>) -> GroupStep {
    GroupStep::store(of_group(id, records).collect(), replies)
}

pub(super) fn of_group(id: &Arc<str>, records: Vec<StreamsRecord>) -> impl Iterator<Item = GroupRecord> {
    records.into_iter().map(|record| GroupRecord::Streams { group: Arc::clone(id), record })
}

/// Returns the member that is not joining with this heartbeat.
pub(super) fn known<'a>(
    group: &'a StreamsGroup,
    beat: &StreamsGroupHeartbeatRequest,
) -> Result<&'a Arc<Member>, ExplainedError> {
    let id = beat.member_id.as_str();
    let Some(instance) = beat.instance_id.as_deref() else {
        return group.members.get(id).ok_or_else(|| ExplainedError::unknown_member(id, beat.group_id.as_str()));
    };
    match group.static_member(instance) {
        None => Err(ExplainedError::unknown_instance(instance)),
        Some((present, member)) if **present == *id => Ok(member),
        Some((present, _)) => Err(ExplainedError::fenced_instance(id, instance, present)),
    }
}

/// A member may send its previous epoch if it has not got the last response, and so owns nothing that it should not.
pub(super) fn check_epoch(current: &Current, sent: i32, owned: Option<&Tasks>) -> Result<(), ExplainedError> {
    let is_within = |owned: &Tasks| {
        owned.active.is_subset(&current.assigned.active) && owned.copies().all(|task| current.assigned.has(task))
    };
    if sent == current.epoch || sent == current.previous_epoch && sent < current.epoch && owned.is_some_and(is_within) {
        return Ok(());
    }
    let message =
        format!("The member has the epoch {}, not {sent}. It must abandon all its tasks and rejoin.", current.epoch);
    Err(ExplainedError::new(GroupError::FencedMemberEpoch, message))
}

impl Draft {
    /// Prepares for a member that joins. If it is a static member that was away, it takes over the tasks of its former self.
    pub(super) fn admit(
        &mut self,
        id: &Arc<str>,
        instance: Option<&str>,
        max_size: usize,
    ) -> Result<(), ExplainedError> {
        let Some((instance, (former, member))) = instance.and_then(|it| Some((it, self.group.static_member(it)?)))
        else {
            if self.group.members.len() >= max_size && !self.group.members.contains_key(id) {
                let message = format!("The streams group has reached its maximum capacity of {max_size} members.");
                return Err(ExplainedError::new(GroupError::GroupMaxSizeReached, message));
            }
            return Ok(());
        };
        // With the same id, the member has not got the response to its first heartbeat.
        if member.current.epoch != AWAY && former != id {
            return Err(ExplainedError::unreleased_instance(id, instance, former));
        }
        let (former, member, target) =
            (Arc::clone(former), Arc::clone(member), self.group.targets.get(former).cloned());
        self.remove(&former);
        self.push(StreamsRecord::Member(Arc::clone(id), Some(member.metadata.clone())));
        self.push(StreamsRecord::Target(Arc::clone(id), Some(target.unwrap_or_default().to_target())));
        let current = Current { epoch: 0, previous_epoch: 0, ..member.current.clone() };
        self.push(StreamsRecord::Current(Arc::clone(id), Some(current.to_stored())));
        Ok(())
    }

    /// Stores what a heartbeat says about its member. Returns true if the assignment depends on what has changed.
    pub(super) fn update(
        &mut self,
        id: &Arc<str>,
        StreamsHeartbeat { request, client_id, client_host }: &StreamsHeartbeat,
    ) -> bool {
        let known = self.group.members.get(id).map(|member| member.metadata.clone());
        let before = known
            .clone()
            .unwrap_or_else(|| StreamsGroupMemberMetadataValue::default().with_instance_id(None).with_rack_id(None));
        let metadata = StreamsGroupMemberMetadataValue {
            instance_id: request.instance_id.clone().or(before.instance_id),
            rack_id: request.rack_id.clone().or(before.rack_id),
            client_id: StrBytes::from_string(client_id.clone()),
            client_host: StrBytes::from_string(client_host.clone()),
            rebalance_timeout_ms: Some(request.rebalance_timeout_ms)
                .filter(|it| *it != -1)
                .unwrap_or(before.rebalance_timeout_ms),
            topology_epoch: request.topology.as_ref().map_or(before.topology_epoch, |topology| topology.epoch),
            process_id: request.process_id.clone().unwrap_or(before.process_id),
            user_endpoint: request.user_endpoint.clone().or(before.user_endpoint.filter(|_| request.member_epoch != 0)),
            client_tags: request.client_tags.clone().unwrap_or(before.client_tags),
        };
        let matters = known
            .as_ref()
            .is_none_or(|it| (&it.process_id, &it.client_tags) != (&metadata.process_id, &metadata.client_tags));
        if known.as_ref() != Some(&metadata) {
            self.push(StreamsRecord::Member(Arc::clone(id), Some(metadata)));
        }
        matters
    }
}

impl GroupMachine {
    /// Returns a streams group, or `None` if there is no group with this id.
    pub(in crate::group) fn streams_group(&self, id: &str) -> Result<Option<&StreamsGroup>, ExplainedError> {
        match self.groups.get(id).map(|group| &group.kind) {
            None => Ok(None),
            Some(Kind::Streams(group)) => Ok(Some(group)),
            Some(_) => Err(ExplainedError::new(GroupError::WrongType, format!("Group {id} is not a streams group."))),
        }
    }

    pub(super) fn existing_streams_group(&self, id: &str) -> Result<&StreamsGroup, ExplainedError> {
        self.streams_group(id)?.ok_or_else(|| ExplainedError::unknown_group(id))
    }

    /// Applies a record from the log.
    pub(in crate::group) fn apply_to_streams_group(&mut self, id: &Arc<str>, record: StreamsRecord, now: Now) {
        if !matches!(self.streams_group(id), Ok(Some(_))) && !record.is_tombstone() {
            self.groups.entry(Arc::clone(id)).or_insert_with(|| Group::new(now.wall)).kind =
                Kind::Streams(Box::default());
        }
        if let Some(Kind::Streams(group)) = self.groups.get_mut(id).map(|group| &mut group.kind)
            && !group.apply(record)
        {
            self.forget(id, now);
        }
    }

    /// Returns the records with which a member leaves.
    pub(super) fn streams_leave(
        &mut self,
        id: &Arc<str>,
        beat: &StreamsGroupHeartbeatRequest,
    ) -> Result<Vec<StreamsRecord>, ExplainedError> {
        let (member, member_id) =
            (Arc::clone(known(self.existing_streams_group(id)?, beat)?), Arc::from(beat.member_id.as_str()));
        tracing::info!(group = ?id, member = ?member_id, "member leaves");
        if beat.shutdown_application {
            self.transients
                .entry(Arc::clone(id))
                .or_default()
                .shutdown_by
                .get_or_insert_with(|| Arc::clone(&member_id));
        }
        if beat.member_epoch != AWAY {
            return Ok(self.remove_streams_member(id, &member_id));
        }
        // It keeps its tasks until its session expires. Its successor may commit for them with any epoch.
        let since = member.current.assigned.active.iter().map(|task| (task.clone(), 0)).into_map();
        let away = Current { epoch: AWAY, revoking: Tasks::default(), since, ..member.current.clone() };
        Ok(vec![StreamsRecord::Current(member_id, Some(away.to_stored()))])
    }

    fn remove_streams_member(&mut self, id: &Arc<str>, member: &Arc<str>) -> Vec<StreamsRecord> {
        let Ok(Some(group)) = self.streams_group(id) else { return Vec::new() };
        let mut draft = Draft { group: group.clone(), records: Vec::new() };
        draft.remove(member);
        draft.renew(draft.group.value.clone());
        if draft.group.is_empty() {
            let target =
                StreamsGroupTargetAssignmentMetadataValue::default().with_assignment_epoch(draft.group.value.epoch);
            draft.push(StreamsRecord::TargetEpoch(Some(target)));
            self.transients.remove(id);
        } else if let Some(transient) = self.transients.get_mut(id) {
            transient.reports.remove(member);
        }
        draft.records
    }

    /// Removes a member whose session has expired, or, with an epoch, one that is still giving up tasks in that epoch.
    pub(in crate::group) fn streams_overdue(
        &mut self,
        id: &Arc<str>,
        member: &str,
        epoch: Option<i32>,
        now: Now,
    ) -> GroupStep {
        let is_due =
            |current: &Current| epoch.is_none_or(|epoch| current.epoch == epoch && current.phase == Phase::Revoking);
        let known = self.streams_group(id).ok().flatten().and_then(|group| group.members.get(member));
        if !known.is_some_and(|known| is_due(&known.current)) {
            // A first member may have failed to join.
            if self.streams_group(id).ok().flatten().is_none_or(StreamsGroup::is_empty) {
                self.transients.remove(id);
            }
            return GroupStep::default();
        }
        let reason = if epoch.is_some() { "it did not give up its tasks in time" } else { "its session expired" };
        tracing::info!(group = ?id, ?member, reason, "member is fenced");
        // If the records cannot be stored, it is removed later.
        self.expect_streams_member(id, member, None, now);
        store(id, self.remove_streams_member(id, &member.into()), [])
    }

    /// Begins the session of a member again, and the time for a revocation if it is `revoking` from now on.
    pub(super) fn expect_streams_member(&mut self, id: &Arc<str>, member: &str, revoking: Option<&Member>, now: Now) {
        let timeout = self.options.streams.over(self.images.image().group_config(id)).session_timeout_ms;
        let session = Key::Session(Arc::clone(id), member.to_owned());
        self.timers.set(session, now.after(timeout), Due::Streams { epoch: None });
        if let Some(Member { metadata, current }) = revoking {
            let revocation = Key::Revocation(Arc::clone(id), member.to_owned());
            let due = Due::Streams { epoch: Some(current.epoch) };
            self.timers.set(revocation, now.after(metadata.rebalance_timeout_ms), due);
        }
    }

    /// Begins the deadlines of all members, if the group is a streams group.
    pub(in crate::group) fn expect_streams_members(&mut self, id: &Arc<str>, now: Now) {
        let Ok(Some(group)) = self.streams_group(id) else { return };
        for (member_id, member) in group.members.clone() {
            let revoking = Some(&*member).filter(|it| it.current.phase == Phase::Revoking);
            self.expect_streams_member(id, &member_id, revoking, now);
        }
    }
}

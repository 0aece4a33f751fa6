//! Removal of members: they leave, their sessions expire, or they do not revoke partitions in time.

use super::ConsumerGroup;
use super::draft::Draft;
use crate::group::classic::Token;
use crate::group::machine::{Action, GroupAppend, GroupMachine, GroupStep, Kind, Now, Reply};
use crate::group::records::{ConsumerRecord, CurrentValue, Epochs, GroupRecord, MemberState, TargetEpochValue};
use crate::group::timers::{Due, Key};
use crate::group::types::{
    ConsumerHeartbeat, ConsumerHeartbeatReply, ExplainedError, GroupError, LeaveGroup, LeaveOutcome,
};
use crate::group::{AWAY, LEFT};
use millrace_model::Timestamp;
use std::borrow::Cow;
use std::sync::Arc;

impl GroupMachine {
    pub(in crate::group) fn consumer_group(&self, id: &str) -> Option<&ConsumerGroup> {
        match &self.groups.get(id)?.kind {
            Kind::Consumer(group) => Some(group),
            _ => None,
        }
    }

    pub(super) fn consumer_leave(
        &mut self,
        token: Token,
        beat: &ConsumerHeartbeat,
    ) -> Result<GroupStep, ExplainedError> {
        let Some(group) = self.consumer_group(&beat.group) else {
            let message = match self.groups.contains_key(&beat.group) {
                true => format!("Group {} is not a consumer group.", beat.group),
                false => format!("Group {} not found.", beat.group),
            };
            return Err(ExplainedError::new(GroupError::GroupIdNotFound, message));
        };
        let member_id = beat.member_id.as_str();
        let member = match &beat.instance_id {
            None => group.member(member_id).ok_or_else(|| ExplainedError::unknown_member(member_id, &beat.group))?,
            Some(instance) => match group.static_member(instance) {
                None => return Err(ExplainedError::unknown_instance(instance)),
                Some(member) if *member.id == *member_id => member,
                Some(other) => return Err(ExplainedError::fenced_instance(member_id, instance, &other.id)),
            },
        };
        let id = Arc::clone(&member.id);
        let reply = Reply::ConsumerHeartbeat(Ok(ConsumerHeartbeatReply {
            member_id: beat.member_id.clone(),
            epoch: beat.epoch,
            heartbeat_interval_ms: 0,
            assignment: None,
        }));
        if beat.epoch == LEFT || beat.instance_id.is_none() {
            tracing::info!(group = ?beat.group, member = ?id, "member leaves");
            return Ok(self.fence(&beat.group, &[id], vec![(token, reply)]));
        }
        // A static member may come back before its session expires, so it keeps its partitions.
        tracing::info!(group = ?beat.group, member = ?id, "static member leaves temporarily");
        let away = CurrentValue { epoch: AWAY, revoking: Epochs::new(), ..member.current.clone() };
        let record = ConsumerRecord::Current(id, Some(away));
        let records = vec![GroupRecord::Consumer { group: Arc::clone(&beat.group), record }];
        Ok(GroupStep::store(records, [(token, reply)]))
    }

    /// Removes members. If only members of the classic protocol remain, the group becomes a classic group.
    pub(super) fn fence(&mut self, id: &Arc<str>, members: &[Arc<str>], held: Vec<(Token, Reply)>) -> GroupStep {
        for member in members {
            self.timers.cancel_member(id, member);
        }
        let image = self.images.image();
        let Some(group) = self.consumer_group(id).filter(|_| !members.is_empty()) else {
            return GroupStep { replies: held, pending: None };
        };
        if self.may_downgrade(group, members) {
            let records = super::migrate::downgraded(id, group, members, None, &image);
            let action = Action::Downgrade { group: Arc::clone(id), rebalance: true };
            return GroupStep::append(GroupAppend::new(records, held, action));
        }
        let regexes: Vec<String> = members
            .iter()
            .filter_map(|member| group.member(member))
            .map(|member| member.metadata.regex.clone())
            .collect();
        let mut draft = Draft::new(id, Cow::Borrowed(group), Vec::new(), &image);
        for member in members {
            draft.remove(member);
        }
        for regex in &regexes {
            draft.drop_unused_regex(regex);
        }
        draft.renew(true, true);
        if draft.group().members().len() == 0 {
            // No heartbeat follows to compute the empty assignment. Its time does not delay that of the next member.
            let target = TargetEpochValue { epoch: draft.group().value.epoch, at: Timestamp::new(0) };
            draft.push_last(ConsumerRecord::TargetEpoch(Some(target)));
        }
        GroupStep::store(draft.into_records(), held)
    }

    /// Called after the log was replayed. The deadlines of all members begin again.
    pub(in crate::group) fn expect_consumers(&mut self, id: &Arc<str>, now: Now) {
        let Some(group) = self.consumer_group(id) else { return };
        let members: Vec<_> = group.members().cloned().collect();
        let (own_session_ms, _) = self.consumer_timeouts(id);
        for member in members {
            let key = |make: fn(Arc<str>, String) -> Key| make(Arc::clone(id), member.id.to_string());
            let session_ms = match &member.metadata.classic {
                Some(side) => side.session_timeout_ms,
                None => own_session_ms,
            };
            self.timers.set(key(Key::Session), now.after(session_ms), Due::Session);
            if member.current.state == MemberState::UnrevokedPartitions && !member.is_classic() {
                let due = Due::Revocation { epoch: member.current.epoch };
                self.timers.set(key(Key::Revocation), now.after(member.metadata.rebalance_timeout_ms), due);
            }
        }
    }

    /// Removes a member whose deadline has passed. `epoch` is set for a revocation deadline: the member is removed only if it is
    /// still in this epoch.
    pub(in crate::group) fn consumer_overdue(
        &mut self,
        id: &Arc<str>,
        member: &str,
        epoch: Option<i32>,
        reason: &'static str,
    ) -> GroupStep {
        let known = self.consumer_group(id).and_then(|group| group.member(member));
        let Some(known) = known else { return GroupStep::default() };
        let is_due = |epoch| known.current.epoch == epoch && known.current.state == MemberState::UnrevokedPartitions;
        if !epoch.is_none_or(is_due) {
            return GroupStep::default();
        }
        let known = Arc::clone(&known.id);
        tracing::info!(group = ?id, member, reason, "member is fenced");
        self.fence(id, &[known], Vec::new())
    }

    /// Handles LeaveGroup requests for a consumer group, from members of the classic protocol and from administrators.
    pub(in crate::group) fn leave_consumer_group(&mut self, token: Token, leave: LeaveGroup) -> GroupStep {
        let Some(group) = self.consumer_group(&leave.group) else { return GroupStep::default() };
        let mut gone: Vec<Arc<str>> = Vec::new();
        let mut left = Vec::with_capacity(leave.members.len());
        for leaving in leave.members {
            let (id, instance) = (leaving.member_id, leaving.instance_id);
            let found = match &instance {
                None => group.member(&id).ok_or(GroupError::UnknownMemberId),
                Some(instance) => match group.static_member(instance) {
                    None => Err(GroupError::UnknownMemberId),
                    Some(member) if !id.is_empty() && *member.id != *id => Err(GroupError::FencedInstanceId),
                    Some(member) => Ok(member),
                },
            };
            if let Ok(member) = found
                && !gone.contains(&member.id)
            {
                tracing::info!(
                    group = ?leave.group, member = ?member.id,
                    reason = leaving.reason.as_deref().unwrap_or("not provided"), "member leaves"
                );
                gone.push(Arc::clone(&member.id));
            }
            left.push(LeaveOutcome { member_id: id, instance_id: instance, error: found.err() });
        }
        self.fence(&leave.group, &gone, vec![(token, Reply::Leave(Ok(left)))])
    }
}

//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup.
//!
//! Source: KIP-62, KIP-345 (static members), KIP-394 (a new member joins twice), KIP-559, KIP-800, KIP-814; and the
//! behaviour of Kafka 4.3 where these leave it open.

use super::rebalance::GroupChange;
use super::{ClassicGroup, Member, State, Token};
use crate::group::LONGEST;
use crate::group::machine::{
    Action, Group, GroupAppend, GroupMachine, GroupStep, Kind, Now, Replacement, Reply, refuse,
};
use crate::group::offsets::group_tombstones;
use crate::group::timers::Key;
use crate::group::types::{GroupError, Heartbeat, JoinGroup, LeaveGroup, LeaveOutcome, Leaving, SyncGroup};
use bytes::Bytes;
use millrace_model::IntoOrdered as _;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The session timeout of a new member whose first JoinGroup is waiting, because it cannot send heartbeats.
const NEW_MEMBER_JOIN_TIMEOUT_MS: i32 = 5 * 60_000;

impl GroupMachine {
    pub(in crate::group) fn join(&mut self, token: Token, join: JoinGroup, now: Now) -> GroupStep {
        if let Err(error) = self.validate_join(&join) {
            return GroupStep::reply(token, refuse(error, &join.member_id));
        }
        let id = Arc::clone(&join.group);
        // A consumer group or a streams group without members makes room, and leaves its offsets.
        let cleared = match self.groups.get(&id) {
            None | Some(Group { kind: Kind::Classic(_), .. }) => None,
            Some(group @ Group { kind: Kind::Consumer(_) | Kind::Streams(_), .. }) if group.is_empty() => {
                Some(group_tombstones(&id, group))
            }
            Some(Group { kind: Kind::Consumer(_), .. }) => return self.join_consumer_group(token, join, now),
            Some(_) => return GroupStep::reply(token, refuse(GroupError::InconsistentProtocol, "")),
        };
        let is_new_group = cleared.is_some() || !self.groups.contains_key(&id);
        if is_new_group {
            if !join.member_id.is_empty() {
                return GroupStep::reply(token, refuse(GroupError::UnknownMemberId, &join.member_id));
            }
            let offsets = self.groups.remove(&id).map(|group| group.offsets).unwrap_or_default();
            self.groups.insert(Arc::clone(&id), Group { offsets, ..Group::new(now.wall) });
        }
        let Some(mut change) = self.change(&id, now) else { return GroupStep::default() };
        let was_empty = change.group.state() == State::Empty;
        if !change.accepts(&join) {
            change.remove(&join.member_id);
            change.reply(token, refuse(GroupError::GroupMaxSizeReached, ""));
        } else if !change.group.supports(&join.protocol_type, &join.protocols) {
            change.reply(token, refuse(GroupError::InconsistentProtocol, &join.member_id));
        } else if join.member_id.is_empty() {
            change.join_new(token, join);
        } else {
            change.join_known(token, join);
        }
        let mut step = change.step;
        if is_new_group && step.pending.is_none() {
            let mut records = cleared.unwrap_or_default();
            records.push(ClassicGroup::new(now.wall).record(&id));
            let held = std::mem::take(&mut step.replies);
            step.pending = Some(GroupAppend::new(records, held, Action::Create { group: id }));
        } else if was_empty && step.pending.is_none() {
            // Earlier cuts do not concern the new members.
            step.pending = self.move_offsets_back(&id);
        }
        step
    }

    fn validate_join(&self, join: &JoinGroup) -> Result<(), GroupError> {
        if join.group.is_empty() {
            return Err(GroupError::InvalidGroupId);
        }
        let allowed = self.options.min_session_timeout_ms..=self.options.max_session_timeout_ms;
        if !allowed.contains(&join.session_timeout_ms) {
            return Err(GroupError::InvalidSessionTimeout);
        }
        let strings = [&join.member_id, &join.protocol_type, &join.client_id, &join.client_host];
        let mut lengths = strings.into_iter().chain(&join.instance_id).map(String::len);
        if lengths.any(|length| length > LONGEST) || join.protocols.iter().any(|offered| offered.name.len() > LONGEST) {
            return Err(GroupError::InconsistentProtocol);
        }
        Ok(())
    }

    pub(in crate::group) fn sync(&mut self, token: Token, sync: SyncGroup, now: Now) -> GroupStep {
        let refused = |error| GroupStep::reply(token, Reply::Sync(Err(error)));
        if sync.group.is_empty() {
            return refused(GroupError::InvalidGroupId);
        }
        let id = Arc::clone(&sync.group);
        let Some(mut change) = self.change(&id, now) else { return refused(GroupError::UnknownMemberId) };
        if let Err(error) = change.validate_sync(&sync) {
            return refused(error);
        }
        match change.group.state() {
            State::Empty => return refused(GroupError::UnknownMemberId),
            State::PreparingRebalance => return refused(GroupError::RebalanceInProgress),
            State::CompletingRebalance => change.sync_awaiting_leader(token, sync),
            State::Stable => {
                change.note_sync(&sync.member_id);
                let synced = change.group.synced(&sync.member_id);
                change.reply(token, Reply::Sync(Ok(synced)));
            }
        }
        change.step
    }

    pub(in crate::group) fn heartbeat(&mut self, beat: &Heartbeat, now: Now) -> Result<(), GroupError> {
        if beat.group.is_empty() {
            return Err(GroupError::InvalidGroupId);
        }
        self.check_cuts(&beat.group, now)?;
        let mut change = self.change(&beat.group, now).ok_or(GroupError::UnknownMemberId)?;
        change.group.validate_member(&beat.member_id, beat.instance_id.as_deref())?;
        if beat.generation != change.group.generation {
            return Err(GroupError::IllegalGeneration);
        }
        change.alive(&beat.member_id);
        match change.group.state() {
            State::Empty => Err(GroupError::UnknownMemberId),
            State::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            // A member may send heartbeats as soon as it has joined.
            State::CompletingRebalance | State::Stable => Ok(()),
        }
    }

    pub(in crate::group) fn leave(&mut self, token: Token, leave: LeaveGroup, now: Now) -> GroupStep {
        if leave.group.is_empty() {
            return GroupStep::reply(token, Reply::Leave(Err(GroupError::InvalidGroupId)));
        }
        let Some(mut change) = self.change(&leave.group, now) else {
            let unknown = |gone: Leaving| LeaveOutcome {
                member_id: gone.member_id,
                instance_id: gone.instance_id,
                error: Some(GroupError::UnknownMemberId),
            };
            return GroupStep::reply(token, Reply::Leave(Ok(leave.members.into_iter().map(unknown).collect())));
        };
        let left: Vec<LeaveOutcome> = leave.members.into_iter().map(|member| change.leave(member)).collect();
        if left.iter().any(|left| left.error.is_none()) && change.group.state() != State::Empty {
            change.rebalance_or_complete();
        }
        let mut step = change.step;
        let reply = (token, Reply::Leave(Ok(left)));
        match &mut step.pending {
            Some(pending) => pending.held.push(reply),
            None => step.replies.push(reply),
        }
        step
    }
}

impl GroupChange<'_> {
    /// Returns true if the group is not full for this member. A static member takes the place of its instance.
    fn accepts(&self, join: &JoinGroup) -> bool {
        let of_instance = join.instance_id.as_deref().and_then(|instance| self.group.static_member(instance));
        let member_id = of_instance.unwrap_or(&join.member_id);
        let max = self.options.max_size;
        match self.group.state() {
            State::Empty => true,
            // Members that are waiting already stay. If the group is too large, the last ones to join again are refused.
            State::PreparingRebalance => {
                self.group.member(member_id).is_some_and(|member| member.awaiting_join.is_some())
                    || self.group.awaiting_join() < max
            }
            State::CompletingRebalance | State::Stable => {
                self.group.member(member_id).is_some() || self.group.len() < max
            }
        }
    }

    fn join_new(&mut self, token: Token, join: JoinGroup) {
        match &join.instance_id {
            Some(instance) => {
                let new = format!("{instance}-{}", join.fresh);
                match self.group.static_member(instance).cloned() {
                    Some(old) => self.replace_static(token, &old, new, join),
                    None => self.add(token, new, join),
                }
            }
            None => {
                let new = format!("{}-{}", join.client_id, join.fresh);
                if join.requires_known_member_id {
                    self.group.add_pending(new.clone());
                    self.watch(&new, join.session_timeout_ms);
                    self.reply(token, refuse(GroupError::MemberIdRequired, &new));
                } else {
                    self.add(token, new, join);
                }
            }
        }
    }

    fn join_known(&mut self, token: Token, join: JoinGroup) {
        let id = join.member_id.clone();
        if self.group.is_pending(&id) && join.instance_id.is_none() {
            return self.add(token, id, join);
        }
        if let Err(error) = self.group.validate_member(&id, join.instance_id.as_deref()) {
            return self.reply(token, refuse(error, &id));
        }
        let leads = self.group.is_leader(&id);
        let unchanged = self.group.member(&id).is_some_and(|member| member.protocols == join.protocols);
        match self.group.state() {
            // The client may have missed the response to its last JoinGroup.
            State::CompletingRebalance if unchanged => {
                let joined = self.group.joined(&id, leads);
                self.reply(token, Reply::Join(Ok(joined)));
            }
            State::Stable if unchanged && !leads => {
                let joined = self.group.joined(&id, false);
                self.reply(token, Reply::Join(Ok(joined)));
            }
            // The leader joins again to compute a new assignment, even if its subscription has not changed.
            State::PreparingRebalance | State::CompletingRebalance | State::Stable => {
                self.update(token, &id, join);
                self.rebalance_or_complete();
            }
            State::Empty => self.reply(token, refuse(GroupError::UnknownMemberId, &id)),
        }
    }

    fn add(&mut self, token: Token, id: String, join: JoinGroup) {
        if self.group.is_initial_rebalance() {
            self.group.new_member_added = true;
        }
        if self.group.is_empty() {
            self.group.protocol_type = Some(join.protocol_type);
        }
        tracing::info!(
            group = ?self.id, member = id, reason = join.reason.as_deref().unwrap_or("not provided"), "member joins"
        );
        let member = Member {
            instance_id: join.instance_id,
            client_id: join.client_id,
            client_host: join.client_host,
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            session_timeout_ms: join.session_timeout_ms,
            protocols: join.protocols,
            assignment: Bytes::new(),
            awaiting_join: Some(token),
            awaiting_sync: None,
            is_new: true,
        };
        self.watch(&id, NEW_MEMBER_JOIN_TIMEOUT_MS);
        self.group.add(id, member);
        self.rebalance_or_complete();
    }

    fn update(&mut self, token: Token, id: &str, join: JoinGroup) {
        let timeouts = (join.rebalance_timeout_ms, join.session_timeout_ms);
        let superseded = self.group.update(id, join.protocols, timeouts, Some(token));
        if let Some(superseded) = superseded {
            // The client has abandoned its earlier request and sent it again.
            self.reply(superseded, refuse(GroupError::RebalanceInProgress, id));
        }
    }

    /// Handles a static member that joins without member id: it gets a new id. If nothing else has changed, the group does not
    /// rebalance.
    fn replace_static(&mut self, token: Token, old: &str, new: String, join: JoinGroup) {
        let Some(before) = self.group.member(old).cloned() else { return };
        let Some(instance) = join.instance_id.clone() else { return };
        tracing::info!(group = ?self.id, instance, old, new, "static member joined again with a new member id");
        let leader_before = self.group.leader.clone();
        let supports_skipping_assignment = join.supports_skipping_assignment;
        let (parked_join, parked_sync) = self.group.replace_static(&instance, old, &new);
        if let Some(parked) = parked_join {
            self.reply(parked, refuse(GroupError::FencedInstanceId, old));
        }
        if let Some(parked) = parked_sync {
            self.reply(parked, Reply::Sync(Err(GroupError::FencedInstanceId)));
        }
        self.forget(old);
        self.watch(&new, before.session_timeout_ms);
        self.update(token, &new, join);
        match self.group.state() {
            State::Stable if self.group.select_protocol() == self.group.protocol => {
                let record = self.group.record(self.id);
                let replacement = Replacement {
                    group: Arc::clone(self.id),
                    instance,
                    old: old.to_owned(),
                    new,
                    before,
                    leader_before,
                    supports_skipping_assignment,
                };
                let action = Action::Replace(Box::new(replacement));
                self.step.pending = Some(GroupAppend::new(vec![record], Vec::new(), action));
            }
            // A rebalance that is completing begins again: the leader may have the old id in its list of members.
            _ => self.rebalance_or_complete(),
        }
    }

    fn validate_sync(&self, sync: &SyncGroup) -> Result<(), GroupError> {
        self.group.validate_member(&sync.member_id, sync.instance_id.as_deref())?;
        if sync.generation != self.group.generation {
            return Err(GroupError::IllegalGeneration);
        }
        let differs = |asked: &Option<String>, ours: &Option<String>| {
            asked.as_ref().zip(ours.as_ref()).is_some_and(|(asked, ours)| asked != ours)
        };
        if differs(&sync.protocol_type, &self.group.protocol_type) || differs(&sync.protocol, &self.group.protocol) {
            return Err(GroupError::InconsistentProtocol);
        }
        Ok(())
    }

    /// Notes that a member has synced. The last one removes the deadline of the sync phase.
    fn note_sync(&mut self, member: &str) {
        self.group.pending_syncs.remove(member);
        if self.group.pending_syncs.is_empty() {
            self.timers.cancel(&Key::Sync(Arc::clone(self.id)));
        }
    }

    fn sync_awaiting_leader(&mut self, token: Token, sync: SyncGroup) {
        let superseded = self.group.member_mut(&sync.member_id).and_then(|m| m.awaiting_sync.replace(token));
        if let Some(superseded) = superseded {
            self.reply(superseded, Reply::Sync(Err(GroupError::RebalanceInProgress)));
        }
        self.note_sync(&sync.member_id);
        if self.group.is_leader(&sync.member_id) {
            let mut assignment: BTreeMap<String, Bytes> = sync.assignments.into_iter().into_map();
            assignment.retain(|member, _| self.group.member(member).is_some());
            let record = self.group.record_with(self.id, |id, _| assignment.get(id).cloned().unwrap_or_default());
            let action = Action::Assign { group: Arc::clone(self.id), generation: self.group.generation, assignment };
            self.step.pending = Some(GroupAppend::new(vec![record], Vec::new(), action));
        }
    }

    fn leave(&mut self, leaving: Leaving) -> LeaveOutcome {
        let Leaving { member_id, instance_id, reason } = leaving;
        let known = if member_id.is_empty() {
            // An administrator removes a static member.
            let named = instance_id.as_deref().and_then(|instance| self.group.static_member(instance)).cloned();
            named.ok_or(GroupError::UnknownMemberId)
        } else if self.group.is_pending(&member_id) {
            Ok(member_id.clone())
        } else {
            self.group.validate_member(&member_id, instance_id.as_deref()).map(|()| member_id.clone())
        };
        if let Ok(member) = &known {
            tracing::info!(
                group = ?self.id, member, reason = reason.as_deref().unwrap_or("not provided"), "member leaves"
            );
            self.remove(member);
        }
        LeaveOutcome { member_id, instance_id, error: known.err() }
    }
}

//! The phases of a rebalance: joining, completing, expiring.
//!
//! A [`GroupChange`] is a group with everything that a change needs: deadlines, options, the time, and the resulting step.

use super::{ClassicGroup, State, Token};
use crate::group::machine::{Action, GroupAppend, GroupMachine, GroupStep, Now, Replacement, Reply, refuse};
use crate::group::timers::{Due, Key, Timers};
use crate::group::types::{GroupError, GroupOptions, Joined};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A group that is being changed.
pub(in crate::group) struct GroupChange<'a> {
    pub id: &'a Arc<str>,
    pub group: &'a mut ClassicGroup,
    pub timers: &'a mut Timers,
    pub options: &'a GroupOptions,
    pub now: Now,
    pub step: GroupStep,
}

impl GroupMachine {
    pub(in crate::group) fn change<'a>(&'a mut self, id: &'a Arc<str>, now: Now) -> Option<GroupChange<'a>> {
        let group = self.groups.get_mut(id)?.classic_mut()?;
        Some(GroupChange {
            id,
            group,
            timers: &mut self.timers,
            options: &self.options,
            now,
            step: GroupStep::default(),
        })
    }

    pub(in crate::group) fn session_expired(&mut self, group: &Arc<str>, member: &str, now: Now) -> GroupStep {
        let Some(mut change) = self.change(group, now) else { return GroupStep::default() };
        if change.group.is_pending(member) {
            tracing::info!(group = ?group, member, "member did not join with its assigned id in time");
            change.group.remove(member);
            change.complete_if_all_joined();
        } else if change.group.member(member).is_some_and(|member| !member.is_excused()) {
            tracing::info!(group = ?group, member, "member's session expired");
            change.remove(member);
            match change.group.state() {
                State::Stable | State::CompletingRebalance => change.rebalance_or_complete(),
                State::PreparingRebalance => change.complete_if_all_joined(),
                State::Empty => {}
            }
        }
        change.step
    }

    pub(in crate::group) fn join_expired(&mut self, group: &Arc<str>, due: Due, now: Now) -> GroupStep {
        let Some(mut change) = self.change(group, now) else { return GroupStep::default() };
        match due {
            Due::InitialJoin { delay_ms, remaining_ms } if change.group.new_member_added && remaining_ms != 0 => {
                change.group.new_member_added = false;
                let next = change.options.initial_rebalance_delay_ms.min(remaining_ms);
                let due = Due::InitialJoin { delay_ms: next, remaining_ms: (remaining_ms - delay_ms).max(0) };
                change.set(Key::Join(Arc::clone(group)), next, due);
            }
            _ => change.complete_join(),
        }
        change.step
    }

    pub(in crate::group) fn sync_expired(&mut self, group: &Arc<str>, generation: i32, now: Now) -> GroupStep {
        let Some(mut change) = self.change(group, now) else { return GroupStep::default() };
        let running = matches!(change.group.state(), State::CompletingRebalance | State::Stable);
        if generation == change.group.generation && running && !change.group.pending_syncs.is_empty() {
            let late = std::mem::take(&mut change.group.pending_syncs);
            tracing::info!(group = ?group, generation, members = ?late, "members did not sync in time");
            for member in &late {
                change.remove(member);
            }
            change.prepare_rebalance();
        }
        change.step
    }

    /// Continues after the record with the leader's assignment was stored or refused.
    pub(in crate::group) fn assigned(
        &mut self,
        group: &Arc<str>,
        generation: i32,
        mut assignment: BTreeMap<String, Bytes>,
        error: Option<GroupError>,
        now: Now,
    ) -> GroupStep {
        let Some(mut change) = self.change(group, now) else { return GroupStep::default() };
        if change.group.state() != State::CompletingRebalance || change.group.generation != generation {
            return change.step;
        }
        match error {
            None => {
                for (id, member) in change.group.members_mut() {
                    member.assignment = assignment.remove(id).unwrap_or_default();
                }
                change.answer_syncs(None);
                change.group.transition(State::Stable, now.wall);
                tracing::info!(group = ?group, generation, members = change.group.len(), "group is stable");
            }
            Some(error) => {
                change.reset_assignments(error);
                change.prepare_rebalance();
            }
        }
        change.step
    }

    /// Continues after the record with the new id of a static member was stored or refused.
    pub(in crate::group) fn replaced(
        &mut self,
        replaced: Replacement,
        error: Option<GroupError>,
        now: Now,
    ) -> GroupStep {
        let Some(mut change) = self.change(&replaced.group, now) else { return GroupStep::default() };
        let Some(token) = change.group.take_join(&replaced.new) else { return change.step };
        if let Some(error) = error {
            change.forget(&replaced.new);
            change.group.replace_static(&replaced.instance, &replaced.new, &replaced.old);
            let timeouts = (replaced.before.rebalance_timeout_ms, replaced.before.session_timeout_ms);
            change.group.update(&replaced.old, replaced.before.protocols, timeouts, None);
            change.group.leader = replaced.leader_before;
            change.watch(&replaced.old, timeouts.1);
            change.reply(token, refuse(error, ""));
        } else if replaced.supports_skipping_assignment {
            let leads = change.group.is_leader(&replaced.new);
            let joined = Joined { skip_assignment: leads, ..change.group.joined(&replaced.new, leads) };
            change.reply(token, Reply::Join(Ok(joined)));
        } else {
            // The response names the old id as the leader, so that the member does not compute an assignment.
            let leader = replaced.leader_before.unwrap_or_default();
            let joined = Joined { leader, ..change.group.joined(&replaced.new, false) };
            change.reply(token, Reply::Join(Ok(joined)));
        }
        change.step
    }
}

impl GroupChange<'_> {
    pub fn reply(&mut self, token: Token, reply: Reply) {
        self.step.replies.push((token, reply));
    }

    fn set(&mut self, key: Key, after_ms: i32, due: Due) {
        self.timers.set(key, self.now.after(after_ms), due);
    }

    /// Restarts the session of a member with this timeout.
    pub fn watch(&mut self, member: &str, timeout_ms: i32) {
        self.set(Key::Session(Arc::clone(self.id), member.to_owned()), timeout_ms, Due::Session);
    }

    /// Restarts the sessions of all members.
    pub fn all_alive(&mut self) {
        let members: Vec<String> = self.group.members().map(|(id, _)| id.clone()).collect();
        members.iter().for_each(|member| self.alive(member));
    }

    /// Restarts the session of a member that sent a request.
    pub fn alive(&mut self, member: &str) {
        if let Some(timeout_ms) = self.group.member(member).map(|member| member.session_timeout_ms) {
            self.watch(member, timeout_ms);
        }
    }

    pub fn forget(&mut self, member: &str) {
        self.timers.cancel(&Key::Session(Arc::clone(self.id), member.to_owned()));
    }

    /// Removes a member. If it has a waiting request, the response makes the client join again.
    pub fn remove(&mut self, member: &str) {
        self.forget(member);
        if let Some(removed) = self.group.remove(member) {
            if let Some(token) = removed.awaiting_join {
                self.reply(token, refuse(GroupError::UnknownMemberId, ""));
            }
            if let Some(token) = removed.awaiting_sync {
                self.reply(token, Reply::Sync(Err(GroupError::UnknownMemberId)));
            }
        }
    }

    /// Begins a rebalance, or completes the current one if all members have joined. The first one waits for its delay.
    pub fn rebalance_or_complete(&mut self) {
        if self.group.state() != State::PreparingRebalance {
            self.prepare_rebalance();
        } else if !self.group.is_initial_rebalance() {
            self.complete_if_all_joined();
        }
    }

    fn complete_if_all_joined(&mut self) {
        if self.group.state() == State::PreparingRebalance && self.group.all_joined() {
            self.complete_join();
        }
    }

    pub fn prepare_rebalance(&mut self) {
        if self.group.state() == State::CompletingRebalance {
            self.reset_assignments(GroupError::RebalanceInProgress);
        }
        self.group.pending_syncs.clear();
        self.timers.cancel(&Key::Sync(Arc::clone(self.id)));
        let initial = self.group.state() == State::Empty;
        self.group.transition(State::PreparingRebalance, self.now.wall);
        tracing::info!(group = ?self.id, generation = self.group.generation, initial, "preparing to rebalance");
        let timeout_ms = self.group.rebalance_timeout_ms();
        if initial {
            let delay_ms = self.options.initial_rebalance_delay_ms;
            let due = Due::InitialJoin { delay_ms, remaining_ms: timeout_ms.saturating_sub(delay_ms).max(0) };
            self.set(Key::Join(Arc::clone(self.id)), delay_ms, due);
        } else if self.group.all_joined() {
            self.complete_join();
        } else {
            self.set(Key::Join(Arc::clone(self.id)), timeout_ms, Due::Join);
        }
    }

    fn reset_assignments(&mut self, error: GroupError) {
        for (_, member) in self.group.members_mut() {
            member.assignment = Bytes::new();
        }
        self.answer_syncs(Some(error));
    }

    fn answer_syncs(&mut self, error: Option<GroupError>) {
        let members = self.group.members_mut();
        let waiting: Vec<_> = members.filter_map(|(id, it)| Some((it.awaiting_sync.take()?, id.clone()))).collect();
        for (token, id) in waiting {
            let outcome = error.map_or_else(|| Ok(self.group.synced(&id)), Err);
            self.reply(token, Reply::Sync(outcome));
            // The session of a member does not expire while it waits for a response. It begins again with the response.
            self.alive(&id);
        }
    }

    /// Ends the join phase. Dynamic members that did not join again are removed, and the next generation begins.
    fn complete_join(&mut self) {
        self.timers.cancel(&Key::Join(Arc::clone(self.id)));
        let missing = self.group.members().filter(|(_, m)| m.awaiting_join.is_none() && m.instance_id.is_none());
        let missing: Vec<String> = missing.map(|(id, _)| id.clone()).collect();
        for member in &missing {
            tracing::info!(group = ?self.id, member, "member did not rejoin in time");
            self.remove(member);
        }
        if !self.group.elect_joined_leader() && !self.group.is_empty() {
            // Only static members remain and none has joined again. The group waits for one, or until their sessions expire.
            let timeout_ms = self.group.rebalance_timeout_ms();
            self.set(Key::Join(Arc::clone(self.id)), timeout_ms, Due::Join);
            return;
        }
        self.group.next_generation(self.now.wall);
        if self.group.state() == State::Empty {
            tracing::info!(group = ?self.id, generation = self.group.generation, "group is empty");
            self.step.pending = Some(GroupAppend::new(vec![self.group.record(self.id)], Vec::new(), Action::Keep));
        } else {
            self.announce_generation();
        }
    }

    fn announce_generation(&mut self) {
        let ids: Vec<String> = self.group.members().map(|(id, _)| id.clone()).collect();
        for id in ids {
            if let Some(token) = self.group.take_join(&id) {
                let joined = self.group.joined(&id, self.group.is_leader(&id));
                self.reply(token, Reply::Join(Ok(joined)));
            }
            self.alive(&id);
            if let Some(member) = self.group.member_mut(&id) {
                member.is_new = false;
            }
            self.group.pending_syncs.insert(id);
        }
        let timeout_ms = self.group.rebalance_timeout_ms();
        let due = Due::Sync { generation: self.group.generation };
        self.set(Key::Sync(Arc::clone(self.id)), timeout_ms, due);
    }
}

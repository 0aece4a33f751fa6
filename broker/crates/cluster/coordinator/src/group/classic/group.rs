//! The state of a classic group: its members, the chosen protocol, and the phase of the rebalance.
//!
//! ```text
//!             first join                   all joined, or time is up             leader synced, append committed
//!   Empty ───────────────▶ Preparing ─────────────────────────▶ Completing ─────────────────────────▶ Stable
//!     ▲                   Rebalance ◀──────── join, leave, ──── Rebalance                              │
//!     └─ nobody joined ───┘   ▲               expiry                                                   │
//!                             └────────────────────────────────────────────────────────────────────────┘
//! ```
//! Invariants: a static member's instance id maps to exactly one member; `supported` counts, for every protocol, the
//! members that offer it; `awaiting_join` is the number of members with a waiting JoinGroup; there is a chosen protocol
//! exactly in the states Completing and Stable. There is no state for deleted groups (Kafka's `Dead`).
//!
//! [`crate::group::machine`] handles timers, records and replies.

use super::member::{Member, State, Token};
use crate::group::consumer_protocol::{CONSUMER, Subscription};
use crate::group::records::{GroupRecord, GroupValue, MemberValue};
use crate::group::types::{GroupError, Joined, JoinedMember, MemberDescription, Protocol, Synced};
use crate::group::vote::most_voted;
use bytes::Bytes;
use millrace_model::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A group of the classic protocol.
#[derive(Clone, Debug)]
pub struct ClassicGroup {
    state: State,
    /// The rebalance is the first since the group was empty, and waits for more members
    /// (`group.initial.rebalance.delay.ms`).
    initial: bool,
    /// The time of the last state change; −1 if unknown.
    pub state_since: Timestamp,
    /// `None` for a group that only stores offsets.
    pub protocol_type: Option<String>,
    /// The chosen protocol.
    pub protocol: Option<String>,
    /// The generation; 0 before the first.
    pub generation: i32,
    /// The leader's member id.
    pub leader: Option<String>,
    members: BTreeMap<String, Member>,
    static_members: BTreeMap<String, String>,
    /// Member ids that were assigned and have not joined yet.
    pending_joins: BTreeSet<String>,
    /// Members of the current generation that have not synced.
    pub pending_syncs: BTreeSet<String>,
    supported: BTreeMap<String, usize>,
    awaiting_join: usize,
    /// A member joined during the delay of the first rebalance.
    pub new_member_added: bool,
    /// The subscribed topics, if the subscriptions can be decoded.
    subscribed: Option<BTreeSet<String>>,
}

impl ClassicGroup {
    /// Creates a group without members.
    pub fn new(now: Timestamp) -> Self {
        Self {
            state: State::Empty,
            initial: false,
            state_since: now,
            protocol_type: None,
            protocol: None,
            generation: 0,
            leader: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending_joins: BTreeSet::new(),
            pending_syncs: BTreeSet::new(),
            supported: BTreeMap::new(),
            awaiting_join: 0,
            new_member_added: false,
            subscribed: None,
        }
    }

    /// Restores a group from its record. It is Stable if it has members.
    pub fn from_record(value: &GroupValue) -> Self {
        let mut group = Self::new(value.state_since);
        group.generation = value.generation;
        let protocol = value.protocol.clone().unwrap_or_default();
        for stored in &value.members {
            let member = Member {
                instance_id: stored.instance_id.clone(),
                client_id: stored.client_id.clone(),
                client_host: stored.client_host.clone(),
                rebalance_timeout_ms: stored.rebalance_timeout_ms,
                session_timeout_ms: stored.session_timeout_ms,
                protocols: vec![Protocol { name: protocol.clone(), metadata: stored.subscription.clone() }],
                assignment: stored.assignment.clone(),
                awaiting_join: None,
                awaiting_sync: None,
                is_new: false,
            };
            group.add(stored.member_id.clone(), member);
        }
        group.state = if value.members.is_empty() { State::Empty } else { State::Stable };
        group.protocol_type = Some(value.protocol_type.clone()).filter(|kind| !kind.is_empty());
        group.protocol.clone_from(&value.protocol);
        group.leader.clone_from(&value.leader);
        group.subscribed = group.subscriptions();
        group
    }

    /// Returns the record of the group.
    pub fn record(&self, id: &Arc<str>) -> GroupRecord {
        self.record_with(id, |_, member| member.assignment.clone())
    }

    /// Returns the record of the group with new assignments.
    pub fn record_with(&self, id: &Arc<str>, assignment: impl Fn(&str, &Member) -> Bytes) -> GroupRecord {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let members = self.members.iter().map(|(id, member)| MemberValue {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(protocol),
            assignment: assignment(id, member),
        });
        let value = GroupValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            state_since: self.state_since,
            members: members.collect(),
        };
        GroupRecord::Group { group: Arc::clone(id), value: Some(value) }
    }

    /// The state.
    pub const fn state(&self) -> State {
        self.state
    }

    /// Returns true during the first rebalance since the group was empty.
    pub const fn is_initial_rebalance(&self) -> bool {
        self.initial && matches!(self.state, State::PreparingRebalance)
    }

    /// Returns true if the group was loaded from the record of a conversion, and partitions may have no owner. Kafka's format has no
    /// field for a rebalance that is due, so such a record has no time. Records of Kafka before 2.1 have none either, which costs
    /// one rebalance.
    pub fn may_owe_rebalance(&self) -> bool {
        self.state == State::Stable && self.state_since == Timestamp::NONE
    }

    /// Changes the state.
    pub fn transition(&mut self, to: State, now: Timestamp) {
        self.initial = self.state == State::Empty && to == State::PreparingRebalance;
        self.state = to;
        self.state_since = now;
    }

    /// Returns the members in the order of their ids.
    pub fn members(&self) -> impl Iterator<Item = (&String, &Member)> {
        self.members.iter()
    }

    /// Returns the members for changes. The caller must not change fields that the group counts.
    pub fn members_mut(&mut self) -> impl Iterator<Item = (&String, &mut Member)> {
        self.members.iter_mut()
    }

    /// Returns the number of members.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns true if there are no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// One member.
    pub fn member(&self, id: &str) -> Option<&Member> {
        self.members.get(id)
    }

    /// Returns a member for changes. The caller must not change its protocols or its waiting JoinGroup, which are counted.
    pub fn member_mut(&mut self, id: &str) -> Option<&mut Member> {
        self.members.get_mut(id)
    }

    /// Returns the member with this instance id.
    pub fn static_member(&self, instance_id: &str) -> Option<&String> {
        self.static_members.get(instance_id)
    }

    /// Returns true if this member is the leader.
    pub fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    /// Adds a member id that was assigned and is expected to join.
    pub fn add_pending(&mut self, member_id: String) {
        self.pending_joins.insert(member_id);
    }

    /// Returns true if this member id was assigned and has not joined yet.
    pub fn is_pending(&self, member_id: &str) -> bool {
        self.pending_joins.contains(member_id)
    }

    /// Returns the number of members with a waiting JoinGroup.
    pub const fn awaiting_join(&self) -> usize {
        self.awaiting_join
    }

    /// Returns true if all members have joined again and every assigned member id has joined.
    pub fn all_joined(&self) -> bool {
        self.members.len() == self.awaiting_join && self.pending_joins.is_empty()
    }

    /// Returns the largest rebalance timeout of the members.
    pub fn rebalance_timeout_ms(&self) -> i32 {
        self.members.values().map(|member| member.rebalance_timeout_ms).max().unwrap_or_default().max(0)
    }

    /// Adds a member. The first one becomes the leader; the caller has set its protocol type.
    pub fn add(&mut self, id: String, member: Member) {
        if let Some(instance) = &member.instance_id {
            self.static_members.insert(instance.clone(), id.clone());
        }
        if self.leader.is_none() {
            self.leader = Some(id.clone());
        }
        self.pending_joins.remove(&id);
        self.count_protocols(&member.protocols, true);
        self.awaiting_join += usize::from(member.awaiting_join.is_some());
        self.members.insert(id, member);
    }

    /// Removes a member, or a member id that has not joined. If it was the leader, another member becomes the leader.
    pub fn remove(&mut self, id: &str) -> Option<Member> {
        let removed = self.members.remove(id);
        if let Some(member) = &removed {
            self.count_protocols(&member.protocols, false);
            self.awaiting_join -= usize::from(member.awaiting_join.is_some());
            if let Some(instance) = &member.instance_id {
                self.static_members.remove(instance);
            }
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        self.pending_joins.remove(id);
        self.pending_syncs.remove(id);
        removed
    }

    /// Replaces the id of a static member. Returns the waiting requests of the old id.
    pub fn replace_static(&mut self, instance: &str, old: &str, new: &str) -> (Option<Token>, Option<Token>) {
        let Some(mut member) = self.members.remove(old) else { return (None, None) };
        let parked = (member.awaiting_join.take(), member.awaiting_sync.take());
        self.awaiting_join -= usize::from(parked.0.is_some());
        member.is_new = false;
        self.members.insert(new.to_owned(), member);
        if self.is_leader(old) {
            self.leader = Some(new.to_owned());
        }
        self.static_members.insert(instance.to_owned(), new.to_owned());
        parked
    }

    /// Updates a member from its new JoinGroup. Returns its earlier JoinGroup if that is still waiting.
    pub fn update(
        &mut self,
        id: &str,
        protocols: Vec<Protocol>,
        (rebalance_timeout_ms, session_timeout_ms): (i32, i32),
        parked: Option<Token>,
    ) -> Option<Token> {
        let member = self.members.get_mut(id)?;
        let before = std::mem::replace(&mut member.protocols, protocols.clone());
        member.rebalance_timeout_ms = rebalance_timeout_ms;
        member.session_timeout_ms = session_timeout_ms;
        let token = std::mem::replace(&mut member.awaiting_join, parked);
        self.awaiting_join += usize::from(parked.is_some());
        self.awaiting_join -= usize::from(token.is_some());
        self.count_protocols(&before, false);
        self.count_protocols(&protocols, true);
        token
    }

    /// Removes and returns the waiting JoinGroup of a member.
    pub fn take_join(&mut self, id: &str) -> Option<Token> {
        let token = self.members.get_mut(id)?.awaiting_join.take();
        self.awaiting_join -= usize::from(token.is_some());
        token
    }

    /// Chooses another leader if the current one has not joined again. Returns false if no member has.
    pub fn elect_joined_leader(&mut self) -> bool {
        let Some(leader) = &self.leader else { return false };
        if self.members.get(leader).is_some_and(|member| member.awaiting_join.is_some()) {
            return true;
        }
        let joined = self.members.iter().find(|(_, member)| member.awaiting_join.is_some());
        let Some((id, _)) = joined else { return false };
        self.leader = Some(id.clone());
        true
    }

    /// Returns true if a member with these protocols is compatible with the others.
    pub fn supports(&self, protocol_type: &str, protocols: &[Protocol]) -> bool {
        if self.state == State::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|protocol| self.support(&protocol.name) == self.members.len())
    }

    /// Returns the protocol that most members prefer among those that all members offer.
    pub fn select_protocol(&self) -> Option<String> {
        let is_common = |offered: &&Protocol| self.support(&offered.name) == self.members.len();
        let choices = self.members.values().filter_map(|member| member.protocols.iter().find(is_common));
        most_voted(choices.map(|choice| choice.name.as_str())).map(str::to_owned)
    }

    /// Begins the next generation. The group becomes Completing, or Empty if it has no members.
    pub fn next_generation(&mut self, now: Timestamp) {
        self.generation = self.generation.wrapping_add(1).max(0);
        self.protocol = self.select_protocol();
        self.subscribed = self.subscriptions();
        self.pending_syncs.clear();
        self.transition(if self.members.is_empty() { State::Empty } else { State::CompletingRebalance }, now);
    }

    /// Returns the response for a member that has joined. The leader gets the list of members.
    pub fn joined(&self, member_id: &str, with_members: bool) -> Joined {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let members = self.members.iter().filter(|_| with_members).map(|(id, member)| JoinedMember {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            metadata: member.metadata(protocol),
        });
        Joined {
            member_id: member_id.to_owned(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            skip_assignment: false,
            members: members.collect(),
        }
    }

    /// Returns the response for a member that has synced.
    pub fn synced(&self, member_id: &str) -> Synced {
        let assignment = self.member(member_id).map(|member| member.assignment.clone()).unwrap_or_default();
        Synced { protocol_type: self.protocol_type.clone(), protocol: self.protocol.clone(), assignment }
    }

    /// Describes the members. Subscriptions are included only if the group is stable.
    pub fn describe_members(&self) -> Vec<MemberDescription> {
        let stable = self.state == State::Stable;
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let describe = |(id, member): (&String, &Member)| MemberDescription {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: if stable { member.metadata(protocol) } else { Bytes::new() },
            assignment: member.assignment.clone(),
        };
        self.members.iter().map(describe).collect()
    }

    /// Checks the member id and the instance id of a request.
    ///
    /// # Errors
    /// Fails with [`GroupError::UnknownMemberId`], or with [`GroupError::FencedInstanceId`] if another member has the instance id.
    pub fn validate_member(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), GroupError> {
        if let Some(instance) = instance_id {
            match self.static_members.get(instance) {
                None => return Err(GroupError::UnknownMemberId),
                Some(current) if current != member_id => return Err(GroupError::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(GroupError::UnknownMemberId) }
    }

    /// Checks the member of an offset commit.
    ///
    /// # Errors
    /// Fails with the error for the member.
    pub fn validate_commit(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
        transactional: bool,
    ) -> Result<(), GroupError> {
        if generation < 0 && self.state == State::Empty {
            return Ok(());
        }
        if generation >= 0 || !member_id.is_empty() || instance_id.is_some() {
            self.validate_member(member_id, instance_id)?;
            if generation != self.generation {
                return Err(GroupError::IllegalGeneration);
            }
        } else if !transactional && self.state != State::Empty {
            return Err(GroupError::UnknownMemberId);
        }
        if !transactional && self.state == State::CompletingRebalance {
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    /// Returns true if a member subscribes to this topic. If the subscriptions of a consumer group cannot be decoded, it counts as
    /// subscribed to all topics.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.subscribed {
            Some(topics) => topics.contains(topic),
            None => self.is_consumer_group(),
        }
    }

    /// Returns the time from which the retention of an offset counts, or `None` while the offset cannot expire.
    pub fn unused_since(&self, committed_at: Timestamp) -> Option<Timestamp> {
        match (&self.protocol_type, self.state) {
            (None, _) => Some(committed_at),
            (Some(_), State::Empty) if self.state_since == Timestamp::NONE => Some(committed_at),
            (Some(_), State::Empty) => Some(self.state_since),
            (Some(_), State::Stable) if self.is_consumer_group() && self.subscribed.is_some() => Some(committed_at),
            (Some(_), _) => None,
        }
    }

    /// Returns true if the group has no members and none is joining.
    pub fn is_deserted(&self) -> bool {
        self.state == State::Empty && self.pending_joins.is_empty()
    }

    /// Returns true if the protocol type is that of consumers.
    pub fn is_consumer_group(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    fn support(&self, protocol: &str) -> usize {
        self.supported.get(protocol).copied().unwrap_or_default()
    }

    fn count_protocols(&mut self, protocols: &[Protocol], add: bool) {
        for protocol in protocols {
            if add {
                *self.supported.entry(protocol.name.clone()).or_default() += 1;
            } else if let Some(count) = self.supported.get_mut(&protocol.name) {
                *count -= 1;
                if *count == 0 {
                    self.supported.remove(&protocol.name);
                }
            }
        }
    }

    fn subscriptions(&self) -> Option<BTreeSet<String>> {
        if !self.is_consumer_group() {
            return None;
        }
        if self.members.is_empty() {
            return Some(BTreeSet::new());
        }
        let protocol = self.protocol.as_deref()?;
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            topics.extend(Subscription::topics_of(&member.metadata(protocol))?);
        }
        Some(topics)
    }
}

#[cfg(test)]
#[path = "group_tests.rs"]
mod tests;

//! The groups of one offsets partition as a pure state machine.
//!
//! ```text
//! (request, now) ──▶ handle ──▶ GroupStep { replies, pending: records + what follows from them }
//!                                          │ the runtime appends the records
//!                                          ▼
//!                               conclude(pending, outcome, now) ──▶ GroupStep …
//! ```
//! Invariants:
//! - The state machine never waits, reads a clock, generates a random number or accesses a log.
//! - Between a step with pending records and its `conclude` it gets only offset commits and heartbeats. Commits only
//!   read the membership of a group, so many of them can share an append. The heartbeats are those of groups whose
//!   membership the records do not change.
//! - Offsets change when their records are in the log. Membership changes immediately; the [`Action`] of a step contains what
//!   must be undone if the append fails.
//! - It returns exactly one reply for every token, unless the runtime drops the step of a heartbeat.

use super::classic::{ClassicGroup, State, Token};
use super::consumer::ConsumerGroup;
use super::offset_store::{OffsetStore, StoredOffset};
use super::records::{ConsumerRecord, GroupRecord};
use super::share::ShareGroup;
use super::streams::{StreamsGroup, Transient};
use super::timers::{Due, Key, Tick, Timers};
use super::types::{GroupError, GroupOptions, JoinRefused};
use crate::record_error::RecordError;
use crate::runtime::machine::{CoordinatorError, DeletedTopic, Envelope, KeyValue, Machine};
use bytes::Bytes;
use millrace_metadata::Image;
use millrace_model::{LeaderEpoch, Offset, ProducerId, Timestamp};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

pub use super::request::{Reply, Request};
pub use crate::runtime::machine::Now;

/// The result of one request or one deadline.
pub type GroupStep = crate::runtime::machine::MachineStep<Reply, GroupAppend>;

/// Access to the metadata of the cluster.
pub trait Images: Send + Sync + fmt::Debug {
    /// Returns the current metadata.
    fn image(&self) -> Arc<Image>;
}

/// Records to append, and what follows once the log has them.
#[derive(Debug)]
pub struct GroupAppend {
    /// The records, in order.
    pub records: Vec<GroupRecord>,
    /// The kind of batch that contains them.
    pub envelope: Envelope,
    /// The replies that are sent after the append.
    pub(super) held: Vec<(Token, Reply)>,
    pub(super) action: Action,
}

impl GroupAppend {
    pub(super) fn new(records: Vec<GroupRecord>, held: Vec<(Token, Reply)>, action: Action) -> Self {
        Self { records, envelope: Envelope::Plain, held, action }
    }
}

/// How a step continues after the append.
#[derive(Debug)]
pub(super) enum Action {
    /// The state has changed already, and stays even if the append fails.
    Keep,
    /// The records are applied.
    Apply,
    /// The records are applied as part of the producer's transaction.
    ApplyInTransaction { producer: ProducerId },
    /// The producer's transaction ends.
    EndTransaction { producer: ProducerId, committed: bool },
    /// A group was created. It is removed again if the append fails.
    Create { group: Arc<str> },
    /// The members get the leader's assignment.
    Assign { group: Arc<str>, generation: i32, assignment: BTreeMap<String, Bytes> },
    /// A consumer group becomes a classic group, and may have to rebalance.
    Downgrade { group: Arc<str>, rebalance: bool },
    /// A static member joined again and got a new member id.
    Replace(Box<Replacement>),
}

/// The replacement of a static member, with what is needed to undo it.
#[derive(Debug)]
pub(super) struct Replacement {
    pub group: Arc<str>,
    pub instance: String,
    pub old: String,
    pub new: String,
    pub before: super::classic::Member,
    pub leader_before: Option<String>,
    pub supports_skipping_assignment: bool,
}

/// The protocol a group speaks, with its members.
#[derive(Debug)]
pub(super) enum Kind {
    Classic(Box<ClassicGroup>),
    Consumer(Box<ConsumerGroup>),
    Share(Box<ShareGroup>),
    Streams(Box<StreamsGroup>),
}

/// A group and its offsets.
#[derive(Debug)]
pub(super) struct Group {
    pub kind: Kind,
    pub offsets: OffsetStore,
    /// The index of the metadata for which the assignment of a consumer group was last checked.
    pub seen: u64,
    /// The period of the clock in which that was done. It is 0 without an `authorize` hook.
    pub seen_period: i64,
    /// The index of the metadata in which no cut concerned the members.
    pub cuts_checked: u64,
}

impl Group {
    /// Creates a classic group without members.
    pub fn new(now: Timestamp) -> Self {
        let kind = Kind::Classic(Box::new(ClassicGroup::new(now)));
        Self { kind, offsets: OffsetStore::default(), seen: 0, seen_period: 0, cuts_checked: 0 }
    }

    pub fn classic(&self) -> Option<&ClassicGroup> {
        match &self.kind {
            Kind::Classic(classic) => Some(classic),
            _ => None,
        }
    }

    pub fn classic_mut(&mut self) -> Option<&mut ClassicGroup> {
        match &mut self.kind {
            Kind::Classic(classic) => Some(classic),
            _ => None,
        }
    }

    /// Returns Kafka's name of the state.
    pub fn state(&self) -> &'static str {
        match &self.kind {
            Kind::Classic(classic) => classic.state().name(),
            Kind::Consumer(consumer) => consumer.state(),
            Kind::Share(share) => share.state(),
            Kind::Streams(streams) => streams.state(),
        }
    }

    /// Returns true if the group has no members.
    pub fn is_empty(&self) -> bool {
        match &self.kind {
            Kind::Classic(classic) => classic.state() == State::Empty,
            Kind::Consumer(consumer) => consumer.is_empty(),
            Kind::Share(share) => share.is_empty(),
            Kind::Streams(streams) => streams.is_empty(),
        }
    }

    /// Returns true if a member subscribes to this topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.kind {
            Kind::Classic(classic) => classic.is_subscribed_to(topic),
            Kind::Consumer(consumer) => consumer.is_subscribed_to(topic),
            Kind::Share(_) => false,
            Kind::Streams(streams) => streams.is_subscribed_to(topic),
        }
    }
}

/// The options of a [`GroupMachine`].
#[derive(Clone, Debug)]
pub struct GroupSetup {
    /// The settings of the groups.
    pub options: GroupOptions,
    /// Access to the metadata of the cluster.
    pub images: Arc<dyn Images>,
}

/// The groups of one offsets partition.
#[derive(Debug)]
pub struct GroupMachine {
    pub(super) options: GroupOptions,
    pub(super) groups: BTreeMap<Arc<str>, Group>,
    /// Offsets in open transactions, by producer and group.
    pub(super) open_transactions: BTreeMap<ProducerId, BTreeMap<Arc<str>, OffsetStore>>,
    /// What is not stored of the streams groups that have members.
    pub(super) transients: BTreeMap<Arc<str>, Transient>,
    pub(super) timers: Timers,
    pub(super) images: Arc<dyn Images>,
}

impl Machine for GroupMachine {
    type Options = GroupSetup;
    type Request = Request;
    type Reply = Reply;
    type PendingAppend = GroupAppend;
    type Work = std::convert::Infallible;

    const CONTENT: &'static str = "groups";

    fn new(GroupSetup { options, images }: GroupSetup) -> Self {
        Self {
            options,
            groups: BTreeMap::new(),
            open_transactions: BTreeMap::new(),
            transients: BTreeMap::new(),
            timers: Timers::default(),
            images,
        }
    }

    fn refused(request: &Request, why: CoordinatorError) -> Reply {
        request.refused(why.into())
    }

    fn shares_append(request: &Request) -> bool {
        matches!(request, Request::Commit(_))
    }

    fn heartbeat_during_append(request: &Request) -> Option<(Arc<str>, Request)> {
        request.heartbeat_group().map(|group| (group, request.clone()))
    }

    fn changed_groups(pending: &GroupAppend) -> Vec<Arc<str>> {
        pending.records.iter().filter_map(GroupRecord::changed_group).cloned().collect()
    }

    fn records(pending: &GroupAppend) -> Vec<KeyValue> {
        pending.records.iter().filter_map(GroupRecord::encode).collect()
    }

    fn envelope(pending: &GroupAppend) -> Envelope {
        pending.envelope
    }

    fn handle(&mut self, token: Token, request: Request, now: Now) -> GroupStep {
        match request {
            Request::Join(join) => self.join(token, *join, now),
            Request::Sync(sync) if self.consumer_group(&sync.group).is_some() => {
                GroupStep::reply(token, Reply::Sync(self.sync_consumer_group(&sync, now)))
            }
            Request::Sync(sync) => self.sync(token, sync, now),
            Request::Heartbeat(beat) if self.consumer_group(&beat.group).is_some() => {
                GroupStep::reply(token, Reply::Heartbeat(self.beat_consumer_group(&beat, now)))
            }
            Request::Heartbeat(beat) => GroupStep::reply(token, Reply::Heartbeat(self.heartbeat(&beat, now))),
            Request::Leave(leave) if self.consumer_group(&leave.group).is_some() => {
                self.leave_consumer_group(token, leave)
            }
            Request::Leave(leave) => self.leave(token, leave, now),
            Request::ConsumerHeartbeat(beat) => self.consumer_heartbeat(token, *beat, now),
            Request::DescribeConsumer(group) => {
                GroupStep::reply(token, Reply::DescribeConsumer(self.describe_consumer(&group)))
            }
            Request::ShareHeartbeat(beat) => self.share_heartbeat(token, &beat, now),
            Request::DescribeShare(group) => GroupStep::reply(token, Reply::DescribeShare(self.describe_share(&group))),
            Request::SharePartitions(group, request) => self.share_partitions(token, &group, request),
            Request::StreamsHeartbeat(beat) => self.streams_heartbeat(token, &beat, now),
            Request::DescribeStreams(group) => {
                GroupStep::reply(token, Reply::DescribeStreams(self.describe_streams(&group)))
            }
            Request::Commit(commit) => self.commit(token, commit, now),
            Request::CommitInTransaction(commit) => self.commit_in_transaction(token, commit, now),
            Request::EndTransaction(end) => Self::transaction_ends(token, end),
            Request::Fetch(fetch) => GroupStep::reply(token, Reply::Fetch(self.fetch(&fetch))),
            Request::DeleteOffsets(delete) => self.delete_offsets(token, &delete),
            Request::DeleteGroups(groups) => self.delete_groups(token, groups),
            Request::List { states, types } => GroupStep::reply(token, Reply::List(Ok(self.list(&states, &types)))),
            Request::Describe(group) => GroupStep::reply(token, Reply::Describe(self.describe(&group))),
            Request::TopicsDeleted(topics) => self.topics_deleted(token, &topics),
        }
    }

    fn conclude(&mut self, pending: GroupAppend, outcome: Result<Offset, CoordinatorError>, now: Now) -> GroupStep {
        let GroupAppend { records, held, action, .. } = pending;
        let outcome = outcome.map_err(GroupError::from);
        let mut step = match (action, outcome) {
            (Action::Keep, _)
            | (
                Action::Apply
                | Action::Downgrade { .. }
                | Action::ApplyInTransaction { .. }
                | Action::EndTransaction { .. },
                Err(_),
            )
            | (Action::Create { .. }, Ok(_)) => GroupStep::default(),
            (Action::ApplyInTransaction { producer }, Ok(base)) => {
                self.apply_all(records, base, producer, now);
                GroupStep::default()
            }
            (Action::EndTransaction { producer, committed }, Ok(_)) => {
                self.end_transaction(producer, committed);
                GroupStep::default()
            }
            (Action::Apply, Ok(base)) => {
                self.apply_all(records, base, ProducerId::NONE, now);
                GroupStep::default()
            }
            (Action::Downgrade { group, rebalance }, Ok(base)) => {
                self.apply_all(records, base, ProducerId::NONE, now);
                self.downgrade(&group, rebalance, now)
            }
            (Action::Create { group }, Err(error)) => self.creation_failed(&group, error, now),
            (Action::Assign { group, generation, assignment }, outcome) => {
                self.assigned(&group, generation, assignment, outcome.err(), now)
            }
            (Action::Replace(replacement), outcome) => self.replaced(*replacement, outcome.err(), now),
        };
        let released = held.into_iter().map(|(token, reply)| match outcome {
            Ok(_) => (token, reply),
            Err(error) => (token, reply.failed(error)),
        });
        step.replies.extend(released);
        step
    }

    fn next_deadline(&self) -> Option<Tick> {
        self.timers.next()
    }

    fn expire(&mut self, now: Now) -> Option<GroupStep> {
        let (key, due) = self.timers.pop(now.tick)?;
        Some(match (key, due) {
            (Key::Session(group, member), Due::ShareSession) => self.share_session_expired(&group, &member, now),
            (Key::Session(group, member) | Key::Revocation(group, member), Due::Streams { epoch }) => {
                self.streams_overdue(&group, &member, epoch, now)
            }
            (Key::Session(group, member), _) if self.consumer_group(&group).is_some() => {
                self.consumer_overdue(&group, &member, None, "its session expired")
            }
            (Key::Session(group, member), _) => self.session_expired(&group, &member, now),
            (Key::Revocation(group, member), Due::Revocation { epoch }) => {
                self.consumer_overdue(&group, &member, Some(epoch), "it did not give up its partitions in time")
            }
            (Key::Rejoin(group, member), _) => {
                self.consumer_overdue(&group, &member, None, "it did not join again in time")
            }
            (Key::MemberSync(group, member), _) => {
                self.consumer_overdue(&group, &member, None, "it did not sync in time")
            }
            (Key::Join(group), due) => self.join_expired(&group, due, now),
            (Key::Sync(group), Due::Sync { generation }) => self.sync_expired(&group, generation, now),
            (Key::Cut(group), _) => self.restart_after_cut(&group, now),
            (Key::Expiry, _) => self.expire_offsets(now),
            (Key::Sync(_) | Key::Revocation(..), _) => GroupStep::default(),
        })
    }

    fn replay(
        &mut self,
        (key, value): (&[u8], Option<&[u8]>),
        at: Offset,
        transaction: Option<ProducerId>,
        now: Now,
    ) -> Result<(), RecordError> {
        let record = GroupRecord::decode(key, value)?;
        self.apply(record, at, transaction.unwrap_or(ProducerId::NONE), now);
        Ok(())
    }

    fn replay_marker(&mut self, producer: ProducerId, committed: bool) {
        self.end_transaction(producer, committed);
    }

    /// The sessions of all members begin again.
    fn loaded(&mut self, _epoch: LeaderEpoch, now: Now) -> Vec<GroupStep> {
        let interval = self.options.offsets_retention_check_interval_ms;
        self.timers.set(Key::Expiry, now.tick.saturating_add(interval), Due::Expiry);
        let ids: Vec<Arc<str>> = self.groups.keys().cloned().collect();
        let mut steps = vec![self.forget_deleted_topics()];
        for id in ids {
            self.expect_consumers(&id, now);
            self.expect_share_members(&id, now);
            self.expect_streams_members(&id, now);
            let Some(mut change) = self.change(&id, now) else { continue };
            change.all_alive();
            // `group.max.size` may have been lowered, or the last coordinator did not complete the rebalance after a conversion.
            if change.group.len() > change.options.max_size || change.group.may_owe_rebalance() {
                change.prepare_rebalance();
                steps.push(change.step);
            }
        }
        steps
    }

    fn topics_deleted(topics: &[DeletedTopic]) -> Option<Request> {
        Some(Request::TopicsDeleted(topics.to_vec()))
    }
}

impl GroupMachine {
    fn apply_all(&mut self, records: Vec<GroupRecord>, base: Offset, producer: ProducerId, now: Now) {
        for (record, delta) in records.into_iter().zip(0..) {
            self.apply(record, base.plus(delta), producer, now);
        }
    }

    /// Applies a record from the log. Offsets in a transaction become visible with [`Self::end_transaction`].
    pub fn apply(&mut self, record: GroupRecord, at: Offset, producer: ProducerId, now: Now) {
        match record {
            GroupRecord::Offset { group, topic, partition, value: Some(value) } => {
                let stored = StoredOffset { value, at };
                let known = self.groups.entry(Arc::clone(&group)).or_insert_with(|| Group::new(now.wall));
                if producer.is_some() {
                    let open = self.open_transactions.entry(producer).or_default();
                    open.entry(group).or_default().put(topic, partition, stored);
                } else {
                    known.offsets.put(topic, partition, stored);
                }
            }
            GroupRecord::Offset { group, topic, partition, value: None } => {
                if let Some(known) = self.groups.get_mut(&group) {
                    known.offsets.remove(&topic, partition);
                }
                for open in self.open_transactions.values_mut() {
                    if let Some(offsets) = open.get_mut(&group) {
                        offsets.remove(&topic, partition);
                    }
                }
            }
            GroupRecord::Group { group, value: Some(value) } => {
                let kind = Kind::Classic(Box::new(ClassicGroup::from_record(&value)));
                self.groups.entry(group).or_insert_with(|| Group::new(now.wall)).kind = kind;
            }
            GroupRecord::Group { group, value: None } => {
                if self.groups.get(&group).is_some_and(|group| group.classic().is_some()) {
                    self.timers.cancel_phases(&group);
                    self.forget(&group, now);
                }
            }
            GroupRecord::Consumer { group, record } => self.apply_to_consumer_group(&group, &record, now),
            GroupRecord::Share { group, record } => self.apply_to_share_group(&group, record, now),
            GroupRecord::Streams { group, record } => self.apply_to_streams_group(&group, record, now),
            GroupRecord::Other { .. } => {}
        }
    }

    /// Ends a transaction. If it was committed, its offsets replace older ones; otherwise they are dropped.
    pub fn end_transaction(&mut self, producer: ProducerId, committed: bool) {
        let Some(open) = self.open_transactions.remove(&producer).filter(|_| committed) else { return };
        for (group, offsets) in open {
            let Some(known) = self.groups.get_mut(&group) else { continue };
            for (topic, partition, stored) in offsets.into_all() {
                if known.offsets.get(&topic, partition).is_none_or(|before| before.at < stored.at) {
                    known.offsets.put(topic, partition, stored);
                }
            }
        }
    }

    fn apply_to_consumer_group(&mut self, id: &Arc<str>, record: &ConsumerRecord, now: Now) {
        let is_consumer_group = self.consumer_group(id).is_some();
        if !is_consumer_group && record.is_tombstone() {
            return;
        }
        let group = self.groups.entry(Arc::clone(id)).or_insert_with(|| Group::new(now.wall));
        if !is_consumer_group {
            group.kind = Kind::Consumer(Box::default());
            group.seen = 0;
        }
        if let Kind::Consumer(consumer) = &mut group.kind
            && !consumer.apply(record)
        {
            self.forget(id, now);
        }
    }

    /// Removes a group. If it has offsets, they remain in a group without members.
    pub(super) fn forget(&mut self, id: &Arc<str>, now: Now) {
        let in_transaction = self.open_transactions.values().any(|groups| groups.contains_key(id));
        match self.groups.get_mut(id) {
            Some(group) if in_transaction || group.offsets.all().next().is_some() => {
                group.kind = Group::new(now.wall).kind;
            }
            _ => drop(self.groups.remove(id)),
        }
    }

    /// Continues after a consumer group has become a classic group.
    fn downgrade(&mut self, id: &Arc<str>, rebalance: bool, now: Now) -> GroupStep {
        let Some(mut change) = self.change(id, now) else { return GroupStep::default() };
        change.all_alive();
        if rebalance {
            change.prepare_rebalance();
        }
        change.step
    }

    fn creation_failed(&mut self, group: &Arc<str>, error: GroupError, now: Now) -> GroupStep {
        let mut step = GroupStep::default();
        if let Some(gone) = self.groups.get_mut(group).and_then(Group::classic_mut) {
            self.timers.cancel_phases(group);
            let ids: Vec<String> = gone.members().map(|(id, _)| id.clone()).collect();
            for id in ids {
                if let Some(token) = gone.take_join(&id) {
                    step.replies.push((token, refuse(error, "")));
                }
            }
            self.forget(group, now);
        }
        step
    }
}

impl GroupStep {
    /// Stores and applies the records, and then sends the replies. Without records they are sent at once.
    pub(super) fn store(records: Vec<GroupRecord>, replies: impl Into<Vec<(Token, Reply)>>) -> Self {
        if records.is_empty() {
            return Self { replies: replies.into(), pending: None };
        }
        Self::append(GroupAppend::new(records, replies.into(), Action::Apply))
    }
}

pub(super) fn refuse(error: GroupError, member_id: &str) -> Reply {
    Reply::Join(Err(JoinRefused { error, member_id: member_id.to_owned() }))
}

//! The states of one partition of `__share_group_state` as a pure state machine.
//!
//! Invariants:
//! - A state changes when its record is in the log.
//! - A write takes effect only if it has the present state epoch, and a higher sequence number than all before it. A read raises that
//!   number, so a write that was delayed cannot change what a reader has got.
//! - The topic is not compacted, because updates share a key. When it has grown, every state gets a snapshot, and then the records
//!   before the first of these are deleted.

pub use super::state::StateRecord;

use super::state::{self, Stored};
use super::{Operation, ShareState, StateError, StateKey};
use crate::group::machine::Images;
use crate::record_error::RecordError;
use crate::runtime::machine::{CoordinatorError, DeletedTopic, KeyValue, Machine, MachineStep, Now, Tick, Token};
use millrace_metadata::{CutSince, Partition};
use millrace_model::{LeaderEpoch, Offset, ProducerId, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The sequence numbers that one reader of a state can use.
const SEQUENCES: i64 = 1 << 36;

impl ShareState {
    /// Returns true for the result of the first read since the state was created or reset.
    pub const fn is_first_read(&self) -> bool {
        self.progress.sequence == SEQUENCES
    }

    /// Removes what it says about the offsets from `end` on, because the log has other records there.
    fn forget_from(&mut self, end: i64) {
        let ends = self.batches.iter().map(|batch| batch.last_offset.saturating_add(1));
        if ends.fold(self.start.max(self.progress.end), i64::max) <= end {
            return;
        }
        self.batches.retain(|batch| batch.first_offset < end);
        self.batches.iter_mut().for_each(|batch| batch.last_offset = batch.last_offset.min(end - 1));
        self.start = self.start.min(end);
        self.complete = -1;
        self.progress.end = end;
        self.progress.deferred_from = self.progress.deferred_from.min(end);
        self.progress.deferred_until = self.progress.deferred_until.min(end);
    }
}
/// The log is pruned after this many records, and eight more for each state.
pub(super) const PRUNED_AFTER: usize = 20_000;

type Reply = Result<ShareState, StateError>;
type Step = MachineStep<Reply, StateAppend>;

/// A request to the share coordinator.
#[derive(Debug)]
pub enum Request {
    /// Runs an operation.
    Run(StateKey, Operation),
    /// Removes the states of these topics.
    TopicsDeleted(Vec<TopicId>),
}

/// A record to append, and the reply that waits for it.
#[derive(Debug)]
pub struct StateAppend {
    key: StateKey,
    record: StateRecord,
    /// `None` for the snapshots of a pruning.
    reply: Option<(Token, ShareState)>,
}

/// A pruning that is under way.
#[derive(Debug)]
struct Pruning {
    /// Tells the partition to the task that deletes the records.
    key: StateKey,
    before: Offset,
    /// The states that have no snapshot from that offset on.
    remaining: Vec<StateKey>,
}

/// The states of one partition of the topic.
#[derive(Debug)]
pub struct StateMachine {
    images: Arc<dyn Images>,
    states: BTreeMap<StateKey, Stored>,
    /// The number of records since the last pruning began.
    appended: usize,
    pruning: Option<Pruning>,
    /// The states of topics that were deleted.
    obsolete: Vec<StateKey>,
    work: Vec<(StateKey, Offset)>,
}

impl Machine for StateMachine {
    type Options = Arc<dyn Images>;
    type Request = Request;
    type Reply = Reply;
    type PendingAppend = StateAppend;
    type Work = (StateKey, Offset);

    const CONTENT: &'static str = "states of share groups";

    fn new(images: Arc<dyn Images>) -> Self {
        Self { images, states: BTreeMap::new(), appended: 0, pruning: None, obsolete: Vec::new(), work: Vec::new() }
    }

    fn refused(_: &Request, why: CoordinatorError) -> Reply {
        Err(why.into())
    }

    fn shares_append(request: &Request) -> bool {
        matches!(request, Request::Run(_, Operation::Write(_)))
    }

    fn records(pending: &StateAppend) -> Vec<KeyValue> {
        pending.record.encode(&pending.key).into_iter().collect()
    }

    fn handle(&mut self, token: Token, request: Request, now: Now) -> Step {
        match request {
            Request::Run(key, operation) => match self.decide(&key, operation, now) {
                Ok((Some(record), state)) => Step::append(StateAppend { key, record, reply: Some((token, state)) }),
                Ok((None, state)) => Step::reply(token, Ok(state)),
                Err(error) => Step::reply(token, Err(error)),
            },
            Request::TopicsDeleted(topics) => {
                self.obsolete.extend(self.states.keys().filter(|key| topics.contains(&key.at.topic)).cloned());
                Step::reply(token, Ok(ShareState::default()))
            }
        }
    }

    fn conclude(&mut self, pending: StateAppend, outcome: Result<Offset, CoordinatorError>, _: Now) -> Step {
        match outcome {
            Ok(at) => self.apply(pending.key, pending.record, at),
            Err(_) if pending.reply.is_none() => self.pruning = None,
            Err(_) => {}
        }
        let reply = pending.reply.map(|(token, state)| (token, outcome.map(|_| state).map_err(StateError::from)));
        Step { replies: reply.into_iter().collect(), pending: None }
    }

    fn next_deadline(&self) -> Option<Tick> {
        (self.pruning.is_some() || !self.obsolete.is_empty()).then_some(0)
    }

    fn expire(&mut self, now: Now) -> Option<Step> {
        if let Some(key) = self.obsolete.pop() {
            return Some(Step::append(StateAppend { key, record: StateRecord::Snapshot(None), reply: None }));
        }
        let Some(key) = self.pruning.as_mut()?.remaining.pop() else {
            self.work.extend(self.pruning.take().map(|it| (it.key, it.before)));
            return Some(Step::default());
        };
        let snapshot = self.states.get(&key).map(|stored| stored.snapshot(now.wall));
        Some(snapshot.map_or_else(Step::default, |record| Step::append(StateAppend { key, record, reply: None })))
    }

    fn replay(
        &mut self,
        (key, value): (&[u8], Option<&[u8]>),
        at: Offset,
        _: Option<ProducerId>,
        _: Now,
    ) -> Result<(), RecordError> {
        let (key, record) = StateRecord::decode(key, value)?;
        self.apply(key, record, at);
        Ok(())
    }

    fn loaded(&mut self, _: LeaderEpoch, _: Now) -> Vec<Step> {
        let image = self.images.image();
        self.obsolete = self.states.keys().filter(|key| image.was_deleted(key.at.topic)).cloned().collect();
        Vec::new()
    }

    fn topics_deleted(topics: &[DeletedTopic]) -> Option<Request> {
        Some(Request::TopicsDeleted(topics.iter().map(|(_, id)| *id).collect()))
    }

    fn take_work(&mut self) -> Vec<(StateKey, Offset)> {
        std::mem::take(&mut self.work)
    }
}

fn invalid<T>(reason: &str) -> Result<T, StateError> {
    Err(StateError::Invalid(reason.to_owned()))
}

impl StateMachine {
    fn apply(&mut self, key: StateKey, record: StateRecord, at: Offset) {
        self.appended += 1;
        let is_due = self.pruning.is_none() && self.appended > PRUNED_AFTER + 8 * self.states.len();
        let sample = is_due.then(|| key.clone());
        match record {
            StateRecord::Snapshot(Some(value)) => drop(self.states.insert(key, Stored::new(value))),
            StateRecord::Snapshot(None) => drop(self.states.remove(&key)),
            // After a pruning, the first updates of a state stand before its snapshot.
            StateRecord::Update(update) => {
                if let Some(stored) = self.states.get_mut(&key) {
                    stored.update(update);
                }
            }
        }
        if let Some(key) = sample {
            self.appended = 0;
            self.pruning = Some(Pruning { key, before: at.next(), remaining: self.states.keys().cloned().collect() });
        }
    }

    /// Returns the record of an operation, if it changes anything, and its result.
    fn decide(
        &self,
        key: &StateKey,
        operation: Operation,
        now: Now,
    ) -> Result<(Option<StateRecord>, ShareState), StateError> {
        if key.at.partition.get() < 0 {
            return invalid("The partition id cannot be a negative number.");
        } else if key.group.len() > i16::MAX as usize {
            return invalid("The group id is longer than what can be stored.");
        }
        let (stored, nothing) = (self.states.get(key), ShareState::default());
        let image = self.images.image();
        let partition = image.source_partition(key.at);
        let decided = match operation {
            Operation::Summary => {
                (None, stored.map(|stored| after_cuts(stored.summary(), partition)).unwrap_or_default())
            }
            Operation::Delete => (stored.map(|_| StateRecord::Snapshot(None)), nothing),
            Operation::Initialize { state_epoch, start } => {
                (initialize(stored, partition, state_epoch, start, now)?, nothing)
            }
            Operation::Read { leader_epoch } => read(stored, partition, leader_epoch)?,
            Operation::Write(change) => (Some(write(stored, change)?), nothing),
        };
        // A restored topic gets its states before it exists.
        let is_known = partition.is_some() || image.is_being_restored(key.at.topic);
        is_known.then_some(decided).ok_or(StateError::UnknownPartition)
    }
}

fn initialize(
    stored: Option<&Stored>,
    partition: Option<&Partition>,
    state_epoch: i32,
    start: i64,
    now: Now,
) -> Result<Option<StateRecord>, StateError> {
    match stored {
        _ if state_epoch < 0 => invalid("The state epoch cannot be a negative number."),
        Some(stored) if state_epoch < stored.head.state_epoch => Err(StateError::FencedStateEpoch),
        Some(_) if start < 0 => Ok(None),
        _ => {
            // Earlier cuts of the log do not concern this start.
            let leader_epoch = partition.map_or(0, |partition| partition.cut_epoch().get().max(0));
            Ok(Some(state::initial(state_epoch, leader_epoch, start.max(super::FROM_BEGINNING), now.wall)))
        }
    }
}

fn read(
    stored: Option<&Stored>,
    partition: Option<&Partition>,
    leader_epoch: i32,
) -> Result<(Option<StateRecord>, ShareState), StateError> {
    match stored {
        _ if leader_epoch < 0 => invalid("The leader epoch cannot be a negative number."),
        None => invalid("Read operation on uninitialized share partition not allowed."),
        Some(stored) if leader_epoch < stored.head.leader_epoch => Err(StateError::FencedLeaderEpoch),
        // After this read, the state would count as one from after the cut.
        Some(stored) if partition.is_some_and(|partition| may_miss_cut(stored, partition, leader_epoch)) => {
            Err(StateError::Loading)
        }
        Some(stored) => {
            let whole = ShareState { batches: stored.batches(), ..stored.summary() };
            let mut state = ShareState { leader_epoch, ..after_cuts(whole, partition) };
            let batches = std::mem::take(&mut state.batches);
            state.progress.sequence = state.progress.sequence.max(0).saturating_add(SEQUENCES);
            Ok((Some(stored.change(state.clone())), ShareState { batches, ..state }))
        }
    }
}

/// Returns a stored state without the records that the log has lost since its leader epoch.
fn after_cuts(mut state: ShareState, partition: Option<&Partition>) -> ShareState {
    let cut = partition.map(|partition| partition.cut_since(LeaderEpoch::new(state.leader_epoch)));
    if let Some(CutSince::At(end)) = cut {
        state.forget_from(end.get());
    }
    state
}

/// Returns true if this node cannot tell yet where the log of a leader has continued.
fn may_miss_cut(stored: &Stored, partition: &Partition, leader_epoch: i32) -> bool {
    // A leader can learn of its election before this node does. Kafka accepts any epoch, so this holds only for the states of
    // queues, which store their progress.
    let is_behind = leader_epoch > partition.leader_epoch.get() && stored.head.progress.end > 0;
    is_behind || partition.unreported_cuts().next().is_some()
}

fn write(stored: Option<&Stored>, change: ShareState) -> Result<StateRecord, StateError> {
    let is_late = |stored: &Stored| (1..=stored.head.progress.sequence).contains(&change.progress.sequence);
    match stored {
        _ if change.leader_epoch < 0 => invalid("The leader epoch cannot be a negative number."),
        _ if change.state_epoch < 0 => invalid("The state epoch cannot be a negative number."),
        _ if change.batches.iter().any(|batch| state::offsets(batch).is_none()) => {
            invalid("The offsets of a state batch are negative or not in order.")
        }
        None => invalid("Write operation on uninitialized share partition not allowed."),
        Some(stored) if change.leader_epoch < stored.head.leader_epoch => Err(StateError::FencedLeaderEpoch),
        Some(stored) if change.state_epoch != stored.head.state_epoch || is_late(stored) => {
            Err(StateError::FencedStateEpoch)
        }
        // Only a read makes a leader the present one.
        Some(stored) => Ok(stored.change(ShareState { leader_epoch: stored.head.leader_epoch, ..change })),
    }
}

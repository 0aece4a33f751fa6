//! A model of the protocol that replicates a partition and elects its leaders. The tests check all its states within small limits.
//!
//! The controller, the leader's decisions about its followers and the comparison of logs are the broker's own code: [`Image::apply`],
//! [`Leadership`] and [`Epochs`]. The model adds what happens around them: nodes that apply the metadata late, requests and proposals that
//! arrive late or never, processes that end, and machines that lose power. The transitions have the names of the broker's functions
//! (`actions.rs`). Each check has one [`Workload`], so that the number of states stays small. The rules for producers and coordinators are
//! written again for the model, so it checks their design and not their code.
//!
//! The invariants are those of the simulation in `tests/sim`:
//!
//! | invariant | properties | file |
//! |---|---|---|
//! | no acknowledged record is lost | `COMPLETE`, `ACKNOWLEDGED` | `lib.rs`, `idempotence.rs` |
//! | replicas agree below the high watermark, and no offset changes its meaning | `SAME` | `lib.rs` |
//! | the high watermark never goes back for a client | `FORWARD` | `lib.rs` |
//! | an epoch has one leader | `ONE_LEADER` | `lib.rs` |
//! | idempotent producers have no gap and no duplicate | `IN_SEQUENCE` | `idempotence.rs` |
//! | committed transactions are whole, aborted ones invisible | `WHOLE`, `INVISIBLE`, `OUTCOME`, `NOT_HANGING` | `isolation.rs` |
//! | no commit of a group is lost | `GROUP_OFFSET` | `groups.rs` |
//!
//! Equal images at equal log ids hold by construction: Raft is not modelled, and all nodes take their metadata from one list of versions.
//! Only the simulation checks this invariant.
//!
//! Simplifications:
//! - A follower's request and the leader's response are one step, because a follower's log does not change in between, and a response that
//!   arrives under another leadership is dropped. Requests that outlive their process or leadership are separate.
//! - A batch has one record, and a response has all records that the follower lacks.
//! - No records are deleted, and the replicas of the partition do not change.
//! - One partition is replicated. The other partitions of a transaction never fail.
//! - The state of producers is computed from the log, so there are no snapshots. There are no plugins, and a batch is checked and
//!   appended in one step.
//! - A power loss removes any number of records from the end of a log. It happens to fewer than `min.insync.replicas` machines.
//!
//! Two small models of their own check the design of the bucket: `restore_point.rs` the moment that all nodes record, and
//! `bucket_owner.rs` the takeover and the sweep.
//!
//! [`Image::apply`]: millrace_metadata::Image::apply
//! [`Leadership`]: millrace_metadata::Leadership
//! [`Epochs`]: millrace_storage::Epochs
#![cfg(test)]
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests and their helpers fail by panicking"
)]

mod actions;
mod bucket_owner;
mod checking;
mod controller;
mod flaws;
mod groups;
mod idempotence;
mod isolation;
mod leaders;
mod names;
mod restore_point;
mod state;
mod steps;
mod tests;
mod transactions;

use actions::Action;
use controller::Controller;
use flaws::Flaw;
use leaders::Leader;
use millrace_extent as extent;
use millrace_model::Offset;
use state::{Limits, Node, Process, State, agree};
use stateright::{Model, Property};
use transactions::STATE_PARTITION;

/// The replicas in sync and the eligible leader replicas have every committed record.
const COMPLETE: &str = "every replica that can be elected has all committed records";
/// Clients see the same records at the same offsets, on whatever node they read them.
const SAME: &str = "records below a high watermark never change";
/// A new leader does not answer with a smaller latest offset than the former one.
const FORWARD: &str = "the latest offset does not go back for clients";
/// There is never more than one leader of an epoch.
const ONE_LEADER: &str = "an epoch has one leader";
/// The partition becomes available when nothing fails any more.
const LIVE: &str = "records can be committed again after the last failure";
/// The limits allow what the model is about.
const FAILOVER: &str = "records are committed under two leaders";

/// What the replicated partition contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Workload {
    /// Records without a producer id.
    #[default]
    Plain,
    /// The batches of an idempotent producer.
    Idempotent,
    /// The batches and markers of transactions.
    TransactionData,
    /// The records of the transaction coordinator.
    TransactionState,
    /// The records of the group coordinator.
    Group,
}

impl Workload {
    const fn replicated_partition(self) -> usize {
        match self {
            Self::Plain | Self::Idempotent | Self::TransactionData => 0,
            Self::TransactionState | Self::Group => STATE_PARTITION,
        }
    }
}

/// The protocol with its configuration.
#[derive(Debug, Default)]
struct Protocol {
    /// The number of replicas.
    replicas: usize,
    /// `min.insync.replicas`.
    min_insync: usize,
    workload: Workload,
    /// How often things may happen.
    limits: Limits,
    /// The error, if the model must find one.
    flaw: Option<Flaw>,
    /// The only property to check, if the model must find a counterexample for it.
    only: Option<&'static str>,
    /// Whether to check [`LIVE`], which takes far longer than the other properties.
    is_live: bool,
    controller: Controller,
}

impl Protocol {
    /// Returns the protocol without an error.
    fn new(replicas: usize, min_insync: usize, limits: Limits) -> Self {
        Self { replicas, min_insync, limits, ..Self::default() }
    }

    fn with(self, workload: Workload) -> Self {
        Self { workload, ..self }
    }

    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    /// Lets everything work again, and returns true if a new record is committed after some time.
    fn recovers(&self, state: &State) -> bool {
        let mut state = state.clone();
        let appended = state.used.appends;
        for _ in 0..12 {
            for node in 0..self.replicas {
                if state.nodes[node].process.is_none() {
                    self.act(&mut state, &Action::RegisterBroker { node });
                }
                self.act(&mut state, &Action::UnfenceBroker { node });
                let version = state.versions.len() - 1;
                self.act(&mut state, &Action::Reconfigure { node, version });
            }
            while !state.proposals.is_empty() {
                self.act(&mut state, &Action::AlterPartitions { proposal: 0 });
            }
            for node in 0..self.replicas {
                if state.nodes[node].is_leader() {
                    if state.used.appends == appended {
                        self.act(&mut state, &Action::TryWrite { leader: node });
                    }
                    self.act(&mut state, &Action::InSyncChange { leader: node, lagging: false });
                } else {
                    self.act(&mut state, &Action::Copy { follower: node });
                }
            }
        }
        let ends = state.nodes.iter().map(Node::end);
        let is_committed = ends.max().is_some_and(|end| state.nodes.iter().all(|node| node.high_watermark == end));
        state.used.appends > appended && is_committed
    }
}

impl Model for Protocol {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let min_insync = self.min_insync.to_string();
        let unclean = self.has(Flaw::UncleanElection).to_string();
        let config = [("min.insync.replicas", &*min_insync), ("unclean.leader.election.enable", &*unclean)];
        let version = Controller::found(self.replicas, &config);
        let node = Node { log: Vec::new(), high_watermark: Offset::ZERO, lost_power: false, process: None };
        let mut state = State { versions: vec![version.clone()], nodes: vec![node; self.replicas], ..State::default() };
        for index in 0..self.replicas {
            let broker = version.broker(index).broker_epoch();
            let process = Process { broker, version: version.clone(), leadership: None, postponed: None };
            state.nodes[index].process = Some(process);
            self.act(&mut state, &Action::Reconfigure { node: index, version: 0 });
        }
        if self.workload == Workload::TransactionData {
            self.load(&mut state, Leader::Reliable(STATE_PARTITION));
        }
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.list(state, actions);
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut next = last.clone();
        self.act(&mut next, &action);
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = replication_properties();
        properties.extend(match self.workload {
            Workload::Plain if self.limits.appends < 2 => Vec::new(),
            Workload::Plain => vec![Property::sometimes(FAILOVER, |_, state: &State| state.has_failed_over())],
            Workload::Idempotent => idempotence::properties(),
            Workload::TransactionData | Workload::TransactionState => isolation::properties(),
            Workload::Group => groups::properties(),
        });
        if self.is_live {
            properties.push(Property::always(LIVE, |protocol: &Self, state: &State| protocol.recovers(state)));
        }
        properties.retain(|property| self.only.is_none_or(|name| name == property.name));
        properties
    }
}

fn replication_properties() -> Vec<Property<Protocol>> {
    vec![
        Property::always(COMPLETE, |_, state: &State| {
            let partition = state.current().partition();
            let mut electable = partition.isr.iter().chain(&partition.elr).map(|id| controller::index(*id));
            electable.all(|node| {
                let Node { log, lost_power, .. } = &state.nodes[node];
                // The controller learns of a power loss when the broker registers again, before it can lead.
                *lost_power || log.starts_with(&state.committed)
            })
        }),
        Property::always(SAME, |_, state: &State| {
            state.nodes.iter().all(|node| agree(node.visible(), &state.committed))
        }),
        Property::always(FORWARD, |protocol: &Protocol, state: &State| {
            let partition = state.current().partition();
            state.nodes.iter().enumerate().all(|(index, node)| {
                let Some(Process { version, leadership: Some(leadership), .. }) = &node.process else {
                    return true;
                };
                version.assignment(index).leader_epoch != partition.leader_epoch
                    || node.high_watermark < leadership.start() && !protocol.has(Flaw::EarlyLatestOffset)
                    || node.visible().len() >= state.committed.len()
            })
        }),
        Property::always(ONE_LEADER, |_, state: &State| {
            let leaders = state.nodes.iter().filter_map(|node| node.process.as_ref());
            let leaders = leaders.filter(|process| process.leadership.is_some());
            let mut epochs: Vec<_> = leaders.map(|process| process.version.partition().leader_epoch).collect();
            epochs.sort();
            epochs.windows(2).all(|pair| pair[0] != pair[1])
        }),
    ]
}

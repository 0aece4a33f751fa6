//! The state of the cluster.

use crate::controller::{Alteration, Version};
use millrace_metadata::{BrokerEpoch, FollowerFetch, Leadership, Role};
use millrace_model::{LeaderEpoch, Offset};
use millrace_storage::Epochs;

/// A record. The process that appended it distinguishes records of one leader epoch at the same offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Record {
    pub epoch: LeaderEpoch,
    pub process: u64,
}

/// The state of the cluster, with what clients have seen of it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// The versions of the metadata, from the oldest that a running node has applied to that of the controller.
    pub versions: Vec<Version>,
    pub nodes: Vec<Node>,
    /// Fetch requests whose senders do not wait for a response any more.
    pub late_fetches: Vec<Fetch>,
    /// Proposals that the controller has not decided.
    pub proposals: Vec<Proposal>,
    /// The longest log below a leader's high watermark so far. Consumers have read these records, and producers were told that they are
    /// committed.
    pub committed: Vec<Record>,
    pub used: Limits,
}

/// A node and its disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Node {
    pub log: Vec<Record>,
    /// The high watermark. If the node is down, the one that it finds in its checkpoint.
    pub high_watermark: Offset,
    /// The machine has lost power since the last registration.
    pub lost_power: bool,
    /// `None` if the node is down.
    pub process: Option<Process>,
}

/// What is lost with a process.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Process {
    pub broker: BrokerEpoch,
    /// The metadata that the partition has applied.
    pub version: Version,
    /// What the node knows of its followers if it leads the partition.
    pub leadership: Option<Leadership>,
}

/// A fetch request of a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Fetch {
    /// The leader that gets it.
    pub leader: usize,
    pub fetch: FollowerFetch,
    /// The epoch of the follower's last record.
    pub last_epoch: LeaderEpoch,
}

/// A proposed in-sync set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Proposal {
    pub change: Alteration,
    /// The leader waits for the answer.
    pub is_awaited: bool,
}

/// How often the things happen that would make the number of states infinite.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Limits {
    /// Records that are appended.
    pub appends: u8,
    /// In-sync sets that leaders propose.
    pub proposals: u8,
    /// Processes that end. Their logs stay.
    pub crashes: u8,
    /// Machines that lose power, and any number of their last records.
    pub power_losses: u8,
    /// Running brokers that are fenced.
    pub fences: u8,
    /// Proposals whose answers are lost.
    pub lost_answers: u8,
    /// Elections of the preferred leader.
    pub elections: u8,
}

impl State {
    /// Returns the metadata of the controller.
    pub fn current(&self) -> &Version {
        self.versions.last().unwrap()
    }
}

impl Node {
    pub fn end(&self) -> Offset {
        Offset::new(i64::try_from(self.log.len()).unwrap())
    }

    /// Returns the records below the high watermark.
    pub fn visible(&self) -> &[Record] {
        &self.log[..length(self.high_watermark)]
    }

    /// Returns the fetch request that the node sends now (`replica.rs: next_fetch`). `index` is the index of the node.
    pub fn next_fetch(&self, index: usize) -> Option<Fetch> {
        let process = self.process.as_ref()?;
        let assignment = process.version.assignment(index);
        let Role::Follower { leader } = assignment.role else { return None };
        let fetch = FollowerFetch {
            follower: process.broker,
            leader_epoch: assignment.leader_epoch,
            offset: self.end(),
            log_start: Offset::ZERO,
        };
        let last_epoch = self.log.last().map_or(LeaderEpoch::NONE, |record| record.epoch);
        Some(Fetch { leader: crate::controller::index(leader), fetch, last_epoch })
    }
}

/// Returns the leader epochs of a log.
pub fn epochs(log: &[Record]) -> Epochs {
    let mut epochs = Epochs::default();
    for (offset, record) in (0..).map(Offset::new).zip(log) {
        epochs.assign(record.epoch, offset);
    }
    epochs
}

pub fn length(offset: Offset) -> usize {
    usize::try_from(offset.get()).unwrap()
}

/// Returns true if one of the logs is the beginning of the other one.
pub fn agree(a: &[Record], b: &[Record]) -> bool {
    a.iter().zip(b).all(|(a, b)| a == b)
}

//! The scenarios: how many nodes run, what their clients do, and which faults occur.

use crate::faults::Fault;

/// The work of the clients, and the faults that occur meanwhile.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    name: &'static str,
    pub nodes: u8,
    pub work: Work,
    /// The faults of each lane. Faults of different lanes can overlap.
    pub lanes: &'static [&'static [Fault]],
    /// The faults that stay in place while liveness is checked. Without any, it is not checked.
    pub lasting: &'static [Fault],
    /// The plugins that run at the follow stage meanwhile.
    pub follow: Option<FollowPlugins>,
    /// The connectors of `lake.rs` run meanwhile with the seeds that this accepts.
    pub has_lake: fn(u64) -> bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowPlugins {
    /// The single attachments of `copies.rs`.
    Copies,
    /// The chains and the aggregates behind merged topics of `pipelines.rs`.
    Pipelines,
}

const COPIES: Option<FollowPlugins> = Some(FollowPlugins::Copies);
const PIPELINES: Option<FollowPlugins> = Some(FollowPlugins::Pipelines);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    Produce,
    Transact,
    CommitOffsets,
    Administrate,
    Clean,
    /// The nodes have an authorizer, and rights are granted and revoked.
    Revoke,
    /// The first client produces records, and the others are the members of a share group.
    Share,
    /// Queues meet retention, compaction, transactions and plugins. `crossings.rs` has the phases.
    CrossQueues,
    /// Each client has different work.
    Everything,
    /// The same, while two more nodes join and leave.
    Operate,
    /// Clients use slow and quick topics, until all nodes lose power. `slow_topics.rs` has the clients and the faults.
    SlowTopics,
    /// Clients produce, commit and work on jobs, while the last replica in sync loses its power. `power.rs` has the phases.
    LosePower,
    /// Clients write, read and commit while the links between the nodes are slow. `slow_links.rs` has the phases.
    SlowLinks,
    /// Clients write, trim and read topics whose history is only in the bucket. `tiering.rs` has the phases.
    Tier,
    /// The cluster is erased under load, and restored from its bucket. `restoring.rs` has the phases.
    Restore,
    /// Files are damaged while an intact copy remains. `damage.rs` has the clients and the faults.
    Damage,
    /// The same with a bucket, whose objects are damaged too.
    DamageWithBucket,
    /// Every copy of some records is destroyed. `losses.rs` has the phases.
    LoseRecords,
}

/// The work of the clients of a cluster, in the order in which they are started.
pub const EVERYTHING: [Work; 7] = [
    Work::Produce,
    Work::Transact,
    Work::CommitOffsets,
    Work::Administrate,
    Work::Clean,
    Work::CommitOffsets,
    Work::Transact,
];

/// The work of the clients while the power fails. The first of those with a queue produces its jobs.
pub const BESIDE_POWER_LOSSES: [Work; 5] =
    [Work::Share, Work::Produce, Work::Transact, Work::CommitOffsets, Work::Share];

/// One lane for crashes, and one for faults that delay or separate nodes.
const CLUSTER: &[&[Fault]] = &[STOPS, DISTURBANCES];
const STOPS: &[Fault] = &[Fault::Crash, Fault::Crash, Fault::Shutdown];
const DISTURBANCES: &[Fault] = &[
    Fault::CutLink,
    Fault::Crash,
    Fault::Reset,
    Fault::CutLink,
    Fault::Pause,
    Fault::FullDisk,
    Fault::FailedDisk,
    Fault::SlowDisk,
    Fault::WrongClock,
];
const QUEUES: &[&[Fault]] =
    &[STOPS, &[Fault::CutLink, Fault::CutFromNodes, Fault::Pause, Fault::Reset, Fault::SlowDisk]];
/// Everything that can happen to the store of the bucket.
pub const STORE: &[Fault] = &[
    Fault::SlowStore,
    Fault::ThrottledStore,
    Fault::StoreOutage,
    Fault::LostCredentials,
    Fault::LostAnswers,
    Fault::LateWrites,
];
const LOSSES: &[Fault] = &[Fault::Crash, Fault::Shutdown, Fault::EmptiedDisk];
const MOVES: &[Fault] = &[Fault::Crash, Fault::Shutdown, Fault::SwappedAddresses, Fault::NewAddresses];
const NAMES: &[Fault] = &[Fault::SlowNames, Fault::WrongName, Fault::Reset];
const ONE_WAY: &[Fault] = &[Fault::BlockedPort, Fault::CutFromNodes, Fault::CutFromClients];
/// Everything that can happen to a machine while its node runs.
const AILMENTS: &[Fault] = &[
    Fault::Crash,
    Fault::Pause,
    Fault::CutLink,
    Fault::BlockedPort,
    Fault::CutFromNodes,
    Fault::CutFromClients,
    Fault::WrongName,
    Fault::FullDisk,
    Fault::FailedDisk,
    Fault::SlowDisk,
    Fault::SteppedClock,
];

const fn alone(name: &'static str, work: Work, lanes: &'static [&'static [Fault]]) -> Scenario {
    together(name, 1, work, lanes)
}

const fn together(name: &'static str, nodes: u8, work: Work, lanes: &'static [&'static [Fault]]) -> Scenario {
    Scenario { name, nodes, work, lanes, lasting: &[], follow: None, has_lake: |_| false }
}

const fn live(name: &'static str, lanes: &'static [&'static [Fault]], lasting: &'static [Fault]) -> Scenario {
    Scenario { lasting, ..together(name, 3, Work::Everything, lanes) }
}

const SCENARIOS: &[Scenario] = &[
    alone("producers-crash", Work::Produce, &[&[Fault::Crash]]),
    alone("producers-full-disk", Work::Produce, &[&[Fault::FullDisk]]),
    alone("producers-cut-link", Work::Produce, &[&[Fault::CutLink]]),
    alone("transactions-crash", Work::Transact, &[&[Fault::Crash]]),
    alone("transactions-full-disk", Work::Transact, &[&[Fault::FullDisk]]),
    alone("transactions-cut-link", Work::Transact, &[&[Fault::CutLink]]),
    together("calm-cluster", 3, Work::Everything, &[]),
    together("cluster", 3, Work::Everything, CLUSTER),
    together("cluster-full-disk", 3, Work::Everything, &[&[Fault::FullDiskOfLeader]]),
    together("cluster-emptied-disk", 3, Work::Everything, &[&[Fault::EmptiedDisk], DISTURBANCES]),
    together("cluster-power-loss", 3, Work::Produce, &[&[Fault::PowerLoss]]),
    Scenario { follow: COPIES, ..alone("single-node-power-loss", Work::LosePower, &[]) },
    Scenario { follow: COPIES, ..together("last-replica-power-loss", 3, Work::LosePower, &[]) },
    together("slow-topics", 3, Work::SlowTopics, &[]),
    together("slow-links", 3, Work::SlowLinks, &[]),
    Scenario { follow: COPIES, ..together("slow-links-copies", 3, Work::SlowLinks, &[]) },
    together("cluster-acls", 3, Work::Revoke, &[STOPS, &[Fault::CutFromNodes, Fault::Pause, Fault::CutLink]]),
    alone("queues-crash", Work::Share, &[&[Fault::Crash]]),
    together("queues-cluster", 3, Work::Share, QUEUES),
    alone("crossings-restart", Work::CrossQueues, &[&[Fault::Crash, Fault::Shutdown]]),
    together("crossings-cluster", 3, Work::CrossQueues, QUEUES),
    together("operated-cluster", 3, Work::Operate, CLUSTER),
    together("large-cluster", 5, Work::Everything, CLUSTER),
    Scenario { follow: COPIES, ..alone("copies-crash", Work::Transact, &[&[Fault::Crash]]) },
    Scenario { follow: COPIES, ..together("copies-calm", 3, Work::Everything, &[]) },
    Scenario { follow: COPIES, ..together("copies-cluster", 3, Work::Everything, CLUSTER) },
    Scenario { follow: PIPELINES, ..alone("pipelines-crash", Work::Transact, &[&[Fault::Crash]]) },
    Scenario { follow: PIPELINES, ..together("pipelines-cluster", 3, Work::Everything, CLUSTER) },
    Scenario { has_lake: |_| true, ..together("lake-cluster", 3, Work::Everything, CLUSTER) },
    alone("tiered-restart", Work::Tier, &[STOPS, STORE]),
    together("tiered-cluster", 3, Work::Tier, &[LOSSES, DISTURBANCES, STORE]),
    together("tiered-outages", 3, Work::Tier, &[STORE]),
    together("restored-cluster", 3, Work::Restore, &[STOPS, STORE]),
    Scenario { has_lake: |seed| seed % 4 == 2, ..together("damaged-cluster", 3, Work::Damage, &[]) },
    together("damaged-bucket", 3, Work::DamageWithBucket, &[]),
    together("lost-records", 3, Work::LoseRecords, &[]),
    live("live-addresses", &[MOVES, NAMES], &[Fault::Crash, Fault::WrongName]),
    live("live-one-way", &[STOPS, ONE_WAY], ONE_WAY),
    live("live-clocks", &[STOPS, &[Fault::SteppedClock]], &[Fault::SteppedClock]),
    live("live-full-disks", &[STOPS, &[Fault::FullDisk, Fault::AllDisksFull]], &[Fault::AllDisksFull]),
    live("live-cluster", &[MOVES, AILMENTS], AILMENTS),
    Scenario { nodes: 5, ..live("live-large-cluster", &[MOVES, AILMENTS], AILMENTS) },
    Scenario { follow: COPIES, ..live("live-copies", &[MOVES, AILMENTS], AILMENTS) },
    Scenario { follow: PIPELINES, ..live("live-pipelines", &[MOVES, AILMENTS], AILMENTS) },
];

impl Scenario {
    pub fn parse(name: &str) -> Option<Self> {
        SCENARIOS.iter().copied().find(|scenario| scenario.name == name)
    }

    pub fn has(&self, fault: Fault) -> bool {
        self.lanes.iter().any(|lane| lane.contains(&fault))
    }

    /// Returns true if all nodes lose power at once, so that committed records can be lost.
    pub fn loses_all_power(&self) -> bool {
        self.has(Fault::PowerLoss) || self.work == Work::SlowTopics
    }

    pub const fn damages_files(&self) -> bool {
        matches!(self.work, Work::Damage | Work::DamageWithBucket | Work::LoseRecords)
    }

    pub const fn checks_liveness(&self) -> bool {
        !self.lasting.is_empty()
    }

    pub fn names() -> Vec<&'static str> {
        SCENARIOS.iter().map(|scenario| scenario.name).collect()
    }
}

//! A run with its nodes, clients and faults.

use crate::admin::administrate;
use crate::cleaning::clean_and_check;
use crate::client::{Client, Outcome};
use crate::copies;
use crate::faults::{ActiveFault, FAULTS, Fault, Hardware, Lane, Schedule, Turn};
use crate::groups::{Committed, commit_and_check};
use crate::history::History;
use crate::machine::{Machine, Time};
use crate::network::{Cut, Link, Network, Stop};
use crate::node::{Server, Setup, TOPIC, View};
use crate::operator::{Operator, resume_again};
use crate::producers::produce_and_check;
use crate::referee::Referee;
use crate::seeded::{Seeded, hash_order};
use crate::transactions::transact_and_check;
use millrace_model::NodeId;
use millrace_storage::io::Disk;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The time limit of a run.
const MOST_MS: u64 = 240_000;
/// The interval at which the referee checks the nodes.
const CHECK_INTERVAL_MS: u64 = 16;
/// The time after which a fault without effect is replaced by another one.
const PATIENCE_MS: u64 = 8_000;
/// The time limit for the nodes to have the same records again after the last fault.
const HEALING_MS: u64 = 60_000;
/// The steps of the simulation between two comparisons of the nodes.
const COMPARED_EVERY: u32 = 50;

const OPERATOR: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 2, 0));

/// The work of the clients, and the faults that occur meanwhile.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    name: &'static str,
    nodes: u8,
    work: Work,
    /// The faults of each lane. Faults of different lanes can overlap.
    lanes: &'static [&'static [Fault]],
    /// True if a plugin copies records to another topic meanwhile.
    copies: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    Produce,
    Transact,
    CommitOffsets,
    Administrate,
    Clean,
    /// Each client has different work.
    Everything,
    /// The same, while two more nodes join and leave.
    Operate,
}

/// The work of the clients of a cluster, in the order in which they are started.
const EVERYTHING: [Work; 7] = [
    Work::Produce,
    Work::Transact,
    Work::CommitOffsets,
    Work::Administrate,
    Work::Clean,
    Work::CommitOffsets,
    Work::Transact,
];

/// One lane for crashes, and one for faults that delay or separate nodes.
const CLUSTER: &[&[Fault]] = &[&[Fault::Crash, Fault::Crash, Fault::Shutdown], DISTURBANCES];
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

const fn alone(name: &'static str, work: Work, lanes: &'static [&'static [Fault]]) -> Scenario {
    Scenario { name, nodes: 1, work, lanes, copies: false }
}

const fn together(name: &'static str, nodes: u8, work: Work, lanes: &'static [&'static [Fault]]) -> Scenario {
    Scenario { name, nodes, work, lanes, copies: false }
}

const SCENARIOS: [Scenario; 15] = [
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
    together("operated-cluster", 3, Work::Operate, CLUSTER),
    together("large-cluster", 5, Work::Everything, CLUSTER),
    Scenario { copies: true, ..alone("copies-crash", Work::Transact, &[&[Fault::Crash]]) },
    Scenario { copies: true, ..together("copies-cluster", 3, Work::Everything, CLUSTER) },
];

impl Scenario {
    pub fn parse(name: &str) -> Option<Self> {
        SCENARIOS.into_iter().find(|scenario| scenario.name == name)
    }

    fn has(&self, fault: Fault) -> bool {
        self.lanes.iter().any(|lane| lane.contains(&fault))
    }

    pub fn names() -> [&'static str; SCENARIOS.len()] {
        SCENARIOS.map(|scenario| scenario.name)
    }
}

pub struct World {
    scenario: Scenario,
    seed: u64,
    random: Seeded,
    time: Time,
    setup: Setup,
    servers: Vec<Server>,
    clients: Vec<(IpAddr, Machine)>,
    referee: Referee,
    /// True until the last fault has ended.
    is_disturbed: Arc<AtomicBool>,
}

impl World {
    pub fn new(scenario: Scenario, seed: u64) -> Self {
        let (random, time) = (Seeded::new(seed), Time::default());
        let setup = Setup {
            nodes: scenario.nodes,
            flush: scenario.has(Fault::PowerLoss) || scenario.nodes == 1 && power_fails(seed),
            copies: scenario.copies,
            has_two_disks: scenario.has(Fault::EmptiedDisk) || scenario.nodes > 1 && seed.is_multiple_of(3),
            is_operated: scenario.work == Work::Operate,
            network: Network::new(random.branch()),
            history: History::new(time.clone()),
        };
        let server = |number| Server::new(&setup, number, random.branch(), Hardware::new(time.clone()));
        let servers = (1..=if scenario.work == Work::Operate { 5 } else { scenario.nodes }).map(server).collect();
        let (clients, referee, is_disturbed) = (Vec::new(), Referee::default(), Arc::default());
        Self { scenario, seed, random, time, setup, servers, clients, referee, is_disturbed }
    }

    pub fn history(&self) -> History {
        self.setup.history.clone()
    }

    fn note(&self, line: impl AsRef<str>) {
        self.setup.history.note(line);
    }

    /// Runs until every client has checked its results.
    pub fn run(mut self) -> Outcome<()> {
        self.note(format!("hash order {:016x}", hash_order()));
        let longest_ms = if self.scenario.nodes == 1 { 1_000 } else { 6_000 };
        let lane =
            |kinds| Lane { kinds, schedule: Schedule::new(self.random.branch(), longest_ms), active_fault: None };
        let mut lanes: Vec<_> = self.scenario.lanes.iter().copied().map(lane).collect();
        self.servers.iter_mut().for_each(Server::start);
        self.start_clients();
        while !self.clients.is_empty() {
            self.tick()?;
            if self.time.ms() > MOST_MS {
                return Err(format!("the clients are not done after {MOST_MS} ms"));
            }
            lanes.iter_mut().for_each(|lane| self.disturb(lane));
            self.referee.in_transition = None;
            let is_operated = self.clients.iter().any(|(address, _)| *address == OPERATOR);
            self.is_disturbed
                .store(is_operated || !lanes.iter().all(|lane| lane.schedule.is_over()), Ordering::Relaxed);
        }
        self.heal()?;
        self.write_down_the_disks().map_err(|error| error.to_string())?;
        self.note(format!("{} faults did harm", FAULTS as usize * lanes.len()));
        Ok(())
    }

    /// Advances all machines by one millisecond.
    fn tick(&mut self) -> Outcome<()> {
        let now_ms = self.time.ms() + 1;
        self.time.set(now_ms);
        self.setup.network.deliver(now_ms);
        for server in &mut self.servers {
            if !self.setup.network.is_still(server.address()) {
                server.tick(now_ms)?;
            }
        }
        for (address, client) in &mut self.clients {
            client.tick(self.setup.network.has_reached(*address));
        }
        let finished: Vec<_> = self.clients.extract_if(.., |(_, client)| client.is_finished()).collect();
        finished.into_iter().try_for_each(|(_, client)| client.outcome())?;
        // With a single node or with power losses, records can be visible before they are synced, and then be lost.
        if self.scenario.nodes > 1 && !self.scenario.has(Fault::PowerLoss) && now_ms.is_multiple_of(CHECK_INTERVAL_MS) {
            self.referee.watch(&self.views())?;
        }
        Ok(())
    }

    fn views(&self) -> Vec<View> {
        self.servers.iter().filter_map(Server::view).collect()
    }

    /// Waits until all nodes of a cluster have the same records, and all copies are made.
    fn heal(&mut self) -> Outcome<()> {
        let until = self.time.ms() + HEALING_MS;
        while self.scenario.nodes > 1 || self.scenario.copies {
            let views = self.views();
            if self.clients.is_empty() {
                self.clients.extend(resume_again(&views).map(|work| (OPERATOR, Machine::start(work))));
            }
            let is_whole = match self.scenario.nodes {
                1 => Ok(()),
                _ => self.referee.compare(&views, self.scenario.nodes.into()),
            };
            match is_whole.and_then(|()| if self.scenario.copies { copies::compare(&views) } else { Ok(()) }) {
                Ok(()) => break,
                Err(reason) if self.time.ms() > until => {
                    return Err(format!("{HEALING_MS} ms after the last fault {reason}"));
                }
                // The comparison reads all logs.
                Err(_) => (0..COMPARED_EVERY).try_for_each(|_| self.tick())?,
            }
        }
        Ok(())
    }

    /// Starts one to three clients for a single node, and four to seven for a cluster. The seed determines the number.
    fn start_clients(&mut self) {
        let is_cluster = self.scenario.nodes > 1;
        let count = if is_cluster { 4 + self.random.below(4) } else { 1 + self.random.below(3) };
        let committed = Committed::default();
        let addresses = (0..u8::try_from(count).unwrap()).map(|n| Ipv4Addr::new(10, 0, 1, n).into());
        let operator = (self.scenario.work == Work::Operate || self.scenario.copies).then_some(OPERATOR);
        for (n, address) in (0_u8..).zip(addresses.chain(operator)) {
            let client = Client {
                name: format!("client{n}"),
                random: self.random.branch(),
                history: self.history(),
                network: self.setup.network.clone(),
                address,
                nodes: self.setup.addresses(),
                topic: TOPIC,
                pace_ms: if is_cluster { self.random.one_of(&[60, 200, 400]) } else { 60 },
                partitions: self.setup.partitions(),
                partition: i32::from(n) % self.setup.partitions(),
                is_disturbed: Arc::clone(&self.is_disturbed),
                sees_unsynced: !is_cluster || self.scenario.has(Fault::PowerLoss),
                roles: Default::default(),
                connections: Default::default(),
            };
            let work = match self.scenario.work {
                Work::Everything | Work::Operate if address != OPERATOR => {
                    EVERYTHING[usize::from(n) % EVERYTHING.len()]
                }
                work => work,
            };
            let nodes = self.servers.iter().map(|it| it.console.clone()).collect();
            let machine = match work {
                _ if address == OPERATOR && self.scenario.copies => {
                    Machine::start(Operator { client, nodes }.redeploy())
                }
                Work::Transact => Machine::start(transact_and_check(client)),
                Work::CommitOffsets => Machine::start(commit_and_check(client, committed.clone())),
                Work::Administrate => {
                    Machine::start(administrate(client, self.setup.has_two_disks, self.setup.is_operated))
                }
                Work::Operate => Machine::start(Operator { client, nodes }.run()),
                Work::Clean => Machine::start(clean_and_check(client)),
                _ => Machine::start(produce_and_check(client)),
            };
            self.clients.push((address, machine));
        }
    }

    /// Begins or ends a fault of a lane if it is due.
    fn disturb(&mut self, lane: &mut Lane) {
        if lane.kinds == [Fault::FullDiskOfLeader] && !(0..self.servers.len()).any(|it| self.is_leading(it)) {
            return;
        }
        let harmed = lane.active_fault.as_ref().is_some_and(|active_fault| match active_fault.fault {
            fault if fault.stops() => active_fault.victims.iter().all(|victim| self.servers[*victim].is_down()),
            fault => self.harm(fault, active_fault.victims[0]) > active_fault.harm_before,
        });
        let is_idle =
            !harmed && lane.active_fault.as_ref().is_some_and(|it| it.since_ms + PATIENCE_MS < self.time.ms());
        if let Some(active_fault) =
            lane.active_fault.take_if(|it| is_idle && !it.fault.stops() && it.fault != Fault::FullDiskOfLeader)
        {
            // A fault can have no effect, for example if a link is cut between two nodes that both follow a third one.
            self.end_fault(active_fault);
            lane.active_fault = Some(self.begin_fault(Fault::Crash, None));
        }
        // A fault does most harm to a node that has just voted or become a leader.
        let is_free = lane.active_fault.is_none() && lane.kinds.len() > 1;
        let aim = self.referee.in_transition.filter(|_| is_free && self.random.below(6) == 0);
        if aim.is_some() {
            lane.schedule.hurry();
        }
        match lane.schedule.turn(&self.time, harmed) {
            Some(Turn::Begin) => {
                let fault = self.random.one_of(lane.kinds);
                lane.active_fault = Some(self.begin_fault(fault, aim));
            }
            Some(Turn::End) => {
                lane.active_fault.take().into_iter().for_each(|active_fault| self.end_fault(active_fault))
            }
            None => {}
        }
    }

    fn below(&self, limit: usize) -> usize {
        usize::try_from(self.random.below(limit.max(1) as u64)).unwrap()
    }

    fn begin_fault(&mut self, fault: Fault, aim: Option<NodeId>) -> ActiveFault {
        let fault = if fault == Fault::FailedDisk && !self.setup.has_two_disks { Fault::CutLink } else { fault };
        let can_be_victim = |victim: &usize| fault != Fault::FullDiskOfLeader || self.is_leading(*victim);
        let victims: Vec<_> = (0..self.servers.len()).filter(can_be_victim).collect();
        let victim = aim.map_or(self.random.one_of(&victims), |node| usize::try_from(node.get() - 1).unwrap());
        let (harm_before, since_ms) = (self.harm(fault, victim), self.time.ms());
        let links = if fault == Fault::CutLink { self.some_links(victim) } else { Vec::new() };
        let mut victims = vec![victim];
        let server = &self.servers[victim];
        let address = server.address();
        match fault {
            Fault::Crash | Fault::EmptiedDisk => {
                victims = self.running_from(victim);
                if self.random.below(5) != 0 || fault == Fault::EmptiedDisk {
                    victims.truncate(1);
                }
                let stop = if victims.len() == 1 { self.stop(victims[0]) } else { Stop::Process };
                for victim in &victims {
                    let doomed = &self.servers[*victim];
                    doomed.planned_stop.set(doomed.disk.operations() + self.random.below(20), stop, since_ms);
                    self.note(format!("{}: {stop:?} will stop", doomed.address()));
                }
            }
            Fault::Shutdown => {
                victims = self.running_from(victim);
                victims.truncate(1);
                for victim in &victims {
                    self.servers[*victim].shutdown.send_replace(true);
                    self.note(format!("{}: shuts down", self.servers[*victim].address()));
                }
            }
            Fault::Reset => {
                server.hardware.harm.fetch_add(self.setup.network.reset(address), Ordering::Relaxed);
            }
            Fault::PowerLoss => {
                victims = (0..self.servers.len()).collect();
                for server in &self.servers {
                    let operation = server.disk.operations() + self.random.below(20);
                    server.planned_stop.set(operation, Stop::Power, since_ms);
                }
            }
            Fault::FullDisk | Fault::FullDiskOfLeader => server.disk.set_capacity(Some(0)),
            Fault::FailedDisk => server.hardware.has_failed_disk.store(true, Ordering::Relaxed),
            Fault::SlowDisk => server.hardware.disk_delay_ms.store(1 + self.random.below(400), Ordering::Relaxed),
            Fault::CutLink => {
                let flapping = self.scenario.nodes > 1 && self.random.below(4) == 0;
                let cut = if flapping { Cut::Flapping(20 + self.random.below(700)) } else { Cut::Always };
                for link in &links {
                    self.note(format!("the link from {} to {} is cut: {cut:?}", link.0, link.1));
                    self.setup.network.cut(*link, cut);
                }
            }
            Fault::Pause => self.setup.network.set_still(address, true),
            Fault::WrongClock => {
                let error = i64::try_from(self.random.below(7_200_000)).unwrap() - 3_600_000;
                server.hardware.clock_error_ms.store(error, Ordering::Relaxed);
            }
        }
        if !fault.stops() {
            self.note(format!("{address}: {fault:?} begins"));
        }
        ActiveFault { fault, victims, links, harm_before, since_ms }
    }

    /// Returns the nodes that no other lane stops, beginning with this one.
    fn running_from(&self, first: usize) -> Vec<usize> {
        let all = (first..self.servers.len()).chain(0..first);
        all.filter(|at| !self.servers[*at].is_stopping_or_down()).collect()
    }

    fn end_fault(&mut self, active_fault: ActiveFault) {
        let ActiveFault { fault, victims, links, harm_before, since_ms } = active_fault;
        for victim in victims {
            if fault == Fault::EmptiedDisk && self.referee.may_lose_disk(victim, &self.views()) {
                self.servers[victim].empty_second_disk();
            }
            let harm = self.harm(fault, victim) - harm_before;
            let server = &mut self.servers[victim];
            match fault {
                Fault::Crash | Fault::PowerLoss | Fault::Shutdown | Fault::EmptiedDisk => server.start(),
                Fault::Reset => {}
                Fault::FailedDisk => {
                    server.must_restart = server.hardware.has_failed_disk.swap(false, Ordering::Relaxed)
                }
                Fault::FullDisk | Fault::FullDiskOfLeader => server.disk.set_capacity(None),
                Fault::SlowDisk => server.hardware.disk_delay_ms.store(0, Ordering::Relaxed),
                Fault::CutLink => links.iter().for_each(|link| self.setup.network.mend(*link)),
                Fault::Pause => {
                    self.setup.network.set_still(server.address(), false);
                    server.catch_up(self.time.ms() - since_ms);
                }
                Fault::WrongClock => server.hardware.clock_error_ms.store(0, Ordering::Relaxed),
            }
            let (address, lost) = (server.address(), server.disk.damage().lost_bytes);
            self.note(format!("{address}: {fault:?} ends after harm {harm}; its disk has lost {lost} bytes so far"));
        }
    }

    /// Returns how a node stops. For a single node, the power fails in runs with an odd seed, and every batch is synced
    /// before its acknowledgement. In a cluster it is random, but the power fails only if no other node still lacks
    /// records that it lost with its power.
    fn stop(&mut self, victim: usize) -> Stop {
        let power_fails = match self.scenario.nodes {
            1 => power_fails(self.seed),
            // The other replica of a record may be on the disk that gets lost.
            _ if self.scenario.work == Work::Operate => false,
            _ => self.random.below(2) == 0 && self.referee.may_lose_records(victim, &self.views()),
        };
        if power_fails { Stop::Power } else { Stop::Process }
    }

    /// Returns links of a node in one or both directions: to one client, or in a cluster to any machine or to all other
    /// nodes.
    fn some_links(&self, victim: usize) -> Vec<Link> {
        let address = self.servers[victim].address();
        let nodes = self.servers.iter().map(Server::address).filter(|other| *other != address);
        let clients = self.clients.iter().map(|(client, _)| *client);
        let mut others: Vec<_> = nodes.collect();
        if self.scenario.nodes == 1 || self.random.below(2) == 0 {
            others.extend(clients);
            others = others.get(self.below(others.len())).copied().into_iter().collect();
        }
        let directions = 1 + self.random.below(3);
        let links = others.into_iter().flat_map(|other| [(1, (other, address)), (2, (address, other))]);
        links.filter(|(bit, _)| directions & bit != 0).map(|(_, link)| link).collect()
    }

    /// Returns how often faults of this kind have affected a node.
    fn harm(&self, fault: Fault, victim: usize) -> u64 {
        let server = &self.servers[victim];
        match fault {
            Fault::Crash | Fault::PowerLoss | Fault::Shutdown | Fault::EmptiedDisk => 0,
            Fault::FullDisk => server.disk.damage().failed_operations,
            Fault::FullDiskOfLeader if self.is_leading(victim) => 0,
            Fault::FullDiskOfLeader => server.disk.damage().failed_operations,
            Fault::CutLink | Fault::Pause => self.setup.network.held_back(),
            Fault::SlowDisk | Fault::FailedDisk | Fault::WrongClock | Fault::Reset => {
                server.hardware.harm.load(Ordering::Relaxed)
            }
        }
    }

    /// Returns true if a node leads a partition, according to the newest metadata.
    fn is_leading(&self, victim: usize) -> bool {
        let node = NodeId::new(i32::try_from(victim).unwrap() + 1);
        let images = self.views().into_iter().map(|view| view.cluster.image());
        let newest = images.max_by_key(|image| image.index());
        newest.is_some_and(|image| image.topics().any(|topic| topic.partitions.iter().any(|it| it.leader == node)))
    }

    /// Adds checksums of all files to the history, so that two runs of a seed must also write the same bytes.
    fn write_down_the_disks(&self) -> std::io::Result<()> {
        for server in &self.servers {
            let (address, disk) = (server.address(), &server.disk);
            let mut paths = vec![PathBuf::from("/")];
            while let Some(path) = paths.pop() {
                if disk.stat(&path)?.is_dir {
                    paths.extend(disk.list(&path)?.iter().map(|name| path.join(name)));
                    continue;
                }
                let (bytes, path) = (disk.read(&path, u64::MAX)?, path.display());
                let checksum = crc32c::crc32c(&bytes);
                self.note(format!("{address}{path}: {} bytes, checksum {checksum:08x}", bytes.len()));
            }
        }
        Ok(())
    }
}

const fn power_fails(seed: u64) -> bool {
    seed % 2 == 1
}

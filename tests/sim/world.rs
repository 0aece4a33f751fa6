//! A run with its nodes, clients and faults.

use crate::admin::administrate;
use crate::bucket;
use crate::cleaning::clean_and_check;
use crate::client::{Client, Outcome};
use crate::copies;
use crate::crossings;
use crate::faults::{Fault, Hardware, Lane, Schedule};
use crate::groups::{Committed, GROUP, commit_and_check};
use crate::history::History;
use crate::machine::{Machine, Time};
use crate::network::Network;
use crate::node::{Server, Setup, TOPIC, View};
use crate::operator::{Operator, redrive_again, resume_again};
use crate::pipelines;
use crate::probes::{self, Probe, Progress, READERS, WRITERS};
use crate::producers::produce_and_check;
use crate::queues;
use crate::referee::Referee;
use crate::revocations::revoke_and_check;
use crate::scenario::{BESIDE_POWER_LOSSES, EVERYTHING, FollowPlugins, Scenario, Work};
use crate::seeded::{Seeded, hash_order};
use crate::sums::Sums;
use crate::transactions::transact_and_check;
use millrace_storage::io::Disk;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The time limit of a run.
const MOST_MS: u64 = 240_000;
/// The interval at which the referee checks the nodes.
const CHECK_INTERVAL_MS: u64 = 16;
/// The interval at which the counters of the plugins are checked.
const SUMS_INTERVAL_MS: u64 = 128;
/// The time limit for the nodes to have the same records again after the last fault.
const HEALING_MS: u64 = 60_000;
/// The steps of the simulation between two comparisons of the nodes.
const COMPARED_EVERY: u32 = 50;

pub const OPERATOR: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 2, 0));

pub struct World {
    pub scenario: Scenario,
    pub seed: u64,
    pub random: Seeded,
    pub time: Time,
    pub setup: Setup,
    pub servers: Vec<Server>,
    pub clients: Vec<(IpAddr, Machine)>,
    pub referee: Referee,
    sums: Sums,
    pub progress: Progress,
    /// The indexes of the nodes whose faults stay while liveness is checked.
    pub outsiders: Vec<usize>,
    /// True until the last fault has ended.
    pub is_disturbed: Arc<AtomicBool>,
}

impl World {
    pub fn new(scenario: Scenario, seed: u64) -> Self {
        let (random, time) = (Seeded::new(seed), Time::default());
        let has_bucket = matches!(scenario.work, Work::Tier | Work::Restore | Work::DamageWithBucket);
        let may_tier = matches!(scenario.work, Work::Restore | Work::DamageWithBucket);
        let setup = Setup {
            nodes: scenario.nodes,
            flush: scenario.has(Fault::PowerLoss),
            has_pairs: scenario.work == Work::LosePower && scenario.nodes > 1,
            follow: scenario.follow,
            has_two_disks: scenario.has(Fault::EmptiedDisk) || scenario.nodes > 1 && seed.is_multiple_of(3),
            is_operated: scenario.work == Work::Operate,
            has_authorizer: scenario.work == Work::Revoke,
            has_queue: matches!(scenario.work, Work::Share | Work::LosePower),
            crosses_queues: scenario.work == Work::CrossQueues,
            has_names: scenario.checks_liveness() && !seed.is_multiple_of(4),
            lists_problems: scenario.checks_liveness()
                || matches!(scenario.work, Work::CrossQueues | Work::SlowLinks)
                || has_bucket
                || scenario.damages_files(),
            store: has_bucket.then(|| bucket::new_store(random.branch())),
            is_tiered: scenario.work == Work::Tier || may_tier && seed % 4 >= 2,
            is_restored: scenario.work == Work::Restore,
            warehouse: (scenario.has_lake)(seed).then(|| bucket::new_store(random.branch())),
            has_slow_links: scenario.work == Work::SlowLinks,
            is_damaged: scenario.damages_files(),
            network: Network::new(random.branch()),
            history: History::new(time.clone()),
        };
        let server = |number| Server::new(&setup, number, random.branch(), Hardware::new(time.clone()));
        let servers = (1..=if scenario.work == Work::Operate { 5 } else { scenario.nodes }).map(server).collect();
        let (clients, mut referee, is_disturbed) = (Vec::new(), Referee::default(), Arc::new(true.into()));
        referee.compacts_internal_topics = scenario.has(Fault::SteppedClock) || scenario.damages_files();
        referee.has_bucket = has_bucket;
        let (sums, progress, outsiders) = Default::default();
        Self { scenario, seed, random, time, setup, servers, clients, referee, sums, progress, outsiders, is_disturbed }
    }

    pub fn history(&self) -> History {
        self.setup.history.clone()
    }

    pub fn note(&self, line: impl AsRef<str>) {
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
        if self.scenario.work == Work::SlowTopics {
            self.check_slow_topics()?;
            return self.write_down_the_disks().map_err(|error| error.to_string());
        }
        if self.scenario.damages_files() {
            let loses_records = self.scenario.work == Work::LoseRecords;
            let outcome = if loses_records { self.check_lost_records() } else { self.check_damage() };
            outcome.map_err(|reason| format!("{}\nat {} ms: {reason}", self.describe_nodes(), self.time.ms()))?;
            return self.write_down_the_disks().map_err(|error| error.to_string());
        }
        if self.setup.store.is_some() {
            let outcome =
                if self.setup.is_restored { self.check_restore(&mut lanes) } else { self.check_tiering(&mut lanes) };
            outcome.map_err(|reason| format!("{}\nat {} ms: {reason}", self.describe_bucket(), self.time.ms()))?;
            return self.write_down_the_disks().map_err(|error| error.to_string());
        }
        if self.setup.crosses_queues {
            self.cross_queues(&mut lanes)?;
        } else if self.setup.has_slow_links {
            self.check_slow_links()?;
        } else {
            self.start_clients();
        }
        if self.scenario.work == Work::LosePower {
            self.cut_power()?;
        }
        if self.scenario.checks_liveness() {
            self.start_probes();
            self.check_liveness(&mut lanes)?;
        }
        self.finish_clients(&mut lanes)?;
        self.heal()?;
        self.write_down_the_disks().map_err(|error| error.to_string())?;
        self.note(self.sums.inline_runs());
        self.note(format!("{} faults did harm", lanes.iter().map(|lane| lane.schedule.ended).sum::<u32>()));
        Ok(())
    }

    /// Advances until all clients are done. They work until the last fault has ended.
    pub fn finish_clients(&mut self, lanes: &mut [Lane]) -> Outcome<()> {
        while !self.clients.is_empty() {
            self.step(lanes)?;
            let is_disturbed = self.is_operated() || !lanes.iter().all(|lane| lane.schedule.is_over());
            self.is_disturbed.store(is_disturbed, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Advances without faults until a check passes. Fails with its last reason after `most_ms`.
    pub fn wait_until(&mut self, most_ms: u64, mut check: impl FnMut(&Self) -> Outcome<()>) -> Outcome<()> {
        let until = self.time.ms() + most_ms;
        while let Err(reason) = check(self) {
            if self.time.ms() > until {
                return Err(format!("after {most_ms} ms {reason}"));
            }
            (0..COMPARED_EVERY).try_for_each(|_| self.tick())?;
        }
        Ok(())
    }

    /// Starts a client on the machine with this number.
    pub fn start_client<F>(&mut self, name: &str, number: u8, work: impl FnOnce(Client) -> F)
    where
        F: Future<Output = Outcome<()>> + Send + 'static,
    {
        let address = Ipv4Addr::new(10, 0, 1, number).into();
        let client = Client { partition: i32::from(number) % self.setup.partitions(), ..self.client(name, address) };
        self.clients.push((address, Machine::start(work(client))));
    }

    /// Advances by one millisecond, in which faults can begin and end.
    pub fn step(&mut self, lanes: &mut [Lane]) -> Outcome<()> {
        self.tick()?;
        let most_ms = match self.scenario.work {
            Work::CrossQueues => crossings::MOST_MS,
            Work::SlowLinks => crate::slow_links::MOST_MS,
            _ => MOST_MS,
        };
        if self.time.ms() > most_ms {
            return Err(format!("the clients are not done after {most_ms} ms"));
        }
        lanes.iter_mut().try_for_each(|lane| self.disturb(lane))?;
        self.referee.in_transition = None;
        Ok(())
    }

    /// Returns true while an operator works.
    pub fn is_operated(&self) -> bool {
        self.clients.iter().any(|(address, _)| *address == OPERATOR)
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
        self.check_deletions()?;
        if !self.scenario.loses_all_power() && now_ms.is_multiple_of(CHECK_INTERVAL_MS) {
            self.referee.watch(&self.views())?;
        }
        if now_ms.is_multiple_of(SUMS_INTERVAL_MS) {
            self.sums.watch(&self.servers)?;
        }
        Ok(())
    }

    pub fn views(&self) -> Vec<View> {
        self.servers.iter().filter_map(Server::view).collect()
    }

    /// Waits until all nodes of a cluster have the same records, and all copies are made.
    pub fn heal(&mut self) -> Outcome<()> {
        let until = self.time.ms() + HEALING_MS;
        while self.scenario.nodes > 1 || self.scenario.follow.is_some() {
            let views = self.views();
            if self.clients.is_empty() {
                self.clients.extend(resume_again(&views).map(|work| (OPERATOR, Machine::start(work))));
            }
            if self.clients.is_empty() && self.scenario.follow == Some(FollowPlugins::Pipelines) {
                let nodes = self.servers.iter().map(|it| it.console.clone()).collect();
                self.clients.push((OPERATOR, Machine::start(redrive_again(nodes))));
            }
            let is_whole = match self.scenario.nodes {
                1 => Ok(()),
                _ => self.referee.compare(&views, self.scenario.nodes.into()),
            };
            match is_whole.and_then(|()| self.compare_results(&views)).and_then(|()| self.compare_lake(&views)) {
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

    /// Checks the results of the plugins at the follow stage.
    fn compare_results(&mut self, views: &[View]) -> Outcome<()> {
        let line = match self.scenario.follow {
            None => return Ok(()),
            Some(FollowPlugins::Copies) => {
                copies::compare(views).and_then(|()| self.sums.compare(&self.servers, views))?
            }
            Some(FollowPlugins::Pipelines) => pipelines::compare(views)?,
        };
        self.note(line);
        Ok(())
    }

    /// Starts one to three clients for a single node, and four to seven for a cluster. The seed determines the number.
    fn start_clients(&mut self) {
        let is_cluster = self.scenario.nodes > 1;
        let count = match self.scenario.work {
            Work::LosePower => BESIDE_POWER_LOSSES.len() as u64,
            _ if is_cluster || self.setup.has_queue => 4 + self.random.below(4),
            _ => 1 + self.random.below(3),
        };
        let (committed, ledger) = (Committed::default(), queues::Ledger::default());
        let addresses = (0..u8::try_from(count).unwrap()).map(|n| Ipv4Addr::new(10, 0, 1, n).into());
        // A paused plugin would not advance.
        let redeploys = self.scenario.follow.is_some() && !self.scenario.checks_liveness();
        let operator = (self.scenario.work == Work::Operate || redeploys).then_some(OPERATOR);
        for (n, address) in (0_u8..).zip(addresses.chain(operator)) {
            let partition = i32::from(n) % self.setup.partitions();
            let mut client = Client { partition, ..self.client(&format!("client{n}"), address) };
            // These runs are about time, so slower clients make them cheaper.
            client.pace_ms *= if self.scenario.checks_liveness() { 3 } else { 1 };
            let work = match self.scenario.work {
                Work::Everything | Work::Operate if address != OPERATOR => {
                    EVERYTHING[usize::from(n) % EVERYTHING.len()]
                }
                Work::LosePower if address != OPERATOR => BESIDE_POWER_LOSSES[usize::from(n)],
                work => work,
            };
            let nodes = self.servers.iter().map(|it| it.console.clone()).collect();
            let machine = match work {
                _ if address == OPERATOR && self.scenario.follow == Some(FollowPlugins::Copies) => {
                    Machine::start(Operator { client, nodes }.redeploy())
                }
                _ if address == OPERATOR && redeploys => {
                    Machine::start(Operator { client, nodes }.redeploy_and_redrive())
                }
                Work::Transact => Machine::start(transact_and_check(client)),
                Work::CommitOffsets => {
                    let loses_power = self.scenario.work == Work::LosePower;
                    Machine::start(commit_and_check(client, committed.clone(), loses_power))
                }
                Work::Administrate => {
                    let is_live = self.scenario.checks_liveness();
                    // The operator waits until no partition moves. Each move restarts the plugins, which may take seconds on a slow disk.
                    let may_move = !(self.setup.is_operated || is_live && self.scenario.follow.is_some());
                    Machine::start(administrate(client, self.setup.has_two_disks, may_move, is_live))
                }
                Work::Operate => Machine::start(Operator { client, nodes }.run()),
                Work::Revoke => Machine::start(revoke_and_check(client, nodes)),
                Work::Share if n == 0 => Machine::start(queues::feed_and_check(client, ledger.clone())),
                Work::Share => Machine::start(queues::work(client, ledger.clone())),
                Work::Clean => Machine::start(clean_and_check(client)),
                _ => Machine::start(produce_and_check(client)),
            };
            self.clients.push((address, machine));
        }
    }

    /// Starts the clients that show whether the cluster serves.
    pub fn start_probes(&mut self) {
        let partitions = 0..self.setup.partitions();
        let writers = partitions.clone().map(Probe::Writer).chain([Probe::Committer]).collect();
        for (address, probes) in [(WRITERS, writers), (READERS, Vec::from_iter(partitions.map(Probe::Reader)))] {
            let client = |it| (it, Client { pace_ms: probes::PACE_MS, ..self.client(&format!("{it:?}"), address) });
            let work = probes::run(probes.into_iter().map(client).collect(), self.progress.clone());
            self.clients.push((address, Machine::start(work)));
        }
    }

    /// Returns a client of the first partition.
    pub fn client(&self, name: &str, address: IpAddr) -> Client {
        let is_cluster = self.scenario.nodes > 1;
        Client {
            name: name.to_owned(),
            random: self.random.branch(),
            history: self.history(),
            network: self.setup.network.clone(),
            address,
            nodes: self.setup.addresses(),
            is_loyal: false,
            group: GROUP,
            topic: TOPIC,
            pace_ms: if is_cluster { self.random.one_of(&[60, 200, 400]) } else { 60 },
            partitions: self.setup.partitions(),
            partition: 0,
            is_disturbed: Arc::clone(&self.is_disturbed),
            sees_unsynced: self.scenario.has(Fault::PowerLoss),
            roles: Default::default(),
            connections: Default::default(),
        }
    }

    pub fn below(&self, limit: usize) -> usize {
        usize::try_from(self.random.below(limit.max(1) as u64)).unwrap()
    }

    /// Adds checksums of all files to the history, so that two runs of a seed must also write the same bytes.
    fn write_down_the_disks(&self) -> std::io::Result<()> {
        for server in &self.servers {
            for (path, len) in server.files() {
                let checksum = crc32c::crc32c(&server.disk.read(&path, u64::MAX)?);
                self.note(format!("{}{}: {len} bytes, checksum {checksum:08x}", server.address(), path.display()));
            }
        }
        Ok(())
    }
}

pub const fn power_fails(seed: u64) -> bool {
    seed % 2 == 1
}

//! Begins and ends the faults of a run, and counts their harm.

use crate::bucket;
use crate::client::Outcome;
use crate::faults::{ActiveFault, Fault, Lane, Turn};
use crate::network::{Block, Cut, Link, Stop};
use crate::node::{Server, index_of, node_at};
use crate::probes::READERS;
use crate::scenario::Work;
use crate::world::{World, power_fails};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The time after which a fault without harm is replaced by another one, if it can miss or its node does not run.
const PATIENCE_MS: u64 = 8_000;
/// The time after which any other fault without harm fails the run. Crashes of another lane can delay its harm.
const MOST_HARMLESS_MS: u64 = 20_000;
/// The time after which a node is restarted if a fault waits for a look-up or a new connection.
const RESTART_MS: u64 = 2_000;
const DAY_MS: i64 = 86_400_000;

impl World {
    /// Begins or ends a fault of a lane if it is due.
    pub fn disturb(&mut self, lane: &mut Lane) -> Outcome<()> {
        if lane.kinds == [Fault::FullDiskOfLeader] && !(0..self.servers.len()).any(|it| self.is_leading(it))
            || self.stays(lane)
        {
            return Ok(());
        }
        let harmed = lane.active_fault.as_ref().is_some_and(|active_fault| self.has_harmed(active_fault));
        if !harmed {
            self.insist(lane)?;
        }
        if lane.active_fault.is_none() && lane.kinds.contains(&Fault::Crash) && self.running_from(0).is_empty() {
            // Another lane has stopped all nodes, so a crash would hit nothing.
            return Ok(());
        }
        // A fault does most harm to a node that has just voted or become a leader.
        let is_free = lane.active_fault.is_none() && lane.kinds.len() > 1;
        let aim = self.referee.in_transition.filter(|_| is_free && self.random.below(6) == 0);
        if aim.is_some() {
            lane.schedule.make_due();
        }
        match lane.schedule.turn(&self.time, harmed) {
            Some(Turn::Begin) => {
                let fault = self.random.one_of(lane.kinds);
                lane.active_fault = Some(self.begin_fault(fault, aim.map(index_of)));
            }
            Some(Turn::End) => {
                lane.active_fault.take().into_iter().for_each(|active_fault| self.end_fault(active_fault))
            }
            None => {}
        }
        Ok(())
    }

    /// Returns true if the fault of a lane has done harm, and stays in place while liveness is checked.
    pub fn stays(&self, lane: &Lane) -> bool {
        let Some(active @ ActiveFault { fault, victims, links, .. }) = &lane.active_fault else { return false };
        // A transactional client that is cut off would hold up the plugins until its transaction times out.
        let may_be_cut = |end| end == READERS || self.servers.iter().any(|server| server.address() == end);
        let can_last = self.scenario.lasting.iter().any(|it| self.possible(*it) == *fault)
            || matches!(fault, Fault::Crash | Fault::SlowNames);
        can_last
            && !victims.is_empty()
            && victims.iter().all(|victim| self.outsiders.contains(victim))
            && links.iter().all(|(from, to)| may_be_cut(*from) && may_be_cut(*to))
            && self.has_harmed(active)
    }

    fn has_harmed(&self, active_fault: &ActiveFault) -> bool {
        match active_fault.fault {
            fault if fault.stops() => active_fault.victims.iter().all(|victim| self.servers[*victim].is_down()),
            _ => self.harm(active_fault) > active_fault.harm_before,
        }
    }

    /// Deals with a fault that has done no harm so far.
    fn insist(&mut self, lane: &mut Lane) -> Outcome<()> {
        let Some(&ActiveFault { fault, ref victims, since_ms, .. }) = lane.active_fault.as_ref() else { return Ok(()) };
        if fault.stops() || fault == Fault::FullDiskOfLeader {
            return Ok(());
        }
        let (victim, age_ms) = (victims[0], self.time.ms() - since_ms);
        if matches!(fault, Fault::SlowNames | Fault::WrongName | Fault::BlockedPort) && age_ms == RESTART_MS {
            // A node may keep its addresses and connections, but a new process has none.
            let askers = self.running_from(victim).into_iter().filter(|it| *it != victim);
            if let Some(asker) = askers.min_by_key(|it| self.outsiders.contains(it)) {
                self.note(format!("{}: restarts", self.servers[asker].address()));
                self.servers[asker].must_restart = true;
            }
        }
        if age_ms <= PATIENCE_MS {
            return Ok(());
        }
        let server = &self.servers[victim];
        if !fault.can_miss() && !server.is_down() && !self.setup.network.is_still(server.address()) {
            return match age_ms > MOST_HARMLESS_MS {
                true => Err(format!("{}: {fault:?} has done no harm in {MOST_HARMLESS_MS} ms", server.address())),
                false => Ok(()),
            };
        }
        lane.active_fault.take().into_iter().for_each(|active_fault| self.end_fault(active_fault));
        let aim = Some(victim).filter(|it| self.outsiders.contains(it));
        lane.active_fault = Some(self.begin_fault(Fault::Crash, aim));
        Ok(())
    }

    /// Returns another fault if this one is impossible in this run.
    fn possible(&self, fault: Fault) -> Fault {
        match fault {
            Fault::FailedDisk if !self.setup.has_two_disks => Fault::CutLink,
            Fault::SlowNames | Fault::WrongName if !self.setup.has_names => Fault::BlockedPort,
            fault => fault,
        }
    }

    /// Begins a fault on the node with the index `aim`, or on any node.
    pub fn begin_fault(&mut self, fault: Fault, aim: Option<usize>) -> ActiveFault {
        let fault = self.possible(fault);
        let can_be_victim = |victim: &usize| fault != Fault::FullDiskOfLeader || self.is_leading(*victim);
        let candidates: Vec<_> = (0..self.servers.len()).filter(can_be_victim).collect();
        let victim = aim.unwrap_or_else(|| self.random.one_of(&candidates));
        let (victims, links) = (self.victims(fault, victim), self.links(fault, victim));
        let mut active_fault = ActiveFault { fault, victims, links, harm_before: 0, since_ms: self.time.ms() };
        active_fault.harm_before = self.harm(&active_fault);
        let ActiveFault { victims, links, .. } = &active_fault;
        let (server, network) = (&self.servers[victim], &self.setup.network);
        let address = server.address();
        if !fault.stops() {
            self.note(format!("{address}: {fault:?} begins"));
        }
        match fault {
            Fault::Crash | Fault::EmptiedDisk | Fault::PowerLoss => self.plan_stops(fault, victims),
            Fault::Shutdown => {
                for victim in victims {
                    self.servers[*victim].shutdown.send_replace(true);
                    self.note(format!("{}: shuts down", self.servers[*victim].address()));
                }
            }
            Fault::Reset => drop(server.hardware.harm.fetch_add(network.reset(address), Ordering::Relaxed)),
            Fault::FullDisk | Fault::FullDiskOfLeader => server.disk.set_capacity(Some(0)),
            Fault::AllDisksFull => self.servers.iter().for_each(|it| it.fill_disk(self.random.below(4_000))),
            Fault::FailedDisk => server.hardware.has_failed_disk.store(true, Ordering::Relaxed),
            Fault::SlowDisk => {
                // If it stays, plugins that advance all the time must still reach their goals within the bound.
                let longest = if self.scenario.checks_liveness() { 100 } else { 400 };
                server.hardware.disk_delay_ms.store(1 + self.random.below(longest), Ordering::Relaxed);
            }
            Fault::CutLink | Fault::CutFromNodes | Fault::CutFromClients => {
                let flapping = fault == Fault::CutLink && self.scenario.nodes > 1 && self.random.below(4) == 0;
                let cut = if flapping { Cut::Flapping(20 + self.random.below(700)) } else { Cut::Always };
                for link in links {
                    self.note(format!("the link from {} to {} is cut: {cut:?}", link.0, link.1));
                    network.cut(*link, cut);
                }
            }
            Fault::BlockedPort => {
                let block = self.random.one_of(&[Block::Everything, Block::Everything, Block::NewConnections]);
                self.note(format!("{address}: the firewall drops {block:?}"));
                network.block(server.port_for_nodes(), Some(block));
            }
            Fault::Pause => network.set_still(address, true),
            Fault::WrongClock | Fault::SteppedClock => {
                let error = match fault {
                    Fault::WrongClock => self.random.below(7_200_000).cast_signed() - 3_600_000,
                    _ => self.random.one_of(&[2, 8, 15, 400, -2, -15]) * DAY_MS,
                };
                self.note(format!("{address}: the clock is wrong by {error} ms"));
                server.hardware.clock_error_ms.store(error, Ordering::Relaxed);
            }
            Fault::SlowNames => {
                let delay = Duration::from_millis(self.random.one_of(&[300, 600, 1_500, 5_000]));
                self.note(format!("a look-up takes {delay:?}"));
                network.names().set_delay(delay);
                network.reset(address);
            }
            Fault::WrongName => {
                let other = network.names().address_of(self.servers[(victim + 1) % self.servers.len()].address());
                let answer = self.random.one_of(&[Some(other), Some(self.unused_address(victim)), None]);
                self.note(format!("{address}: its name has the address {answer:?}"));
                network.names().falsify(address, answer);
                network.reset(address);
            }
            Fault::SwappedAddresses | Fault::NewAddresses => self.move_machines(fault, victims),
            Fault::SlowStore
            | Fault::ThrottledStore
            | Fault::StoreOutage
            | Fault::LostCredentials
            | Fault::LostAnswers
            | Fault::LateWrites => self.store().set_faults(bucket::faults(fault, &self.random)),
        }
        active_fault
    }

    /// Returns the nodes that a fault affects if it is aimed at this one.
    fn victims(&self, fault: Fault, victim: usize) -> Vec<usize> {
        let (all, running) = (self.servers.len(), self.running_from(victim).into_iter());
        match fault {
            Fault::Crash if !self.outsiders.contains(&victim) && self.random.below(5) == 0 => running.collect(),
            Fault::Crash | Fault::EmptiedDisk | Fault::Shutdown => running.take(1).collect(),
            Fault::PowerLoss | Fault::AllDisksFull | Fault::NewAddresses => (0..all).collect(),
            Fault::SwappedAddresses => vec![victim, (victim + 1 + self.below(all - 1)) % all],
            _ => vec![victim],
        }
    }

    /// Returns the nodes that no other lane stops, beginning with this one.
    fn running_from(&self, first: usize) -> Vec<usize> {
        let all = (first..self.servers.len()).chain(0..first);
        all.filter(|at| !self.servers[*at].is_stopping_or_down()).collect()
    }

    /// Returns the links that a fault cuts, in one or both directions.
    fn links(&self, fault: Fault, victim: usize) -> Vec<Link> {
        let (address, lasts) = (self.servers[victim].address(), self.outsiders.contains(&victim));
        let mut nodes: Vec<_> = self.servers.iter().map(Server::address).filter(|other| *other != address).collect();
        let clients = self.clients.iter().map(|(client, _)| *client);
        let others = match fault {
            Fault::CutLink if self.scenario.nodes == 1 || self.random.below(2) == 0 => {
                nodes.extend(clients.filter(|_| !lasts));
                nodes.get(self.below(nodes.len())).copied().into_iter().collect()
            }
            Fault::CutLink | Fault::CutFromNodes => nodes,
            Fault::CutFromClients => clients.filter(|client| !lasts || *client == READERS).collect(),
            _ => return Vec::new(),
        };
        let directions = if fault == Fault::CutFromNodes { 3 } else { 1 + self.random.below(3) };
        let links = others.into_iter().flat_map(|other| [(1, (other, address)), (2, (address, other))]);
        links.filter(|(bit, _)| directions & bit != 0).map(|(_, link)| link).collect()
    }

    fn plan_stops(&mut self, fault: Fault, victims: &[usize]) {
        let stop = match victims {
            _ if fault == Fault::PowerLoss => Stop::Power,
            [victim] => self.stop(*victim),
            _ => Stop::Process,
        };
        victims.iter().for_each(|victim| self.plan_stop(*victim, stop));
    }

    /// Lets a node stop in one of its next disk operations.
    pub fn plan_stop(&self, victim: usize, stop: Stop) {
        let doomed = &self.servers[victim];
        doomed.planned_stop.set(doomed.disk.operations() + self.random.below(20), stop, self.time.ms());
        self.note(format!("{}: {stop:?} will stop", doomed.address()));
    }

    /// Returns how a node stops. For a single node, the power fails in runs with an odd seed. In a cluster it is random,
    /// but the power fails only if no other node still lacks records that it lost with its power.
    fn stop(&mut self, victim: usize) -> Stop {
        let power_fails = match self.scenario.nodes {
            1 => power_fails(self.seed),
            // The other replica of a record may be on a disk that gets lost or damaged.
            _ if self.scenario.work == Work::Operate || self.scenario.damages_files() => false,
            _ => self.random.below(2) == 0 && self.referee.may_lose_records(victim, &self.views()),
        };
        // Volumes that are mounted again lose what a power loss does.
        if power_fails { self.random.one_of(&[Stop::Power, Stop::Volumes]) } else { Stop::Process }
    }

    /// Kills nodes, and starts them at other addresses. Their names keep the old ones until the fault ends.
    fn move_machines(&mut self, fault: Fault, victims: &[usize]) {
        let names = self.setup.network.names();
        let old: Vec<_> = victims.iter().map(|victim| names.address_of(self.servers[*victim].address())).collect();
        for (at, victim) in victims.iter().copied().enumerate() {
            let new = if fault == Fault::SwappedAddresses { old[1 - at] } else { self.unused_address(victim) };
            let (machine, start_ms) = (self.servers[victim].address(), self.time.ms() + self.random.below(400));
            self.note(format!("{machine}: moves from {} to {new}", old[at]));
            names.move_machine(machine, new);

            self.servers[victim].kill_and_start_at(start_ms);
        }
    }

    /// Returns an address for a node that no machine has had.
    fn unused_address(&self, victim: usize) -> IpAddr {
        let [.., high, middle, low] = (self.time.ms() * 8 + victim as u64).to_be_bytes();
        Ipv4Addr::new(10, 100 + high, middle, low).into()
    }

    fn end_fault(&mut self, active_fault: ActiveFault) {
        let harm = self.harm(&active_fault).saturating_sub(active_fault.harm_before);
        let ActiveFault { fault, victims, links, since_ms, .. } = active_fault;
        for victim in victims {
            if fault == Fault::EmptiedDisk && self.referee.may_lose_disk(victim, &self.views()) {
                self.servers[victim].empty_second_disk();
            }
            let (server, network) = (&mut self.servers[victim], &self.setup.network);
            match fault {
                Fault::Crash | Fault::PowerLoss | Fault::Shutdown | Fault::EmptiedDisk => server.start(),
                Fault::Reset => {}
                Fault::FailedDisk => {
                    server.must_restart = server.hardware.has_failed_disk.swap(false, Ordering::Relaxed)
                }
                Fault::FullDisk | Fault::FullDiskOfLeader | Fault::AllDisksFull => server.disk.set_capacity(None),
                Fault::SlowDisk => server.hardware.disk_delay_ms.store(0, Ordering::Relaxed),
                Fault::CutLink | Fault::CutFromNodes | Fault::CutFromClients => {
                    links.iter().for_each(|link| network.heal(*link));
                }
                Fault::BlockedPort => network.block(server.port_for_nodes(), None),
                Fault::Pause => {
                    network.set_still(server.address(), false);
                    server.catch_up(self.time.ms() - since_ms);
                }
                Fault::WrongClock | Fault::SteppedClock => server.hardware.clock_error_ms.store(0, Ordering::Relaxed),
                Fault::SlowNames => network.names().set_delay(Duration::ZERO),
                Fault::WrongName => network.names().correct(server.address()),
                Fault::SwappedAddresses | Fault::NewAddresses => network.names().refresh(server.address()),
                Fault::SlowStore
                | Fault::ThrottledStore
                | Fault::StoreOutage
                | Fault::LostCredentials
                | Fault::LostAnswers
                | Fault::LateWrites => self.setup.store.iter().for_each(|store| store.set_faults(bucket::healthy())),
            }
            let (address, lost) = (server.address(), server.disk.damage().lost_bytes);
            self.note(format!("{address}: {fault:?} ends after harm {harm}; its disk has lost {lost} bytes so far"));
        }
    }

    /// Returns how often faults of this kind have affected these nodes or links.
    fn harm(&self, ActiveFault { fault, victims, links, .. }: &ActiveFault) -> u64 {
        let network = &self.setup.network;
        let of_node = |victim: &usize| {
            let server = &self.servers[*victim];
            match fault {
                Fault::Crash | Fault::PowerLoss | Fault::Shutdown | Fault::EmptiedDisk => 0,
                Fault::FullDiskOfLeader if self.is_leading(*victim) => 0,
                Fault::FullDisk | Fault::FullDiskOfLeader | Fault::AllDisksFull => {
                    server.disk.damage().failed_operations
                }
                Fault::CutLink | Fault::CutFromNodes | Fault::CutFromClients => {
                    network.held_back(|link| links.contains(link))
                }
                Fault::Pause | Fault::BlockedPort => network.held_back(|(_, to)| *to == server.address()),
                Fault::SlowDisk | Fault::FailedDisk | Fault::WrongClock | Fault::SteppedClock | Fault::Reset => {
                    server.hardware.harm.load(Ordering::Relaxed)
                }
                Fault::SlowNames => network.names().delayed(),
                Fault::WrongName => network.names().misled(server.address()),
                Fault::SwappedAddresses | Fault::NewAddresses if self.setup.has_names => {
                    network.names().misled(server.address())
                }
                // The metadata has the old address of each node that starts.
                Fault::SwappedAddresses | Fault::NewAddresses => server.starts,
                Fault::SlowStore => self.store().counters().delayed,
                Fault::ThrottledStore => self.store().counters().throttled,
                Fault::StoreOutage => self.store().counters().unanswered,
                Fault::LostCredentials => self.store().counters().denied,
                Fault::LostAnswers => self.store().counters().lost_answers,
                Fault::LateWrites => self.store().counters().late_writes,
            }
        };
        victims.iter().map(of_node).sum()
    }

    /// Returns true if a node leads a partition, according to the newest metadata.
    fn is_leading(&self, victim: usize) -> bool {
        let images = self.views().into_iter().map(|view| view.cluster.image());
        let newest = images.max_by_key(|image| image.index());
        let leads = |it: &millrace_metadata::Partition| it.leader == node_at(victim);
        newest.is_some_and(|image| image.topics().any(|topic| topic.partitions.iter().any(leads)))
    }
}

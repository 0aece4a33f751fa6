//! The phases of a run that checks liveness. The idea is that of TigerBeetle's simulator: faults that always end hide the states that a cluster
//! never leaves by itself.
//!
//! ```text
//! everything advances ─▶ faults come and go ─▶ the core is healed, the faults of the outsiders stay ─▶ these end, too
//!                                                everything advances, again and again
//! ```
//!
//! The core is a majority of the nodes. The others are the outsiders. `goals.rs` decides what advancing means.

use crate::ballast;
use crate::client::{Client, Outcome};
use crate::faults::{Fault, Lane};
use crate::goals::{Goal, Situation};
use crate::machine::Machine;
use crate::node::index_of;
use crate::world::{OPERATOR, World};
use millrace_problems::Code;

/// The time within which everything must advance.
const BOUND_MS: u64 = 30_000;
/// The time between two rounds. It exceeds the sum of the sessions of brokers and `replica.lag.time.max.ms`, so that the second round meets a
/// cluster that has reacted to the faults.
const ROUND_MS: u64 = 8_000;
/// The longest time in which faults come and go.
const DISTURBED_MS: u64 = 12_000;
/// The interval at which a condition is examined.
const POLL_MS: u64 = 100;

impl World {
    /// Runs the phases. Afterwards the lanes end the faults that have stayed.
    pub fn check_liveness(&mut self, lanes: &mut Vec<Lane>) -> Outcome<()> {
        let fills_disks = self.scenario.lasting == [Fault::AllDisksFull];
        self.await_start()?;
        if fills_disks {
            self.administer(&mut [], "the large topic is not written", ballast::load)?;
        }
        self.wait(lanes, self.random.below(DISTURBED_MS))?;
        self.outsiders = if fills_disks { Vec::new() } else { self.choose_outsiders(lanes) };
        lanes.iter_mut().for_each(|lane| lane.schedule.close());
        self.settle(lanes)?;
        self.wait(lanes, self.random.one_of(&[0, 500, 3_000]))?;
        if fills_disks {
            self.fill_and_free_disks(lanes)?;
        } else {
            self.afflict_outsiders(lanes)?;
        }
        let staying: Vec<_> = lanes.iter().filter_map(|lane| lane.active_fault.as_ref()).collect();
        let staying = Vec::from_iter(staying.iter().map(|it| (it.fault, self.servers[it.victims[0]].address())));
        if staying.is_empty() {
            return Err("no fault stays, so liveness cannot be checked".to_owned());
        }
        self.note(format!("these faults stay: {staying:?}"));
        let mut due_ms = 0_u64;
        for _ in 0..self.random.one_of(&[2, 2, 2, 4]) {
            self.wait(lanes, due_ms.saturating_sub(self.time.ms()))?;
            due_ms = self.time.ms() + ROUND_MS;
            self.round(lanes).map_err(|reason| format!("while {staying:?} stay, {reason}"))?;
        }
        self.outsiders.clear();
        Ok(())
    }

    /// Waits until the nodes have applied the topic files, and everything has advanced once.
    fn await_start(&mut self) -> Outcome<()> {
        self.within_bound(&mut [], |world| match world.servers.iter().all(|it| it.console.problems().is_some()) {
            true => Ok(()),
            false => Err("the cluster does not start".to_owned()),
        })?;
        self.round(&mut [])
    }

    /// Chooses a minority. It mostly has a node with a fault or the controller, because the others must then take over.
    fn choose_outsiders(&self, lanes: &[Lane]) -> Vec<usize> {
        let nodes = self.servers.len();
        let faulty = lanes.iter().filter_map(|lane| lane.active_fault.as_ref()?.victims.first().copied());
        let controllers = self.views().into_iter().filter(|view| view.cluster.is_controller());
        let mut candidates: Vec<_> = faulty.chain(controllers.map(|it| index_of(it.cluster.node_id()))).collect();
        candidates.extend(0..nodes);
        let mut outsiders = Vec::new();
        while outsiders.len() < nodes / 2 {
            let chosen = self.random.one_of(&candidates);
            candidates.retain(|it| *it != chosen);
            outsiders.push(chosen);
        }
        outsiders
    }

    /// Waits until each fault has done harm, and has ended unless it stays.
    fn settle(&mut self, lanes: &mut [Lane]) -> Outcome<()> {
        while !lanes.iter().all(|lane| lane.schedule.is_over() || self.stays(lane) || self.is_held_up(lane)) {
            self.step(lanes)?;
        }
        Ok(())
    }

    /// Returns true if a lane waits for the stop of a machine that stands still, and may go on doing so.
    fn is_held_up(&self, lane: &Lane) -> bool {
        let is_still = |victim: &usize| self.setup.network.is_still(self.servers[*victim].address());
        lane.active_fault.as_ref().is_some_and(|it| it.fault.stops() && it.victims.iter().any(is_still))
    }

    /// Gives a fault to each outsider that has none. In some runs, all names are slow in addition.
    fn afflict_outsiders(&mut self, lanes: &mut Vec<Lane>) -> Outcome<()> {
        let faults = || lanes.iter().filter_map(|lane| lane.active_fault.as_ref());
        let is_healthy = |at: &usize| !faults().any(|it| it.fault != Fault::SlowNames && it.victims.contains(at));
        let healthy = self.outsiders.iter().copied().filter(is_healthy);
        let mut new: Vec<_> = healthy.map(|outsider| (self.random.one_of(self.scenario.lasting), outsider)).collect();
        if self.setup.has_names && self.random.below(3) == 0 {
            new.insert(0, (Fault::SlowNames, self.outsiders[0]));
        }
        for (fault, outsider) in new {
            lanes.push(Lane::of(self.begin_fault(fault, Some(outsider))));
        }
        self.settle(lanes)
    }

    /// Fills all disks for good. The cluster must say so, serve consumers, and let an administrator make room, also after a restart.
    fn fill_and_free_disks(&mut self, lanes: &mut Vec<Lane>) -> Outcome<()> {
        // A disk that was full a moment ago has no reserve yet.
        self.round(lanes)?;
        self.wait(lanes, 2_000)?;
        self.outsiders = (0..self.servers.len()).collect();
        lanes.push(Lane::of(self.begin_fault(Fault::AllDisksFull, None)));
        self.settle(lanes)?;
        self.within_bound(lanes, |world| {
            let mut listed = world.servers.iter().flat_map(|it| it.console.problems().unwrap_or_default());
            let is_listed = listed.any(|problem| problem.code == Code::DiskFull.name());
            if is_listed { Ok(()) } else { Err("no list of problems has a full disk".to_owned()) }
        })?;
        for _ in 0..self.random.below(3) {
            self.note("all nodes restart");
            self.servers.iter_mut().for_each(|server| server.must_restart = true);
            self.wait(lanes, 2_000)?;
        }
        self.administer(lanes, "full disks are not read, or not freed", ballast::read_and_unload)
    }

    /// Runs the work of an administrator to its end.
    pub fn administer<F>(&mut self, lanes: &mut [Lane], failure: &str, work: impl FnOnce(Client) -> F) -> Outcome<()>
    where
        F: Future<Output = Outcome<()>> + Send + 'static,
    {
        self.clients.push((OPERATOR, Machine::start(work(self.client("administrator", OPERATOR)))));
        self.within_bound(lanes, |world| if world.is_operated() { Err(failure.to_owned()) } else { Ok(()) })
    }

    /// Requires that every partition, client and plugin advances from where it is now.
    pub fn round(&mut self, lanes: &mut [Lane]) -> Outcome<()> {
        self.reach(lanes, Goal::all(self))
    }

    /// Requires that these goals are reached within the bound.
    pub fn reach(&mut self, lanes: &mut [Lane], mut goals: Vec<Goal>) -> Outcome<()> {
        let began_ms = self.time.ms();
        self.within_bound(lanes, |world| {
            let situation = Situation::of(world);
            goals.retain(|goal| situation.is_open(goal));
            if goals.is_empty() { Ok(()) } else { Err(situation.describe(&goals)) }
        })?;
        self.note(format!("everything has advanced in {} ms", self.time.ms() - began_ms));
        Ok(())
    }

    /// Runs until a check passes. Fails with its reason after [`BOUND_MS`].
    pub fn within_bound(&mut self, lanes: &mut [Lane], mut check: impl FnMut(&Self) -> Outcome<()>) -> Outcome<()> {
        let until_ms = self.time.ms() + BOUND_MS;
        loop {
            match check(self) {
                Ok(()) => return Ok(()),
                Err(reason) if self.time.ms() > until_ms => return Err(format!("after {BOUND_MS} ms {reason}")),
                Err(_) => self.wait(lanes, POLL_MS)?,
            }
        }
    }

    /// Runs for this time.
    pub fn wait(&mut self, lanes: &mut [Lane], ms: u64) -> Outcome<()> {
        (0..ms).try_for_each(|_| self.step(lanes))
    }
}

//! The phases of a run in which the links between the nodes are slow. The nodes have the default timeouts.
//!
//! ```text
//! a controller is elected ─▶ it stays, and everything advances ─▶ it is killed or cut off ─▶ another one is elected,
//!                                                                                             and everything advances
//! ```
//!
//! With odd seeds the links are slow from the start. With even ones they become slow when the cluster serves.

use crate::client::Outcome;
use crate::goals::{Goal, Situation};
use crate::network::Cut;
use crate::node::{Server, index_of};
use crate::world::World;
use millrace_problems::Code;
use millrace_storage::io::Disk;

/// The time within which a controller must be elected.
const ELECTION_MS: u64 = 15_000;
/// The time within which all nodes must serve. They change the metadata about ten times, one after the other.
const START_MS: u64 = 120_000;
/// The time for which the controller must stay. The nodes replace the connections of their probes in it.
const STEADY_MS: u64 = 16_000;
/// The round trips within which the plugins must advance, after everything else has. A transaction takes 12, and a wait for a
/// table three transactions of the plugin that fills it. The tasks of a node wait one after the other, so a turn of a task can
/// have two waits and its transaction. A record that has just missed one turn needs two.
const PLUGIN_ROUND_TRIPS: u64 = 2 * (2 * 36 + 12);
/// The longest time of a run.
pub const MOST_MS: u64 = 600_000;

impl World {
    /// Runs the phases. Afterwards the links are fast again, and all nodes run.
    pub fn check_slow_links(&mut self) -> Outcome<()> {
        let round_trip_ms = if self.seed.is_multiple_of(3) { 300 + self.random.below(700) } else { 1_000 };
        if self.seed % 2 == 1 {
            self.set_round_trip(round_trip_ms);
        }
        self.await_election(|world| world.servers.iter().any(has_seen_an_election))?;
        self.wait_until(START_MS, |world| {
            // A node learns that another one has started a moment after that one.
            let is_started =
                world.servers.iter().all(|it| it.console.problems().is_some()) && !world.has_fenced_broker();
            is_started.then_some(()).ok_or("the cluster does not start".into())
        })?;
        let (controller, term) = self.controller().ok_or("the cluster serves without a controller")?;
        self.start_probes();
        self.set_round_trip(round_trip_ms);
        for _ in 0..STEADY_MS / 100 {
            self.wait(&mut [], 100)?;
            if self.has_fenced_broker() {
                return Err(format!("at {} ms a running broker is fenced", self.time.ms()));
            }
        }
        self.slow_round(round_trip_ms, true)?;
        if self.controller() != Some((controller, term)) {
            return Err(format!("the controller of term {term} was replaced without a fault"));
        }

        let victim = self.servers[controller].address();
        let others = self.servers.iter().map(Server::address).filter(|it| *it != victim);
        let links: Vec<_> = others.flat_map(|other| [(victim, other), (other, victim)]).collect();
        let is_killed = self.random.below(2) == 0;
        if is_killed {
            self.note(format!("{victim} is killed"));
            self.servers[controller].kill_and_stay_down();
        } else {
            self.note(format!("{victim} is cut off from the nodes"));
            links.iter().for_each(|link| self.setup.network.cut(*link, Cut::Always));
        }
        self.outsiders = vec![controller];
        self.await_election(|world| world.controller().is_some_and(|(_, newest)| newest > term))?;
        self.slow_round(round_trip_ms, false)?;

        self.outsiders.clear();
        self.set_round_trip(0);
        links.iter().for_each(|link| self.setup.network.heal(*link));
        if is_killed {
            self.servers[controller].start();
        }
        Ok(())
    }

    /// Like [`Self::round`], with more time for the plugins. While the cluster `is_steady`, none may be listed as stopped or held.
    fn slow_round(&mut self, round_trip_ms: u64, is_steady: bool) -> Outcome<()> {
        let (mut plugins, others): (Vec<_>, _) =
            Goal::all(self).into_iter().partition(|goal| matches!(goal, Goal::Plugin { .. }));
        self.reach(&mut [], others)?;
        let began_ms = self.time.ms();
        loop {
            let mut listed = self.servers.iter().flat_map(|it| it.console.problems().unwrap_or_default());
            let is_standstill = |code: &str| [Code::PluginHalted, Code::TableHeld].iter().any(|it| it.name() == code);
            if let Some(problem) = listed.find(|it| is_steady && is_standstill(&it.code)) {
                return Err(format!("without a fault, {} is listed: {}", problem.subject, problem.cause));
            }
            let situation = Situation::of(self);
            plugins.retain(|goal| situation.is_open(goal));
            let waited_ms = self.time.ms() - began_ms;
            if plugins.is_empty() {
                self.note(format!("the plugins have advanced {waited_ms} ms later"));
                return Ok(());
            }
            if waited_ms > PLUGIN_ROUND_TRIPS * round_trip_ms {
                return Err(format!("{waited_ms} ms later, {}", situation.describe(&plugins)));
            }
            self.wait(&mut [], 100)?;
        }
    }

    fn has_fenced_broker(&self) -> bool {
        self.views().iter().any(|view| view.cluster.image().brokers().any(|broker| broker.fenced))
    }

    fn set_round_trip(&self, ms: u64) {
        self.note(format!("a round trip between the nodes takes {ms} ms longer"));
        self.setup.network.delay(self.servers.iter().map(Server::address).collect(), ms / 2);
    }

    /// Returns the index and the term of the newest controller among the nodes that serve.
    fn controller(&self) -> Option<(usize, u64)> {
        let controllers = self.views().into_iter().filter(|view| view.cluster.is_controller());
        controllers.map(|view| (index_of(view.cluster.node_id()), view.cluster.term())).max_by_key(|(_, term)| *term)
    }

    fn await_election(&mut self, is_elected: impl Fn(&Self) -> bool) -> Outcome<()> {
        let began_ms = self.time.ms();
        self.wait_until(ELECTION_MS, |world| is_elected(world).then_some(()).ok_or("no controller is elected".into()))?;
        self.note(format!("a controller is elected in {} ms", self.time.ms() - began_ms));
        Ok(())
    }
}

/// Returns true if the journal of a node has the vote of a winner. A node shows nothing else before it serves.
fn has_seen_an_election(server: &Server) -> bool {
    let journal = server.disk.read("/data/cluster/journal".as_ref(), u64::MAX).unwrap_or_default();
    String::from_utf8_lossy(&journal).contains(r#""committed":true"#)
}

//! A node of a cluster with other nodes: what its tasks and the requests of the others share.

use super::contact::Contact;
use super::lease_state::Lease;
use super::links::Links;
use super::log_store::LogStore;
use super::machine::Published;
use super::marks::Marks;
use super::network::NodeClient;
use super::pace::Pace;
use super::progress::StartProgress;
use super::proposal::PendingProposal;
use super::sessions::Sessions;
use super::types::{Member, Raft, ServerMetrics, node_id};
use millrace_metadata::{BrokerEpoch, Image};
use millrace_model::{Clock, IntoOrdered as _, LogLimiter, NodeId, Random, lock};
use millrace_problems::Problems;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// The metadata group on this node.
#[derive(Clone)]
pub(super) struct Group {
    pub(super) raft: Raft,
    pub(super) log: LogStore,
    pub(super) published: Arc<Published>,
    pub(super) problems: Problems,
    pub(super) links: Arc<Links>,
}

/// The shared state; see the module documentation.
pub(super) struct Quorum {
    /// This node.
    pub(super) me: NodeId,
    /// Its address and its data directory.
    pub(super) member: Member,
    /// The random id of this process. A copy of the node has everything else in common with it.
    pub(super) process: u64,
    /// Set once a controller has reached this process under the address of the node, and no other one.
    pub(super) is_admitted: AtomicBool,
    pub(super) started: Instant,
    /// The last index of the metadata log at the start, unless an operator has accepted the data directory however old it is.
    pub(super) stored: Option<u64>,
    pub(super) marks: Marks,
    /// The address of another process that is this node, and whether that still runs.
    pub(super) duplicate_of: watch::Sender<Option<(String, bool)>>,
    /// The addresses at which the cluster can be found, sorted.
    pub(super) seeds: Vec<String>,
    /// The cluster's id.
    pub(super) cluster: String,
    pub(super) group: Group,
    /// Asks other nodes about the cluster, and opens the connections of probes and heartbeats.
    pub(super) client: NodeClient,
    /// Carries entries, votes and the questions before them, so that nothing that clients cause delays these.
    pub(super) raft_client: NodeClient,
    /// Forwards proposals.
    pub(super) proposals: NodeClient,
    /// Carries the steps of restore points. Producers wait for those, so they must find an open connection that is free.
    pub(super) points: NodeClient,
    pub(super) contact: Contact,
    pub(super) sessions: Sessions,
    pub(super) links: Arc<Links>,
    pub(super) lease: Lease,
    pub(super) progress: StartProgress,
    pub(super) security: crate::NodeSecurity,
    pub(super) queue: mpsc::Sender<PendingProposal>,
    pub(super) random: Arc<dyn Random>,
    pub(super) clock: Arc<dyn Clock>,
    /// Limits the log lines about faults of other nodes.
    pub(super) faults: LogLimiter,
    pub(super) pace: Arc<Pace>,
    /// How often the preferred leaders are elected, or `None` if only administrators do it.
    pub(super) balance_interval: Option<Duration>,
    /// Set at shutdown: this node wants to lose its leaderships.
    pub(super) leaving: AtomicBool,
    /// False while this node cannot write its disk. Its broker is then fenced.
    pub(super) can_lead: AtomicBool,
    /// True while a disk blocks threads of this node. Its broker is then fenced, too.
    pub(super) is_blocked: AtomicBool,
    /// Locked while the members of the Raft group change: openraft changes the membership one step at a time.
    pub(super) membership: tokio::sync::Mutex<()>,
    /// Set if a follower has not applied what is committed, so that it has to be told.
    pub(super) behind: AtomicBool,
    pub(super) metrics: watch::Receiver<ServerMetrics>,
    pub(super) known: Mutex<Known>,
    /// The metadata version of the cluster at the start, or the one for which another node has refused this one.
    pub(super) required_version: watch::Sender<i16>,
}

/// What the node has learned since its start.
#[derive(Debug, Default)]
pub(super) struct Known {
    /// The registration of this process, once it can serve requests.
    pub(super) broker: Option<BrokerEpoch>,
    /// The controller that another node has named, with its address.
    pub(super) controller: Option<(NodeId, String)>,
    /// Until then this controller waits for a successor, which takes its vote.
    pub(super) hands_over_until: Option<Instant>,
    /// The last controller that refused a connection, and when. Its process has probably ended.
    pub(super) lost: Option<(BrokerEpoch, Instant)>,
    /// The last leader that has closed the connection of this node's fetcher, and when.
    pub(super) suspect: Option<(BrokerEpoch, Instant)>,
}

impl fmt::Debug for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quorum").field("node", &self.me).field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

impl Quorum {
    pub(super) fn known(&self) -> MutexGuard<'_, Known> {
        lock(&self.known)
    }

    /// Logs what is wrong with another node, at most once a second.
    pub(super) fn report_fault(&self, node: NodeId, fault: &dyn fmt::Display) {
        if let Some(suppressed) = self.faults.admit(self.clock.now()) {
            tracing::error!(%node, %fault, suppressed, "another node is faulty");
        }
    }

    pub(super) fn image(&self) -> Arc<Image> {
        self.group.published.current.load_full()
    }

    /// Returns true if this node is the controller, as far as it knows.
    pub(super) fn is_controller(&self) -> bool {
        self.metrics.borrow().state.is_leader()
    }

    /// Returns true if this node is the controller, hears from a majority of the voters and can write its journal. One that is cut off, shuts down or
    /// waits for its disk must not keep the others from electing a new one.
    pub(super) fn has_authority(&self) -> bool {
        self.is_controller() && !self.gives_up() && !self.group.log.is_stuck() && self.has_majority()
    }

    /// Returns true if this node gets the heartbeats of a majority of the voters, and reaches the same ones.
    pub(super) fn has_majority(&self) -> bool {
        self.has_majority_within(self.pace.silence())
    }

    /// Like [`Self::has_majority`], for the heartbeats of this last time.
    pub(super) fn has_majority_within(&self, time: Duration) -> bool {
        // One probe may have to be repeated.
        let is_reached = |node| self.unreached_for(node) < time * 3 / 2;
        self.voter_sets().iter().all(|voters| self.sessions.has_majority(self.me, voters, time, is_reached))
    }

    /// Returns the time after which a silent broker is fenced. The other nodes may hold round trips on which the leases of
    /// a former controller rely.
    pub(super) fn session(&self) -> Duration {
        self.pace.session_at(self.pace.round_trip().max(self.links.held_by_others()))
    }

    /// Returns the controller, unless it is silent or does not hear from a majority of the voters.
    pub(super) fn live_controller(&self) -> Option<NodeId> {
        self.controller().filter(|it| if *it == self.me { self.has_authority() } else { self.contact.is_fresh() })
    }

    /// Returns the time since this controller has both heard and reached a node. A node that cannot be reached is down, whatever it sends.
    pub(super) fn silence_of(&self, node: NodeId) -> Duration {
        self.sessions.silence_of(node).max(self.unreached_for(node))
    }

    /// Returns the time since a node has answered a probe, at most since its session began.
    fn unreached_for(&self, node: NodeId) -> Duration {
        let began = self.sessions.began(node);
        self.links.answered(node).map_or(began, |answered| answered.max(began)).elapsed()
    }

    /// Returns the voters. During a change, these are the former ones and then the new ones.
    pub(super) fn voter_sets(&self) -> Vec<Vec<NodeId>> {
        let metrics = self.metrics.borrow();
        let sets = metrics.membership_config.membership().get_joint_config().iter();
        sets.map(|ids| ids.iter().copied().filter_map(node_id).collect()).collect()
    }

    /// Returns true if another voter has to become the controller, because this node shuts down or loses its vote. Raft lets a leader without a vote
    /// continue.
    pub(super) fn gives_up(&self) -> bool {
        let hands_over = self.known().hands_over_until.is_some_and(|until| Instant::now() < until);
        hands_over
            || self.leaving.load(Ordering::Relaxed)
            || self.voter_sets().last().is_none_or(|it| !it.contains(&self.me))
    }

    /// Returns true if a disk keeps this node from leading partitions.
    pub(super) fn must_be_fenced(&self) -> bool {
        !self.can_lead.load(Ordering::Relaxed) || self.is_blocked.load(Ordering::Relaxed)
    }

    /// Returns true if the registration of this broker must be fenced. A process that does not get through its start must not keep that of its
    /// predecessor alive.
    pub(super) fn cannot_lead(&self) -> bool {
        let is_starting = self.known().broker.is_none();
        self.must_be_fenced() || is_starting && self.started.elapsed() >= self.session()
    }

    /// Returns the registration of this broker if it can lead partitions.
    pub(super) fn serving(&self) -> Option<BrokerEpoch> {
        let can_lead = !self.must_be_fenced() && !self.leaving.load(Ordering::Relaxed);
        let registered = self.known().broker.filter(|_| can_lead)?;
        Some(self.newest_registration(registered))
    }

    /// Returns the registration under which this process works. A request of an earlier attempt or process can reach the controller after the one
    /// that was answered. It has the address at which this process listens, so no other process can use that registration.
    pub(super) fn newest_registration(&self, answered: BrokerEpoch) -> BrokerEpoch {
        let image = self.image();
        let own =
            image.broker(answered.id).filter(|it| it.registration.node_address.as_ref() == Some(&self.member.addr));
        BrokerEpoch { epoch: own.map_or(0, |it| it.epoch).max(answered.epoch), ..answered }
    }

    /// Returns the last elected controller, which may be dead.
    pub(super) fn controller(&self) -> Option<NodeId> {
        self.metrics.borrow().current_leader.and_then(node_id)
    }

    /// Returns the voters, or nothing if this node does not know them yet.
    pub(super) fn voters(&self) -> Vec<NodeId> {
        self.metrics.borrow().membership_config.membership().voter_ids().filter_map(node_id).collect()
    }

    /// Returns the members of the Raft group.
    pub(super) fn members(&self) -> BTreeMap<u64, Member> {
        let metrics = self.metrics.borrow();
        metrics.membership_config.nodes().map(|(id, member)| (*id, member.clone())).into_map()
    }

    /// Returns all nodes whose ids are in use: the members, and those that have left the Raft group.
    pub(super) fn all_nodes(&self) -> BTreeMap<u64, Member> {
        let retired = |(node, directory): (&NodeId, &uuid::Uuid)| {
            Some((u64::try_from(node.get()).ok()?, Member { directory: Some(*directory), ..Member::default() }))
        };
        let members = self.members();
        self.image().retired().iter().filter_map(retired).chain(members).into_map()
    }

    /// Returns the Raft id and the entry of a node, if it is a member.
    pub(super) fn member_of(&self, node: NodeId) -> Option<(u64, Member)> {
        let id = u64::try_from(node.get()).ok()?;
        Some((id, self.metrics.borrow().membership_config.membership().get_node(&id)?.clone()))
    }

    /// Returns true if the cluster was recovered without this node.
    pub(super) fn is_lost(&self, node: NodeId) -> bool {
        self.member_of(node).is_some_and(|(_, member)| member == Member::lost())
    }

    /// Returns the current address of a node.
    pub(super) fn address(&self, node: NodeId) -> Option<String> {
        if node == self.me {
            return Some(self.member.addr.clone());
        }
        self.links.address(node, self.stored_address(node))
    }

    /// Returns the address of a node in the metadata.
    pub(super) fn stored_address(&self, node: NodeId) -> Option<String> {
        self.client.stored_address(node, self.member_of(node).map(|(_, member)| member).as_ref())
    }

    /// Returns the last elected controller, if it is another node, with its address.
    pub(super) fn controller_address(&self) -> Option<(NodeId, String)> {
        let controller = self.controller().filter(|controller| *controller != self.me)?;
        Some((controller, self.address(controller)?))
    }

    /// Returns a random time below `limit`.
    pub(super) fn random_below(&self, limit: Duration) -> Duration {
        // The remainder is far smaller than the range of the random number, so the distribution is even enough.
        let nanos = u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX).max(1);
        Duration::from_nanos(self.random.u64() % nanos)
    }
}

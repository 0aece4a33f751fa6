//! The heartbeats of this node to the controller. They keep the broker from being fenced, and their responses renew its lease.
//!
//! They have a connection of their own, so that no slow request delays them, and so that both sides notice at once when the other process ends.
//! A heartbeat does not wait for the response to the one before, so they arrive as often on a slow network as on a fast one.

use super::links::Sender;
use super::messages::{Heartbeat, HeartbeatResponse, NodeRequest, max_level};
use super::network::{CallError, ask_over};
use super::quorum::Quorum;
use super::types::{Member, node_id};
use futures::stream::{FuturesOrdered, StreamExt as _};
use millrace_metadata::BrokerEpoch;
use millrace_model::{NodeId, lock};
use millrace_peer::{PeerError, SharedConnection};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The time between two heartbeats.
pub(super) const INTERVAL: Duration = Duration::from_millis(100);
/// The time before the next attempt after a connection was closed.
const PAUSE: Duration = Duration::from_millis(10);
/// The time for a connection on a fast network, and the time without a response after which another one is opened.
const LIMIT: Duration = Duration::from_millis(400);
/// Maximum number of heartbeats that wait for their responses.
const MAX_UNDER_WAY: usize = 50;
/// The smallest difference between the clocks of two nodes that is logged.
const CLOCK_TOLERANCE_MINUTES: u64 = 10;

/// The node that gets the heartbeats.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Target {
    /// Its id, unless only the address of a seed is known.
    node: Option<NodeId>,
    address: String,
}

/// Why a node gets heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// It is the last elected controller.
    Follow,
    /// It may be the controller, or know which node is.
    Search,
}

/// Sends heartbeats while this node is not the controller.
pub(super) async fn run(quorum: Arc<Quorum>) {
    futures::future::join(quorum.follow_controller(), quorum.search_controller()).await;
}

impl Quorum {
    /// Sends heartbeats to the last elected controller, also while it is silent.
    async fn follow_controller(&self) {
        loop {
            self.is_admitted.fetch_or(self.is_controller(), Ordering::Relaxed);
            self.send_until_election(self.elected(), Purpose::Follow).await;
        }
    }

    /// Tries the other nodes in turn while the controller is unknown or silent.
    async fn search_controller(&self) {
        for turn in 0..=usize::MAX {
            let has_controller = self.is_controller() || self.controller().is_some() && self.contact.is_fresh();
            let target = if has_controller { None } else { self.other_target(turn) };
            self.send_until_election(target, Purpose::Search).await;
        }
    }

    /// Sends heartbeats to a node until they fail or the controller changes. Pauses if there is no node.
    async fn send_until_election(&self, target: Option<Target>, purpose: Purpose) {
        let send = async {
            match target {
                Some(target) => self.send_heartbeats(&target, purpose).await,
                None => sleep(INTERVAL).await,
            }
        };
        tokio::select! {
            biased;
            () = self.other_controller(self.controller()) => {}
            () = send => {}
        }
    }

    /// Waits until this one is no longer the last elected controller.
    async fn other_controller(&self, known: Option<NodeId>) {
        let mut metrics = self.group.raft.server_metrics();
        if metrics.wait_for(|metrics| metrics.current_leader.and_then(node_id) != known).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    fn elected(&self) -> Option<Target> {
        self.controller_address().map(|(node, address)| Target { node: Some(node), address })
    }

    /// Returns the node that another one has named as the controller, or else the seeds and the members in turn.
    fn other_target(&self, turn: usize) -> Option<Target> {
        let elected = self.elected();
        let is_other = |target: &Target| elected.as_ref().is_none_or(|it| it.address != target.address);
        let named = self.known().controller.take().map(|(node, address)| Target { node: Some(node), address });
        if let Some(named) = named.filter(is_other) {
            return Some(named);
        }
        let mut others: Vec<_> = self.seeds.iter().map(|seed| Target { node: None, address: seed.clone() }).collect();
        let members = self.members().into_keys().filter_map(node_id);
        others.extend(members.filter_map(|node| Some(Target { node: Some(node), address: self.address(node)? })));
        others.retain(|target| target.node != Some(self.me) && target.address != self.member.addr && is_other(target));
        let at = turn.checked_rem(others.len())?;
        others.into_iter().nth(at)
    }

    /// Connects to a node and sends it heartbeats. Returns when the next attempt is due.
    async fn send_heartbeats(&self, target: &Target, purpose: Purpose) {
        let Some(mut connection) = self.connect(target).await else {
            return sleep(INTERVAL.max(self.pace.options.retry_backoff)).await;
        };
        let pause = loop {
            let answered = Mutex::new(Instant::now());
            connection = tokio::select! {
                biased;
                pause = self.send_over(&connection, target, purpose, &answered) => break pause,
                other = self.replacement(target, &answered), if purpose == Purpose::Follow => other,
            };
        };
        drop(connection);
        sleep(pause).await;
    }

    /// Sends heartbeats over a connection, and notes when the last one was answered. Returns the pause before the next attempt.
    async fn send_over(
        &self,
        connection: &SharedConnection,
        target: &Target,
        purpose: Purpose,
        answered: &Mutex<Instant>,
    ) -> Duration {
        let opened = Instant::now();
        let mut due = opened;
        let mut under_way = FuturesOrdered::new();
        loop {
            let result = tokio::select! {
                biased;
                Some(result) = under_way.next() => Some(result),
                () = connection.closed() => return PAUSE,
                () = sleep_until(due) => None,
            };
            match result {
                Some(Ok((response, sent))) => {
                    *lock(answered) = Instant::now();
                    let is_controller = matches!(response, HeartbeatResponse::Controller | HeartbeatResponse::Lease(_));
                    self.take_response(connection.node(), target, response, sent);
                    if purpose == Purpose::Search && !is_controller {
                        return INTERVAL;
                    }
                }
                Some(Err(error)) => {
                    tracing::debug!(address = target.address, %error, "a heartbeat was not answered");
                    // A node that starts refuses heartbeats at once.
                    return if connection.is_closed() { PAUSE } else { PAUSE.max(self.pace.options.retry_backoff) };
                }
                None => {
                    // A firewall may block only new connections. An old one must not keep a controller in office that nobody else can reach.
                    // That also holds if this process has never got a probe through. A node that joins sends none yet.
                    let reached = self.links.answered(connection.node()).map_or(opened, |at| at.max(opened));
                    let unreached = self.links.probed(connection.node()).map(|_| reached.elapsed());
                    let has_moved = purpose == Purpose::Follow && self.elected().as_ref() != Some(target);
                    if has_moved || unreached >= Some(self.pace.recent() * 3) {
                        return PAUSE;
                    }
                    due = Instant::now() + INTERVAL;
                    if under_way.len() < MAX_UNDER_WAY {
                        let limit = if purpose == Purpose::Follow { self.pace.request() } else { LIMIT };
                        let limit = limit + self.client.peers.allowance(&target.address, 0);
                        under_way.push_back(self.send_heartbeat(target, connection, limit));
                    }
                }
            }
        }
    }

    /// Returns a new connection if the responses on the present one are overdue, and still are when it is open. Then the
    /// network has lost that connection, and has not just become slow.
    async fn replacement(&self, target: &Target, answered: &Mutex<Instant>) -> SharedConnection {
        let overdue_at = || *lock(answered) + LIMIT + self.client.peers.allowance(&target.address, 0);
        loop {
            sleep_until(overdue_at().max(Instant::now() + INTERVAL)).await;
            let last = *lock(answered);
            if overdue_at() <= Instant::now()
                && let Some(connection) = self.connect(target).await
                && *lock(answered) == last
            {
                return connection;
            }
        }
    }

    async fn connect(&self, target: &Target) -> Option<SharedConnection> {
        match self.client.peers.connect_now(&target.address, target.node, LIMIT).await {
            Ok(connection) => {
                // The seeds lead to nodes whose stored addresses are outdated.
                if target.node.is_none() {
                    self.links.claim(connection.node(), &target.address);
                }
                Some(connection)
            }
            Err(error) => {
                if let (PeerError::OtherCluster { .. }, None) = (&error, target.node) {
                    tracing::error!(%error, "a seed belongs to another cluster");
                }
                // The process of the controller has ended, and an election can begin at once.
                if error.is_refused() && target.node.is_some() && target.node == self.controller() {
                    self.contact.lose();
                    let lost = target.node.and_then(|node| self.image().broker(node).map(|it| it.broker_epoch()));
                    self.known().lost = lost.map(|broker| (broker, Instant::now()));
                }
                None
            }
        }
    }

    /// Returns the response, and when the heartbeat was sent.
    async fn send_heartbeat(
        &self,
        target: &Target,
        connection: &SharedConnection,
        limit: Duration,
    ) -> Result<(HeartbeatResponse, Instant), CallError> {
        let sent = Instant::now();
        let broker = self.serving();
        let (applied, cannot_lead) = (self.image().index(), self.cannot_lead());
        let time_ms = Some(self.clock.now().get());
        let heartbeat = Heartbeat {
            member: self.member.clone(),
            broker,
            applied,
            cannot_lead,
            time_ms,
            process: Some(self.process),
            stored: self.stored.filter(|_| self.known().broker.is_none()),
        };
        Ok((ask_over(connection, &target.address, &NodeRequest::Heartbeat(heartbeat), limit).await?, sent))
    }

    fn take_response(&self, from: NodeId, target: &Target, response: HeartbeatResponse, sent: Instant) {
        match response {
            // The start must get as far as the migration, which names the node that is too old.
            HeartbeatResponse::Controller => self.hear_controller(from, true),
            HeartbeatResponse::Lease(grant) => {
                self.hear_controller(from, grant.is_reached);
                self.marks.note(from, grant.mark);
                self.take_grant(grant, sent);
            }
            // Only the controller decides between two processes that were both admitted.
            HeartbeatResponse::Duplicate { address, is_controller } => {
                if is_controller || !self.is_admitted.load(Ordering::Relaxed) {
                    self.duplicate_of.send_replace(Some((address, true)));
                }
            }
            HeartbeatResponse::OldCopy(address) => {
                if !self.is_admitted.load(Ordering::Relaxed) {
                    self.duplicate_of.send_replace(Some((address, false)));
                }
            }
            HeartbeatResponse::Leaving => self.contact.lose(),
            HeartbeatResponse::NotController(controller) => {
                self.known().controller = controller.filter(|(node, _)| *node != self.me);
            }
            HeartbeatResponse::MetadataVersion(level) => {
                if self.required_version.send_replace(level) != level {
                    tracing::error!(level, "this node does not accept the metadata version of its cluster");
                }
            }
            HeartbeatResponse::OtherDirectory => tracing::error!(
                node = %self.me,
                controller = target.address,
                "the cluster has a node with this id and another data directory; start this node with a node-id that was never used",
            ),
        }
    }

    fn hear_controller(&self, controller: NodeId, admits: bool) {
        self.contact.hear();
        self.sessions.hear_controller(controller);
        self.is_admitted.fetch_or(admits, Ordering::Relaxed);
    }

    /// Returns which process has sent a heartbeat.
    fn sender_of(&self, from: NodeId, heartbeat: &Heartbeat) -> Sender {
        match heartbeat.process {
            Some(process) if from != self.me => self.links.identify(from, process),
            Some(process) if process != self.process && self.is_admitted.load(Ordering::Relaxed) => {
                Sender::Duplicate(self.member.addr.clone())
            }
            // A seed can be another name of this node.
            _ if from == self.me => Sender::Unconfirmed,
            _ => Sender::Unreached,
        }
    }

    /// Answers a heartbeat.
    pub(super) fn take_heartbeat(self: &Arc<Self>, from: NodeId, heartbeat: Heartbeat) -> HeartbeatResponse {
        let membership = Arc::clone(&self.metrics.borrow().membership_config);
        let known = u64::try_from(from.get()).ok().and_then(|id| membership.membership().get_node(&id));
        let image = self.image();
        let directory = known.map_or_else(|| image.retired().get(&from).copied(), |known| known.directory);
        // A member or a retired node with a new disk gets a journal only after it has asked the voters (`returning`).
        let may_have_new_disk = known.is_none_or(|known| *known != Member::lost());
        if directory.is_some() && directory != heartbeat.member.directory && !may_have_new_disk {
            return HeartbeatResponse::OtherDirectory;
        }
        if max_level(heartbeat.member.max_version) < image.version().level() {
            return HeartbeatResponse::MetadataVersion(image.version().level());
        }
        let sender = self.sender_of(from, &heartbeat);
        match sender {
            Sender::Duplicate(address) => {
                let copy = &heartbeat.member.addr;
                self.report_fault(from, &format!("it runs at {address}, and a copy of it was started as {copy}"));
                self.links.list_duplicate(&self.group.problems, from, copy);
                return HeartbeatResponse::Duplicate { address, is_controller: self.has_authority() };
            }
            Sender::Unconfirmed => return HeartbeatResponse::NotController(None),
            Sender::Reached | Sender::Unreached => {}
        }
        // This comes before the claim, because a copy that has got the newer metadata can no longer tell that it is old.
        if let Some((broker, stored)) = image.broker(from).zip(heartbeat.stored)
            && broker.served_at > Some(stored)
            && let Some(address) = broker.registration.node_address.clone().filter(|it| *it != heartbeat.member.addr)
        {
            self.links.list_duplicate(&self.group.problems, from, &heartbeat.member.addr);
            return HeartbeatResponse::OldCopy(address);
        }
        self.links.claim(from, &heartbeat.member.addr);
        let minutes = heartbeat.time_ms.map_or(0, |time| time.abs_diff(self.clock.now().get()) / 60_000);
        if minutes >= CLOCK_TOLERANCE_MINUTES {
            let fault = format!(
                "its clock differs from that of this node by {minutes} minutes; synchronize them, because retention depends on them"
            );
            self.report_fault(from, &fault);
        }
        let is_caught_up = heartbeat.applied >= image.index();
        // A broker that shuts down is fenced, too. Only a heartbeat that arrives after the fencing shows that the broker is running.
        let is_fenced = |broker: &BrokerEpoch| image.broker(broker.id).is_some_and(|known| known.fenced);
        let has_moved = image.broker(from).is_some_and(|broker| !broker.has_node_address(&heartbeat.member.addr));
        self.sessions.hear(from, heartbeat.broker.filter(is_fenced), is_caught_up, heartbeat.cannot_lead || has_moved);
        if !self.is_controller() {
            return HeartbeatResponse::NotController(self.controller_address());
        }
        if self.gives_up() {
            return HeartbeatResponse::Leaving;
        }
        if !is_caught_up {
            self.behind.store(true, Ordering::Relaxed);
        }
        if known.is_some() {
            self.update_address(from, &heartbeat.member.addr);
            if sender == Sender::Reached {
                self.update_directory(from, heartbeat.member.directory);
            }
        } else if membership.log_id().is_none_or(|id| id.index <= image.index()) {
            // An older image may not know yet that the node id is reserved.
            self.add_learner(from, heartbeat.member);
        }
        if !self.has_authority() {
            return HeartbeatResponse::NotController(None);
        }
        HeartbeatResponse::Lease(self.grant(from, sender == Sender::Reached))
    }

    /// Adds a node to the Raft group, without a vote. If this fails, the next heartbeat tries again.
    fn add_learner(self: &Arc<Self>, node: NodeId, member: Member) {
        let Ok(id) = u64::try_from(node.get()) else { return };
        let quorum = Arc::clone(self);
        let task = async move {
            let Ok(_turn) = quorum.membership.try_lock() else { return };
            tracing::info!(%node, address = member.addr, "a new node joins the cluster");
            if let Err(error) = quorum.group.raft.add_learner(id, member, false).await {
                tracing::warn!(%node, %error, "the node could not be added to the metadata group; trying again");
            }
        };
        tokio::spawn(task);
    }
}

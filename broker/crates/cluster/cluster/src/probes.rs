//! Every node asks every other one, again and again, who it is.
//!
//! Heartbeats show that a node can send. Probes show that it can be reached, at which address, and which process answers there. They also keep the
//! names of all nodes resolved, so that an election waits for no name server, and they measure the round trips (`pace`).
//! The results are in `links`, and lasting failures in the list of problems.

use super::handle::ClusterHandle;
use super::links::{Answer, ClockOffset, Probed};
use super::messages::{NodeRequest, ProbeResponse, RequestError, RoundTrip};
use super::network::{CallError, ask_over};
use super::pace::millis;
use super::quorum::Quorum;
use super::types::{Member, node_id};
use millrace_model::{IntoOrdered as _, NodeId, ProblemSubject};
use millrace_peer::{PeerError, SharedConnection};
use millrace_problems::{Code, Slot};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

/// The time between two probes of the controller, of a node without one, and after a failure.
const INTERVAL: Duration = Duration::from_millis(200);
/// The same for the other nodes.
const SLOW_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two probes.
const PAUSE: Duration = Duration::from_millis(10);
/// The time for a connection on a fast network, and the time after which a probe is repeated over a new one.
const LIMIT: Duration = Duration::from_millis(800);
/// The time for which the stored address is tried alone.
const HEAD_START: Duration = Duration::from_millis(100);
/// The age at which a connection is replaced. A firewall or a name server may fail only new ones.
const RENEWAL: Duration = Duration::from_secs(15);
/// The time for which probes must fail until that is a problem.
const TOLERANCE: Duration = Duration::from_secs(3);

/// Probes all other members of the Raft group.
pub(super) async fn run(quorum: Arc<Quorum>) {
    let mut metrics = quorum.group.raft.server_metrics();
    let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::<NodeId, AbortHandle>::new());
    loop {
        let members = quorum.members().into_iter().filter(|(_, member)| *member != Member::lost());
        let others = members.filter_map(|(id, _)| node_id(id)).filter(|it| *it != quorum.me).into_set();
        for (node, task) in running.extract_if(.., |node, _| !others.contains(node)) {
            task.abort();
            quorum.links.forget(node);
        }
        for node in others {
            running.entry(node).or_insert_with(|| tasks.spawn(Prober::new(&quorum, node).run()));
        }
        while tasks.try_join_next().is_some() {}
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Probes one node.
struct Prober {
    quorum: Arc<Quorum>,
    node: NodeId,
    connected: Option<Connected>,
    /// Opens the connection that replaces an old one. The probes go on meanwhile, because leases depend on them.
    renewal: JoinSet<Result<Connected, PeerError>>,
    /// When the probes began to fail.
    failing_since: Option<Instant>,
    /// The listed problem of the connection.
    fault: Option<(Code, Slot)>,
    duplicate: Slot,
}

struct Connected {
    connection: SharedConnection,
    address: String,
    /// The stored address of the node when the connection was opened.
    stored: Option<String>,
    since: Instant,
}

impl Prober {
    fn new(quorum: &Arc<Quorum>, node: NodeId) -> Self {
        let duplicate = quorum.group.problems.slot(Code::DuplicateNode, ProblemSubject::node(node));
        Self {
            quorum: Arc::clone(quorum),
            node,
            connected: None,
            renewal: JoinSet::new(),
            failing_since: None,
            fault: None,
            duplicate,
        }
    }

    async fn run(mut self) {
        let (quorum, node) = (Arc::clone(&self.quorum), self.node);
        let mut urgent = quorum.links.urgent.subscribe();
        loop {
            let began = Instant::now();
            let probed = self.probe().await;
            self.report_fault(probed.as_ref().err());
            quorum.links.record(
                node,
                match probed {
                    Ok(answer) => Probed::Answered(answer),
                    Err(CallError::Peer(error)) if error.is_refused() => Probed::Refused,
                    Err(error) => Probed::Failed(error.to_string()),
                },
            );
            quorum.measure_round_trip();
            quorum.renew_own_lease();
            self.prepare_connections();
            self.report_conflict();
            let is_watchful = quorum.is_controller() || !quorum.contact.is_fresh() || self.failing_since.is_some();
            let interval = if is_watchful && self.is_expected() { INTERVAL } else { SLOW_INTERVAL };
            let closed = async {
                match &self.connected {
                    Some(connected) => connected.connection.closed().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                _ = urgent.changed() => sleep(PAUSE).await,
                () = closed => sleep(PAUSE).await,
                () = sleep(interval.saturating_sub(began.elapsed()).max(PAUSE)) => {}
            }
        }
    }

    /// Returns false if the node was removed from the cluster and has stopped.
    fn is_expected(&self) -> bool {
        let Self { quorum, node, .. } = self;
        quorum.image().broker(*node).is_some() || quorum.voters().contains(node) || quorum.links.is_claimed(*node)
    }

    /// On a slow network, keeps connections to the node open for elections, proposals and reports.
    fn prepare_connections(&self) {
        let Some(Connected { address, .. }) = self.connected.as_ref().filter(|_| self.quorum.pace.is_slow()) else {
            return;
        };
        self.quorum.raft_client.peers.prepare((self.node, address));
        self.quorum.proposals.peers.prepare((self.node, address));
    }

    async fn probe(&mut self) -> Result<Answer, CallError> {
        let connected = self.connection().await?;
        // Either the network has become slow, or it has lost only this connection.
        let overdue = LIMIT + self.quorum.client.peers.allowance(&connected.address, 0);
        let repeated = async {
            sleep(overdue).await;
            self.ask(self.quorum.connect_for_probes(self.node, LIMIT).await?).await
        };
        let (connected, answer) = tokio::select! {
            biased;
            answered = self.ask(connected) => answered?,
            Ok(answered) = repeated => answered,
        };
        self.connected = Some(connected);
        Ok(answer)
    }

    /// Returns the connection for the next probe.
    async fn connection(&mut self) -> Result<Connected, PeerError> {
        let stored = self.quorum.stored_address(self.node);
        let Some(connected) = self.connected.take().filter(|it| it.stored == stored && !it.connection.is_closed())
        else {
            self.renewal = JoinSet::new();
            return self.quorum.connect_for_probes(self.node, LIMIT).await;
        };
        if let Some(Ok(renewed)) = self.renewal.try_join_next() {
            return renewed;
        }
        if connected.since.elapsed() >= RENEWAL && self.renewal.is_empty() {
            let quorum = Arc::clone(&self.quorum);
            let node = self.node;
            self.renewal.spawn(async move { quorum.connect_for_probes(node, quorum.pace.request()).await });
        }
        Ok(connected)
    }

    /// Sends a probe, and returns the connection with the answer.
    async fn ask(&self, connected: Connected) -> Result<(Connected, Answer), CallError> {
        let Connected { connection, address, stored, .. } = &connected;
        let peers = &self.quorum.client.peers;
        let limit = self.quorum.pace.request() + peers.allowance(address, 0);
        let sent = Instant::now();
        let response = match ask_over::<ProbeResponse>(connection, address, &NodeRequest::Probe, limit).await {
            // A node that refuses the probe is still reached, for example one that does not admit this node.
            Err(CallError::Refused { error: RequestError::Invalid { .. }, .. }) => None,
            response => Some(response?),
        };
        let took = sent.elapsed();
        peers.note_round_trip(address, took);
        if let Some(response) = &response {
            self.quorum.marks.note(self.node, response.mark);
            self.quorum.marks.compare(self.node, response.seen);
            let links = &self.quorum.links;
            links.read_clock(self.node, response.time_ms, response.doubted_ms.unwrap_or(0), sent);
            let missing = response.moved.iter().filter(|(node, _)| links.answer(**node).is_none());
            missing.for_each(|(node, address)| links.claim(*node, address));
        }
        let response = response.map(Box::new);
        let answer = Answer { address: address.clone(), stored: stored.clone(), sent, took, response };
        Ok((connected, answer))
    }

    /// Lists why the node cannot be reached, or that its name does not resolve any more.
    fn report_fault(&mut self, error: Option<&CallError>) {
        let node = self.node;
        self.failing_since = error.map(|_| self.failing_since.unwrap_or_else(Instant::now));
        let lasting = error.filter(|_| self.failing_since.is_some_and(|since| since.elapsed() >= TOLERANCE));
        let address = self.quorum.address(node).unwrap_or_default();
        let unresolved = self.quorum.client.peers.name_error(&address).filter(|_| error.is_none() || lasting.is_some());
        let fault = match (lasting, unresolved.as_ref()) {
            (Some(CallError::Peer(error @ PeerError::Unresolved { .. })), _) | (_, Some(error)) => Some((
                Code::NameUnresolved,
                error.to_string(),
                format!("check DNS, and check `advertised` in the [cluster] table of node {node}"),
            )),
            (Some(CallError::Peer(error @ (PeerError::OtherNode { .. } | PeerError::OtherCluster { .. }))), _) => {
                Some((
                    Code::WrongNode,
                    error.to_string(),
                    format!("correct the DNS entry of node {node}, or correct `advertised` in its [cluster] table"),
                ))
            }
            (Some(error), _) => Some((
                Code::NodeUnreachable,
                error.to_string(),
                format!(
                    "start node {node}; if it is running, check the network and the firewalls on the way to {address}"
                ),
            )),
            (None, None) => None,
        };
        let Some((code, error, next_step)) = fault.filter(|_| self.is_expected()) else {
            if self.fault.take().is_some() && error.is_none() {
                tracing::info!(%node, address, "a node is reached again");
            }
            return;
        };
        if self.fault.as_ref().is_none_or(|(listed, _)| *listed != code) {
            tracing::warn!(%node, address, error, "the connection to a node is failing");
            self.fault = Some((code, self.quorum.group.problems.slot(code, ProblemSubject::node(node))));
        }
        if let Some((_, slot)) = &self.fault {
            slot.report(
                format!("node {} reports a connection problem with node {node}: {error}", self.quorum.me),
                next_step,
            );
        }
    }

    /// Lists that the node waits for an address that another one has.
    fn report_conflict(&self) {
        let (node, image) = (self.node, self.quorum.image());
        let waiting = image.broker(node).filter(|broker| broker.fenced && self.connected.is_some());
        match waiting.and_then(|broker| image.address_conflict(&broker.registration)) {
            Some(conflict) => self.duplicate.report(
                conflict,
                format!("correct `advertised` in the node file of node {node}, and restart that node"),
            ),
            None => self.duplicate.clear(),
        }
    }
}

impl Quorum {
    /// Returns the round trip to the other nodes, and holds it.
    pub(super) fn measure_round_trip(&self) -> Duration {
        let measured = self.links.round_trip();
        self.pace.hold(measured);
        measured
    }

    /// Connects to the stored address of a node, or else to the claimed one.
    async fn connect_for_probes(&self, node: NodeId, limit: Duration) -> Result<Connected, PeerError> {
        let stored = self.stored_address(node);
        let claimed = self.links.claimed(node);
        let mut addresses: Vec<_> = stored.iter().chain(&claimed).collect();
        addresses.dedup();
        let attempts = (0_u32..).zip(addresses).map(|(rank, address)| {
            let stored = stored.clone();
            async move {
                if rank > 0 {
                    sleep(HEAD_START).await;
                }
                let connection = self.client.peers.connect_now(address, Some(node), limit).await?;
                Ok(Connected { connection, address: address.clone(), stored, since: Instant::now() })
            }
        });
        millrace_peer::first_success(attempts.collect()).await
    }

    /// Returns the highest index that this process or an earlier one of the node may have applied. A process begins with the image of its
    /// snapshot, and applies the journal only when a controller says what is committed.
    fn highest_applied(&self) -> u64 {
        let applied = self.image().index();
        if self.known().broker.is_some() {
            return applied;
        }
        applied.max(self.group.log.confirmed().last.map_or(0, |last| last.index))
    }

    /// Answers a probe.
    pub(super) fn answer_probe(&self, from: NodeId) -> ProbeResponse {
        let silence = if self.is_controller() { Duration::ZERO } else { self.contact.silence() };
        let silent_ms = millis(silence);
        let measured_ms = millis(self.measure_round_trip());
        ProbeResponse {
            process: self.process,
            is_admitted: self.is_admitted.load(Ordering::Relaxed),
            applied: self.highest_applied(),
            controller: self.live_controller().map(|controller| (controller, silent_ms)),
            time_ms: self.clock.now().get(),
            doubted_ms: Some(self.links.doubted_ms.load(Ordering::Relaxed)).filter(|ms| *ms != 0),
            moved: self.links.moved(),
            mark: self.own_mark(),
            seen: self.marks.of(from),
            round_trip: Some(RoundTrip { measured_ms, held_ms: millis(self.pace.round_trip()) }),
        }
    }
}

impl ClusterHandle {
    /// Returns the round trip to the other nodes by which the timeouts go. It is zero on a node without others.
    pub fn round_trip(&self) -> Duration {
        self.quorum().map_or(Duration::ZERO, |quorum| quorum.pace.round_trip())
    }

    /// Returns a limit that is made for a fast network, with the time for a few requests to other nodes on this one.
    pub fn stretch(&self, limit: Duration) -> Duration {
        self.quorum().map_or(limit, |quorum| quorum.pace.stretch(limit))
    }

    /// Tells the other nodes by how many milliseconds the wall clock of this one is ahead of the time that it believes.
    pub fn doubt_clock(&self, by_ms: i64) {
        self.quorum().inspect(|quorum| quorum.links.doubted_ms.store(by_ms, Ordering::Relaxed));
    }

    /// Compares the wall clocks of the nodes that have answered in the last 30 seconds with that of this node. Each is read about once a second, and
    /// continued with the monotonic clock. So a step of this node's clock shows at once, in all offsets.
    pub fn clock_offsets(&self) -> Vec<ClockOffset> {
        self.quorum().map(|quorum| quorum.links.clock_offsets(quorum.clock.now().get())).unwrap_or_default()
    }
}

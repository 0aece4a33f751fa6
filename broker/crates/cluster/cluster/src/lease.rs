//! The lease of a node: the time until which no controller replaces it without its knowledge.
//!
//! ```text
//! a majority of the voters ── probes ──▶ the controller's lease ── heartbeats ──▶ the lease of each other node
//! ```
//!
//! A lease ends no later than the session after which a controller fences the broker. A node without one cannot know whether it still leads. It then
//! coordinates nothing, acknowledges nothing on its own, and after a moment sends its clients away. If the other brokers confirm that they have no
//! controller either, nobody can have taken over, and the node continues.

use super::handle::ClusterHandle;
use super::heartbeats::INTERVAL;
use super::lease_state::Standing;
use super::links::{Answer, Probed};
use super::messages::{Grant, ProbeResponse};
use super::pace::{SILENCE, millis};
use super::quorum::Quorum;
use millrace_model::{NodeId, ProblemSubject};
use millrace_problems::Code;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The time for which a node without a lease keeps its clients, because it may only have been slow.
const GRACE: Duration = Duration::from_secs(1);
/// How often a node without a lease closes the connections of its clients.
const DISMISSAL_INTERVAL: Duration = Duration::from_secs(5);
/// How often a request that waits for the lease looks again.
const POLL: Duration = Duration::from_millis(10);

impl Quorum {
    /// Returns true if this node has a lease.
    fn has_lease(&self) -> bool {
        let term = self.lease.term();
        Instant::now() < term.until && self.group.published.current.load().index() >= term.index
    }

    /// Extends the lease of the controller. It begins when a majority of the voters last heard from this node: they elect no other one for
    /// [`SILENCE`], and that one leaves this node the rest of its session. A session counts as longer only by what each of these voters
    /// has measured, because that controller learns it from one of them.
    pub(super) fn renew_own_lease(&self) {
        if !self.is_controller() {
            return;
        }
        let end_of_session = |voter: &NodeId| {
            if *voter == self.me {
                return Some(Instant::now() + self.pace.session_at(self.measure_round_trip()));
            }
            let Answer { sent, response, .. } = self.links.answer(*voter)?;
            let response = response?;
            let (_, silent_ms) = response.controller.filter(|(controller, _)| *controller == self.me)?;
            Some(sent.checked_sub(Duration::from_millis(silent_ms))? + self.pace.session_at(measured_by(&response)))
        };
        let of_majority = |voters: Vec<NodeId>| {
            let mut times: Vec<_> = voters.iter().map(end_of_session).collect();
            times.sort_unstable();
            times.get(voters.len().saturating_sub(1) / 2).copied().flatten()
        };
        if let Some(until) = self.voter_sets().into_iter().map(of_majority).min().flatten() {
            self.lease.extend(until, self.group.log.last().map_or(0, |last| last.index));
            self.lease.term().unreachable = None;
        }
    }

    /// Returns the lease for a node whose heartbeat has just arrived at this controller.
    pub(super) fn grant(&self, node: NodeId, is_reached: bool) -> Grant {
        let session = self.pace.session_at(self.measure_round_trip());
        let time = session.saturating_sub(self.silence_of(node)).min(self.lease.remaining());
        let unreachable = match self.links.probed(node) {
            Some(Probed::Failed(reason)) => Some(reason),
            Some(Probed::Refused) => self.address(node).map(|address| format!("{address} refuses connections")),
            _ => None,
        };
        let image = self.image();
        Grant {
            ms: millis(time),
            index: image.index(),
            is_fenced: image.broker(node).is_some_and(|broker| broker.fenced),
            is_reached,
            unreachable,
            mark: self.own_mark(),
        }
    }

    /// Takes the response to a heartbeat that was `sent` then.
    pub(super) fn take_grant(&self, grant: Grant, sent: Instant) {
        let time = Duration::from_millis(grant.ms).min(self.pace.session_at(Duration::ZERO).max(SILENCE * 60));
        self.lease.extend(sent + time, grant.index);
        let mut term = self.lease.term();
        if grant.is_fenced && self.image().broker(self.me).is_some_and(|broker| !broker.fenced) {
            term.index = term.index.max(grant.index);
        }
        term.unreachable = grant.unreachable;
    }

    /// Returns true if a node has said a moment ago that it has no controller, and no metadata that this one lacks.
    fn rules_out_successor(&self, node: NodeId) -> bool {
        let Some(Answer { sent, response: Some(response), .. }) = self.links.answer(node) else { return false };
        // A controller that lets the node lead has learned its round trip.
        let is_recent = sent.elapsed() < self.pace.session_at(measured_by(&response));
        is_recent && response.controller.is_none() && response.applied <= self.image().index()
    }

    /// Returns the standing of this node if it has no lease.
    fn standing_without_lease(&self) -> Standing {
        let image = self.image();
        let mut unknown =
            image.brokers().filter(|it| it.id() != self.me && !self.rules_out_successor(it.id())).peekable();
        if unknown.peek().is_none() {
            return Standing::Serving;
        }
        let may_lead = |node| match self.links.probed(node) {
            Some(Probed::Refused) => false,
            Some(Probed::Answered(Answer { response: Some(response), .. })) => response.controller.is_some(),
            _ => true,
        };
        if unknown.any(|broker| !broker.fenced && may_lead(broker.id())) { Standing::CutOff } else { Standing::Alone }
    }

    fn is_unreplaced(&self, replicas: &[NodeId]) -> bool {
        self.has_lease() || replicas.iter().all(|node| *node == self.me || self.rules_out_successor(*node))
    }
}

/// Returns the round trip that another node has measured.
fn measured_by(response: &ProbeResponse) -> Duration {
    Duration::from_millis(response.round_trip.map_or(0, |it| it.measured_ms))
}

/// Sends the clients away while this node has no lease, and lists why it has none.
pub(super) async fn run(quorum: Arc<Quorum>) {
    let slot = |code| quorum.group.problems.slot(code, ProblemSubject::node(quorum.me));
    let (no_controller, unreachable) = (slot(Code::NoController), slot(Code::NodeUnreachable));
    // Rounds are counted instead of time, so that a process that was paused first gets the chance to renew its lease.
    let (mut without_lease, mut dismissed, mut controller) = (Duration::ZERO, Instant::now(), None);
    loop {
        sleep(INTERVAL).await;
        // With a long `controller.quorum.fetch.timeout.ms`, a controller that is cut off would blame the others.
        quorum.sessions.attend(quorum.is_controller() && quorum.has_majority_within(quorum.pace.recent()));
        quorum.renew_own_lease();
        quorum.links.expire_duplicates();
        if std::mem::replace(&mut controller, quorum.live_controller()) != controller {
            quorum.links.urgent.send_replace(());
        }
        without_lease = if quorum.has_lease() { Duration::ZERO } else { without_lease + INTERVAL };
        let is_lost = without_lease >= GRACE;
        let standing = if is_lost { quorum.standing_without_lease() } else { Standing::Serving };
        let has_changed = quorum.lease.standing.send_replace(standing) != standing;
        if standing != Standing::Serving && (has_changed || dismissed.elapsed() >= DISMISSAL_INTERVAL) {
            dismissed = Instant::now();
            quorum.lease.dismissals.send_replace(());
        }
        match standing {
            _ if !has_changed || quorum.known().broker.is_none() => {}
            Standing::Serving => tracing::info!("this node serves its clients again"),
            Standing::Alone => tracing::warn!("the other brokers seem to have ended; this node serves only reads"),
            Standing::CutOff => tracing::warn!("this node is cut off from its cluster, and stops serving its clients"),
        }
        let reason = quorum.lease.term().unreachable.clone().filter(|_| is_lost && controller.is_some());
        if let Some(reason) = reason {
            let cause =
                format!("the controller receives the heartbeats of this node, but cannot connect to it: {reason}");
            quorum.progress.set(&cause);
            unreachable.report(
                cause,
                "check `advertised` in the [cluster] table of the node file, and make sure that no firewall blocks \
                 the port in that address",
            );
        } else {
            unreachable.clear();
        }
        if is_lost && controller.is_none() {
            no_controller.report(
                "the node has no contact with a controller, because a majority of the \
                 voters is down or the node cannot reach them",
                "start the voters that are down; if they are running, check the network between the nodes",
            );
        } else {
            no_controller.clear();
        }
    }
}

impl ClusterHandle {
    /// Returns true if no controller can have replaced this node without its knowledge.
    pub fn has_lease(&self) -> bool {
        self.quorum().is_none_or(|quorum| quorum.has_lease())
    }

    /// Returns the longest time for which a lease lasts now, or `None` on a node without others.
    pub fn session_timeout(&self) -> Option<Duration> {
        self.quorum().map(|quorum| quorum.session())
    }

    /// Returns true if none of the other replicas of a partition can have taken over from this node without its knowledge.
    pub fn is_unreplaced(&self, replicas: &[NodeId]) -> bool {
        self.quorum().is_none_or(|quorum| quorum.is_unreplaced(replicas))
    }

    /// Like [`Self::is_unreplaced`], but waits for a lease that has only just ended.
    pub async fn confirm_unreplaced(&self, replicas: &[NodeId]) -> bool {
        let Some(quorum) = self.quorum() else { return true };
        let mut waited = Duration::ZERO;
        while !quorum.is_unreplaced(replicas) {
            if waited >= GRACE || *quorum.lease.standing.borrow() != Standing::Serving {
                return false;
            }
            sleep(POLL).await;
            waited += POLL;
        }
        true
    }

    /// Waits until this node has a lease and serves clients.
    pub(super) async fn await_lease(&self) {
        let Some(quorum) = self.quorum() else { return };
        while !quorum.has_lease() || *quorum.lease.standing.borrow() != Standing::Serving {
            sleep(POLL).await;
        }
    }

    /// Returns true if other brokers may lead the partitions of this node, so that its clients must ask them.
    pub fn is_cut_off(&self) -> bool {
        self.quorum().is_some_and(|quorum| *quorum.lease.standing.borrow() == Standing::CutOff)
    }

    /// Returns a receiver that changes whenever the connections of clients have to be closed. That ends their waiting requests, and makes them ask
    /// for new metadata. `None` on a node without others.
    pub fn dismissals(&self) -> Option<watch::Receiver<()>> {
        self.quorum().map(|quorum| quorum.lease.dismissals.subscribe())
    }
}

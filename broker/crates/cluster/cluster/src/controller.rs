//! The duties of the controller: it forms the cluster, fences brokers that are dead, and ends the fencing of those that can serve requests.
//!
//! A broker is fenced when its session times out, or at once if one of its connections is closed and a new one is refused: then its process has ended.
//! A session lasts while the broker sends heartbeats and answers probes. It does not matter for Raft: a voter that is down remains a voter.

use super::error::ProposeError;
use super::heartbeats::INTERVAL;
use super::proposal::PendingProposal;
use super::quorum::Quorum;
use millrace_metadata::{Broker, BrokerEpoch, Command, Response};
use millrace_model::{IntoOrdered as _, NodeId, join_all};
use millrace_peer::PeerError;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// The time for a new connection to a broker that may be dead, on a fast network.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
/// How often Raft sends an empty AppendEntries request, from which followers learn what is committed. It is sent at once to a follower that is behind.
const RAFT_HEARTBEAT: Duration = Duration::from_secs(1);
/// The same while no majority is heard. The requests would keep the others from an election, but show this node that it has a successor.
const UNHEARD_RAFT_HEARTBEAT: Duration = Duration::from_secs(5);
/// The timeout of the controller's own proposals. It then looks again what is to be done.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Does the duties whenever this node is the controller.
pub(super) async fn run(quorum: Arc<Quorum>) {
    let mut metrics = quorum.group.raft.server_metrics();
    while metrics.wait_for(|metrics| metrics.state.is_leader()).await.is_ok() {
        let term = quorum.metrics.borrow().vote.leader_id().get_term();
        tracing::info!(node = %quorum.me, term, "this node is the controller");
        quorum.lead().await;
        tracing::info!(node = %quorum.me, term, "this node is no longer the controller");
    }
}

impl Quorum {
    async fn lead(self: &Arc<Self>) {
        // A node learns of this controller, opens a secured connection and sends its first heartbeat.
        self.sessions.begin(self.session(), self.pace.round_trip() * 8);
        self.links.urgent.send_replace(());
        let mut probed = [self.me].into_set();
        let mut last_heartbeat = Instant::now();
        let mut balanced = Instant::now();
        while self.is_controller() {
            let interval = if self.has_majority() { RAFT_HEARTBEAT } else { UNHEARD_RAFT_HEARTBEAT };
            if self.behind.swap(false, Ordering::Relaxed) || last_heartbeat.elapsed() >= interval {
                last_heartbeat = Instant::now();
                // This fails only if Raft has stopped, which ends this node's leadership.
                drop(self.group.raft.trigger().heartbeat().await);
            }
            if self.has_authority() {
                // Brokers may have ended before this node was elected. After its start, it learns of them only when its first entry is committed.
                let image = self.image();
                let new = image.brokers().filter(|broker| !broker.fenced && probed.insert(broker.id()));
                new.for_each(|broker| self.sessions.suspect(broker.id()));
                self.work().await;
                self.end_change_of_voters().await;
                self.retire_removed_nodes();
                // This node sends no heartbeats to itself.
                self.update_directory(self.me, self.member.directory);
                if self.balance_interval.is_some_and(|interval| balanced.elapsed() >= interval) {
                    balanced = Instant::now();
                    self.balance_leaders().await;
                }
            }
            tokio::select! {
                biased;
                () = self.sessions.changed() => {}
                () = tokio::time::sleep(INTERVAL) => {}
            }
        }
    }

    /// Proposes the next command, if there is anything to do.
    async fn work(&self) {
        let dead = self.probe(self.sessions.take_suspects()).await;
        let Some(command) = self.next_command(&dead).or_else(|| self.end_of_founding()) else { return };
        let unfenced = if let Command::UnfenceBroker(broker) = &command { Some(broker.id) } else { None };
        let outcome = self.propose(command).await;
        unfenced.into_iter().for_each(|node| self.sessions.forget_return(node));
        if let Err(error) = outcome {
            tracing::warn!(%error, "a command of the controller failed; trying again");
            dead.iter().for_each(|broker| self.sessions.suspect(broker.id));
        }
    }

    /// Elects the preferred leaders of partitions that another replica leads since a broker was down.
    async fn balance_leaders(&self) {
        let Some(command) = self.image().preferred_elections(None) else { return };
        tracing::info!("electing the preferred leaders");
        if let Err(error) = self.propose(command).await {
            tracing::warn!(%error, "the preferred leaders were not elected");
        }
    }

    /// Returns the brokers that refuse a connection, with the epochs that they had before. A broker that starts again meanwhile gets a new one.
    async fn probe(&self, suspects: BTreeSet<NodeId>) -> BTreeSet<BrokerEpoch> {
        let image = self.image();
        // A copy of this node has its id. A probe of this node would cause the next one when its connection is closed.
        let suspects = suspects.into_iter().filter(|node| *node != self.me);
        let brokers = suspects.filter_map(|node| image.broker(node)).map(|broker| broker.broker_epoch());
        // A refusal takes one round trip. The other duties wait meanwhile.
        let limit = PROBE_TIMEOUT + self.pace.round_trip() * 3 / 2;
        let probes = brokers.map(async |broker| {
            let address = self.address(broker.id)?;
            let refused = async {
                // A process that is ending can still accept a connection, and then resets it.
                loop {
                    match self.client.peers.connect_now(&address, Some(broker.id), limit).await.err()? {
                        error if error.is_refused() => return Some(broker),
                        PeerError::Unreachable { .. } => tokio::time::sleep(PROBE_TIMEOUT / 20).await,
                        _ => return None,
                    }
                }
            };
            tokio::time::timeout(limit, refused).await.ok()?
        });
        join_all(probes).await.into_iter().flatten().into_set()
    }

    /// Returns what the cluster needs now, if anything.
    fn next_command(&self, dead: &BTreeSet<BrokerEpoch>) -> Option<Command> {
        // After a restart, the image is empty until the journal is applied again.
        let applied = self.group.raft.metrics().borrow().last_applied;
        let image = self.image();
        if image.cluster_id().is_none() {
            return (applied >= self.group.log.last()).then(|| self.form_cluster());
        }
        // This node sends no heartbeats to itself.
        let can_lead = !self.cannot_lead();
        let session = self.session();
        let is_dead = |broker: &Broker| match broker.id() {
            id if id == self.me => !can_lead || !broker.has_node_address(&self.member.addr),
            id => {
                dead.contains(&broker.broker_epoch())
                    || self.silence_of(id) >= session && self.sessions.is_attentive()
                    || self.sessions.cannot_lead(id)
            }
        };
        // Brokers that fail together are fenced by one command, which then knows all replicas that are lost.
        let silent = image.brokers().filter(|broker| !broker.fenced && is_dead(broker));
        let brokers: Vec<_> = silent.map(|broker| broker.broker_epoch()).collect();
        if !brokers.is_empty() {
            for broker in &brokers {
                let silent_ms = self.silence_of(broker.id).as_millis();
                tracing::warn!(broker = %broker.id, refused = dead.contains(broker), silent_ms, "a broker is dead, cannot be reached or cannot write its disk, and is fenced");
            }
            return Some(Command::FenceBrokers { brokers });
        }
        let is_back = |broker: &&Arc<Broker>| {
            let epoch = broker.broker_epoch();
            let serving = if epoch.id == self.me { self.serving() } else { self.sessions.returned(epoch.id) };
            let is_reached = || epoch.id == self.me || self.links.answer(epoch.id).is_some() && !is_dead(broker);
            broker.fenced
                && !dead.contains(&epoch)
                && serving == Some(epoch)
                && is_reached()
                && image.address_conflict(&broker.registration).is_none()
        };
        let back = image.brokers().find(is_back)?;
        tracing::info!(broker = %back.id(), "a fenced broker can lead partitions again");
        Some(Command::UnfenceBroker(back.broker_epoch()))
    }

    /// Proposes a command of the controller. It is not forwarded: another controller has to decide for itself.
    pub(super) async fn propose(&self, command: Command) -> Result<Response, ProposeError> {
        let stopped = || ProposeError::Stopped { reason: "the node shuts down".into() };
        let (proposal, answered) = PendingProposal::new(command, true)?;
        let applied = async {
            self.queue.send(proposal).await.map_err(|_| stopped())?;
            answered.await.unwrap_or_else(|_| Err(stopped()))
        };
        let limit = self.pace.stretch(PROPOSE_TIMEOUT);
        match tokio::time::timeout(limit, applied).await {
            Ok(applied) => applied?.result.map_err(ProposeError::Refused),
            Err(_) => Err(ProposeError::TimedOut { ms: limit.as_millis() }),
        }
    }
}

//! The handle to the metadata group on this node.

use super::age::Age;
use super::error::{ClusterError, ProposeError};
use super::frame;
use super::network::AskError;
use super::proposal::{Applied, PendingProposal};
use super::quorum::{Group, Quorum};
use super::requests::NodeRequests;
use super::reserved::Reservations;
use super::scrub::Scrubber;
use super::types::{Member, node_id};
use futures::future::BoxFuture;
use millrace_metadata::{BrokerEpoch, Command, Image, Response};
use millrace_model::NodeId;
use millrace_peer::Peers;
use millrace_problems::{Problems, Slot};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// The time that a node waits for the others to take over its partitions when it shuts down.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time in which a broker is fenced after its process has ended, including the election of a controller.
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(500);

/// The size of a snapshot above which users can add nothing to the metadata. The next snapshot is larger, and must fit into its frame.
const FULL: u64 = frame::MAX_PAYLOAD as u64 / 4 * 3;

/// A handle to the cluster metadata. Cheap to clone.
#[derive(Clone)]
pub struct ClusterHandle {
    inner: Arc<ClusterNode>,
}

pub(super) struct ClusterNode {
    pub(super) node_id: NodeId,
    pub(super) timeout: Duration,
    pub(super) queue: mpsc::Sender<PendingProposal>,
    /// Limits the proposals of clients that are under way, so that a failover does not wait behind thousands of them.
    pub(super) admission: Semaphore,
    pub(super) group: Group,
    /// Set at shutdown. Writes that fail are then not repeated.
    pub(super) closing: Arc<AtomicBool>,
    pub(super) scrubber: Scrubber,
    /// Whether the file system of the data directory ignores the case of names.
    pub(super) ignores_case: bool,
    /// The listed losses that the start has found.
    pub(super) losses: Mutex<Vec<Slot>>,
    /// The topics that the files of this node reserve.
    pub(super) reserved: Mutex<Reservations>,
    pub(super) peers: Peers,
    /// `None` on a node that is its own cluster.
    pub(super) quorum: Option<Arc<Quorum>>,
    /// The registration of this process.
    pub(super) broker: OnceLock<BrokerEpoch>,
    /// `None` unless this is a broker with other nodes.
    pub(super) age: Option<Age>,
    pub(super) tasks: Tasks,
}

/// The tasks of a node. They end when this value is dropped.
#[derive(Debug)]
pub(super) struct Tasks {
    pub(super) tasks: Vec<AbortHandle>,
    pub(super) requests: Option<NodeRequests>,
}

impl Tasks {
    /// Ends the tasks and the answers to other nodes.
    pub(super) fn stop(&self) {
        self.tasks.iter().for_each(AbortHandle::abort);
        if let Some(requests) = &self.requests {
            requests.stop();
        }
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.stop();
    }
}

impl fmt::Debug for ClusterHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let image = self.inner.group.published.current.load().index();
        f.debug_struct("ClusterHandle")
            .field("node", &self.inner.node_id)
            .field("image", &image)
            .finish_non_exhaustive()
    }
}

impl ClusterHandle {
    pub(super) fn new(inner: ClusterNode) -> Self {
        Self { inner: Arc::new(inner) }
    }

    /// Returns the current image of this node. Does not take a lock.
    pub fn image(&self) -> Arc<Image> {
        self.inner.group.published.current.load_full()
    }

    /// Returns a receiver of new images. A slow receiver skips images; [`millrace_metadata::Delta::between`] returns all changes between two
    /// images.
    pub fn watch(&self) -> watch::Receiver<Arc<Image>> {
        self.inner.group.published.changes.subscribe()
    }

    /// Returns the problems of this node.
    pub fn problems(&self) -> &Problems {
        &self.inner.group.problems
    }

    /// Proposes a change. A node that is not the controller forwards it. When this returns, the change is durable and contained in
    /// [`Self::image`]. The same holds for an error of the metadata, which depends on the changes before.
    pub fn propose(&self, command: Command) -> BoxFuture<'_, Result<Response, ProposeError>> {
        Box::pin(async move {
            let stopped = || ProposeError::Stopped { reason: "the node shuts down".into() };
            let bytes = self.inner.group.published.snapshot_bytes.load(Ordering::Relaxed);
            if bytes > FULL && command.adds() {
                return Err(ProposeError::MetadataFull { bytes, limit: FULL });
            }
            if self.inner.ignores_case {
                crate::topic_case::check(&self.image(), &command).map_err(ProposeError::Refused)?;
            }
            let permits = u32::from(!command.is_urgent());
            let (proposal, answered) = PendingProposal::new(command, false)?;
            let asked = async {
                let _admitted = self.inner.admission.acquire_many(permits).await;
                self.inner.queue.send(proposal).await.map_err(|_| stopped())?;
                let Applied { index, result } = answered.await.unwrap_or_else(|_| Err(stopped()))?;
                // The controller may be ahead of this node.
                if self.image().index() < index {
                    self.watch().wait_for(|image| image.index() >= index).await.map_err(|_| stopped())?;
                }
                result.map_err(ProposeError::Refused)
            };
            match tokio::time::timeout(self.inner.timeout, asked).await {
                Ok(result) => result,
                Err(_) => Err(ProposeError::TimedOut { ms: self.inner.timeout.as_millis() }),
            }
        })
    }

    /// Proposes a command of a node that starts. If the controller fails meanwhile, the command is repeated. So it must not matter whether it is applied
    /// twice.
    pub fn propose_at_start(&self, command: Command) -> BoxFuture<'_, Result<Response, ProposeError>> {
        Box::pin(async move {
            loop {
                match self.propose(command.clone()).await {
                    Err(error @ (ProposeError::Unknown { .. } | ProposeError::TimedOut { .. }))
                        if self.inner.quorum.is_some() =>
                    {
                        tracing::warn!(%error, "a command of this node may not have taken effect; trying again");
                    }
                    outcome => return outcome,
                }
            }
        })
    }

    /// Returns the id of this node.
    pub fn node_id(&self) -> NodeId {
        self.inner.node_id
    }

    /// Returns the registration of this process of the broker. The epoch is 0 if it has not registered.
    pub fn broker_epoch(&self) -> BrokerEpoch {
        let Some(&own) = self.inner.broker.get() else { return BrokerEpoch { id: self.inner.node_id, epoch: 0 } };
        self.inner.quorum.as_ref().map_or(own, |quorum| quorum.newest_registration(own))
    }

    /// Returns true if the data directory was restored from an old copy: an earlier process of this broker had newer
    /// metadata than this one found, or another node has seen it serve for longer.
    /// Must be called before [`Self::unfence`].
    pub fn has_outdated_disk(&self) -> bool {
        let served_at = self.image().broker(self.node_id()).and_then(|broker| broker.served_at);
        self.inner.age.as_ref().is_some_and(|age| served_at > Some(age.index))
            || self.quorum().is_some_and(|quorum| quorum.marks.has_lost_records())
    }

    /// Returns the connections to other nodes. [`Self::address_of`] returns their addresses.
    pub fn peers(&self) -> &Peers {
        &self.inner.peers
    }

    /// Returns the cluster id in Kafka's format.
    pub fn cluster_id(&self) -> String {
        self.image().cluster_id().unwrap_or_default().to_owned()
    }

    /// Returns the number of brokers that the cluster is expected to have: those that have registered, and the members that may not have
    /// registered yet.
    pub fn expected_brokers(&self) -> usize {
        let image = self.image();
        let members = self.inner.quorum.as_ref().map(|quorum| quorum.members()).unwrap_or_default();
        let is_missing = |(id, member): &(u64, Member)| {
            !member.only_controller && node_id(*id).is_some_and(|id| image.broker(id).is_none())
        };
        (image.brokers().len() + members.into_iter().filter(is_missing).count()).max(1)
    }

    /// Returns the nodes that vote for controllers.
    pub fn voters(&self) -> Vec<NodeId> {
        self.inner.quorum.as_ref().map_or_else(|| vec![self.inner.node_id], |quorum| quorum.voters())
    }

    /// Returns true if this node is its own cluster, so that its image is never behind.
    pub fn is_alone(&self) -> bool {
        self.inner.quorum.is_none()
    }

    /// Returns true if a node with this id is a member of the cluster, or was one.
    pub fn has_had_node(&self, node: NodeId) -> bool {
        let is_known = |quorum: &Arc<Quorum>| quorum.all_nodes().into_keys().any(|id| node_id(id) == Some(node));
        node == self.inner.node_id || self.inner.quorum.as_ref().is_some_and(is_known)
    }

    /// Returns the controller (the Raft leader), if it is known.
    pub fn controller(&self) -> Option<NodeId> {
        self.inner.group.raft.metrics().borrow().current_leader.and_then(node_id)
    }

    /// Returns the Raft term of this node's last vote.
    pub fn term(&self) -> u64 {
        self.inner.group.raft.metrics().borrow().vote.leader_id().get_term()
    }

    /// Returns the controller, unless it is silent or does not hear from a majority of the voters.
    pub fn live_controller(&self) -> Option<NodeId> {
        self.inner.quorum.as_ref().map_or_else(|| self.controller(), |quorum| quorum.live_controller())
    }

    /// Returns the controller and its address for other nodes, if it is another node.
    pub fn controller_address(&self) -> Option<(NodeId, String)> {
        self.inner.quorum.as_ref()?.controller_address()
    }

    /// Returns the address of a member for other nodes.
    pub fn address_of(&self, node: NodeId) -> Option<String> {
        self.inner.quorum.as_ref()?.address(node)
    }

    /// Returns what a request to another node needs: the clients of this node, and the address of that one.
    pub(super) fn route_to(&self, node: NodeId) -> Result<(&Arc<Quorum>, String), AskError> {
        self.quorum().zip(self.address_of(node)).ok_or(AskError::NoAddress)
    }

    pub(super) fn reserved(&self) -> &Mutex<Reservations> {
        &self.inner.reserved
    }

    pub(super) fn quorum(&self) -> Option<&Arc<Quorum>> {
        self.inner.quorum.as_ref()
    }

    /// Returns true if this node is the controller.
    pub fn is_controller(&self) -> bool {
        self.controller() == Some(self.inner.node_id)
    }

    /// Tells the cluster that this node is about to shut down. When this returns, other replicas lead its partitions, as far as there are any. On a node
    /// without others it does nothing.
    pub fn leave(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(quorum) = &self.inner.quorum else { return };
            quorum.leaving.store(true, Ordering::Relaxed);
            let Some(broker) = self.inner.broker.get() else { return };
            if !self.image().brokers().any(|other| other.id() != broker.id && !other.fenced) {
                return;
            }
            let fenced = self.propose(Command::FenceBrokers { brokers: vec![self.broker_epoch()] });
            match tokio::time::timeout(quorum.pace.stretch(LEAVE_TIMEOUT), fenced).await {
                Ok(Ok(_)) => tracing::info!("the other brokers have taken over"),
                Ok(Err(error)) => tracing::warn!(%error, "the other brokers do not know that this one shuts down"),
                Err(_) => tracing::warn!("the other brokers did not take over in time"),
            }
        })
    }

    /// Tells the controller whether this node can lead partitions. If not, its broker is fenced until it can, so that other replicas lead.
    pub fn set_can_lead(&self, can_lead: bool) {
        let Some(quorum) = &self.inner.quorum else { return };
        match (quorum.can_lead.swap(can_lead, Ordering::Relaxed), can_lead) {
            (true, false) => {
                tracing::error!(
                    "this node cannot write its disk, or some of its logs; other replicas have to take over"
                );
            }
            (false, true) => tracing::info!("this node can write its disk again, and can lead partitions"),
            _ => {}
        }
    }

    /// Tells the controller whether a disk blocks threads of this node. Its broker is fenced as long as it does, whatever [`Self::set_can_lead`] says.
    pub fn set_blocked(&self, is_blocked: bool) {
        if let Some(quorum) = &self.inner.quorum {
            quorum.is_blocked.store(is_blocked, Ordering::Relaxed);
        }
    }

    /// Returns true if this node asks the controller to fence its broker, because of a disk.
    pub fn must_be_fenced(&self) -> bool {
        self.inner.quorum.as_ref().is_some_and(|quorum| quorum.must_be_fenced())
    }

    /// Returns true if the metadata log of this node cannot be written. The node then does not learn which partitions it leads.
    pub fn is_stuck(&self) -> bool {
        self.inner.group.log.is_stuck()
    }

    /// Returns when this node cannot take part in the cluster any more. Its process must then end, so that other nodes take over.
    pub fn failure(&self) -> BoxFuture<'_, ClusterError> {
        Box::pin(async move {
            let (mut metrics, mut images, id) = (self.inner.group.raft.server_metrics(), self.watch(), self.node_id());
            let is_removed = |image: &Arc<Image>| self.inner.broker.get().is_some() && image.broker(id).is_none();
            tokio::select! {
                biased;
                _ = metrics.wait_for(|_| false) => {
                    let state = self.inner.group.raft.metrics().borrow().running_state.clone();
                    ClusterError::Raft { reason: state.map_or_else(|error| error.to_string(), |()| "its task has ended".to_owned()) }
                }
                _ = images.wait_for(is_removed) => ClusterError::Unregistered { id },
                error = self.duplicate() => error,
            }
        })
    }

    /// Returns when this process learns that another one is this node.
    pub(super) async fn duplicate(&self) -> ClusterError {
        if let Some(quorum) = self.quorum()
            && let Ok(other) = quorum.duplicate_of.subscribe().wait_for(Option::is_some).await
        {
            let (id, (address, runs)) = (self.node_id(), other.clone().unwrap_or_default());
            return if runs { ClusterError::Duplicate { id, address } } else { ClusterError::OldCopy { id, address } };
        }
        std::future::pending().await
    }

    /// Stops the group on this node. Later proposals fail.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.inner.closing.store(true, Ordering::Relaxed);
            self.inner.tasks.stop();
            if let Err(error) = self.inner.group.raft.shutdown().await {
                tracing::warn!(%error, "the metadata log did not stop cleanly");
            }
            if self.is_alone() {
                // Memory has the only other copy.
                self.inner.scrubber.check().await;
            }
            // Waits for files that are being written, because the directory may be opened again immediately.
            drop(self.inner.scrubber.newest_snapshot.lock().await);
            self.inner.group.log.await_writes().await;
            // The next start relies on it, although the machine may lose its power before that.
            self.inner.group.log.sync_witness().await;
        })
    }

    pub(super) fn group(&self) -> &Group {
        &self.inner.group
    }

    pub(super) fn losses(&self) -> &Mutex<Vec<Slot>> {
        &self.inner.losses
    }

    pub(super) fn timeout(&self) -> Duration {
        self.inner.timeout
    }

    pub(super) fn set_broker(&self, broker: BrokerEpoch) {
        // It registers only once.
        let _ = self.inner.broker.set(broker);
    }

    /// Tells the controller that this broker can serve requests. Returns when it is not fenced any more and can lead partitions. On a node without
    /// others it does nothing, because that one is never fenced.
    pub fn unfence(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (Some(quorum), Some(broker)) = (&self.inner.quorum, self.inner.broker.get()) else { return };
            self.inner.age.iter().for_each(Age::forget);
            quorum.marks.begin_serving();
            quorum.known().broker = Some(*broker);
            let mut reported = None;
            let is_unfenced = |image: &Arc<Image>| {
                let Some(known) = image.broker(broker.id).filter(|known| known.fenced) else { return true };
                let conflict = image.address_conflict(&known.registration);
                if let Some(conflict) = conflict.filter(|conflict| reported.as_ref() != Some(conflict)) {
                    tracing::error!(conflict, "this broker cannot serve clients");
                    quorum.progress.set(&conflict);
                    reported = Some(conflict);
                }
                false
            };
            // It fails only if the node shuts down.
            if self.watch().wait_for(is_unfenced).await.is_ok() {
                self.await_lease().await;
            }
        })
    }

    /// Returns the broker whose process has ended together with the controller, until the next controller fences it. Nobody can elect other leaders
    /// for its partitions before.
    pub fn lost_broker(&self) -> Option<NodeId> {
        let quorum = self.inner.quorum.as_ref()?;
        let (lost, since) = quorum.known().lost?;
        // The refusal may have come from a firewall or an outdated address. Nobody fences a broker that runs.
        let has_answered = quorum.links.reached(lost.id).is_some_and(|reached| reached > since);
        (!has_answered && is_unfenced(&self.image(), lost)).then_some(lost.id)
    }

    /// Notes that a broker has closed a connection of this node, so its process has probably ended.
    pub fn suspect(&self, broker: BrokerEpoch) {
        if let Some(quorum) = &self.inner.quorum {
            quorum.known().suspect = Some((broker, Instant::now()));
        }
    }

    /// Waits until a broker that was just [suspected](Self::suspect) is fenced, or until it should have been.
    ///
    /// Clients ask for new leaders and coordinators as soon as they lose a connection. If the answer names the dead broker, librdkafka asks again
    /// only after a second.
    pub fn await_failover(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some((broker, since)) = self.inner.quorum.as_ref().and_then(|quorum| quorum.known().suspect) else {
                return;
            };
            if since.elapsed() < FAILOVER_TIMEOUT {
                let mut images = self.watch();
                let fenced = images.wait_for(|image| !is_unfenced(image, broker));
                drop(tokio::time::timeout_at(since + FAILOVER_TIMEOUT, fenced).await);
            }
        })
    }

    /// Returns the number of appends to the journal.
    #[cfg(test)]
    pub(super) fn journal_appends(&self) -> u64 {
        self.inner.group.log.appends()
    }

    #[cfg(test)]
    pub(super) fn journal_bytes(&self) -> u64 {
        self.inner.group.log.bytes()
    }
}

/// Returns true if this process of a broker is registered and can lead partitions.
fn is_unfenced(image: &Image, broker: BrokerEpoch) -> bool {
    image.broker(broker.id).is_some_and(|known| !known.fenced && known.broker_epoch() == broker)
}

//! Changes of the voters while the cluster runs (KIP-853).
//!
//! A new node joins the metadata group without a vote. An administrator makes it a voter, or takes the vote from a node. The change is a joint
//! configuration (Raft dissertation, 4.3): until it ends, the former and the new voters both need a majority. If the controller fails in
//! between, the next one ends it.
//!
//! A controller does not take its own vote; its successor does. If only the controller had the last entry of that change, it could not campaign, and
//! would refuse its vote to the others (openraft#2091).

use super::handle::ClusterHandle;
use super::heartbeats::INTERVAL;
use super::messages::{NodeRequest, VoterChange};
use super::quorum::Quorum;
use super::types::{Member, node_id};
use futures::future::BoxFuture;
use millrace_metadata::Command;
use millrace_model::{IntoOrdered as _, NodeId};
use openraft::ChangeMembers;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The time for a change of the voters.
const LIMIT: Duration = Duration::from_secs(20);

/// The time in which the controller ends the change of a former one, before it tries again.
const ENDING_LIMIT: Duration = Duration::from_secs(5);

/// The time for the election of a successor on a fast network.
const HANDOVER: Duration = Duration::from_secs(3);
/// The reason with which a node refuses a change that another one has to make.
const NO_CONTROLLER: &str = "there is no controller";

/// Why the voters were not changed.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VoterError {
    /// The cluster cannot have other nodes.
    #[error("this node is a cluster of its own; a cluster of several nodes needs the [cluster] table in their files")]
    SingleNode,
    /// The node has never joined the cluster.
    #[error("the cluster has no node {0}; start the node first")]
    UnknownNode(NodeId),
    /// The data directory is not that of the node.
    #[error("node {0} has another data directory")]
    OtherDirectory(NodeId),
    /// The node has a vote already.
    #[error("node {0} is a voter already")]
    AlreadyVoter(NodeId),
    /// The node has no vote.
    #[error("node {0} is not a voter")]
    NotAVoter(NodeId),
    /// The cluster would have no voter.
    #[error("node {0} is the only voter")]
    OnlyVoter(NodeId),
    /// The node is down or lacks committed metadata.
    #[error("node {0} does not run, or does not have the newest metadata yet")]
    Behind(NodeId),
    /// The cluster could not change its metadata any more.
    #[error("of the voters that remain, {running} of {all} run, which is no majority")]
    NoMajority {
        /// The number of those that run.
        running: usize,
        /// The number of all.
        all: usize,
    },
    /// There is no controller, or the change was not committed.
    #[error("the change of the voters was not committed: {reason}")]
    Failed {
        /// The reason.
        reason: String,
    },
}

impl VoterError {
    fn failed(reason: impl ToString) -> Self {
        Self::Failed { reason: reason.to_string() }
    }
}

impl ClusterHandle {
    /// Gives a node a vote in elections of the controller, or takes it. A node that is not the controller forwards this.
    ///
    /// # Errors
    /// Fails if the cluster does not know the node, or if no majority of the voters would run.
    pub fn change_voter(&self, change: VoterChange) -> BoxFuture<'_, Result<(), VoterError>> {
        Box::pin(async move {
            let quorum = self.quorum().ok_or(VoterError::SingleNode)?;
            let began = Instant::now();
            loop {
                let answer = quorum.ask_for_change(&change).await;
                if answer != Err(VoterError::failed(NO_CONTROLLER)) || began.elapsed() > 2 * quorum.handover() {
                    return answer;
                }
                sleep(INTERVAL).await;
            }
        })
    }

    /// Records the new address of a voter, as its heartbeat does. This node must be the controller.
    ///
    /// # Errors
    /// Fails if the node with this data directory is no voter, if another change of the voters is under way, or if the change is not committed.
    pub fn update_voter<'a>(
        &'a self,
        node: NodeId,
        directory: Uuid,
        address: &'a str,
    ) -> BoxFuture<'a, Result<(), VoterError>> {
        Box::pin(async move {
            let quorum = self.quorum().ok_or(VoterError::SingleNode)?;
            let _turn = quorum.membership.try_lock().map_err(|_| VoterError::failed("another change is under way"))?;
            if !quorum.has_authority() {
                return Err(VoterError::failed(NO_CONTROLLER));
            }
            quorum.raft_id(node, directory)?;
            if !quorum.voters().contains(&node) {
                return Err(VoterError::NotAVoter(node));
            }
            quorum.links.claim(node, address);
            let Some(change) = quorum.with_address(node, address) else { return Ok(()) };
            tokio::time::timeout(LIMIT, quorum.store_member(node, change)).await.map_err(VoterError::failed)?
        })
    }
}

impl Quorum {
    /// Returns the time for the election of a successor. The first campaign may fail.
    fn handover(&self) -> Duration {
        HANDOVER + self.pace.round_trip() * 8
    }

    async fn ask_for_change(&self, change: &VoterChange) -> Result<(), VoterError> {
        let Some((controller, address)) = self.controller_address() else { return self.change_voter(change).await };
        let request = NodeRequest::ChangeVoter(change.clone());
        let answer = self.client.ask((controller, &address), &request, LIMIT + Duration::from_secs(1)).await;
        answer.unwrap_or_else(|error| Err(VoterError::failed(error)))
    }

    /// Changes the voters as the controller.
    pub(super) async fn change_voter(&self, change: &VoterChange) -> Result<(), VoterError> {
        let changed = async {
            let _turn = self.membership.lock().await;
            let term_as_controller = || self.is_controller().then(|| self.metrics.borrow().vote.leader_id().get_term());
            let term = term_as_controller();
            // A voter that has just stopped must not count as running, and a new controller must hear those that run.
            sleep(self.pace.recent()).await;
            if term.is_none() || term != term_as_controller() || self.gives_up() {
                return Err(VoterError::failed(NO_CONTROLLER));
            }
            let id = [self.check(change)?].into_set();
            if change.node == self.me {
                self.known().hands_over_until = Some(Instant::now() + self.handover());
                return Err(VoterError::failed(NO_CONTROLLER));
            }
            // A voter that is removed while it is down is given up, so a drain may revive its partitions from the bucket.
            let image = self.image();
            let is_given_up = !change.votes && image.can_recover_from_bucket();
            if let Some(broker) = image.broker(change.node).filter(|broker| is_given_up && broker.fenced) {
                let retire = Command::RetireNode { id: change.node, directory: broker.registration.incarnation };
                self.propose(retire).await.map_err(VoterError::failed)?;
            }
            let members = if change.votes { ChangeMembers::AddVoterIds(id) } else { ChangeMembers::RemoveVoters(id) };
            self.change_members(members).await
        };
        let changed = tokio::time::timeout(LIMIT, changed).await;
        changed.unwrap_or_else(|_| Err(VoterError::failed(format!("it took more than {} s", LIMIT.as_secs()))))?;
        tracing::info!(node = %change.node, votes = change.votes, "the voters have changed");
        Ok(())
    }

    /// Gives several nodes a vote in one change, if the cluster still awaits its voters after a restore.
    pub(super) async fn add_first_voters(&self, changes: &[VoterChange]) -> Result<(), VoterError> {
        let _turn = self.membership.lock().await;
        if !self.image().awaits_voters() || self.voters().len() > 1 {
            return Ok(());
        }
        let mut ids = BTreeSet::new();
        for change in changes {
            ids.insert(self.check(change)?);
        }
        let changed = tokio::time::timeout(LIMIT, self.change_members(ChangeMembers::AddVoterIds(ids))).await;
        changed.map_err(VoterError::failed)??;
        tracing::info!(voters = changes.len() + 1, "the seeds of the restored cluster have their votes");
        Ok(())
    }

    async fn change_members(&self, change: ChangeMembers<u64, Member>) -> Result<(), VoterError> {
        // A node without a vote still gets the metadata.
        self.group.raft.change_membership(change, true).await.map(drop).map_err(VoterError::failed)
    }

    /// Returns the Raft id of a member that has this data directory.
    fn raft_id(&self, node: NodeId, directory: Uuid) -> Result<u64, VoterError> {
        let (id, member) = self.member_of(node).ok_or(VoterError::UnknownNode(node))?;
        if member.directory == Some(directory) { Ok(id) } else { Err(VoterError::OtherDirectory(node)) }
    }

    /// Returns the Raft id of the node if the change is possible and leaves the cluster with a majority of running voters.
    fn check(&self, VoterChange { node, directory, votes }: &VoterChange) -> Result<u64, VoterError> {
        let node = *node;
        let id = self.raft_id(node, *directory)?;
        let mut voters = self.voters();
        match (votes, voters.contains(&node)) {
            (true, true) => return Err(VoterError::AlreadyVoter(node)),
            (false, false) => return Err(VoterError::NotAVoter(node)),
            (true, false) => {
                let (_, caught_up) = self.sessions.progress_of(node);
                if caught_up.is_none_or(|since| since >= self.pace.recent()) {
                    return Err(VoterError::Behind(node));
                }
                voters.push(node);
            }
            (false, true) => {
                voters.retain(|voter| *voter != node);
                if voters.is_empty() {
                    return Err(VoterError::OnlyVoter(node));
                }
            }
        }
        // A voter that sends heartbeats but cannot be reached gets no entries, so the change would never be committed.
        let runs = |voter: &&NodeId| {
            let is_recent = |ago: Duration| ago < self.pace.recent();
            let is_heard = self.sessions.progress_of(**voter).0.is_some_and(is_recent);
            **voter == self.me || is_heard && self.links.answered(**voter).is_some_and(|at| is_recent(at.elapsed()))
        };
        let running = voters.iter().filter(runs).count();
        if running <= voters.len() / 2 {
            return Err(VoterError::NoMajority { running, all: voters.len() });
        }
        Ok(id)
    }

    /// Records the address in a heartbeat. If this fails, the next heartbeat tries again.
    pub(super) fn update_address(self: &Arc<Self>, node: NodeId, address: &str) {
        if let Some(change) = self.with_address(node, address) {
            self.update_member(node, change);
        }
    }

    /// Records the data directory of a member that has returned with another disk.
    pub(super) fn update_directory(self: &Arc<Self>, node: NodeId, directory: Option<Uuid>) {
        let is_replaced = |known: &Member| known.directory.zip(directory).is_some_and(|(old, new)| old != new);
        if let Some((id, known)) = self.member_of(node).filter(|(_, known)| is_replaced(known)) {
            self.update_member(node, (id, Member { directory, ..known }));
        }
    }

    fn update_member(self: &Arc<Self>, node: NodeId, change: (u64, Member)) {
        let quorum = Arc::clone(self);
        let task = async move {
            let Ok(_turn) = quorum.membership.try_lock() else { return };
            if let Err(error) = quorum.store_member(node, change).await {
                tracing::warn!(%node, %error, "the change of a member was not stored; trying again");
            }
        };
        tokio::spawn(task);
    }

    /// Returns the Raft id and the changed member if the new address of a member has to be stored, because a node that is only a
    /// controller has no registration that would tell it.
    fn with_address(&self, node: NodeId, address: &str) -> Option<(u64, Member)> {
        let (id, known) = self.member_of(node).filter(|(_, known)| known.only_controller && known.addr != address)?;
        Some((id, Member { addr: address.to_owned(), ..known }))
    }

    /// The caller must hold the lock `membership`.
    async fn store_member(&self, node: NodeId, (id, member): (u64, Member)) -> Result<(), VoterError> {
        tracing::info!(%node, address = member.addr, "a node has a new address or a new data directory");
        self.change_members(ChangeMembers::SetNodes([(id, member)].into_map())).await
    }

    /// Removes a silent node from the Raft group if it has no vote and is no registered broker. Otherwise every node that was ever removed would
    /// cost a replication stream. Its id stays reserved for its data directory; if it returns with that, its heartbeat adds it again.
    pub(super) fn retire_removed_nodes(self: &Arc<Self>) {
        if self.removed_node().is_none() {
            return;
        }
        let quorum = Arc::clone(self);
        let task = async move {
            let Ok(_turn) = quorum.membership.try_lock() else { return };
            // It may have got a vote meanwhile.
            let Some((member, id, directory)) = quorum.removed_node() else { return };
            let retired = async {
                quorum.propose(Command::RetireNode { id, directory }).await.map_err(VoterError::failed)?;
                quorum.change_members(ChangeMembers::RemoveNodes([member].into())).await
            };
            match retired.await {
                Ok(()) => tracing::info!(node = %id, "a removed node no longer gets the metadata"),
                Err(error) => tracing::warn!(node = %id, %error, "a removed node is still a member; trying again"),
            }
        };
        tokio::spawn(task);
    }

    /// Returns the Raft id, the node id and the directory of the next node to be retired. Nodes that a recovery has given up remain.
    fn removed_node(&self) -> Option<(u64, NodeId, Uuid)> {
        let (image, stored) = (self.image(), Arc::clone(&self.metrics.borrow().membership_config));
        let mut learners = stored.membership().learner_ids();
        learners.find_map(|id| {
            let node = node_id(id).filter(|node| image.broker(*node).is_none())?;
            let directory = stored.membership().get_node(&id)?.directory.filter(|it| !it.is_nil())?;
            (self.sessions.silence_of(node) >= self.session()).then_some((id, node, directory))
        })
    }

    /// Ends a change of the voters that a former controller began.
    pub(super) async fn end_change_of_voters(&self) {
        let last = match &self.metrics.borrow().membership_config.membership().get_joint_config()[..] {
            [_, .., last] => last.clone(),
            _ => return,
        };
        let Ok(_turn) = self.membership.try_lock() else { return };
        let ended = self.change_members(ChangeMembers::ReplaceAllVoters(last));
        // The controller has other duties.
        if !matches!(tokio::time::timeout(self.pace.stretch(ENDING_LIMIT), ended).await, Ok(Ok(()))) {
            tracing::warn!("a change of the voters could not be ended; trying again");
        }
    }
}

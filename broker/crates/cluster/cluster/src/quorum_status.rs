//! The state of the metadata group for administrators.

use super::handle::ClusterHandle;
use super::pace::SILENCE;
use super::types::node_id;
use millrace_model::NodeId;
use std::time::Duration;
use uuid::Uuid;

/// The state of the metadata group, as its controller knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumStatus {
    /// The term of the controller.
    pub term: u64,
    /// The end of the committed part of the log.
    pub committed: u64,
    /// All members, sorted by their ids.
    pub replicas: Vec<ReplicaStatus>,
}

/// A member of the metadata group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// The node.
    pub node: NodeId,
    /// The id of its data directory.
    pub directory: Option<Uuid>,
    /// Its address for other nodes; `None` if it is its own cluster.
    pub address: Option<String>,
    /// Whether it votes for controllers.
    pub is_voter: bool,
    /// The end of its log, if it is known.
    pub log_end: Option<u64>,
    /// The time since it was last heard from. Zero for the controller.
    pub heard: Option<Duration>,
    /// The time since it last had all committed metadata. Zero for the controller.
    pub caught_up: Option<Duration>,
}

impl ClusterHandle {
    /// Returns the state of the metadata group, or `None` if this node is not the controller of a majority of the voters.
    pub fn quorum_status(&self) -> Option<QuorumStatus> {
        if self.quorum().is_some_and(|quorum| !quorum.has_authority()) {
            return None;
        }
        let metrics = self.group().raft.metrics().borrow().clone();
        let replication = metrics.replication.filter(|_| metrics.state.is_leader())?;
        let image = self.image();
        let membership = metrics.membership_config.membership();
        let end = |index: u64| index + 1;
        let replica = |id: u64| {
            let node = node_id(id)?;
            let registration = image.broker(node).map(|broker| &broker.registration);
            let member = membership.get_node(&id);
            let is_controller = node == self.node_id();
            let (heard, caught_up) = match self.quorum() {
                Some(quorum) if !is_controller => quorum.sessions.progress_of(node),
                _ => (Some(Duration::ZERO), Some(Duration::ZERO)),
            };
            let is_voter = membership.voter_ids().any(|voter| voter == id);
            // A broker that was removed for good.
            if !is_voter && registration.is_none() && heard.is_none_or(|heard| heard >= SILENCE) {
                return None;
            }
            let matching = replication.get(&id).copied().flatten().map(|log| log.index);
            Some(ReplicaStatus {
                node,
                directory: member.and_then(|member| member.directory).or(registration.map(|it| it.incarnation)),
                address: self.quorum().and_then(|quorum| quorum.address(node)),
                is_voter,
                log_end: if is_controller { metrics.last_log_index } else { matching }.map(end),
                heard,
                caught_up,
            })
        };
        Some(QuorumStatus {
            term: metrics.current_term,
            committed: metrics.last_applied.map_or(0, |log| end(log.index)),
            replicas: membership.nodes().filter_map(|(id, _)| replica(*id)).collect(),
        })
    }
}

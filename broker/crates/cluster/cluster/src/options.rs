//! The options of the metadata group on this node.

use super::progress::StartProgress;
use super::requests::NodeRequests;
use millrace_config::kafka_keys::QuorumOptions;
use millrace_metadata::{BrokerRegistration, MetadataVersion};
use millrace_model::{Clock, NodeId};
use millrace_peer::Peers;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The options of the metadata group on this node.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// This node.
    pub node_id: NodeId,
    /// The directory of the journal and the snapshot. It is created if it is missing; its parent must exist.
    pub dir: PathBuf,
    /// The cluster id, if it is known from `meta.properties`. Otherwise a new cluster gets a random one.
    pub cluster_id: Option<String>,
    /// The registration of this broker, with the address for clients.
    pub broker: Option<BrokerRegistration>,
    /// The timeout of a proposal.
    pub propose_timeout: Duration,
    /// The number of entries after which a snapshot is written and the journal is truncated.
    pub snapshot_every: u64,
    /// Whether an operator has accepted that the node continues without the entries that it has lost.
    pub accepts_loss: bool,
    /// How this node finds the others; `None` if it is its own cluster.
    pub others: Option<OtherNodes>,
}

impl ClusterOptions {
    /// Returns the default options.
    pub const fn new(node_id: NodeId, dir: PathBuf) -> Self {
        Self {
            node_id,
            dir,
            cluster_id: None,
            broker: None,
            propose_timeout: Duration::from_secs(30),
            snapshot_every: 1000,
            accepts_loss: false,
            others: None,
        }
    }
}

/// How a node finds the other nodes of its cluster.
#[derive(Clone, Debug)]
pub struct OtherNodes {
    /// The address of this node for the others.
    pub address: String,
    /// The addresses at which the cluster can be found.
    pub seeds: Vec<String>,
    /// The id of the data directory of this node.
    pub directory: Uuid,
    /// Whether a node of a cluster has used the data directory before.
    pub was_member: bool,
    /// Whether this node takes part in forming a cluster. One that does not waits for it.
    pub forms: bool,
    /// The connections to other nodes.
    pub peers: Peers,
    /// The requests of other nodes. They must be served before the start.
    pub requests: NodeRequests,
    /// The time after which the controller fences a silent broker (`broker.session.timeout.ms`).
    pub session_timeout: Duration,
    /// The timeouts of elections and of Raft's requests.
    pub quorum: QuorumOptions,
    /// How often the controller elects the preferred leaders (`leader.imbalance.check.interval.seconds`), if it does at all
    /// (`auto.leader.rebalance.enable`).
    pub balance_interval: Option<Duration>,
    /// Whether this node is no broker.
    pub only_controller: bool,
    /// The newest metadata version that this node accepts.
    pub max_version: MetadataVersion,
    /// The wall clock, which the controller compares with its own.
    pub clock: Arc<dyn Clock>,
    /// Shows what the start waits for.
    pub progress: StartProgress,
    /// Decides with which nodes it can be in a cluster.
    pub security: crate::NodeSecurity,
}

impl OtherNodes {
    /// Returns the seeds in an order that does not depend on the file.
    pub(super) fn sorted_seeds(&self) -> Vec<String> {
        let mut seeds = self.seeds.clone();
        seeds.sort();
        seeds.dedup();
        seeds
    }
}

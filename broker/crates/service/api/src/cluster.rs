//! The state of the cluster, and moves of replicas.

use crate::Revision;
use millrace_cluster::VersionInfo;
use millrace_metadata::{Goal, NO_LEADER, Topic};
use millrace_model::NodeId;
use millrace_problems::Problem;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The state of the node and its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StatusAnswer {
    /// Millrace's version.
    pub version: String,
    /// The id of this node.
    pub node_id: i32,
    /// True if Kafka requests are served.
    pub ready: bool,
    /// The cluster's id.
    pub cluster_id: Option<String>,
    /// The cluster's brokers.
    pub brokers: Vec<BrokerInfo>,
    /// The controller, if this node hears from one. Without it, no metadata can change, and `brokers` may be out of date.
    #[serde(default)]
    pub controller: Option<i32>,
    /// The voters in controller elections. A majority of them must run.
    #[serde(default)]
    pub voters: Vec<i32>,
    /// The number of topics, without internal ones.
    pub topics: usize,
    /// The number of partitions, including those of internal topics.
    pub partitions: usize,
    /// The number of plugins in the plugin store.
    pub plugins: usize,
}

/// A broker of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BrokerInfo {
    /// The node id.
    pub id: i32,
    /// The address that clients connect to.
    pub address: String,
    /// True if the broker is fenced: it leads no partitions, because it is down or still starts.
    #[serde(default)]
    pub fenced: bool,
    /// True if the broker is drained: no replicas move to it.
    #[serde(default)]
    pub drained: bool,
}

/// A broker that has not answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnansweredBroker {
    /// Its id.
    pub id: i32,
    /// The reason.
    pub reason: String,
}

impl UnansweredBroker {
    /// Returns true if a partition of a topic has no leader, or one of these brokers leads it.
    pub fn affect(unanswered: &[Self], topic: &Topic) -> bool {
        let is_silent = |leader: NodeId| leader == NO_LEADER || unanswered.iter().any(|it| it.id == leader.get());
        topic.partitions.iter().any(|it| is_silent(it.leader))
    }
}

/// The nodes whose problems a request asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// All nodes.
    #[default]
    Cluster,
    /// Only the one that gets the request.
    Node,
}

/// The list of problems that need an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProblemsAnswer {
    /// The problems. Causes are listed before their effects.
    pub problems: Vec<Problem>,
}

/// The versions in a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VersionsAnswer {
    /// The metadata version that is in force.
    pub metadata_version: i16,
    /// The versions of each node; null for one that does not answer.
    pub nodes: BTreeMap<NodeId, Option<VersionInfo>>,
}

/// The body of `POST /v1/moves`. The client repeats the request until the goal is reached.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MovesRequest {
    /// Where the replicas should be.
    pub goal: Goal,
    /// Whether all moves are listed, and none begins.
    pub dry_run: bool,
}

/// The response to a [`MovesRequest`].
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MovesAnswer {
    /// The moves that have begun with this request, or those of a dry run.
    pub moves: Vec<MoveInfo>,
    /// The number of earlier moves that are under way.
    pub moving: usize,
    /// The number of those that wait for a broker that is down.
    pub stalled: usize,
    /// The number of pinned partitions in the cluster.
    pub pinned: usize,
    /// Whether the goal is reached.
    pub done: bool,
    /// The revision of the moves of a dry run. The first request for their goal takes it as its parameter `expect`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<Revision>,
}

/// The move of a partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct MoveInfo {
    /// The name of the topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// Its replicas before the move.
    pub before: Vec<i32>,
    /// Its replicas after the move.
    pub after: Vec<i32>,
}

//! The operations on the cluster as a whole: its state, its problems and metrics, the flow of its records, moves of
//! replicas, the levels of its logs, and support bundles. It also passes on the Kafka requests of clients that can
//! reach only the HTTP port.
//!
//! Invariants:
//! - The overview and the flow cost more the larger the cluster is, so all callers share them for a while.
//! - The broker that gets a relayed request decides about it by its caller.

mod configs;
mod describe;
mod flow;
mod log_levels;
mod moves;
mod overview;
mod relay;
mod routes;
mod support;
#[cfg(test)]
mod tests;

pub use relay::RelayedResponse;

use millrace_api::Overview;
use millrace_control::stats::{Cache, ClusterStats, PassedCounter};
use millrace_control::{ClusterMetadata, ControlOptions, Guard, NodeHandles};
use millrace_model::NodeId;
use millrace_shares::Pool;
use millrace_topic_io::TopicIo;
use std::sync::Arc;

/// Describes the cluster and its nodes, moves replicas, and passes Kafka requests on to the brokers.
#[derive(Debug)]
pub struct ClusterService {
    node_id: NodeId,
    guard: Arc<Guard>,
    metadata: Arc<dyn ClusterMetadata>,
    io: Option<Arc<TopicIo>>,
    stats: Option<Arc<ClusterStats>>,
    overview: Cache<Overview>,
    flow: Cache<flow::Graph>,
    /// The two take their offsets at different times, so with one counter, groups would seem to move back.
    passed_in_overview: PassedCounter,
    passed_in_flow: PassedCounter,
    /// The memory that relayed responses may still take.
    unread: Pool,
}

impl ClusterService {
    /// Returns the service of a node.
    pub fn new(
        options: &ControlOptions,
        node: Option<&NodeHandles>,
        guard: Arc<Guard>,
        stats: Option<Arc<ClusterStats>>,
    ) -> Self {
        Self {
            node_id: options.node_id,
            guard,
            metadata: Arc::clone(&options.metadata),
            io: node.map(|node| Arc::clone(&node.io)),
            stats,
            overview: Cache::default(),
            flow: Cache::default(),
            passed_in_overview: PassedCounter::default(),
            passed_in_flow: PassedCounter::default(),
            unread: Pool::new("response-bytes", relay::UNREAD),
        }
    }
}

//! Reads, searches and appends records for the clients of the HTTP port, hands out jobs to its workers, and tries plugins
//! on stored records.
//!
//! Invariants:
//! - Every fetch and every append has the rights of its caller, and counts towards the caller's quota.
//! - All readers of a node share one budget of memory and time (`control-records/read/budget.rs`).
//! - A trial changes nothing. Its files are planned through [`millrace_control_plan::FilePlanner`], so this crate does not
//!   depend on the SQL planner.

mod append;
mod ingest;
mod jobs;
mod read;
mod routes;
mod single;
#[cfg(test)]
mod tests;
mod trial;
mod typed;

pub use jobs::ReceivedJobs;
pub use read::{ReadLane, SequentialReader, WriterCheck, panicked, pause};
pub use trial::TrialService;

use millrace_access::quotas::Quotas;
use millrace_control::stats::ClusterStats;
use millrace_control::{ClusterMetadata, ControlOptions, Guard, NodeHandles, Registries};
use millrace_follow::Indexes;
use millrace_plugins::Plugins;
use millrace_topic_io::TopicIo;
use read::budget::ReadBudget;
use read::dead_letters::DeadLetterCounts;
use read::follower_jobs::FollowerJobs;
use read::tail::Tails;
use std::sync::Arc;

/// Reads, searches and appends records for the clients of the HTTP port, and hands out jobs to its workers.
#[derive(Debug)]
pub struct RecordService {
    guard: Arc<Guard>,
    metadata: Arc<dyn ClusterMetadata>,
    schemas: Registries,
    stats: Option<Arc<ClusterStats>>,
    io: Option<Arc<TopicIo>>,
    indexes: Option<Arc<Indexes>>,
    quotas: Option<Arc<Quotas>>,
    /// Runs plugins on records that are not appended.
    sandboxes: Option<Plugins>,
    readers: ReadBudget,
    tails: Tails,
    follower_jobs: FollowerJobs,
    dead_letter_counts: DeadLetterCounts,
    members: jobs::Members,
}

impl RecordService {
    /// Returns the service of a node.
    pub fn new(
        options: &ControlOptions,
        node: Option<&NodeHandles>,
        guard: Arc<Guard>,
        stats: Option<Arc<ClusterStats>>,
    ) -> Self {
        Self {
            guard,
            metadata: Arc::clone(&options.metadata),
            schemas: Registries::new(node),
            stats,
            io: node.map(|node| Arc::clone(&node.io)),
            indexes: node.map(|node| Arc::clone(&node.indexes)),
            quotas: node.map(|node| Arc::clone(&node.quotas)),
            sandboxes: node.map(|node| node.plugins.clone()),
            readers: ReadBudget::new(node.map_or(0, |node| node.plugins.runtime().memory_limit())),
            tails: Tails::new(),
            follower_jobs: FollowerJobs::new(),
            dead_letter_counts: DeadLetterCounts::default(),
            members: jobs::Members::default(),
        }
    }

    /// Returns the limits that all readers of the node share.
    pub const fn budget(&self) -> &ReadBudget {
        &self.readers
    }
}

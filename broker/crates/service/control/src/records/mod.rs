//! The service that reads and writes records with the rights and the quotas of a caller.

mod append;
mod ingest;
mod jobs;
pub(crate) mod read;
mod single;
mod typed;

pub use append::IngestError;
pub use jobs::ReceivedJobs;

use crate::guard::Guard;
use crate::{ClusterMetadata, ControlOptions, NodeHandles, SchemaService};
use millrace_access::quotas::Quotas;
use millrace_follow::Indexes;
use millrace_plugins::Plugins;
use millrace_topic_io::TopicIo;
use read::budget::ReadBudget;
use read::dead_letters::DeadLetterCounts;
use std::sync::Arc;

/// Reads, searches and appends records for the clients of the HTTP port, and hands out jobs to its workers.
#[derive(Debug)]
pub struct RecordService {
    guard: Arc<Guard>,
    metadata: Arc<dyn ClusterMetadata>,
    schemas: Arc<SchemaService>,
    io: Option<Arc<TopicIo>>,
    indexes: Option<Arc<Indexes>>,
    quotas: Option<Arc<Quotas>>,
    /// Runs plugins on records that are not appended.
    sandboxes: Option<Plugins>,
    readers: ReadBudget,
    dead_letter_counts: DeadLetterCounts,
    members: jobs::Members,
}

impl RecordService {
    pub(crate) fn new(
        options: &ControlOptions,
        node: Option<&NodeHandles>,
        guard: Arc<Guard>,
        schemas: Arc<SchemaService>,
    ) -> Self {
        Self {
            guard,
            metadata: Arc::clone(&options.metadata),
            schemas,
            io: node.map(|node| Arc::clone(&node.io)),
            indexes: node.map(|node| Arc::clone(&node.indexes)),
            quotas: node.map(|node| Arc::clone(&node.quotas)),
            sandboxes: node.map(|node| node.plugins.clone()),
            readers: ReadBudget::new(node.map_or(0, |node| node.plugins.runtime().memory_limit())),
            dead_letter_counts: DeadLetterCounts::default(),
            members: jobs::Members::default(),
        }
    }

    /// Returns the limits that all readers of the node share.
    pub(crate) const fn budget(&self) -> &ReadBudget {
        &self.readers
    }
}

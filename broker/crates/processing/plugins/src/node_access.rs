//! What plugins use of the node on which they run. Those that a command runs by itself have none of this.

use crate::table::TableFiles;
use crate::typed::SchemaCheck;
use millrace_access::Authorizer;
use millrace_cluster::{ClusterHandle, Late};
use millrace_dead_letters::ProduceStageWriter;
use millrace_schema::Catalogs;
use millrace_topic_io::TopicIo;
use std::sync::{Arc, Weak};

/// The other parts of the node.
#[derive(Clone, Debug)]
pub struct NodeAccess {
    /// The cluster metadata.
    pub cluster: ClusterHandle,
    /// The registries of typed topics.
    pub catalogs: Arc<dyn Catalogs>,
    /// Compares their schemas with queries.
    pub schema_check: SchemaCheck,
    /// Decides about the owners of attachments. No plugin with an owner runs before it is there.
    pub authorizer: Late<Arc<Authorizer>>,
    /// Names the tenants of the owners, which a pipeline needs before it may run.
    pub tenants: Arc<Authorizer>,
    /// Without it, batches that have dead letters or need a table get a retriable error. The reference is weak, because
    /// it leads through the partitions back to the plugins.
    pub topics: Late<Weak<TopicAccess>>,
}

/// Reads the tables of plugins, and writes their dead letters.
#[derive(derive_more::Debug)]
#[debug("TopicAccess")]
pub struct TopicAccess {
    pub(crate) io: Arc<TopicIo>,
    pub(crate) dead_letters: ProduceStageWriter,
    pub(crate) table_files: Arc<dyn TableFiles>,
}

impl TopicAccess {
    /// Creates it. `table_files` stores the rows of tables.
    pub fn new(io: Arc<TopicIo>, table_files: Arc<dyn TableFiles>) -> Self {
        let dead_letters = ProduceStageWriter::new(Arc::clone(&io));
        Self { io, dead_letters, table_files }
    }
}

//! The operations on the store of plugins and on the plugins that are attached to topics, and the previews of commands.
//!
//! Invariants:
//! - The metadata names a component only when all running brokers have stored and compiled it.
//! - A preview needs the rights of its command, and changes nothing.
//! - A shadow can have queries. They are planned through [`FilePlanner`], so this crate does not depend on the SQL planner.

mod attachments;
mod logs;
mod operate;
mod pipelines;
mod preview;
mod queries;
mod routes;
mod state;
mod store;
#[cfg(test)]
mod tests;

use millrace_config::builtin::Builtin;
use millrace_connect::Connectors;
use millrace_control::stats::ClusterStats;
use millrace_control::{ChangeLock, ClusterMetadata, ControlOptions, Guard, NodeHandles, PluginStore};
use millrace_control_plan::FilePlanner;
use millrace_follow::Indexes;
use millrace_topic_io::TopicIo;
use std::sync::Arc;

/// Stores plugins, describes and operates those that are attached to topics, and previews commands.
#[derive(Debug)]
pub struct PluginService {
    guard: Arc<Guard>,
    metadata: Arc<dyn ClusterMetadata>,
    store: Arc<dyn PluginStore>,
    files: Arc<dyn FilePlanner>,
    plugins: Option<millrace_plugins::Plugins>,
    io: Option<Arc<TopicIo>>,
    indexes: Option<Arc<Indexes>>,
    connectors: Option<Connectors>,
    stats: Option<Arc<ClusterStats>>,
    change_lock: ChangeLock,
    builtins: &'static [Builtin],
}

impl PluginService {
    /// Returns the service of a node.
    pub fn new(
        options: &ControlOptions,
        node: Option<&NodeHandles>,
        guard: Arc<Guard>,
        files: Arc<dyn FilePlanner>,
        stats: Option<Arc<ClusterStats>>,
        change_lock: ChangeLock,
    ) -> Self {
        Self {
            builtins: options.builtins,
            guard,
            metadata: Arc::clone(&options.metadata),
            store: Arc::clone(&options.store),
            files,
            plugins: node.map(|node| node.plugins.clone()),
            io: node.map(|node| Arc::clone(&node.io)),
            indexes: node.map(|node| Arc::clone(&node.indexes)),
            connectors: node.map(|node| node.connectors.clone()),
            stats,
            change_lock,
        }
    }
}

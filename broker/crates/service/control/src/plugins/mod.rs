//! The service for the store of plugins, and for the plugins that are attached to topics.

mod attachments;
mod logs;
mod operate;
mod pipelines;
mod queries;
mod state;
mod store;

pub(crate) use attachments::{halts, usage_of};
pub(crate) use operate::BEFORE_START;

use crate::guard::Guard;
use crate::{ChangeLock, ClusterMetadata, ControlOptions, FileService, NodeHandles, PluginStore};
use millrace_files::follow::StateLimits;
use millrace_follow::Indexes;
use millrace_topic_io::TopicIo;
use std::sync::Arc;

/// Stores plugins, and describes and operates those that are attached to topics.
#[derive(Debug)]
pub struct PluginService {
    guard: Arc<Guard>,
    metadata: Arc<dyn ClusterMetadata>,
    store: Arc<dyn PluginStore>,
    files: Arc<FileService>,
    state_limits: StateLimits,
    io: Option<Arc<TopicIo>>,
    indexes: Option<Arc<Indexes>>,
    change_lock: ChangeLock,
}

impl PluginService {
    pub(crate) fn new(
        options: &ControlOptions,
        node: Option<&NodeHandles>,
        guard: Arc<Guard>,
        files: Arc<FileService>,
        change_lock: ChangeLock,
    ) -> Self {
        Self {
            guard,
            metadata: Arc::clone(&options.metadata),
            store: Arc::clone(&options.store),
            files,
            state_limits: options.state_limits,
            io: node.map(|node| Arc::clone(&node.io)),
            indexes: node.map(|node| Arc::clone(&node.indexes)),
            change_lock,
        }
    }
}

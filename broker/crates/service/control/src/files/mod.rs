//! The service for files. `apply` has the steps of a plan and an apply, and calls one module for each kind of table.
//! The comparison of topic files with the metadata needs no handle, and is in [`crate::plan`].

mod apply;
mod connectors;
mod export;
mod grants;
mod iceberg;
mod iceberg_warnings;
mod queries;
mod queues;
mod schemas;
mod start;
mod trial;
mod writers;

pub(crate) use apply::refused;
pub(crate) use grants::settle_grants;
pub use start::AtStart;

use crate::guard::Guard;
use crate::plan::Defaults;
use crate::stats::ClusterStats;
use crate::{AccessService, ChangeLock, ClusterMetadata, ControlOptions, NodeHandles, PluginStore, SchemaService};
use millrace_connect::Connectors;
use millrace_files::follow::StateLimits;
use millrace_model::Random;
use millrace_share::Queues;
use millrace_topic_io::TopicIo;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// Plans, applies and exports the files that describe topics, connectors, schemas and access.
#[derive(Debug)]
pub struct FileService {
    guard: Arc<Guard>,
    metadata: Arc<dyn ClusterMetadata>,
    store: Arc<dyn PluginStore>,
    random: Arc<dyn Random>,
    defaults: Defaults,
    state_limits: StateLimits,
    access: Arc<AccessService>,
    schemas: Arc<SchemaService>,
    io: Option<Arc<TopicIo>>,
    stats: Option<Arc<ClusterStats>>,
    connectors: Option<Connectors>,
    queues: Option<Queues>,
    change_lock: ChangeLock,
    /// Topics that do not exist, each with the topic file that describes it and was not applied.
    expected: Mutex<BTreeMap<String, String>>,
}

impl FileService {
    pub(crate) fn new(
        options: &ControlOptions,
        node: Option<&NodeHandles>,
        guard: Arc<Guard>,
        access: Arc<AccessService>,
        schemas: Arc<SchemaService>,
        stats: Option<Arc<ClusterStats>>,
        change_lock: ChangeLock,
    ) -> Self {
        Self {
            guard,
            metadata: Arc::clone(&options.metadata),
            store: Arc::clone(&options.store),
            random: Arc::clone(&options.random),
            defaults: options.defaults,
            state_limits: options.state_limits,
            access,
            schemas,
            io: node.map(|node| Arc::clone(&node.io)),
            stats,
            connectors: node.map(|node| node.connectors.clone()),
            queues: node.map(|node| node.queues.clone()),
            change_lock,
            expected: Mutex::default(),
        }
    }
}

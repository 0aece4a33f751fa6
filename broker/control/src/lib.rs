//! The control service: plans and applies files, keeps the registry of plugins, and operates plugins, connectors and
//! replicas. It knows no protocol: a port makes a [`Caller`](millrace_access::Caller), and translates the result.
//!
//! Invariants:
//! - Every operation takes a caller, and passes [`Control::authorize`] first.
//! - Topics and plugins change one at a time.
//! - No result has the secrets of a plugin or a connector.
//!
//! This crate uses no log, no Raft and no wasmtime. It accesses them through [`ClusterMetadata`] and [`PluginStore`].

mod apply;
mod authorize;
pub mod bundle;
mod connectors;
mod describe;
mod error;
mod moves;
mod node;
mod operate;
pub mod plan;
mod preview;
mod records;
mod registry;
mod start;
mod state;

pub use authorize::{Operation, Resource};
pub use connectors::{Restart, Validation};
pub use error::ControlError;
pub use millrace_processor::{ConnectError, Described};
pub use node::{ClusterMetadata, PluginStore};
pub use start::AtStart;

use millrace_config::follow::StateLimits;
use millrace_metadata::{Image, Topic};
use millrace_model::{NodeId, Random};
use millrace_processor::{Connectors, Processor};
use plan::Defaults;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The operations of a node on its cluster.
#[derive(Debug)]
pub struct Control {
    node_id: NodeId,
    metadata: Arc<dyn ClusterMetadata>,
    store: Arc<dyn PluginStore>,
    random: Arc<dyn Random>,
    defaults: Defaults,
    state_limits: StateLimits,
    processor: Option<Processor>,
    connectors: Option<Connectors>,
    one_at_a_time: tokio::sync::Mutex<()>,
    /// Topics that do not exist, each with the topic file that describes it and was not applied.
    expected: std::sync::Mutex<BTreeMap<String, String>>,
}

impl Control {
    /// Creates the service of a node for this metadata and these plugins.
    pub fn new(
        node_id: NodeId,
        metadata: Arc<dyn ClusterMetadata>,
        store: Arc<dyn PluginStore>,
        random: Arc<dyn Random>,
        defaults: Defaults,
        state_limits: StateLimits,
    ) -> Self {
        Self {
            node_id,
            metadata,
            store,
            random,
            defaults,
            state_limits,
            processor: None,
            connectors: None,
            one_at_a_time: tokio::sync::Mutex::default(),
            expected: std::sync::Mutex::default(),
        }
    }

    /// Adds the operations that read or write records, and those on connectors.
    #[must_use]
    pub fn with_processor(self, processor: Processor, connectors: Connectors) -> Self {
        Self { processor: Some(processor), connectors: Some(connectors), ..self }
    }

    fn image(&self) -> Arc<Image> {
        self.metadata.image()
    }

    fn topic(&self, name: &str) -> Result<Arc<Topic>, ControlError> {
        self.image().topic(name).cloned().ok_or_else(|| ControlError::UnknownTopic { topic: name.to_owned() })
    }
}

//! Compares plugins and queries with the schemas of their topics: for a plan, and for the list of problems.

mod columns;
mod typed;

use millrace_control::{ControlOptions, Guard, NodeHandles, PluginStore, Registries};
use std::sync::Arc;

/// Finds the columns of topics, and compares plugins and queries with their schemas.
#[derive(Debug)]
pub struct SchemaChecks {
    guard: Arc<Guard>,
    store: Arc<dyn PluginStore>,
    registries: Registries,
}

impl SchemaChecks {
    /// Returns the checks of a node.
    pub fn new(options: &ControlOptions, node: Option<&NodeHandles>, guard: Arc<Guard>) -> Self {
        Self { guard, store: Arc::clone(&options.store), registries: Registries::new(node) }
    }
}

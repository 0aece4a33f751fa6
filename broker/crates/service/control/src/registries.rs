//! The schema registries that operations read.

use crate::{ControlError, NodeHandles, required};
use millrace_access::Caller;
use millrace_registry::Registry;
use millrace_registry::outside::OutsideRegistries;
use millrace_schema::{Catalog, CatalogError};
use std::sync::Arc;

/// The schema registry of the cluster, and those outside of it.
#[derive(Debug)]
pub struct Registries {
    registry: Option<Registry>,
    outside: Option<Arc<OutsideRegistries>>,
}

impl Registries {
    /// Returns those of a node.
    pub fn new(node: Option<&NodeHandles>) -> Self {
        Self { registry: node.map(|node| node.schemas.clone()), outside: node.map(|node| Arc::clone(&node.outside)) }
    }

    /// Returns the schema registry of the cluster. Its operations take a caller, too.
    ///
    /// # Errors
    /// Fails with [`ControlError::NoServices`].
    pub fn registry(&self) -> Result<&Registry, ControlError> {
        required(&self.registry)
    }

    /// Returns the schema registries outside of the cluster.
    pub fn outside(&self) -> Result<&Arc<OutsideRegistries>, ControlError> {
        required(&self.outside)
    }

    /// Returns the registry with the name that a topic has in its config. That of the cluster is read with the rights of the caller.
    pub fn catalog(&self, caller: &Caller, registry: Option<&str>) -> Result<Arc<dyn Catalog>, CatalogError> {
        let unavailable = |error: ControlError| CatalogError::Unavailable(error.to_string());
        let outside = self.outside().map_err(unavailable)?;
        let own = self.registry().map_err(unavailable)?;
        Ok(match outside.choose(registry)? {
            Some(outside) => Arc::new(outside.clone()),
            None => own.catalog(caller.clone()),
        })
    }
}

//! The outside registries of a node.

use super::{Network, OutsideCatalog, Rest};
use futures::future::BoxFuture;
use itertools::Itertools as _;
use millrace_config::registries::{BUILT_IN, Registries, RegistrySettings};
use millrace_model::{IntoOrdered as _, Offload, ProblemSubject, join_all};
use millrace_peer::TcpDial;
use millrace_problems::{Code, Problems};
use millrace_schema::CatalogError;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The time between two probes of a registry that answers, and of one that does not.
const PROBES: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(2));

/// The registries that a node file names, each with its catalog.
#[derive(Debug, Default)]
pub struct OutsideRegistries {
    named: BTreeMap<String, (Rest, OutsideCatalog)>,
    default: Option<String>,
}

impl OutsideRegistries {
    /// Creates the catalogs. No request is sent yet.
    pub fn new(registries: &Registries, offload: &Arc<dyn Offload>, problems: &Problems) -> Self {
        let open = |(name, settings): (&String, &RegistrySettings)| {
            let rest =
                Rest::new(Arc::new(Network::new(settings.clone(), Arc::new(TcpDial), Some(Arc::clone(offload)))));
            let problem =
                problems.slot(Code::RegistryUnavailable, ProblemSubject::other(format!("schema registry {name}")));
            let catalog = OutsideCatalog::new(Arc::new(rest.clone()), Some(Arc::clone(offload)), Some(problem));
            (name.clone(), (rest, catalog))
        };
        Self { named: registries.named.iter().map(open).into_map(), default: registries.default.clone() }
    }

    /// Returns the catalog for a value of `millrace.schema.registry`, or `None` if that means the registry of the cluster.
    ///
    /// # Errors
    /// Fails if the node file does not have the name. Another node may have it, so that is no refusal.
    pub fn choose(&self, name: Option<&str>) -> Result<Option<&OutsideCatalog>, CatalogError> {
        let Some(name) = name.or(self.default.as_deref()).filter(|name| *name != BUILT_IN) else { return Ok(None) };
        self.named.get(name).map(|(_, catalog)| Some(catalog)).ok_or_else(|| {
            let known = self.named.keys().map(String::as_str).chain([BUILT_IN]).join(", ");
            CatalogError::Unavailable(format!(
                "the node file has no [[schema-registry]] with the name {name:.100?}; add it on every node, or set \
                 millrace.schema.registry to one of: {known}"
            ))
        })
    }

    /// Probes the registries, so that one which does not answer is listed before a record needs it. Never returns.
    pub fn watch(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let probe = |(rest, catalog): (Rest, OutsideCatalog)| async move {
                loop {
                    let answers = catalog.note(rest.get::<Value>("/config").await.err().as_ref());
                    tokio::time::sleep(if answers { PROBES.0 } else { PROBES.1 }).await;
                }
            };
            let _: Vec<()> = join_all(self.named.values().cloned().map(probe)).await;
            std::future::pending().await
        })
    }
}

//! The client for which a plugin is called.

use millrace_model::IntoOrdered as _;
use wasmtime::component::{ComponentType, Lower};

/// A client as a plugin gets it.
#[derive(Clone, Debug, PartialEq, Eq, ComponentType, Lower)]
#[component(record)]
pub struct CallerIdentity {
    principal: String,
    name: String,
    groups: Vec<String>,
}

impl CallerIdentity {
    /// Creates a client from a principal such as `User:alice`, and the principals of its groups, such as `Group:sales`.
    pub fn new(principal: &str, groups: &[String]) -> Self {
        let name = principal.split_once(':').map_or(principal, |(_, name)| name).to_owned();
        let groups = groups.iter().map(|group| group.strip_prefix("Group:").unwrap_or(group)).into_set();
        Self { principal: principal.to_owned(), name, groups: groups.into_iter().map(str::to_owned).collect() }
    }
}

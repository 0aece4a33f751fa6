//! The caller of a plugin (`wit/caller.wit`).
//!
//! An instance learns its caller once, and gets the batches of no other. So nothing that it remembers can reach another caller.

use crate::error::AttachError;
use crate::instance::{fault, function};
use crate::state::Mode;
use millrace_model::IntoOrdered as _;
use wasmtime::Store;
use wasmtime::component::{ComponentType, Instance, Lower};

/// The name of the interface among the exports of a component.
pub(crate) const INTERFACE: &str = "millrace:plugin/caller@0.1.0";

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

/// Names the caller to a configured instance that exports [`INTERFACE`], if it wants that. Returns whether it does.
pub(crate) fn introduce<T: Mode>(
    instance: &Instance,
    store: &mut Store<T>,
    caller: Option<&CallerIdentity>,
) -> Result<bool, AttachError> {
    let wanted = function::<T, (), (bool,)>(instance, store, INTERFACE, "wanted")?;
    let introduce = function::<T, (Option<&CallerIdentity>,), ()>(instance, store, INTERFACE, "introduce")?;
    let (is_wanted,) = T::call(wanted, store, ()).map_err(|error| fault(store.data_mut().as_mut(), &error))?;
    if is_wanted {
        T::call(introduce, store, (caller,)).map_err(|error| fault(store.data_mut().as_mut(), &error))?;
    }
    Ok(is_wanted)
}

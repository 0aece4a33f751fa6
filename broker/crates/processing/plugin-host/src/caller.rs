//! The caller of a plugin (`wit/caller.wit`).
//!
//! An instance learns its caller once, and gets the batches of no other. So nothing that it remembers can reach another caller.

pub(crate) mod identity;

use crate::error::AttachError;
use crate::exports::{fault, function};
use crate::state::Mode;
use identity::CallerIdentity;
use wasmtime::Store;
use wasmtime::component::Instance;

/// The name of the interface among the exports of a component.
pub(crate) const INTERFACE: &str = "millrace:plugin/caller@0.1.0";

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

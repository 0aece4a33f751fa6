//! Finds the functions that an instance exports, and explains why a call of one has failed.

use crate::error::AttachError;
use crate::state::State;
use millrace_plugin_types::Fault;
use wasmtime::component::{ComponentNamedList, Func, Lift, Lower, TypedFunc};
use wasmtime::{PoolConcurrencyLimitError, Store, Trap};

/// Returns an exported function, if it has these types.
pub(crate) fn function<T, P: ComponentNamedList + Lower, R: ComponentNamedList + Lift>(
    instance: &wasmtime::component::Instance,
    store: &mut Store<T>,
    interface: &str,
    name: &'static str,
) -> Result<TypedFunc<P, R>, AttachError> {
    let function = export(instance, store, interface, name)?;
    function.typed(&*store).map_err(|error| signature(name, &error))
}

pub(crate) fn export<T>(
    instance: &wasmtime::component::Instance,
    store: &mut Store<T>,
    interface: &str,
    name: &'static str,
) -> Result<Func, AttachError> {
    let missing = || AttachError::Signature { name, reason: "it is not exported".to_owned() };
    let parent = instance.get_export_index(&mut *store, None, interface).ok_or_else(missing)?;
    let index = instance.get_export_index(&mut *store, Some(&parent), name).ok_or_else(missing)?;
    instance.get_func(store, index).ok_or_else(missing)
}

pub(crate) fn signature(name: &'static str, error: &wasmtime::Error) -> AttachError {
    AttachError::Signature { name, reason: format!("{error:#}") }
}

/// Returns the fault of a call that failed. A refused growth of memory, or the last errors that the guest logged, explain a trap better
/// than the trap itself.
pub(crate) fn fault(state: &mut State, error: &wasmtime::Error) -> Fault {
    state.end_lines();
    let refused = state.memory.refused.take();
    if let Some(fault) = error.downcast_ref::<Fault>() {
        return fault.clone();
    }
    if error.is::<PoolConcurrencyLimitError>() || crate::layout::is_out_of_address_space(error) {
        return Fault::NoPlace(error.root_cause().to_string());
    }
    match error.downcast_ref::<Trap>() {
        Some(Trap::Interrupt) if state.cancel.is_cancelled() => return Fault::Cancelled,
        Some(Trap::Interrupt | Trap::OutOfFuel) => return Fault::Time(state.time),
        Some(Trap::StackOverflow) => return Fault::Stack,
        _ => {}
    }
    if let Some(fault) = refused {
        return fault;
    }
    let cause = error.root_cause().to_string();
    // Toolchains import HTTP by default, so only a call shows that the plugin needs the network.
    // wasmtime names the import of such a trap only in its text.
    if cause.starts_with("unknown import: `wasi:http/") {
        return Fault::NotGranted("network");
    }
    let mut reason = state.last_error.take().unwrap_or(cause);
    reason = state.without_secrets(reason);
    crate::answer::cut(&mut reason, 512);
    Fault::Trap(reason)
}

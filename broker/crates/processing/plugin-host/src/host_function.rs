//! What all functions of the host have in common: they keep the time limit, and reach a store only with its grant.

use crate::keyed::{Entries, KeyedStore};
use crate::state::State;
use millrace_plugin_types::Fault;
use std::sync::MutexGuard;
use wasmtime::component::{ComponentNamedList, Lift, LinkerInstance, Lower};
use wasmtime::{Result, StoreContextMut};

/// Defines a function of the host. Its time counts towards the limit of the call.
pub(crate) fn define_function<T: AsMut<State> + 'static, P, R>(
    instance: &mut LinkerInstance<'_, T>,
    name: &str,
    function: impl Fn(&mut State, P) -> Result<R> + Send + Sync + 'static,
) -> Result<()>
where
    P: ComponentNamedList + Lift + 'static,
    R: ComponentNamedList + Lower + 'static,
{
    instance.func_wrap(name, move |mut store: StoreContextMut<'_, T>, arguments| {
        let host = store.data_mut().as_mut();
        host.keep_time()?;
        function(host, arguments)
    })
}

/// Raises the limits of the call for an entry of this size that the guest is about to get.
#[inline]
pub(crate) fn allow_for_entry<T: AsMut<State> + 'static>(
    store: &mut StoreContextMut<'_, T>,
    bytes: usize,
) -> Result<()> {
    let host = store.data_mut().as_mut();
    let Some(raised) = host.limits.and_then(|limits| limits.raised_for(bytes)) else { return Ok(()) };
    let more_fuel = host.interruption.fuel_for(raised.time().saturating_sub(host.time));
    host.set_limits(raised);
    store.set_hostcall_fuel(usize::try_from(raised.memory()).unwrap_or(usize::MAX));
    if let Some(more_fuel) = more_fuel {
        let fuel = store.get_fuel()?;
        store.set_fuel(fuel.saturating_add(more_fuel))?;
    }
    Ok(())
}

pub(crate) fn state(host: &State) -> Result<MutexGuard<'_, Entries>> {
    Ok(granted(host.stores.state.as_ref(), "state")?.lock())
}

/// Returns a store, or traps if the call has none.
pub(crate) fn granted<'a>(store: Option<&'a KeyedStore>, name: &str) -> Result<&'a KeyedStore> {
    let missing = || Fault::Trap(format!("it uses `{name}` while it is configured, or without a grant"));
    Ok(store.ok_or_else(missing)?)
}

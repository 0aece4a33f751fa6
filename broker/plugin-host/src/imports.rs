//! The interfaces that a guest may import: `millrace:plugin/*`, which are defined here, and the part of WASI in `wasi.rs`. A plugin with
//! other imports cannot be loaded.

use crate::answer::Fault;
use crate::error::LoadError;
use crate::keyed::{Entries, KeyedStore};
use crate::state::{Level, State};
use crate::wasi;
use std::sync::MutexGuard;
use wasmtime::component::{Component, Linker, LinkerInstance};
use wasmtime::{Engine, Result, StoreContextMut};

/// Returns a linker with all imports of the component.
pub(crate) fn link(engine: &Engine, component: &Component) -> Result<Linker<State>, LoadError> {
    let mut linker = Linker::new(engine);
    let ty = component.component_type();
    for (name, _) in ty.imports(engine) {
        define(&mut linker, name)?;
    }
    linker.define_unknown_imports_as_traps(component).map_err(|error| LoadError::Link(error.to_string()))?;
    Ok(linker)
}

/// Defines an imported interface under the name and version that the component uses.
fn define(linker: &mut Linker<State>, name: &str) -> Result<(), LoadError> {
    let (interface, version) = name.split_once('@').unwrap_or((name, ""));
    let ours = interface.strip_prefix("millrace:plugin/");
    if ours.is_some() && !is_our_version(version) {
        return Err(LoadError::Version { name: name.to_owned() });
    }
    if ours.is_none() && !wasi::is_allowed(interface) {
        return Err(LoadError::Import { name: name.to_owned() });
    }
    let define = |linker: &mut Linker<State>| {
        let mut instance = linker.instance(name)?;
        match interface {
            "millrace:plugin/types" => Ok(()),
            "millrace:plugin/logging" => instance.func_wrap("log", log),
            "millrace:plugin/clock" => instance.func_wrap("now", |store, ()| Ok((now(&store),))),
            "millrace:plugin/random" => instance.func_wrap("next", |store, ()| Ok((random(&store),))),
            "millrace:plugin/reads" => instance.func_wrap("declare", |mut store, parts: (bool, bool, bool)| {
                store.data_mut().reads = parts.into();
                Ok(())
            }),
            "millrace:plugin/state" => define_state(&mut instance),
            "millrace:plugin/table" => instance.func_wrap("get", |store, (key,): (Vec<u8>,)| {
                Ok((granted(store.data().stores.table.as_ref(), "table")?.get(&key)?,))
            }),
            _ => wasi::define(interface, &mut instance),
        }
    };
    if ours.is_some_and(|name| !["types", "logging", "clock", "random", "reads", "state", "table"].contains(&name)) {
        return Err(LoadError::Import { name: name.to_owned() });
    }
    define(linker).map_err(|error| LoadError::Link(error.to_string()))
}

fn define_state(instance: &mut LinkerInstance<'_, State>) -> Result<()> {
    fn state(data: &State) -> Result<MutexGuard<'_, Entries>> {
        granted(data.stores.state.as_ref(), "state")
    }
    instance.func_wrap("begin-record", |store, (time,): (i64,)| Ok((state(store.data())?.begin_record(time),)))?;
    instance.func_wrap("undo-record", |store, ()| state(store.data()).map(|mut state| state.undo_record()))?;
    instance.func_wrap("get", |store, (key,): (Vec<u8>,)| Ok((state(store.data())?.get(&key)?,)))?;
    instance.func_wrap("put", |store, (key, value, expires): (Vec<u8>, Vec<u8>, Option<i64>)| {
        Ok(state(store.data())?.put(&key, &value, expires)?)
    })?;
    instance.func_wrap("delete", |store, (key,): (Vec<u8>,)| Ok(state(store.data())?.delete(&key)?))?;
    instance.func_wrap("scan", |store, (start, end, limit): (Vec<u8>, Option<Vec<u8>>, u32)| {
        Ok((state(store.data())?.scan(&start, end.as_deref(), limit)?,))
    })
}

/// Returns the entries of a store, or traps if the call has none.
fn granted<'a>(store: Option<&'a KeyedStore>, name: &str) -> Result<MutexGuard<'a, Entries>> {
    let missing = || Fault::Trap(format!("it uses `{name}` while it is configured, or without a grant"));
    Ok(store.ok_or_else(missing)?.lock())
}

/// Returns true if this host supports the version of `millrace:plugin`. Within 0.1 the interface is only extended.
pub(crate) fn is_our_version(version: &str) -> bool {
    version.strip_prefix("0.1.").is_some_and(|patch| patch.parse::<u32>() == Ok(0))
}

pub(crate) fn now(store: &StoreContextMut<'_, State>) -> i64 {
    store.data().clock.now().get()
}

pub(crate) fn random(store: &StoreContextMut<'_, State>) -> u64 {
    store.data().random.u64()
}

fn log(mut store: StoreContextMut<'_, State>, (level, line): (Level, String)) -> Result<()> {
    store.data_mut().log(level, line);
    Ok(())
}

//! Windows by record time for guests in any language (`wit/windows.wit`). The host finds, stores and closes them, and the guest merges values.
//!
//! ```text
//! begin-add ─stored values─▶ the guest merges ─results─▶ finish-add ─▶ state ─take-closed─▶ the guest emits
//! ```
//!
//! Invariants:
//! - Whatever outlasts a record is an entry of the state, so it is committed and undone with that.
//! - The windows of a record are found by the code of the Rust SDK (the crate `window-engine`), so a state is the same in every language.

mod addition;
pub(crate) mod config;
pub(crate) mod pending;
#[cfg(test)]
mod tests;
mod zones;

pub use config::longest_period;
pub(crate) use zones::zones_for_guest;
pub use zones::{UnknownZone, zone_rules};

use crate::host_function::{define_function, state};
use crate::keyed::{Entries, KeyedStore};
use crate::state::State;
use config::Windows;
use millrace_plugin_types::Fault;
use wasmtime::component::{ComponentType, LinkerInstance, Lower};
use window_engine::keys;
use window_engine::rejection::Rejection;

/// Maximum number of windows that close in one call of a guest, whose memory and time are limited. Each window that a record changes lets another
/// one close.
const MAX_CLOSED: usize = 10_000;

/// A closed window; see `wit/windows.wit`.
#[derive(Debug, PartialEq, ComponentType, Lower)]
#[component(record)]
struct Window {
    key: Vec<u8>,
    start: i64,
    end: i64,
    value: Vec<u8>,
}

#[derive(Debug, PartialEq, derive_more::From)]
enum WindowError {
    /// The guest gets this reason, with which it rejects the record.
    Rejected(Rejection),
    /// The call of the guest ends.
    Fault(Fault),
}

/// Defines the functions of the interface.
pub(crate) fn define<T: AsMut<State> + 'static>(instance: &mut LinkerInstance<'_, T>) -> wasmtime::Result<()> {
    define_function(instance, "declare", |host, (config,): (String,)| Ok((declare(host, &config),)))?;
    define_function(instance, "begin-add", |host, record: (Vec<u8>, i64, u32)| {
        for_guest(declared(host)?.begin_add(&mut *state(host)?, record, host.memory.limit))
    })?;
    define_function(instance, "finish-add", |host, (values,): (Vec<Vec<u8>>,)| {
        Ok(declared(host)?.finish_add(&mut *state(host)?, &values)?)
    })?;
    define_function(instance, "take-closed", |host, ()| for_guest(declared(host)?.take_closed(&mut *state(host)?)))
}

fn declare(host: &mut State, config: &str) -> Result<(), String> {
    if host.windows.is_some() || host.stores.state.is_some() {
        return Err("a plugin can set up its windows only once, while it is configured".to_owned());
    }
    host.windows = Some(Windows::parse(config)?);
    host.can_wake = true;
    Ok(())
}

fn declared(host: &State) -> Result<Windows, Fault> {
    host.windows.ok_or_else(|| Fault::Trap("it uses windows that it has not set up while it was configured".to_owned()))
}

fn for_guest<T>(result: Result<T, WindowError>) -> wasmtime::Result<(Result<T, String>,)> {
    match result {
        Ok(value) => Ok((Ok(value),)),
        Err(WindowError::Rejected(reason)) => Ok((Err(reason.to_string()),)),
        Err(WindowError::Fault(fault)) => Err(fault.into()),
    }
}

/// Returns how much a window counts towards [`MAX_CLOSED`]. A large one counts as several, so that those of a call fit the guest's memory.
fn weight(name: &[u8], value: &[u8]) -> usize {
    1 + (name.len() + value.len()) / 256
}

impl KeyedStore {
    /// Returns the earliest end of the windows in the accepted state, whether the host or the Rust SDK has stored them.
    pub fn first_window_end(&self) -> Option<i64> {
        let [first, _] = keys::WINDOWS;
        let mut entries = self.lock();
        entries.undo_call();
        let name = entries.key_from(first).filter(|name| name.starts_with(first))?;
        keys::read_window(&name).ok().map(|(_, (_, end))| end)
    }
}

impl Windows {
    /// Removes the closed windows that this call of the guest may still get, and returns them in the order of their ends.
    fn take_closed(&self, entries: &mut Entries) -> Result<Vec<Window>, WindowError> {
        let [first, after_last] = keys::WINDOWS;
        let open = keys::after_windows(entries.time.saturating_sub(self.grace));
        let mut closed = Vec::new();
        let mut from = first.to_vec();
        while entries.event_time.closed < MAX_CLOSED
            && let Some((name, value)) = entries.scan(&from, Some(&open), 1)?.pop()
        {
            entries.delete(&name)?;
            entries.event_time.closed += weight(&name, &value);
            let (key, (start, end)) = keys::read_window(&name)?;
            closed.push(Window { key: key.to_vec(), start, end, value });
            from = name;
        }
        // The earlier requests are forgotten before a call without records.
        if entries.event_time.is_waking
            && let Some((next, _)) = entries.scan(first, Some(after_last), 1)?.pop()
        {
            let (_, (_, end)) = keys::read_window(&next)?;
            entries.wake_at(end + self.grace);
        }
        Ok(closed)
    }
}

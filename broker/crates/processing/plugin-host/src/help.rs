//! Asks a plugin for its help, in an instance of its own.

use crate::bindings::help::Page as Help;
use crate::error::AttachError;
use crate::exports::{fault, function};
use crate::instance::instantiate;
use crate::plugin::{Linked, Plugin};
use crate::runtime::Runtime;
use crate::state::{Mode, State};
use std::sync::Arc;

/// Maximum number of bytes in the help of a plugin.
const MAX_HELP: usize = 64 << 10;
/// The memory of the instance that returns it. An interpreter needs tens of megabytes to start.
const HELP_MEMORY: u64 = 128 << 20;

impl Runtime {
    /// Returns the help of a plugin (`wit/help.wit`), if it has one. The caller must be a guest thread.
    ///
    /// # Errors
    /// Fails if the plugin does not start, or if the call fails.
    pub fn help(&self, plugin: &Plugin) -> Result<Option<Help>, AttachError> {
        const HELP: &str = "millrace:plugin/help@0.1.1";
        let Linked::OfRecords { pre, .. } = &plugin.0.linked else { return Ok(None) };
        if pre.component().get_export_index(None, HELP).is_none() {
            return Ok(None);
        }
        let state = State::named(&self.0, Arc::default(), Arc::default(), HELP_MEMORY, &self.0.budget.share());
        state.shared_log.mute();
        let (mut store, instance) = instantiate(&self.0, pre, state)?;
        let help = function::<State, (), (Help,)>(&instance, &mut store, HELP, "help")?;
        store.set_hostcall_fuel(MAX_HELP);
        let called = State::call(help, &mut store, ());
        let (page,) = called.map_err(|error| fault(store.data_mut(), &error))?;
        Ok(Some(page))
    }
}

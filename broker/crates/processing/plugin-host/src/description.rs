//! What a plugin says about itself. `wit/describe.wit` documents these types.

use crate::answer::cut;
use crate::error::AttachError;
use crate::instance::{fault, function, instantiate};
use crate::plugin::{Linked, Plugin};
use crate::runtime::Runtime;
use crate::state::{Mode, State};
use std::sync::Arc;
use wasmtime::Store;
use wasmtime::component::Instance;

pub use crate::bindings::describe::{
    Action, CalendarUnit, Description, Field, Layout, Needs, OtherFields, Part, Property, Relocation, Replacement,
    Setting, StateRule, WantedTypes, WindowShape, Windows,
};
pub use crate::bindings::help::Page as Help;

/// The name of the interface among the exports of a component. wasmtime also finds the compatible versions.
pub(crate) const INTERFACE: &str = "millrace:plugin/describe@0.1.1";

/// Maximum number of bytes in a description.
const MAX_BYTES: usize = 1 << 20;
/// Maximum number of bytes in the help of a plugin.
const MAX_HELP: usize = 64 << 10;
/// The memory of the instance that returns it. An interpreter needs tens of megabytes to start.
const HELP_MEMORY: u64 = 128 << 20;
/// Maximum number of bytes in a text for the operator. The metadata stores these texts.
const MAX_TEXT: usize = 512;

impl Action {
    /// Returns true if the field's content is not in the result.
    pub const fn is_hiding(&self) -> bool {
        matches!(self, Self::Hides(_) | Self::Removes)
    }

    /// Returns true if the field of the result is not that of the record.
    pub const fn is_change(&self) -> bool {
        self.is_hiding() || matches!(self, Self::Converts | Self::Adds)
    }
}

#[expect(clippy::derivable_impls, reason = "the type is generated")]
impl Default for WantedTypes {
    fn default() -> Self {
        Self { key: Vec::new(), value: Vec::new(), tagged: false, zeros: false, texts: Vec::new() }
    }
}

/// The types that a component without a description wants, as it logs them in JSON.
#[derive(serde::Deserialize)]
#[serde(remote = "WantedTypes", default = "WantedTypes::default")]
pub(crate) struct LoggedTypes {
    key: Vec<Vec<String>>,
    value: Vec<Vec<String>>,
    tagged: bool,
    zeros: bool,
    texts: Vec<String>,
}

/// Asks a configured instance that exports [`INTERFACE`] for its description.
pub(crate) fn ask<T: Mode>(instance: &Instance, store: &mut Store<T>) -> Result<Description, AttachError> {
    let describe = function::<T, (), (Description,)>(instance, store, INTERFACE, "describe")?;
    store.set_hostcall_fuel(MAX_BYTES);
    let called = T::call(describe, store, ());
    let state = store.data_mut().as_mut();
    let (mut description,) = called.map_err(|error| fault(state, &error))?;
    // The metadata stores these texts.
    let mut texts = Vec::from_iter(&mut description.table_warning);
    if let Some(Windows { shape: WindowShape::Calendar(period), .. }) = &mut description.windows {
        texts.extend(&mut period.zone);
    }
    for rule in &mut description.state_rules {
        texts.push(&mut rule.consequence);
        for setting in &mut rule.settings {
            texts.push(&mut setting.key);
            texts.extend(&mut setting.default);
        }
    }
    for text in texts {
        *text = state.without_secrets(std::mem::take(text)).replace(char::is_control, " ");
        cut(text, MAX_TEXT);
    }
    Ok(description)
}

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
        let mut state = State::named(&self.0, Arc::default(), Arc::default(), HELP_MEMORY, &self.0.budget.share());
        state.time = self.0.options.start_time;
        state.shared_log.mute();
        let (mut store, instance) = instantiate(&self.0, pre, state)?;
        let help = function::<State, (), (Help,)>(&instance, &mut store, HELP, "help")?;
        store.set_hostcall_fuel(MAX_HELP);
        let called = State::call(help, &mut store, ());
        let (page,) = called.map_err(|error| fault(store.data_mut(), &error))?;
        Ok(Some(page))
    }
}

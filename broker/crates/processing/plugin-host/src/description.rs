//! What a plugin says about itself. `wit/describe.wit` documents these types.
#![expect(missing_docs, reason = "the interface documents each field")]

use crate::answer::cut;
use crate::error::AttachError;
use crate::instance::{fault, function};
use crate::state::Mode;
use wasmtime::Store;
use wasmtime::component::{ComponentType, Instance, Lift};

/// The name of the interface among the exports of a component. wasmtime also finds the compatible versions.
pub(crate) const INTERFACE: &str = "millrace:plugin/describe@0.1.1";

/// Maximum number of bytes in a description.
const MAX_BYTES: usize = 1 << 20;
/// Maximum number of bytes in a text for the operator. The metadata stores these texts.
const MAX_TEXT: usize = 512;

type Path = Vec<String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
pub enum Property {
    #[component(name = "reads-json")]
    ReadsJson,
    #[component(name = "reads-frames")]
    ReadsFrames,
    #[component(name = "keeps-keys")]
    KeepsKeys,
    #[component(name = "replaces-keys")]
    ReplacesKeys,
    #[component(name = "keeps-values")]
    KeepsValues,
    #[component(name = "keeps-types")]
    KeepsTypes,
    #[component(name = "reshapes")]
    Reshapes,
    #[component(name = "selects")]
    Selects,
    #[component(name = "decrypts")]
    Decrypts,
    #[component(name = "ignores-order")]
    IgnoresOrder,
    #[component(name = "joins-tables")]
    JoinsTables,
    #[component(name = "stamps-windows")]
    StampsWindows,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
pub enum Part {
    #[component(name = "key")]
    Key,
    #[component(name = "value")]
    Value,
}

#[derive(Clone, Debug, ComponentType, Lift)]
#[component(record)]
pub struct Replacement {
    pub sample: Option<String>,
    #[component(name = "for-each")]
    pub for_each: bool,
    #[component(name = "or-zero")]
    pub or_zero: bool,
    pub advice: Option<String>,
}

#[derive(Clone, Debug, ComponentType, Lift)]
#[component(variant)]
pub enum Action {
    #[component(name = "reads")]
    Reads,
    #[component(name = "matches")]
    Matches(Vec<String>),
    #[component(name = "copies")]
    Copies,
    #[component(name = "copies-to-key")]
    CopiesToKey,
    #[component(name = "converts")]
    Converts,
    #[component(name = "adds")]
    Adds,
    #[component(name = "hides")]
    Hides(Option<Replacement>),
    #[component(name = "removes")]
    Removes,
}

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

#[derive(Debug, ComponentType, Lift)]
#[component(record)]
pub struct Field {
    pub part: Part,
    pub path: Path,
    pub action: Action,
    pub implied: bool,
}

#[derive(Debug, ComponentType, Lift)]
#[component(record)]
pub struct Relocation {
    pub old: Path,
    pub new: Path,
}

#[derive(Debug, ComponentType, Lift)]
#[component(variant)]
pub enum Layout {
    #[component(name = "unknown")]
    Unknown,
    #[component(name = "in-place")]
    InPlace,
    #[component(name = "moved")]
    Moved(Vec<Relocation>),
    #[component(name = "flattened")]
    Flattened(String),
    #[component(name = "rearranged")]
    Rearranged,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
pub enum OtherFields {
    #[component(name = "kept")]
    Kept,
    #[component(name = "some-removed")]
    SomeRemoved,
    #[component(name = "removed")]
    Removed,
}

/// Components of earlier releases log it as JSON.
#[derive(Clone, Debug, Default, ComponentType, Lift, serde::Deserialize)]
#[component(record)]
#[serde(default)]
pub struct WantedTypes {
    pub key: Vec<Path>,
    pub value: Vec<Path>,
    pub tagged: bool,
    pub zeros: bool,
    pub texts: Vec<String>,
}

#[derive(Clone, Copy, Debug, ComponentType, Lift)]
#[component(record)]
pub struct Needs {
    pub clock: bool,
    pub random: bool,
}

#[derive(Debug, ComponentType, Lift)]
#[component(record)]
pub struct Setting {
    pub key: String,
    pub default: Option<String>,
}

#[derive(Debug, ComponentType, Lift)]
#[component(record)]
pub struct StateRule {
    pub settings: Vec<Setting>,
    pub consequence: String,
}

#[derive(Debug, ComponentType, Lift)]
#[component(record)]
pub struct Description {
    pub properties: Vec<Property>,
    pub layout: Layout,
    pub fields: Vec<Field>,
    #[component(name = "other-fields")]
    pub other_fields: OtherFields,
    pub tagged: Option<Action>,
    pub condition: Option<String>,
    pub types: Option<WantedTypes>,
    pub needs: Option<Needs>,
    #[component(name = "state-rules")]
    pub state_rules: Vec<StateRule>,
    #[component(name = "table-warning")]
    pub table_warning: Option<String>,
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

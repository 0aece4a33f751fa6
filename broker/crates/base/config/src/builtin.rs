//! Describes the first-party plugins that a binary contains.
//!
//! Only the binary depends on `millrace-builtins`, which has their components, and passes the list on. So a change of a
//! plugin or an SDK compiles no other crate again.

use millrace_model::ContentHash;
use std::fmt;

pub use crate::optional::OPTIONAL;

/// The end of the versions of a first-party plugin whose name users can have, too. They cannot push such a version.
pub const BUILTIN_SUFFIX: &str = "+builtin";

// The broker runs these plugins for features of its own. It uses nothing of them that a user's plugin could not have.
/// The plugin for the steps of a query that have no state.
pub const QUERY_STEP: &str = "sql";
/// The plugin for those that have one.
pub const QUERY_STEP_WITH_STATE: &str = "sql-aggregate";
/// The plugin that evaluates the condition of a search.
pub const CONDITION: &str = "filter-fields";
/// The plugin that converts Avro and Protobuf with the schemas in the config of a connector.
pub const SCHEMA_CONVERTER: &str = "convert-schema";

/// A first-party plugin.
#[derive(Clone, Copy)]
pub struct Builtin {
    /// Its name.
    pub name: &'static str,
    /// Its version.
    pub version: &'static str,
    /// The hash of its component.
    pub hash: ContentHash,
    /// Its component.
    pub component: &'static [u8],
}

impl fmt::Debug for Builtin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{} ({} bytes)", self.name, self.version, self.component.len())
    }
}

/// Returns the built-in plugin of which an entry of the plugin store is a version, unless that is a user's.
pub fn first_party<'a>(builtins: &'a [Builtin], name: &str, version: &str) -> Option<&'a Builtin> {
    let is_reserved = |builtin: &Builtin| !builtin.version.ends_with(BUILTIN_SUFFIX);
    builtins.iter().find(|it| it.name == name && (is_reserved(it) || version.ends_with(BUILTIN_SUFFIX)))
}

//! The topic configs that say which schemas the records have.

use crate::migration::Rule;
use crate::{Image, Topic};
use std::collections::BTreeMap;

/// The configs that a view can have: the format of keys and that of values.
pub const VIEW_KEYS: [&str; 2] = ["millrace.key.format", "millrace.value.format"];

impl Image {
    /// Returns true if a change of the configs of a view has only its formats.
    pub(crate) fn changes_formats(&self, view: &Topic, set: &BTreeMap<String, Option<String>>) -> bool {
        let mut keys = set.keys().chain(view.config.keys()).peekable();
        self.version.has(Rule::Schemas) && keys.peek().is_some() && keys.all(|key| VIEW_KEYS.contains(&key.as_str()))
    }
}

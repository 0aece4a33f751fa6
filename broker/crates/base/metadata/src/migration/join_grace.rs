//! Keeps an inner `join` without `grace` from using the floor up to metadata version 13.
//!
//! The nodes of the last release lack the functions for the floor, so the plugin would fail on every record there.

use crate::{Attachment, MetadataVersion};
use serde_json::{Map, Value};

impl Attachment {
    /// Gives a new attachment the grace period without which not all nodes of a cluster at `version` could run it.
    pub fn imply_grace(&mut self, version: MetadataVersion) {
        let plugin = &self.plugin;
        let can_use_floor = plugin.name == "join" && plugin.is_marked_built_in() && !plugin.is_early_built_in();
        if version >= MetadataVersion::V14 || !can_use_floor {
            return;
        }
        let Ok(mut config) = serde_json::from_str::<Map<String, Value>>(&self.config) else { return };
        let is_inner = config.get("kind").is_none_or(|kind| kind == "inner");
        if is_inner && !config.contains_key("grace") {
            config.insert("grace".to_owned(), Value::from("0s"));
            self.config = Value::Object(config).to_string();
        }
    }
}

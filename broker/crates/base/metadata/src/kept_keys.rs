//! What is known about the keys that plugins return, and about the reach of their tombstones.

use crate::{Attachment, Topic};

/// The config that lets the broker repeat a tombstone in the other partitions that have its key.
pub const DELETE_SCOPE: &str = "millrace.delete.scope";

/// The first-party plugins that change no key with any config. The broker checks that, as it does for `repartition = false`.
const KEEP_KEYS: [&str; 16] = [
    "add-headers",
    "cast-fields",
    "encrypt-fields",
    "encrypt-per-person",
    "enrich",
    "enrich-as-of",
    "filter-fields",
    "flatten",
    "mask-fields",
    "project-fields",
    "rename-fields",
    "sample",
    "split",
    "timestamp",
    "unwrap-debezium",
    "validate-json",
];

/// Returns true if the plugin with this name in the plugin store needs no `repartition = false`.
pub fn is_known_to_keep_keys(name: &str) -> bool {
    KEEP_KEYS.contains(&name)
}

impl Attachment {
    /// Returns true if it gives each record the key that it has got.
    pub fn keeps_keys(&self) -> bool {
        // The planner writes the config without spaces, and quotes in the text of a query are escaped.
        let is_query_on_values = self.plugin.name == "sql" && self.config.contains(r#""key":"Unchanged""#);
        is_query_on_values || is_known_to_keep_keys(&self.plugin.name)
    }
}

impl Topic {
    /// Returns true if its own plugins, or those of a view, give each record the key that it has got.
    pub fn keeps_keys(&self) -> bool {
        self.attachments.iter().all(Attachment::keeps_keys)
    }
}

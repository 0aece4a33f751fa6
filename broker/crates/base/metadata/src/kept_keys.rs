//! What is known about the keys that plugins return.

use crate::{Attachment, Topic};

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

impl Topic {
    /// Returns true if its own plugins, or those of a view, give each record the key that it has got.
    pub fn keeps_keys(&self) -> bool {
        // The planner writes the config without spaces, and quotes in the text of a query are escaped.
        let is_query_on_values =
            |it: &Attachment| it.plugin.name == "sql" && it.config.contains(r#""key":"Unchanged""#);
        self.attachments.iter().all(|it| is_known_to_keep_keys(&it.plugin.name) || is_query_on_values(it))
    }
}

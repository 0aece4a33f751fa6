//! Tells built-in plugins from those of users where the plugin store lacks [`Plugin::built_in`].
//!
//! Up to metadata version 13, an entry is built in if it has one of the [`RESERVED`] names, or if its version ends with
//! [`MARK`]. Nodes of the last release decide by that, so a cluster at that version still gets such entries. The
//! attachments that name them keep these versions.

use crate::{Image, MetadataVersion, Plugin, PluginReference};

/// No user could push a version with this end.
const MARK: &str = "+builtin";

/// The built-in plugins whose versions have no mark. The list is closed.
const RESERVED: [&str; 36] = [
    "add-headers",
    "cast-fields",
    "connect-transforms",
    "convert-schema",
    "count-by-window",
    "dedupe",
    "encrypt-fields",
    "enrich",
    "file-sink",
    "file-source",
    "filter-fields",
    "flatten",
    "hash-fields",
    "http-sink",
    "http-source",
    "jq",
    "mask-fields",
    "mqtt-sink",
    "mqtt-source",
    "object-sink",
    "object-source",
    "postgres-cdc",
    "postgres-sink",
    "project-fields",
    "rate-limit",
    "redis-sink",
    "rename-fields",
    "route-by-field",
    "sample",
    "set-key",
    "split",
    "syslog-source",
    "timestamp",
    "unwrap-debezium",
    "validate-json",
    "validate-schema",
];

/// The first version of the built-in plugins that no release before metadata version 14 has.
const FIRST_OF_V14: [u64; 3] = [1, 0, 7];

fn plain(version: &str) -> &str {
    version.strip_suffix(MARK).unwrap_or(version)
}

impl PluginReference {
    /// Returns true if its name and its version alone show that it is built in.
    pub fn is_marked_built_in(&self) -> bool {
        is_marked(&self.name, &self.version)
    }

    /// Returns true if it is a built-in plugin of an earlier release. The version of a user's file has a hash, so it
    /// is not all numbers.
    pub(super) fn is_early_built_in(&self) -> bool {
        let numbers: Result<Vec<u64>, _> = self.plain_version().split('.').map(str::parse).collect();
        self.is_marked_built_in() && numbers.is_ok_and(|numbers| numbers[..] < FIRST_OF_V14[..])
    }

    /// Returns its version as a file names it.
    pub fn plain_version(&self) -> &str {
        plain(&self.version)
    }
}

fn is_marked(name: &str, version: &str) -> bool {
    version.ends_with(MARK) || RESERVED.contains(&name)
}

impl Plugin {
    /// Returns true if it is a version of a plugin that is part of Millrace.
    pub fn is_built_in(&self) -> bool {
        self.built_in || is_marked(&self.name, &self.version)
    }

    /// Returns its version as a file names it.
    pub fn plain_version(&self) -> &str {
        plain(&self.version)
    }
}

impl Image {
    /// Returns the entry under which this cluster stores a built-in plugin.
    ///
    /// It keeps a mark that it already has, so that its attachments do not change. It also gets one if a user's plugin
    /// has its name and its version.
    pub fn entry_for_built_in(&self, plugin: Plugin) -> Plugin {
        let has_flags = self.version >= MetadataVersion::V14;
        let marked = format!("{}{MARK}", plugin.version);
        let is_taken = self.plugin(&plugin.name, &plugin.version).is_some_and(|stored| !stored.is_built_in());
        let is_plain = has_flags && !is_taken && self.plugin(&plugin.name, &marked).is_none();
        if is_plain || RESERVED.contains(&plugin.name.as_str()) {
            Plugin { built_in: has_flags, ..plugin }
        } else {
            Plugin { version: marked, ..plugin }
        }
    }
}

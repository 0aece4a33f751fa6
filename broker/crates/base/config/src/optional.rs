//! The names of the optional plugins, which this crate shares with the build script of `millrace-builtins`.

/// The plugins in `plugins/optional/`. The packages contain them, and a plain build from source does not.
pub const OPTIONAL: [&str; 5] = ["convert-schema", "jq", "object-sink", "object-source", "validate-schema"];

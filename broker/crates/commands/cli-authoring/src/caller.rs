//! The caller of a plugin that runs on this machine. It is whoever the user says, because the plugin gets only records that the user can read.

use clap::Args;
use millrace_plugin_host::CallerIdentity;
use serde::Deserialize;
use std::sync::Arc;

/// The options that name the caller.
#[derive(Clone, Debug, Default, Args)]
pub struct CallerOptions {
    /// The user that plugins on this machine get as their caller, such as alice; by default they get none
    #[arg(long = "caller", value_name = "NAME")]
    caller: Option<String>,
    /// A group of that user; can be repeated
    #[arg(long = "caller-group", value_name = "NAME", requires = "caller")]
    caller_groups: Vec<String>,
}

impl CallerOptions {
    pub(crate) fn identity(&self) -> Option<Arc<CallerIdentity>> {
        self.caller.clone().map(|name| JsonCaller { name, groups: self.caller_groups.clone() }.identity())
    }
}

/// The caller of a record in `test/input.jsonl`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a caller such as {\"name\": \"alice\", \"groups\": [\"sales\"]}")]
pub struct JsonCaller {
    name: String,
    #[serde(default)]
    groups: Vec<String>,
}

impl JsonCaller {
    /// The name may be written as a principal.
    pub(crate) fn identity(&self) -> Arc<CallerIdentity> {
        let name = self.name.strip_prefix("User:").unwrap_or(&self.name);
        Arc::new(CallerIdentity::new(&format!("User:{name}"), &self.groups))
    }
}

//! Policies and hooks.

use crate::AttachmentInfo;
use millrace_metadata::{Hook, HookKind, HookLimits, Policy};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyInfo {
    /// Its name.
    pub name: String,
    /// The names of its topics, in which `*` stands for any text.
    pub topics: Vec<String>,
    /// The names of the topics that it leaves out.
    pub except: Vec<String>,
    /// Policies with lower numbers run earlier.
    pub order: i32,
    /// Its plugins in the order in which they run.
    pub plugins: Vec<AttachmentInfo>,
    /// The topics that it reaches now.
    pub reach: PolicyReach,
}

/// The topics that a policy reaches, as far as the caller may describe them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyReach {
    /// The name of the policy.
    pub policy: String,
    /// The number of the topics.
    pub count: usize,
    /// The names of the first thousand.
    pub topics: Vec<String>,
}

impl PolicyReach {
    /// Maximum number of names.
    pub const MAX_NAMES: usize = 1000;
}

/// A policy of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicPolicy {
    /// Its name.
    pub name: String,
    /// Its plugins in the order in which they run.
    pub plugins: Vec<AttachmentInfo>,
}

impl From<&Policy> for TopicPolicy {
    fn from(policy: &Policy) -> Self {
        Self { name: policy.name.clone(), plugins: policy.attachments.iter().map(AttachmentInfo::from).collect() }
    }
}

/// A hook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HookInfo {
    /// Its name.
    pub name: String,
    /// What it decides.
    pub kind: HookKind,
    /// `name@version`.
    pub plugin: String,
    /// The plugin's config without its secrets.
    pub config: serde_json::Value,
    /// The addresses to which it can connect.
    pub network: Vec<String>,
    /// The limits of each instance and call.
    pub limits: HookLimits,
    /// The longest time for which an answer is used, in milliseconds.
    pub cache_ms: u64,
}

/// The query of `DELETE /v1/hooks/NAME`.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeleteHookQuery {
    /// Whether a secrets hook is deleted even if plugins or connectors refer to it. They then fail at their next start.
    pub allow_removal: bool,
}

impl From<&Hook> for HookInfo {
    fn from(hook: &Hook) -> Self {
        Self {
            name: hook.name.clone(),
            kind: hook.kind,
            plugin: hook.plugin.to_string(),
            config: millrace_secrets::hide(&hook.config, None),
            network: hook.grants.network.clone(),
            limits: hook.limits,
            cache_ms: hook.cache_ms,
        }
    }
}

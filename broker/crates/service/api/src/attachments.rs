//! The list of attached plugins.

use crate::{AttachmentInfo, Revision, UnansweredBroker};
use millrace_metrics::PluginUsage;
use millrace_problems::Problem;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The plugins that `GET /v1/attachments` lists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AttachmentFilter {
    /// Only those in the file of this topic, which includes the plugins behind its internal topics.
    pub topic: Option<String>,
}

/// A part of the list of attached plugins.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AttachmentsAnswer {
    /// The halted plugins, and then the others. Both are ordered by topic and by their order in it.
    pub attachments: Vec<AttachmentStatus>,
    /// The brokers that have not answered. Their figures and their problems are missing.
    pub unanswered: Vec<UnansweredBroker>,
}

/// An attached plugin with its state and its figures.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AttachmentStatus {
    /// Its topic.
    pub topic: String,
    /// Its index among the plugins of that topic, from 0.
    pub position: usize,
    /// Its name at the follow stage, and otherwise that of the plugin.
    pub name: String,
    /// What a step of a query does, such as "join orders with customers".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// Its settings.
    pub info: AttachmentInfo,
    /// True if an operator has paused it.
    pub paused: bool,
    /// True if one of its problems stops records.
    pub halted: bool,
    /// Its problems. The plugins at the stages produce and fetch halt together.
    pub problems: Vec<Problem>,
    /// What it has done since the brokers started it. It is null if none has started it.
    pub usage: Option<PluginUsage>,
    /// Identifies this state, for the parameter `expect` of a change.
    #[serde(default)]
    pub revision: Revision,
}

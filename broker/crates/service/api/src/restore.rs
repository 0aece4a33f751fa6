//! Restores of deleted topics from the bucket.

use millrace_model::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Selects a restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RestorePoint {
    /// The one with this number.
    Number(u64),
    /// The last one at or before this time, in milliseconds since 1970.
    Time(i64),
}

/// The body of `POST /v1/topics/NAME/restore`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RestoreTopicRequest {
    /// The name of the new topic. The default is the former one.
    pub name: Option<String>,
    /// The restore point. The default is the last one before the topic was deleted, unless several had its name.
    pub point: Option<RestorePoint>,
    /// Whether the restore is only checked and described.
    pub dry_run: bool,
    /// Whether groups and queues do not get their offsets back.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_offsets: bool,
}

/// The response to a [`RestoreTopicRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestoreTopicAnswer {
    /// The name of the new topic.
    pub topic: String,
    /// The number of the restore point.
    pub point: u64,
    /// Its time in milliseconds since 1970.
    pub time_ms: i64,
    /// The number of partitions.
    pub partitions: usize,
    /// The plugins that the topic gets, as `name@version`.
    pub plugins: Vec<String>,
    /// The size of the records that are copied so far, in bytes.
    pub copied_bytes: u64,
    /// Whether the topic exists. Until then, the same request to the same node returns the progress.
    pub done: bool,
    /// What the new topic lacks.
    pub warnings: Vec<Message>,
    /// The consumer groups that get their offsets back. It is empty while the copy runs, like `queues` and `lost`.
    #[serde(default)]
    pub groups: Vec<String>,
    /// The share groups that get their start offsets back.
    #[serde(default)]
    pub queues: Vec<String>,
    /// The records of which the bucket has no intact copy. A dry run does not look for them.
    #[serde(default)]
    pub lost: Vec<LostOffsets>,
}

/// Offsets of a restored topic whose records are lost. Their readers get an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LostOffsets {
    /// The partition.
    pub partition: i32,
    /// The first offset.
    pub first_offset: i64,
    /// The last one.
    pub last_offset: i64,
}

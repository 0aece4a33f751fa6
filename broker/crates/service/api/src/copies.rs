//! Where the data of a topic is, and for how long.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response to `GET /v1/topics/NAME/copies`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicCopies {
    /// The topic's own log, and every place to which the cluster copies its records.
    pub copies: Vec<DataCopy>,
    /// The milliseconds after which a deleted row is in none of them. It is null if one has no such time.
    pub erased_within_ms: Option<u64>,
}

/// A place that has data of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DataCopy {
    /// What it is.
    pub kind: CopyKind,
    /// Its name. It is null for the bucket, and for one that the caller may not see.
    pub name: Option<String>,
    /// The milliseconds after the deletion of a row at which no file of it has that row. It is null if nothing limits that.
    pub erased_within_ms: Option<u64>,
    /// The settings that make up this time, or what it would need.
    pub reason: String,
}

/// The kinds of such places.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CopyKind {
    /// The topic itself, or an output of its plugins and queries.
    Topic,
    /// The changelog of a state.
    State,
    /// A topic between two steps, or one for redriven records.
    InternalTopic,
    /// A dead-letter topic.
    DeadLetters,
    /// The lines that plugins have logged.
    PluginLogs,
    /// An Iceberg table.
    IcebergTable,
    /// A connector that writes to another system.
    Sink,
    /// The cluster's bucket, with its restore points.
    Bucket,
}

impl CopyKind {
    /// Returns its name in text for people.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::State => "state",
            Self::InternalTopic => "internal topic",
            Self::DeadLetters => "dead letters",
            Self::PluginLogs => "plugin logs",
            Self::IcebergTable => "Iceberg table",
            Self::Sink => "sink",
            Self::Bucket => "bucket",
        }
    }
}

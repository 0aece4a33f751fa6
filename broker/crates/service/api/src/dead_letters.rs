//! Dead-letter topics and their records. The schemas keep the names that released OpenAPI descriptions have.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A topic that gets dead letters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeadLetterTopicInfo {
    /// Its name.
    pub topic: String,
    /// False until it is created, which may happen with its first dead letter.
    pub exists: bool,
    /// What writes to it, as far as the caller may see those configs.
    pub sources: Vec<DeadLetterSource>,
    /// The dead letters that no redrive has passed. It is null if the caller may not read the topic, or with
    /// `unanswered`.
    pub waiting: Option<u64>,
    /// False if `waiting` may be too large, because not all dead letters are counted yet. Further requests count on.
    pub exact: bool,
    /// Why the dead letters cannot be counted now.
    pub unanswered: Option<String>,
}

/// A plugin, a connector or a queue that writes dead letters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LetterSource")]
pub struct DeadLetterSource {
    /// What it is.
    pub kind: DeadLetterSender,
    /// The plugin as `name@version`, the connector or the share group.
    pub name: String,
    /// The topic of a plugin.
    pub topic: Option<String>,
}

/// What has failed on a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "LetterSender")]
pub enum DeadLetterSender {
    /// A plugin at the produce stage.
    Produce,
    /// A plugin at the follow stage.
    Follow,
    /// A source connector.
    Source,
    /// A sink connector.
    Sink,
    /// A share group.
    Queue,
}

/// What the headers of a dead letter say. Whoever may write to its topic can forge them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LetterInfo")]
pub struct DeadLetterInfo {
    /// What has failed on the record.
    pub kind: DeadLetterSender,
    /// The plugin as `name@version`, the connector or the share group.
    pub name: String,
    /// Why it has failed.
    pub reason: String,
    /// The topic of the record.
    pub topic: String,
    /// Its partition. The record of a source has none.
    pub partition: Option<i32>,
    /// Its offset, unless it was never stored.
    pub offset: Option<i64>,
    /// Its timestamp.
    pub timestamp: i64,
    /// False if the dead letter has only a part of the record, or none.
    pub whole: bool,
    /// Whether it waits for a redrive.
    pub state: DeadLetterState,
}

/// Whether a dead letter waits for a redrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "LetterState")]
pub enum DeadLetterState {
    /// The next redrive gets it.
    Waiting,
    /// A redrive has sent it back.
    Redriven,
    /// It was discarded, or a redrive has left it out.
    Discarded,
    /// The coordinator that has the progress of redrives does not answer, or no longer knows which of the two has happened.
    Unknown,
}

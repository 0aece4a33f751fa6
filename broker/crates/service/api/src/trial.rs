//! Trials: what the plugins of a topic file would make of stored records.

use crate::{ApplyRequest, HeaderInfo, Payload, RecordInfo, RecordsQuery};
use millrace_metadata::{FaultPolicy, Stage};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The body of `POST /v1/topics/NAME/trial`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TrialRequest {
    /// The topic file, as a plan takes it.
    pub bundle: ApplyRequest,
    /// The stored records that are used. Without it, they are the last 20. `limit` is 20 by default, and 100 at most.
    #[serde(default)]
    pub records: Option<RecordsQuery>,
    /// A dead-letter topic whose dead letters are used instead of the records of the topic.
    #[serde(default)]
    pub dead_letters: Option<String>,
}

/// The results of a trial.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrialAnswer {
    /// The pipelines of the file: the plugins at the produce stage or fetch together, and each one at the follow stage.
    pub pipelines: Vec<TrialPipeline>,
    /// The records, oldest first.
    pub records: Vec<TrialRecord>,
    /// The cursor for further records.
    pub next: String,
    /// With the order newest, the cursor for the same records, although newer ones have arrived.
    pub again: Option<String>,
    /// True if a query defines the topic. `POST /v1/sql` tries that one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_query: bool,
    /// How the trial differs from what would happen after an apply.
    pub notes: Vec<String>,
}

/// Plugins that get a record one after the other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrialPipeline {
    /// Their stage.
    pub stage: Stage,
    /// The name of a plugin at the follow stage.
    pub name: Option<String>,
    /// The plugins as `name@version`.
    pub plugins: Vec<String>,
    /// What the trial leaves out for these plugins, such as their state. The `notes` of the trial have this, too.
    #[serde(default)]
    pub left_out: Vec<String>,
    /// The paths in their configs that none of the records has had. They may be misspelt.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent_fields: Vec<String>,
    /// What it returns if no further record comes, so that open windows are closed and timers fire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_end: Option<TrialResult>,
}

/// A stored record, and what becomes of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrialRecord {
    /// The record, or the dead letter that has it.
    pub stored: RecordInfo,
    /// Its topic, if that is another input of an aggregate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input: Option<String>,
    /// The result of each pipeline, in their order.
    pub results: Vec<TrialResult>,
}

/// What a pipeline makes of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrialResult {
    /// The outcome.
    pub outcome: TrialOutcome,
    /// The first 20 records that it returns. Typed keys and values are JSON.
    pub records: Vec<TrialOutput>,
    /// The number of all that it returns.
    pub record_count: u64,
    /// Why the record was refused or not run.
    pub refusals: Vec<TrialRefusal>,
}

/// What becomes of a record in a pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TrialOutcome {
    /// It stays as it is.
    Kept,
    /// It becomes another record, or several.
    Changed,
    /// It has no result.
    Dropped,
    /// A plugin has refused it or has failed on it, or it does not fit a schema. It has no result.
    Refused,
    /// It does not reach the pipeline, or the plugins could not run.
    NotRun,
}

/// A record that a pipeline returns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrialOutput {
    /// The outputs that get it, at the follow stage.
    pub to: Vec<String>,
    /// Its time in milliseconds since 1970.
    pub timestamp: i64,
    /// Its key.
    pub key: Payload,
    /// Its value.
    pub value: Payload,
    /// Its first 100 headers.
    pub headers: Vec<HeaderInfo>,
}

/// Why a record was refused or not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrialRefusal {
    /// The plugin as `name@version`, if one is the cause.
    pub plugin: Option<String>,
    /// The fault policy of that plugin.
    pub on_fault: Option<FaultPolicy>,
    /// The reason.
    pub reason: String,
}

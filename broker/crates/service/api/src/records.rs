//! Records that are posted to a topic, and look-ups in states and in compacted topics.

use crate::RecordInfo;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The query of `POST /v1/topics/NAME/records`.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Destination {
    /// The key of all records.
    pub key: Option<String>,
    /// The partition. Without it, the key decides.
    pub partition: Option<i32>,
    /// The key and the values for a typed topic are exact JSON, as a read with `exact` returns it.
    #[serde(default)]
    pub exact: bool,
}

/// Posted records that all in-sync replicas have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IngestAnswer {
    /// The offset of the first.
    pub offset: i64,
    /// Their partition.
    pub partition: i32,
    /// Their number.
    pub records: usize,
    /// Their topic.
    pub topic: String,
}

/// The query of `GET /v1/topics/TOPIC/plugins/NAME/state` and of `GET /v1/topics/TOPIC/keys`.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StateQuery {
    /// Only this partition.
    pub partition: Option<i32>,
    /// Only this key.
    pub key: Option<String>,
    /// Only keys that begin with this.
    pub prefix: Option<String>,
    /// Only this key and greater ones.
    pub from: Option<String>,
    /// Only greater keys.
    pub after: Option<String>,
    /// Only smaller keys.
    pub before: Option<String>,
    /// The keys in the other parameters are hexadecimal digits.
    #[serde(default)]
    pub hex: bool,
    /// The maximum number of entries, from 1 to 1,000, which is the default.
    pub limit: Option<u32>,
    /// Continues an earlier response: its [`StateAnswer::next`].
    pub next: Option<String>,
}

/// A part of the committed state of an aggregate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StateAnswer {
    /// False if there are further entries.
    pub complete: bool,
    /// The entries, by partition and key.
    pub entries: Vec<StateEntry>,
    /// The partition and the key of the last entry as `PARTITION:HEX`, unless the response is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// How far the entries reflect each partition.
    #[serde(default)]
    pub offsets: Vec<ReflectedOffset>,
}

/// The last records of some keys of a compacted topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeysAnswer {
    /// False if there may be further records.
    pub complete: bool,
    /// The records, by key and partition. None is a tombstone.
    pub records: Vec<RecordInfo>,
    /// Continues after the last record, unless the response is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// How far the records reflect each partition.
    pub offsets: Vec<ReflectedOffset>,
}

/// How far the answer to a look-up reflects a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReflectedOffset {
    /// The partition.
    pub partition: i32,
    /// The answer reflects the committed records before this offset of the topic, or of the changelog of a state.
    pub offset: i64,
    /// A state reflects the records before this offset of the topic to which its aggregate is attached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_offset: Option<i64>,
}

/// How far a node has built an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IndexProgress {
    /// The offsets that it has read.
    pub read: u64,
    /// All offsets that it has to read.
    pub total: u64,
}

/// One key of a state. Key and value have the form of [`as_json`](crate::as_json).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StateEntry {
    /// The stream time at which the key is deleted.
    pub expires: Option<i64>,
    /// The key.
    pub key: Value,
    /// The partition whose state has it.
    pub partition: i32,
    /// The value.
    pub value: Value,
}

//! Records that are read over HTTP.

use crate::DeadLetterInfo;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The records that a request asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RecordsQuery {
    /// Only this partition.
    pub partition: Option<i32>,
    /// Which records come first.
    pub order: RecordOrder,
    /// The end of the partitions at which reading begins. The default is the one at which the order begins.
    pub from: Option<PartitionEnd>,
    /// Begins at this offset of each partition.
    pub offset: Option<i64>,
    /// Begins at this time, in milliseconds since 1970. With the order `newest`, the records are those before it.
    pub time: Option<i64>,
    /// Continues at the `next` or the `newer` of a response. It replaces all parameters above.
    pub cursor: Option<String>,
    /// Ends before this offset of each partition. It needs the order `oldest`, and must be repeated with a cursor.
    pub until: Option<i64>,
    /// The maximum number of records. A response has 100 by default and 1,000 at most; a stream has no limit by
    /// default.
    pub limit: Option<u32>,
    /// Only the records that meet this condition of the plugin `filter-fields`.
    #[serde(rename = "where")]
    pub condition: Option<String>,
    /// Only the records that have this text in their key, their value or a header: in any letter case, and also if JSON
    /// has it with escapes.
    pub text: Option<String>,
    /// Only the dead letters that no redrive has passed.
    pub waiting: bool,
    /// The bytes after which a key or a value is cut: 16,384 by default, and 1,048,576 at most.
    pub max_bytes: Option<u32>,
    /// Returns typed keys and values as exact JSON, with their schema, message type and union branches.
    pub exact: bool,
    /// How keys are decoded, for the response and for a search.
    pub key_decoder: PayloadDecoder,
    /// How values are decoded.
    pub value_decoder: PayloadDecoder,
    /// Answers with a stream of events, as `Accept: text/event-stream` does.
    pub stream: bool,
    /// Answers with a stream that waits for new records at the end.
    pub follow: bool,
}

/// The order of records: by offset within a partition, and by timestamp between partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RecordOrder {
    /// The oldest record comes first.
    #[default]
    Oldest,
    /// The newest record comes first.
    Newest,
}

/// One end of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PartitionEnd {
    /// Its first record.
    Beginning,
    /// The offset after its last committed record.
    End,
}

/// The query for one record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RecordQuery {
    /// Answers with the stored bytes of the key or the value, as a file.
    pub download: Option<RecordPart>,
    /// The bytes after which a key or a value is cut: 1,048,576 by default and at most.
    pub max_bytes: Option<u32>,
    /// Returns typed keys and values as exact JSON, with their schema, message type and union branches.
    pub exact: bool,
    /// How keys are decoded.
    pub key_decoder: PayloadDecoder,
    /// How values are decoded.
    pub value_decoder: PayloadDecoder,
}

/// How the bytes of a key or a value are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PayloadDecoder {
    /// With the schema that they name, or else as JSON, text or binary.
    #[default]
    Auto,
    /// As UTF-8, with U+FFFD in place of other bytes.
    Text,
    /// As they are stored, in Base64.
    Binary,
    /// As a signed big-endian integer of 2, 4 or 8 bytes.
    Integer,
    /// As a big-endian floating-point number of 4 or 8 bytes.
    Float,
    /// As a record of `__consumer_offsets`, `__transaction_state` or `__share_group_state`.
    Internal,
}

/// The key or the value of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RecordPart {
    /// The key.
    Key,
    /// The value.
    Value,
}

/// Some records, and where to continue. The event `end` of a stream has this form, without records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecordsAnswer {
    /// The records. A response that is not complete may have none, if its time was over.
    pub records: Vec<RecordInfo>,
    /// The cursor that continues in the same order.
    pub next: String,
    /// With the order `newest`, the cursor for the records after the place at which the request began, oldest first.
    pub newer: Option<String>,
    /// True if no records are left in this order for now.
    pub complete: bool,
    /// How far the request has got.
    pub progress: ReadProgress,
    /// The open transactions behind which further records wait. A stream does not have them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open_transactions: Vec<crate::OpenTransaction>,
}

/// How far a request has got. In a stream, it is the event `progress`, and the numbers count from its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReadProgress {
    /// The offsets that it has passed. Some offsets have no record.
    pub scanned: u64,
    /// These, and the offsets that are left.
    pub total: u64,
    /// The bytes that it has fetched.
    pub scanned_bytes: u64,
    /// The records that it has returned.
    pub matched: u64,
    /// The records that it has left out, because they cannot be read or the condition cannot judge them.
    pub skipped: u64,
    /// The first ten of those.
    pub skipped_records: Vec<SkippedRecord>,
    /// The partitions that cannot be read now. The cursor keeps their places.
    pub unanswered: Vec<UnansweredPartitions>,
    /// The time for which the caller's `consumer_byte_rate` allows no further fetch, in milliseconds.
    pub throttled_ms: u64,
}

/// A record that was left out, or the first of several.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SkippedRecord {
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// Why it was left out.
    pub reason: String,
}

/// Partitions that cannot be read for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnansweredPartitions {
    /// Their numbers.
    pub partitions: Vec<i32>,
    /// The reason.
    pub reason: String,
}

/// A stored record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecordInfo {
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// Its time in milliseconds since 1970, or -1.
    pub timestamp: i64,
    /// Its key.
    pub key: Payload,
    /// Its value. That of a tombstone has the encoding `null`.
    pub value: Payload,
    /// Its first 100 headers.
    pub headers: Vec<HeaderInfo>,
    /// The number of all its headers.
    pub header_count: u64,
    /// Its bytes without compression.
    pub size: u64,
    /// Where and why it has failed, if it is a dead letter.
    pub dead_letter: Option<DeadLetterInfo>,
}

/// A header of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HeaderInfo {
    /// Its name. After 256 bytes it ends with `…`.
    pub name: String,
    /// Its value. It is cut after a sixteenth of `max_bytes`, but not before 256 bytes.
    pub value: Payload,
}

/// A key, a value or the value of a header. It is a text, so that no number in it is rounded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Payload {
    /// What `text` is.
    pub encoding: PayloadEncoding,
    /// The content. It is empty if the encoding is `null`.
    pub text: String,
    /// The stored bytes.
    pub size: u64,
    /// True if `text` is only the beginning.
    pub truncated: bool,
    /// The schema with which it was decoded.
    pub schema_id: Option<i32>,
    /// Why it is shown as it is stored, and not decoded.
    pub problem: Option<String>,
}

/// What the text of a key or a value is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PayloadEncoding {
    /// There is none.
    Null,
    /// JSON, as it is stored.
    Json,
    /// Other UTF-8.
    Text,
    /// Any other bytes, in Base64.
    Binary,
    /// The JSON of a value with an Avro schema.
    Avro,
    /// The JSON of a Protobuf message.
    Protobuf,
    /// JSON with a JSON Schema, without its frame.
    JsonSchema,
}

/// The body of `POST /v1/topics/NAME/produce`: one record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ProduceRequest {
    /// Its key, if it has one.
    pub key: Option<PayloadInput>,
    /// Its value. Only a tombstone has none.
    pub value: Option<PayloadInput>,
    /// True for a record without a value.
    pub tombstone: bool,
    /// Its headers.
    pub headers: Vec<HeaderInput>,
    /// Its partition. Without it, the key decides.
    pub partition: Option<i32>,
    /// The key and the value for a typed topic are exact JSON, as a read with `exact` returns it.
    pub exact: bool,
}

/// A header of a new record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HeaderInput {
    /// Its name.
    pub name: String,
    /// Its value, if it has one.
    #[serde(default)]
    pub value: Option<PayloadInput>,
}

/// A key, a value or the value of a header of a new record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PayloadInput {
    /// The text of JSON, which is checked. A typed topic encodes it with its schema.
    Json(String),
    /// Any text. A typed topic encodes it with its schema, too.
    Text(String),
    /// Bytes in Base64, which are stored as they are.
    Base64(String),
}

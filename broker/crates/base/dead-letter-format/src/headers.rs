//! The names of the headers that make a record a dead letter.

/// The headers of the dead letter of a plugin, in this order.
pub const PLUGIN_HEADERS: [&str; 6] = [
    "millrace.topic",
    "millrace.partition",
    "millrace.offset",
    "millrace.plugin",
    "millrace.component",
    "millrace.reason",
];

/// The headers of the dead letter of a connector that correspond to [`PLUGIN_HEADERS`].
pub const CONNECTOR_HEADERS: [&str; 6] = [
    "__connect.errors.topic",
    "__connect.errors.partition",
    "__connect.errors.offset",
    "__connect.errors.connector.name",
    "__connect.errors.class.name",
    "__connect.errors.exception.message",
];

/// Kafka's headers of the dead letter of a share group: the topic, the partition and the offset of its record, the
/// group, the number of deliveries, and why it was given up.
pub const QUEUE_HEADERS: [&str; 6] = [
    "__dlq.errors.topic",
    "__dlq.errors.partition",
    "__dlq.errors.offset",
    "__dlq.errors.group",
    "__dlq.errors.delivery.count",
    "__dlq.errors.message",
];

/// The first header that each kind of dead letter adds to its record. It names the topic.
pub const FIRST_HEADERS: [&str; 3] = [PLUGIN_HEADERS[0], CONNECTOR_HEADERS[0], QUEUE_HEADERS[0]];

/// The timestamp of the record, in decimal. A dead letter without this header has that timestamp itself.
pub const TIMESTAMP_HEADER: &str = "millrace.timestamp";
/// The last header of a dead letter without the key, value and headers of its record, which is only in its own topic.
pub const OMITTED_HEADER: &str = "millrace.omitted";

/// The header with a [`BatchMark`](crate::BatchMark), at the produce stage.
pub const BATCH_HEADER: &str = "millrace.batch";
/// The header with an [`AttachmentMark`](crate::AttachmentMark), at the follow stage.
pub const ATTACHMENT_HEADER: &str = "millrace.attachment";

/// The topic of a query and the name of its step that has failed, with a space between them.
pub const QUERY_HEADER: &str = "millrace.query";
/// The record that has caused the input of that step, as `TOPIC PARTITION:OFFSET`, if a single one has.
pub const SOURCE_HEADER: &str = "millrace.source";
/// If that input is a row of an earlier step: the names of its columns, as a JSON array with an array for each side.
pub const COLUMNS_HEADER: &str = "millrace.columns";
/// A word that identifies the meaning of these columns.
pub const LAYOUT_HEADER: &str = "millrace.layout";
/// The header of a mini-batch with the sources of its rows. `plugins/sql-steps/src/mini_batch.rs` has its format.
pub const ROW_SOURCES_HEADER: &str = "millrace.sql.sources";

/// The number of a connector's task.
pub(crate) const TASK_HEADER: &str = "__connect.errors.task.id";
/// The stage at which a connector has refused the record, by Kafka Connect's name for it.
pub(crate) const STAGE_HEADER: &str = "__connect.errors.stage";
/// The size of the value, if the dead letter of a connector has only the first bytes of the key and the value.
pub(crate) const TRUNCATED_HEADER: &str = "__connect.errors.truncated";

/// The id of the topic from which a share group has read the record. Kafka's dead letters lack it.
pub(crate) const TOPIC_ID_HEADER: &str = "millrace.topic-id";
/// The name that the record's header `millrace.deliver-at` gets, so that the dead letter is neither delayed nor
/// refused.
pub const WAS_DUE_HEADER: &str = "millrace.was-due-at";
/// The name that the record's header `millrace.expires-at` gets, so that the dead letter does not expire with it.
pub const WAS_EXPIRING_HEADER: &str = "millrace.was-expiring-at";

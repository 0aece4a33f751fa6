//! A record as a [`Mapper`](crate::Mapper) gets it, and what can become of it.

use millrace_model::record::encode::HeaderSource;
use millrace_model::{Offset, PartitionId, Timestamp};
use millrace_schema::connect::ConnectSchema;
use millrace_schema::{Datum, ValueError, Writer};
use thiserror::Error;

/// A record with its place.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// Its key.
    pub key: Content<'a>,
    /// Its value.
    pub value: Content<'a>,
    /// Its headers.
    pub headers: HeaderSource<'a>,
    /// Its timestamp.
    pub timestamp: Timestamp,
    /// The name of its topic.
    pub topic: &'a str,
    /// Its partition.
    pub partition: PartitionId,
    /// Its offset.
    pub offset: Offset,
    /// Whether its topic is compacted.
    pub is_compacted: bool,
    /// True if its order with the records of the table's other partitions is known. Only a truncation needs this.
    pub is_ordered: bool,
    /// Whether it is a dead letter, and so older than records that the table has.
    pub is_redriven: bool,
}

/// A key or a value.
#[derive(Clone, Copy, Debug)]
pub enum Content<'a> {
    /// The record has none.
    Null,
    /// Bytes without a schema, or a payload beside its schema as Kafka's `JsonConverter` writes it.
    Plain(&'a [u8]),
    /// Bytes with a schema of a registry.
    Registered(&'a Datum<'a>),
    /// The JSON of connectors. A key whose schema is a string is its text.
    Described {
        /// The JSON.
        json: &'a [u8],
        /// Its schema.
        schema: &'a ConnectSchema,
        /// The registered schema that it had before the transforms.
        writer: Option<&'a Writer>,
    },
}

/// What has become of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It has added changes.
    Changed,
    /// It concerns no row, such as a tombstone before the first row.
    Skipped,
}

/// The reason why a record has added no change.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RecordError {
    /// The record does not fit the table. The fault policy applies.
    #[error("{0}")]
    Refused(String),
    /// The table cannot take any record with this schema, so it must stop. The text has the way on.
    #[error("{0}")]
    Incompatible(String),
    /// It is a truncation without [`Record::is_ordered`]. The table must stop.
    #[error(
        "it truncates the table, but has no order with the rows of other topics or partitions; give each topic its own \
         table, or add t to skipped.operations of the source"
    )]
    UnorderedTruncation,
    /// The earlier changes would not fit the schema that it needs. The caller must write them, and begin new ones.
    #[error(
        "it drops columns, adds a default or sets the key, and must be the first result of its record; remove the transforms that split it"
    )]
    MustBeFirst,
}

impl From<ValueError> for RecordError {
    fn from(error: ValueError) -> Self {
        Self::Refused(error.to_string())
    }
}

//! The table format of Apache Iceberg, version 2: <https://iceberg.apache.org/spec/>.
//!
//! ```text
//! TableMetadata ─▶ Snapshot ─▶ manifest list ─▶ ManifestFile ─▶ ManifestEntry ─▶ DataFile
//!
//! Rows ─ParquetWriter─▶ bytes of a data file ─ParquetFile, RowGroupReader─▶ Rows
//! ```
//!
//! Invariants:
//! - Every function is pure. The caller does the I/O, and supplies times and ids.
//! - Columns and the fields of manifests are found by their ids, never by their names.
//! - [`Rows`], the bytes of keys and [`Partition`]s stay valid when a type is widened or a struct gains last fields.
//! - An error names the column, and never contains a value of a row. The caller adds the file or the table.

mod changes;
mod data;
mod default;
mod error;
mod key;
mod literal;
mod manifest;
mod metadata;
mod partition;
mod rows;
mod schema;
mod schema_json;
#[cfg(test)]
mod tests;
mod transform;
mod update;

pub use changes::{Changes, Lookup, Operation};
pub use data::deletes::{PositionDeleteWriter, position_delete, position_delete_schema};
pub use data::reader::{Footer, ParquetFile, RowGroup, RowGroupReader};
pub use data::writer::ParquetWriter;
pub use default::{DefaultValue, NOTE_SEPARATOR};
pub use error::FormatError;
pub use key::KeyColumns;
pub use literal::{Literal, decimal_from_bytes};
pub use manifest::entries::{read_manifest, write_manifest};
pub use manifest::list::{FieldSummary, ManifestContent, ManifestFile, read_manifest_list, write_manifest_list};
pub use manifest::{Content, DataFile, ManifestEntry, Metrics, Status};
pub use metadata::{
    MAIN_BRANCH, MetadataLogEntry, RefKind, Snapshot, SnapshotId, SnapshotLogEntry, SnapshotRef, TableMetadata,
};
pub use partition::{Partition, PartitionField, PartitionSpec, PartitionTerm, Partitioner};
pub use rows::{Cell, Mark, Rows, Span};
pub use schema::{Field, FieldId, Schema, Type};
pub use transform::Transform;
pub use update::{Commit, LAST_ADDED, Requirement, Update};

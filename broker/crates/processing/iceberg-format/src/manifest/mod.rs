//! Manifests, which list the files of a table, and manifest lists, which list the manifests of a snapshot.

mod avro;
mod container;
pub mod entries;
pub mod list;
mod tuple;

use crate::{FieldId, Partition, SnapshotId};

/// What a file holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Content {
    /// Rows.
    #[default]
    Data = 0,
    /// The files and positions of deleted rows.
    PositionDeletes = 1,
    /// The values of deleted rows. Only other engines write them.
    EqualityDeletes = 2,
}

/// The statistics of the columns of a file. Nothing is known about a column that is not listed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metrics {
    /// The bytes in the file.
    pub column_sizes: Vec<(FieldId, u64)>,
    /// The number of values, with nulls and NaNs.
    pub value_counts: Vec<(FieldId, u64)>,
    /// The number of nulls.
    pub null_value_counts: Vec<(FieldId, u64)>,
    /// The number of NaNs.
    pub nan_value_counts: Vec<(FieldId, u64)>,
    /// No value is lower. [`Literal::from_bytes`](crate::Literal::from_bytes) reads a bound.
    pub lower_bounds: Vec<(FieldId, Vec<u8>)>,
    /// No value is higher, except NaN.
    pub upper_bounds: Vec<(FieldId, Vec<u8>)>,
}

impl Metrics {
    /// Returns the lower and the upper bound of a column.
    pub fn bounds(&self, id: FieldId) -> [Option<&[u8]>; 2] {
        [&self.lower_bounds, &self.upper_bounds].map(|all| all.iter().find(|it| it.0 == id).map(|it| it.1.as_slice()))
    }
}

/// A data file or a delete file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataFile {
    /// What it holds.
    pub content: Content,
    /// Its URI.
    pub path: String,
    /// `PARQUET`, `AVRO` or `ORC`, in any case.
    pub format: String,
    /// The spec of its partition, which is that of its manifest.
    pub spec_id: i32,
    /// The partition of its rows. Position deletes apply only to data files with the same spec and partition.
    pub partition: Partition,
    /// The number of its rows.
    pub record_count: u64,
    /// Its length in bytes.
    pub size: u64,
    /// The statistics of its columns.
    pub metrics: Metrics,
    /// Set if it is encrypted.
    pub key_metadata: Option<Vec<u8>>,
    /// Where its row groups begin.
    pub split_offsets: Vec<u64>,
    /// The columns that equality deletes compare.
    pub equality_ids: Vec<FieldId>,
    /// The order of its rows.
    pub sort_order_id: Option<i32>,
    /// The data file that all of its position deletes are for, if its writer has stated one.
    pub referenced_data_file: Option<String>,
}

impl DataFile {
    /// Returns true if it is a Parquet file that is not encrypted.
    pub fn is_plain_parquet(&self) -> bool {
        self.format.eq_ignore_ascii_case("parquet") && self.key_metadata.is_none()
    }
}

/// What the snapshot that wrote a manifest did to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It kept the file.
    Existing = 0,
    /// It added the file.
    Added = 1,
    /// It removed the file from the table.
    Deleted = 2,
}

/// A file in a manifest, with the inherited numbers filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestEntry {
    /// Its status.
    pub status: Status,
    /// The snapshot that added the file, or that deleted it.
    pub snapshot_id: SnapshotId,
    /// The sequence number of its data, which decides which deletes apply.
    pub sequence_number: i64,
    /// The sequence number of the snapshot that added the file. Old writers did not store it.
    pub file_sequence_number: Option<i64>,
    /// The file.
    pub file: DataFile,
}

impl ManifestEntry {
    /// Returns the entry of a file that a snapshot adds.
    pub const fn added(file: DataFile, snapshot_id: SnapshotId, sequence_number: i64) -> Self {
        Self { status: Status::Added, snapshot_id, sequence_number, file_sequence_number: Some(sequence_number), file }
    }

    /// Returns true if the file is a part of the table.
    pub fn is_live(&self) -> bool {
        self.status != Status::Deleted
    }
}

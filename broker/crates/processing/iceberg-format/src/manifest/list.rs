//! Reads and writes manifest lists.

use super::avro::{list, optional, optional_binary, record, required};
use super::container;
use crate::{Content, FormatError, ManifestEntry, Snapshot, SnapshotId, Status};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The kind of the files in a manifest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub enum ManifestContent {
    /// Data files.
    #[default]
    Data = 0,
    /// Delete files.
    Deletes = 1,
}

impl ManifestContent {
    /// Returns the kind of manifest that lists a file.
    pub const fn of(content: Content) -> Self {
        if matches!(content, Content::Data) { Self::Data } else { Self::Deletes }
    }
}

impl From<ManifestContent> for u8 {
    fn from(content: ManifestContent) -> Self {
        content as Self
    }
}

impl TryFrom<u8> for ManifestContent {
    type Error = &'static str;

    fn try_from(code: u8) -> Result<Self, Self::Error> {
        [Self::Data, Self::Deletes].get(usize::from(code)).copied().ok_or("a manifest has an unknown content")
    }
}

/// The values of one partition field in a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldSummary {
    /// True if one is null.
    #[serde(rename = "f509")]
    pub contains_null: bool,
    /// True if one is NaN.
    #[serde(rename = "f518")]
    pub contains_nan: Option<bool>,
    /// The lowest of the others.
    #[serde(rename = "f510", default, with = "optional_binary")]
    pub lower_bound: Option<Vec<u8>>,
    /// The highest of the others.
    #[serde(rename = "f511", default, with = "optional_binary")]
    pub upper_bound: Option<Vec<u8>>,
}

/// A manifest as its manifest list describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestFile {
    /// Its URI.
    #[serde(rename = "f500")]
    pub path: String,
    /// Its length in bytes.
    #[serde(rename = "f501")]
    pub length: u64,
    /// The partition spec of its files.
    #[serde(rename = "f502")]
    pub spec_id: i32,
    /// The kind of its files.
    #[serde(rename = "f517", default)]
    pub content: ManifestContent,
    /// The sequence number of the snapshot that added it.
    #[serde(rename = "f515", default)]
    pub sequence_number: i64,
    /// The lowest sequence number of its live files.
    #[serde(rename = "f516", default)]
    pub min_sequence_number: i64,
    /// The snapshot that added it.
    #[serde(rename = "f503")]
    pub added_snapshot_id: SnapshotId,
    /// The number of added files.
    #[serde(rename = "f504")]
    pub added_files: u64,
    /// The number of existing files.
    #[serde(rename = "f505")]
    pub existing_files: u64,
    /// The number of deleted files.
    #[serde(rename = "f506")]
    pub deleted_files: u64,
    /// The number of rows in the added files.
    #[serde(rename = "f512")]
    pub added_rows: u64,
    /// The number of rows in the existing files.
    #[serde(rename = "f513")]
    pub existing_rows: u64,
    /// The number of rows in the deleted files.
    #[serde(rename = "f514")]
    pub deleted_rows: u64,
    /// A summary for each field of the spec.
    #[serde(rename = "f507")]
    pub partitions: Option<Vec<FieldSummary>>,
    /// Set if it is encrypted.
    #[serde(rename = "f519", default, with = "optional_binary")]
    pub key_metadata: Option<Vec<u8>>,
}

impl ManifestFile {
    pub(super) fn count(&mut self, entry: &ManifestEntry) {
        let (files, rows) = match entry.status {
            Status::Added => (&mut self.added_files, &mut self.added_rows),
            Status::Existing => (&mut self.existing_files, &mut self.existing_rows),
            Status::Deleted => (&mut self.deleted_files, &mut self.deleted_rows),
        };
        (*files, *rows) = (*files + 1, rows.saturating_add(entry.file.record_count));
        if entry.is_live() {
            self.min_sequence_number = self.min_sequence_number.min(entry.sequence_number);
        }
    }
}

fn avro_schema() -> Value {
    let summary = vec![
        required(509, "contains_null", "boolean"),
        optional(518, "contains_nan", "boolean"),
        optional(510, "lower_bound", "bytes"),
        optional(511, "upper_bound", "bytes"),
    ];
    let manifest = vec![
        required(500, "manifest_path", "string"),
        required(501, "manifest_length", "long"),
        required(502, "partition_spec_id", "int"),
        required(517, "content", "int"),
        required(515, "sequence_number", "long"),
        required(516, "min_sequence_number", "long"),
        required(503, "added_snapshot_id", "long"),
        required(504, "added_files_count", "int"),
        required(505, "existing_files_count", "int"),
        required(506, "deleted_files_count", "int"),
        required(512, "added_rows_count", "long"),
        required(513, "existing_rows_count", "long"),
        required(514, "deleted_rows_count", "long"),
        optional(507, "partitions", list(508, record("r508", summary))),
        optional(519, "key_metadata", "bytes"),
    ];
    record("manifest_file", manifest)
}

/// Returns the manifests of a snapshot.
///
/// # Errors
/// Fails if the file is damaged.
pub fn read_manifest_list(bytes: &[u8]) -> Result<Vec<ManifestFile>, FormatError> {
    let mut manifests = Vec::new();
    let outcome = container::read(bytes, &mut |json| {
        manifests.append(&mut serde_json::from_slice(json)?);
        Ok(())
    });
    outcome.map(|()| manifests).map_err(|error| FormatError::damaged("manifest list", &error))
}

/// Returns the bytes of the manifest list of a snapshot.
///
/// # Errors
/// Fails if a number is too large for its field.
pub fn write_manifest_list(snapshot: &Snapshot, manifests: &[ManifestFile]) -> Result<Bytes, FormatError> {
    let properties = [
        ("snapshot-id", snapshot.snapshot_id.to_string()),
        ("parent-snapshot-id", snapshot.parent_snapshot_id.map_or_else(|| "null".into(), |id| id.to_string())),
        ("sequence-number", snapshot.sequence_number.to_string()),
        ("format-version", "2".into()),
    ];
    container::write(avro_schema(), &properties, &mut manifests.iter().map(|it| Ok(serde_json::to_vec(it)?)))
        .map(Bytes::from)
        .map_err(|error| FormatError::Invalid(format!("the manifest list cannot be written: {error}")))
}

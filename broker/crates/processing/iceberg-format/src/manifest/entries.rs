//! Reads and writes manifests.

use super::avro::{Binary, column_map, list, optional, record, required};
use super::container::{self, Failure};
use super::tuple::TupleType;
use crate::{
    Content, DataFile, FieldId, FormatError, ManifestContent, ManifestEntry, ManifestFile, Metrics, SnapshotId, Status,
    TableMetadata,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

fn avro_schema(tuple: &TupleType<'_>) -> Value {
    let file = vec![
        required(134, "content", "int"),
        required(100, "file_path", "string"),
        required(101, "file_format", "string"),
        required(102, "partition", tuple.avro_schema()),
        required(103, "record_count", "long"),
        required(104, "file_size_in_bytes", "long"),
        optional(108, "column_sizes", column_map(117, "long")),
        optional(109, "value_counts", column_map(119, "long")),
        optional(110, "null_value_counts", column_map(121, "long")),
        optional(137, "nan_value_counts", column_map(138, "long")),
        optional(125, "lower_bounds", column_map(126, "bytes")),
        optional(128, "upper_bounds", column_map(129, "bytes")),
        optional(131, "key_metadata", "bytes"),
        optional(132, "split_offsets", list(133, "long".into())),
        optional(135, "equality_ids", list(136, "int".into())),
        optional(140, "sort_order_id", "int"),
        optional(143, "referenced_data_file", "string"),
    ];
    let entry = vec![
        required(0, "status", "int"),
        optional(1, "snapshot_id", "long"),
        optional(3, "sequence_number", "long"),
        optional(4, "file_sequence_number", "long"),
        required(2, "data_file", record("r2", file)),
    ];
    record("manifest_entry", entry)
}

#[derive(Serialize, Deserialize)]
struct StoredEntry {
    #[serde(rename = "f0")]
    status: u8,
    #[serde(rename = "f1")]
    snapshot_id: Option<SnapshotId>,
    #[serde(rename = "f3")]
    sequence_number: Option<i64>,
    #[serde(rename = "f4")]
    file_sequence_number: Option<i64>,
    #[serde(rename = "f2")]
    file: StoredFile,
}

#[derive(Serialize, Deserialize)]
struct StoredFile {
    #[serde(rename = "f134")]
    content: Option<u8>,
    #[serde(rename = "f100")]
    path: String,
    #[serde(rename = "f101")]
    format: String,
    #[serde(rename = "f102")]
    partition: Option<Map<String, Value>>,
    #[serde(rename = "f103")]
    record_count: u64,
    #[serde(rename = "f104")]
    size: u64,
    #[serde(rename = "f108")]
    column_sizes: Option<Vec<Pair<i64>>>,
    #[serde(rename = "f109")]
    value_counts: Option<Vec<Pair<i64>>>,
    #[serde(rename = "f110")]
    null_value_counts: Option<Vec<Pair<i64>>>,
    #[serde(rename = "f137")]
    nan_value_counts: Option<Vec<Pair<i64>>>,
    #[serde(rename = "f125")]
    lower_bounds: Option<Vec<Pair<Binary>>>,
    #[serde(rename = "f128")]
    upper_bounds: Option<Vec<Pair<Binary>>>,
    #[serde(rename = "f131")]
    key_metadata: Option<Binary>,
    #[serde(rename = "f132")]
    split_offsets: Option<Vec<u64>>,
    #[serde(rename = "f135")]
    equality_ids: Option<Vec<FieldId>>,
    #[serde(rename = "f140")]
    sort_order_id: Option<i32>,
    #[serde(rename = "f143")]
    referenced_data_file: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Pair<T> {
    key: FieldId,
    value: Option<T>,
}

fn unless_empty<T>(all: Vec<T>) -> Option<Vec<T>> {
    Some(all).filter(|all| !all.is_empty())
}

impl StoredFile {
    fn new(file: &DataFile, metrics: &Metrics, tuple: &TupleType<'_>) -> Result<Self, Failure> {
        let counts = |all: &[(FieldId, u64)]| {
            unless_empty(all.iter().map(|it| Pair { key: it.0, value: it.1.try_into().ok() }).collect())
        };
        let bounds = |all: &[(FieldId, Vec<u8>)]| {
            unless_empty(all.iter().map(|it| Pair { key: it.0, value: Some(Binary(it.1.clone())) }).collect())
        };
        Ok(Self {
            content: Some(file.content as u8),
            path: file.path.clone(),
            format: file.format.clone(),
            partition: Some(tuple.encode(&file.partition).ok_or("a partition does not fit its spec")?),
            record_count: file.record_count,
            size: file.size,
            column_sizes: counts(&metrics.column_sizes),
            value_counts: counts(&metrics.value_counts),
            null_value_counts: counts(&metrics.null_value_counts),
            nan_value_counts: counts(&metrics.nan_value_counts),
            lower_bounds: bounds(&metrics.lower_bounds),
            upper_bounds: bounds(&metrics.upper_bounds),
            key_metadata: file.key_metadata.clone().map(Binary),
            split_offsets: unless_empty(file.split_offsets.clone()),
            equality_ids: unless_empty(file.equality_ids.clone()),
            sort_order_id: file.sort_order_id,
            referenced_data_file: file.referenced_data_file.clone(),
        })
    }

    fn into_file(self, tuple: &TupleType<'_>) -> Result<DataFile, Failure> {
        // Some writers store a negative count where they do not know it.
        let counts = |all: Option<Vec<Pair<i64>>>| {
            Vec::from_iter(all.into_iter().flatten().filter_map(|it| Some((it.key, u64::try_from(it.value?).ok()?))))
        };
        let bounds = |all: Option<Vec<Pair<Binary>>>| {
            Vec::from_iter(all.into_iter().flatten().filter_map(|it| Some((it.key, it.value?.0))))
        };
        let contents = [Content::Data, Content::PositionDeletes, Content::EqualityDeletes];
        Ok(DataFile {
            content: *contents.get(usize::from(self.content.unwrap_or(0))).ok_or("a file has an unknown content")?,
            path: self.path,
            format: self.format,
            spec_id: tuple.spec.spec_id,
            partition: tuple.decode(&self.partition.unwrap_or_default()).ok_or("a partition does not fit its spec")?,
            record_count: self.record_count,
            size: self.size,
            metrics: Metrics {
                column_sizes: counts(self.column_sizes),
                value_counts: counts(self.value_counts),
                null_value_counts: counts(self.null_value_counts),
                nan_value_counts: counts(self.nan_value_counts),
                lower_bounds: bounds(self.lower_bounds),
                upper_bounds: bounds(self.upper_bounds),
            },
            key_metadata: self.key_metadata.map(|it| it.0),
            split_offsets: self.split_offsets.unwrap_or_default(),
            equality_ids: self.equality_ids.unwrap_or_default(),
            sort_order_id: self.sort_order_id,
            referenced_data_file: self.referenced_data_file,
        })
    }
}

impl StoredEntry {
    fn new(entry: &ManifestEntry, manifest: &ManifestFile, tuple: &TupleType<'_>) -> Result<Self, Failure> {
        if (entry.file.spec_id, ManifestContent::of(entry.file.content)) != (manifest.spec_id, manifest.content) {
            return Err("its files differ in their partition spec or their content".into());
        }
        let is_explicit = |number: &i64| entry.status != Status::Added || *number != manifest.sequence_number;
        // Bounds are values of rows, which must not outlive an erased row.
        let metrics = if entry.is_live() { &entry.file.metrics } else { &Metrics::default() };
        Ok(Self {
            status: entry.status as u8,
            snapshot_id: Some(entry.snapshot_id),
            sequence_number: Some(entry.sequence_number).filter(is_explicit),
            file_sequence_number: entry.file_sequence_number.filter(is_explicit),
            file: StoredFile::new(&entry.file, metrics, tuple)?,
        })
    }

    fn into_entry(self, manifest: &ManifestFile, tuple: &TupleType<'_>) -> Result<ManifestEntry, Failure> {
        let statuses = [Status::Existing, Status::Added, Status::Deleted];
        let status = *statuses.get(usize::from(self.status)).ok_or("an entry has an unknown status")?;
        // The manifests of format version 1 have the number 0.
        let inherited = Some(manifest.sequence_number).filter(|number| status != Status::Existing || *number == 0);
        Ok(ManifestEntry {
            status,
            snapshot_id: self.snapshot_id.unwrap_or(manifest.added_snapshot_id),
            sequence_number: self.sequence_number.or(inherited).ok_or("an existing file has no sequence number")?,
            file_sequence_number: self.file_sequence_number.or(inherited),
            file: self.file.into_file(tuple)?,
        })
    }
}

/// Returns the entries of a manifest, also the deleted ones.
///
/// # Errors
/// Fails if the file is damaged, or the table does not have its partition spec.
pub fn read_manifest(
    bytes: &[u8],
    manifest: &ManifestFile,
    table: &TableMetadata,
) -> Result<Vec<ManifestEntry>, FormatError> {
    let (tuple, mut entries) = (TupleType::new(table, manifest.spec_id)?, Vec::new());
    let outcome = container::read(bytes, &mut |json| {
        for stored in serde_json::from_slice::<Vec<StoredEntry>>(json)? {
            entries.push(stored.into_entry(manifest, &tuple)?);
        }
        Ok(())
    });
    outcome.map_err(|error| FormatError::damaged("manifest", &error))?;
    // An Avro file that is cut off after a block is still valid.
    if (entries.len() as u64) < manifest.added_files.saturating_add(manifest.existing_files) {
        return Err(FormatError::damaged("manifest", &"it has fewer files than the manifest list states"));
    }
    Ok(entries)
}

/// Returns the bytes of a manifest of a new snapshot, and its entry for the manifest list. If the same commit changes
/// the schema or the spec, `table` must have that change applied. Deleted entries are stored without their statistics.
///
/// # Errors
/// Fails unless there are entries, all have the same spec, and either all or none are data files.
pub fn write_manifest(
    path: String,
    table: &TableMetadata,
    snapshot_id: SnapshotId,
    sequence_number: i64,
    entries: &[ManifestEntry],
) -> Result<(Bytes, ManifestFile), FormatError> {
    let invalid = |reason: Failure| FormatError::Invalid(format!("the manifest cannot be written: {reason}"));
    let first = &entries.first().ok_or_else(|| invalid("it has no entries".into()))?.file;
    let tuple = TupleType::new(table, first.spec_id)?;
    let mut manifest = ManifestFile {
        path,
        spec_id: first.spec_id,
        content: ManifestContent::of(first.content),
        sequence_number,
        min_sequence_number: sequence_number,
        added_snapshot_id: snapshot_id,
        partitions: tuple.summaries(entries),
        ..ManifestFile::default()
    };
    entries.iter().for_each(|entry| manifest.count(entry));
    let properties = [
        ("schema", tuple.schema.to_value().to_string()),
        ("schema-id", tuple.schema.schema_id.to_string()),
        ("partition-spec", json!(tuple.spec.fields).to_string()),
        ("partition-spec-id", first.spec_id.to_string()),
        ("format-version", "2".into()),
        ("content", if first.content == Content::Data { "data" } else { "deletes" }.into()),
    ];
    let mut records = entries.iter().map(|entry| Ok(serde_json::to_vec(&StoredEntry::new(entry, &manifest, &tuple)?)?));
    let bytes = container::write(avro_schema(&tuple), &properties, &mut records).map_err(invalid)?;
    manifest.length = bytes.len() as u64;
    Ok((bytes.into(), manifest))
}

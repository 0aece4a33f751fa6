//! The metadata file of a table. Members that this crate does not know are kept as they are.

use crate::error::{FormatError, Result, read_at_most};
use crate::partition::NO_PARTITION_FIELD;
use crate::{FieldId, PartitionSpec, PartitionTerm, Partitioner, Schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::fmt;
use uuid::Uuid;

/// The branch that readers see.
pub const MAIN_BRANCH: &str = "main";
/// The members of table metadata that list files of statistics.
pub(crate) const STATISTICS: [&str; 2] = ["statistics", "partition-statistics"];
const MAX_EXPANDED_BYTES: usize = 64 << 20;

/// The id of a snapshot. Writers choose a positive one at random.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display)]
#[serde(transparent)]
pub struct SnapshotId(pub i64);

/// The state of a table after one commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Snapshot {
    /// Its id.
    pub snapshot_id: SnapshotId,
    /// The snapshot that it was based on, which may have expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_snapshot_id: Option<SnapshotId>,
    /// Its place in the order of all commits.
    #[serde(default)]
    pub sequence_number: i64,
    /// When it was made.
    pub timestamp_ms: i64,
    /// The URI of its manifest list.
    pub manifest_list: String,
    /// Facts about it. `operation` is required: `append`, `replace`, `overwrite` or `delete`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub summary: BTreeMap<String, String>,
    /// The schema that was current.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_id: Option<i32>,
    /// The other members.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// The kind of a [`SnapshotRef`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RefKind {
    /// It moves with each commit to it.
    #[default]
    Branch,
    /// It names one snapshot.
    Tag,
}

/// A branch or a tag.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct SnapshotRef {
    /// The snapshot.
    pub snapshot_id: SnapshotId,
    /// Its kind.
    #[serde(rename = "type")]
    pub kind: RefKind,
    /// The number of snapshots of a branch that never expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_snapshots_to_keep: Option<i32>,
    /// The age at which the snapshots of a branch expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_snapshot_age_ms: Option<i64>,
    /// The age at which the reference itself expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_ref_age_ms: Option<i64>,
}

/// A change of the current snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct SnapshotLogEntry {
    /// When it became current.
    pub timestamp_ms: i64,
    /// The snapshot.
    pub snapshot_id: SnapshotId,
}

/// An earlier metadata file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct MetadataLogEntry {
    /// When it was written.
    pub timestamp_ms: i64,
    /// Its URI.
    pub metadata_file: String,
}

/// One version of a table. Read it with [`Self::from_json`] or [`Self::from_value`], which check it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct TableMetadata {
    /// Always 2.
    pub format_version: u8,
    /// Tells the table from an earlier one with the same name.
    pub table_uuid: Uuid,
    /// The URI under which new files are written.
    pub location: String,
    /// The highest sequence number so far.
    pub last_sequence_number: i64,
    /// When this version was made.
    pub last_updated_ms: i64,
    /// The highest id of a column so far.
    pub last_column_id: FieldId,
    /// All schemas.
    pub schemas: Vec<Schema>,
    /// The id of [`Self::schema`].
    pub current_schema_id: i32,
    /// All partition specs.
    pub partition_specs: Vec<PartitionSpec>,
    /// The id of [`Self::default_spec`].
    pub default_spec_id: i32,
    /// The highest id of a partition field so far.
    pub last_partition_id: FieldId,
    /// The properties of the table.
    #[serde(default)]
    pub properties: BTreeMap<String, String>,
    /// The snapshot of the main branch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_snapshot_id: Option<SnapshotId>,
    /// The snapshots that have not expired, in any order.
    #[serde(default)]
    pub snapshots: Vec<Snapshot>,
    /// The branches and tags.
    #[serde(default)]
    pub refs: BTreeMap<String, SnapshotRef>,
    /// The history of the main branch, oldest first.
    #[serde(default)]
    pub snapshot_log: Vec<SnapshotLogEntry>,
    /// The latest earlier metadata files, oldest first.
    #[serde(default)]
    pub metadata_log: Vec<MetadataLogEntry>,
    /// The other members, such as sort orders and statistics.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

fn damaged(reason: &dyn fmt::Display) -> FormatError {
    FormatError::damaged("table metadata", reason)
}

impl TableMetadata {
    /// Returns the metadata of a new, unsorted table. It keeps the ids of the fields, which a REST catalog need not do.
    ///
    /// # Errors
    /// Fails if the schema or the spec is not valid.
    pub fn new(
        table_uuid: Uuid,
        location: &str,
        schema: Schema,
        spec: PartitionSpec,
        mut properties: BTreeMap<String, String>,
        now_ms: i64,
    ) -> Result<Self> {
        schema.check()?;
        Partitioner::new(&spec, &schema)?;
        // This property is a request to a catalog, and is never stored.
        properties.remove("format-version");
        Ok(Self {
            format_version: 2,
            table_uuid,
            location: location.trim_end_matches('/').to_owned(),
            last_sequence_number: 0,
            last_updated_ms: now_ms,
            last_column_id: schema.highest_field_id(),
            schemas: vec![Schema { schema_id: 0, ..schema }],
            current_schema_id: 0,
            last_partition_id: spec.fields.iter().map(|it| it.field_id).fold(NO_PARTITION_FIELD, Ord::max),
            partition_specs: vec![PartitionSpec { spec_id: 0, ..spec }],
            default_spec_id: 0,
            properties,
            current_snapshot_id: None,
            snapshots: Vec::new(),
            refs: BTreeMap::new(),
            snapshot_log: Vec::new(),
            metadata_log: Vec::new(),
            other: Map::from_iter([
                ("sort-orders".into(), json!([{"order-id": 0, "fields": []}])),
                ("default-sort-order-id".into(), 0.into()),
            ]),
        })
    }

    /// Reads a metadata file, which may be compressed with gzip.
    ///
    /// # Errors
    /// Fails like [`Self::from_value`].
    pub fn from_json(bytes: &[u8]) -> Result<Self> {
        let json = if bytes.starts_with(&[0x1f, 0x8b]) {
            let expanded = read_at_most(&mut flate2::bufread::GzDecoder::new(bytes), MAX_EXPANDED_BYTES);
            serde_json::from_slice(&expanded.map_err(|error| damaged(&error))?)
        } else {
            serde_json::from_slice(bytes)
        };
        Self::from_value(json.map_err(|error| damaged(&error))?)
    }

    /// Reads the metadata in the answer of a catalog.
    ///
    /// # Errors
    /// Fails if it is damaged, or has another format version than 2.
    pub fn from_value(mut json: Value) -> Result<Self> {
        if let Some(version) = json.get("format-version").and_then(Value::as_i64).filter(|it| *it != 2) {
            return Err(FormatError::Unsupported(format!(
                "the table has format version {version}, and Millrace writes only version 2; use another table"
            )));
        }
        if let Some(members) = json.as_object_mut() {
            members.retain(|_, value| !value.is_null());
        }
        let mut table = Self::deserialize(json).map_err(|error| damaged(&error))?;
        // Java writes -1 for a table without a snapshot.
        table.current_snapshot_id.take_if(|id| id.0 == -1);
        if let Some(snapshot_id) = table.current_snapshot_id {
            table.refs.entry(MAIN_BRANCH.into()).or_insert(SnapshotRef { snapshot_id, ..SnapshotRef::default() });
        }
        table.dangling_id().map_or(Ok(table), |reason| Err(damaged(&reason)))
    }

    pub(crate) fn dangling_id(&self) -> Option<&'static str> {
        if !self.schemas.iter().any(|it| it.schema_id == self.current_schema_id) {
            Some("the current schema is missing")
        } else if self.spec(self.default_spec_id).is_none() {
            Some("the default partition spec is missing")
        } else if self.refs.values().any(|it| self.snapshot(it.snapshot_id).is_none()) {
            Some("the snapshot of a branch or a tag is missing")
        } else if self.refs.get(MAIN_BRANCH).map(|it| it.snapshot_id) != self.current_snapshot_id {
            Some("the main branch is not at the current snapshot")
        } else {
            None
        }
    }

    /// Returns the bytes of its metadata file.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Returns the current schema.
    pub fn schema(&self) -> &Schema {
        static NONE: Schema = Schema::new(Vec::new());
        self.schemas.iter().find(|it| it.schema_id == self.current_schema_id).unwrap_or(&NONE)
    }

    /// Returns the id that a catalog gives a schema: that of an equal schema, or else the next one.
    pub fn schema_id_for(&self, schema: &Schema) -> i32 {
        let next = self.schemas.iter().map(|it| it.schema_id.saturating_add(1)).max().unwrap_or(0);
        self.schemas.iter().find(|it| it.same_as(schema)).map_or(next, |it| it.schema_id)
    }

    /// Returns the spec for new files.
    pub fn default_spec(&self) -> &PartitionSpec {
        static NONE: PartitionSpec = PartitionSpec { spec_id: 0, fields: Vec::new() };
        self.spec(self.default_spec_id).unwrap_or(&NONE)
    }

    /// Returns the spec with an id.
    pub fn spec(&self, id: i32) -> Option<&PartitionSpec> {
        self.partition_specs.iter().find(|it| it.spec_id == id)
    }

    /// Returns the table's spec with these terms, or else a new one with the next id.
    ///
    /// # Errors
    /// Fails like [`PartitionSpec::new`].
    pub fn spec_for(&self, terms: &[PartitionTerm], schema: &Schema) -> Result<PartitionSpec> {
        PartitionSpec::after(&self.partition_specs, self.last_partition_id, terms, schema)
    }

    /// Returns the snapshot with an id.
    pub fn snapshot(&self, id: SnapshotId) -> Option<&Snapshot> {
        self.snapshots.iter().rfind(|it| it.snapshot_id == id)
    }

    /// Returns the snapshot of the main branch.
    pub fn current_snapshot(&self) -> Option<&Snapshot> {
        self.snapshot(self.current_snapshot_id?)
    }

    /// Returns a snapshot and then its ancestors, up to the first one that has expired.
    pub fn ancestors(&self, mut next: Option<SnapshotId>) -> impl Iterator<Item = &Snapshot> {
        let mut unvisited = BTreeMap::from_iter(self.snapshots.iter().map(|it| (it.snapshot_id, it)));
        std::iter::from_fn(move || unvisited.remove(&next?).inspect(|it| next = it.parent_snapshot_id))
    }

    /// Returns the URIs of the files of statistics that other engines have added. They are not orphans.
    pub fn statistics_files(&self) -> Vec<&str> {
        let files = STATISTICS.iter().filter_map(|name| self.other.get(*name)?.as_array()).flatten();
        files.filter_map(|file| file.get("statistics-path")?.as_str()).collect()
    }
}

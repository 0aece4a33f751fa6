//! A commit as the REST catalog defines it, and its effect on table metadata.

use crate::error::{FormatError, Result};
use crate::metadata::STATISTICS;
use crate::{
    FieldId, MAIN_BRANCH, MetadataLogEntry, PartitionSpec, Partitioner, Schema, Snapshot, SnapshotId, SnapshotLogEntry,
    SnapshotRef, TableMetadata,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Stands for the id of the schema or the spec that the same commit has added.
pub const LAST_ADDED: i32 = -1;

/// What must be true of a table for a commit to apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case", rename_all_fields = "kebab-case")]
#[expect(missing_docs, reason = "the fields are those of the REST specification")]
pub enum Requirement {
    /// The table has not been replaced.
    AssertTableUuid { uuid: Uuid },
    /// A branch or a tag is at this snapshot, or does not exist.
    AssertRefSnapshotId {
        #[serde(rename = "ref")]
        ref_name: String,
        snapshot_id: Option<SnapshotId>,
    },
    /// No column has been added.
    AssertLastAssignedFieldId { last_assigned_field_id: FieldId },
    /// The current schema is the same.
    AssertCurrentSchemaId { current_schema_id: i32 },
    /// No partition field has been added.
    AssertLastAssignedPartitionId { last_assigned_partition_id: FieldId },
    /// The default spec is the same.
    AssertDefaultSpecId { default_spec_id: i32 },
}

impl Requirement {
    fn check(&self, table: &TableMetadata) -> Result<()> {
        let (holds, what) = match self {
            Self::AssertTableUuid { uuid } => (*uuid == table.table_uuid, "UUID"),
            Self::AssertRefSnapshotId { ref_name, snapshot_id } => {
                (*snapshot_id == table.refs.get(ref_name).map(|it| it.snapshot_id), "snapshot")
            }
            Self::AssertLastAssignedFieldId { last_assigned_field_id: id } => {
                (*id == table.last_column_id, "last column")
            }
            Self::AssertCurrentSchemaId { current_schema_id: id } => (*id == table.current_schema_id, "schema"),
            Self::AssertLastAssignedPartitionId { last_assigned_partition_id: id } => {
                (*id == table.last_partition_id, "last partition field")
            }
            Self::AssertDefaultSpecId { default_spec_id: id } => (*id == table.default_spec_id, "partition spec"),
        };
        if holds { Ok(()) } else { Err(FormatError::Conflict(format!("it has another {what}"))) }
    }
}

/// A change of table metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case", rename_all_fields = "kebab-case")]
#[expect(missing_docs, reason = "the fields are those of the REST specification")]
pub enum Update {
    /// Adds a schema, unless the table has an equal one.
    AddSchema { schema: Schema, last_column_id: FieldId },
    /// Makes a schema current. The id can be [`LAST_ADDED`].
    SetCurrentSchema { schema_id: i32 },
    /// Adds a partition spec, unless the table has an equal one.
    AddSpec { spec: PartitionSpec },
    /// Makes a spec the default. The id can be [`LAST_ADDED`].
    SetDefaultSpec { spec_id: i32 },
    /// Adds a snapshot.
    AddSnapshot { snapshot: Snapshot },
    /// Creates or replaces a branch or a tag.
    SetSnapshotRef {
        ref_name: String,
        #[serde(flatten)]
        reference: SnapshotRef,
    },
    /// Removes snapshots, with their branches, tags and statistics.
    RemoveSnapshots { snapshot_ids: Vec<SnapshotId> },
    /// Sets properties.
    SetProperties { updates: BTreeMap<String, String> },
}

/// An atomic change of a table. Its JSON is the body of the REST request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// What must be true before.
    pub requirements: Vec<Requirement>,
    /// The changes in their order.
    pub updates: Vec<Update>,
}

impl Commit {
    /// Begins a commit that requires the UUID, the current snapshot, the schema and the default spec of `base`.
    pub fn based_on(base: &TableMetadata) -> Self {
        let requirements = vec![
            Requirement::AssertTableUuid { uuid: base.table_uuid },
            Requirement::AssertRefSnapshotId { ref_name: MAIN_BRANCH.into(), snapshot_id: base.current_snapshot_id },
            Requirement::AssertCurrentSchemaId { current_schema_id: base.current_schema_id },
            Requirement::AssertDefaultSpecId { default_spec_id: base.default_spec_id },
        ];
        Self { requirements, updates: Vec::new() }
    }

    /// Makes a schema current.
    pub fn set_schema(&mut self, base: &TableMetadata, mut schema: Schema) {
        let mut schema_id = base.schema_id_for(&schema);
        // Java refuses `LAST_ADDED` for a schema that the table already had.
        if !base.schemas.iter().any(|it| it.schema_id == schema_id) {
            schema.schema_id = std::mem::replace(&mut schema_id, LAST_ADDED);
            self.requirements
                .push(Requirement::AssertLastAssignedFieldId { last_assigned_field_id: base.last_column_id });
            self.updates
                .push(Update::AddSchema { last_column_id: base.last_column_id.max(schema.highest_field_id()), schema });
        }
        self.updates.push(Update::SetCurrentSchema { schema_id });
    }

    /// Makes a spec from [`TableMetadata::spec_for`] the default.
    pub fn set_spec(&mut self, base: &TableMetadata, spec: PartitionSpec) {
        let spec_id = base.spec(spec.spec_id).map_or(LAST_ADDED, |it| it.spec_id);
        if spec_id == LAST_ADDED {
            let last_assigned_partition_id = base.last_partition_id;
            self.requirements.push(Requirement::AssertLastAssignedPartitionId { last_assigned_partition_id });
            self.updates.push(Update::AddSpec { spec });
        }
        self.updates.push(Update::SetDefaultSpec { spec_id });
    }

    /// Adds a snapshot, and moves the main branch to it. The branch keeps its settings of retention.
    pub fn add_snapshot(&mut self, base: &TableMetadata, snapshot: Snapshot) {
        let main = base.refs.get(MAIN_BRANCH).cloned().unwrap_or_default();
        let reference = SnapshotRef { snapshot_id: snapshot.snapshot_id, ..main };
        self.updates.push(Update::AddSnapshot { snapshot });
        self.updates.push(Update::SetSnapshotRef { ref_name: MAIN_BRANCH.into(), reference });
    }
}

/// What the earlier updates of a commit have added.
#[derive(Default)]
struct Added {
    schema_id: Option<i32>,
    spec_id: Option<i32>,
    snapshot: Option<SnapshotLogEntry>,
}

impl TableMetadata {
    /// Returns the next version. `own_file` is the URI of this version, for the log of metadata files, whose length
    /// the property `write.metadata.previous-versions-max` limits.
    ///
    /// # Errors
    /// Fails with [`FormatError::Conflict`] if a requirement does not hold or a sequence number is taken, and with
    /// [`FormatError::Invalid`] if an update is not valid.
    pub fn apply(&self, commit: &Commit, own_file: Option<&str>, now_ms: i64) -> Result<Self> {
        commit.requirements.iter().try_for_each(|it| it.check(self))?;
        let (mut next, mut added) = (self.clone(), Added::default());
        // Java cannot read a table whose logs go back in time.
        next.last_updated_ms = now_ms.max(self.last_updated_ms);
        for update in &commit.updates {
            next.update(update, &mut added)?;
        }
        next.current_snapshot_id = next.refs.get(MAIN_BRANCH).map(|it| it.snapshot_id);
        if let Some(reason) = next.dangling_id() {
            return Err(FormatError::Invalid(format!("the commit is not valid: {reason}")));
        }
        if next.current_schema_id != self.current_schema_id {
            next.check_partition_names()?;
        }
        if let Some(file) = own_file {
            next.metadata_log.push(MetadataLogEntry { timestamp_ms: self.last_updated_ms, metadata_file: file.into() });
        }
        let limit = next.properties.get("write.metadata.previous-versions-max").and_then(|it| it.parse().ok());
        next.metadata_log.drain(..next.metadata_log.len().saturating_sub(limit.unwrap_or(100).max(1)));
        Ok(next)
    }

    /// Java cannot load a table in which a partition field, also of an earlier spec, has the name of another column.
    fn check_partition_names(&self) -> Result<()> {
        let (schema, fields) = (self.schema(), self.partition_specs.iter().flat_map(|it| &it.fields));
        for field in fields.filter(|it| schema.field(it.source_id).is_some()) {
            if schema.field_named(&field.name).is_some_and(|it| it.id != field.source_id) {
                return Err(FormatError::Invalid(format!(
                    "the new column `{:.300}` has the name of a partition field; rename it with a transform, or use \
                     another table",
                    field.name
                )));
            }
        }
        Ok(())
    }

    fn update(&mut self, update: &Update, added: &mut Added) -> Result<()> {
        let resolve = |id: i32, last: Option<i32>| last.filter(|_| id == LAST_ADDED).unwrap_or(id);
        match update {
            Update::AddSchema { schema, last_column_id } => {
                schema.check()?;
                let schema_id = *added.schema_id.insert(self.schema_id_for(schema));
                self.last_column_id = self.last_column_id.max(*last_column_id).max(schema.highest_field_id());
                if !self.schemas.iter().any(|it| it.schema_id == schema_id) {
                    self.schemas.push(Schema { schema_id, ..schema.clone() });
                }
            }
            Update::SetCurrentSchema { schema_id } => self.current_schema_id = resolve(*schema_id, added.schema_id),
            Update::AddSpec { spec } => {
                Partitioner::new(spec, self.schema())?;
                let spec_id = *added.spec_id.insert(PartitionSpec::id_among(&self.partition_specs, &spec.fields));
                self.last_partition_id =
                    spec.fields.iter().map(|it| it.field_id).fold(self.last_partition_id, Ord::max);
                if self.spec(spec_id).is_none() {
                    self.partition_specs.push(PartitionSpec { spec_id, ..spec.clone() });
                }
            }
            Update::SetDefaultSpec { spec_id } => self.default_spec_id = resolve(*spec_id, added.spec_id),
            Update::AddSnapshot { snapshot } => added.snapshot = Some(self.add_snapshot(snapshot)?),
            Update::SetSnapshotRef { ref_name, reference } => self.set_ref(ref_name, reference, added),
            Update::RemoveSnapshots { snapshot_ids } => self.remove_snapshots(&snapshot_ids.iter().copied().collect()),
            Update::SetProperties { updates } => self.properties.extend(updates.clone()),
        }
        Ok(())
    }

    fn add_snapshot(&mut self, snapshot: &Snapshot) -> Result<SnapshotLogEntry> {
        let Snapshot { snapshot_id, sequence_number, timestamp_ms, .. } = *snapshot;
        if self.snapshot(snapshot_id).is_some() || sequence_number <= self.last_sequence_number {
            let reason = format!("it already has the snapshot {snapshot_id} or the sequence number {sequence_number}");
            return Err(FormatError::Conflict(reason));
        }
        self.last_sequence_number = sequence_number;
        self.last_updated_ms = self.last_updated_ms.max(timestamp_ms);
        self.snapshots.push(snapshot.clone());
        Ok(SnapshotLogEntry { timestamp_ms, snapshot_id })
    }

    fn set_ref(&mut self, name: &str, reference: &SnapshotRef, added: &Added) {
        let snapshot_id = reference.snapshot_id;
        let earlier = self.refs.insert(name.to_owned(), reference.clone());
        if name == MAIN_BRANCH && earlier.is_none_or(|it| it.snapshot_id != snapshot_id) {
            let new = added.snapshot.as_ref().filter(|it| it.snapshot_id == snapshot_id);
            let time = new.map_or(self.last_updated_ms, |it| it.timestamp_ms);
            let timestamp_ms = self.snapshot_log.last().map_or(time, |it| it.timestamp_ms.max(time));
            self.snapshot_log.push(SnapshotLogEntry { timestamp_ms, snapshot_id });
        }
    }

    fn remove_snapshots(&mut self, ids: &BTreeSet<SnapshotId>) {
        self.snapshots.retain(|it| !ids.contains(&it.snapshot_id));
        self.refs.retain(|_, it| !ids.contains(&it.snapshot_id));
        // A gap in the log would give a query by time the wrong snapshot.
        if let Some(last) = self.snapshot_log.iter().rposition(|it| ids.contains(&it.snapshot_id)) {
            self.snapshot_log.drain(..=last);
        }
        for name in STATISTICS {
            if let Some(Value::Array(files)) = self.other.get_mut(name) {
                files.retain(|it| {
                    it.get("snapshot-id").and_then(Value::as_i64).is_none_or(|id| !ids.contains(&SnapshotId(id)))
                });
            }
        }
    }
}

//! Decides from the metadata of a table what others have done to it since a checkpoint.

use crate::error::Result;
use crate::progress::{Checkpoint, KEY};
use crate::{TableError, TableOptions};
use millrace_iceberg_format::{Field, FieldId, Schema, TableMetadata};
use millrace_model::{IntoOrdered as _, message};

/// Returns the newest checkpoint. The property survives an expiry and a rollback, and the summary survives the removal
/// of the property.
pub fn last_checkpoint(table: &TableMetadata) -> Result<Option<Checkpoint>> {
    let newest = table.snapshots.iter().filter(|it| it.summary.contains_key(KEY)).max_by_key(|it| it.sequence_number);
    let of_summary = newest.map_or(Ok(None), |it| Checkpoint::read(&it.summary))?;
    Ok(Checkpoint::read(&table.properties)?.into_iter().chain(of_summary).max_by_key(|it| it.sequence_number))
}

/// Fails unless the table's checkpoint is the one that a writer knows.
pub fn check_checkpoint(known: Option<&Checkpoint>, found: Option<&Checkpoint>) -> Result<()> {
    match (known, found) {
        _ if known == found => Ok(()),
        (None, _) => Err(TableError::Superseded),
        (Some(known), Some(found)) if found.sequence_number >= known.sequence_number => {
            found.progress.check_writer(&known.progress).and(Err(TableError::Superseded))
        }
        (Some(_), _) => Err(TableError::RolledBack(found.map(|it| Box::new(it.progress.clone())))),
    }
}

/// Fails unless the snapshots since a checkpoint have only replaced files, as far as they have not expired.
pub fn check_snapshots(table: &TableMetadata, checkpoint: &Checkpoint) -> Result<()> {
    let (mut foreign, mut is_behind) = (None, table.current_snapshot_id.is_none());
    for snapshot in table.ancestors(table.current_snapshot_id) {
        if let Some(found) = Checkpoint::read(&snapshot.summary)?.filter(|it| it.snapshot_id == snapshot.snapshot_id) {
            // A rollback of nothing but maintenance loses no record.
            if found.progress != checkpoint.progress {
                return Err(TableError::RolledBack(Some(Box::new(found.progress))));
            }
            is_behind = false;
            break;
        }
        is_behind |= snapshot.sequence_number < checkpoint.sequence_number
            || snapshot.sequence_number - 1 == checkpoint.sequence_number
                && snapshot.parent_snapshot_id.is_some_and(|id| id != checkpoint.snapshot_id);
        let operation = snapshot.summary.get("operation").map_or("unknown", String::as_str);
        if operation != "replace" {
            foreign = Some((snapshot.snapshot_id, operation));
        }
        if snapshot.parent_snapshot_id == Some(checkpoint.snapshot_id) {
            break;
        }
    }
    match foreign {
        _ if is_behind => Err(TableError::RolledBack(None)),
        Some((id, operation)) => Err(TableError::Altered(message!(
            "another writer has changed its rows in the snapshot {id}, with the operation `{operation:.20}`"
        ))),
        None => Ok(()),
    }
}

/// Notices a compaction that has lost deletes or rows, and changes whose snapshots have expired.
pub fn check_rows(rows: u64, checkpoint: &Checkpoint) -> Result<()> {
    if rows == checkpoint.rows {
        return Ok(());
    }
    Err(TableError::Altered(message!("it has {rows} rows, but the connector has left it with {}", checkpoint.rows)))
}

/// Fails if the table has changed since this schema and this partition spec in a way that a writer cannot follow.
pub fn check_layout(table: &TableMetadata, (schema_id, spec_id): (i32, i32), options: &TableOptions) -> Result<()> {
    if table.current_schema_id != schema_id {
        let known = table.schemas.iter().find(|it| it.schema_id == schema_id);
        let harm = known.map_or_else(|| Some("it has another schema".to_owned()), |known| harm(known, table.schema()));
        harm.map_or(Ok(()), |harm| Err(TableError::Altered(harm.into())))?;
    }
    // The writer would change it back.
    if table.default_spec_id != spec_id && options.partition_by.is_some() {
        let terms = Vec::from_iter(table.default_spec().terms(table.schema()).iter().map(ToString::to_string));
        return Err(TableError::Altered(message!("its partitioning was changed to `{}`", terms.join(", "))));
    }
    Ok(())
}

/// Describes the first change of a schema after which values are lost, or the records may no longer fit.
fn harm(old: &Schema, new: &Schema) -> Option<String> {
    // The keys of the records are found by these names.
    let key = |schema: &Schema| schema.identifier_field_ids.iter().map(|id| (*id, schema.name_of(*id))).into_set();
    if key(old) != key(new) {
        return Some("its identifier fields were changed".to_owned());
    }
    let (column, change) = harm_to_fields(&old.fields, &new.fields)?;
    let name = old.name_of(column).or_else(|| new.name_of(column)).unwrap_or_default();
    Some(format!("the column `{name:.300}` was {change}"))
}

fn harm_to_fields(old: &[Field], new: &[Field]) -> Option<(FieldId, &'static str)> {
    let was_required = |id| old.iter().any(|it| it.id == id && it.required);
    if let Some(field) = new.iter().find(|it| it.required && !was_required(it.id)) {
        return Some((field.id, "made required"));
    }
    old.iter().find_map(|before| {
        let Some(after) = new.iter().find(|it| it.id == before.id) else { return Some((before.id, "dropped")) };
        let is_same_kind = std::mem::discriminant(&before.of) == std::mem::discriminant(&after.of);
        if !before.of.is_primitive() && is_same_kind {
            return harm_to_fields(before.of.fields(), after.of.fields());
        }
        (before.of != after.of && !before.of.promotes_to(&after.of)).then_some((before.id, "given another type"))
    })
}

/// Describes the first difference between two schemas, apart from ids and descriptions.
pub fn difference(old: &Schema, new: &Schema) -> Option<String> {
    let shape = |schema: &Schema, field: &Field| {
        let primitive = field.of.is_primitive().then(|| field.of.clone());
        (std::mem::discriminant(&field.of), primitive, field.required, schema.identifier_field_ids.contains(&field.id))
    };
    let (before, after) = (old.all_fields(), new.all_fields());
    for (these, those, verb) in [(&before, &after, "dropped or renamed"), (&after, &before, "added")] {
        if let Some((name, _)) = these.iter().find(|it| !those.iter().any(|other| other.0 == it.0)) {
            return Some(format!("the column `{name:.300}` was {verb}"));
        }
    }
    let changed = before.iter().zip(&after).find(|(a, b)| a.0 != b.0 || shape(old, a.1) != shape(new, b.1));
    changed.map(|((name, _), _)| format!("the column `{name:.300}` was changed or moved"))
}

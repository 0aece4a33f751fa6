//! Lets the copy of a database's table lose, rename and replace columns as its original does.
//!
//! Only the schemas of change events show a migration. A column goes only if no row can need its values any more:
//! - An earlier event can arrive after a later one, and lacks the columns that were added since. So the table notes the
//!   position of its last new column, and only events after that drop any.
//! - A renamed column looks like a dropped and an added one. That does not matter if all rows are sent again. Unless the
//!   source tells, only PostgreSQL can be followed otherwise, because it keeps its columns in place, and adds new ones at the end.
//! - If the events are those of several originals, a column of one need not be in the others.

use crate::event::{AGAIN, NOT_RENAMED, UNFINISHED};
use crate::mapping::{OpenedRecord, TableSchema};
use crate::names::{self, Original};
use crate::place::{field_of, integer, text};
use crate::shape::{Member, Shape};
use crate::{Content, Options, RecordColumn, RemovedFields, evolve, removals};
use millrace_iceberg_format::{Field, FieldId};

/// How the columns of a table follow the schema of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Migration {
    /// The record is no event of the table's only original, or the settings forbid it.
    NotFollowed,
    Followed,
    /// The record lacks columns, which an event after this [position](position_of) drops.
    DropsAfter(i64),
}

/// Returns the place of an event in the log of its database. Without one, its time serves.
pub(crate) fn position_of(record: &OpenedRecord<'_>) -> i64 {
    let [source, ..] = record.event.origin;
    source.and_then(|it| integer(field_of(it, "lsn")?)).unwrap_or_else(|| removals::time_of(record))
}

fn source_text(record: &OpenedRecord<'_>, name: &str) -> String {
    let [source, ..] = record.event.origin;
    source.and_then(|it| text(field_of(it, name)?)).unwrap_or_default()
}

/// Returns the name of the table that a change event with a schema of its own comes from.
fn original_of(options: &Options, record: &OpenedRecord<'_>) -> Option<String> {
    let has_inline_schema = record.value.is_some_and(|it| it.source.inline_name.is_some());
    let has_schema = matches!(record.record.value, Content::Registered(_)) || has_inline_schema;
    let has_columns = !record.row_shape().members().is_empty();
    if options.removed_fields != RemovedFields::Auto || !record.event.is_change() || !has_schema || !has_columns {
        return None;
    }
    let name = ["name", "db", "schema", "table"].map(|part| source_text(record, part)).join(".");
    Some(name.replace(|it: char| it == '|' || it.is_control(), "_"))
}

/// Returns true if postgres-cdc is sending all rows of the table again.
fn is_read_again(record: &OpenedRecord<'_>) -> bool {
    let headers = record.record.headers.to_pairs();
    headers.iter().any(|(name, value)| *name == AGAIN || *name == UNFINISHED && *value == Some(b"snapshot"))
}

/// Drops and renames the columns that the original no longer has. [`note`] must follow when the new ones are added.
pub(crate) fn follow(
    table: &mut TableSchema,
    members: &[Member],
    record: &OpenedRecord<'_>,
    options: &Options,
) -> Result<Migration, String> {
    let Some(Original::One { name, position }) = names::original(&table.schema.fields) else {
        return Ok(Migration::NotFollowed);
    };
    if original_of(options, record) != Some(name) {
        return Ok(Migration::NotFollowed);
    }
    if record.record.is_redriven {
        return Ok(Migration::DropsAfter(position));
    }

    let needs_no_values = table.is_empty || is_read_again(record);
    let mut gone = missing_columns(&table.schema.fields, members, options);
    if needs_no_values {
        gone.extend(retyped_columns(table, members, options));
    } else if !gone.is_empty() && !record.has_header(NOT_RENAMED) {
        let keeps_places = source_text(record, "connector") == "postgresql";
        rename(&mut table.schema.fields, members, &mut gone, keeps_places)?;
    }
    if !gone.is_empty() && !needs_no_values && position_of(record) <= position {
        return Ok(Migration::DropsAfter(position));
    }
    drop_columns(table, &gone)?;
    Ok(Migration::Followed)
}

/// Notes the original of a table that has evolved for a record. `before` are the columns that it had.
pub(crate) fn note(columns: &mut [Field], before: &[Field], record: &OpenedRecord<'_>, options: &Options) {
    let Some(name) = original_of(options, record) else { return };
    let has_new_column = columns.iter().any(|column| before.iter().all(|it| it.id != column.id));
    let position = position_of(record);
    let original = match names::original(columns) {
        // An earlier release can have filled the missing columns from other originals.
        None if !missing_columns(columns, record.row_shape().members(), options).is_empty() => return,
        None => Original::One { name, position },
        Some(Original::One { name: known, .. }) if known != name => Original::Several,
        Some(Original::One { position: known, .. }) if has_new_column => {
            Original::One { name, position: position.max(known) }
        }
        Some(_) => return,
    };
    names::note_original(columns, &original);
}

/// Returns the columns that a schema has filled, and that these members lack.
fn missing_columns(columns: &[Field], members: &[Member], options: &Options) -> Vec<FieldId> {
    let positions = names::positions(columns, members);
    let is_declared = |column: &Field| *names::declaration(&options.columns.0, column) != Shape::Unknown;
    let is_from_schema = |column: &Field| names::has_version(column) && RecordColumn::named(&column.name).is_none();
    let missing = columns.iter().enumerate().filter(|(at, _)| !positions.contains(&Some(*at)));
    missing.filter(|(_, it)| is_from_schema(it) && !is_declared(it)).map(|(_, it)| it.id).collect()
}

/// Returns the columns that cannot evolve to the types of their members.
fn retyped_columns(table: &TableSchema, members: &[Member], options: &Options) -> Vec<FieldId> {
    let columns = &table.schema.fields;
    let retyped = |(member, position): (&Member, Option<usize>)| {
        let column = columns.get(position?)?;
        let evolved = evolve::fields(&mut vec![column.clone()], std::slice::from_ref(member), &options.columns.0);
        evolved.is_err().then_some(column.id)
    };
    members.iter().zip(names::positions(columns, members)).filter_map(retyped).collect()
}

/// Renames those of the `gone` columns in whose places the original has new ones. Fails if that is not certain.
fn rename(
    columns: &mut [Field],
    members: &[Member],
    gone: &mut Vec<FieldId>,
    keeps_places: bool,
) -> Result<(), String> {
    let positions = names::positions(columns, members);
    let mut added = Vec::new();
    let mut first_free = 0;
    for (member, position) in members.iter().zip(&positions) {
        let Some(position) = *position else {
            added.push(member);
            continue;
        };
        let between = columns.get_mut(first_free..position).unwrap_or_default();
        first_free = position + 1;
        if added.is_empty() {
            continue;
        }
        let replaced: Vec<_> = between.iter_mut().filter(|it| gone.contains(&it.id)).collect();
        if !keeps_places || replaced.len() != added.len() {
            return Err(may_be_renamed(columns, gone, &added));
        }
        for (column, member) in replaced.into_iter().zip(added.drain(..)) {
            gone.retain(|id| *id != column.id);
            names::rename(column, &member.name);
        }
    }

    let has_lost_last = columns.iter().skip(first_free).any(|it| gone.contains(&it.id));
    if !added.is_empty() && (has_lost_last || !keeps_places) {
        return Err(may_be_renamed(columns, gone, &added));
    }
    Ok(())
}

fn may_be_renamed(columns: &[Field], gone: &[FieldId], added: &[&Member]) -> String {
    let old = columns.iter().rfind(|it| gone.contains(&it.id)).map_or("", |it| &it.name);
    let new = added.first().map_or("", |it| &it.name);
    format!(
        "field {old}: it was removed or renamed, because the event has the new field {new}; set allow.removed.fields to \
         keep its column with nulls in new rows, or let the source send all rows again to a new table"
    )
}

fn drop_columns(table: &mut TableSchema, gone: &[FieldId]) -> Result<(), String> {
    let schema = &mut table.schema;
    let is_in_key = |column: &&Field| schema.identifier_field_ids.contains(&column.id);
    if let Some(column) = schema.fields.iter().filter(|it| gone.contains(&it.id)).find(is_in_key) {
        if !table.is_empty {
            let name = &column.name;
            return Err(format!("field {name}: it is in the key, and was removed or converted; write to a new table"));
        }
        // The record gives the empty table its new key.
        for column in schema.fields.iter_mut().filter(|it| schema.identifier_field_ids.contains(&it.id)) {
            column.required = false;
        }
        schema.identifier_field_ids.clear();
    }
    schema.fields.retain(|column| !gone.contains(&column.id));
    Ok(())
}

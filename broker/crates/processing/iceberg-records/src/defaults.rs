//! Gives the rows of earlier Avro versions the default of a field that a later one has added.
//!
//! The column notes the default when it is created. The mapper applies it to further records of those versions, and the
//! maintenance to the files that the table has already.

use crate::event::Dialect;
use crate::mapping::OpenedRecord;
use crate::names::{self, Version};
use crate::plan::{Plan, StructPlan};
use crate::read::{Buffers, Reader};
use crate::shape::{Member, Shape};
use crate::{Content, Options};
use millrace_iceberg_format::{Cell, DefaultValue, Field, FieldId, Rows, Type};
use millrace_model::IntoOrdered as _;
use millrace_schema::connect::Conversion;

/// Returns the version of a record to which defaults apply. Those of a change event are not what its database has filled in.
pub(crate) fn version_of<'a>(record: &OpenedRecord<'a>) -> Option<Version<'a>> {
    let Content::Registered(datum) = record.record.value else { return None };
    (datum.writer.registered.schema.avro().is_some() && !record.event.is_change()).then(|| Version::of(&datum.writer))
}

/// Notes the defaults of the columns whose ids are after `last_id`.
pub(crate) fn note(
    columns: &mut [Field],
    members: &[Member],
    (version, last_id): (Version<'_>, FieldId),
    options: &Options,
) {
    names::visit(columns, members, &mut |column, _| version.note(column));
    // A file does not tell which of its rows are from earlier versions of this record.
    if !version.is_latest_in(columns) {
        return;
    }
    let mut rows = Rows::default();
    let first = format!("schema {} {}", version.number, version.record);
    names::visit(columns, members, &mut |column, member| {
        let cell = (column.id > last_id).then(|| read(member, &column.of, &mut rows, options)).flatten();
        if let Some(cell) = cell.filter(|cell| *cell != Cell::Null) {
            let note = DefaultValue::note(&first, &rows, cell, &column.of);
            names::add_note(column, DefaultValue::LABEL, &note);
        }
    });
}

fn read(member: &Member, column: &Type, rows: &mut Rows, options: &Options) -> Option<Cell> {
    let (mut json, mut converted, mut buffers) = (member.default.as_ref()?.as_bytes(), Vec::new(), Buffers::default());
    if let Some(converter) = &member.converter {
        converter.convert(Conversion::FromRegistered, json, &mut converted).ok()?;
        json = &converted;
    }
    let plan = Plan::new(column, &member.shape, &Shape::Unknown);
    Reader::new(rows, &mut buffers, options, Dialect::Row).json_text(json, &plan).ok()
}

/// Makes a plan fill the columns that only later versions have.
pub(crate) fn apply(plan: &mut StructPlan, columns: &[Field], version: Version<'_>) {
    let fields = plan.fields.iter_mut().take(plan.described).filter(|field| !matches!(field.plan, Plan::Absent));
    let mut described = fields.map(|field| (field.position, &mut field.plan)).into_map();
    for (position, column) in columns.iter().enumerate() {
        match described.remove(&position) {
            Some(inner) => apply_within(inner, &column.of, version),
            None => plan.defaults.extend(default_for(column, version).map(|value| (position, value))),
        }
    }
}

fn apply_within(plan: &mut Plan, column: &Type, version: Version<'_>) {
    match (plan, column.fields()) {
        (Plan::Struct(plan) | Plan::Union(plan), columns) => apply(plan, columns, version),
        (Plan::List(items) | Plan::Map(_, items), [.., last]) => apply_within(&mut items.plan, &last.of, version),
        _ => {}
    }
}

fn default_for(column: &Field, version: Version<'_>) -> Option<DefaultValue> {
    let (first, value) = DefaultValue::of(column)?;
    let (number, record) = first.strip_prefix("schema ")?.split_once(' ')?;
    (record == version.record && version.number < number.parse().ok()?).then_some(value)
}

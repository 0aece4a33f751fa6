//! Finds the events of Debezium for PostgreSQL that lack more than the values of their own row.
//!
//! PostgreSQL does not log an unchanged large (TOAST) value. Debezium writes null for it if its type has no placeholder,
//! and does not add it to the new row when a key changes. Both need a [`Lookup`], which reads files. So the table notes
//! the columns that have had large values, and one without any needs no lookups. postgres-cdc never needs them.

use crate::event::{Action, Event};
use crate::mapping::OpenedRecord;
use crate::place::integer;
use crate::plan::{FieldPlan, Plan, StructPlan};
use crate::shape::Form;
use crate::source::Body;
use crate::{Record, names};
use millrace_iceberg_format::{Cell, Changes, Field, Lookup, Operation, Rows, Span, Type};
use millrace_schema::avro::Input;

/// Returns the LSN of an event, if it is one of Debezium for PostgreSQL.
pub(crate) fn lsn_of_debezium(event: &Event<'_>) -> Option<i64> {
    let version = match event.source_field("version")? {
        Body::Avro(_, _, bytes) => Input(bytes).prefixed().ok()?,
        Body::Json(json) | Body::Plain(json) => json.strip_prefix(b"\"")?,
    };
    version.first().filter(|it| it.is_ascii_digit())?;
    integer(event.source_field("lsn")?)
}

/// Returns the LSN that the deletion and the creation for a changed key share. The keys in their headers would not
/// serve, because those have another format, and transforms do not change them.
pub(crate) fn key_change(record: &Record<'_>, event: &Event<'_>) -> Option<i64> {
    let header = match event.action {
        Action::Delete => b"__debezium.newkey",
        Action::Create => b"__debezium.oldkey",
        _ => return None,
    };
    record.headers.to_pairs().iter().any(|it| it.0 == header).then(|| lsn_of_debezium(event))?
}

/// Notes the columns in which the last change has large values. Returns true if one of them is new.
pub(crate) fn note_large_values(columns: &mut [Field], event: &Event<'_>, changes: &Changes) -> bool {
    let (Some((Operation::Upsert { .. }, row)), rows) = (changes.iter().next_back(), &changes.rows) else {
        return false;
    };
    let is_large =
        |cell: Cell| matches!(cell, Cell::Bytes(_) | Cell::Nested(_)) && Lookup::is_large_in(rows, cell, row);
    let large = columns.iter_mut().zip(rows.cells(row)).filter(|(_, cell)| is_large(**cell));
    lsn_of_debezium(event).is_some() && large.fold(false, |has_new, (column, _)| names::note_large(column) || has_new)
}

/// The columns of a table that has had large values.
#[derive(Debug)]
pub(crate) struct LargeColumns {
    /// The positions of those whose placeholder may be null. A schema does not tell a `text[]` from an `inet[]`.
    doubtful: Vec<usize>,
}

impl LargeColumns {
    pub fn new(columns: &[Field], row: &StructPlan) -> Option<Self> {
        let is_doubtful = |field: &&FieldPlan| {
            let is_nested = matches!(field.plan, Plan::List(_) | Plan::Struct(_));
            (is_nested
                || matches!(field.plan, Plan::Scalar(Type::String, Form::Decimal(_)) | Plan::Scalar(_, Form::Bits)))
                && columns.get(field.position).is_some_and(names::is_large)
        };
        // A column that the schema no longer has is null for certain.
        let fields = row.fields.iter().take(if row.described == 0 { usize::MAX } else { row.described });
        let doubtful = fields.filter(is_doubtful).map(|it| it.position).collect();
        columns.iter().any(names::is_large).then_some(Self { doubtful })
    }

    /// Returns the lookup for the next row of an arena.
    pub fn lookup(
        &self,
        OpenedRecord { record, event, .. }: &OpenedRecord<'_>,
        rows: &Rows,
        row: Span,
        kept: &[usize],
    ) -> Option<Lookup> {
        let key_change = key_change(record, event);
        // With `before`, Debezium takes the unchanged values from there.
        let may_lack_values = event.before.is_none()
            && (event.action == Action::Update || event.action == Action::Create && key_change.is_some());
        let is_doubtful = |at: &usize| may_lack_values && rows.get(row, *at) == Cell::Null && !kept.contains(at);
        let doubtful_nulls = Vec::from_iter(self.doubtful.iter().copied().filter(is_doubtful));
        let is_needed = key_change.is_some() || !doubtful_nulls.is_empty() && lsn_of_debezium(event).is_some();
        is_needed.then_some(Lookup { index: rows.len(), key_change, doubtful_nulls })
    }
}

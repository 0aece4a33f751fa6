//! The value of a column in the rows that were written before it existed.
//!
//! Version 2 of the format has no `initial-default`. So the description of the column has a note
//! `Default before VERSION: VALUE`, which only this writer applies. The value is JSON in the terms of [`Cell`]: a float is a
//! string, bytes are hexadecimal unless they are text, and a nested value is an array.

use crate::{Cell, Field, FieldId, Rows, Schema, Type};
use serde_json::Value;

/// What separates the notes in the description of a column. Query engines show that as a comment of one line.
pub const NOTE_SEPARATOR: &str = " | ";

/// A value that belongs to no arena.
#[derive(Clone, Debug, PartialEq)]
pub enum DefaultValue {
    /// A cell without a span.
    Plain(Cell),
    /// The content of a [`Cell::Bytes`].
    Bytes(Vec<u8>),
    /// The parts of a [`Cell::Nested`].
    Nested(Vec<Self>),
}

impl DefaultValue {
    /// The beginning of the note.
    pub const LABEL: &str = "Default before ";

    /// Returns the text after the label for a cell of a column. `version` names the first schema with its field.
    pub fn note(version: &str, rows: &Rows, cell: Cell, of: &Type) -> String {
        format!("{version}: {}", json_of(rows, cell, of)).replace('|', "\\u007c")
    }

    /// Returns the version and the value in the note of a column.
    pub fn of(column: &Field) -> Option<(&str, Self)> {
        let note = column.doc.as_ref()?.split(NOTE_SEPARATOR).find_map(|note| note.strip_prefix(Self::LABEL))?;
        let (version, json) = note.split_once(": ")?;
        Some((version, Self::from_json(&serde_json::from_str(json).ok()?, &column.of)?))
    }

    fn from_json(json: &Value, of: &Type) -> Option<Self> {
        Some(match (json, of) {
            (Value::Null, _) => Self::Plain(Cell::Null),
            (Value::Bool(value), Type::Boolean) => Self::Plain(Cell::Boolean(*value)),
            (_, Type::Int | Type::Date) => Self::Plain(Cell::Integer(i32::try_from(json.as_i64()?).ok()?.into())),
            (_, Type::Long | Type::Time | Type::Timestamp | Type::Timestamptz) => {
                Self::Plain(Cell::Integer(json.as_i64()?))
            }
            (Value::String(text), Type::Float | Type::Double) => Self::Plain(Cell::Float(text.parse().ok()?)),
            (Value::String(text), Type::String) => Self::Bytes(text.as_bytes().into()),
            (Value::String(text), Type::Decimal { .. }) => Self::Bytes(text.parse::<i128>().ok()?.to_be_bytes().into()),
            (Value::String(text), Type::Binary | Type::Fixed(_) | Type::Uuid) => Self::Bytes(hex::decode(text).ok()?),
            (Value::Array(parts), _) if !of.is_primitive() => {
                let parts = parts.iter().zip(of.fields().iter().cycle());
                Self::Nested(parts.map(|(part, field)| Self::from_json(part, &field.of)).collect::<Option<_>>()?)
            }
            _ => return None,
        })
    }

    /// Adds it to an arena.
    pub fn add_to(&self, rows: &mut Rows) -> Cell {
        match self {
            Self::Plain(cell) => *cell,
            Self::Bytes(bytes) => rows.add_bytes(bytes),
            Self::Nested(parts) => {
                let cells = Vec::from_iter(parts.iter().map(|part| part.add_to(rows)));
                Cell::Nested(rows.add_cells(&cells))
            }
        }
    }
}

impl Schema {
    /// Returns the newest of the fields that have a [`DefaultValue`].
    pub fn last_default(&self) -> Option<FieldId> {
        self.all_fields().into_iter().filter(|(_, field)| DefaultValue::of(field).is_some()).map(|(_, it)| it.id).max()
    }
}

fn json_of(rows: &Rows, cell: Cell, of: &Type) -> Value {
    match (cell, of) {
        (Cell::Null, _) => Value::Null,
        (Cell::Boolean(value), _) => value.into(),
        (Cell::Integer(value), _) => value.into(),
        (Cell::Float(value), _) => value.to_string().into(),
        (Cell::Bytes(span), Type::String) => String::from_utf8_lossy(rows.bytes(span)).into(),
        (Cell::Bytes(span), Type::Decimal { .. }) => rows.decimal(span).map(|unscaled| unscaled.to_string()).into(),
        (Cell::Bytes(span), _) => hex::encode(rows.bytes(span)).into(),
        (Cell::Nested(span), _) => {
            let parts = rows.cells(span).iter().zip(of.fields().iter().cycle());
            parts.map(|(part, field)| json_of(rows, *part, &field.of)).collect()
        }
    }
}

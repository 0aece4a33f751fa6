//! The canonical bytes of a row's key.

use crate::error::{FormatError, Result};
use crate::{Cell, FieldId, Rows, Schema, Span, Type};

/// Finds the key in the rows of one schema.
///
/// Two keys have the same bytes exactly if their values are equal, also across projections, widened types and added
/// fields. Null equals null, NaN equals NaN, and the two zeros are equal. The order of a map's entries counts.
#[derive(Clone, Debug)]
pub struct KeyColumns(Vec<(Vec<usize>, Type)>);

impl KeyColumns {
    /// Creates it. The order of the ids does not matter.
    ///
    /// # Errors
    /// Fails if a field is missing, or is within a list or a map.
    pub fn new(schema: &Schema, ids: &[FieldId]) -> Result<Self> {
        let columns = std::collections::BTreeSet::from_iter(ids).into_iter().map(|&id| {
            schema.path(id).zip(schema.field(id).map(|it| it.of.clone())).ok_or_else(|| {
                FormatError::Invalid(format!(
                    "the key column with the id {id} is missing, or is within a list or a map"
                ))
            })
        });
        columns.collect::<Result<_>>().map(Self)
    }

    /// Appends the bytes of a row's key.
    pub fn write(&self, rows: &Rows, row: Span, out: &mut Vec<u8>) {
        for (path, of) in &self.0 {
            write_value(rows, rows.at(row, path), of, out);
        }
    }
}

fn write_value(rows: &Rows, cell: Cell, of: &Type, out: &mut Vec<u8>) {
    let word = |number: u64, out: &mut Vec<u8>| {
        out.push(1);
        out.extend_from_slice(&number.to_le_bytes());
    };
    match (cell, of) {
        (Cell::Null, _) => out.push(0),
        (Cell::Boolean(value), _) => word(value.into(), out),
        (Cell::Integer(value), _) => word(value.cast_unsigned(), out),
        // Adding zero turns -0.0 into 0.0.
        (Cell::Float(value), _) => word(if value.is_nan() { u64::MAX } else { (value + 0.0).to_bits() }, out),
        (Cell::Bytes(span), _) => {
            word(span.len() as u64, out);
            out.extend_from_slice(rows.bytes(span));
        }
        (Cell::Nested(span), _) => {
            let mut cells = rows.cells(span);
            while let (Type::Struct(_), [rest @ .., Cell::Null]) = (of, cells) {
                cells = rest;
            }
            word(cells.len() as u64, out);
            for (cell, field) in cells.iter().zip(of.fields().iter().cycle()) {
                write_value(rows, *cell, &field.of, out);
            }
        }
    }
}

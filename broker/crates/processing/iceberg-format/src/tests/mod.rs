//! The tests of the crate, and what they share.

mod data;
mod foreign;
mod generate;
mod partitions;
mod table;

use crate::{Field, FieldId, Schema, Type};

/// Returns a schema of optional columns.
fn schema_of(columns: &[(&str, &str)]) -> Schema {
    let field = |(name, of): &(&str, &str)| Field::new(FieldId::UNASSIGNED, name, of.parse::<Type>().unwrap(), false);
    let mut schema = Schema::new(columns.iter().map(field).collect());
    schema.assign_ids(FieldId(0));
    schema
}

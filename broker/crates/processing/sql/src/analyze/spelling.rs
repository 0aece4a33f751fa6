//! The names that find a field of JSON in any letter case.
//!
//! An exact match wins, so `url` and `URL` are two columns, which mostly have the same value.

use super::{Entry, Role};
use crate::columns::Columns;
use crate::dialect::Dialect;
use crate::{Planner, SqlError};
use sql_expr::json::{Field, Shape, is_other_spelling};
use sql_expr::plan::RecordPart;
use sql_expr::{Expr, Operation, Value};
use sqlparser::ast::Ident;
use std::collections::BTreeSet;

impl Planner<'_> {
    /// Returns true if a name without quotes must not find a field in another letter case.
    pub(super) fn is_exact(&self, name: &str) -> bool {
        let mut guarded = self.request.settings.guarded_names.iter();
        self.dialect == Dialect::Verbatim || guarded.any(|guarded| guarded.eq_ignore_ascii_case(name))
    }

    /// Returns true if `name` finds an undeclared field of `object` in any letter case. It must not find one that
    /// `EXCEPT` has removed.
    pub(super) fn may_have_any_case(&self, object: &Entry, name: &Ident) -> Result<bool, SqlError> {
        let Role::Undeclared(except) = &object.role else { return Ok(false) };
        if name.quote_style.is_some() || self.is_exact(&name.value) {
            return Ok(false);
        }
        match except.iter().find(|removed| removed.eq_ignore_ascii_case(&name.value)) {
            None => Ok(true),
            Some(removed) if self.quoted_names.contains(removed) => Ok(false),
            Some(removed) => {
                let advice = "for another field, write its name in double quotes";
                Err(SqlError::at(name.span, format!("EXCEPT has removed `{removed}`; {advice}")))
            }
        }
    }
}

/// Returns a declared field as a scan reads it, in any letter case if it is among the `names`. A field keeps its exact name
/// if one of its `siblings` differs from it only in case, because that one can have other tags.
pub(super) fn as_read(field: &Field, siblings: &[&Field], names: &BTreeSet<String>) -> Field {
    let shape = parts_as_read(&field.shape, names);
    let has_rival = siblings.iter().any(|other| is_other_spelling(other.name.as_bytes(), field.name.as_bytes()));
    let has_any_case = names.contains(&field.name) && !has_rival;
    Field { name: field.name.clone(), shape: if has_any_case { Shape::AnyCase(Box::new(shape)) } else { shape } }
}

fn parts_as_read(shape: &Shape, names: &BTreeSet<String>) -> Shape {
    match shape {
        Shape::Array(element) => Shape::Array(Box::new(parts_as_read(element, names))),
        Shape::Map(value) => Shape::Map(Box::new(parts_as_read(value, names))),
        Shape::Row(fields) => {
            let siblings: Vec<_> = fields.iter().collect();
            Shape::Row(fields.iter().map(|field| as_read(field, &siblings, names)).collect())
        }
        other => other.clone(),
    }
}

/// Returns true if two expressions differ at most in how they spell names that may have any letter case.
pub(super) fn differ_only_in_case(one: &Expr, other: &Expr, columns: &Columns) -> bool {
    match (one, other) {
        (Expr::Column(one), Expr::Column(other)) => match (&columns[*one].source, &columns[*other].source) {
            (Some((scan, RecordPart::Field(one))), Some((other_scan, RecordPart::Field(other))))
                if one.shape.has_any_case() || other.shape.has_any_case() =>
            {
                scan == other_scan && one.name.eq_ignore_ascii_case(&other.name)
            }
            _ => one == other,
        },
        (Expr::Call(Operation::Member, one), Expr::Call(Operation::Member | Operation::Subscript, other))
        | (Expr::Call(Operation::Subscript, one), Expr::Call(Operation::Member, other))
        | (Expr::Call(Operation::JsonMember, one), Expr::Call(Operation::JsonMember, other)) => {
            match (one.as_slice(), other.as_slice()) {
                ([one, Expr::Constant(Value::Text(name))], [other, Expr::Constant(Value::Text(other_name))]) => {
                    name.eq_ignore_ascii_case(other_name) && differ_only_in_case(one, other, columns)
                }
                _ => false,
            }
        }
        (Expr::Call(operation, one), Expr::Call(other_operation, other)) => {
            operation == other_operation
                && one.len() == other.len()
                && one.iter().zip(other).all(|(one, other)| differ_only_in_case(one, other, columns))
        }
        _ => one == other,
    }
}

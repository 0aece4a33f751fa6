//! Writes the operators of one step, in which columns have positions.

use super::{Lowering, cast_names};
use crate::SqlError;
use crate::columns::Id;
use crate::tree::{Op, only_filters};
use sql_expr::plan::{Member, Operator, Output, ResultPart};
use sql_expr::{Expr, Operation, Type};
use sqlparser::tokenizer::Span;
use std::collections::{BTreeMap, BTreeSet};

impl Lowering<'_> {
    /// Returns the operators for rows with the columns `row`, and updates that. In the end it has the `wanted` columns,
    /// and with `is_exact` only those, in their order.
    pub(super) fn operators(
        &self,
        row: &mut Vec<Id>,
        ops: &[Op],
        wanted: &[Id],
        is_exact: bool,
    ) -> Result<Vec<Operator>, SqlError> {
        let named_ops: Vec<_> = ops.iter().map(|op| cast_names::with_names(op, self.columns)).collect();
        let mut ops = named_ops.as_slice();
        let mut operators = Vec::new();
        // One projection computes all columns that do not depend on each other.
        let mut uncomputed = BTreeMap::new();
        while let Some((op, rest)) = ops.split_first() {
            // A column is computed before an operator reads it, and before its row is repeated.
            let repeats_rows = matches!(op, Op::Unnest { .. } | Op::Windows(..));
            if op.uses().iter().any(|id| uncomputed.contains_key(id)) || (repeats_rows && !uncomputed.is_empty()) {
                operators.extend(project(row, &std::mem::take(&mut uncomputed), self.required_columns(ops, wanted))?);
            }
            match op {
                Op::Compute(id, value) => _ = uncomputed.insert(*id, value),
                _ => operators.push(operator(op, row)?),
            }
            ops = rest;
        }
        if is_exact || !uncomputed.is_empty() {
            operators.extend(project(row, &uncomputed, wanted.to_vec())?);
        }
        Ok(operators)
    }

    /// Returns what the operators do, for people.
    pub(super) fn describe(&self, ops: &[Op]) -> Vec<String> {
        let groups =
            ops.chunk_by(|a, b| matches!((a, b), (Op::Filter(_), Op::Filter(_)) | (Op::Compute(..), Op::Compute(..))));
        // A summary leaves out the columns that only copy or convert a value, and the planner's own ones.
        let is_conversion = |id: Id, value: &Expr| {
            matches!(value, Expr::Column(_) | Expr::Constant(_) | Expr::Call(Operation::Cast(_), _))
                || self.columns[id].ty == Type::Unknown
        };
        let phrases = groups.filter_map(|group| {
            let input_ids: Vec<_> = group.iter().flat_map(Op::uses).collect();
            let inputs = self.columns.names(&input_ids);
            let computed: Vec<_> = group
                .iter()
                .filter_map(|op| match op {
                    Op::Compute(id, value) if !is_conversion(*id, value) => Some(*id),
                    _ => None,
                })
                .collect();
            Some(match group.first()? {
                Op::Filter(_) if inputs.is_empty() => "filters".to_owned(),
                Op::Filter(_) => format!("filters by {inputs}"),
                Op::Compute(..) if !computed.is_empty() => format!("computes {}", self.columns.names(&computed)),
                Op::Unnest { element, .. } => format!("yields a row for each {}", self.columns.names(&[*element])),
                Op::Windows(..) => "assigns windows".to_owned(),
                Op::SetTime(_) => format!("takes the time from {inputs}"),
                Op::LookUp(look_up) if look_up.key.is_empty() => format!("joins all of {}", look_up.name),
                Op::LookUp(look_up) => format!("looks up {} in {}", self.columns.names(&look_up.key), look_up.name),
                Op::Compute(..) | Op::Call(_) => return None,
            })
        });
        let mut seen = BTreeSet::new();
        phrases.filter(|phrase| seen.insert(phrase.clone())).collect()
    }
}

/// Returns the operator for rows with the columns `row`, and appends the columns that it adds.
fn operator(op: &Op, row: &mut Vec<Id>) -> Result<Operator, SqlError> {
    Ok(match op {
        Op::Filter(condition) => Operator::Filter(with_positions(row, condition)?),
        Op::SetTime(time) => Operator::SetTime(position(row, *time)?),
        Op::Unnest { array, element, number, is_outer } => {
            row.extend([element, number]);
            Operator::Unnest { array: with_positions(row, array)?, is_outer: *is_outer }
        }
        Op::Windows(window, windows) => {
            row.extend([window.start, window.end]);
            Operator::Windows { time: position(row, window.time)?, windows: *windows }
        }
        Op::LookUp(look_up) => {
            let key = look_up.key.iter().map(|id| position(row, *id).map(Expr::Column)).collect::<Result<_, _>>()?;
            let joined = [row.as_slice(), &look_up.stored].concat();
            let condition = condition(&joined, &look_up.conditions)?;
            if !only_filters(look_up.kind) {
                *row = joined;
            }
            Operator::LookUp { key, condition, width: look_up.stored.len(), kind: look_up.kind }
        }
        // These become a projection and a step of their own.
        Op::Compute(..) | Op::Call(_) => return Err(lost_column()),
    })
}

/// Returns the projection of `row` to `next`, unless it would change nothing.
fn project(row: &mut Vec<Id>, computed: &BTreeMap<Id, &Expr>, next: Vec<Id>) -> Result<Option<Operator>, SqlError> {
    let value = |id: &Id| with_positions(row, computed.get(id).copied().unwrap_or(&Expr::Column(*id)));
    let values = next.iter().map(value).collect::<Result<Vec<_>, _>>()?;
    let is_identity = *row == next || values == (0..row.len()).map(Expr::Column).collect::<Vec<_>>();
    *row = next;
    Ok((!is_identity).then_some(Operator::Project(values)))
}

/// Returns the error for a tree that breaks an invariant of the planner.
pub(super) fn lost_column() -> SqlError {
    SqlError::at(Span::empty(), "the planner has lost a column of this query; please report this bug")
}

pub(super) fn position(row: &[Id], id: Id) -> Result<usize, SqlError> {
    row.iter().position(|other| *other == id).ok_or_else(lost_column)
}

/// Replaces ids by their positions in `row`.
pub(super) fn replace_by_positions<'a>(row: &[Id], ids: impl IntoIterator<Item = &'a mut Id>) -> Result<(), SqlError> {
    for id in ids {
        *id = position(row, *id)?;
    }
    Ok(())
}

/// Returns an expression whose ids are replaced by their positions in `row`.
fn with_positions(row: &[Id], expr: &Expr) -> Result<Expr, SqlError> {
    let mut expr = expr.clone();
    let mut is_complete = true;
    expr.substitute(&mut |id| Expr::Column(position(row, id).inspect_err(|_| is_complete = false).unwrap_or(0)));
    if expr.depth() > Expr::MAX_DEPTH {
        return Err(SqlError::at(Span::empty(), "an expression is nested too deeply; divide it with WITH"));
    }
    if is_complete { Ok(expr) } else { Err(lost_column()) }
}

/// Returns the conjunction of the conditions of a join, for rows with the columns `row`.
pub(super) fn condition(row: &[Id], conditions: &[Expr]) -> Result<Option<Expr>, SqlError> {
    (!conditions.is_empty()).then(|| with_positions(row, &Expr::and(conditions.to_vec()))).transpose()
}

/// Returns the columns of a key or a value.
pub(crate) fn part_columns(part: &mut ResultPart) -> Vec<&mut Id> {
    match part {
        ResultPart::Unchanged | ResultPart::Null => Vec::new(),
        ResultPart::Column(id, _) => vec![id],
        ResultPart::Object(members) => {
            members.iter_mut().map(|(Member::Field(id, _) | Member::All { column: id, .. })| id).collect()
        }
    }
}

/// Returns the columns that an output names.
pub(crate) fn output_columns(output: &mut Output) -> Vec<&mut Id> {
    match output {
        Output::Table | Output::Versions => Vec::new(),
        Output::Rows { key, .. } => key.iter_mut().flatten().collect(),
        Output::Call { arguments, guard, .. } => arguments.iter_mut().map(|(id, _)| id).chain(guard).collect(),
        Output::Results(results) => {
            (part_columns(&mut results.key).into_iter().chain(part_columns(&mut results.value)))
                .chain(&mut results.headers)
                .chain(&mut results.timestamp)
                .chain(results.order.iter_mut().map(|key| &mut key.column))
                .collect()
        }
    }
}

//! Rows that come from no topic: those of `VALUES`, and of a `SELECT` without `FROM`.

use super::scope::{Clause, Frame};
use super::{Entry, Names, Relation, Role, span_of};
use crate::bind::{self, Typed};
use crate::error::Locate;
use crate::tree::{KeyedKind, Node, Op};
use crate::{Place, Planner, SqlError};
use sql_expr::{Expr, Operation};
use sqlparser::ast;
use sqlparser::tokenizer::Span;

impl Planner<'_> {
    /// Returns one row without columns. Nothing would ever wake a topic's query that has it, so `refusal` is for those.
    pub(super) fn one_row(&self, refusal: &str, span: Span) -> Result<Relation, SqlError> {
        if !matches!(self.request.place, Place::AdHoc { .. }) {
            return Err(SqlError::at(span, refusal));
        }
        // An aggregate without keys has a row although its input has none.
        let mut node = Node::default();
        node.add_keyed(Vec::new(), KeyedKind::Aggregate(Vec::new()), span);
        Ok(Relation::new(node, Names::default()))
    }

    /// Returns the rows of `VALUES`. Each column is an array, from which the number of a row chooses.
    pub(super) fn values(&mut self, values: &ast::Values, span: Span) -> Result<Relation, SqlError> {
        // `ROW` before each row and `VALUE` are only other spellings.
        let ast::Values { rows, explicit_row: _, value_keyword: _ } = values;
        let refusal =
            "only ad hoc queries have VALUES; write FROM topic, UNNEST(ARRAY[…]), or put the rows into a topic";
        let Relation { mut node, mut names, .. } = self.one_row(refusal, span)?;
        let mut columns: Vec<Vec<Typed>> = Vec::new();
        for row in rows {
            if !columns.is_empty() && row.len() != columns.len() {
                return Err(SqlError::at(row.first().map_or(span, span_of), "the rows of VALUES differ in length"));
            }
            columns.resize(row.len(), Vec::new());
            for (column, written) in columns.iter_mut().zip(row.iter()) {
                column.push(bind::bind_guarded(written, &[], &mut self.resolver(&mut Frame::default(), Clause::From))?);
            }
        }
        let mut row_number = None;
        for (column, position) in columns.into_iter().zip(1..) {
            let name = format!("column{position}");
            let column = self.unified(column).map_err(|error| format!("`{name}` of VALUES: {error}")).at(span)?;
            let Some(first) = column.first().cloned() else { continue };
            let array = Expr::Call(Operation::Array, column.into_iter().map(|value| value.expr).collect());
            let id = self.columns.add(&name, first.ty, first.tags, self.columns.fingerprint("values", [&array]));
            node.ops.push(match row_number {
                Some(number) => Op::Compute(id, Expr::Call(Operation::Subscript, vec![array, Expr::Column(number)])),
                None => {
                    let number = *row_number.insert(self.columns.add_ordinality(&array));
                    Op::Unnest { array, element: id, number, is_outer: false }
                }
            });
            names.entries.push(Entry::new(&name, id, Role::Plain, span));
        }
        Ok(Relation::new(node, names))
    }
}

//! `UNION`, `INTERSECT` and `EXCEPT`.
//!
//! The last two group the rows of both sides by all their columns, and count those of each side. Unlike a join, a group
//! takes two nulls for equal.

use super::{Entry, Names, Relation, Role};
use crate::bind::{self, Tags, Typed};
use crate::columns::{Id, UnionColumn, merged_tags};
use crate::error::Locate;
use crate::exprs::{compare, integer, untyped};
use crate::tree::{Core, KeyedKind, Node, Op};
use crate::{Planner, SqlError};
use sql_expr::aggregate::AggregateFunction;
use sql_expr::plan::AggregateCall;
use sql_expr::{Comparison, Expr, Operation, Type};
use sqlparser::ast::{SetOperator, SetQuantifier};
use sqlparser::tokenizer::Span;

impl Planner<'_> {
    pub(super) fn set_operation(
        &mut self,
        operator: SetOperator,
        quantifier: SetQuantifier,
        sides: [Relation; 2],
        span: Span,
    ) -> Result<Relation, SqlError> {
        let keeps_duplicates = match quantifier {
            SetQuantifier::All => true,
            SetQuantifier::None | SetQuantifier::Distinct => false,
            _ => return Err(SqlError::unsupported(span, &format!("{operator} BY NAME"))),
        };
        let mut rows = self.union(operator, sides, span)?;
        if operator == SetOperator::Union {
            if !keeps_duplicates {
                self.distinct(&mut rows, span)?;
            }
            return Ok(rows);
        }

        let [left, right] = self.count_sides(&mut rows, span)?.map(Expr::Column);
        let copies = match operator {
            SetOperator::Intersect => Expr::Call(Operation::Least, vec![left, right]),
            _ if keeps_duplicates => {
                let counts = [left, right].map(|expr| Typed { expr, ty: Type::BigInt, tags: Tags::new() });
                self.call("-", counts.into(), span)?.expr
            }
            _ => Expr::Call(Operation::Case, vec![compare(Comparison::Equal, right, integer(0)), left, integer(0)]),
        };
        if keeps_duplicates {
            let last = Typed { expr: copies, ty: Type::BigInt, tags: Tags::new() };
            let array = bind::series(vec![Typed::integer(1), last], self.zone()).at(span)?.expr;
            let element =
                self.columns.add("copy", Type::BigInt, Tags::new(), self.columns.fingerprint("copy", [&array]));
            let number = self.columns.add_ordinality(&array);
            rows.node.ops.push(Op::Unnest { array, element, number, is_outer: false });
        } else {
            rows.node.filter(compare(Comparison::Greater, copies, integer(0)), &self.columns);
        }
        Ok(rows)
    }

    /// Groups the rows of a union by all their columns. Returns the columns with the numbers of left and of right rows.
    fn count_sides(&mut self, rows: &mut Relation, span: Span) -> Result<[Id; 2], SqlError> {
        let number = self.columns.last_union();
        let calls = [true, false].map(|is_left| {
            let is_own = self.union_column(number, "side", vec![Typed::boolean(is_left), Typed::boolean(!is_left)]);
            let fingerprint = self.columns.fingerprint("rows of side", [&Expr::Column(is_own)]);
            let count = self.columns.add("count", Type::BigInt, Tags::new(), fingerprint);
            let function = AggregateFunction::Count;
            (count, AggregateCall { function, argument: None, filter: Some(is_own), is_distinct: false })
        });
        let counts = calls.each_ref().map(|(count, _)| *count);
        let keys = self.all_as_keys(rows, span)?;
        rows.node.add_keyed(keys, KeyedKind::Aggregate(calls.into()), span);
        Ok(counts)
    }

    /// Builds `UNION ALL`. Its columns have the names of the left side.
    fn union(&mut self, operator: SetOperator, [left, right]: [Relation; 2], span: Span) -> Result<Relation, SqlError> {
        let left_count = left.names.visible().count();
        let right_count = right.names.visible().count();
        if left_count != right_count {
            let message = format!(
                "the sides of {operator} have {left_count} and {right_count} columns, but need the same number"
            );
            return Err(SqlError::at(span, message));
        }

        // Columns are paired by position. A pseudo-column such as `_key` stays if both sides have it with one type.
        let mut pairs: Vec<_> = left.names.visible().zip(right.names.visible()).collect();
        for one in left.names.entries.iter().filter(|entry| entry.role == Role::Pseudo) {
            let is_same =
                |other: &&Entry| other.name == one.name && self.columns[other.id].ty == self.columns[one.id].ty;
            if let Some(other) = right.names.entries.iter().find(is_same) {
                pairs.push((one, other));
            }
        }

        let number = self.columns.new_union();
        let mut names = Names::default();
        for (one, other) in pairs {
            if (one.is_undeclared() || other.is_undeclared()) && one.role != other.role {
                let message = "`*` of a topic without declared columns needs the same `*` on the other side of";
                return Err(SqlError::at(other.span, format!("{message} {operator}; name the columns")));
            }
            let values = vec![self.branch_value(&left.node, one.id), self.branch_value(&right.node, other.id)];
            let values = self
                .unified(values)
                .map_err(|error| SqlError::at(other.span, format!("`{}` in {operator}: {error}", one.name)))?;
            let id = self.union_column(number, &one.name, values);
            if self.columns[one.id].shape == self.columns[other.id].shape {
                self.columns[id].shape = self.columns[one.id].shape.clone();
            }
            names.entries.push(Entry { id, ..one.clone() });
        }
        Ok(Relation::new(Node::new(Core::Union(number, vec![left.node, right.node])), names))
    }

    /// Returns a column of a branch. `NULL` and a string literal take the type of the other branch.
    fn branch_value(&self, branch: &Node, id: Id) -> Typed {
        let literal = branch.ops.iter().find_map(|op| match op {
            Op::Compute(it, value @ Expr::Constant(_)) if *it == id && self.columns[id].ty == Type::Text => Some(value),
            _ => None,
        });
        literal.map_or_else(|| self.columns.typed(id), |value| untyped(value.clone()))
    }

    /// Converts values to their common type.
    pub(super) fn unified(&self, values: Vec<Typed>) -> Result<Vec<Typed>, String> {
        let ty = bind::common_type(&values)?;
        values.into_iter().map(|value| Ok(Typed { ty: ty.clone(), ..bind::coerce(value, &ty, self.zone())? })).collect()
    }

    /// Adds a column of the union with the number `union`. `values` has its value in each branch.
    pub(super) fn union_column(&mut self, union: usize, name: &str, values: Vec<Typed>) -> Id {
        let ty = values.first().map_or(Type::Any, |first| first.ty.clone());
        let tags = merged_tags(values.iter().map(|value| &value.tags));
        let values: Vec<_> = values.into_iter().map(|value| value.expr).collect();
        let id = self.columns.add(name, ty, tags, self.columns.fingerprint("union", &values));
        self.columns.unions.push(UnionColumn { union, id, values });
        id
    }
}

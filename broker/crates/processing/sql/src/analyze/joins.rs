//! The joins that are built from others: `ASOF`, `NATURAL`, and `LATERAL` with an aggregate.

use super::{Entry, Names, Relation, refuse, refuse_if};
use crate::bind::{Tags, Typed};
use crate::choose::tie_breaker;
use crate::columns::without_repeats;
use crate::exprs::{TRUE, compare, is_not_null, untyped};
use crate::syntax::{Factor, FactorKind, refers_to};
use crate::tree::{Core, Join, KeyedKind, Method, preserves_right};
use crate::{Planner, SqlError};
use sql_expr::plan::{JoinKind, OverCall, SortKey};
use sql_expr::{Comparison, Expr, Operation, Type};
use sqlparser::ast::{Ident, JoinConstraint};
use sqlparser::tokenizer::Span;

/// Refuses what cannot be combined with `ASOF`.
pub(super) fn check_asof(
    factor: &Factor,
    kind: JoinKind,
    constraint: Option<&JoinConstraint>,
    span: Span,
) -> Result<(), SqlError> {
    let is_lateral = matches!(factor.kind, FactorKind::Subquery { is_lateral: true, .. });
    let is_plain = factor.as_of.is_none() && !factor.has_elements() && !is_lateral;
    refuse(
        span,
        &[
            (preserves_right(kind), "ASOF RIGHT or FULL JOIN"),
            (!is_plain, "ASOF JOIN with UNNEST, LATERAL or FOR SYSTEM_TIME AS OF"),
            (!matches!(constraint, Some(JoinConstraint::On(_))), "ASOF JOIN without ON"),
        ],
    )
}

/// Returns the names that both sides of `NATURAL JOIN` have.
pub(super) fn common_names(left: &Names, right: &Names, span: Span) -> Result<Vec<Ident>, SqlError> {
    if left.visible().chain(right.visible()).any(Entry::is_undeclared) {
        return Err(SqlError::at(span, "NATURAL JOIN needs declared columns; name those to compare with USING"));
    }
    let names = left.visible().map(|entry| Ident::with_span(span, &entry.name));
    Ok(names.filter(|name| right.visible().any(|entry| refers_to(name, &entry.name))).collect())
}

impl Planner<'_> {
    /// Makes a join an `ASOF` join. The right rows of each key are sorted with the best one first. A row is the closest partner
    /// if the inequality holds for it, but not for the row before it.
    pub(super) fn keep_closest_partner(&mut self, join: &mut Join) -> Result<(), SqlError> {
        let span = join.span;
        let usage = "ASOF JOIN needs one inequality between its sides, and otherwise only equalities, as in \
                     ON a.id = b.id AND a.at >= b.at";
        let mut keys = Vec::new();
        let mut inequalities = Vec::new();
        for condition in join.conditions.iter().filter(|it| !join.left.covers(it, &self.columns)) {
            match self.compared_sides(join, condition) {
                Some((right, Comparison::Equal, _)) => keys.push(right.clone()),
                Some((right, how, left)) if how != Comparison::NotEqual => {
                    inequalities.push((right.clone(), how, left.clone()));
                }
                _ => return Err(SqlError::at(span, usage)),
            }
        }
        let Ok([(right, how, left)]) = <[_; 1]>::try_from(inequalities) else { return Err(SqlError::at(span, usage)) };

        let rows = &mut join.right;
        let keys = without_repeats(keys.into_iter().map(|key| rows.compute(untyped(key), None, &mut self.columns)));
        let column = rows.compute(untyped(right), None, &mut self.columns);
        rows.filter(is_not_null(Expr::Column(column)), &self.columns);
        let is_descending = matches!(how, Comparison::Less | Comparison::LessOrEqual);
        let first = SortKey { column, is_descending, nulls_first: false };
        let order = [first].into_iter().chain(tie_breaker(rows, first)).collect();
        let fingerprint = self.columns.fingerprint("better partner", [&Expr::Column(column)]);
        let better = self.columns.add("ASOF JOIN", Type::Unknown, Tags::new(), fingerprint);
        let calls = vec![(better, OverCall::Lag { column, offset: 1, default: None })];
        rows.add_keyed(keys, KeyedKind::Sorted { order, calls, limit: None }, span);

        let better_fits = compare(how, Expr::Column(better), left);
        let has_better = Expr::Call(Operation::Coalesce, vec![better_fits, Typed::boolean(false).expr]);
        join.conditions.push(Expr::Call(Operation::Not, vec![has_better]));
        Ok(())
    }

    /// Joins an aggregate without `GROUP BY` that uses columns of `left`. It has a result also for a row without partners.
    pub(super) fn join_total(&mut self, left: Relation, right: Relation, span: Span) -> Result<Relation, SqlError> {
        let Relation { node: mut groups, mut names, correlated, .. } = right;
        let value_of = |column: Option<Typed>| {
            let value = self.value_of_total(&mut groups.clone(), column.as_ref(), true);
            value.ok_or_else(|| {
                SqlError::unsupported(
                    span,
                    "in an aggregate after LATERAL, LIMIT, a subquery or a function of this kind",
                )
            })
        };
        refuse_if(span, value_of(None)?.expr != TRUE, "in an aggregate after LATERAL, HAVING")?;
        let values = names.entries.iter().map(|entry| value_of(Some(self.columns.typed(entry.id))));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        groups.ops.clear();
        // A group that keeps its result sends nothing, so the join would forget a value that still holds.
        if let Core::Keyed(aggregate) = &mut groups.core {
            aggregate.is_lasting = true;
        }

        let mut join = Join::new(left.node, groups, JoinKind::Left, Method::Regular, span);
        for condition in correlated {
            join.add_condition(condition, &self.columns);
        }
        let mut node = join.into_node();
        for (entry, value) in names.entries.iter_mut().zip(values) {
            entry.id = node.compute(value, Some(&entry.name), &mut self.columns);
        }
        Ok(Relation::new(node, left.names.joined(&names)))
    }
}

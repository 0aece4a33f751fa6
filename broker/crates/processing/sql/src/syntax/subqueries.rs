//! Finds the subqueries that stand for values. The binder refuses one in an expression that this does not look into.

use super::{Call, SelectClauses, SubqueryTest, conjuncts, sorted_value};
use sqlparser::ast::{self, Expr, SelectItem};

/// A subquery that stands for its only value, or for whether it has a row.
#[derive(Clone, Copy)]
pub(crate) struct ValueSubquery<'a> {
    pub query: &'a ast::Query,
    pub tests_existence: bool,
}

/// Returns those in the clauses of a `SELECT`, without those in `FROM` and the tests that `WHERE` turns into joins.
pub(crate) fn value_subqueries<'a>(
    select: &SelectClauses<'a>,
    order: &'a [ast::OrderByExpr],
) -> Vec<ValueSubquery<'a>> {
    let items = select.items.iter().filter_map(|item| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, alias: _ } => Some(expr),
        _ => None,
    });
    let conditions = select.row_condition.into_iter().flat_map(conjuncts).filter(|it| SubqueryTest::of(it).is_none());
    let later = select.group_condition.into_iter().chain(select.window_condition).chain(order.iter().map(sorted_value));
    items.chain(conditions).chain(later).flat_map(subqueries_in).collect()
}

/// Returns those in an expression, in their order.
pub(crate) fn subqueries_in(expr: &Expr) -> Vec<ValueSubquery<'_>> {
    match expr {
        Expr::Subquery(query) => vec![ValueSubquery { query, tests_existence: false }],
        Expr::Exists { subquery, negated: _ } => vec![ValueSubquery { query: subquery, tests_existence: true }],
        _ => operands(expr).into_iter().flat_map(subqueries_in).collect(),
    }
}

fn operands(expr: &Expr) -> Vec<&Expr> {
    match expr {
        Expr::Nested(expr)
        | Expr::IsNull(expr)
        | Expr::IsNotNull(expr)
        | Expr::IsTrue(expr)
        | Expr::IsNotTrue(expr)
        | Expr::IsFalse(expr)
        | Expr::IsNotFalse(expr)
        | Expr::UnaryOp { expr, op: _ }
        | Expr::Cast { expr, kind: _, data_type: _, format: _ }
        | Expr::Extract { expr, field: _, syntax: _ }
        | Expr::Ceil { expr, field: _ }
        | Expr::Floor { expr, field: _ }
        | Expr::CompoundFieldAccess { root: expr, access_chain: _ } => vec![expr],
        Expr::BinaryOp { left, right, op: _ }
        | Expr::Position { expr: left, r#in: right }
        | Expr::IsDistinctFrom(left, right)
        | Expr::IsNotDistinctFrom(left, right)
        | Expr::Like { expr: left, pattern: right, negated: _, any: _, escape_char: _ }
        | Expr::ILike { expr: left, pattern: right, negated: _, any: _, escape_char: _ }
        | Expr::AtTimeZone { timestamp: left, time_zone: right } => vec![left, right],
        Expr::Between { expr, low, high, negated: _ } => vec![expr, low, high],
        Expr::In { expr, target: ast::InTarget::List(list), negated: _, global: _ } => {
            [&**expr].into_iter().chain(list).collect()
        }
        Expr::Substring { expr, substring_from, substring_for, special: _, shorthand: _ } => {
            [&**expr].into_iter().chain(substring_from.as_deref()).chain(substring_for.as_deref()).collect()
        }
        Expr::Trim { expr, trim_what, trim_characters, trim_where: _ } => {
            [&**expr].into_iter().chain(trim_what.as_deref()).chain(trim_characters.iter().flatten()).collect()
        }
        Expr::Tuple(items) | Expr::Array(ast::Array { elem: items, named: _ }) => items.iter().collect(),
        Expr::Case { operand, conditions, else_result, case_token: _, end_token: _ } => {
            let branches = conditions.iter().flat_map(|ast::CaseWhen { condition, result }| [condition, result]);
            operand.as_deref().into_iter().chain(branches).chain(else_result.as_deref()).collect()
        }
        Expr::Function(function) => Call::of(function).operands(),
        _ => Vec::new(),
    }
}

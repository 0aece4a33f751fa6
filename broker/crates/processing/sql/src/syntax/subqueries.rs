//! Finds the subqueries that stand for values. The binder refuses one in an expression that this does not look into.

use super::{SubqueryTest, conjuncts};
use sqlparser::ast::{self, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, SelectItem};

/// A subquery that stands for its only value, or for whether it has a row.
#[derive(Clone, Copy)]
pub(crate) struct ValueSubquery<'a> {
    pub query: &'a ast::Query,
    pub tests_existence: bool,
}

/// Returns those in the clauses of a `SELECT`, without those in `FROM` and the tests that `WHERE` turns into joins.
pub(crate) fn value_subqueries<'a>(select: &'a ast::Select, order: &'a [ast::OrderByExpr]) -> Vec<ValueSubquery<'a>> {
    let items = select.projection.iter().filter_map(|item| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    });
    let conditions = select.selection.iter().flat_map(conjuncts).filter(|it| SubqueryTest::of(it).is_none());
    let later = select.having.iter().chain(&select.qualify).chain(order.iter().map(|key| &key.expr));
    items.chain(conditions).chain(later).flat_map(subqueries_in).collect()
}

/// Returns those in an expression, in their order.
pub(crate) fn subqueries_in(expr: &Expr) -> Vec<ValueSubquery<'_>> {
    match expr {
        Expr::Subquery(query) => vec![ValueSubquery { query, tests_existence: false }],
        Expr::Exists { subquery, .. } => vec![ValueSubquery { query: subquery, tests_existence: true }],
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
        | Expr::UnaryOp { expr, .. }
        | Expr::Cast { expr, .. }
        | Expr::Extract { expr, .. }
        | Expr::Ceil { expr, .. }
        | Expr::Floor { expr, .. }
        | Expr::CompoundFieldAccess { root: expr, .. } => vec![expr],
        Expr::BinaryOp { left, right, .. }
        | Expr::IsDistinctFrom(left, right)
        | Expr::IsNotDistinctFrom(left, right)
        | Expr::Like { expr: left, pattern: right, .. }
        | Expr::ILike { expr: left, pattern: right, .. }
        | Expr::AtTimeZone { timestamp: left, time_zone: right } => vec![left, right],
        Expr::Between { expr, low, high, .. } => vec![expr, low, high],
        Expr::In { expr, target: ast::InTarget::List(list), .. } => [&**expr].into_iter().chain(list).collect(),
        Expr::Tuple(items) | Expr::Array(ast::Array { elem: items, .. }) => items.iter().collect(),
        Expr::Case { operand, conditions, else_result, .. } => {
            let branches = conditions.iter().flat_map(|branch| [&branch.condition, &branch.result]);
            operand.as_deref().into_iter().chain(branches).chain(else_result.as_deref()).collect()
        }
        Expr::Function(ast::Function { args: FunctionArguments::List(list), filter, .. }) => {
            let arguments = list.args.iter().filter_map(|argument| match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
                _ => None,
            });
            arguments.chain(filter.as_deref()).collect()
        }
        _ => Vec::new(),
    }
}

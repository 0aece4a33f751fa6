//! Resolves the names and types of a parsed query, and builds its tree.
//!
//! Each struct of the parser is destructured fully, here or in [`crate::syntax`], so a clause that a later version adds cannot
//! be ignored. A test holds that rule.

mod constants;
mod deferred;
mod from;
mod functions;
mod grouping;
mod items;
mod joins;
mod keys;
mod limits;
mod names;
mod over;
mod scope;
mod select;
mod sets;
mod sources;
mod spelling;
mod subqueries;
mod windows;

use crate::syntax::{QueryClauses, SelectClauses, sorted_value};
use crate::tree::Node;
use crate::{Place, Planner, SqlError};
pub(crate) use items::sort_key;
pub(crate) use names::{Entry, Names, Role};
pub(crate) use over::columns_of as over_columns;
use sql_expr::Expr;
use sql_expr::plan::SortKey;
use sqlparser::ast::{self, Distinct, SetExpr};
use sqlparser::tokenizer::Span;

/// Rows with named columns.
#[derive(Default)]
pub(crate) struct Relation {
    pub node: Node,
    pub names: Names,
    /// The conditions of a tested subquery that use columns of the query around it.
    pub correlated: Vec<Expr>,
    /// Whether it is an aggregate without `GROUP BY`.
    pub is_total: bool,
    /// The order, the offset and the limit that are left to the runner of an ad hoc query.
    pub order: Vec<SortKey>,
    pub offset: u64,
    pub limit: Option<u64>,
    /// The place of `ORDER BY`, if the results have that order, no limit and no end.
    pub endless_order: Option<Span>,
}

impl Relation {
    fn new(node: Node, names: Names) -> Self {
        Self { node, names, ..Self::default() }
    }
}

/// What a query is for.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Purpose {
    Results,
    Subquery,
    /// `EXISTS` or `IN`
    Test,
    /// A subquery that stands for a value.
    Value,
    /// A subquery after `LATERAL`.
    Lateral,
}

/// Fails for the first feature that is present.
fn refuse(span: Span, features: &[(bool, &str)]) -> Result<(), SqlError> {
    features.iter().try_for_each(|&(is_present, feature)| refuse_if(span, is_present, feature))
}

/// Fails if a feature that is not supported is present.
fn refuse_if(span: Span, is_present: bool, feature: &str) -> Result<(), SqlError> {
    if is_present { Err(SqlError::unsupported(span, feature)) } else { Ok(()) }
}

/// Returns the items of a list in parentheses, or else the expression itself.
fn tuple_items(expr: &ast::Expr) -> &[ast::Expr] {
    match expr {
        ast::Expr::Tuple(items) => items,
        other => std::slice::from_ref(other),
    }
}

/// Returns the place for an error in an expression. It starts at the first name or literal.
fn span_of(expr: &ast::Expr) -> Span {
    ast::Spanned::span(expr)
}

/// Returns the place for an error in a query, which is its first `SELECT`.
fn start_of(query: &ast::Query) -> Span {
    start_of_rows(QueryClauses::of(query).rows)
}

fn start_of_rows(rows: &SetExpr) -> Span {
    match rows {
        SetExpr::Select(select) => SelectClauses::of(select).span,
        SetExpr::Query(query) => start_of(query),
        SetExpr::SetOperation { left, op: _, set_quantifier: _, right: _ } => start_of_rows(left),
        SetExpr::Values(ast::Values { rows, explicit_row: _, value_keyword: _ }) => {
            rows.first().and_then(|row| row.first()).map_or(Span::empty(), span_of)
        }
        _ => Span::empty(),
    }
}

/// Returns true if a query has an order, but no limit.
fn is_only_sorted(query: &ast::Query) -> bool {
    let query = QueryClauses::of(query);
    let is_sorted = !query.order.is_empty() || matches!(query.rows, SetExpr::Query(inner) if is_only_sorted(inner));
    is_sorted && !query.is_limited()
}

impl<'a> Planner<'a> {
    /// Builds the tree of a query, with its `WITH`, `ORDER BY` and `LIMIT`.
    pub(crate) fn query(&mut self, query: &'a ast::Query, purpose: Purpose) -> Result<Relation, SqlError> {
        let span = start_of(query);
        let clauses = QueryClauses::of(query).checked(span)?;
        let QueryClauses { definitions, rows, order, limit, first_rows, .. } = clauses;

        let outer_definitions = self.definitions.len();
        if let Some(with) = definitions {
            self.define(with)?;
        }
        let mut relation = match rows {
            // The ORDER BY of a SELECT can use columns that are not selected. Any other one sees only the results.
            SetExpr::Select(select) => self.select(select, order, purpose)?,
            SetExpr::Query(inner) if order.is_empty() && !clauses.is_limited() => self.query(inner, purpose)?,
            SetExpr::Query(inner) if order.is_empty() && is_only_sorted(inner) => {
                let message =
                    "LIMIT does not see an ORDER BY in parentheses; write both within them, or both after them";
                return Err(SqlError::at(span, message));
            }
            other => {
                let relation = self.body(other)?;
                self.apply_order(relation, order)?
            }
        };
        self.check_unused(outer_definitions)?;

        let order_span = order.first().map(|first| span_of(sorted_value(first)));
        let (limit_span, has_ties) = self.read_limit(&mut relation, limit, first_rows, span)?;
        if let Some(span) = order_span.or(limit_span) {
            self.refuse_if_attached(span, "ORDER BY or LIMIT")?;
            let distinct = if let SetExpr::Select(select) = rows { SelectClauses::of(select).duplicates } else { None };
            if relation.limit.is_some() || relation.offset > 0 {
                // Such a subquery keeps its duplicates, because they do not change whether a row exists.
                let has_duplicates = matches!(distinct, Some(Distinct::Distinct)) && !relation.correlated.is_empty();
                refuse_if(span, has_duplicates, "in a subquery that uses outer columns, DISTINCT with LIMIT")?;
                self.apply_limit(&mut relation, purpose, has_ties, span)?;
            } else {
                let chooses_rows = matches!(distinct, Some(Distinct::On(_)));
                self.apply_unlimited_order(&mut relation, purpose, chooses_rows, span);
            }
        }
        Ok(relation)
    }

    /// Builds the tree of a query that has no `ORDER BY` of its own, such as a side of `UNION`.
    fn body(&mut self, body: &'a SetExpr) -> Result<Relation, SqlError> {
        match body {
            SetExpr::Select(select) => self.select(select, &[], Purpose::Subquery),
            SetExpr::Query(query) => self.query(query, Purpose::Subquery),
            SetExpr::SetOperation { left, op, set_quantifier, right } => {
                let span = start_of_rows(right);
                self.refuse_if_attached(span, &op.to_string())?;
                let sides = [self.body(left)?, self.body(right)?];
                self.set_operation(*op, *set_quantifier, sides, span)
            }
            SetExpr::Values(values) => self.values(values, start_of_rows(body)),
            _ => Err(SqlError::unsupported(Span::empty(), "a statement other than SELECT")),
        }
    }

    fn refuse_if_attached(&self, span: Span, feature: &str) -> Result<(), SqlError> {
        if !self.is_attached() {
            return Ok(());
        }
        let advice = "make it the `query` of a [topic]";
        let message = format!("the query of a plugin sees one record at a time, so it cannot have {feature}; {advice}");
        Err(SqlError::at(span, message))
    }

    fn refuse_in_view(&self, span: Span, feature: &str) -> Result<(), SqlError> {
        let is_view = matches!(self.request.place, Place::Attached { stage: crate::Stage::Fetch, .. });
        let message =
            format!("a view has at most one record at each offset, so it cannot have {feature}; use the follow stage");
        if is_view { Err(SqlError::at(span, message)) } else { Ok(()) }
    }
}

//! Resolves the names and types of a parsed query, and builds its tree.
//!
//! Each struct of the parser is destructured fully, so a clause that a later version adds cannot be ignored.

mod constants;
mod deferred;
mod from;
mod functions;
mod grouping;
mod items;
mod names;
mod over;
mod scope;
mod select;
mod sources;
mod subqueries;
mod windows;

use crate::bind::{self, Tags, Typed};
use crate::columns::{Id, UnionColumn, merged_tags};
use crate::exprs::{compare, integer, untyped};
use crate::tree::{Core, KeyedKind, Node, Op};
use crate::{Place, Planner, SqlError};
pub(crate) use items::sort_key;
pub(crate) use names::{Entry, Names, Role};
pub(crate) use over::columns_of as over_columns;
use scope::{Clause, Frame};
use sql_expr::{Comparison, Expr, Type, Value};
use sql_plan::SortKey;
use sqlparser::ast::{self, LimitClause, OrderByKind, SetExpr, SetOperator, SetQuantifier};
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
fn start_of(body: &SetExpr) -> Span {
    match body {
        SetExpr::Select(select) => select.select_token.0.span,
        SetExpr::Query(query) => start_of(&query.body),
        SetExpr::SetOperation { left, .. } => start_of(left),
        SetExpr::Values(values) => values.rows.first().and_then(|row| row.first()).map_or(Span::empty(), span_of),
        _ => Span::empty(),
    }
}

impl<'a> Planner<'a> {
    /// Builds the tree of a query, with its `WITH`, `ORDER BY` and `LIMIT`.
    pub(crate) fn query(&mut self, query: &'a ast::Query, purpose: Purpose) -> Result<Relation, SqlError> {
        let ast::Query {
            with,
            body,
            order_by,
            limit_clause,
            fetch,
            locks,
            for_clause,
            settings,
            format_clause,
            pipe_operators,
        } = query;
        let span = start_of(body);
        refuse(
            span,
            &[
                (!locks.is_empty(), "FOR UPDATE or FOR SHARE"),
                (for_clause.is_some(), "FOR XML, JSON or BROWSE"),
                (settings.is_some(), "SETTINGS"),
                (format_clause.is_some(), "FORMAT"),
                (!pipe_operators.is_empty(), "the operator |>"),
            ],
        )?;
        let order = match order_by {
            None => &[],
            Some(ast::OrderBy { kind: OrderByKind::Expressions(order), interpolate: None }) => order.as_slice(),
            Some(_) => return Err(SqlError::unsupported(span, "ORDER BY with ALL or INTERPOLATE")),
        };

        let outer_definitions = self.definitions.len();
        if let Some(with) = with {
            self.define(with)?;
        }
        let mut relation = match &**body {
            // The ORDER BY of a SELECT can use columns that are not selected. Any other one sees only the results.
            SetExpr::Select(select) => self.select(select, order, purpose)?,
            SetExpr::Query(inner) if order.is_empty() && limit_clause.is_none() && fetch.is_none() => {
                self.query(inner, purpose)?
            }
            other => {
                let relation = self.body(other)?;
                self.apply_order(relation, order)?
            }
        };
        self.check_unused(outer_definitions)?;

        let limit_span = self.read_limit(&mut relation, limit_clause.as_ref(), fetch.as_ref(), span)?;
        if let Some(span) = order.first().map(|first| span_of(&first.expr)).or(limit_span) {
            self.apply_limit(&mut relation, purpose, span)?;
        }
        Ok(relation)
    }

    /// Builds the tree of a query that has no `ORDER BY` of its own, such as a side of `UNION`.
    fn body(&mut self, body: &'a SetExpr) -> Result<Relation, SqlError> {
        match body {
            SetExpr::Select(select) => self.select(select, &[], Purpose::Subquery),
            SetExpr::Query(query) => self.query(query, Purpose::Subquery),
            SetExpr::SetOperation { left, op: SetOperator::Union, set_quantifier, right } => {
                let span = start_of(right);
                self.refuse_if_attached(span, "UNION")?;
                let left = self.body(left)?;
                let right = self.body(right)?;
                let mut union = self.union(left, right, span)?;
                match set_quantifier {
                    SetQuantifier::All => {}
                    SetQuantifier::None | SetQuantifier::Distinct => self.distinct(&mut union, span)?,
                    _ => return Err(SqlError::unsupported(span, "UNION BY NAME")),
                }
                Ok(union)
            }
            SetExpr::SetOperation { op, right, .. } => Err(SqlError::at(
                start_of(right),
                format!("{op} is not supported; use WHERE EXISTS or WHERE NOT EXISTS"),
            )),
            SetExpr::Values(values) => self.values(values, start_of(body)),
            _ => Err(SqlError::unsupported(Span::empty(), "a statement other than SELECT")),
        }
    }

    /// Builds `UNION ALL`. Its columns have the names of the left side.
    fn union(&mut self, left: Relation, right: Relation, span: Span) -> Result<Relation, SqlError> {
        let left_count = left.names.visible().count();
        let right_count = right.names.visible().count();
        if left_count != right_count {
            let message =
                format!("the sides of UNION have {left_count} and {right_count} columns, but need the same number");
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
                let message = "`*` of a topic without declared columns needs the same `*` on the other side of UNION";
                return Err(SqlError::at(other.span, format!("{message}; name the columns")));
            }
            let values = vec![self.branch_value(&left.node, one.id), self.branch_value(&right.node, other.id)];
            let values = self
                .unified(values)
                .map_err(|error| SqlError::at(other.span, format!("`{}` in UNION: {error}", one.name)))?;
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
    fn unified(&self, values: Vec<Typed>) -> Result<Vec<Typed>, String> {
        let ty = bind::common_type(&values)?;
        values.into_iter().map(|value| Ok(Typed { ty: ty.clone(), ..bind::coerce(value, &ty, self.zone())? })).collect()
    }

    /// Adds a column of the union with the number `union`. `values` has its value in each branch.
    fn union_column(&mut self, union: usize, name: &str, values: Vec<Typed>) -> Id {
        let ty = values.first().map_or(Type::Any, |first| first.ty.clone());
        let tags = merged_tags(values.iter().map(|value| &value.tags));
        let values: Vec<_> = values.into_iter().map(|value| value.expr).collect();
        let id = self.columns.add(name, ty, tags, self.columns.fingerprint("union", &values));
        self.columns.unions.push(UnionColumn { union, id, values });
        id
    }

    /// Sets the offset and the limit of a relation, and returns where they are written.
    fn read_limit(
        &mut self,
        relation: &mut Relation,
        clause: Option<&LimitClause>,
        fetch: Option<&ast::Fetch>,
        span: Span,
    ) -> Result<Option<Span>, SqlError> {
        let (mut limit, offset) = match clause {
            None => (None, None),
            Some(LimitClause::OffsetCommaLimit { offset, limit }) => (Some(limit), Some(offset)),
            Some(LimitClause::LimitOffset { limit, offset, limit_by }) => {
                refuse_if(span, !limit_by.is_empty(), "LIMIT BY")?;
                (limit.as_ref(), offset.as_ref().map(|ast::Offset { value, rows: _ }| value))
            }
        };
        if let Some(ast::Fetch { with_ties, percent, quantity }) = fetch {
            refuse(span, &[(*with_ties, "WITH TIES"), (*percent, "PERCENT"), (limit.is_some(), "LIMIT with FETCH")])?;
            // FETCH without a number means one row.
            relation.limit = Some(1);
            limit = quantity.as_ref();
        }
        if let Some(limit) = limit {
            relation.limit = Some(self.row_count(limit)?);
        }
        if let Some(offset) = offset {
            relation.offset = self.row_count(offset)?;
        }
        Ok(limit.or(offset).map(span_of).or(fetch.map(|_| span)))
    }

    /// Returns the value of a constant number of rows.
    fn row_count(&mut self, expr: &ast::Expr) -> Result<u64, SqlError> {
        match self.bind(&mut Frame::default(), Clause::From, expr).map(|bound| bound.expr) {
            Ok(Expr::Constant(Value::Integer(count @ 0..))) => Ok(count.unsigned_abs()),
            _ => Err(SqlError::at(span_of(expr), "a number of rows must be a constant integer, and not negative")),
        }
    }

    /// Makes a top-N of an order and a limit, unless the runner of an ad hoc query applies them.
    fn apply_limit(&mut self, relation: &mut Relation, purpose: Purpose, span: Span) -> Result<(), SqlError> {
        self.refuse_if_attached(span, "ORDER BY or LIMIT")?;
        refuse_if(span, !relation.correlated.is_empty(), "ORDER BY or LIMIT in a subquery that uses outer columns")?;
        let is_stored = self.reads_stored_records();
        let is_ordered = !relation.order.is_empty();
        if purpose == Purpose::Results && *self.request.place != Place::Topic && (is_stored || !is_ordered) {
            return Ok(());
        }
        // A top-N needs a limit. It also needs an order, unless the input has an end.
        let Some(limit) = relation.limit.take().filter(|_| is_ordered || is_stored) else {
            let message = match (is_stored, is_ordered) {
                (true, _) => "a subquery has no order; add LIMIT, or sort in the outermost query",
                (false, true) => "a stream has no end, so it cannot be sorted; add LIMIT to keep its first rows",
                (false, false) => "LIMIT and OFFSET on a stream need ORDER BY, which says which rows to keep",
            };
            return Err(SqlError::at(span, message));
        };
        let order = std::mem::take(&mut relation.order);
        let offset = std::mem::take(&mut relation.offset);
        let number = self.columns.add("row_number", Type::BigInt, Tags::new(), 0);
        relation.node.add_keyed(Vec::new(), KeyedKind::Rank { order, number, limit: None, can_wait: false }, span);
        let bound =
            |how, rows: u64| compare(how, Expr::Column(number), integer(i64::try_from(rows).unwrap_or(i64::MAX)));
        relation.node.filter(bound(Comparison::LessOrEqual, offset.saturating_add(limit)), &self.columns);
        if offset > 0 {
            relation.node.filter(bound(Comparison::Greater, offset), &self.columns);
        }
        Ok(())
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

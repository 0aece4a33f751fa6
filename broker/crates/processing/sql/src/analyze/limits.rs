//! `LIMIT`, `OFFSET` and `FETCH`, and an `ORDER BY` without them.

use super::scope::{Clause, Frame};
use super::{Purpose, Relation, refuse, refuse_if, span_of};
use crate::bind::Tags;
use crate::columns::without_repeats;
use crate::exprs::{compare, integer};
use crate::tree::KeyedKind;
use crate::{Place, Planner, SqlError};
use sql_expr::plan::OverCall;
use sql_expr::{Comparison, Expr, Type, Value};
use sqlparser::ast::{self, LimitClause};
use sqlparser::tokenizer::Span;

impl Planner<'_> {
    /// Sets the offset and the limit of a relation, and returns where they are written, and whether ties count.
    pub(super) fn read_limit(
        &mut self,
        relation: &mut Relation,
        clause: Option<&LimitClause>,
        fetch: Option<&ast::Fetch>,
        span: Span,
    ) -> Result<(Option<Span>, bool), SqlError> {
        let (mut limit, offset) = match clause {
            None => (None, None),
            Some(LimitClause::OffsetCommaLimit { offset, limit }) => (Some(limit), Some(offset)),
            Some(LimitClause::LimitOffset { limit, offset, limit_by }) => {
                refuse_if(span, !limit_by.is_empty(), "LIMIT BY")?;
                (limit.as_ref(), offset.as_ref().map(|ast::Offset { value, rows: _ }| value))
            }
        };
        let mut has_ties = false;
        if let Some(ast::Fetch { with_ties, percent, quantity }) = fetch {
            has_ties = *with_ties;
            refuse(span, &[(*percent, "PERCENT"), (limit.is_some(), "LIMIT with FETCH")])?;
            // FETCH without a number means one row.
            relation.limit = Some(1);
            limit = quantity.as_ref();
        }
        // Null means no limit, and no offset.
        let is_count = |count: &&ast::Expr| {
            !matches!(count, ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Null, span: _ }))
        };
        if let Some(limit) = limit {
            relation.limit = is_count(&limit).then(|| self.row_count(limit)).transpose()?;
        }
        if let Some(offset) = offset.filter(is_count) {
            relation.offset = self.row_count(offset)?;
        }
        Ok((limit.or(offset).map(span_of).or(fetch.map(|_| span)), has_ties))
    }

    /// Returns the value of a constant number of rows.
    pub(super) fn row_count(&mut self, expr: &ast::Expr) -> Result<u64, SqlError> {
        match self.bind(&mut Frame::default(), Clause::From, expr).map(|bound| bound.expr) {
            Ok(Expr::Constant(Value::Integer(count @ 0..))) => Ok(count.unsigned_abs()),
            _ => Err(SqlError::at(span_of(expr), "a number of rows must be a constant integer, and not negative")),
        }
    }

    /// Makes a top-N of an order and a limit, unless the runner of an ad hoc query applies them.
    pub(super) fn apply_limit(
        &mut self,
        relation: &mut Relation,
        purpose: Purpose,
        has_ties: bool,
        span: Span,
    ) -> Result<(), SqlError> {
        let is_stored = self.reads_stored_records();
        let is_ordered = !relation.order.is_empty();
        refuse_if(span, has_ties && !is_ordered, "WITH TIES without ORDER BY")?;
        refuse_if(span, has_ties && relation.offset > 0, "WITH TIES after OFFSET")?;
        let has_runner =
            purpose == Purpose::Results && *self.request.place != Place::Topic && (is_stored || !is_ordered);
        if has_runner && !has_ties {
            return Ok(());
        }
        // A top-N needs a limit. It also needs an order, unless the input has an end.
        let Some(limit) = relation.limit.take().filter(|_| is_ordered || is_stored) else {
            let message = match is_ordered || is_stored {
                true => "OFFSET needs LIMIT here, which says how many rows to keep",
                false => "LIMIT and OFFSET on a stream need ORDER BY, which says which rows to keep",
            };
            return Err(SqlError::at(span, message));
        };
        let order = if has_runner { relation.order.clone() } else { std::mem::take(&mut relation.order) };
        let offset = std::mem::take(&mut relation.offset);

        // Each outer row has its own first rows.
        let mut keys = Vec::new();
        for (key, outer) in self.correlation_keys(&mut relation.node, std::mem::take(&mut relation.correlated), span)? {
            relation.correlated.push(compare(Comparison::Equal, Expr::Column(key), outer));
            keys.push(key);
        }
        let number = self.columns.add("row_number", Type::BigInt, Tags::new(), 0);
        let kind = match has_ties {
            true => KeyedKind::Sorted { order, calls: vec![(number, OverCall::Rank)], limit: None },
            false => KeyedKind::Rank { order, number, limit: None, can_wait: false },
        };
        relation.node.add_keyed(without_repeats(keys), kind, span);
        let bound =
            |how, rows: u64| compare(how, Expr::Column(number), integer(i64::try_from(rows).unwrap_or(i64::MAX)));
        relation.node.filter(bound(Comparison::LessOrEqual, offset.saturating_add(limit)), &self.columns);
        if offset > 0 {
            relation.node.filter(bound(Comparison::Greater, offset), &self.columns);
        }
        Ok(())
    }

    /// Decides what becomes of an order without a limit. `chooses_rows` says that `DISTINCT ON` has used it.
    pub(super) fn apply_unlimited_order(
        &mut self,
        relation: &mut Relation,
        purpose: Purpose,
        chooses_rows: bool,
        span: Span,
    ) {
        match purpose {
            _ if relation.order.is_empty() => {}
            Purpose::Results if self.reads_stored_records() => {}
            _ if chooses_rows => relation.order.clear(),
            Purpose::Results => relation.endless_order = Some(span),
            _ => {
                relation.order.clear();
                let advice = "sort in the outermost query, or within an aggregate such as array_agg";
                self.warn(span, format!("a subquery has no order, so ORDER BY without LIMIT has no effect; {advice}"));
            }
        }
    }
}

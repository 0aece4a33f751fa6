//! Chooses for the functions with `OVER` that keep all rows of a key.

use super::with_traits;
use crate::columns::Id;
use crate::exprs::shifted;
use crate::tree::{Keyed, KeyedKind, Node, Op, Traits};
use crate::{Planner, SqlError};
use sql_expr::Type;
use sql_expr::plan::{Bound, Frame, OverCall, SortKey, Sorted};
use sqlparser::tokenizer::Span;

impl Planner<'_> {
    /// Returns why calls cannot take their rows one by one in the order of time, as far as their text tells.
    pub(super) fn obstacle_to_running(
        &self,
        input: &Node,
        order: &[SortKey],
        calls: &[(Id, OverCall)],
    ) -> Option<&'static str> {
        let first = order.first().filter(|first| !first.is_descending).map(|first| &self.columns[first.column].ty);
        if !first.is_some_and(|ty| ty.is_timestamp() || matches!(ty, Type::Any | Type::Date)) {
            return Some("its order does not begin with an ascending time");
        }
        calls.iter().find_map(|(_, call)| match call {
            _ if !call.is_running() => Some("a row can change the results of others"),
            OverCall::Framed { frame: Frame { start: Bound::Value { limit, .. }, .. }, .. } => {
                (!self.is_fixed_shift(input, *limit)).then_some("its distance is no fixed length of time")
            }
            OverCall::Framed { .. } if order.len() > 1 || first == Some(&Type::Any) => {
                Some("its order is more than a declared time; add ROWS UNBOUNDED PRECEDING")
            }
            _ => None,
        })
    }

    /// Puts the results of a stream in the order of their time. Updated results are a table, which has no order.
    pub(crate) fn sort_without_end(
        &mut self,
        mut input: Node,
        order: Vec<SortKey>,
        span: Span,
    ) -> Result<Node, SqlError> {
        if input.traits.retracts {
            let is_by_window = order.first().is_some_and(|first| self.columns[first.column].window.is_some());
            let advice = if self.corrects() && is_by_window {
                "only a query with a grace period can write its windows in order"
            } else {
                "sort them where you read them, or add LIMIT to keep the first ones"
            };
            self.warn(span, format!("the results are updated and have no order, so ORDER BY has no effect; {advice}"));
            return Ok(input);
        }
        let Some(first) = order.first().filter(|it| !it.is_descending && self.columns[it.column].ty.is_timestamp())
        else {
            let message = "a stream has no end, so it can be sorted only by an ascending timestamp; add LIMIT to keep its first rows";
            return Err(SqlError::at(span, message));
        };
        if self.corrects() {
            let advice = if matches!(self.request.place, crate::Place::AdHoc { .. }) {
                "give it one, as with --grace 5s"
            } else {
                "set one in [query], such as grace = \"5s\""
            };
            let message = format!("ORDER BY must wait for earlier rows, so the query needs a grace period; {advice}");
            return Err(SqlError::at(span, message));
        }
        self.require_clock(&mut input, first.column, "ORDER BY", span)?;
        let kind = KeyedKind::Over { order: order.clone(), calls: Vec::new(), keeps_first: false };
        self.choose_over(
            Keyed { input, keys: Vec::new(), kind, clock: None, is_lasting: false, span },
            order,
            Vec::new(),
        )
    }

    /// Returns true if a column is a time that is moved by a length which no calendar changes.
    pub(super) fn is_fixed_shift(&self, input: &Node, column: Id) -> bool {
        let value = input.ops.iter().find_map(|op| match op {
            Op::Compute(id, value) if *id == column => shifted(value),
            _ => None,
        });
        value.is_some_and(|(_, by)| by.months == 0 && (by.days == 0 || self.zone().is_none()))
    }

    /// Chooses the operator that keeps all rows. `reason` says why it must, unless the functions always do.
    pub(super) fn choose_sorted(
        &mut self,
        mut keyed: Keyed,
        (mut order, calls, limit): (Vec<SortKey>, Vec<(Id, OverCall)>, Option<usize>),
        reason: &str,
    ) -> Result<Node, SqlError> {
        self.close_by_window(&mut keyed);
        let input = keyed.input.traits.clone();
        let has_end = keyed.clock.is_some() || self.reads_stored_records();
        let expires = self.request.settings.expiry.is_some() && !keyed.keys.is_empty();
        if !(has_end || input.retracts || limit.is_some() || expires) {
            let name = calls.first().map_or("OVER", |(id, _)| &self.columns[*id].name);
            let effect = format!("keeps the rows of each key, at most {}, and updates its results", Sorted::MAX_ROWS);
            self.warn(keyed.span, format!("{name} {effect}, because {reason}"));
        }
        self.use_sort_values(&mut keyed.input, &mut order);
        keyed.kind = KeyedKind::Sorted { order, calls, limit };
        if self.corrects() && keyed.clock.is_some() {
            return Ok(self.with_corrected_rows(keyed));
        }
        // If the unique key determines the partition, all changes of a result come from there, and so in order.
        let stays = input.unique_key.as_ref().is_some_and(|unique| self.columns.determines(unique, &keyed.keys));
        let traits = Traits { retracts: keyed.clock.is_none(), is_racy: input.is_racy || !stays, ..input };
        Ok(with_traits(traits, keyed))
    }
}

//! Calls that need an operator of their own.
//!
//! An expression has a column in place of such a call. The operator is added when the expression gets its place in the
//! tree.

use super::grouping::Sets;
use super::keys::{follows_from_primary_key, primary_key_advice};
use super::over::columns_of;
use super::scope::Frame;
use super::spelling::differ_only_in_case;
use super::subqueries::Subquery;
use crate::SqlError;
use crate::bind::{Tags, Typed};
use crate::columns::{Columns, Id, without_repeats};
use crate::exprs::{NULL, TRUE, untyped, used_columns};
use crate::tree::{Call, KeyedKind, Node, Op};
use serde_json::to_string;
use sql_expr::aggregate::AggregateFunction;
use sql_expr::json::Shape;
use sql_expr::plan::{AggregateCall, OverCall, SortKey};
use sql_expr::{Expr, Operation, Type};
use sqlparser::tokenizer::Span;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A call that has a column, but perhaps no operator yet.
#[derive(Clone)]
pub(super) struct Deferred {
    pub kind: DeferredKind,
    pub inputs: Vec<Typed>,
    pub span: Span,
}

#[derive(Clone, PartialEq)]
pub(super) enum DeferredKind {
    /// The inputs are the condition under which it is called, and the arguments.
    Plugin(String, Shape),
    /// The inputs are the filter and the argument.
    Aggregate(AggregateCall),
    /// The inputs are the keys, the columns of the order, and the arguments. The columns of `call` are positions among those.
    Over {
        keys: usize,
        order: Vec<SortKey>,
        call: OverCall,
    },
    /// The inputs are the outer values for its keys.
    Subquery(Rc<Subquery>),
    /// The function `grouping`.
    Grouping,
    Unnest,
    ProcessingTime,
}

impl Deferred {
    /// Returns the fingerprint of its column. State ids depend on exactly this text.
    fn fingerprint(&self, name: &str, columns: &Columns) -> usize {
        let details = match &self.kind {
            DeferredKind::Aggregate(call) => to_string(call),
            DeferredKind::Over { keys, order, call } => match call {
                OverCall::RowNumber => to_string(&(keys, order)),
                OverCall::Lag { offset, .. } => to_string(&(keys, order, offset)),
                OverCall::Aggregate { call, preceding } => {
                    to_string(&(keys, order, AggregateCall { argument: None, filter: None, ..call.clone() }, preceding))
                }
                _ => to_string(&(keys, order, call)),
            },
            DeferredKind::Subquery(subquery) => to_string(&columns.fingerprint("subquery", [&subquery.parts()])),
            DeferredKind::Plugin(..) | DeferredKind::Grouping | DeferredKind::Unnest | DeferredKind::ProcessingTime => {
                to_string(name)
            }
        };
        columns.fingerprint(&details.unwrap_or_default(), self.exprs())
    }

    fn exprs(&self) -> impl Iterator<Item = &Expr> {
        self.inputs.iter().map(|input| &input.expr)
    }

    /// Returns its `PARTITION BY` and `ORDER BY`, if other calls with the same can share its operator. Calls with `RANGE`
    /// keep the values of a row that fails, and others do not, so the two kinds stay apart.
    fn shared_window(&self) -> Option<(&[SortKey], Vec<&Expr>, bool)> {
        let DeferredKind::Over { keys, order, call } = &self.kind else { return None };
        (!matches!(call, OverCall::RowNumber | OverCall::Rank | OverCall::DenseRank)).then(|| {
            (order.as_slice(), self.exprs().take(keys + order.len()).collect(), matches!(call, OverCall::Framed { .. }))
        })
    }
}

/// The keys of `GROUP BY`, while expressions are rewritten to use them.
#[derive(Default)]
pub(super) struct Groups {
    pub keys: Vec<(Expr, Id)>,
    pub sets: Option<Sets>,
    /// Whether a key also stands for an expression that spells its names in another letter case.
    pub ignores_case: bool,
    /// The calls that follow the aggregate, by the columns that they had before.
    moved: BTreeMap<Id, Id>,
}

impl Groups {
    /// Returns the columns of the keys, each once.
    pub fn ids(&self) -> Vec<Id> {
        without_repeats(self.keys.iter().map(|(_, id)| *id))
    }
}

impl Frame<'_> {
    /// Returns the column of a call. Equal calls have the same one.
    pub fn defer(&mut self, name: &str, ty: Type, tags: Tags, call: Deferred, columns: &mut Columns) -> Id {
        let is_same = |other: &Deferred| other.kind == call.kind && other.exprs().eq(call.exprs());
        if let Some((id, _)) = self.deferred.iter().find(|(_, other)| is_same(other)) {
            return *id;
        }
        let id = columns.add(name, ty, tags, call.fingerprint(name, columns));
        columns[id].is_processing_time = call.kind == DeferredKind::ProcessingTime;
        self.deferred.insert(id, call);
        id
    }

    /// Returns the columns of an expression, and those of its calls.
    pub fn inputs(&self, expr: &Expr) -> BTreeSet<Id> {
        let mut found = BTreeSet::new();
        let mut unvisited = used_columns(expr);
        while let Some(id) = unvisited.pop() {
            if found.insert(id) {
                unvisited.extend(self.deferred.get(&id).into_iter().flat_map(Deferred::exprs).flat_map(used_columns));
            }
        }
        found
    }

    /// Returns true if `node` has all that an expression and its calls need.
    pub fn can_prepare(&self, node: &Node, expr: &Expr, columns: &Columns) -> bool {
        self.inputs(expr).into_iter().all(|id| self.deferred.contains_key(&id) || node.has(id, columns))
    }

    /// Adds the operators for the calls in an expression, except for aggregates and `OVER`.
    pub fn prepare(&self, node: &mut Node, expr: &Expr, columns: &mut Columns) {
        for id in used_columns(expr) {
            let Some(Deferred { kind, inputs, .. }) = self.deferred.get(&id).filter(|_| !node.has(id, columns)) else {
                continue;
            };
            let op = match (kind, inputs.as_slice()) {
                (DeferredKind::Plugin(function, shape), [_guard, values @ ..]) => {
                    let (guard, ids) = self.guarded(node, inputs, columns);
                    let arguments = ids.into_iter().zip(values.iter().map(|value| Shape::plain(&value.ty))).collect();
                    Op::Call(Call { function: function.clone(), arguments, guard, result: id, shape: shape.clone() })
                }
                (DeferredKind::Unnest, [array]) => {
                    self.prepare(node, &array.expr, columns);
                    let number = columns.add_ordinality(&array.expr);
                    Op::Unnest { array: array.expr.clone(), element: id, number, is_outer: false }
                }
                (DeferredKind::Subquery(subquery), outer) => {
                    outer.iter().for_each(|value| self.prepare(node, &value.expr, columns));
                    subquery.join(node, outer, id, columns);
                    continue;
                }
                (DeferredKind::ProcessingTime, [time]) => Op::Compute(id, time.expr.clone()),
                _ => continue,
            };
            node.ops.push(op);
        }
    }

    /// Returns a column of `node` with this value.
    pub fn compute(&self, node: &mut Node, value: &Typed, name: Option<&str>, columns: &mut Columns) -> Id {
        self.prepare(node, &value.expr, columns);
        node.compute(value.clone(), name, columns)
    }

    /// Adds a filter to `node`, after the operators for its calls.
    pub fn filter(&self, node: &mut Node, condition: Expr, columns: &mut Columns) {
        self.prepare(node, &condition, columns);
        node.filter(condition, columns);
    }

    /// Computes a condition, and arguments that must not fail unless it holds.
    fn guarded(&self, node: &mut Node, inputs: &[Typed], columns: &mut Columns) -> (Option<Id>, Vec<Id>) {
        let guard =
            inputs.first().filter(|guard| guard.expr != TRUE).map(|guard| self.compute(node, guard, None, columns));
        let arguments = inputs.iter().skip(1).cloned().map(|mut argument| {
            if let Some(guard) = guard.filter(|_| argument.expr.can_fail()) {
                argument.expr = Expr::Call(Operation::Case, vec![Expr::Column(guard), argument.expr, NULL]);
            }
            self.compute(node, &argument, None, columns)
        });
        (guard, arguments.collect())
    }

    /// Computes the filter and the argument of an aggregate, and returns its call with their columns.
    fn aggregate_call(
        &self,
        node: &mut Node,
        call: &AggregateCall,
        inputs: &[Typed],
        columns: &mut Columns,
    ) -> AggregateCall {
        let mut compute = |input| self.compute(node, input, None, columns);
        let filter = inputs.first().filter(|filter| filter.expr != TRUE).map(&mut compute);
        AggregateCall { argument: inputs.get(1).map(compute), filter, ..call.clone() }
    }

    /// Computes the arguments of all aggregates, and returns their calls.
    pub fn aggregate_calls(&self, node: &mut Node, columns: &mut Columns) -> Vec<(Id, AggregateCall)> {
        let calls = self.deferred.iter().filter_map(|(id, Deferred { kind, inputs, .. })| match kind {
            DeferredKind::Aggregate(call) => Some((*id, self.aggregate_call(node, call, inputs, columns))),
            _ => None,
        });
        calls.collect()
    }

    /// Rewrites an expression to use only the keys and the aggregates of a group.
    pub fn regroup(
        &mut self,
        expr: &mut Expr,
        groups: &mut Groups,
        span: Span,
        columns: &mut Columns,
    ) -> Result<(), SqlError> {
        let exact = groups.keys.iter().find(|(key, _)| key == expr);
        let similar =
            || groups.keys.iter().find(|(key, _)| groups.ignores_case && differ_only_in_case(key, expr, columns));
        if let Some((_, id)) = exact.or_else(similar).filter(|(key, _)| key.as_constant().is_none()) {
            *expr = Expr::Column(*id);
            return Ok(());
        }
        let id = match expr {
            Expr::Constant(_) => return Ok(()),
            Expr::Call(operation, operands) => {
                // A chain of AND or of OR is one call, and its beginning can be a key.
                for (key, _) in groups.keys.iter().filter(|_| matches!(operation, Operation::And | Operation::Or)) {
                    if let Expr::Call(same, first) = key
                        && same == operation
                        && first.len() < operands.len()
                        && operands.starts_with(first)
                    {
                        operands.splice(..first.len(), [key.clone()]);
                    }
                }
                return operands.iter_mut().try_for_each(|operand| self.regroup(operand, groups, span, columns));
            }
            Expr::Column(id) => id,
        };
        match (groups.moved.get(id), self.deferred.get(id).cloned()) {
            (Some(moved), _) => *id = *moved,
            (None, Some(Deferred { kind: DeferredKind::Aggregate(_), .. })) => {}
            // Any other call now follows the aggregate. With its new inputs it is another call, with another column.
            (None, Some(mut call)) => {
                call.inputs.iter_mut().try_for_each(|input| self.regroup(&mut input.expr, groups, span, columns))?;
                if call.kind == DeferredKind::Grouping {
                    *expr = groups.grouping(&call.inputs, call.span)?;
                    return Ok(());
                }
                let column = columns[*id].clone();
                let moved = self.defer(&column.name, column.ty, column.tags, call, columns);
                groups.moved.insert(*id, moved);
                *id = moved;
            }
            // A column that the keys determine, such as the end of a window, can be one more key.
            (None, None) if columns.determines(&groups.ids(), &[*id]) => groups.keys.push((Expr::Column(*id), *id)),
            // All rows of the group have the same value, and an aggregate keeps it out of the key of the results.
            (None, None) if follows_from_primary_key(*id, &groups.ids(), columns) => {
                let call = AggregateCall {
                    function: AggregateFunction::Min,
                    argument: None,
                    filter: None,
                    is_distinct: false,
                };
                let inputs = vec![untyped(TRUE), columns.typed(*id)];
                let column = columns[*id].clone();
                let call = Deferred { kind: DeferredKind::Aggregate(call), inputs, span };
                *id = self.defer(&column.name, column.ty, column.tags, call, columns);
            }
            (None, None) => {
                let advice = primary_key_advice(*id, &groups.ids(), columns);
                let (name, span) =
                    self.mentions.get(id).map_or((&columns[*id].name, span), |ident| (&ident.value, ident.span));
                return Err(SqlError::at(
                    span,
                    format!("`{name}` must be in GROUP BY, or in an aggregate function such as max{advice}"),
                ));
            }
        }
        Ok(())
    }

    /// Adds the operators for those of the columns that are calls with `OVER`.
    pub fn add_over(&self, node: &mut Node, ids: &BTreeSet<Id>, columns: &mut Columns) {
        let mut remaining: Vec<_> = self.deferred.iter().filter(|(id, _)| ids.contains(id)).collect();
        // A row number or a rank comes last, where a filter can make it a top-N.
        remaining.sort_by_key(|(id, call)| (call.shared_window().is_some(), std::cmp::Reverse(**id)));
        while let Some((id, first)) = remaining.pop() {
            let DeferredKind::Over { keys, order, call } = &first.kind else { continue };
            let window_inputs = keys + order.len();
            let mut ids = first.inputs.iter().map(|input| self.compute(node, input, None, columns));
            let keys: Vec<_> = ids.by_ref().take(*keys).collect();
            let order = order.iter().zip(ids).map(|(key, column)| SortKey { column, ..*key }).collect();
            let Some(window) = first.shared_window() else {
                let kind = match call {
                    OverCall::RowNumber => KeyedKind::Rank { order, number: *id, limit: None, can_wait: true },
                    rank => KeyedKind::Sorted { order, calls: vec![(*id, rank.clone())], limit: None },
                };
                node.add_keyed(keys, kind, first.span);
                continue;
            };
            // The calls with the same PARTITION BY and ORDER BY share one operator.
            let sharing = remaining.extract_if(.., |(_, other)| other.shared_window().as_ref() == Some(&window));
            let calls = sharing
                .chain([(id, first)])
                .filter_map(|(id, call)| Some((*id, self.over_call(node, call, window_inputs, columns)?)));
            let kind = KeyedKind::Over { order, calls: calls.collect(), keeps_first: false };
            node.add_keyed(keys, kind, first.span);
        }
    }

    /// Computes the arguments of a call with `OVER`. They follow the `window_inputs` inputs that are keys or its order.
    fn over_call(
        &self,
        node: &mut Node,
        call: &Deferred,
        window_inputs: usize,
        columns: &mut Columns,
    ) -> Option<OverCall> {
        let DeferredKind::Over { call: written, .. } = &call.kind else { return None };
        let mut computed = written.clone();
        for column in columns_of(&mut computed) {
            *column = self.compute(node, call.inputs.get(window_inputs + *column)?, None, columns);
        }
        Some(computed)
    }
}

//! The functions with `OVER`, and their frames.

use super::deferred::{Deferred, DeferredKind};
use super::items::sort_key;
use super::scope::{Clause, Resolver};
use super::{refuse_if, span_of};
use crate::SqlError;
use crate::bind::{self, Finish, Tags, Typed};
use crate::columns::{Id, merged_tags};
use crate::dialect::Dialect;
use crate::error::Locate;
use crate::exprs::TRUE;
use crate::syntax::{Call, CallPart, refers_to, sorted_value};
use sql_expr::plan::{AggregateCall, Bound, Frame, OverCall, SortKey};
use sql_expr::{Direction, Type, Value};
use sqlparser::ast::{self, WindowFrameBound, WindowFrameUnits};
use sqlparser::tokenizer::Span;
use std::collections::BTreeSet;

/// Maximum number of rows by which a function looks back or ahead.
const MAX_DISTANCE: usize = 1000;

/// The functions that need `OVER`.
pub(super) const NAMES: [&str; 6] = ["dense_rank", "lag", "lead", "nth_value", "rank", "row_number"];

/// The `ORDER BY` of a window.
type Order = [(Typed, Direction)];

/// A bound call. The columns in `call` are positions in `arguments`.
struct BoundCall {
    call: OverCall,
    arguments: Vec<Typed>,
    ty: Type,
    tags: Tags,
    finish: Finish,
}

impl BoundCall {
    fn counting(call: OverCall) -> Self {
        Self { call, arguments: Vec::new(), ty: Type::BigInt, tags: Tags::new(), finish: Finish::None }
    }

    /// Returns a call whose result is one of its first `values` arguments, from some row.
    fn choosing(call: OverCall, arguments: Vec<Typed>, values: usize) -> Self {
        let ty = arguments.first().map_or(Type::Text, |value| value.ty.clone());
        let tags = merged_tags(arguments.iter().take(values).map(|value| &value.tags));
        Self { call, arguments, ty, tags, finish: Finish::None }
    }
}

/// Returns the columns that a call reads.
pub(crate) fn columns_of(call: &mut OverCall) -> Vec<&mut Id> {
    fn of_aggregate(call: &mut AggregateCall) -> impl Iterator<Item = &mut Id> {
        call.filter.iter_mut().chain(&mut call.argument)
    }
    fn of_frame(Frame { start, end }: &mut Frame) -> impl Iterator<Item = &mut Id> {
        let values = [start, end].into_iter().filter_map(|bound| match bound {
            Bound::Value { key, limit } => Some([key, limit]),
            _ => None,
        });
        values.flatten()
    }
    match call {
        OverCall::RowNumber | OverCall::Rank | OverCall::DenseRank => Vec::new(),
        OverCall::Lag { column, default, .. } | OverCall::Lead { column, default, .. } => {
            [column].into_iter().chain(default).collect()
        }
        OverCall::Aggregate { call, .. } => of_aggregate(call).collect(),
        OverCall::Framed { call, frame } => of_aggregate(call).chain(of_frame(frame)).collect(),
        OverCall::Nth { column, frame, .. } => [column].into_iter().chain(of_frame(frame)).collect(),
    }
}

/// What `OVER` says, with the parts that it takes from a named window.
struct Specification<'a> {
    keys: &'a [ast::Expr],
    order: &'a [ast::OrderByExpr],
    frame: Option<&'a ast::WindowFrame>,
}

impl<'a> Specification<'a> {
    fn of(written: &'a ast::WindowSpec, definitions: &'a [ast::NamedWindowDefinition]) -> Result<Self, SqlError> {
        let ast::WindowSpec { window_name, partition_by, order_by, window_frame } = written;
        let own = Self { keys: partition_by, order: order_by, frame: window_frame.as_ref() };
        let Some(name) = window_name else { return Ok(own) };
        let base = Self::named(name, definitions)?;
        if !own.keys.is_empty() || base.frame.is_some() || !own.order.is_empty() && !base.order.is_empty() {
            let rule = "can only add an order or a frame to a window that has no frame";
            return Err(SqlError::at(name.span, format!("a window that extends `{}` {rule}", name.value)));
        }
        Ok(Self { keys: base.keys, order: if own.order.is_empty() { base.order } else { own.order }, frame: own.frame })
    }

    /// A definition sees only those before it.
    fn named(name: &ast::Ident, mut definitions: &'a [ast::NamedWindowDefinition]) -> Result<Self, SqlError> {
        while let [earlier @ .., ast::NamedWindowDefinition(defined, window)] = definitions {
            match window {
                _ if !refers_to(name, &defined.value) => definitions = earlier,
                ast::NamedWindowExpr::WindowSpec(written) => return Self::of(written, earlier),
                ast::NamedWindowExpr::NamedWindow(other) => return Self::named(other, earlier),
            }
        }
        Err(SqlError::at(name.span, format!("no WINDOW clause defines `{}` before this use", name.value)))
    }
}

/// Fails if `WINDOW` defines a name twice.
pub(super) fn check_window_names(definitions: &[ast::NamedWindowDefinition]) -> Result<(), SqlError> {
    let mut names = BTreeSet::new();
    for ast::NamedWindowDefinition(name, _) in definitions {
        if !names.insert(name.value.to_ascii_lowercase()) {
            return Err(SqlError::at(name.span, format!("WINDOW defines `{}` twice", name.value)));
        }
    }
    Ok(())
}

impl Resolver<'_, '_> {
    /// Binds a function with `OVER`.
    pub(super) fn over(
        &mut self,
        function: &Call,
        name: &str,
        window: &ast::WindowType,
        span: Span,
    ) -> Result<Typed, SqlError> {
        self.planner.refuse_if_attached(span, "OVER")?;
        self.planner.count_size(crate::OPERATOR_COST, 0, span)?;
        if !matches!(self.clause, Clause::Select | Clause::AfterSelect) {
            return Err(SqlError::at(span, "a function with OVER cannot be here; use QUALIFY, or a subquery"));
        }
        let Specification { keys: partition_by, order: order_by, frame } = match window {
            ast::WindowType::WindowSpec(written) => Specification::of(written, self.frame.named_windows)?,
            ast::WindowType::NamedWindow(name) => Specification::named(name, self.frame.named_windows)?,
        };
        let dialect = self.planner.dialect;

        let mut inner = self.within(Clause::InOver);
        let keys = partition_by.iter().chain(order_by.iter().map(sorted_value));
        let mut inputs = keys.map(|key| bind::bind(key, &mut inner)).collect::<Result<Vec<_>, _>>()?;
        let order: Vec<SortKey> = order_by.iter().map(|key| sort_key(key, dialect)).collect::<Result<_, _>>()?;
        let sorted = inputs.iter().skip(partition_by.len()).cloned().zip(order.iter().map(|key| key.direction()));
        let BoundCall { call, arguments, ty, tags, finish } =
            inner.over_function(function, name, (&Vec::from_iter(sorted), frame), span)?;
        inputs.extend(arguments);
        let kind = DeferredKind::Over { keys: partition_by.len(), order, call };
        let result = self.defer(name, ty, tags, Deferred { kind, inputs, span });
        finish.apply(result, self.planner.zone()).at(span)
    }

    fn over_function(
        &mut self,
        function: &Call,
        name: &str,
        (order, frame): (&Order, Option<&ast::WindowFrame>),
        span: Span,
    ) -> Result<BoundCall, SqlError> {
        let usage = |arguments| Err(SqlError::at(span, format!("{name} takes {arguments}")));
        let is_of_one_row = matches!(name, "first_value" | "last_value");
        if bind::is_aggregate(name) && !is_of_one_row {
            return self.over_aggregate(function, order, order, frame, span);
        }
        // In Flink these two skip nulls, as the aggregates with their names do.
        if is_of_one_row && self.planner.dialect == Dialect::Flink && !function.has(CallPart::RespectNulls) {
            let order_of_values = [order, self.order_of_records().as_slice()].concat();
            return self.over_aggregate(function, order, &order_of_values, frame, span);
        }
        match (name, function.values(&[CallPart::Over, CallPart::RespectNulls])?.as_slice()) {
            ("row_number", []) => Ok(BoundCall::counting(OverCall::RowNumber)),
            ("rank", []) => Ok(BoundCall::counting(OverCall::Rank)),
            ("dense_rank", []) => Ok(BoundCall::counting(OverCall::DenseRank)),
            ("row_number" | "rank" | "dense_rank", _) => usage("no arguments"),
            ("lag" | "lead", [value, rest @ ..]) if rest.len() <= 2 => self.shifted(name, value, rest, span),
            ("lag" | "lead", _) => usage("a value, and optionally a number of rows and a default"),
            ("first_value", [value]) => self.nth(value, Some(0), order, frame, span),
            ("last_value", [value]) => self.nth(value, None, order, frame, span),
            ("first_value" | "last_value", _) => usage("one argument"),
            ("nth_value", [value, number]) if let Some(position) = self.distance(number)?.checked_sub(1) => {
                self.nth(value, Some(position), order, frame, span)
            }
            ("nth_value", _) => usage("a value, and a number from 1"),
            _ => {
                let others = format!("{}, first_value, last_value and aggregates", NAMES.join(", "));
                Err(SqlError::at(span, format!("{name} with OVER is not supported; {others} are")))
            }
        }
    }

    fn over_aggregate(
        &mut self,
        function: &Call,
        order: &Order,
        order_of_values: &Order,
        frame: Option<&ast::WindowFrame>,
        span: Span,
    ) -> Result<BoundCall, SqlError> {
        let (mut call, mut arguments, bound) = self.aggregate(function, order_of_values, span)?;
        refuse_if(span, call.is_distinct, "DISTINCT with OVER")?;
        call.filter = bound.filter.filter(|filter| filter.expr != TRUE).map(|_| 0);
        call.argument = bound.argument.map(|_| 1);
        let call = match self.window_frame(frame, order, &mut arguments, span)? {
            Frame { start: Bound::Unbounded, end: Bound::Rows(0) } => OverCall::Aggregate { call, preceding: None },
            Frame { start: Bound::Rows(rows @ ..=0), end: Bound::Rows(0) } => {
                OverCall::Aggregate { call, preceding: Some(rows.unsigned_abs() as usize) }
            }
            frame => OverCall::Framed { call, frame },
        };
        Ok(BoundCall { call, arguments, ty: bound.ty, tags: bound.tags, finish: bound.finish })
    }

    /// Binds `lag` or `lead`. `rest` can have the number of rows, and the default.
    fn shifted(
        &mut self,
        name: &str,
        value: &ast::Expr,
        rest: &[&ast::Expr],
        span: Span,
    ) -> Result<BoundCall, SqlError> {
        let offset = rest.first().map_or(Ok(1), |offset| self.distance(offset))?;
        // The value and its default need one type.
        let values = [&value].into_iter().chain(rest.get(1)).map(|value| bind::bind_guarded(value, &[], self));
        let values = values.collect::<Result<_, _>>()?;
        let values =
            self.planner.unified(values).map_err(|error| format!("the default of {name}: {error}")).at(span)?;
        let (column, default) = (0, rest.get(1).map(|_| 1));
        let call = match name {
            "lag" => OverCall::Lag { column, offset, default },
            _ => OverCall::Lead { column, offset, default },
        };
        Ok(BoundCall::choosing(call, values, 2))
    }

    fn nth(
        &mut self,
        value: &ast::Expr,
        position: Option<usize>,
        order: &Order,
        frame: Option<&ast::WindowFrame>,
        span: Span,
    ) -> Result<BoundCall, SqlError> {
        let mut arguments = vec![bind::bind(value, self)?];
        let frame = self.window_frame(frame, order, &mut arguments, span)?;
        Ok(BoundCall::choosing(OverCall::Nth { column: 0, position, frame }, arguments, 1))
    }

    /// Binds a frame, and appends the values that it reads to `arguments`.
    fn window_frame(
        &mut self,
        written: Option<&ast::WindowFrame>,
        order: &Order,
        arguments: &mut Vec<Typed>,
        span: Span,
    ) -> Result<Frame, SqlError> {
        use WindowFrameBound::{CurrentRow, Following, Preceding};
        let Some(ast::WindowFrame { units, start_bound, end_bound }) = written else {
            return Ok(Frame { start: Bound::Unbounded, end: Bound::Peers });
        };
        refuse_if(span, *units == WindowFrameUnits::Groups, "a frame with GROUPS")?;
        let has_rows = *units == WindowFrameUnits::Rows;
        let end_bound = end_bound.as_ref().unwrap_or(&CurrentRow);
        if let (Following(None), _)
        | (_, Preceding(None))
        | (Following(_), CurrentRow | Preceding(_))
        | (CurrentRow, Preceding(_)) = (start_bound, end_bound)
        {
            return Err(SqlError::at(span, "this frame ends before it starts"));
        }
        let mut bound = |written: &WindowFrameBound| match written {
            Preceding(None) | Following(None) => Ok(Bound::Unbounded),
            CurrentRow => Ok(if has_rows { Bound::Rows(0) } else { Bound::Peers }),
            Preceding(Some(rows)) if has_rows => Ok(Bound::Rows(-(self.distance(rows)? as i32))),
            Following(Some(rows)) if has_rows => Ok(Bound::Rows(self.distance(rows)? as i32)),
            Preceding(Some(offset)) | Following(Some(offset)) => {
                let key = arguments.len();
                arguments.extend(self.range_limit(order, offset, matches!(written, Following(_)))?);
                Ok::<_, SqlError>(Bound::Value { key, limit: key + 1 })
            }
        };
        Ok(Frame { start: bound(start_bound)?, end: bound(end_bound)? })
    }

    /// Returns the key of a frame with `RANGE`, and that key moved by `offset`, in one type.
    fn range_limit(&mut self, order: &Order, offset: &ast::Expr, is_later: bool) -> Result<[Typed; 2], SqlError> {
        let span = span_of(offset);
        let [(key, direction)] = order else {
            return Err(SqlError::at(span, "RANGE with a distance needs exactly one key in ORDER BY"));
        };
        let zone = self.planner.zone();
        let mut offset = bind::bind_guarded(offset, &[], self)?;
        let ty = match (&key.ty, &offset.ty) {
            (Type::Any, Type::Interval) => Type::TimestampTz,
            (Type::Date, _) => Type::Timestamp,
            (Type::Timestamp | Type::TimestampTz | Type::Double, _) => key.ty.clone(),
            (Type::Real, _) => Type::Double,
            // The limit can be beyond the range of an integer.
            (ty, _) if ty.is_number() || *ty == Type::Any => Type::NUMERIC,
            (other, _) => return Err(SqlError::at(span, format!("RANGE needs a number or a time, not {other}"))),
        };
        offset = bind::coerce(offset, if ty.is_timestamp() { &Type::Interval } else { &ty }, zone).at(span)?;
        let is_length = match offset.expr.as_constant() {
            Some(Value::Interval(it)) => it.months >= 0 && it.days >= 0 && it.micros >= 0,
            Some(Value::Numeric(number)) => number.signum() >= 0,
            Some(Value::Double(number)) => *number >= 0.0,
            _ => false,
        };
        if !is_length {
            return Err(SqlError::at(span, "the distance of RANGE must be a constant, and not negative"));
        }
        let key = bind::cast(key.clone(), &ty, zone).at(span)?;
        let operator = if is_later == direction.is_descending { "-" } else { "+" };
        Ok([key.clone(), self.planner.call(operator, vec![key, offset], span)?])
    }

    /// Returns the value of a number of rows to look back or ahead.
    fn distance(&mut self, count: &ast::Expr) -> Result<usize, SqlError> {
        let rows = usize::try_from(self.planner.row_count(count)?).ok().filter(|rows| *rows <= MAX_DISTANCE);
        rows.ok_or_else(|| format!("a function can look back or ahead at most {MAX_DISTANCE} rows")).at(span_of(count))
    }
}

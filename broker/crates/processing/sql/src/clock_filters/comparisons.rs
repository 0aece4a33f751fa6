//! Recognizes the conditions on the clock for which a step can tell when they change.

use crate::Planner;
use crate::bind::{Tags, Typed};
use crate::exprs::comparison;
use sql_expr::functions::{self, Kind};
use sql_expr::plan::ClockComparison;
use sql_expr::{Arithmetic, Expr, Interval, Operation, Type, Value};
use sqlparser::tokenizer::Span;

/// Returns true if an expression depends on the clock.
pub(super) fn uses_clock(expr: &Expr) -> bool {
    matches!(expr, Expr::Call(Operation::Now, _)) || expr.operands().iter().any(uses_clock)
}

/// Returns an expression that reads the clock from the column at a position.
pub(crate) fn with_clock_at(position: usize, expr: Expr) -> Expr {
    match expr {
        Expr::Call(Operation::Now, _) => Expr::Column(position),
        Expr::Call(operation, operands) => {
            Expr::Call(operation, operands.into_iter().map(|operand| with_clock_at(position, operand)).collect())
        }
        other => other,
    }
}

impl Planner<'_> {
    /// Returns the comparisons with the clock in an expression, unless that uses the clock in another way.
    pub(super) fn clock_comparisons(&self, expr: &Expr) -> Option<Vec<ClockComparison>> {
        if let Some((left, _, right)) = comparison(expr)
            && let Some(found) = self.clock_comparison(left, right).or_else(|| self.clock_comparison(right, left))
        {
            return Some(vec![found]);
        }
        if matches!(expr, Expr::Call(Operation::Now, _)) {
            return None;
        }
        let of_operands = expr.operands().iter().map(|operand| self.clock_comparisons(operand));
        Some(of_operands.collect::<Option<Vec<_>>>()?.concat())
    }

    fn clock_comparison(&self, moving: &Expr, other: &Expr) -> Option<ClockComparison> {
        if uses_clock(other) {
            return None;
        }
        if ascends(moving) {
            return Some(ClockComparison { value: other.clone(), bound: with_clock_at(0, moving.clone()) });
        }

        // `now() - at` reaches a constant when `now()` minus that constant reaches `at`.
        let Expr::Call(Operation::Function(id, _), operands) = moving else { return None };
        let function = functions::find(id).filter(|function| function.name == "-")?;
        let (clock, value, operator) = match operands.as_slice() {
            [clock, value] if ascends(clock) && !uses_clock(value) => (clock, value, "-"),
            [value, clock] if ascends(clock) && !uses_clock(value) => (clock, value, "+"),
            _ => return None,
        };
        let ty = match function.parameters {
            [Kind::Date, Kind::Date] => Type::Date,
            [Kind::Timestamp, Kind::Timestamp] => Type::Timestamp,
            [Kind::TimestampTz, Kind::TimestampTz] => Type::TimestampTz,
            _ => return None,
        };
        let distance = match other.as_constant()? {
            days @ Value::Integer(_) => Typed::constant(days.clone(), Type::Integer),
            // Intervals are compared by their spans, whatever the calendar says.
            Value::Interval(interval) => {
                let span = Interval { micros: interval.span().try_into().ok()?, ..Interval::default() };
                Typed::constant(Value::Interval(span), Type::Interval)
            }
            _ => return None,
        };
        let clock = Typed { expr: clock.clone(), ty, tags: Tags::new() };
        let bound = self.call(operator, vec![clock, distance], Span::empty()).ok()?;
        Some(ClockComparison { value: value.clone(), bound: with_clock_at(0, bound.expr) })
    }
}

/// Returns true if an expression has only the clock and constants, and ascends as [`ClockComparison::bound`] must.
fn ascends(expr: &Expr) -> bool {
    let Expr::Call(operation, operands) = expr else { return false };
    let mut variable = operands.iter().enumerate().filter(|(_, operand)| operand.as_constant().is_none());
    let (Some((position, operand)), None) = (variable.next(), variable.next()) else {
        return *operation == Operation::Now;
    };
    let constant = operands.iter().find_map(Expr::as_constant);
    let is_time = |ty: &Type| ty.is_timestamp() || *ty == Type::Date;
    let keeps_order = match operation {
        Operation::Cast(cast) => {
            is_time(&cast.from) && is_time(&cast.to) || cast.from.is_number() && cast.to.is_number()
        }
        Operation::RoundTime(_) | Operation::Arithmetic(Arithmetic::Add, _) => true,
        Operation::Arithmetic(Arithmetic::Subtract, _) => position == 0,
        Operation::Arithmetic(Arithmetic::Multiply, _) => constant.is_some_and(is_positive),
        Operation::Arithmetic(Arithmetic::Divide, _) => position == 0 && constant.is_some_and(is_positive),
        Operation::Function(id, _) => functions::find(id).is_some_and(|function| match (function.name, position) {
            ("+", _) | ("-", 0) => constant.is_some() && function.result != Kind::Time,
            ("date" | "floor" | "ceil" | "round" | "trunc", 0) | ("date_trunc" | "date_bin" | "timezone", 1) => true,
            ("extract" | "date_part", 1) => {
                let field = constant.and_then(Value::as_text).unwrap_or_default();
                field.eq_ignore_ascii_case("epoch") || field.eq_ignore_ascii_case("year")
            }
            _ => false,
        }),
        _ => false,
    };
    keeps_order && ascends(operand)
}

fn is_positive(number: &Value) -> bool {
    match number {
        Value::Integer(number) => *number > 0,
        Value::Numeric(_) => number.compare(&Value::Numeric(0_i64.into())).is_gt(),
        Value::Double(number) => *number > 0.0,
        _ => false,
    }
}

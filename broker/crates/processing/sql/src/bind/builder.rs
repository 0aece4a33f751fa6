//! Builds calls, and computes those that are constant.

use super::{Typed, result_tags};
use crate::dialect::Dialect;
use crate::exprs::NULL;
use rustix::time::{ClockId, clock_gettime};
use sql_expr::{Expr, Operation, Type, Value, codec};
use std::cell::Cell;
use std::time::Duration;

/// Maximum [`weight`] of an expression. `BETWEEN` and others repeat an operand, so the length of the text does not
/// bound it.
const MAX_WEIGHT: usize = 30_000;

const TOO_COMPLEX: &str = "this expression is too complex; divide it with WITH";

/// Maximum number of bytes by which a computed constant exceeds its operands. A larger one is computed for each record.
const MAX_GROWTH_BYTES: usize = 1024;

/// Maximum number of bytes in the arguments of a function that the planner calls. Nothing can interrupt such a call.
const MAX_ARGUMENT_BYTES: usize = 1024;

/// Maximum CPU time for all constants and patterns of a query. A busy machine does not use it up.
const MAX_TIME: Duration = Duration::from_secs(2);

thread_local! {
    /// The time that they have taken. Each query is planned on a thread of its own.
    static TIME_SPENT: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Runs code of the functions. Outside a plugin, this is the only limit on its time.
pub(super) fn within_time_limit<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    if TIME_SPENT.get() > MAX_TIME {
        return Err("the constants and patterns of this query take too long to compute; use fewer".to_owned());
    }
    let cpu_time = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let start = cpu_time();
    let result = work();
    TIME_SPENT.set(TIME_SPENT.get() + cpu_time().saturating_sub(start));
    Ok(result)
}

/// Combines typed expressions. Its errors have no place yet.
#[derive(Clone, Copy)]
pub(super) struct Builder<'a> {
    pub zone: Option<&'a str>,
    pub dialect: Dialect,
    guard: &'a [Expr],
}

impl<'a> Builder<'a> {
    pub fn new(zone: Option<&'a str>, guard: &'a [Expr]) -> Self {
        Self { zone, dialect: Dialect::default(), guard }
    }

    pub fn in_dialect(self, dialect: Dialect) -> Self {
        Self { dialect, ..self }
    }

    /// Applies an operation to operands that have the types it needs.
    pub(crate) fn apply(self, operation: Operation, operands: Vec<Typed>, ty: Type) -> Result<Typed, String> {
        let tags = result_tags(&operands);
        let mut expr = simplify(operation, operands.into_iter().map(|operand| operand.expr).collect());
        if expr.depth() > Expr::MAX_DEPTH || weight(&expr) > MAX_WEIGHT {
            return Err(TOO_COMPLEX.to_owned());
        }

        // A call of constants is computed now, unless that could take long or make the plan much larger.
        if let Expr::Call(operation, operands) = &expr
            && let Some(constants) = operands.iter().map(Expr::as_constant).collect::<Option<Vec<_>>>()
        {
            let size: usize = constants.into_iter().map(stored_size).sum();
            if size <= MAX_ARGUMENT_BYTES || !matches!(operation, Operation::Function(..)) {
                match within_time_limit(|| expr.compile()?.eval(&[]))? {
                    Ok(value) if stored_size(&value) <= size + MAX_GROWTH_BYTES => expr = Expr::Constant(value),
                    Ok(_) => {}
                    Err(error) => return self.failure(error, ty),
                }
            }
        }
        Ok(Typed { expr, ty, tags })
    }

    /// Reports the error of a constant, unless no row can reach it, as in `CASE WHEN false THEN 1 / 0 END`.
    pub(crate) fn failure(self, error: sql_expr::Error, ty: Type) -> Result<Typed, String> {
        let is_reachable = self.guard.iter().filter_map(Expr::as_constant).all(|truth| *truth == Value::Boolean(true));
        if is_reachable { Err(error.into()) } else { Ok(Typed::constant(Value::Null, ty)) }
    }

    /// Applies an operation whose result is a `BOOLEAN`.
    pub(crate) fn test(self, operation: Operation, operands: Vec<Typed>) -> Result<Typed, String> {
        self.apply(operation, operands, Type::Boolean)
    }

    pub(crate) fn negate_if(self, is_negated: bool, condition: Typed) -> Result<Typed, String> {
        if is_negated { self.test(Operation::Not, vec![condition]) } else { Ok(condition) }
    }

    /// Returns `condition IS NOT TRUE` or `condition IS NOT FALSE`.
    pub(crate) fn is_not(self, truth: bool, condition: Typed) -> Result<Typed, String> {
        self.test(Operation::IsDistinct, vec![condition, Typed::constant(Value::Boolean(truth), Type::Boolean)])
    }
}

/// Fails if so many copies of some values would be too large for one expression.
pub(super) fn check_repeats(values: &[Typed], copies: usize) -> Result<(), String> {
    let total = values.iter().map(|value| weight(&value.expr)).sum::<usize>() * copies;
    if total > MAX_WEIGHT { Err(TOO_COMPLEX.to_owned()) } else { Ok(()) }
}

/// Returns the number of an expression's parts. A long constant counts as several.
fn weight(expr: &Expr) -> usize {
    1 + expr.as_constant().map_or(0, stored_size) / 16 + expr.operands().iter().map(weight).sum::<usize>()
}

fn stored_size(value: &Value) -> usize {
    let mut bytes = Vec::new();
    codec::write(value, &mut bytes);
    bytes.len()
}

/// Returns a call without the operands that its constant ones make unnecessary.
fn simplify(operation: Operation, mut operands: Vec<Expr>) -> Expr {
    match operation {
        Operation::And | Operation::Or => {
            let decisive = Expr::Constant(Value::Boolean(operation == Operation::Or));
            if operands.contains(&decisive) {
                return decisive;
            }
            let flatten = |operand| match operand {
                Expr::Call(inner, operands) if inner == operation => operands,
                Expr::Constant(Value::Boolean(_)) => Vec::new(),
                other => vec![other],
            };
            operands = operands.into_iter().flat_map(flatten).collect();
        }
        Operation::Coalesce => {
            // A null is never the result, and no operand after another constant is reached.
            operands.retain(|operand| *operand != NULL);
            operands.truncate(operands.iter().take_while(|operand| operand.as_constant().is_none()).count() + 1);
        }
        Operation::Case => operands = reachable_branches(operands),
        Operation::Compare(_) | Operation::Arithmetic(..) if operands.contains(&NULL) => return NULL,
        _ => return Expr::Call(operation, operands),
    }
    // A call that has only one operand left is that operand.
    <[Expr; 1]>::try_from(operands).map_or_else(|operands| Expr::Call(operation, operands), |[only]| only)
}

/// Drops the branches of `CASE` that constant conditions rule out. The operands are pairs, and then the `ELSE`.
fn reachable_branches(operands: Vec<Expr>) -> Vec<Expr> {
    let mut kept = Vec::new();
    let mut rest = operands.into_iter();
    while let Some(condition) = rest.next() {
        match (condition, rest.next()) {
            (Expr::Constant(Value::Boolean(true)), Some(otherwise)) | (otherwise, None) => {
                kept.push(otherwise);
                break;
            }
            (Expr::Constant(_), _) => {}
            (condition, Some(result)) => kept.extend([condition, result]),
        }
    }
    kept
}

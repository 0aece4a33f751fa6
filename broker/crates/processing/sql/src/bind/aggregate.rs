//! The calls of aggregate functions.

use super::function::{argument_list, name, positional};
use super::walk::BindError;
use super::{Binder, Scope, Tags, Typed, result_tags};
use crate::SqlError;
use sql_expr::aggregate::{AggregateFunction, Spread};
use sql_expr::{Operation, Type, Value};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, Spanned};

/// The names of the aggregate functions.
pub const NAMES: [&str; 16] = [
    "approx_count_distinct",
    "approx_percentile",
    "avg",
    "bool_and",
    "bool_or",
    "count",
    "every",
    "max",
    "min",
    "stddev",
    "stddev_pop",
    "stddev_samp",
    "sum",
    "var_pop",
    "var_samp",
    "variance",
];

/// The call of an aggregate function, with the type and the tags of its result.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct BoundAggregate {
    pub function: AggregateFunction,
    /// The argument, which only `count(*)` lacks.
    pub argument: Option<Typed>,
    pub filter: Option<Typed>,
    pub is_distinct: bool,
    pub ty: Type,
    pub tags: Tags,
}

pub(crate) fn is_aggregate(name: &str) -> bool {
    NAMES.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Binds a call in the scope of the aggregated rows. The caller must handle its `OVER`, and pass its result to
/// [`super::without_sort_value`].
pub(crate) fn aggregate(call: &ast::Function, scope: &mut dyn Scope) -> Result<BoundAggregate, SqlError> {
    Binder::new(scope, &[]).aggregate(call).map_err(|error| error.at(&call.name))
}

impl Binder<'_> {
    fn aggregate(&mut self, call: &ast::Function) -> Result<BoundAggregate, BindError> {
        let name = name(call);
        let (arguments, is_distinct) = argument_list(call)?;
        let filter = call.filter.as_deref().map(|filter| self.bind_as(filter, &Type::Boolean)).transpose()?;
        // The argument is evaluated only for the rows that the filter accepts.
        if let Some(filter) = &filter {
            let is_skipped = self.builder().is_not(true, filter.clone())?;
            self.guard.push(self.builder().negate_if(true, is_skipped)?.expr);
        }
        let (function, mut argument, ty) = match (name.as_str(), arguments) {
            ("count", [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)]) if !is_distinct => {
                (AggregateFunction::Count, None, Type::BigInt)
            }
            ("approx_percentile", [value, fraction]) => {
                let value = self.bind_as(positional(value)?, &Type::Double)?;
                (AggregateFunction::ApproxPercentile(self.fraction(positional(fraction)?)?), Some(value), Type::Double)
            }
            ("approx_percentile", _) => return Err(format!("{name} needs a value and a fraction, such as 0.95").into()),
            (_, [value]) => {
                let mut value = self.bind(positional(value)?)?.resolved();
                if matches!(name.as_str(), "min" | "max") {
                    value = self.builder().with_sort_value(value)?;
                }
                let (function, parameter, ty) = overload(&name, &value.ty)
                    .ok_or_else(|| format!("{name} does not take the type {}; add a cast", value.ty))?;
                (function, Some(self.builder().cast(value, &parameter)?), ty)
            }
            _ => return Err(format!("{name} needs one argument").into()),
        };
        // The argument must not fail for a row that the filter leaves out.
        if let Some(filter) = &filter
            && let Some(value) = argument.take_if(|value| value.expr.can_fail())
        {
            let ty = value.ty.clone();
            argument = Some(self.builder().apply(Operation::Case, vec![filter.clone(), value, Typed::null()], ty)?);
        }
        let tags = result_tags(argument.iter().chain(&filter));
        Ok(BoundAggregate { function, argument, filter, is_distinct, ty, tags })
    }

    /// Returns the fraction of a percentile, in parts of [`AggregateFunction::WHOLE`].
    fn fraction(&mut self, written: &ast::Expr) -> Result<u32, SqlError> {
        match self.bind_as(written, &Type::Double)?.expr.as_constant() {
            Some(Value::Double(fraction @ 0.0..=1.0)) => {
                Ok((fraction * f64::from(AggregateFunction::WHOLE)).round() as u32)
            }
            _ => Err(SqlError::at(written.span(), "the fraction must be a constant from 0 to 1, such as 0.95")),
        }
    }
}

/// Returns the function for an argument, the type to which that is cast, and the type of the result.
fn overload(name: &str, argument: &Type) -> Option<(AggregateFunction, Type, Type)> {
    let is_boolean = matches!(argument, Type::Boolean | Type::Any);
    Some(match name {
        "count" => (AggregateFunction::Count, argument.clone(), Type::BigInt),
        "approx_count_distinct" => (AggregateFunction::ApproxCountDistinct, argument.clone(), Type::BigInt),
        "min" => (AggregateFunction::Min, argument.clone(), argument.clone()),
        "max" => (AggregateFunction::Max, argument.clone(), argument.clone()),
        "bool_and" | "every" => is_boolean.then_some((AggregateFunction::BoolAnd, Type::Boolean, Type::Boolean))?,
        "bool_or" => is_boolean.then_some((AggregateFunction::BoolOr, Type::Boolean, Type::Boolean))?,
        _ => {
            let result = match (name, argument) {
                ("sum", Type::SmallInt | Type::Integer) => Type::BigInt,
                ("sum", Type::Real) | ("sum" | "avg", Type::Interval) => argument.clone(),
                (_, Type::Real | Type::Double) => Type::Double,
                _ if argument.is_number() || *argument == Type::Any => Type::NUMERIC,
                _ => return None,
            };
            let spread = Spread { is_sample: !name.ends_with("_pop"), is_root: name.starts_with("stddev") };
            let function = match name {
                "sum" => AggregateFunction::Sum(result.clone()),
                "avg" => AggregateFunction::Avg(result.clone()),
                _ => AggregateFunction::Spread(spread, result.clone()),
            };
            (function, if *argument == Type::Any { Type::NUMERIC } else { argument.clone() }, result)
        }
    })
}

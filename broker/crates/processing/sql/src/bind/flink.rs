//! The expressions that both PostgreSQL and Flink have, but with different results.

use super::foreign::accepts;
use super::type_name::limit;
use super::walk::BindError;
use super::{Binder, Builder, Typed, data_type};
use crate::dialect::Dialect;
use sql_expr::functions::Kind::{self, Anything, Double, Int, Text};
use sql_expr::{Operation, Type};
use sqlparser::ast::{DataType, Expr as Ast};

/// What these functions mean in a query with the syntax of Flink, in the form of [`super::FOREIGN_FUNCTIONS`].
pub const FLINK_MEANINGS: &[(&str, &[Kind], &str)] = &[
    (
        "array_position",
        &[Anything, Anything],
        "CASE WHEN $1 IS NOT NULL AND $2 IS NOT NULL THEN coalesce(array_position($1, $2), 0) END",
    ),
    ("left", &[Text, Int], "left($1, if($2 < 0, 0, $2))"),
    ("log", &[Double], "ln($1)"),
    ("log", &[Double, Double], "ln($2) / ln($1)"),
    ("regexp_replace", &[Text, Text, Text], r"regexp_replace($1, $2, replace($3, '\', '\\'), 'gj')"),
    ("right", &[Text, Int], "right($1, if($2 < 0, 0, $2))"),
    ("substring", &[Text, Int], "if($2 < 0, if($2 < -length($1), '', right($1, -$2)), substr($1, $2))"),
    (
        "substring",
        &[Text, Int, Int],
        "left(if($2 < 0, if($2 < -length($1), '', right($1, -$2)), substr($1, $2)), if($3 < 0, NULL, $3))",
    ),
    ("to_date", &[Text, Text], "parse_date($1, $2)"),
    ("to_timestamp", &[Text, Text], "parse_timestamp($1, $2)::timestamp"),
];

/// The scale with which no mean of integers is rounded up to the next one.
const EXACT_MEAN: Type = Type::Numeric(Some((40, 20)));

impl Binder<'_> {
    /// Returns true if the query gets Flink's result for a `difference`, which says what PostgreSQL does.
    fn follows_flink(&mut self, difference: &str) -> bool {
        if self.scope.dialect() == Dialect::Doubtful {
            self.scope.doubt(difference);
        }
        self.scope.dialect() == Dialect::Flink
    }

    /// Applies a function, if the dialect of the query gives it another meaning than PostgreSQL.
    pub(super) fn as_in_flink(&mut self, name: &str, arguments: &[Typed]) -> Option<Result<Typed, String>> {
        if matches!(name, "concat" | "greatest" | "least") {
            let is_strict = self.follows_flink(&format!("{name} skips nulls"));
            return is_strict.then(|| self.builder().null_if_any_is(name, arguments));
        }
        match (self.scope.dialect(), name, arguments) {
            // All systems with backticks agree in these, so PostgreSQL's result cannot be meant.
            (Dialect::Doubtful, "regexp_replace", [_, _, _]) => Some(Err(refusal_with_backticks(
                "regexp_replace replaces only the first match",
                "add the flags 'g' for all matches, or '' for the first",
            ))),
            (Dialect::Doubtful, "log", [_]) => {
                Some(Err(refusal_with_backticks("log has the base 10", "write ln or log10")))
            }
            // A text in place of the position is a pattern, which only PostgreSQL has.
            (_, "substring", [_, pattern, ..]) if pattern.ty == Type::Unknown && !pattern.is_null() => None,
            (Dialect::Flink, ..) => {
                let (_, kinds, meaning) =
                    FLINK_MEANINGS.iter().find(|(known, kinds, _)| *known == name && accepts(kinds, arguments))?;
                Some(self.expand(name, kinds, meaning, arguments))
            }
            _ => None,
        }
    }

    /// Returns the result of `extract`, from the one that PostgreSQL has.
    pub(super) fn extracted(&mut self, unit: &str, value: Typed) -> Result<Typed, String> {
        let is_flink = match unit {
            "dow" => self.follows_flink("extract(dow …) is 0 for a Sunday"),
            _ => self.scope.dialect() == Dialect::Flink,
        };
        if !is_flink {
            return Ok(value);
        }
        let builder = self.builder();
        let whole = builder.cast(builder.call("trunc", vec![value])?, &Type::BigInt)?;
        match unit.trim_end_matches('s') {
            "dow" => builder.call("+", vec![whole, Typed::integer(1)]),
            // PostgreSQL counts these from the start of the minute.
            "millisecond" => builder.call("%", vec![whole, Typed::integer(1000)]),
            "microsecond" => builder.call("%", vec![whole, Typed::integer(1_000_000)]),
            _ => Ok(whole),
        }
    }

    /// Binds `CAST` or `TRY_CAST`.
    pub fn standard_cast(&mut self, operand: &Ast, written: &DataType, is_try: bool) -> Result<Typed, BindError> {
        let ty = data_type(written)?;
        if !(ty.is_integer() || ty == Type::Text && limit(written).is_none()) {
            return self.cast(operand, written, is_try);
        }
        let mut value = self.bind(operand)?;
        let is_flink = self.scope.dialect() == Dialect::Flink;
        let has_fraction = match value.ty {
            Type::Numeric(_) | Type::Real | Type::Double | Type::Any => true,
            // PostgreSQL refuses a text with a fraction.
            Type::Text | Type::Unknown => is_flink,
            _ => false,
        };
        if ty.is_integer() && has_fraction && self.follows_flink("a cast to an integer rounds") {
            if !value.ty.is_number() {
                value = self.builder().convert(value, &Type::NUMERIC, is_try)?;
            }
            value = self.builder().call("trunc", vec![value])?;
        }
        let is_upper_case = is_flink && value.ty == Type::Boolean && ty == Type::Text;
        let result = self.builder().convert(value, &ty, is_try)?;
        Ok(if is_upper_case { self.builder().call("upper", vec![result])? } else { result })
    }

    /// Returns the argument of an aggregate, and the integer type to which its result is cut if Flink has that type.
    pub(super) fn flink_aggregate(&mut self, name: &str, value: Typed) -> Result<(Typed, Option<Type>), String> {
        let is_spread = name.starts_with("stddev") || name.starts_with("var");
        let is_flink = match name {
            "avg" if value.ty.is_integer() => self.follows_flink("avg of integers has a fraction"),
            _ => self.scope.dialect() == Dialect::Flink,
        };
        let ty = value.ty.clone();
        match name {
            _ if !is_flink => Ok((value, None)),
            "sum" if ty == Type::BigInt => Ok((value, Some(ty))),
            "avg" if ty.is_integer() => Ok((self.builder().cast(value, &EXACT_MEAN)?, Some(ty))),
            _ if (name == "avg" || is_spread) && ty == Type::Any => Err(format!(
                "the query is in the dialect of Flink, where {name} of integers has no fraction, so it needs the type of its \
                 argument; declare that column, or write CAST(… AS DOUBLE)"
            )),
            _ if is_spread && ty.is_integer() => Err(format!(
                "the query is in the dialect of Flink, where {name} of integers has no fraction, which is not supported; \
                 write CAST(… AS DOUBLE)"
            )),
            _ => Ok((value, None)),
        }
    }
}

fn refusal_with_backticks(difference: &str, advice: &str) -> String {
    format!(
        "in PostgreSQL's dialect, {difference}, unlike in Flink, ksqlDB and MySQL, whose backticks the query has; {advice}"
    )
}

impl Builder<'_> {
    /// Applies a function that skips nulls, but gives null if an argument is.
    fn null_if_any_is(self, name: &str, arguments: &[Typed]) -> Result<Typed, String> {
        let result = self.call(name, arguments.to_vec())?;
        let tests = arguments.iter().map(|argument| self.test(Operation::IsNull, vec![argument.clone()]));
        let has_null = self.test(Operation::Or, tests.collect::<Result<_, _>>()?)?;
        let ty = result.ty.clone();
        self.apply(Operation::Case, vec![has_null, Typed::null(), result], ty)
    }
}

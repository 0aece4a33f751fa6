//! Binds literals: numbers, strings and intervals.

use super::function::unit_name;
use super::walk::BindError;
use super::{Binder, Typed};
use sql_expr::time::{HOUR, MINUTE, Zone};
use sql_expr::{Decimal, Interval, Type, Value, cast};
use sqlparser::ast::{self, Expr as Ast};

pub(super) fn literal(literal: &ast::Value) -> Result<Typed, BindError> {
    match literal {
        ast::Value::Null => Ok(Typed::null()),
        ast::Value::Boolean(truth) => Ok(Typed::constant(Value::Boolean(*truth), Type::Boolean)),
        ast::Value::Number(digits, false) => Ok(number(digits, false)?),
        ast::Value::SingleQuotedString(text)
        | ast::Value::EscapedStringLiteral(text)
        | ast::Value::UnicodeStringLiteral(text)
        | ast::Value::DollarQuotedString(ast::DollarQuotedString { value: text, tag: _ }) => Ok(string(text)),
        ast::Value::HexStringLiteral(digits) => Ok(super::cast(string(&format!("\\x{digits}")), &Type::Bytes, None)?),
        ast::Value::Placeholder(_) => Err(BindError::unsupported("a parameter")),
        _ => Err(BindError::unsupported(&format!("the literal {:.60}", literal.to_string()))),
    }
}

/// Returns a string literal, whose context decides its type.
fn string(text: &str) -> Typed {
    Typed::constant(Value::text(text), Type::Unknown)
}

/// Binds a number after a minus. The sign counts for the type, so -2147483648 is an `INTEGER`.
pub(super) fn negated_number(mut operand: &Ast) -> Option<Result<Typed, String>> {
    let mut is_negative = true;
    loop {
        match operand {
            Ast::Nested(inner) => operand = inner,
            Ast::UnaryOp { op: ast::UnaryOperator::Minus, expr } => {
                operand = expr;
                is_negative = !is_negative;
            }
            Ast::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, false), span: _ }) => {
                return Some(number(digits, is_negative));
            }
            _ => return None,
        }
    }
}

/// Returns a number in the first of `INTEGER`, `BIGINT` and `NUMERIC` that can hold it.
fn number(written: &str, is_negative: bool) -> Result<Typed, String> {
    let text = format!("{}{written}", if is_negative { "-" } else { "" });
    let read = |ty| cast::parse(&text, &ty, &Zone::UTC).map(|value| Typed::constant(value, ty));
    Ok(read(Type::Integer).or_else(|_| read(Type::BigInt)).or_else(|_| read(Type::NUMERIC))?)
}

impl Binder<'_> {
    /// Binds `INTERVAL '1 hour'`, `INTERVAL '1' HOUR`, `INTERVAL '1:30' HOUR TO MINUTE` or `INTERVAL n HOUR`.
    pub fn interval(&mut self, interval: &ast::Interval) -> Result<Typed, BindError> {
        let ast::Interval { value, leading_field, leading_precision, last_field, fractional_seconds_precision } =
            interval;
        let value = self.bind(value)?;
        let builder = self.builder();
        let Some(first) = leading_field.as_ref().map(unit_name) else {
            return Ok(builder.coerce(value, &Type::Interval)?);
        };
        let last = last_field.as_ref().map_or_else(|| first.clone(), unit_name);
        let Some(written) = value.expr.as_constant().and_then(Value::as_text).map(str::trim) else {
            // A value that is no text, such as a column, is a number of units.
            let unit = builder.cast(string(&format!("1 {last}")), &Type::Interval)?;
            return Ok(builder.call("*", vec![unit, value])?);
        };
        // The units move into the text, so that the cast from a text reads all forms.
        let text = match (first.as_str(), last.as_str(), written.split_once(' ')) {
            _ if Decimal::parse(written).is_ok() => format!("{written} {last}"),
            ("day", "hour", Some((days, hours))) if Decimal::parse(hours).is_ok() => format!("{days} day {hours} hour"),
            // With a fraction, two numbers are minutes and seconds.
            ("minute", "second", None) if !written.contains('.') => format!("{written}.0"),
            _ => written.to_owned(),
        };
        let bound = builder.cast(string(&text), &Type::Interval)?;
        // The precision of any other unit only says how many digits its number may have.
        let digits = fractional_seconds_precision.or(leading_precision.filter(|_| first == "second"));
        match bound.expr.as_constant() {
            Some(Value::Interval(length)) if !is_whole(*length, &last, digits) => {
                Err(format!("the interval is more exact than its unit; write INTERVAL '{text}'").into())
            }
            _ => Ok(bound),
        }
    }
}

/// Returns true if an interval has nothing below a unit, or below some digits of a second.
fn is_whole(Interval { months, days, micros }: Interval, unit: &str, digits: Option<u64>) -> bool {
    match unit {
        "year" => months % 12 == 0 && days == 0 && micros == 0,
        "month" => days == 0 && micros == 0,
        "day" => micros == 0,
        "hour" => micros % HOUR == 0,
        "minute" => micros % MINUTE == 0,
        _ => micros % (digits.unwrap_or(6)..6).fold(1, |step, _| step * 10) == 0,
    }
}

//! The values of `generate_series`.

use crate::time::{self, Zone};
use crate::{Error, Value};
use std::cmp::Ordering;

/// Maximum number of values. Each becomes a row in one call of the plugin.
const MAX_VALUES: usize = 100_000;

/// Returns an array of the values from the first operand up to the second, at the distance of the third.
pub(super) fn series(operands: &[Value], zone: &Zone) -> Result<Value, Error> {
    let [start, end, step] = operands else { return Err(Error::mismatch()) };
    let sign = match step {
        _ if operands.iter().any(Value::is_null) => return Ok(Value::Null),
        Value::Integer(step) => step.cmp(&0),
        Value::Numeric(step) => step.signum().cmp(&0),
        Value::Interval(step) => step.span().cmp(&0),
        _ => return Err(Error::mismatch()),
    };
    if sign == Ordering::Equal {
        return Err(Error::new("the step of generate_series must not be zero"));
    }
    let mut values = Vec::new();
    let mut next = Some(start.clone());
    while let Some(value) = next.filter(|value| value.compare(end) != sign) {
        if values.len() == MAX_VALUES {
            return Err(Error::new(format!("generate_series yields at most {MAX_VALUES} values")));
        }
        next = after(&value, step, zone);
        values.push(value);
    }
    Ok(Value::array(values))
}

/// Returns the next value, unless that is out of range, and so beyond any end.
fn after(value: &Value, step: &Value, zone: &Zone) -> Option<Value> {
    match (value, step) {
        (Value::Integer(value), Value::Integer(step)) => value.checked_add(*step).map(Value::Integer),
        (Value::Numeric(value), Value::Numeric(step)) => value.add(step).ok().map(Value::Numeric),
        (Value::Timestamp(at), Value::Interval(step)) => time::shift(*at, *step, &Zone::UTC).ok().map(Value::Timestamp),
        (Value::TimestampTz(at), Value::Interval(step)) => time::shift(*at, *step, zone).ok().map(Value::TimestampTz),
        _ => None,
    }
}

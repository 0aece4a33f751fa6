//! How the body of a function gets its arguments and returns its result.

use super::MAX_RESULT_BYTES;
use super::format::NumberFormat;
use super::like::Like;
use super::regex::Regex;
use crate::time::{Interval, Template, Unit, Zone};
use crate::{Decimal, Error, Json, Value};

/// What a function has compiled from some of its arguments.
#[derive(Debug)]
pub(super) enum Compiled {
    Like(Like),
    Regex(Regex),
    Separators(Box<[Regex; 2]>),
    Template(Template),
    TemplateInZone(Template, Zone),
    NumberFormat(NumberFormat),
    Unit(Unit, Zone),
    Zone(Zone),
    /// The arguments only needed a check.
    Checked,
}

/// One call of a function.
///
/// The planner has checked the types, so the accessors do not fail. They return an empty value for a null and for an
/// argument that the overload does not have.
pub(super) struct Call<'a> {
    pub arguments: &'a [&'a Value],
    /// The query's time zone.
    pub zone: &'a Zone,
    pub compiled: Option<&'a Compiled>,
}

impl Call<'_> {
    pub fn value(&self, position: usize) -> &Value {
        self.arguments.get(position).copied().unwrap_or(&Value::Null)
    }

    /// Returns the arguments after the first.
    pub fn rest(&self) -> Vec<Value> {
        self.arguments.iter().skip(1).copied().cloned().collect()
    }

    pub fn text(&self, position: usize) -> &str {
        self.text_or(position, "")
    }

    pub fn text_or(&self, position: usize, default: &'static str) -> &str {
        self.value(position).as_text().unwrap_or(default)
    }

    /// Returns bytes, or the UTF-8 of a text.
    pub fn bytes(&self, position: usize) -> &[u8] {
        match self.value(position) {
            Value::Text(text) => text.as_bytes(),
            other => other.as_bytes().unwrap_or_default(),
        }
    }

    /// Returns an integer, the days of a date, or the microseconds of a time or a timestamp.
    pub fn int(&self, position: usize) -> i64 {
        self.int_or(position, 0)
    }

    pub fn int_or(&self, position: usize, default: i64) -> i64 {
        match *self.value(position) {
            Value::Integer(it) | Value::Time(it) | Value::Timestamp(it) | Value::TimestampTz(it) => it,
            Value::Date(days) => days.into(),
            _ => default,
        }
    }

    pub fn double(&self, position: usize) -> f64 {
        match *self.value(position) {
            Value::Double(number) => number,
            Value::Real(number) => number.into(),
            _ => 0.0,
        }
    }

    pub fn numeric(&self, position: usize) -> Decimal {
        if let Value::Numeric(number) = self.value(position) { number.clone() } else { self.int(position).into() }
    }

    /// Returns an interval, or the length of a time since midnight.
    pub fn interval(&self, position: usize) -> Interval {
        match self.value(position) {
            Value::Interval(interval) => *interval,
            _ => Interval { months: 0, days: 0, micros: self.int(position) },
        }
    }

    pub fn json(&self, position: usize) -> &Json {
        if let Value::Json(json) = self.value(position) { json } else { &Json::Null }
    }

    pub fn array(&self, position: usize) -> &[Value] {
        self.value(position).as_array().unwrap_or_default()
    }
}

pub(super) type Outcome = Result<Value, Error>;

pub(super) fn boolean(value: bool) -> Outcome {
    Ok(Value::Boolean(value))
}

pub(super) fn integer(value: i64) -> Outcome {
    Ok(Value::Integer(value))
}

pub(super) fn count(value: usize) -> Outcome {
    integer(value as i64)
}

pub(super) fn text(value: &str) -> Outcome {
    Ok(Value::text(value))
}

/// Converts a count to `usize`, which has 32 bits in WebAssembly. A negative count becomes 0.
pub(super) fn clamped(count: i64) -> usize {
    count.clamp(0, i32::MAX.into()) as usize
}

/// Fails if a result of so many bytes is too large.
pub(super) fn check_size(bytes: usize) -> Result<(), Error> {
    if bytes > MAX_RESULT_BYTES { Err(too_large()) } else { Ok(()) }
}

#[cold]
fn too_large() -> Error {
    Error::new(format!("the result of a function is larger than {} MiB", MAX_RESULT_BYTES >> 20))
}

/// Appends to a result, unless that makes it too large.
pub(super) fn append(out: &mut String, text: &str) -> Result<(), Error> {
    check_size(out.len() + text.len())?;
    out.push_str(text);
    Ok(())
}

/// Fails if an array or a JSON value of so many elements is too large.
pub(super) fn check_elements(count: usize) -> Result<(), Error> {
    const MAX_ELEMENTS: usize = 1 << 20;
    if count > MAX_ELEMENTS {
        return Err(Error::new(format!("the result of a function has more than {MAX_ELEMENTS} elements")));
    }
    Ok(())
}

/// Collects an array, unless it is too large.
pub(super) fn array(elements: &mut dyn Iterator<Item = Value>) -> Outcome {
    let mut all = Vec::new();
    for element in elements {
        all.push(element);
        check_elements(all.len())?;
    }
    Ok(Value::array(all))
}

//! The annotations of Confluent's generator, which narrow the values of a type.

use crate::generator::{Generator, Iteration};
use crate::pattern::{MOST_LENGTH, Pattern};
use serde::Deserialize;
use serde_json::{Value, json};
use std::ops::Range;
use std::time::Duration;

pub const USUAL_LENGTH: Range<usize> = 8..16;
const UUID: &str = "[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}";
const DAY: Duration = Duration::from_secs(86_400);

/// The `arg.properties` of a type. Each is taken when it is used, so one that is left does not apply to the type.
#[derive(Default, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct Properties {
    pub options: Option<Vec<Value>>,
    range: Option<Bounds>,
    iteration: Option<Steps>,
    length: Option<Value>,
    regex: Option<String>,
    pub prefix: Option<String>,
    pub suffix: Option<String>,
    odds: Option<f64>,
    pub keys: Option<Value>,
}

#[derive(Default, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
struct Bounds {
    min: Option<Value>,
    max: Option<Value>,
}

#[derive(Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
struct Steps {
    start: Value,
    restart: Option<Value>,
    step: Option<Value>,
    initial: Option<Value>,
}

impl Bounds {
    /// Returns the range, with the ends of `widest` for those that are left out.
    fn within<T: PartialOrd + Copy>(&self, widest: Range<T>, read: impl Fn(&Value) -> Option<T>) -> Option<Range<T>> {
        let start = self.min.as_ref().map_or(Some(widest.start), &read)?;
        let end = self.max.as_ref().map_or(Some(widest.end), &read)?;
        (widest.start <= start && start < end && end <= widest.end).then_some(start..end)
    }
}

const WRONG_RANGE: &str = "range: min and max must be values of the type, and min the smaller one";

/// Reads a number, or an object with `min` and `max`.
pub fn length(given: &Value) -> Result<Range<usize>, String> {
    let count = |value: &Value| usize::try_from(value.as_u64()?).ok().filter(|count| *count <= MOST_LENGTH);
    let of_bounds = || {
        let bounds = Bounds::deserialize(given).ok()?;
        let range = bounds.within(0..MOST_LENGTH, count)?;
        Some(if bounds.max.is_some() { range } else { range.start..range.start + USUAL_LENGTH.len() })
    };
    let range = count(given).map(|exact| exact..exact + 1).or_else(of_bounds);
    range.ok_or_else(|| format!("length: write a number up to {MOST_LENGTH}, or a min and a larger max"))
}

impl Steps {
    /// Returns the generator for a type with these limits.
    fn iteration(&self, limits: Range<i128>, is_float: bool) -> Result<Generator, String> {
        let read = |value: &Value| match is_float {
            true => value.as_f64().map(|number| (number * Iteration::MILLION).round() as i128),
            false => value.as_i64().map(i128::from),
        };
        let read = |value: &Value| read(value).filter(|count| limits.contains(count));
        let found = || {
            let start = read(&self.start)?;
            let initial = self.initial.as_ref().map_or(Some(start), read)?;
            let restart = self.restart.as_ref().map_or(Some(None), |it| read(it).map(Some))?;
            let usual_step = json!(if restart.is_some_and(|restart| restart < start) { -1 } else { 1 });
            let step = read(self.step.as_ref().unwrap_or(&usual_step))?;
            let span = restart.unwrap_or(if step > 0 { limits.end } else { limits.start }) - start;
            let is_towards_restart = step != 0 && step.signum() == span.signum();
            let is_within = (0..span.abs()).contains(&((initial - start) * span.signum()));
            (is_towards_restart && is_within).then_some(Iteration { start, initial, step, span, is_float })
        };
        let reason = "iteration: write values of the type, with a step and an initial value from start towards restart";
        found().map(Generator::Iteration).ok_or_else(|| reason.to_owned())
    }
}

impl Properties {
    pub fn length(&mut self) -> Result<Option<Range<usize>>, String> {
        self.length.take().as_ref().map(length).transpose()
    }

    pub fn boolean(&mut self) -> Result<Generator, String> {
        if let Some(steps) = self.iteration.take() {
            let start = steps.start.as_bool().ok_or("iteration: start must be true or false")?;
            return Ok(Generator::Cycle(vec![json!(start), json!(!start)]));
        }
        let odds = Some(self.odds.take().unwrap_or(0.5)).filter(|odds| (0.0..=1.0).contains(odds));
        Ok(Generator::Odds(odds.ok_or("odds: write a number from 0 to 1")?))
    }

    /// Returns the generator and the schema of an `int` or a `long`.
    pub fn integer(&mut self, is_long: bool, logical: &str) -> Result<(Generator, Value), String> {
        let (kind, mut widest) = match is_long {
            true => ("int64", i64::MIN..i64::MAX),
            false => ("int32", i32::MIN.into()..i32::MAX.into()),
        };
        let (name, unit) = match (logical, is_long) {
            ("date", false) => ("org.apache.kafka.connect.data.Date", Some(DAY)),
            ("timestamp-millis", true) => ("org.apache.kafka.connect.data.Timestamp", Some(Duration::from_millis(1))),
            ("timestamp-micros", true) => ("io.debezium.time.MicroTimestamp", Some(Duration::from_micros(1))),
            ("time-millis", false) => {
                widest = 0..DAY.as_millis() as i64;
                ("org.apache.kafka.connect.data.Time", None)
            }
            ("time-micros", true) => {
                widest = 0..DAY.as_micros() as i64;
                ("io.debezium.time.MicroTime", None)
            }
            ("", _) => ("", None),
            _ => return Err(format!("the logical type {logical:.100} is not supported for this type")),
        };
        let generator = if let Some(steps) = self.iteration.take() {
            steps.iteration(widest.start.into()..widest.end.into(), false)?
        } else if let Some(unit) = unit.filter(|_| self.range.is_none()) {
            Generator::Now(unit)
        } else {
            Generator::Integer(self.range.take().unwrap_or_default().within(widest, Value::as_i64).ok_or(WRONG_RANGE)?)
        };
        let schema =
            if name.is_empty() { json!({"type": kind}) } else { json!({"type": kind, "name": name, "version": 1}) };
        Ok((generator, schema))
    }

    pub fn float(&mut self) -> Result<Generator, String> {
        if let Some(steps) = self.iteration.take() {
            return steps.iteration(i64::MIN.into()..i64::MAX.into(), true);
        }
        let Some(bounds) = self.range.take() else { return Ok(Generator::Float(0.0..1.0)) };
        Ok(Generator::Float(bounds.within(f32::MIN.into()..f32::MAX.into(), Value::as_f64).ok_or(WRONG_RANGE)?))
    }

    /// Returns the generator and the schema of a decimal. Its values have at most 18 digits.
    pub fn decimal(&mut self, avro: &Value) -> Result<(Generator, Value), String> {
        let precision = avro["precision"].as_u64().filter(|it| *it > 0).ok_or("a decimal needs a precision")?;
        let scale = avro["scale"].as_u64().unwrap_or(0);
        if scale > precision.min(100) {
            return Err("the scale of a decimal must not exceed its precision, nor 100".to_owned());
        }
        let limit = 10_i64.pow(precision.min(18) as u32);
        let unscaled = |value: &Value| Some((value.as_f64()? * 10_f64.powi(scale as i32)).round() as i64);
        let range = self.range.take().map_or(Some(0..limit), |bounds| bounds.within(1 - limit..limit, unscaled));
        let parameters = json!({"scale": scale.to_string(), "connect.decimal.precision": precision.to_string()});
        let name = "org.apache.kafka.connect.data.Decimal";
        let schema = json!({"type": "bytes", "name": name, "version": 1, "parameters": parameters});
        Ok((Generator::Decimal(range.ok_or(WRONG_RANGE)?, scale as usize), schema))
    }

    pub fn text(&mut self, logical: &str) -> Result<Generator, String> {
        if let Some(steps) = self.iteration.take() {
            return steps.iteration(i64::MIN.into()..i64::MAX.into(), false);
        }
        let length = self.length()?;
        let pattern = match self.regex.take() {
            // Beside a regex, a single number is the least length.
            Some(regex) => {
                let widened =
                    |it: Range<usize>| if it.len() == 1 { it.start..2 * it.end + USUAL_LENGTH.end } else { it };
                Pattern::new(&regex, length.map(widened))
            }
            None if logical == "uuid" => Pattern::new(UUID, None),
            None => {
                let Range { start, end } = length.unwrap_or(USUAL_LENGTH);
                Pattern::new(&format!("[a-z]{{{start},{}}}", end - 1), None)
            }
        };
        pattern.map(Generator::Matching)
    }
}

//! Parsing of config values, with Kafka's error messages.

use super::{Key, KeyError, Kind, Rule, conflict, invalid};
use std::fmt;

/// The largest double in Java's notation.
const DOUBLE_MAX: &str = "1.7976931348623157E308";

/// The value of a key.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A boolean.
    Bool(bool),
    /// An integer of any size.
    Int(i64),
    /// A floating-point number.
    Double(f64),
    /// A string, a class name or a password.
    Text(String),
    /// A list.
    List(Vec<String>),
}

impl fmt::Display for Value {
    /// Formats the value like DescribeConfigs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(value) => value.fmt(f),
            Self::Int(value) => value.fmt(f),
            // Java uses exponents for other numbers than Rust. Among the values in the table, only the largest double
            // differs.
            Self::Double(value) if *value == f64::MAX => f.write_str(DOUBLE_MAX),
            Self::Double(value) => write!(f, "{value:?}"),
            Self::Text(value) => value.fmt(f),
            Self::List(items) => f.write_str(&items.join(",")),
        }
    }
}

/// Returns the items of a list with commas, without blanks around them and without empty ones.
pub fn list_items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Parses the value of a key.
///
/// # Errors
/// Fails with [`KeyError::Invalid`] if the text does not have the type of the key or is out of range.
pub fn parse(key: &Key, text: &str) -> Result<Value, KeyError> {
    let value = read(key.kind, text).map_err(|reason| invalid(key.name, text, reason))?;
    check_rule(key, &value)?;
    Ok(value)
}

fn read(kind: Kind, text: &str) -> Result<Value, String> {
    let trimmed = text.trim();
    let integer = |low: i64, high: i64| match trimmed.parse::<i64>() {
        Ok(number) if (low..=high).contains(&number) => Ok(Value::Int(number)),
        _ => Err(format!("Not a number of type {}", kind.name())),
    };
    match kind {
        Kind::Bool if trimmed.eq_ignore_ascii_case("true") => Ok(Value::Bool(true)),
        Kind::Bool if trimmed.eq_ignore_ascii_case("false") => Ok(Value::Bool(false)),
        Kind::Bool => Err("Expected value to be either true or false".to_owned()),
        Kind::Short => integer(i16::MIN.into(), i16::MAX.into()),
        Kind::Int => integer(i32::MIN.into(), i32::MAX.into()),
        Kind::Long => integer(i64::MIN, i64::MAX),
        // Java allows a suffix for the type.
        Kind::Double => match trimmed.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(trimmed).parse::<f64>() {
            Ok(number) if number.is_finite() => Ok(Value::Double(number)),
            _ => Err("Not a number of type DOUBLE".to_owned()),
        },
        Kind::List if trimmed.is_empty() => Ok(Value::List(Vec::new())),
        Kind::List => Ok(Value::List(trimmed.split(',').map(|item| item.trim().to_owned()).collect())),
        Kind::Str | Kind::Class => Ok(Value::Text(trimmed.to_owned())),
        Kind::Password => Ok(Value::Text(text.to_owned())),
    }
}

/// Fails if a value breaks the rule of its key. The error has the value as Kafka's message prints it.
fn check_rule(key: &Key, value: &Value) -> Result<(), KeyError> {
    let name = key.name;
    Err(match (key.rule, value) {
        (Rule::AtLeast(low) | Rule::Between(low, _), Value::Int(number)) if *number < low => {
            invalid(name, number, format!("Value must be at least {low}"))
        }
        (Rule::Between(_, high), Value::Int(number)) if *number > high => {
            invalid(name, number, format!("Value must be no more than {high}"))
        }
        (Rule::Fraction(_), Value::Double(number)) if *number < 0.0 => {
            invalid(name, format!("{number:?}"), "Value must be at least 0")
        }
        (Rule::Fraction(high), Value::Double(number)) if *number > high => {
            invalid(name, format!("{number:?}"), format!("Value must be no more than {high}"))
        }
        (Rule::GzipLevel, Value::Int(-1 | 1..=9)) => return Ok(()),
        (Rule::GzipLevel, other) => invalid(name, other, "Value must be between 1 and 9 or equal to -1"),
        (Rule::OneOf(allowed), Value::Text(text)) if !allowed.contains(&text.as_str()) => {
            invalid(name, text, one_of(allowed))
        }
        (Rule::OneOfAnyCase(allowed), Value::Text(text))
            if !allowed.iter().any(|word| word.eq_ignore_ascii_case(text)) =>
        {
            invalid(name, text, format!("String must be one of (case insensitive): {}", allowed.join(", ")))
        }
        (Rule::ListOf(_), Value::List(items)) if items.iter().any(String::is_empty) => {
            conflict(name, format!("Configuration '{name}' values must not be empty."))
        }
        (Rule::ListOf(allowed), Value::List(items)) => {
            let Some(wrong) = items.iter().find(|item| !allowed.contains(&item.as_str())) else { return Ok(()) };
            invalid(name, wrong, one_of(allowed))
        }
        (Rule::ThrottledReplicas, Value::List(items)) if !are_throttled_replicas(items) => {
            let reason = format!(
                "{name} must be the literal '*' or a list of replicas in the following format: \
                 [partitionId]:[brokerId],[partitionId]:[brokerId],..."
            );
            invalid(name, format!("[{}]", items.join(", ")), reason)
        }
        (Rule::OffsetReset, Value::Text(text)) if !is_offset_reset(text) => {
            let reason = format!(
                "Invalid value `{text}` for configuration {name}. The value must be either 'earliest', 'latest' or of \
                 the format 'by_duration:<PnDTnHnMn.nS>'."
            );
            invalid(name, text, reason)
        }
        (Rule::NonEmpty, Value::Text(text)) if text.is_empty() => invalid(name, text, "String must be non-empty"),
        _ => return Ok(()),
    })
}

fn one_of(allowed: &[&str]) -> String {
    format!("String must be one of: {}", allowed.join(", "))
}

fn is_offset_reset(text: &str) -> bool {
    matches!(text, "earliest" | "latest") || text.strip_prefix("by_duration:").and_then(iso_duration).is_some()
}

/// Parses a duration of ISO 8601 with days, hours, minutes and seconds, such as `P1DT2H` or `PT0.5S`.
pub(super) fn iso_duration(text: &str) -> Option<std::time::Duration> {
    let upper = text.to_ascii_uppercase();
    let parts = upper.strip_prefix('P').filter(|rest| rest.ends_with(['D', 'H', 'M', 'S']))?;
    let (days, time) = parts.split_once('T').unwrap_or((parts, ""));
    let mut seconds = 0.0;
    for (mut rest, units) in [(days, &[('D', 86_400.0)][..]), (time, &[('H', 3_600.0), ('M', 60.0), ('S', 1.0)])] {
        for (unit, length) in units {
            let Some((number, after)) = rest.split_once(*unit) else { continue };
            number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.' && *unit == 'S').then_some(())?;
            (seconds, rest) = (seconds + length * number.parse::<f64>().ok()?, after);
        }
        rest.is_empty().then_some(())?;
    }
    std::time::Duration::try_from_secs_f64(seconds).ok()
}

fn are_throttled_replicas(items: &[String]) -> bool {
    let number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    matches!(items, [all] if all == "*")
        || items.iter().all(|item| item.split_once(':').is_some_and(|(a, b)| number(a) && number(b)))
}

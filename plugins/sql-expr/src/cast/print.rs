//! Prints values as PostgreSQL does.

use crate::functions::MAX_RESULT_BYTES;
use crate::time::{self, Zone};
use crate::{Error, Text, Value, number};

/// Returns the text that PostgreSQL shows for a value. It is `t` or `f` for a boolean, and empty for null.
///
/// # Errors
/// Fails if the text of an array or a row exceeds [`MAX_RESULT_BYTES`].
pub fn to_text(value: &Value, zone: &Zone) -> Result<Text, Error> {
    Ok(match value {
        Value::Null => "".into(),
        Value::Boolean(truth) => if *truth { "t" } else { "f" }.into(),
        Value::Integer(integer) => itoa::Buffer::new().format(*integer).into(),
        Value::Numeric(decimal) => decimal.to_string().into(),
        Value::Real(float) => number::print_float((*float).into(), true).into(),
        Value::Double(float) => number::print_float(*float, false).into(),
        Value::Text(text) => text.clone(),
        Value::Bytes(bytes) => format!("\\x{}", hex::encode(bytes)).into(),
        Value::Date(days) => Text::from(&*time::print_date(*days)),
        Value::Time(micros) => Text::from(&*time::print_time(*micros)),
        Value::Timestamp(micros) => Text::from(&*time::print_timestamp(*micros)),
        Value::TimestampTz(micros) => Text::from(&*time::print_timestamptz(*micros, zone)),
        Value::Interval(interval) => interval.to_string().into(),
        Value::Json(json) => json.to_string().into(),
        Value::Array(elements) => list(elements, true, zone)?,
        Value::Row(fields) => list(fields, false, zone)?,
    })
}

fn list(parts: &[Value], is_array: bool, zone: &Zone) -> Result<Text, Error> {
    let [open, close] = if is_array { *b"{}" } else { *b"()" };
    let is_special = |byte: u8| matches!(byte, b'"' | b'\\' | b',' | b' ' | 9..=13) || byte == open || byte == close;
    let mut out = vec![open];
    for (at, part) in parts.iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        let text = to_text(part, zone)?;
        match part {
            Value::Null => out.extend_from_slice(if is_array { b"NULL" } else { b"" }),
            Value::Array(_) if is_array => out.extend_from_slice(text.as_bytes()),
            _ if text.is_empty() || text.bytes().any(is_special) || (is_array && text.eq_ignore_ascii_case("null")) => {
                out.push(b'"');
                for byte in text.bytes() {
                    if matches!(byte, b'"' | b'\\') {
                        out.push(if is_array { b'\\' } else { byte });
                    }
                    out.push(byte);
                }
                out.push(b'"');
            }
            _ => out.extend_from_slice(text.as_bytes()),
        }
        // Each level doubles the quotes of those within it.
        if out.len() > MAX_RESULT_BYTES {
            return Err(Error::new(format!("the text of an array or a row is longer than {MAX_RESULT_BYTES} bytes")));
        }
    }
    out.push(close);
    Ok(Text::from_checked(&out))
}

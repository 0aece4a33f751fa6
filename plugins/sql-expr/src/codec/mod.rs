//! Values as bytes, for states, internal topics and plans. These bytes are stored, so the format can only gain tags.
//!
//! A value is a tag and its content. Integers and lengths are zigzag varints, and floats are little-endian.

mod key;
#[cfg(test)]
mod tests;

pub use key::write_key;

use crate::{Decimal, Error, Interval, Json, Text, Value};
use num_bigint::BigInt;

const NULL: u8 = 0;
const FALSE: u8 = 1;
const TRUE: u8 = 2;
const INTEGER: u8 = 3;
const NUMERIC: u8 = 4;
const REAL: u8 = 5;
const DOUBLE: u8 = 6;
const TEXT: u8 = 7;
const BYTES: u8 = 8;
const DATE: u8 = 9;
const TIME: u8 = 10;
const TIMESTAMP: u8 = 11;
const TIMESTAMPTZ: u8 = 12;
const INTERVAL: u8 = 13;
/// A tag follows. An object has that of a row, and a name before each value.
const JSON: u8 = 14;
const ARRAY: u8 = 15;
const ROW: u8 = 16;

/// The maximum depth of a value that is read: that of a record, and what an expression can add to it.
const MAX_DEPTH: usize = json_scan::MAX_DEPTH as usize + crate::Expr::MAX_DEPTH;

/// Appends a value, so that [`read`] returns an identical one.
pub fn write(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Null => out.push(NULL),
        Value::Boolean(truth) => out.push(FALSE + u8::from(*truth)),
        Value::Integer(integer) => write_integer(*integer, tagged(INTEGER, out)),
        Value::Numeric(decimal) => write_decimal(decimal, tagged(NUMERIC, out)),
        // The bits of a computed NaN differ between processors.
        Value::Real(float) => tagged(REAL, out).extend(if float.is_nan() { f32::NAN } else { *float }.to_le_bytes()),
        Value::Double(float) => {
            tagged(DOUBLE, out).extend(if float.is_nan() { f64::NAN } else { *float }.to_le_bytes())
        }
        Value::Text(text) => write_bytes(text.as_bytes(), tagged(TEXT, out)),
        Value::Bytes(bytes) => write_bytes(bytes, tagged(BYTES, out)),
        Value::Date(days) => write_integer((*days).into(), tagged(DATE, out)),
        Value::Time(micros) => write_integer(*micros, tagged(TIME, out)),
        Value::Timestamp(micros) => write_integer(*micros, tagged(TIMESTAMP, out)),
        Value::TimestampTz(micros) => write_integer(*micros, tagged(TIMESTAMPTZ, out)),
        Value::Interval(interval) => write_interval(*interval, tagged(INTERVAL, out)),
        Value::Json(json) => write_json(json, tagged(JSON, out)),
        Value::Array(parts) | Value::Row(parts) => {
            write_integer(parts.len() as i64, tagged(if matches!(value, Value::Row(_)) { ROW } else { ARRAY }, out));
            parts.iter().for_each(|part| write(part, out));
        }
    }
}

fn write_json(json: &Json, out: &mut Vec<u8>) {
    match json {
        Json::Null => out.push(NULL),
        Json::Boolean(truth) => out.push(FALSE + u8::from(*truth)),
        Json::Number(decimal) => write_decimal(decimal, tagged(NUMERIC, out)),
        Json::String(text) => write_bytes(text.as_bytes(), tagged(TEXT, out)),
        Json::Array(elements) => {
            write_integer(elements.len() as i64, tagged(ARRAY, out));
            elements.iter().for_each(|element| write_json(element, out));
        }
        Json::Object(members) => {
            write_integer(members.len() as i64, tagged(ROW, out));
            for (name, value) in members.iter() {
                write_bytes(name.as_bytes(), out);
                write_json(value, out);
            }
        }
    }
}

#[inline]
fn tagged(tag: u8, out: &mut Vec<u8>) -> &mut Vec<u8> {
    out.push(tag);
    out
}

pub(crate) fn write_integer(integer: i64, out: &mut Vec<u8>) {
    let mut bits = ((integer << 1) ^ (integer >> 63)) as u64;
    while bits >= 0x80 {
        out.push(bits as u8 | 0x80);
        bits >>= 7;
    }
    out.push(bits as u8);
}

pub(crate) fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_integer(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

/// Writes the scale and the digits as integers, or the complement of the scale and the digits as bytes.
pub(crate) fn write_decimal(decimal: &Decimal, out: &mut Vec<u8>) {
    if let Some(small) = decimal.small() {
        write_integer(decimal.scale().into(), out);
        write_integer(small, out);
    } else {
        write_integer((!decimal.scale()).into(), out);
        write_bytes(&decimal.unscaled().to_signed_bytes_le(), out);
    }
}

pub(crate) fn write_interval(interval: Interval, out: &mut Vec<u8>) {
    for part in [interval.months.into(), interval.days.into(), interval.micros] {
        write_integer(part, out);
    }
}

/// Reads a value from the start of some bytes, and removes it from them.
///
/// # Errors
/// Fails if [`write`] has not written these bytes.
pub fn read(input: &mut &[u8]) -> Result<Value, Error> {
    read_value(input, MAX_DEPTH).ok_or_else(malformed)
}

pub(crate) fn malformed() -> Error {
    Error::new("a stored value of the query is malformed")
}

fn read_value(input: &mut &[u8], depth: usize) -> Option<Value> {
    Some(match *input.split_off_first()? {
        NULL => Value::Null,
        tag @ (FALSE | TRUE) => Value::Boolean(tag == TRUE),
        INTEGER => Value::Integer(read_integer(input)?),
        NUMERIC => Value::Numeric(read_decimal(input)?),
        REAL => Value::Real(f32::from_le_bytes(input.split_off(..4)?.try_into().ok()?)),
        DOUBLE => Value::Double(f64::from_le_bytes(input.split_off(..8)?.try_into().ok()?)),
        TEXT => Value::Text(read_text(input)?),
        BYTES => Value::bytes(read_bytes(input)?),
        DATE => Value::Date(read_i32(input)?),
        TIME => Value::Time(read_integer(input)?),
        TIMESTAMP => Value::Timestamp(read_integer(input)?),
        TIMESTAMPTZ => Value::TimestampTz(read_integer(input)?),
        INTERVAL => Value::Interval(read_interval(input)?),
        JSON => Value::Json(read_json(input, depth)?),
        tag @ (ARRAY | ROW) => {
            let mut parts = Vec::new();
            for _ in 0..read_integer(input)? {
                parts.push(read_value(input, depth.checked_sub(1)?)?);
            }
            if tag == ROW { Value::row(parts) } else { Value::array(parts) }
        }
        _ => return None,
    })
}

fn read_json(input: &mut &[u8], depth: usize) -> Option<Json> {
    Some(match *input.split_off_first()? {
        NULL => Json::Null,
        tag @ (FALSE | TRUE) => Json::Boolean(tag == TRUE),
        NUMERIC => Json::Number(read_decimal(input)?),
        TEXT => Json::String(read_text(input)?),
        ARRAY => {
            let mut elements = Vec::new();
            for _ in 0..read_integer(input)? {
                elements.push(read_json(input, depth.checked_sub(1)?)?);
            }
            Json::Array(elements.into())
        }
        ROW => {
            let mut members = Vec::new();
            for _ in 0..read_integer(input)? {
                members.push((read_text(input)?, read_json(input, depth.checked_sub(1)?)?));
            }
            Json::Object(members.into())
        }
        _ => return None,
    })
}

pub(crate) fn read_integer(input: &mut &[u8]) -> Option<i64> {
    let mut bits = 0;
    for (at, byte) in input.iter().take(10).enumerate() {
        bits |= u64::from(byte & 0x7f) << (7 * at);
        if *byte < 0x80 {
            *input = &input[at + 1..];
            return Some((bits >> 1) as i64 ^ -((bits & 1) as i64));
        }
    }
    None
}

pub(crate) fn read_i32(input: &mut &[u8]) -> Option<i32> {
    read_integer(input)?.try_into().ok()
}

pub(crate) fn read_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(read_integer(input)?).ok()?;
    input.split_off(..length)
}

fn read_text(input: &mut &[u8]) -> Option<Text> {
    str::from_utf8(read_bytes(input)?).ok().map(Text::from)
}

pub(crate) fn read_decimal(input: &mut &[u8]) -> Option<Decimal> {
    match read_i32(input)? {
        scale @ 0..=Decimal::MAX_DIGITS => Some(Decimal::new(read_integer(input)?.into(), scale as u16)),
        complement => Decimal::from_big(BigInt::from_signed_bytes_le(read_bytes(input)?), !complement).ok(),
    }
}

pub(crate) fn read_interval(input: &mut &[u8]) -> Option<Interval> {
    Some(Interval { months: read_i32(input)?, days: read_i32(input)?, micros: read_integer(input)? })
}

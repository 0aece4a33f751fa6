//! Turns MySQL's binary JSON into the text that a query returns for it, so that a snapshot and the binlog agree.

use super::input::{Input, Malformed, Parsed, SHORT};
use super::value::{calendar, decimal, micros_of_clock};
use crate::table::clock;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use change_events::write_string;

const INVALID: Malformed = Malformed("invalid JSON");
/// The server refuses documents that are nested deeper than 100 levels.
const MAX_DEPTH: usize = 150;

pub fn text(binary: &[u8]) -> Parsed<String> {
    // Without the strict mode, a column that cannot be null gets no bytes in place of null.
    let Some((code, rest)) = binary.split_first() else { return Ok("null".to_owned()) };
    let mut text = Vec::with_capacity(binary.len());
    write_value(*code, Input(rest), 0, &mut text)?;
    String::from_utf8(text).map_err(|_| INVALID)
}

fn write_value(code: u8, mut input: Input<'_>, depth: usize, text: &mut Vec<u8>) -> Parsed<()> {
    let scalar = match code {
        0..=3 if depth < MAX_DEPTH => return write_container(code, input.0, depth, text),
        4 => ["null", "true", "false"].get(input.size(1)?).ok_or(INVALID)?.to_string(),
        5 => input.signed(2)?.to_string(),
        6 => input.little_endian(2)?.to_string(),
        7 => input.signed(4)?.to_string(),
        8 => input.little_endian(4)?.to_string(),
        9 => input.signed(8)?.to_string(),
        10 => input.little_endian(8)?.to_string(),
        11 => double(f64::from_le_bytes(input.array()?)).ok_or(INVALID)?,
        12 => return string(input).map(|string| write_string(string, text)),
        15 => opaque(input.byte()?, Input(string(input)?))?,
        _ => return Err(INVALID),
    };
    text.extend_from_slice(scalar.as_bytes());
    Ok(())
}

/// An object or an array has its count, its size, an entry for each key and for each value, and then their data.
fn write_container(code: u8, container: &[u8], depth: usize, text: &mut Vec<u8>) -> Parsed<()> {
    let is_object = code < 2;
    let width = if code.is_multiple_of(2) { 2 } else { 4 };
    let at = |offset: usize| container.get(offset..).map(Input).ok_or(SHORT);
    let mut values = Input(container);
    let count = values.size(width)?;
    values.take(width)?;
    let mut keys = Input(values.take(if is_object { count.saturating_mul(width + 2) } else { 0 })?);

    text.push(if is_object { b'{' } else { b'[' });
    for index in 0..count {
        if index > 0 {
            text.extend_from_slice(b", ");
        }
        if is_object {
            let mut key = at(keys.size(width)?)?;
            write_string(key.take(keys.size(2)?)?, text);
            text.extend_from_slice(b": ");
        }
        let code = values.byte()?;
        // A value that fits is in the place of its offset.
        let is_inline = matches!((code, width), (4..=6, _) | (7 | 8, 4));
        let value = if is_inline { Input(values.take(width)?) } else { at(values.size(width)?)? };
        write_value(code, value, depth + 1, text)?;
    }
    text.push(if is_object { b'}' } else { b']' });
    Ok(())
}

/// Returns the bytes after a length with seven bits in each byte.
fn string(mut input: Input<'_>) -> Parsed<&[u8]> {
    let mut length = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = input.byte()?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return input.take(length);
        }
    }
    Err(INVALID)
}

/// The server writes an exponent only for very small numbers and for large integers, and marks other integers with `.0`.
fn double(number: f64) -> Option<String> {
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e')?;
    let exponent: i32 = exponent.parse().ok()?;
    let digits = i32::try_from(mantissa.bytes().filter(u8::is_ascii_digit).count()).ok()?;
    Some(match digits > exponent + 1 {
        true if exponent >= -15 => number.to_string(),
        false if exponent < 15 => format!("{number}.0"),
        _ => scientific,
    })
}

/// Returns the JSON for a value of SQL. `code` is its type in the client protocol.
fn opaque(code: u8, mut input: Input<'_>) -> Parsed<String> {
    if code == 246 {
        let [precision, scale] = input.array()?.map(usize::from);
        return decimal(&mut input, precision, scale);
    }
    if !matches!(code, 7 | 10..=12) {
        // The server breaks the lines of Base64 after 76 characters.
        let lines: Vec<_> = input.0.chunks(57).map(|line| BASE64_STANDARD.encode(line)).collect();
        return Ok(format!("\"base64:type{code}:{}\"", lines.join("\\n")));
    }
    let packed = input.signed(8)?;
    let whole = packed.unsigned_abs() >> 24;
    let fraction = (packed.unsigned_abs() & 0xff_ffff).cast_signed();
    let (year, month, day, micros) = calendar(whole);
    Ok(match code {
        10 => format!("\"{year:04}-{month:02}-{day:02}\""),
        11 => format!("\"{}\"", clock(packed.signum() * (micros_of_clock(whole) + fraction))),
        _ => format!("\"{year:04}-{month:02}-{day:02} {}\"", clock(micros + fraction)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_has_the_spaces_of_the_server() {
        let binary = [0, 1, 0, 12, 0, 11, 0, 1, 0, 5, 2, 0, b'a'];
        assert_eq!(text(&binary).unwrap(), r#"{"a": 2}"#);
        assert_eq!(text(&binary[..12]), Err(SHORT));
    }

    #[test]
    fn an_array_that_contains_itself_is_refused() {
        assert_eq!(text(&[2, 1, 0, 7, 0, 2, 0, 0]), Err(INVALID));
    }
}

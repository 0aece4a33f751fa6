//! Parses a line of logfmt, such as `level=info msg="signed in" cached`.

use crate::error::ParseError;
use crate::object::{Object, json_string};
use toolkit::Json;

const BLANKS: [char; 2] = [' ', '\t'];
const UNKNOWN_ESCAPE: &str = "the quoted value has an unknown escape";

pub fn parse(line: &str) -> Result<Vec<u8>, ParseError> {
    let error = |rest: &str, reason: &str| ParseError::malformed_at("logfmt", line.len() - rest.len(), reason);
    let mut object = Object::default();
    let mut has_pair = false;
    let mut rest = line.trim_start_matches(BLANKS);
    while !rest.is_empty() {
        let (key, after_key) = split_before(rest, |next| next <= ' ' || next == '=' || next == '"');
        if key.is_empty() {
            return Err(error(rest, "expected a key"));
        }
        let (value, after_value) = match after_key.strip_prefix('=') {
            Some(written) => {
                has_pair = true;
                read_value(written).map_err(|reason| error(written, reason))?
            }
            None => (b"true".to_vec(), after_key),
        };
        if after_value.starts_with(['\r', '\n']) {
            return Err(error(after_value, "a second line begins; send each line as a record"));
        }
        if !after_value.is_empty() && !after_value.starts_with(BLANKS) {
            return Err(error(after_value, "expected a space"));
        }
        object.add(key, value, false);
        rest = after_value.trim_start_matches(BLANKS);
    }
    // Otherwise every sentence would pass as a row of keys without values.
    if !has_pair {
        return Err(ParseError::Malformed("is not logfmt: it has no key=value".to_owned()));
    }
    Ok(object.into_json())
}

/// Returns the first value as a JSON string, and the text after it.
fn read_value(text: &str) -> Result<(Vec<u8>, &str), &'static str> {
    let Some(content) = text.strip_prefix('"') else {
        let (value, rest) = split_before(text, |next| next.is_ascii_whitespace());
        return Ok((json_string(value), rest));
    };
    // A quoted value is a JSON string, except that it may have control characters and the escapes of Go.
    let mut json = vec![b'"'];
    let mut rest = content.as_bytes();
    loop {
        rest = match rest {
            [] => return Err("the quote is never closed"),
            [b'"', after @ ..] => {
                json.push(b'"');
                str::from_utf8(&json).map_err(|_| "the escapes of the quoted value are not UTF-8")?;
                Json::parse(&json).map_err(|_| UNKNOWN_ESCAPE)?;
                return Ok((json, &content[content.len() - after.len()..]));
            }
            [b'\\', escape @ ..] if !escape.is_empty() => push_escape(&mut json, escape).ok_or(UNKNOWN_ESCAPE)?,
            [byte, after @ ..] => {
                push_byte(&mut json, *byte);
                after
            }
        };
    }
}

/// Adds the escape after a backslash to a JSON string, and returns the rest. Those of JSON are checked later.
fn push_escape<'a>(json: &mut Vec<u8>, escape: &'a [u8]) -> Option<&'a [u8]> {
    let number = |digits: &'a [u8], count: usize, radix: u32| {
        let (digits, rest) = digits.split_at_checked(count)?;
        let value = digits.iter().try_fold(0, |sum, digit| Some(sum * radix + char::from(*digit).to_digit(radix)?))?;
        Some((value, rest))
    };
    let (byte, rest) = match escape.split_first()? {
        (b'a', rest) => (0x07, rest),
        (b'v', rest) => (0x0b, rest),
        (b'x', digits) => number(digits, 2, 16)?,
        (b'0'..=b'7', _) => number(escape, 3, 8)?,
        (b'U', digits) => {
            let (code, rest) = number(digits, 8, 16)?;
            char::from_u32(code)?.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| push_byte(json, byte));
            return Some(rest);
        }
        (other, rest) => {
            json.extend([b'\\', *other]);
            return Some(rest);
        }
    };
    push_byte(json, u8::try_from(byte).ok()?);
    Some(rest)
}

fn push_byte(json: &mut Vec<u8>, byte: u8) {
    match byte {
        ..b' ' => json.extend(format!("\\u{byte:04x}").bytes()),
        b'"' | b'\\' => json.extend([b'\\', byte]),
        _ => json.push(byte),
    }
}

fn split_before(text: &str, is_end: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(is_end).unwrap_or(text.len()))
}

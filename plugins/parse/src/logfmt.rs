//! Parses a line of logfmt, such as `level=info msg="signed in" cached`.

use crate::error::ParseError;
use crate::object::{Object, json_string};
use toolkit::Json;

const BLANKS: [char; 2] = [' ', '\t'];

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
        object.add(key, value, false)?;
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
    // A quoted value is a JSON string, except that it may have control characters without escapes.
    let mut json = vec![b'"'];
    let mut is_escaped = false;
    for (offset, byte) in content.bytes().enumerate() {
        if byte < b' ' && !is_escaped {
            json.extend(format!("\\u{byte:04x}").bytes());
        } else {
            json.push(byte);
        }
        if byte == b'"' && !is_escaped {
            Json::parse(&json).map_err(|_| "the quoted value has an unknown escape")?;
            return Ok((json, &content[offset + 1..]));
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    Err("the quote is never closed")
}

fn split_before(text: &str, is_end: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(is_end).unwrap_or(text.len()))
}

//! Reads values from the texts that PostgreSQL accepts for them.

use crate::time::{self, Zone};
use crate::{Decimal, Error, Json, Type, Value, number};

/// Converts a text as a cast does.
///
/// # Errors
/// Fails if the text is no value of the type.
pub fn parse(text: &str, to: &Type, zone: &Zone) -> Result<Value, Error> {
    let invalid = || Error::invalid_text(to);
    match to {
        Type::Unknown | Type::Text => Ok(Value::text(text)),
        Type::Boolean => boolean(text).map(Value::Boolean).ok_or_else(invalid),
        Type::SmallInt | Type::Integer | Type::BigInt => {
            number::parse_integer(plain_digits(text).as_deref().unwrap_or(text), to)
        }
        Type::Numeric(limits) => {
            Decimal::parse(plain_digits(text).as_deref().unwrap_or(text))?.fit(*limits).map(Value::Numeric)
        }
        Type::Real | Type::Double => number::parse_float(text, to),
        Type::Bytes => {
            let bytes = text.strip_prefix("\\x").map_or_else(|| escaped_bytes(text), hexadecimal_bytes);
            Ok(Value::bytes(&bytes.ok_or_else(invalid)?))
        }
        Type::Date => time::parse_date(text).map(Value::Date),
        Type::Time => time::parse_time(text).map(Value::Time),
        Type::Timestamp => time::parse_timestamp(text).map(Value::Timestamp),
        Type::TimestampTz => time::parse_timestamptz(text, zone).map(Value::TimestampTz),
        Type::Interval => time::parse_interval(text).map(Value::Interval),
        Type::Json => Json::parse(text.as_bytes()).map(Value::Json),
        Type::Any => Ok(Value::Json(Json::String(text.into()))),
        Type::Array(element) => {
            let mut rest = text;
            let array = array(&mut rest, element, zone)?;
            if rest.trim_ascii().is_empty() { Ok(array) } else { Err(invalid()) }
        }
        Type::Row(_) | Type::Map(_) => {
            Err(Error::new("a text cannot be cast to a row or a map; cast it to JSON first"))
        }
    }
}

/// Rewrites a number such as `1_000` or `-0x1f`. Returns `None` if it needs no rewriting or is not valid.
fn plain_digits(text: &str) -> Option<String> {
    let text = text.trim_ascii();
    let (sign, unsigned) = text.split_at(text.starts_with(['+', '-']).into());
    let radix = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => 16,
        [b'0', b'o' | b'O', ..] => 8,
        [b'0', b'b' | b'B', ..] => 2,
        bytes => bytes.contains(&b'_').then_some(10)?,
    };
    let digits = if radix == 10 { unsigned } else { unsigned[2..].strip_prefix('_').unwrap_or(&unsigned[2..]) };
    let is_digit = |character: char| character.is_digit(radix);
    let is_between_digits = |(at, _)| digits[..at].ends_with(is_digit) && digits[at + 1..].starts_with(is_digit);
    if digits.starts_with(['+', '-']) || !digits.match_indices('_').all(is_between_digits) {
        return None;
    }
    let plain = [sign, &digits.replace('_', "")].concat();
    Some(if radix == 10 { plain } else { i128::from_str_radix(&plain, radix).ok()?.to_string() })
}

fn boolean(text: &str) -> Option<bool> {
    let word = text.trim_ascii().to_ascii_lowercase();
    let begins = |words: [&str; 4]| words.iter().any(|it| it.starts_with(&word));
    let truth = begins(["true", "yes", "on", "1"]);
    (truth != begins(["false", "no", "off", "0"])).then_some(truth)
}

/// Reads pairs of hexadecimal digits. White space may stand between the pairs.
pub(crate) fn hexadecimal_bytes(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for word in text.split_ascii_whitespace() {
        bytes.extend(hex::decode(word).ok()?);
    }
    Some(bytes)
}

fn escaped_bytes(text: &str) -> Option<Vec<u8>> {
    let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
    loop {
        let (byte, length) = match *rest {
            [] => return Some(bytes),
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', ..] => ((a & 7) << 6 | (b & 7) << 3 | c & 7, 4),
            [b'\\', ..] => return None,
            [byte, ..] => (byte, 1),
        };
        bytes.push(byte);
        rest = &rest[length..];
    }
}

/// Reads an array such as `{1,NULL,"a b"}` from the start of a text.
fn array(rest: &mut &str, of: &Type, zone: &Zone) -> Result<Value, Error> {
    let invalid = || Error::invalid_text(&Type::array(of.clone()));
    if !take(rest, '{') {
        return Err(invalid());
    }
    let mut elements = Vec::new();
    while !take(rest, '}') {
        if !elements.is_empty() && !take(rest, ',') {
            return Err(invalid());
        }
        elements.push(match of {
            Type::Array(inner) if rest.trim_ascii_start().starts_with('{') => array(rest, inner, zone)?,
            _ => match element(rest).ok_or_else(invalid)? {
                (text, false) if text.eq_ignore_ascii_case("null") => Value::Null,
                (text, _) => parse(&text, of, zone)?,
            },
        });
    }
    Ok(Value::array(elements))
}

/// Skips white space, and then a token if it is there.
fn take(rest: &mut &str, token: char) -> bool {
    *rest = rest.trim_ascii_start();
    rest.strip_prefix(token).map(|after| *rest = after).is_some()
}

/// Reads the text of an element, and whether it had quotes or escapes.
fn element(rest: &mut &str) -> Option<(String, bool)> {
    let is_quoted = take(rest, '"');
    let (mut text, mut escaped_up_to, mut characters) = (String::new(), 0, rest.chars());
    loop {
        *rest = characters.as_str();
        match (characters.next()?, is_quoted) {
            ('\\', _) => {
                text.push(characters.next()?);
                escaped_up_to = text.len();
            }
            ('"', true) => {
                *rest = characters.as_str();
                return Some((text, true));
            }
            (',' | '}', false) => {
                text.truncate(text.trim_ascii_end().len().max(escaped_up_to));
                return (!text.is_empty()).then_some((text, escaped_up_to > 0));
            }
            ('"' | '{', false) => return None,
            (character, _) => text.push(character),
        }
    }
}

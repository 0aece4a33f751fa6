//! Reads JSON, and all forms of Extended JSON, as BSON.

use super::{ValueError, wrapper};
use bson::raw::CStr;
use bson::{RawArrayBuf, RawBson, RawDocumentBuf};
use json_scan::{Json, Kind, Scanner};

/// Reads a text. It may have the bare words `NaN` and `Infinity`, which Java's driver writes in the legacy form.
pub fn read(text: &[u8]) -> Result<RawBson, ValueError> {
    read_json(text).or_else(|error| with_wrapped_words(text).map_or(Err(error), |text| read_json(&text)))
}

/// Reads a text that must be valid JSON.
pub fn read_json(text: &[u8]) -> Result<RawBson, ValueError> {
    let mut scanner = Scanner::new(text)?;
    let value = value(&mut scanner)?;
    scanner.end()?;
    Ok(value)
}

/// The scanner bounds the depth of this recursion.
fn value(scanner: &mut Scanner<'_>) -> Result<RawBson, ValueError> {
    match scanner.kind()? {
        Kind::Object => object(scanner),
        Kind::Array => array(scanner),
        _ => scalar(scanner.value()?),
    }
}

fn object(scanner: &mut Scanner<'_>) -> Result<RawBson, ValueError> {
    let mut document = RawDocumentBuf::new();
    scanner.enter()?;
    while let Some(name) = scanner.next_field()? {
        let name = String::from_utf8_lossy(&name.plain);
        let key = <&CStr>::try_from(&*name).map_err(|_| ValueError::new("a name has the character NUL"))?;
        document.append(key, value(scanner).map_err(|error| error.within(key))?);
    }
    if !wrapper::is_wrapper(&document) {
        return Ok(document.into());
    }
    wrapper::unwrap(&document).ok_or_else(|| ValueError::new("it is no valid value of its type in Extended JSON"))
}

fn array(scanner: &mut Scanner<'_>) -> Result<RawBson, ValueError> {
    let mut array = RawArrayBuf::new();
    let mut index = 0;
    scanner.enter()?;
    while scanner.next_element()? {
        array.push(value(scanner).map_err(|error| error.within(index))?);
        index += 1;
    }
    Ok(array.into())
}

fn scalar(json: Json<'_>) -> Result<RawBson, ValueError> {
    Ok(match json.kind {
        Kind::String => RawBson::String(json.content().into_owned()),
        Kind::Number => {
            number(&json.content()).ok_or_else(|| ValueError::new("no type of BSON can hold the number"))?
        }
        Kind::Null => RawBson::Null,
        kind => RawBson::Boolean(kind == Kind::True),
    })
}

fn number(text: &str) -> Option<RawBson> {
    if text.contains(['.', 'e', 'E']) {
        return text.parse().ok().filter(|number: &f64| number.is_finite()).map(RawBson::Double);
    }
    let integer = text.parse().map(RawBson::Int32).or_else(|_| text.parse().map(RawBson::Int64));
    integer.ok().or_else(|| text.parse().ok().map(RawBson::Decimal128))
}

/// Returns the text with wrappers in place of the bare words, if it has any.
fn with_wrapped_words(text: &[u8]) -> Option<Vec<u8>> {
    let mut result = Vec::new();
    let mut rest = text;
    let mut is_in_string = false;
    while let Some(&byte) = rest.first() {
        let word = ["NaN", "Infinity", "-Infinity"].into_iter().find(|word| rest.starts_with(word.as_bytes()));
        if let Some(word) = word.filter(|_| !is_in_string) {
            result.extend(format!(r#"{{"$numberDouble":"{word}"}}"#).bytes());
            rest = &rest[word.len()..];
            continue;
        }
        is_in_string ^= byte == b'"';
        let (copied, after) = rest.split_at_checked(if byte == b'\\' { 2 } else { 1 })?;
        result.extend(copied);
        rest = after;
    }
    (result.len() > text.len()).then_some(result)
}

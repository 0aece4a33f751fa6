//! The functions that PostgreSQL lacks: some of Flink, and those with which the planner defines others.

use super::Kind::{Array, BigInt, Int, Json as Jsonb, Text, TextArray, Timestamp, TimestampTz};
use super::call::{Call, Compiled, Outcome, array, check_elements, clamped, integer, text};
use super::json::bounded;
use super::regex::Regex;
use super::{Function, fallible, infallible};
use crate::time::{Civil, DAY, Template, Zone};
use crate::{Error, Json, Value};
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

pub(super) const FUNCTIONS: &[Function] = &[
    fallible("array_concat", &[Array], Array, concatenate)
        .variadic()
        .doc("Joins arrays. Unlike `||`, it is null if one of them is.", "array_concat(ARRAY[1], ARRAY[2, 3])"),
    infallible("array_distinct", &[Array], Array, distinct)
        .doc("Keeps the first of equal elements.", "array_distinct(ARRAY[2, 1, 2])"),
    infallible("array_slice", &[Array, Int], Array, slice).doc(
        "The elements from one position to another, or to the end. -1 is the last position.",
        "array_slice(ARRAY[7, 8, 9], 2, -1)",
    ),
    infallible("array_slice", &[Array, Int, Int], Array, slice),
    infallible("object_keys", &[Jsonb], TextArray, keys)
        .doc("The names in an object, or null for other JSON.", r#"object_keys('{"a": 1, "b": 2}')"#),
    fallible("merge_objects", &[Array], Jsonb, merge_objects).doc(
        "Merges the JSON objects in an array. The last value of a name wins.",
        r#"merge_objects(ARRAY['{"a": 1}'::jsonb, '{"b": 2}'])"#,
    ),
    fallible("split_to_object", &[Text, Text, Text], Jsonb, split_to_object).compiles(&[1, 2], compile_separators).doc(
        "Splits into pairs, and those into a name and a value, at two regular expressions of Java.",
        "split_to_object('a:1;b', ';', ':')",
    ),
    infallible("parse_url", &[Text, Text], Text, parse_url).doc(
        "The `PROTOCOL`, `AUTHORITY`, `USERINFO`, `HOST`, `FILE`, `PATH`, `QUERY` or `REF` of a URL with `http`, \
         `https`, `ftp` or `file`, or one parameter of its `QUERY`. Otherwise null.",
        "parse_url('https://example.com/a?id=7', 'QUERY', 'id')",
    ),
    infallible("parse_url", &[Text, Text, Text], Text, parse_url),
    infallible("url_decode", &[Text], Text, |call| Ok(url_decode(call.bytes(0)).unwrap_or_default()))
        .doc("Decodes `+` and `%` as in a form. It is null for a wrong escape.", "url_decode('K%C3%B6ln+Hbf')"),
    fallible("sha2", &[Text, Int], Text, sha2)
        .doc("The SHA-2 hash of 224, 256, 384 or 512 bits in hexadecimal.", "left(sha2('abc', 256), 16)"),
    fallible("to_char_at", &[TimestampTz, Text, Text], Text, to_char_at)
        .compiles(&[1, 2], compile_template)
        .doc("Like `to_char`, in a zone.", "to_char_at(TIMESTAMPTZ '2024-07-01 12:00Z', 'HH24 OF', 'Europe/Berlin')"),
    infallible("whole_months", &[Timestamp, Timestamp], BigInt, whole_months).doc(
        "How many months can be added to the earlier time without passing the later. Negative if the first is later.",
        "whole_months(DATE '2024-01-31', DATE '2024-02-29')",
    ),
];

fn concatenate(call: &Call) -> Outcome {
    array(&mut (0..call.arguments.len()).flat_map(|position| call.array(position)).cloned())
}

/// Sorts the positions, so that a long array does not take quadratic time.
fn distinct(call: &Call) -> Outcome {
    let elements = call.array(0);
    let mut positions: Vec<usize> = (0..elements.len()).collect();
    positions.sort_by(|a, b| elements[*a].compare(&elements[*b]));
    positions.dedup_by(|a, b| elements[*a].compare(&elements[*b]).is_eq());
    positions.sort_unstable();
    Ok(Value::array(positions.into_iter().map(|position| elements[position].clone()).collect()))
}

fn slice(call: &Call) -> Outcome {
    let elements = call.array(0);
    let length = elements.len() as i64;
    // Flink takes 0 for the first position, also as the end.
    let position = |written: i64| match if written < 0 { written + length + 1 } else { written } {
        0 => 1,
        other => other,
    };
    let range = clamped(position(call.int(1)) - 1)..clamped(position(call.int_or(2, length)).min(length));
    Ok(Value::array(elements.get(range).unwrap_or_default().to_vec()))
}

fn keys(call: &Call) -> Outcome {
    let Json::Object(fields) = call.json(0) else { return Ok(Value::Null) };
    Ok(Value::array(fields.iter().map(|(name, _)| Value::Text(name.clone())).collect()))
}

fn merge_objects(call: &Call) -> Outcome {
    let mut merged = Vec::new();
    for element in call.array(0) {
        let Value::Json(Json::Object(fields)) = element else {
            return Err(Error::new("an element of the array is not a JSON object"));
        };
        merged.extend_from_slice(fields);
        check_elements(merged.len())?;
    }
    bounded(Json::object(merged))
}

fn compile_separators(call: &Call) -> Result<Compiled, Error> {
    Ok(Compiled::Separators(Box::new([Regex::new(call.text(1), "j")?, Regex::new(call.text(2), "j")?])))
}

/// Splits into at most `limit` parts. As in Java, an empty match at the start does not split.
fn split<'a>(input: &'a str, separator: &Regex, limit: usize) -> Result<Vec<&'a str>, Error> {
    let mut search = separator.search(input, 0)?;
    let mut parts = Vec::new();
    let mut start = 0;
    while parts.len() + 1 < limit
        && let Some(found) = search.next_match()?
    {
        if found.end > 0 {
            parts.push(&input[start..found.start]);
            check_elements(parts.len())?;
            start = found.end;
        }
    }
    parts.push(&input[start..]);
    Ok(parts)
}

fn split_to_object(call: &Call) -> Outcome {
    let Some(Compiled::Separators(separators)) = call.compiled else { return Err(Error::mismatch()) };
    let [between_pairs, within_pair] = &**separators;
    let mut pairs = split(call.text(0), between_pairs, usize::MAX)?;
    // Java drops the empty parts at the end.
    while pairs.pop_if(|pair| pair.is_empty()).is_some() {}
    let mut fields = Vec::new();
    for pair in pairs {
        let parts = split(pair, within_pair, 2)?;
        fields.push((parts[0].into(), parts.get(1).map_or(Json::Null, |value| Json::String((*value).into()))));
    }
    bounded(Json::object(fields))
}

fn parse_url(call: &Call) -> Outcome {
    let part = url_part(call.text(0).trim_ascii(), call.text(1));
    let found = match call.value(2).as_text() {
        None => part,
        Some(name) => part
            .filter(|_| call.text(1) == "QUERY")
            .and_then(|query| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))),
    };
    Ok(found.map_or(Value::Null, Value::text))
}

/// Returns a part of `protocol://userinfo@host:port/path?query#ref`, as Java's `URL` does.
fn url_part<'a>(url: &'a str, part: &str) -> Option<&'a str> {
    let cut = |text: &'a str, at| text.split_once(at).map_or((text, None), |(before, after)| (before, Some(after)));
    let (url, fragment) = cut(url, '#');
    let (protocol, rest) = url.split_once(':')?;
    let protocol = ["http", "https", "ftp", "file"].into_iter().find(|known| known.eq_ignore_ascii_case(protocol))?;
    let (authority, file) = match rest.strip_prefix("//") {
        Some(rest) => {
            let (authority, file) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
            (Some(authority), file)
        }
        None => (None, rest),
    };
    let (user, address) = match authority.unwrap_or_default().split_once('@') {
        Some((user, address)) => (Some(user), address),
        None => (None, authority.unwrap_or_default()),
    };
    // An address of IPv6 has colons within its brackets.
    let (host, port) = address.rsplit_once(':').filter(|_| !address.ends_with(']')).unwrap_or((address, ""));
    if !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let (path, query) = cut(file, '?');
    match part {
        "PROTOCOL" => Some(protocol),
        "AUTHORITY" => authority,
        "USERINFO" => user,
        "HOST" => Some(host),
        "FILE" => Some(file),
        "PATH" => Some(path),
        "QUERY" => query,
        "REF" => fragment,
        _ => None,
    }
}

fn url_decode(encoded: &[u8]) -> Option<Value> {
    let mut bytes = encoded.iter().copied();
    let mut decoded = Vec::new();
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        decoded.push(match byte {
            b'+' => b' ',
            b'%' => (digit()? << 4 | digit()?) as u8,
            plain => plain,
        });
    }
    Some(Value::text(&String::from_utf8_lossy(&decoded)))
}

fn sha2(call: &Call) -> Outcome {
    let input = call.bytes(0);
    text(&match call.int(1) {
        224 => hex::encode(Sha224::digest(input)),
        256 => hex::encode(Sha256::digest(input)),
        384 => hex::encode(Sha384::digest(input)),
        512 => hex::encode(Sha512::digest(input)),
        _ => return Err(Error::new("sha2 takes 224, 256, 384 or 512 bits")),
    })
}

fn compile_template(call: &Call) -> Result<Compiled, Error> {
    let template = Template::for_printing(call.text(1))?;
    let zone = Zone::named_or_abbreviated(call.text(2))?;
    template.check_zone(&zone)?;
    Ok(Compiled::TemplateInZone(template, zone))
}

fn to_char_at(call: &Call) -> Outcome {
    let Some(Compiled::TemplateInZone(template, zone)) = call.compiled else { return Err(Error::mismatch()) };
    let instant = call.int(0);
    let local = zone.local(instant)?;
    Ok(Value::Text(template.print(local, local - instant)))
}

fn whole_months(call: &Call) -> Outcome {
    let earlier = call.int(0).min(call.int(1));
    let later = call.int(0).max(call.int(1));
    let start = Civil::of(earlier.div_euclid(DAY));
    let end = Civil::of(later.div_euclid(DAY));
    // A month after January 31 is the last day of February.
    let ends_month = Civil::of(later.div_euclid(DAY) + 1).day == 1;
    let due_day = if ends_month { start.day.min(end.day) } else { start.day };
    let is_incomplete = (end.day, later.rem_euclid(DAY)) < (due_day, earlier.rem_euclid(DAY));
    let months = (end.year - start.year) * 12 + end.month - start.month - i64::from(is_incomplete);
    integer(if call.int(0) > call.int(1) { -months } else { months })
}

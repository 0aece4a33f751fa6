//! Debezium's placeholder for a large (TOAST) column that an update has not changed, and that PostgreSQL therefore has not logged.
//!
//! A sink keeps the old value of such a column. So a plugin must pass the placeholder on as it is, and must not decide by it. All forms are
//! constants, so a value that passes a mask as a placeholder contains no data.

use super::{Json, Kind, Scanner};

/// The end of the reason for a record that needs the value.
pub const REASON: &str = "is the placeholder for an unchanged large column; give the table REPLICA IDENTITY FULL";

const TEXT: &str = "__debezium_unavailable_value";
/// The contents of the strings: the text, its bytes in Base64 and in hexadecimal digits, and an `hstore` as JSON.
const STRINGS: [&str; 4] = [
    TEXT,
    "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==",
    "5f5f646562657a69756d5f756e617661696c61626c655f76616c7565",
    r#"{\"__debezium_unavailable_value\":\"__debezium_unavailable_value\"}"#,
];
/// The only element of a `uuid[]`: the name-based UUID of the text.
const UUID: &str = "b68a35a7-17ad-35b3-af2a-ae46edb4545a";
/// The points that stand for a `geometry` and a `geography` of PostGIS.
const POINTS: [&str; 2] = ["AQEAACDmEAAAAAAA/IPXl8EAAAD8g9eXwQ==", "AQEAACDmEAAADCHn/f9/ZkAYQs77/39WQA=="];

/// The header of a row that has left its change event, and has a placeholder.
pub const HEADER: &str = "__millrace.unavailable";
/// The header with which postgres-cdc marks an event that has no placeholder, although a value looks like one.
const LITERAL: &str = "__millrace.literal";

/// The header with which postgres-cdc marks an event whose row may be missing. A later event brings or deletes it.
pub const PROVISIONAL: &str = "__millrace.provisional";

/// Returns true if what looks like a placeholder in a record can be one. Otherwise it is a user's text, because the record
/// has all values, or shows no trace of a change event.
#[cold]
pub fn is_meant(value: &[u8], headers: &mut dyn Iterator<Item = &str>) -> bool {
    let mut is_marked = false;
    for name in headers {
        if name == LITERAL {
            return false;
        }
        is_marked |= name == HEADER || name == PROVISIONAL || name.starts_with("__debezium.");
    }
    let Ok(value) = Json::parse(value) else { return is_marked };
    // Debezium's transform that unwraps events can add `__op` and `__deleted`. A table can have a column `payload`.
    let places = || [value].into_iter().chain(value.field("payload"));
    if let Some((event, code)) = places().find_map(|it| Some((it, it.field("after").and(it.field("op"))?))) {
        return can_lack_values(event, &code.content(), is_marked);
    }
    let code = places().find_map(|it| it.field("__op"));
    code.map_or_else(|| is_marked || places().any(|it| it.field("__deleted").is_some()), |code| code.content() != "r")
}

/// Returns true if the database of a connector, as `source.connector` names it, logs all values of a new row.
pub fn logs_whole_rows(connector: &str) -> bool {
    matches!(connector, "mysql" | "mariadb" | "mongodb")
}

/// Returns true for the `source` of an event of Debezium. That of postgres-cdc has no number as its version.
pub fn is_of_debezium(source: Json<'_>) -> bool {
    source.field("version").is_some_and(|version| version.content_bytes().first().is_some_and(u8::is_ascii_digit))
}

fn can_lack_values(event: Json<'_>, code: &str, is_marked: bool) -> bool {
    let source = event.field("source");
    let connector = source.and_then(|it| it.field("connector"));
    match code {
        _ if connector.is_some_and(|name| logs_whole_rows(&name.content())) => false,
        "r" => false,
        // An update that changes the key becomes a creation. postgres-cdc marks that, and Debezium not always.
        "c" => is_marked || connector.is_none() || source.is_some_and(is_of_debezium),
        _ => !has_earlier_value(event).unwrap_or(false),
    }
}

/// Returns true if `before` has a value of a column that looks like a placeholder. The source would have taken that.
fn has_earlier_value(event: Json<'_>) -> Option<bool> {
    let (before, mut after) = (event.field("before")?, Scanner::new(event.field("after")?.text).ok()?);
    after.kind().ok().filter(|kind| *kind == Kind::Object)?;
    after.enter().ok()?;
    while let Some(name) = after.next_field().ok()? {
        let earlier = after.value().ok()?.is_unavailable().then(|| before.field(str::from_utf8(&name.plain).ok()?));
        // Without the whole earlier row, a column is null or empty there.
        if earlier.flatten().is_some_and(|it| it.kind == Kind::String && it.text != b"\"\"" && !it.is_unavailable()) {
            return Some(true);
        }
    }
    Some(false)
}

/// Returns true if a JSON text begins with a placeholder. It reads only up to the first byte that differs.
#[inline]
pub(super) fn begins(text: &[u8]) -> bool {
    // Nearly all values differ in their first letter.
    let may_be = match text {
        [b'"', first, ..] | [b'{', b'"', first, ..] => matches!(first, b'_' | b'X' | b'5' | b'{' | b'w'),
        _ => matches!(text, [b'[' | b'{', ..]),
    };
    may_be && has_form(text)
}

fn has_form(text: &[u8]) -> bool {
    match text {
        [b'"', ..] => any_string(text).is_some(),
        [b'[', elements @ ..] => {
            let rest = any_string(elements).or_else(|| string(elements, UUID)).or_else(|| numbers(elements));
            rest.and_then(|rest| token(rest, b']')).is_some()
        }
        [b'{', fields @ ..] => {
            let rest = name(fields, TEXT).and_then(|value| string(value, TEXT)).or_else(|| point(fields));
            rest.and_then(|rest| token(rest, b'}')).is_some()
        }
        _ => false,
    }
}

/// Returns true if a text of a config is meant to match a placeholder.
pub fn is_named_by(text: &[u8]) -> bool {
    text.starts_with(b"__debezium") || STRINGS.iter().chain([&UUID]).any(|form| form.as_bytes() == text)
}

// Each of these functions returns the text after what it expects.

fn token(text: &[u8], token: u8) -> Option<&[u8]> {
    text.trim_ascii_start().strip_prefix(&[token])
}

fn string<'a>(text: &'a [u8], content: &str) -> Option<&'a [u8]> {
    token(text, b'"')?.strip_prefix(content.as_bytes())?.strip_prefix(b"\"")
}

fn name<'a>(text: &'a [u8], name: &str) -> Option<&'a [u8]> {
    token(string(text, name)?, b':')
}

fn point(text: &[u8]) -> Option<&[u8]> {
    let value = name(text, "wkb")?;
    let rest = POINTS.iter().find_map(|point| string(value, point))?;
    name(token(rest, b',')?, "srid")?.trim_ascii_start().strip_prefix(b"4326")
}

fn any_string(text: &[u8]) -> Option<&[u8]> {
    STRINGS.iter().find_map(|form| string(text, form))
}

/// Expects the bytes of the text as the elements of an array of numbers.
fn numbers(text: &[u8]) -> Option<&[u8]> {
    let mut bytes = TEXT.bytes();
    let rest = number(text, bytes.next()?)?;
    bytes.try_fold(rest, |rest, byte| number(token(rest, b',')?, byte))
}

/// Expects a number such as `95`, `95.0` or `"95.00"`.
fn number(text: &[u8], value: u8) -> Option<&[u8]> {
    let (digits, quoted) = ([value / 100, value / 10 % 10, value % 10].map(|digit| b'0' + digit), token(text, b'"'));
    let mut rest = quoted.unwrap_or(text.trim_ascii_start()).strip_prefix(&digits[usize::from(value < 100)..])?;
    if let Some(fraction) = rest.strip_prefix(b".") {
        rest = &fraction[fraction.iter().take_while(|digit| **digit == b'0').count()..];
    }
    if quoted.is_some() { rest.strip_prefix(b"\"") } else { Some(rest) }
}

#[cfg(test)]
mod tests {
    use super::super::Json;
    use super::*;
    use serde_json::{Value, json};

    fn forms() -> Vec<String> {
        let hex: String = TEXT.bytes().map(|byte| format!("{byte:02x}")).collect();
        let map = json!({ TEXT: TEXT });
        let values = [
            json!(TEXT),
            json!(STRINGS[1]),
            json!(hex),
            json!(map.to_string()),
            map,
            json!([TEXT]),
            json!([STRINGS[1]]),
            json!([UUID]),
            json!(TEXT.as_bytes()),
            TEXT.bytes().map(f64::from).collect(),
            TEXT.bytes().map(|byte| format!("{byte}.00")).collect(),
        ];
        let point = format!(r#"{{"wkb":"{}","srid":4326}}"#, POINTS[1]);
        values.iter().flat_map(|form: &Value| [format!("{form}"), format!("{form:#}")]).chain([point]).collect()
    }

    #[test]
    fn every_form_is_recognised_with_and_without_white_space() {
        for text in forms() {
            assert!(Json::parse(text.as_bytes()).unwrap().is_unavailable(), "{text}");
        }
    }

    #[test]
    fn a_form_with_anything_added_or_changed_is_data() {
        for text in forms() {
            for (at, other) in (0..text.len()).flat_map(|at| ["3", ",3", r#","a":3"#].map(|other| (at, other))) {
                for changed in [at, at + 1].map(|end| format!("{}{other}{}", &text[..at], &text[end..])) {
                    let is_placeholder = Json::parse(changed.as_bytes()).is_ok_and(Json::is_unavailable);
                    assert!(!is_placeholder || changed == text, "{changed}");
                }
            }
        }
    }

    #[test]
    fn an_event_that_has_all_its_values_has_no_placeholder() {
        let means = |op: &str, before: Value, source: Value, headers: &[&str]| {
            let event = json!({"op": op, "before": before, "after": {"id": 1, "doc": TEXT}, "source": source});
            is_meant(event.to_string().as_bytes(), &mut headers.iter().copied())
        };
        let (ours, debezium) =
            (json!({"connector": "postgresql"}), json!({"connector": "postgresql", "version": "3.1"}));
        assert!(means("u", json!({"id": 1, "doc": ""}), debezium.clone(), &[]));
        assert!(!means("u", json!({"id": 1, "doc": "old"}), debezium.clone(), &[]));
        assert!(means("c", Value::Null, debezium, &[]));
        assert!(!means("u", Value::Null, json!({"connector": "mysql", "version": "3.1"}), &[]));
        assert!(means("c", Value::Null, ours.clone(), &[PROVISIONAL]));
        assert!(!means("c", Value::Null, ours, &[]));
    }
}

//! Parses the JSON of a record. The fields borrow from it.

use crate::config::ValueFormat;
use serde::de::{Deserialize, Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;

/// A JSON string. It is copied only if it has escapes.
#[derive(serde::Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// A JSON value that is known to be well-formed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Json<'a>(&'a str);

impl<'a> Json<'a> {
    pub fn is_null(self) -> bool {
        self.0 == "null"
    }

    /// Returns the type for a column that is created for this value.
    pub fn column_type(self) -> &'static str {
        match self.0.as_bytes().first() {
            Some(b't' | b'f') => "boolean",
            Some(b'{' | b'[') => "jsonb",
            Some(b'-' | b'0'..=b'9') if self.0.parse::<i64>().is_ok() => "bigint",
            Some(b'-' | b'0'..=b'9') => "numeric",
            _ => "text",
        }
    }

    /// Returns the value in PostgreSQL's text format, or `None` for null.
    pub fn text(self, is_array_column: bool) -> Result<Option<Cow<'a, str>>, String> {
        let invalid = |error| format!("it is not valid ({error})");
        let text = match self.0.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(content) if !content.contains('\\') => return Ok(Some(content.into())),
            Some(_) => serde_json::from_str::<Text<'_>>(self.0).map_err(invalid)?.0,
            None if self.is_null() => return Ok(None),
            None if is_array_column && self.0.starts_with('[') => array_text(self.0, 1).map_err(invalid)?.into(),
            None => return Ok(Some(self.0.into())),
        };
        if text.contains('\0') {
            return Err("it has the character U+0000, which PostgreSQL cannot store".into());
        }
        Ok(Some(text))
    }
}

/// Returns a JSON array as an array of PostgreSQL. Numbers keep all their digits.
fn array_text(json: &str, depth: usize) -> serde_json::Result<String> {
    const MOST_DIMENSIONS: usize = 6;
    let element = |raw: &RawValue| {
        let text = match raw.get() {
            "null" => return Ok("NULL".to_owned()),
            array if array.starts_with('[') && depth < MOST_DIMENSIONS => return array_text(array, depth + 1),
            string if string.starts_with('"') => serde_json::from_str(string)?,
            other => other.to_owned(),
        };
        Ok(format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")))
    };
    let elements = serde_json::from_str::<Vec<&RawValue>>(json)?.into_iter().map(element);
    Ok(format!("{{{}}}", elements.collect::<serde_json::Result<Vec<_>>>()?.join(",")))
}

/// The fields of an object.
pub type Fields<'a> = Vec<(Cow<'a, str>, Json<'a>)>;

/// Appends the fields of an object to a vector.
struct Collector<'v, 'a>(&'v mut Fields<'a>);

impl<'a> Visitor<'a> for Collector<'_, 'a> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> Result<(), M::Error> {
        const MOST_COLUMNS: usize = 1600;
        while let Some((Text(name), value)) = map.next_entry::<_, &RawValue>()? {
            if self.0.len() >= MOST_COLUMNS {
                return Err(serde::de::Error::custom("more fields than a table can have columns"));
            }
            self.0.push((name, Json(value.get())));
        }
        Ok(())
    }
}

fn parse_object<'a>(json: &'a str, fields: &mut Fields<'a>) -> serde_json::Result<()> {
    let mut deserializer = serde_json::Deserializer::from_str(json);
    deserializer.deserialize_map(Collector(fields))?;
    deserializer.end()
}

/// What a record asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
    Truncate,
    /// A logical message of Debezium, which concerns no row.
    Message,
}

/// The parts of a record. The vectors are reused for the next one.
#[derive(Debug, Default)]
pub struct Parsed<'a> {
    pub before: Fields<'a>,
    pub after: Fields<'a>,
    /// Whether it is a change event.
    pub is_event: bool,
    envelope: Fields<'a>,
    key: Option<&'a [u8]>,
}

/// The key of a record.
pub enum Key<'a> {
    Object(Fields<'a>),
    /// The text of a single column.
    Scalar(Cow<'a, str>),
    Absent,
}

impl<'a> Parsed<'a> {
    pub fn parse(
        &mut self,
        key: Option<&'a [u8]>,
        value: Option<&'a [u8]>,
        format: ValueFormat,
    ) -> Result<Operation, String> {
        (self.key, self.is_event) = (key, false);
        [&mut self.before, &mut self.after, &mut self.envelope].into_iter().for_each(Vec::clear);
        if let Some(key) = key
            && let Err(error) = json_scan::check_names(key)
            && serde_json::from_slice::<&RawValue>(key).is_ok()
        {
            return Err(format!("the key is {error}"));
        }
        let Some(value) = value else { return Ok(Operation::Delete) };
        let value = str::from_utf8(value).map_err(|error| format!("the value is no JSON object: {error}"))?;
        parse_object(value, &mut self.envelope)
            .map_err(|error| format!("the value is no JSON object: {:.200}", error.to_string()))?;
        json_scan::check_names(value.as_bytes()).map_err(|error| error.to_string())?;
        let field = |name| self.envelope.iter().find(|field| field.0 == name).map_or("null", |field| field.1.0);
        let is_event = || field("op").starts_with('"') && field("source").starts_with('{');
        if format == ValueFormat::Plain || (format == ValueFormat::Auto && !is_event()) {
            std::mem::swap(&mut self.after, &mut self.envelope);
            return Ok(Operation::Create);
        }
        self.is_event = true;
        for (name, fields) in [("before", &mut self.before), ("after", &mut self.after)] {
            if field(name) != "null" {
                parse_object(field(name), fields).map_err(|_| format!("the field {name} is no row"))?;
            }
        }
        match field("op").trim_matches('"') {
            "c" | "r" => Ok(Operation::Create),
            "u" => Ok(Operation::Update),
            "d" => Ok(Operation::Delete),
            "t" => Ok(Operation::Truncate),
            "m" => Ok(Operation::Message),
            other => Err(format!("the field op is {other:.20}, and not c, r, u, d or t")),
        }
    }

    /// Parses the key. This is rarely needed, because values usually contain it.
    pub fn key(&self) -> Key<'a> {
        let text = self.key.and_then(|key| str::from_utf8(key).ok()).filter(|text| !text.contains('\0'));
        let Some(text) = text else { return Key::Absent };
        let mut fields = Fields::new();
        match <&RawValue>::deserialize(&mut serde_json::Deserializer::from_str(text)) {
            _ if parse_object(text, &mut fields).is_ok() => Key::Object(fields),
            Ok(raw) if raw.get() == text => Json(text).text(false).ok().flatten().map_or(Key::Absent, Key::Scalar),
            _ => Key::Scalar(text.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(value: &str, format: ValueFormat) -> Result<(Operation, usize, usize), String> {
        let mut parsed = Parsed::default();
        let operation = parsed.parse(None, Some(value.as_bytes()), format)?;
        Ok((operation, parsed.before.len(), parsed.after.len()))
    }

    #[test]
    fn an_event_is_told_from_a_row_that_has_a_field_op() {
        let event = r#"{"before":{"a":1},"after":null,"source":{},"op":"d"}"#;
        assert_eq!(parse(event, ValueFormat::Auto), Ok((Operation::Delete, 1, 0)));
        assert_eq!(parse(event, ValueFormat::Plain), Ok((Operation::Create, 0, 4)));
        assert_eq!(parse(r#"{"op":"t","source":"web"}"#, ValueFormat::Auto), Ok((Operation::Create, 0, 2)));
        assert!(parse(r#"{"a":1}"#, ValueFormat::Debezium).is_err());
    }

    #[test]
    fn a_value_that_is_no_object_is_refused_and_deep_nesting_needs_no_stack() {
        for value in ["", "[]", "1", "{} {}", "{\"a\":", r#"{"op":"c","source":{},"after":"x"}"#] {
            assert!(parse(value, ValueFormat::Auto).is_err(), "{value}");
        }
        let deep = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
        assert!(parse(&format!("{{\"a\":{deep}}}"), ValueFormat::Auto).is_ok());
        assert!(Json(&deep).text(true).is_ok());
    }

    #[test]
    fn a_value_or_a_key_with_a_repeated_name_is_refused() {
        for value in [r#"{"op":"c","op":"d","source":{},"after":{"a":1}}"#, r#"{"doc":{"a":1,"\u0061":2}}"#] {
            assert!(parse(value, ValueFormat::Auto).unwrap_err().starts_with("ambiguous JSON at byte"), "{value}");
        }
        let delete = |key: &'static str| Parsed::default().parse(Some(key.as_bytes()), None, ValueFormat::Auto);
        assert!(delete(r#"{"id":1,"id":2}"#).unwrap_err().starts_with("the key is ambiguous JSON"));
        assert_eq!(delete(r#"} no "JSON"#), Ok(Operation::Delete));
    }

    #[test]
    fn values_become_the_text_of_postgresql() {
        let text = |json, is_array| Json(json).text(is_array).map(|text| text.map(Cow::into_owned));
        assert_eq!(
            text("123456789012345678901234567890.5", false),
            Ok(Some("123456789012345678901234567890.5".into()))
        );
        assert_eq!(text(r#""a\tb""#, false), Ok(Some("a\tb".into())));
        assert_eq!(text(r#"[["\"",null],[1,"NULL"]]"#, true), Ok(Some(r#"{{"\"",NULL},{"1","NULL"}}"#.into())));
        assert_eq!(text("null", false), Ok(None));
        assert!(text(r#""\u0000""#, false).is_err() && text(r#""\ud800""#, false).is_err());
    }

    #[test]
    fn a_key_that_is_no_object_is_the_text_of_one_column() {
        for (key, expected) in [("7", "7"), ("\"a\"", "a"), ("7 up", "7 up"), ("plain", "plain")] {
            let parsed = Parsed { key: Some(key.as_bytes()), ..Parsed::default() };
            assert!(matches!(parsed.key(), Key::Scalar(text) if text == expected), "{key}");
        }
    }
}

//! Takes a record apart: the envelope with its schema, the change event, and the key. The fields borrow from the record.

use crate::json::{Fields, Json, field, parse_row};
use crate::schema::Schema;
use crate::settings::ValueFormat;
use millrace::Record;
use std::rc::Rc;

// The headers in which the broker announces schemas.
const KEY_SCHEMA: &str = "__connect.key.schema";
const VALUE_SCHEMA: &str = "__connect.value.schema";

/// The way out for a change event whose rows are strings.
pub const DOCUMENTS: &str =
    "for MongoDB, set `document.format` of the source to object, or add the transform unwrap-mongodb";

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

/// The parts of a record. The vectors and the schema are reused for the next one.
#[derive(Debug, Default)]
pub struct Parsed<'a> {
    pub before: Fields<'a>,
    pub after: Fields<'a>,
    /// Whether it is a change event.
    pub is_event: bool,
    /// Whether it is a row of a snapshot.
    pub is_read: bool,
    /// Whether its source says that no value is a placeholder, whatever it looks like.
    pub is_literal: bool,
    /// Whether the names of its fields are read in lower case.
    pub has_folded_names: bool,
    /// The fields of a change event.
    event: Fields<'a>,
    /// The last schema, and its JSON.
    schema: Option<(Schema, &'a str)>,
    has_schema: bool,
    /// The schemas that the broker has announced for this record and the following ones.
    key_schema: Option<Rc<Schema>>,
    value_schema: Option<Rc<Schema>>,
    key: Option<&'a [u8]>,
}

/// The key of a record.
pub enum Key<'a> {
    Object(Fields<'a>, Option<Rc<Schema>>),
    /// The value of a single column.
    Scalar(Json<'a>, Option<Rc<Schema>>),
    /// The text of a single column, which is no JSON.
    Text(&'a str),
    Absent,
}

/// Returns the schema and the payload if the fields are those that Connect's `JsonConverter` writes with `schemas.enable`.
fn envelope<'a>(fields: &Fields<'a>) -> Option<(Json<'a>, Json<'a>)> {
    let (schema, payload) = match fields.as_slice() {
        [(first, schema), (second, payload)] | [(second, payload), (first, schema)]
            if first == "schema" && second == "payload" =>
        {
            (*schema, *payload)
        }
        _ => return None,
    };
    (schema.is_null() || schema.is_object()).then_some((schema, payload))
}

impl<'a> Parsed<'a> {
    /// Notes the schemas in the headers of a record. Call it before [`Self::parse`].
    pub fn read_headers(&mut self, record: Record<'_>) -> Result<(), String> {
        for header in record.headers() {
            let schema = match header.name {
                KEY_SCHEMA => &mut self.key_schema,
                VALUE_SCHEMA => &mut self.value_schema,
                _ => continue,
            };
            *schema = Schema::announced(header.value.unwrap_or_default())?.map(Rc::new);
        }
        Ok(())
    }

    pub fn parse(
        &mut self,
        key: Option<&'a [u8]>,
        value: Option<&'a [u8]>,
        format: ValueFormat,
    ) -> Result<Operation, String> {
        (self.key, self.is_event, self.is_read, self.has_schema) = (key, false, false, false);
        [&mut self.before, &mut self.after, &mut self.event].into_iter().for_each(Vec::clear);
        if let Some(key) = key
            && let Err(error) = json_scan::check_names(key)
            && str::from_utf8(key).is_ok_and(|key| Json::parse(key).is_some())
        {
            return Err(format!("the key is {error}"));
        }
        let Some(value) = value else { return Ok(Operation::Delete) };
        let value = str::from_utf8(value).map_err(|error| format!("the value is no JSON object: {error}"))?;
        let no_object = |error: serde_json::Error| format!("the value is no JSON object: {:.200}", error.to_string());
        parse_row(value, &mut self.event).map_err(no_object)?;
        json_scan::check_names(value.as_bytes()).map_err(|error| error.to_string())?;
        if let Some((schema, payload)) =
            envelope(&self.event).filter(|_| format != ValueFormat::Plain && self.value_schema.is_none())
        {
            if payload.is_null() {
                return Ok(Operation::Delete);
            }
            self.read_schema(schema)?;
            parse_row(payload.raw(), &mut self.event).map_err(no_object)?;
        }
        let is_event = || field(&self.event, "op").is_string() && field(&self.event, "source").is_object();
        if format == ValueFormat::Plain || (format == ValueFormat::Auto && !is_event()) {
            std::mem::swap(&mut self.after, &mut self.event);
            return Ok(Operation::Create);
        }
        self.read_event()
    }

    fn read_schema(&mut self, json: Json<'a>) -> Result<(), String> {
        self.has_schema = !json.is_null();
        if self.has_schema && self.schema.as_ref().is_none_or(|(_, known)| *known != json.raw()) {
            let advice = |reason| format!("{reason}; if schema and payload are columns, set `value.format` to plain");
            self.schema = Some((Schema::parse(json).map_err(advice)?, json.raw()));
        }
        Ok(())
    }

    fn read_event(&mut self) -> Result<Operation, String> {
        self.is_event = true;
        for (name, fields) in [("before", &mut self.before), ("after", &mut self.after)] {
            let row = field(&self.event, name);
            if !row.is_null() {
                parse_row(row.raw(), fields).map_err(|_| format!("the field {name} is no row; {DOCUMENTS}"))?;
            }
        }
        let code = field(&self.event, "op").raw().trim_matches('"');
        self.is_read = code == "r";
        match code {
            "c" | "r" => Ok(Operation::Create),
            "u" => Ok(Operation::Update),
            "d" => Ok(Operation::Delete),
            "t" => Ok(Operation::Truncate),
            "m" => Ok(Operation::Message),
            other => Err(format!("the field op is {other:.20}, and not c, r, u, d or t")),
        }
    }

    /// Returns the schema of the row `before` or `after`.
    pub fn schema(&self, row: &str) -> Option<&Schema> {
        let of_envelope = self.schema.as_ref().filter(|_| self.has_schema).map(|(schema, _)| schema);
        let schema = self.value_schema.as_deref().or(of_envelope)?;
        if self.is_event { schema.field(row, 0) } else { Some(schema) }
    }

    /// Returns a field of the event, or null.
    pub fn part(&self, name: &str) -> Json<'a> {
        field(&self.event, name)
    }

    /// Returns a field of the event's `source`, or null.
    pub fn source(&self, name: &str) -> Json<'a> {
        field(&field(&self.event, "source").fields().unwrap_or_default(), name)
    }

    /// Returns true for an event with the types of Debezium. Those of postgres-cdc have them, and a version, only with a schema.
    pub fn is_from_debezium(&self) -> bool {
        let source = field(&self.event, "source").raw();
        // Searching for one character is much faster than for a word.
        let may_have_version = || source.split('v').any(|rest| rest.starts_with("ersion\""));
        source.starts_with(r#"{"version":""#) || (may_have_version() && self.source("version").is_string())
    }

    pub fn is_from_postgres_cdc(&self) -> bool {
        field(&self.event, "source").raw().starts_with(r#"{"connector":"postgresql","name":"#)
            && !self.is_from_debezium()
    }

    /// Returns true for an event that postgres-cdc has written with a schema.
    pub fn is_from_typed_postgres_cdc(&self) -> bool {
        field(&self.event, "source").raw().starts_with(r#"{"version":"millrace","#)
    }

    /// Returns true for an event of mysql-cdc. Without a schema, it has Debezium's numbers for times, but the digits of decimals.
    pub fn is_from_mysql_cdc(&self) -> bool {
        let rest = field(&self.event, "source").raw().strip_prefix(r#"{"version":"millrace","connector":""#);
        rest.is_some_and(|rest| rest.starts_with("mysql") || rest.starts_with("mariadb"))
    }

    /// Returns true for a row that `ExtractNewRecordState` or unwrap-debezium has made of a deletion.
    pub fn is_rewritten_deletion(&self) -> bool {
        !self.is_event && matches!(field(&self.after, "__deleted").raw(), "\"true\"" | "true")
    }

    /// Returns the fields of a change event that are no part of Debezium's envelope.
    pub fn foreign_fields(&self) -> impl Iterator<Item = &str> {
        const ENVELOPE: &[&str] =
            &["before", "after", "source", "op", "ts_ms", "ts_us", "ts_ns", "transaction", "message"];
        self.event.iter().map(|(name, _)| &**name).filter(|name| self.is_event && !ENVELOPE.contains(name))
    }

    /// Returns true for an event that names the database from which it was captured, and has no key.
    pub fn is_from_keyless_table(&self) -> bool {
        self.is_event && !self.has_key() && field(&self.event, "source").raw().contains("\"db\":")
    }

    /// Parses the key. This is rarely needed, because values usually contain it.
    pub fn key(&self) -> Result<Key<'a>, String> {
        let mut key = self.written_key()?;
        if let (Key::Object(fields, _), true) = (&mut key, self.has_folded_names) {
            crate::mapping::fold(fields);
        }
        Ok(key)
    }

    fn written_key(&self) -> Result<Key<'a>, String> {
        let text = self.key.and_then(|key| str::from_utf8(key).ok()).filter(|text| !text.contains('\0'));
        let Some(text) = text else { return Ok(Key::Absent) };
        if self.key_schema.as_ref().is_some_and(|schema| schema.is_text()) {
            return Ok(Key::Text(text));
        }
        let mut fields = Fields::new();
        let (json, schema) = match parse_row(text, &mut fields).map(|()| envelope(&fields)) {
            Ok(None) => return Ok(Key::Object(fields, self.key_schema.clone())),
            Ok(Some((schema, payload))) => {
                (payload, (!schema.is_null()).then(|| Schema::parse(schema).map(Rc::new)).transpose()?)
            }
            Err(_) => match Json::parse(text).filter(|json| json.raw() == text) {
                Some(json) => (json, self.key_schema.clone()),
                None => return Ok(Key::Text(text)),
            },
        };
        Ok(match json {
            _ if json.is_null() => Key::Absent,
            _ if json.is_object() => Key::Object(json.fields()?, schema),
            _ => Key::Scalar(json, schema),
        })
    }

    /// Replaces the placeholder for an unchanged value by the value before, if the event has that. A snapshot has no placeholders.
    #[inline]
    pub fn available(&self, name: &str, value: Json<'a>, table_has_key: bool) -> Option<Json<'a>> {
        if self.is_read || self.is_literal || !value.is_unavailable() {
            return Some(value);
        }
        // Where a key finds the row, Debezium may have made up the other values of `before`.
        let is_whole = !table_has_key || !self.has_key();
        Some(field(&self.before, name)).filter(|old| is_whole && !old.is_unavailable() && !old.is_null())
    }

    /// Returns false if the key is missing, null, or an envelope of null.
    pub fn has_key(&self) -> bool {
        let is_null = || matches!(self.key(), Ok(Key::Absent));
        self.key.is_some_and(|key| !(key.ends_with(b"null}") || key == b"null") || !is_null())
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
    fn an_envelope_is_told_from_a_row_that_has_a_field_schema() {
        let row = r#"{"payload":{"a":1},"schema":{"type":"struct"}}"#;
        assert_eq!(parse(row, ValueFormat::Auto), Ok((Operation::Create, 0, 1)));
        assert_eq!(parse(row, ValueFormat::Plain), Ok((Operation::Create, 0, 2)));
        assert_eq!(parse(r#"{"schema":"public","payload":{}}"#, ValueFormat::Auto), Ok((Operation::Create, 0, 2)));
        assert_eq!(parse(r#"{"schema":null,"payload":null}"#, ValueFormat::Auto), Ok((Operation::Delete, 0, 0)));
    }

    #[test]
    fn a_value_that_is_no_object_is_refused_and_deep_nesting_needs_no_stack() {
        for value in ["", "[]", "1", "{} {}", "{\"a\":", r#"{"op":"c","source":{},"after":"x"}"#] {
            assert!(parse(value, ValueFormat::Auto).is_err(), "{value}");
        }
        let deep = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
        assert!(parse(&format!("{{\"a\":{deep}}}"), ValueFormat::Auto).is_ok());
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
    fn a_key_that_is_no_object_is_the_text_of_one_column() {
        let wrapped = r#"{"schema":{"type":"int32"},"payload":7}"#;
        for (key, expected) in [("7", "7"), ("\"a\"", "a"), ("7 up", "7 up"), ("plain", "plain"), (wrapped, "7")] {
            let text = match (Parsed { key: Some(key.as_bytes()), ..Parsed::default() }).key().unwrap() {
                Key::Scalar(json, _) => json.content().unwrap(),
                Key::Text(text) => text.into(),
                Key::Object(..) | Key::Absent => panic!("{key}"),
            };
            assert_eq!(text, expected);
        }
    }
}

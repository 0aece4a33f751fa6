//! JSON values that borrow from a record.

use serde::de::{Deserializer as _, MapAccess, Visitor};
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
    pub const NULL: Self = Self("null");

    pub fn parse(text: &'a str) -> Option<Self> {
        serde_json::from_str::<&RawValue>(text).ok().map(|raw| Self(raw.get()))
    }

    /// Returns the value as it was written.
    pub const fn raw(self) -> &'a str {
        self.0
    }

    #[inline]
    pub fn is_null(self) -> bool {
        self.0 == "null"
    }

    pub fn is_boolean(self) -> bool {
        matches!(self.0.as_bytes(), [b't' | b'f', ..])
    }

    pub fn is_number(self) -> bool {
        matches!(self.0.as_bytes(), [b'-' | b'0'..=b'9', ..])
    }

    pub fn is_string(self) -> bool {
        matches!(self.0.as_bytes(), [b'"', ..])
    }

    pub fn is_array(self) -> bool {
        matches!(self.0.as_bytes(), [b'[', ..])
    }

    pub fn is_object(self) -> bool {
        matches!(self.0.as_bytes(), [b'{', ..])
    }

    /// Returns the content of a string, and any other value as it was written.
    #[inline]
    pub fn text(self) -> Result<Cow<'a, str>, String> {
        match self.0.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(content) if !content.contains('\\') => Ok(content.into()),
            Some(_) => Ok(serde_json::from_str::<Text<'_>>(self.0).map_err(invalid)?.0),
            None => Ok(self.0.into()),
        }
    }

    /// Like [`Self::text`], but fails if it has the character U+0000.
    #[inline]
    pub fn content(self) -> Result<Cow<'a, str>, String> {
        match self.text()? {
            // JSON has this character only as an escape, and a text with escapes is copied.
            Cow::Owned(text) if text.contains('\0') => {
                Err("it has the character U+0000, which PostgreSQL cannot store".into())
            }
            text => Ok(text),
        }
    }

    pub fn elements(self) -> Result<impl Iterator<Item = Self>, String> {
        let elements = serde_json::from_str::<Vec<&RawValue>>(self.0).map_err(invalid)?;
        Ok(elements.into_iter().map(|raw| Self(raw.get())))
    }

    pub fn fields(self) -> Result<Fields<'a>, String> {
        let mut fields = Fields::new();
        let collector = Collector { fields: &mut fields, most: usize::MAX };
        serde_json::Deserializer::from_str(self.0).deserialize_map(collector).map_err(invalid)?;
        Ok(fields)
    }

    /// Returns true if it stands for a large value that an update has not changed.
    #[inline]
    pub fn is_unavailable(self) -> bool {
        /// The points that stand for a geometry and a geography of PostGIS, in Base64.
        const POINTS: [&str; 2] =
            ["\"AQEAACDmEAAAAAAA/IPXl8EAAAD8g9eXwQ==\"", "\"AQEAACDmEAAADCHn/f9/ZkAYQs77/39WQA==\""];
        let kind = match self.0.as_bytes() {
            short if short.len() < "__debezium_unavailable_value".len() => return false,
            [b'"', ..] => json_scan::Kind::String,
            [b'[', ..] => json_scan::Kind::Array,
            [b'{', ..] => json_scan::Kind::Object,
            _ => return false,
        };
        let is_point = || self.is_object() && self.0.len() < 100 && POINTS.iter().any(|point| self.0.contains(point));
        json_scan::Json { kind, text: self.0.as_bytes() }.is_unavailable() || is_point()
    }
}

fn invalid(error: serde_json::Error) -> String {
    format!("it is not valid ({:.200})", error.to_string())
}

/// The fields of an object.
pub type Fields<'a> = Vec<(Cow<'a, str>, Json<'a>)>;

/// Returns the value of a field, or null if it is missing.
pub fn field<'a>(fields: &Fields<'a>, name: &str) -> Json<'a> {
    fields.iter().find(|field| field.0 == name).map_or(Json::NULL, |field| field.1)
}

/// Appends the fields of an object to a vector.
struct Collector<'v, 'a> {
    fields: &'v mut Fields<'a>,
    most: usize,
}

impl<'a> Visitor<'a> for Collector<'_, 'a> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> Result<(), M::Error> {
        while let Some((Text(name), value)) = map.next_entry::<_, &RawValue>()? {
            if self.fields.len() >= self.most {
                return Err(serde::de::Error::custom("more fields than a table can have columns"));
            }
            self.fields.push((name, Json(value.get())));
        }
        Ok(())
    }
}

/// Replaces `fields` by those of an object that is a row or an event.
pub fn parse_row<'a>(json: &'a str, fields: &mut Fields<'a>) -> serde_json::Result<()> {
    const MOST_COLUMNS: usize = 1600;
    fields.clear();
    let mut deserializer = serde_json::Deserializer::from_str(json);
    deserializer.deserialize_map(Collector { fields, most: MOST_COLUMNS })?;
    deserializer.end()
}

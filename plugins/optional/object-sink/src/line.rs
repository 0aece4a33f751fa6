//! A record as one line of JSON. Objects of both formats are buffered as such lines.

use millrace::Record;
use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;

/// A part of a record that can be added as a field.
#[derive(Clone, Copy)]
pub enum Metadata {
    Key,
    Timestamp,
    Partition,
    Offset,
}

pub struct LineFormat {
    added: Vec<(String, Metadata)>,
}

impl LineFormat {
    pub fn new(added: Vec<(String, Metadata)>) -> Self {
        Self { added }
    }

    /// Replaces `line` with the value of a record and the added fields. Fails with the reason for a rejection.
    pub fn write(&self, line: &mut Vec<u8>, record: Record<'_>, partition: i32, offset: i64) -> Result<(), String> {
        let value = record.value().ok_or("the record is a tombstone; `behavior.on.null.values` can skip those")?;
        let json: &RawValue = serde_json::from_slice(value).map_err(|why| format!("the value is not JSON: {why}"))?;
        json_scan::check_names(value).map_err(|error| error.to_string())?;
        line.clear();
        // In valid JSON, these bytes occur only between tokens.
        line.extend(json.get().bytes().map(|byte| if matches!(byte, b'\n' | b'\r') { b' ' } else { byte }));
        if self.added.is_empty() {
            return Ok(());
        }
        let mut has_fields = false;
        each_field(line, |name, _| {
            has_fields = true;
            let is_taken = self.added.iter().any(|(added, _)| added == name);
            if is_taken {
                Err(format!("the value has the field `{name}`; choose another name for that column"))
            } else {
                Ok(())
            }
        })?;
        line.pop();
        for (name, metadata) in &self.added {
            line.extend(std::mem::replace(&mut has_fields, true).then_some(b','));
            append(line, name)?;
            line.push(b':');
            match metadata {
                Metadata::Key => {
                    let key = record.key().map(str::from_utf8).transpose();
                    append(line, &key.map_err(|_| "the key is not UTF-8, which `key.column` requires")?)
                }
                Metadata::Timestamp => append(line, &Some(record.timestamp()).filter(|time| *time >= 0)),
                Metadata::Partition => append(line, &partition),
                Metadata::Offset => append(line, &offset),
            }?;
        }
        line.push(b'}');
        Ok(())
    }
}

fn append(line: &mut Vec<u8>, value: &impl serde::Serialize) -> Result<(), String> {
    serde_json::to_writer(line, value).map_err(|error| error.to_string())
}

/// A JSON string, which is copied only if it has escapes.
#[derive(serde::Deserialize)]
pub struct Text<'a>(#[serde(borrow)] pub Cow<'a, str>);

/// Visits the name and the JSON text of each field of an object, until a visit fails.
pub fn each_field<'a>(line: &'a [u8], visit: impl FnMut(&str, &'a str) -> Result<(), String>) -> Result<(), String> {
    if !line.starts_with(b"{") {
        return Err("the value is not a JSON object".to_owned());
    }
    let visited = serde_json::Deserializer::from_slice(line).deserialize_map(Fields(visit));
    visited.map_err(|why| format!("the value is not JSON: {why}"))?
}

struct Fields<F>(F);

impl<'a, F: FnMut(&str, &'a str) -> Result<(), String>> Visitor<'a> for Fields<F> {
    type Value = Result<(), String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut outcome = Ok(());
        while let Some((Text(name), value)) = map.next_entry::<Text<'a>, &'a RawValue>()? {
            outcome = outcome.and_then(|()| self.0(&name, value.get()));
        }
        Ok(outcome)
    }
}

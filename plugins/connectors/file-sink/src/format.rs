//! Turns a record into a line.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use millrace::Record;
use millrace::connector::SinkRecords;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Format {
    Lines,
    Envelope,
    EnvelopeJson,
    /// The rows are made by a [`Table`](crate::csv::Table).
    Csv,
}

impl Format {
    pub fn extension(self) -> &'static str {
        match self {
            Self::Lines => "txt",
            Self::Envelope | Self::EnvelopeJson => "jsonl",
            Self::Csv => "csv",
        }
    }

    /// Appends the line for one of `records`.
    pub fn write(self, out: &mut Vec<u8>, records: &SinkRecords<'_>, offset: i64, record: Record<'_>) {
        match self {
            // Kafka's FileStreamSink writes the same for a tombstone.
            Self::Lines => out.extend_from_slice(record.value().unwrap_or(b"null")),
            Self::Envelope | Self::EnvelopeJson => self.write_envelope(out, records, offset, record),
            Self::Csv => return,
        }
        out.push(b'\n');
    }

    fn write_envelope(self, out: &mut Vec<u8>, records: &SinkRecords<'_>, offset: i64, record: Record<'_>) {
        member(out, b"{\"topic\":", &records.topic);
        member(out, b",\"partition\":", &records.partition);
        member(out, b",\"offset\":", &offset);
        member(out, b",\"timestamp\":", &record.timestamp());
        bytes_member(out, b",\"key", record.key());
        match record.value().filter(|_| self == Self::EnvelopeJson) {
            Some(json) if record.text().is_some_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok()) => {
                out.extend_from_slice(b",\"value\":");
                // In valid JSON, a line break can only be white space.
                out.extend(json.iter().map(|&byte| if matches!(byte, b'\n' | b'\r') { b' ' } else { byte }));
            }
            Some(other) => member(out, b",\"value_base64\":", &BASE64_STANDARD.encode(other)),
            None => bytes_member(out, b",\"value", record.value()),
        }
        out.extend_from_slice(b",\"headers\":[");
        for (index, header) in record.headers().enumerate() {
            member(out, if index == 0 { b"{\"name\":" } else { b",{\"name\":" }, &header.name);
            bytes_member(out, b",\"value", header.value);
            out.push(b'}');
        }
        out.extend_from_slice(b"]}");
    }
}

fn member(out: &mut Vec<u8>, before: &[u8], value: &impl Serialize) {
    out.extend_from_slice(before);
    // Writing a string or a number to a vector cannot fail.
    drop(serde_json::to_writer(out, value));
}

/// Appends bytes as a string or null. If they are not UTF-8, the name gets the suffix `_base64`.
fn bytes_member(out: &mut Vec<u8>, open_name: &[u8], bytes: Option<&[u8]>) {
    out.extend_from_slice(open_name);
    match bytes.map(str::from_utf8).transpose() {
        Ok(text) => member(out, b"\":", &text),
        Err(_) => member(out, b"_base64\":", &BASE64_STANDARD.encode(bytes.unwrap_or_default())),
    }
}

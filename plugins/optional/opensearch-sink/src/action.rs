//! Turns records into the actions of the bulk API.

use crate::config::{Config, KeyFormat, NullValues, TimeEncoding, WriteMethod};
use crate::document::{write_fields, write_value};
use json_scan::Kind;
use millrace::Record;
use millrace::connector::SinkRecords;
use sink_records::{Change, Operation, Reader, Rejection, Schema, member};
use std::borrow::Cow;

/// The server refuses a whole request for one longer id.
const MAX_ID_BYTES: usize = 512;
const TIMESTAMP: &str = "@timestamp";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Index,
    Create,
    Update,
    Delete,
}

/// The external version of an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    None,
    /// The task gives it a new one whenever it is sent.
    OfTask,
    OfHeader(u64),
}

#[derive(Debug)]
pub struct Action<'a> {
    /// The position of its record in the call.
    pub record: usize,
    pub verb: Verb,
    pub id: Option<Cow<'a, str>>,
    pub version: Version,
    /// The line after the action, with its line break. A deletion has none.
    pub body: Vec<u8>,
    /// Whether the record lacks a large value, which the document must already have.
    pub is_partial: bool,
}

/// What a record gives.
pub enum Step<'a> {
    Act(Action<'a>),
    Truncate,
    Skip,
}

/// Converts the records of one call, in order.
pub struct Converter<'c, 'a> {
    config: &'c Config,
    records: SinkRecords<'a>,
    reader: Reader<'a>,
    ignores_keys: bool,
    /// The last offset, and how many earlier records have it. A transform can make several records from one.
    previous: (i64, usize),
    /// The schemas of the rows so far.
    pub schemas: Vec<Schema>,
}

impl<'c, 'a> Converter<'c, 'a> {
    pub fn new(config: &'c Config, records: SinkRecords<'a>) -> Self {
        let reader = Reader::new(config.value_format);
        let ignores_keys = config.ignores_keys(records.topic);
        Self { config, records, reader, ignores_keys, previous: (-1, 0), schemas: Vec::new() }
    }

    pub fn convert(&mut self, position: usize, offset: i64, record: Record<'a>) -> Result<Step<'a>, Rejection> {
        let config = self.config;
        self.previous = (offset, if self.previous.0 == offset { self.previous.1 + 1 } else { 0 });
        let change = self.reader.read(record)?;
        match (change.operation, config.behavior_on_null_values) {
            (Operation::Message, _) | (Operation::Tombstone, NullValues::Ignore) => return Ok(Step::Skip),
            (Operation::Tombstone, NullValues::Fail) => {
                return Err("the value is null; set `behavior.on.null.values` to delete or ignore".into());
            }
            (Operation::Tombstone, _) if record.key().is_none() => return Ok(Step::Skip),
            (Operation::Truncate, _) => return Ok(if config.truncate_enabled { Step::Truncate } else { Step::Skip }),
            (Operation::Tombstone, _) if self.ignores_keys => {
                return Err(
                    "a tombstone deletes nothing if keys are ignored; set `behavior.on.null.values` to ignore".into()
                );
            }
            (Operation::Update | Operation::Delete, _) if self.ignores_keys => {
                return Err("the event changes a row, but keys are ignored; set `value.format` to payload to keep \
                            each event as a document"
                    .into());
            }
            _ => {}
        }

        let is_deletion = matches!(change.operation, Operation::Delete | Operation::Tombstone);
        let is_partial = !is_deletion && !self.ignores_keys && change.first_unavailable(record).is_some();
        let verb = match config.write_method {
            _ if is_deletion => Verb::Delete,
            _ if config.data_stream_enabled => Verb::Create,
            WriteMethod::Insert if !is_partial => Verb::Index,
            _ => Verb::Update,
        };
        let id = if self.ignores_keys { self.id_by_offset(record) } else { Some(self.id_by_key(record)?) };
        let version = self.version(verb, record)?;
        let body = if is_deletion { Vec::new() } else { self.body(&change, verb, is_partial, record)? };
        if let Some(schema) = change.schema().filter(|schema| !self.schemas.contains(schema)) {
            self.schemas.push(schema.clone());
        }
        Ok(Step::Act(Action { record: position, verb, id, version, body, is_partial }))
    }

    fn id_by_key(&self, record: Record<'a>) -> Result<Cow<'a, str>, Rejection> {
        match self.reader.key(record, self.config.key_format == KeyFormat::Auto)? {
            Some(id) if id.len() > MAX_ID_BYTES => Err("the key has more than the 512 bytes of a document's id".into()),
            Some(id) if !id.is_empty() => Ok(id),
            _ => Err("the key is null or empty, but it is the id of the document; set `key.ignore` to true".into()),
        }
    }

    fn id_by_offset(&self, record: Record<'a>) -> Option<Cow<'a, str>> {
        if self.config.use_autogenerated_ids {
            return None;
        }
        let (offset, ordinal) = self.previous;
        let mut id = format!("{}+{}+{offset}", self.records.topic, self.records.partition);
        // A data stream keeps the first document with an id, and a topic that is created again has the same offsets.
        if self.config.data_stream_enabled {
            id = format!("{id}+{}", record.timestamp());
        }
        Some(if ordinal == 0 { id } else { format!("{id}+{ordinal}") }.into())
    }

    fn version(&self, verb: Verb, record: Record<'a>) -> Result<Version, Rejection> {
        let config = self.config;
        // The servers have no external versions for updates. An id from an offset never gets another document.
        if self.ignores_keys || verb == Verb::Update || config.write_method == WriteMethod::Upsert {
            return Ok(Version::None);
        }
        let Some(name) = config.version_header() else {
            return Ok(if config.versions_enabled { Version::OfTask } else { Version::None });
        };
        let text = record.header(name).and_then(|header| str::from_utf8(header.value?).ok());
        let version = text.and_then(|text| u64::try_from(text.parse::<i64>().ok()?).ok());
        version.map(Version::OfHeader).ok_or_else(|| {
            Rejection::new(format_args!("the header {name} (`external.version.header`) is missing or no version"))
        })
    }

    fn body(
        &self,
        change: &Change<'a>,
        verb: Verb,
        is_partial: bool,
        record: Record<'a>,
    ) -> Result<Vec<u8>, Rejection> {
        let is_update = verb == Verb::Update;
        let mut body = Vec::with_capacity(record.value().map_or(0, <[u8]>::len).min(256));
        body.extend_from_slice(if is_update { b"{\"doc_as_upsert\":true,\"doc\":{" } else { b"{" });
        let fields = change.row.iter().filter(|field| !(is_partial && field.value.is_unavailable()));
        write_fields(&mut body, fields, change.schema(), self.config.time_encoding)?;
        if self.config.data_stream_enabled && member(&change.row, TIMESTAMP).is_none() {
            body.extend((!change.row.is_empty()).then_some(b','));
            self.write_timestamp(&mut body, change, record)?;
        }
        body.extend_from_slice(if is_update { b"}}\n" } else { b"}\n" });
        Ok(body)
    }

    fn write_timestamp(&self, body: &mut Vec<u8>, change: &Change<'a>, record: Record<'a>) -> Result<(), Rejection> {
        body.extend_from_slice(format!("\"{TIMESTAMP}\":").as_bytes());
        for name in &self.config.data_stream_timestamp_field {
            if let Some(value) = member(&change.row, name).filter(|value| value.kind != Kind::Null) {
                let schema = change.schema().and_then(|schema| schema.field(name, 0));
                return write_value(body, value, schema, TimeEncoding::Iso);
            }
        }
        if record.timestamp() < 0 {
            return Err("the record has no timestamp, and no field of `data.stream.timestamp.field`".into());
        }
        body.extend_from_slice(record.timestamp().to_string().as_bytes());
        Ok(())
    }
}

//! Finds the place of a record among those of other partitions.

use crate::event::{Action, Event};
use crate::read::take_value;
use crate::source::Body;
use crate::{Record, toast};
use json_scan::{Json, Kind};
use millrace_model::Timestamp;
use millrace_schema::avro::{Input, Shape};

/// Orders the records of different partitions. Records with equal places have no order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The `ts_ms` at which a connector has read a change event. For any other record, its timestamp.
    pub time_ms: i64,
    /// The `source.lsn` of an event, or else its `ts_us`. It comes second, because a new database begins a new log.
    pub position: i64,
    /// The timestamp of an event's record, for events without a position.
    pub timestamp_ms: i64,
    /// Whether it is a row of a snapshot, which follows the truncation that begins the snapshot.
    pub is_read: bool,
    /// Whether it adds the row for a changed key, and may need values of the deletion before it.
    pub has_new_key: bool,
}

impl Place {
    /// Returns the place of a record that is no change event.
    pub fn of_record(timestamp: Timestamp) -> Self {
        Self { time_ms: timestamp.get(), ..Self::default() }
    }

    pub(crate) fn of_event(event: &Event<'_>, record: &Record<'_>) -> Self {
        let [_, millis, micros] = event.origin;
        let position = event.source_field("lsn").and_then(integer).or_else(|| integer(micros?));
        Self {
            time_ms: millis.and_then(integer).unwrap_or(0),
            position: position.unwrap_or(0),
            timestamp_ms: record.timestamp.get(),
            is_read: event.action == Action::Read,
            has_new_key: event.action == Action::Create && toast::key_change(record, event).is_some(),
        }
    }
}

impl<'a> Event<'a> {
    /// Returns a field of its `source`.
    pub fn source_field(&self, name: &str) -> Option<Body<'a>> {
        let [source, ..] = self.origin;
        field_of(source?, name)
    }
}

fn field_of<'a>(source: Body<'a>, name: &str) -> Option<Body<'a>> {
    match source {
        Body::Avro(model, id, bytes) => {
            let (Shape::Record(record), mut input) = (&model[id].shape, Input(bytes)) else { return None };
            record.fields.iter().find_map(|field| {
                let own = take_value(model, field.of, &mut input).ok().filter(|_| field.name == name)?;
                Body::branch(model, field.of, own).ok()?
            })
        }
        Body::Json(text) | Body::Plain(text) => {
            let object = text.starts_with(b"{").then_some(Json { kind: Kind::Object, text })?;
            object.field(name).map(|it| Body::Json(it.text))
        }
    }
}

pub(crate) fn integer(body: Body<'_>) -> Option<i64> {
    match body {
        Body::Avro(_, _, bytes) => {
            let mut input = Input(bytes);
            input.long().ok().filter(|_| input.0.is_empty())
        }
        Body::Json(json) | Body::Plain(json) => str::from_utf8(json).ok()?.trim_matches('"').parse().ok(),
    }
}

pub(crate) fn text(body: Body<'_>) -> Option<String> {
    let bytes = match body {
        Body::Avro(_, _, bytes) => Input(bytes).prefixed().ok()?,
        Body::Json(json) | Body::Plain(json) => json.strip_prefix(b"\"")?.strip_suffix(b"\"")?,
    };
    Some(String::from_utf8_lossy(bytes).into_owned())
}

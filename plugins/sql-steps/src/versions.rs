//! The records of a table on their way from its partitions to [`sql_plan::Stateful::Current`].
//!
//! Such a record has [`FORMAT`] and the key of its source as its key, and its rows as its value. Its header [`HEADER`] has
//! the [`Action`], the time and the position of its place, and two little-endian bytes for each [`Lacking`] column.

use crate::Outcome;
use crate::input::{Delta, Scan};
use crate::operators::Operators;
use crate::output::Written;
use crate::rows::{self, FOREIGN, FORMAT, number_bytes, read_number};
use json_scan::unavailable::is_meant;
use json_scan::{Json, Kind};
use millrace::Record;
use sql_expr::json;
use table_rows::Place;

const HEADER: &str = "millrace.sql.version";
/// The bit of a [`Lacking`] column that has a whole row.
const WHOLE: u16 = 1 << 15;

/// What a record does to its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Replace,
    Delete,
    Truncate,
    /// A tombstone among change events. Its time is that of another clock, so it counts only without its event.
    ConfirmDeletion,
}

/// A column with a placeholder for the value that the row had before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lacking {
    pub column: usize,
    /// Whether it has the JSON of the whole row, so that only some of its fields are placeholders.
    pub is_whole: bool,
}

/// What [`HEADER`] says about a record.
#[derive(Debug, PartialEq, Eq)]
pub struct Version {
    pub action: Action,
    pub place: Place,
    pub lacking: Vec<Lacking>,
}

impl Version {
    /// Reads the header of an internal record. A plain row has none, because its record says all.
    pub fn of(record: &Record) -> Outcome<Self> {
        let Some(mut bytes) = record.header(HEADER).and_then(|header| header.value) else {
            return Ok(Self { action: Action::Replace, place: Place::at(record.timestamp()), lacking: Vec::new() });
        };
        let [action] = rows::take(&mut bytes)?;
        let action = [Action::Replace, Action::Delete, Action::Truncate, Action::ConfirmDeletion]
            .get(usize::from(action))
            .ok_or(FOREIGN)?;
        let place = Place { time: read_number(&mut bytes)?, position: read_number(&mut bytes)? };
        let columns = bytes.as_chunks().0.iter().map(|it| u16::from_le_bytes(*it));
        let lacking = columns.map(|it| Lacking { column: usize::from(it & !WHOLE), is_whole: it & WHOLE != 0 });
        Ok(Self { action: *action, place, lacking: lacking.collect() })
    }

    fn header(&self) -> (String, Option<Vec<u8>>) {
        let mut bytes = vec![self.action as u8];
        bytes.extend([self.place.time, self.place.position].into_iter().flat_map(number_bytes));
        let column = |it: &Lacking| it.column as u16 | if it.is_whole { WHOLE } else { 0 };
        bytes.extend(self.lacking.iter().flat_map(|it| column(it).to_le_bytes()));
        (HEADER.to_owned(), Some(bytes))
    }
}

/// Returns the internal record for a record of a compacted topic, or for a change event. A message of a database has none.
pub fn of_record(record: &Record, scan: &Scan, operators: &Operators) -> Outcome<Option<Written>> {
    let plain = |action| Version { action, place: Place::at(record.timestamp()), lacking: Vec::new() };
    let (version, row) = match (record.value(), scan.has_events) {
        (None, true) => (plain(Action::ConfirmDeletion), None),
        (None, false) => (plain(Action::Delete), None),
        (Some(value), false) => (plain(Action::Replace), Some(value)),
        (Some(value), true) => match of_event(record, value, scan)? {
            Some(event) => event,
            None => return Ok(None),
        },
    };
    let key = match (record.key(), version.action) {
        (_, Action::Truncate) => &[],
        (Some(key), _) => key,
        (None, _) if record.value().is_none() => return Ok(None),
        (None, _) if scan.has_events => {
            return Err("the event has no key, so its row is not known; give the table a primary key, or name its \
                        columns in message.key.columns of the connector"
                .to_owned());
        }
        (None, _) => return Err("the record has no key, but its topic is a table".to_owned()),
    };
    let (mut delta, mut value) = (Delta::default(), vec![FORMAT, 0]);
    if row.is_some() {
        scan.with_row_of(record, row, &mut |row| delta.add(row, true, operators))?;
    }
    rows::write_changes(&delta.changes, &mut value);
    let headers = Vec::from_iter((version != plain(Action::Replace)).then(|| version.header()));
    let key = [&[FORMAT], key].concat();
    Ok(Some(Written { key: Some(Some(key)), value: Some(Some(value)), headers: Some(headers), timestamp: None }))
}

/// Returns what a change event does, and the JSON of its new row.
fn of_event<'a>(record: &Record, value: &'a [u8], scan: &Scan) -> Outcome<Option<(Version, Option<&'a [u8]>)>> {
    const NO_EVENT: &str = "the value is no change event, because its `op` is not c, r, u, d, t or m; \
                            APPLY_CHANGES needs the whole events, without a transform that unwraps them";
    let value = Json::parse(value).map_err(|error| error.to_string())?;
    // Connect's JsonConverter puts the event beside its schema, unless `schemas.enable` is false.
    let event = value.field("payload").unwrap_or(value);
    let code = event.field("op").map(Json::content).ok_or(NO_EVENT)?;
    let integer = |json: Option<Json<'_>>| json?.content().parse::<i64>().ok();
    let position = integer(event.field("source").and_then(|it| it.field("lsn"))).or(integer(event.field("ts_us")));
    let place = Place {
        time: integer(event.field("ts_ms")).unwrap_or(record.timestamp()),
        // The rows of a snapshot follow the truncation that begins it.
        position: position.unwrap_or(0).saturating_mul(2).saturating_add((code == "r").into()),
    };
    let without_row = |action| Ok(Some((Version { action, place, lacking: Vec::new() }, None)));
    match &*code {
        "c" | "r" | "u" => {}
        "d" => return without_row(Action::Delete),
        "t" => return without_row(Action::Truncate),
        "m" => return Ok(None),
        _ => return Err(NO_EVENT.to_owned()),
    }
    let row = event.field("after").filter(|it| it.kind == Kind::Object).ok_or("`after` of the event is no object")?;
    let mut lacking = Vec::new();
    json::members(row.text, &mut |name, text| {
        if is_placeholder(text) {
            lacking.extend(scan.columns_with(name));
        }
    })?;
    if !lacking.is_empty() && !is_meant(value.text, &mut record.headers().map(|header| header.name)) {
        lacking.clear();
    }
    Ok(Some((Version { action: Action::Replace, place, lacking }, Some(row.text))))
}

fn is_placeholder(text: &[u8]) -> bool {
    Json { kind: Kind::Object, text }.is_unavailable()
}

/// Returns the JSON of a row with the values of the earlier one in place of its placeholders.
pub fn with_earlier_values(row: &[u8], earlier: &[u8]) -> Outcome<Vec<u8>> {
    let (earlier, mut filled) = (Json::parse(earlier).map_err(|error| error.to_string())?, Vec::new());
    json::members(row, &mut |name, text| {
        filled.push(if filled.is_empty() { b'{' } else { b',' });
        filled.extend(serde_json::Value::from(name).to_string().bytes().chain([b':']));
        filled.extend(if is_placeholder(text) { earlier.field(name).map_or(&b"null"[..], |it| it.text) } else { text });
    })?;
    filled.push(b'}');
    Ok(filled)
}

//! The records of a table on their way from its partitions to [`sql_expr::plan::Stateful::Current`].
//!
//! Such a record has [`FORMAT`] and the key of its source as its key, and its rows as its value. Its header [`HEADER`] has
//! the [`Action`], the [`Mark`], the time and the position of its place, [`Version::key_layout`], and two little-endian bytes for
//! each [`Lacking`] column.

use crate::input::{Delta, Scan};
use crate::operators::Operators;
use crate::output::Written;
use crate::rows::{self, FOREIGN, FORMAT, number_bytes, read_number};
use crate::{Outcome, events};
use millrace::Record;
use table_rows::Place;

const HEADER: &str = "millrace.sql.version";
/// The number of bits for the position of a [`Lacking`] column. Its kind has the others.
const COLUMN_BITS: u32 = 14;

/// What a record does to its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Replace,
    Delete,
    Truncate,
    /// A tombstone among change events. Its time is that of another clock, so it counts only without its event.
    ConfirmDeletion,
}

/// What the headers of a change event say about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    None,
    /// Its row may be missing. A later event then brings or deletes it.
    Provisional,
    /// It is the deletion or the creation for a changed key. Both have the same position.
    KeyChange,
}

/// A column that may lack the value that the row had before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lacking {
    pub column: usize,
    pub kind: Lack,
}

/// How a column lacks its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lack {
    Placeholder,
    /// It has the JSON of the whole row, and some of its fields are placeholders.
    InFields,
    /// It is null, which Debezium also sends for some types that have no placeholder.
    Null,
    /// It has the JSON of the whole row, and some of its fields are null.
    NullInFields,
}

impl Lack {
    /// Returns true if the value may also be a real null.
    pub const fn is_null(self) -> bool {
        matches!(self, Self::Null | Self::NullInFields)
    }
}

/// What [`HEADER`] says about a record.
#[derive(Debug, PartialEq, Eq)]
pub struct Version {
    pub action: Action,
    pub mark: Mark,
    pub place: Place,
    /// A hash of what the key of an event consists of, or 0 if that need not be checked.
    pub key_layout: i64,
    pub lacking: Vec<Lacking>,
}

impl Version {
    pub const fn new(action: Action, place: Place) -> Self {
        Self { action, mark: Mark::None, place, key_layout: 0, lacking: Vec::new() }
    }

    /// Reads the header of an internal record. A plain row has none, because its record says all.
    pub fn of(record: &Record) -> Outcome<Self> {
        let Some(mut bytes) = record.header(HEADER).and_then(|header| header.value) else {
            return Ok(Self::new(Action::Replace, Place::at(record.timestamp())));
        };
        let [action, mark] = rows::take(&mut bytes)?;
        let action = nth([Action::Replace, Action::Delete, Action::Truncate, Action::ConfirmDeletion], action.into())?;
        let mark = nth([Mark::None, Mark::Provisional, Mark::KeyChange], mark.into())?;
        let place = Place { time: read_number(&mut bytes)?, position: read_number(&mut bytes)? };
        let key_layout = read_number(&mut bytes)?;
        let lacking = bytes.as_chunks().0.iter().map(|it| usize::from(u16::from_le_bytes(*it))).map(|bits| {
            let kind = nth([Lack::Placeholder, Lack::InFields, Lack::Null, Lack::NullInFields], bits >> COLUMN_BITS)?;
            Ok(Lacking { column: bits % (1 << COLUMN_BITS), kind })
        });
        Ok(Self { action, mark, place, key_layout, lacking: lacking.collect::<Outcome<_>>()? })
    }

    fn header(&self) -> (String, Option<Vec<u8>>) {
        let mut bytes = vec![self.action as u8, self.mark as u8];
        bytes.extend([self.place.time, self.place.position, self.key_layout].into_iter().flat_map(number_bytes));
        let bits = |it: &Lacking| it.column as u16 | (it.kind as u16) << COLUMN_BITS;
        bytes.extend(self.lacking.iter().flat_map(|it| bits(it).to_le_bytes()));
        (HEADER.to_owned(), Some(bytes))
    }
}

fn nth<T, const N: usize>(all: [T; N], position: usize) -> Outcome<T> {
    Ok(all.into_iter().nth(position).ok_or(FOREIGN)?)
}

/// Returns the internal record for a record of a compacted topic, or for a change event. A message of a database has none.
pub fn of_record(record: &Record, scan: &Scan, operators: &Operators) -> Outcome<Option<Written>> {
    let plain = |action| Version::new(action, Place::at(record.timestamp()));
    let event_key = record.key().filter(|_| scan.has_events).map(events::Key::of);
    let (version, row) = match (record.value(), scan.has_events) {
        (None, true) => (Version::new(Action::ConfirmDeletion, Place::among_events(record.timestamp())), None),
        (None, false) => (plain(Action::Delete), None),
        (Some(value), false) => (plain(Action::Replace), Some(value)),
        (Some(value), true) => match events::read(record, value, event_key.as_ref(), scan)? {
            Some(event) => event,
            None => return Ok(None),
        },
    };
    let key = match (event_key.as_ref().map(|key| &key.bytes[..]).or(record.key()), version.action) {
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

//! The versions of a key if each replaces the previous one, as those of a stream do.
//!
//! | key | value |
//! |---|---|
//! | `1 KEY POSITION` | the version before the one at this position: its own position, its number of equal rows, and its row |
//!
//! A position is a time, and 16 bytes that order the versions of that time. A state can only be read forwards, so a version is
//! stored under the position of the next one. The first entry after a time then has the version of that time.

use super::{AsOfJoiner, NEVER, at_time};
use crate::Outcome;
use crate::rows::{self, Row, RowChange, number_bytes, read_number};
use crate::stateful::{Context, entries};
use millrace::Record;
use sha2::{Digest, Sha256};
use std::ops::Range;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    time: i64,
    order: [u8; 16],
}

/// The position under which the latest version is stored.
const END: Position = Position { time: NEVER, order: [0; 16] };

impl Position {
    fn read(bytes: &mut &[u8]) -> Outcome<Self> {
        Ok(Self { time: read_number(bytes)?, order: rows::take(bytes)? })
    }

    fn after(self, prefix: &[u8]) -> Vec<u8> {
        [prefix, &number_bytes(self.time), &self.order].concat()
    }
}

struct Version {
    own: Position,
    next: Position,
    count: i64,
    row: Vec<u8>,
}

impl Version {
    /// Returns the version in the first entry of a key from `start` on.
    fn first(prefix: &[u8], start: &[u8], context: &Context) -> Outcome<Option<Self>> {
        let Some((name, value)) = context.state.first(start, &entries::after(prefix)) else { return Ok(None) };
        let next = Position::read(&mut &name[prefix.len()..])?;
        let mut value = &value[..];
        let own = Position::read(&mut value)?;
        let count = read_number(&mut value)?;
        Ok(Some(Self { own, next, count, row: value.to_vec() }))
    }
}

/// Returns the row of a key at a time.
pub(super) fn version_at(prefix: &[u8], time: i64, context: &Context) -> Outcome<Option<Row>> {
    let found = Version::first(prefix, &at_time(prefix, time + 1), context)?;
    found.filter(|version| version.own.time <= time).map(|version| rows::read_row(&mut &*version.row)).transpose()
}

impl AsOfJoiner {
    fn position(&self, record: &Record, change: &RowChange) -> Outcome<Position> {
        let time = self.corrections.version.map_or(Ok(record.timestamp()), |at| rows::millis(&change.row[at]))?;
        // A retraction must find its row. Otherwise the later record wins, however the partitions are interleaved.
        let order = if self.join.retracts {
            rows::take(&mut &Sha256::digest(rows::row_bytes(&change.row))[..])?
        } else {
            let origin = record.origin().map_or([0; 2], |origin| [origin.partition.into(), origin.offset]);
            rows::take(&mut origin.map(number_bytes).as_flattened())?
        };
        Ok(Position { time, order })
    }

    fn store_version(&self, prefix: &[u8], version: &Version, context: &mut Context) {
        let value = [&version.own.after(&[])[..], &number_bytes(version.count), &version.row].concat();
        self.keep(&version.next.after(prefix), &value, version.next.time, context);
    }

    /// Adds a version, or takes it back. Returns the times that it covers.
    pub(super) fn change_chain(
        &self,
        prefix: &[u8],
        record: &Record,
        change: &RowChange,
        context: &mut Context,
    ) -> Outcome<Range<i64>> {
        let own = self.position(record, change)?;
        let own_name = own.after(prefix);
        let found = Version::first(prefix, &[&own_name[..], &[0]].concat(), context)?;
        let (next, count) = match found {
            Some(same) if same.own == own => (same.next, same.count + change.weight()),
            // The version is freed, or its insertion was rejected.
            _ if !change.is_insertion => return Ok(own.time..own.time + 1),
            Some(previous) if previous.own < own => {
                let next = previous.next;
                self.store_version(prefix, &Version { next: own, ..previous }, context);
                (next, 1)
            }
            Some(later) => (later.own, 1),
            None => (END, 1),
        };
        if count > 0 {
            self.store_version(prefix, &Version { own, next, count, row: rows::row_bytes(&change.row) }, context);
        } else if let Some(previous) = Version::first(prefix, &own_name, context)?.filter(|other| other.next == own) {
            context.state.delete(own_name);
            self.store_version(prefix, &Version { next, ..previous }, context);
        } else {
            context.state.delete(next.after(prefix));
        }
        Ok(own.time..next.time)
    }
}

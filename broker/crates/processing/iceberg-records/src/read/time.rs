//! Converts dates and times to Iceberg's days and microseconds.

use super::scalar::NEEDS_SCHEMA;
use super::{Reader, Result};
use crate::event::Dialect;
use crate::shape::Form;
use json_scan::iso::Iso;
use json_scan::time;
use millrace_iceberg_format::{Cell, Type};
use millrace_schema::{TimeUnit, ValueError};

const DAY: i64 = 86_400_000_000;
/// The days since 1970 at which the years that all readers take begin and end.
const START_OF_1: i64 = -719_162;
const END_OF_9999: i64 = 2_932_897;

/// Debezium's numbers for `infinity` and `-infinity`.
const LAST_DATE: i64 = -2_147_472_692;
const FIRST_DATE: i64 = -2_147_472_691;
const LAST_TIMESTAMP: i64 = 9_223_372_036_825_200_000;
const FIRST_TIMESTAMP: i64 = -9_223_372_036_832_400_000;
/// Its snapshots have other numbers for such dates.
const LAST_READ_DATE: i64 = -622_191_234;
const FIRST_READ_DATE: i64 = -625_821_272;

impl Reader<'_> {
    /// Converts a number. Without a unit, that of a date counts days, and that of a timestamp milliseconds.
    #[inline]
    pub(super) fn counted(&self, count: i64, column: &Type, form: Form) -> Result<Cell> {
        let unit = match (column, form) {
            (Type::Date, Form::Count(_)) => return Err(unexpected(column)),
            (Type::Date, _) => return self.in_range(count, column),
            (_, Form::Count(unit)) => unit,
            _ if self.dialect == Dialect::BareDebezium => {
                return Err(ValueError::new(format!("the time can have any unit; {NEEDS_SCHEMA}")));
            }
            (Type::Time, _) | (_, Form::Days) => return Err(unexpected(column)),
            _ => TimeUnit::Millis,
        };
        let micros = match (unit, count) {
            (TimeUnit::Micros, _) | (TimeUnit::Millis, LAST_TIMESTAMP | FIRST_TIMESTAMP) => count,
            (TimeUnit::Millis, _) => count.checked_mul(1000).ok_or_else(|| out_of_range(column))?,
            (TimeUnit::Nanos, _) => self.check_cut(count % 1000 != 0).map(|()| count.div_euclid(1000))?,
        };
        self.in_range(micros, column)
    }

    /// Converts a text of ISO 8601 or of PostgreSQL. A time without a zone is in UTC.
    pub(super) fn time_text(&self, text: &[u8], column: &Type) -> Result<Cell> {
        match (column, text) {
            (Type::Time, _) => {}
            (Type::Date, b"infinity") => return self.in_range(LAST_DATE, column),
            (Type::Date, b"-infinity") => return self.in_range(FIRST_DATE, column),
            (_, b"infinity") => return self.in_range(LAST_TIMESTAMP, column),
            (_, b"-infinity") => return self.in_range(FIRST_TIMESTAMP, column),
            _ => {}
        }
        let parts = Iso::parse(text).ok_or_else(|| unexpected(column))?;
        let offset = parts.offset.unwrap_or(0);
        let (nanos, unit) = match column {
            Type::Date => (parts.date.filter(|_| parts.clock.is_none()), time::DAY),
            Type::Time => (parts.clock.filter(|_| parts.date.is_none() && offset == 0), 1000),
            _ => (parts.local().filter(|_| *column == Type::Timestamptz || offset == 0).map(|it| it - offset), 1000),
        };
        let nanos = nanos.ok_or_else(|| unexpected(column))?;
        self.check_cut(parts.is_cut || nanos % unit != 0)?;
        self.in_range(nanos.div_euclid(unit).try_into().map_err(|_| out_of_range(column))?, column)
    }

    #[inline]
    fn in_range(&self, count: i64, column: &Type) -> Result<Cell> {
        let infinity = |clamped, extreme| if self.clamps_infinity { clamped } else { extreme };
        Ok(Cell::Integer(match (column, count) {
            (Type::Date, LAST_DATE | LAST_READ_DATE) => infinity(END_OF_9999 - 1, i32::MAX.into()),
            (Type::Date, FIRST_DATE | FIRST_READ_DATE) => infinity(START_OF_1, (-i32::MAX).into()),
            (Type::Date, _) if i32::try_from(count).is_err() => return Err(out_of_range(column)),
            (Type::Time, ..0 | DAY..) => return Err(out_of_range(column)),
            (_, LAST_TIMESTAMP) => infinity(END_OF_9999 * DAY - 1, i64::MAX),
            (_, FIRST_TIMESTAMP) => infinity(START_OF_1 * DAY, -i64::MAX),
            _ => count,
        }))
    }

    fn check_cut(&self, is_cut: bool) -> Result<()> {
        if is_cut && !self.options.cuts_nanoseconds {
            return Err(ValueError::new("it has nanoseconds, and its column holds microseconds; set cut.nanoseconds"));
        }
        Ok(())
    }
}

#[cold]
fn out_of_range(column: &Type) -> ValueError {
    ValueError::new(format!("it is outside of the range of a {column}"))
}

#[cold]
fn unexpected(column: &Type) -> ValueError {
    let example = match column {
        Type::Date => "2026-01-31",
        Type::Time => "14:30:00",
        Type::Timestamp => "2026-01-31T14:30:00",
        _ => "2026-01-31T14:30:00+01:00",
    };
    ValueError::new(format!("expected a {column} such as {example}, found another value"))
}

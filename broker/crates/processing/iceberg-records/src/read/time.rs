//! Converts dates and times to Iceberg's days and microseconds.
//!
//! The parser of SQL does not serve here: it rounds fractions, ignores zones, and lacks the years that PostgreSQL has.

use super::scalar::NEEDS_SCHEMA;
use super::{Reader, Result};
use crate::event::Dialect;
use crate::shape::Form;
use chrono::NaiveDate;
use millrace_iceberg_format::{Cell, Type};
use millrace_schema::{TimeUnit, ValueError};

const SECOND: i64 = 1_000_000;
const DAY: i64 = 86_400 * SECOND;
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
        let (rest, is_before_christ) = text.strip_suffix(b" BC").map_or((text, false), |rest| (rest, true));
        let mut parser = Parser { rest, is_before_christ, is_cut: false };
        let count = match (column, text) {
            (Type::Time, _) => parser.clock().filter(|_| parser.offset() == Some(0)),
            (Type::Date, b"infinity") => return self.in_range(LAST_DATE, column),
            (Type::Date, b"-infinity") => return self.in_range(FIRST_DATE, column),
            (Type::Date, _) => parser.date(),
            (_, b"infinity") => return self.in_range(LAST_TIMESTAMP, column),
            (_, b"-infinity") => return self.in_range(FIRST_TIMESTAMP, column),
            _ => parser.timestamp(*column == Type::Timestamptz),
        };
        let count = count.filter(|_| parser.rest.is_empty()).ok_or_else(|| unexpected(column))?;
        self.check_cut(parser.is_cut).and_then(|()| self.in_range(count, column))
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

struct Parser<'a> {
    rest: &'a [u8],
    is_before_christ: bool,
    /// Whether a fraction had more than microseconds.
    is_cut: bool,
}

impl<'a> Parser<'a> {
    /// Reads one of these bytes.
    fn eat(&mut self, any: &[u8]) -> Option<u8> {
        self.rest.first().filter(|first| any.contains(first))?;
        self.rest.split_off_first().copied()
    }

    fn digits(&mut self, fewest: usize, most: usize) -> Option<&'a [u8]> {
        let count = self.rest.iter().take(most).take_while(|byte| byte.is_ascii_digit()).count();
        self.rest.split_off(..count).filter(|_| count >= fewest)
    }

    /// Reads two digits.
    fn below(&mut self, limit: u32) -> Option<u32> {
        self.digits(2, 2).map(number).filter(|number| *number < limit)
    }

    fn date(&mut self) -> Option<i64> {
        let sign = if self.eat(b"+-") == Some(b'-') { -1 } else { 1 };
        let year = sign * number(self.digits(4, 6)?).cast_signed();
        let [month, day] = [13, 32].map(|limit| self.eat(b"-").and_then(|_| self.below(limit)));
        let date = NaiveDate::from_ymd_opt(if self.is_before_christ { 1 - year } else { year }, month?, day?)?;
        Some(date.to_epoch_days().into())
    }

    fn clock(&mut self) -> Option<i64> {
        let minutes = self.below(25)? * 60 + self.eat(b":").and_then(|_| self.below(60))?;
        let (mut seconds, mut micros) = (0, 0);
        if self.eat(b":").is_some() {
            seconds = self.below(60)?;
            if self.eat(b".").is_some() {
                let digits = self.digits(1, 6)?;
                micros = (digits.len()..6).fold(number(digits), |micros, _| micros * 10);
                self.is_cut = self.digits(0, usize::MAX)?.iter().any(|digit| *digit != b'0');
            }
        }
        Some(i64::from(minutes * 60 + seconds) * SECOND + i64::from(micros)).filter(|time| *time <= DAY)
    }

    /// Reads an optional zone, and returns the microseconds by which it is ahead of UTC.
    fn offset(&mut self) -> Option<i64> {
        let Some(sign @ (b'+' | b'-')) = self.eat(b"Zz+-") else { return Some(0) };
        let mut seconds = self.below(24)? * 3600;
        for unit in [60, 1] {
            if self.eat(b":").is_some() || !self.rest.is_empty() {
                seconds += self.below(60)? * unit;
            }
        }
        Some(i64::from(seconds) * if sign == b'-' { -SECOND } else { SECOND })
    }

    fn timestamp(&mut self, has_zone: bool) -> Option<i64> {
        let day = self.date()? * DAY;
        if self.eat(b"Tt ").is_none() {
            return Some(day);
        }
        Some(day + self.clock()? - self.offset().filter(|offset| has_zone || *offset == 0)?)
    }
}

fn number(digits: &[u8]) -> u32 {
    digits.iter().fold(0, |sum, digit| sum * 10 + u32::from(digit - b'0'))
}

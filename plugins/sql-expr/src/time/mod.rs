//! Dates, times, intervals and time zones, with PostgreSQL's rules.
//!
//! A date is a number of days since 1970-01-01, a time is microseconds since midnight, and a timestamp is microseconds
//! since 1970-01-01 00:00. Dates and timestamps lie in the years 1 to 9999 of the Gregorian calendar.

mod civil;
mod interval;
pub(crate) mod iso;
mod parse;
mod print;
mod template;
mod unit;
mod zone;

use crate::Error;
pub(crate) use civil::{Civil, age, shift, time_of_day};
pub use interval::Interval;
pub use parse::{parse_date, parse_interval, parse_time, parse_timestamp, parse_timestamptz};
pub use print::{Printed, iso_interval, iso_timestamp, print_date, print_time, print_timestamp, print_timestamptz};
pub(crate) use template::Template;
pub(crate) use unit::Unit;
pub use zone::Zone;

/// What stands before the name of a zone, or a format to read, that follows the rules of Java.
pub const JAVA_PREFIX: &str = "java:";

/// A second in microseconds.
pub const SECOND: i64 = 1_000_000;
/// A minute in microseconds.
pub const MINUTE: i64 = 60 * SECOND;
/// An hour in microseconds.
pub const HOUR: i64 = 60 * MINUTE;
/// 24 hours in microseconds.
pub const DAY: i64 = 24 * HOUR;

/// The dates from 0001-01-01 to 9999-12-31.
const DATES: std::ops::Range<i64> = -719_162..2_932_897;

/// Returns the date if it lies in the years 1 to 9999.
pub fn check_date(days: i64) -> Result<i32, Error> {
    if DATES.contains(&days) { Ok(days as i32) } else { Err(out_of_range()) }
}

/// Returns the timestamp if it lies in the years 1 to 9999.
pub fn check_timestamp(micros: i64) -> Result<i64, Error> {
    if (DATES.start * DAY..DATES.end * DAY).contains(&micros) { Ok(micros) } else { Err(out_of_range()) }
}

pub(crate) fn out_of_range() -> Error {
    Error::new("the date is outside the years 1 to 9999")
}

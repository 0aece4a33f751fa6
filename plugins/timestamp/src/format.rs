//! Reads and writes times. A time is a number of nanoseconds since 1970-01-01 UTC.

use chrono::{Datelike as _, NaiveDate};
use std::ops::Range;

pub const MILLISECOND: i128 = 1_000_000;
pub const SECOND: i128 = 1000 * MILLISECOND;
const DAY: i128 = 86_400 * SECOND;
/// The years 1 to 9999.
const YEARS: Range<i128> = -719_162 * DAY..2_932_897 * DAY;

/// A notation of times.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Rfc3339,
    Date,
    /// A number of units since 1970. A unit has this many nanoseconds.
    Unix(i128),
}

impl Format {
    pub fn read(self, text: &str) -> Result<i128, &'static str> {
        in_range(match self {
            Self::Rfc3339 => rfc3339(text).ok_or("is not a time such as 2024-02-29T12:00:00Z")?,
            Self::Date => date(text).ok_or("is not a date such as 2024-02-29")?,
            Self::Unix(unit) => match text.strip_prefix('-') {
                Some(text) => decimal(text, unit).map(|time| -time),
                None => decimal(text, unit),
            }
            .ok_or("is not a decimal number of at most 21 digits")?,
        })
    }

    /// Appends a time as JSON.
    pub fn write(self, time: i128, out: &mut Vec<u8>) -> Result<(), &'static str> {
        let days = in_range(time)?.div_euclid(DAY) as i32;
        let text = match self {
            Self::Unix(unit) => time.div_euclid(unit).to_string(),
            Self::Date => format!("\"{}\"", show_date(days)),
            Self::Rfc3339 => {
                let (seconds, nanos) = ((time.rem_euclid(DAY) / SECOND) as u32, time.rem_euclid(SECOND) as u32);
                let digits = if nanos % 1_000_000 == 0 {
                    3
                } else if nanos % 1000 == 0 {
                    6
                } else {
                    9
                };
                let fraction = &format!("{nanos:09}")[..digits];
                let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
                format!("\"{}T{hour:02}:{minute:02}:{second:02}.{fraction}Z\"", show_date(days))
            }
        };
        out.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

fn in_range(time: i128) -> Result<i128, &'static str> {
    if YEARS.contains(&time) { Ok(time) } else { Err("is not in the years 1 to 9999") }
}

/// Writes the date of a day in [`YEARS`].
fn show_date(days: i32) -> String {
    let date = NaiveDate::from_epoch_days(days).unwrap_or_default();
    format!("{:04}-{:02}-{:02}", date.year(), date.month(), date.day())
}

/// Returns true if a text equals `shape`, in which `0` stands for any digit.
fn has_shape(text: &str, shape: &str) -> bool {
    text.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte }).eq(shape.bytes())
}

fn date(text: &str) -> Option<i128> {
    has_shape(text, "0000-00-00").then_some(())?;
    let date = NaiveDate::from_ymd_opt(text[..4].parse().ok()?, text[5..7].parse().ok()?, text[8..].parse().ok()?)?;
    Some(i128::from(date.to_epoch_days()) * DAY)
}

fn hours_and_minutes(text: &str) -> Option<i128> {
    has_shape(text, "00:00").then_some(())?;
    let (hours, minutes): (i32, i32) = (text[..2].parse().ok()?, text[3..].parse().ok()?);
    (hours < 24 && minutes < 60).then(|| i128::from(hours * 60 + minutes) * 60 * SECOND)
}

fn rfc3339(text: &str) -> Option<i128> {
    let (day, rest) = text.split_at_checked(10)?;
    let (clock, rest) = rest.strip_prefix(['T', 't', ' '])?.split_at_checked(5)?;
    let rest = rest.strip_prefix(':')?;
    let (seconds, zone) = rest.split_at(rest.find(['Z', 'z', '+', '-'])?);
    has_shape(seconds.split('.').next()?, "00").then_some(())?;
    let offset = match zone.split_at(1) {
        ("+", offset) => hours_and_minutes(offset)?,
        ("-", offset) => -hours_and_minutes(offset)?,
        (_, rest) => rest.is_empty().then_some(0)?,
    };
    // A leap second counts as the first second of the next minute.
    let seconds = decimal(seconds, SECOND).filter(|seconds| *seconds < 61 * SECOND)?;
    Some(date(day)? + hours_and_minutes(clock)? + seconds - offset)
}

/// Reads a number of units such as `12` or `12.5`.
fn decimal(text: &str, mut unit: i128) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    (whole.len() <= 21 && is_digits(whole) && is_digits(fraction)).then_some(())?;
    let mut time = whole.parse::<i128>().ok()? * unit;
    for digit in fraction.bytes().take(9) {
        unit /= 10;
        time += i128::from(digit - b'0') * unit;
    }
    Some(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_are_read_as_they_were_written() {
        assert_eq!(
            [-719_162, -25_508, 11_016, 2_932_896].map(show_date),
            ["0001-01-01", "1900-03-01", "2000-02-29", "9999-12-31"]
        );
        for days in -1500..1500 {
            assert_eq!(date(&show_date(days)), Some(i128::from(days) * DAY));
        }
    }

    #[test]
    fn a_time_with_any_wrong_or_missing_character_is_refused() {
        let time = "2024-02-29T12:00:00.5+01:00";
        assert_eq!(rfc3339(time), Some(1_709_204_400_500 * MILLISECOND));
        for at in 0..time.len() {
            for other in ["", "x", "é"] {
                let text = format!("{}{other}{}", &time[..at], &time[at + 1..]);
                assert_eq!((rfc3339(&text), rfc3339(&time[..at])), (None, None), "{text}");
            }
        }
        for (right, wrong) in [("2024", "2100"), ("-02", "-00"), ("-02", "-13"), ("12:", "24:"), ("00.", "61.")] {
            assert_eq!(rfc3339(&time.replace(right, wrong)), None, "{wrong}");
        }
    }
}

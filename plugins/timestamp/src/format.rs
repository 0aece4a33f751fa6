//! Reads and writes times. A time is a number of nanoseconds since 1970-01-01 UTC.

use chrono::{DateTime, NaiveDate, SecondsFormat};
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
        let (seconds, nanos) = (in_range(time)?.div_euclid(SECOND) as i64, time.rem_euclid(SECOND) as u32);
        let utc = || DateTime::from_timestamp(seconds, nanos).unwrap_or_default();
        let digits = if nanos == 0 { SecondsFormat::Millis } else { SecondsFormat::AutoSi };
        let text = match self {
            Self::Unix(unit) => time.div_euclid(unit).to_string(),
            Self::Date => format!("\"{}\"", utc().date_naive()),
            Self::Rfc3339 => format!("\"{}\"", utc().to_rfc3339_opts(digits, true)),
        };
        out.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

fn in_range(time: i128) -> Result<i128, &'static str> {
    if YEARS.contains(&time) { Ok(time) } else { Err("is not in the years 1 to 9999") }
}

fn date(text: &str) -> Option<i128> {
    let shape = text.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    shape.eq(*b"0000-00-00").then_some(())?;
    let date = NaiveDate::from_ymd_opt(text[..4].parse().ok()?, text[5..7].parse().ok()?, text[8..].parse().ok()?)?;
    Some(i128::from(date.to_epoch_days()) * DAY)
}

/// Reads a time. A leap second counts as the first second of the next minute.
fn rfc3339(text: &str) -> Option<i128> {
    // chrono also accepts the minus sign of Unicode.
    let time = DateTime::parse_from_rfc3339(text).ok().filter(|_| text.is_ascii())?;
    Some(i128::from(time.timestamp()) * SECOND + i128::from(time.timestamp_subsec_nanos()))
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
    fn the_years_are_those_from_1_to_9999() {
        assert_eq!([date("0001-01-01"), rfc3339("9999-12-31T23:59:60Z")], [YEARS.start, YEARS.end].map(Some));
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

//! Sizes, durations and dates as text, such as `16MiB` and `20ms`.

use json_scan::calendar::{Date, UtcTime};
use std::time::Duration;
use thiserror::Error;

/// The most bytes in the text of a duration. It bounds the recursion over its parts.
const LONGEST_DURATION: usize = 100;

/// A text that is not the size or the duration that it should be.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum InvalidQuantity {
    #[error("{0:?} is not a size; write it as \"16MiB\"")]
    Size(String),
    #[error("{0:?} is not a duration; write it as \"20ms\", \"1h30m\" or \"7d\"")]
    Duration(String),
}

/// Parses a number of bytes, optionally with one of the units B, KB, KiB, MB, MiB, GB and GiB.
///
/// # Errors
/// Fails with an example of a valid size.
pub fn bytes(text: &str) -> Result<u64, InvalidQuantity> {
    let wrong = || InvalidQuantity::Size(text.to_owned());
    let size = text.trim();
    let (number, unit) = size.split_at(size.find(|c: char| !c.is_ascii_digit()).unwrap_or(size.len()));
    let factor = match unit.trim().to_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1_000,
        "kib" | "k" => 1 << 10,
        "mb" => 1_000_000,
        "mib" | "m" => 1 << 20,
        "gb" => 1_000_000_000,
        "gib" | "g" => 1 << 30,
        _ => return Err(wrong()),
    };
    number.parse::<u64>().ok().and_then(|number| number.checked_mul(factor)).ok_or_else(wrong)
}

/// Parses a duration: one or more numbers, each with one of the units us, ms, s, m, h, d and w, such as `1h30m`. A number
/// may have a fraction, as in the console's `1.5 h`.
///
/// # Errors
/// Fails with examples of valid durations.
pub fn duration(text: &str) -> Result<Duration, InvalidQuantity> {
    Some(text.trim())
        .filter(|text| text.len() <= LONGEST_DURATION)
        .and_then(microseconds)
        .map(Duration::from_micros)
        .ok_or_else(|| InvalidQuantity::Duration(text.to_owned()))
}

fn microseconds(text: &str) -> Option<u64> {
    let is_of_number = |c: char| c.is_ascii_digit() || c == '.';
    let (number, rest) = text.split_at(text.find(|c: char| !is_of_number(c))?);
    let (unit, rest) = rest.split_at(rest.find(is_of_number).unwrap_or(rest.len()));
    let factor: u64 = match unit.trim().to_lowercase().as_str() {
        "us" | "µs" => 1,
        "ms" => 1_000,
        "s" => 1_000_000,
        "m" | "min" => 60_000_000,
        "h" => 3_600_000_000,
        "d" => 86_400_000_000,
        "w" => 604_800_000_000,
        _ => return None,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let scale = 10_u64.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let scaled = format!("{whole}{fraction}").parse::<u64>().ok()?.checked_mul(factor)?;
    if number.ends_with('.') || !scaled.is_multiple_of(scale) {
        return None;
    }
    let later = if rest.is_empty() { 0 } else { microseconds(rest)? };
    (scaled / scale).checked_add(later)
}

/// Parses a date, or a date with a time, in UTC: `2026-12-17` or `2026-12-17T08:30`. Returns milliseconds since 1970.
pub fn date(text: &str) -> Option<i64> {
    let (date, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
    let [year, month, day] = numbers(date, '-')?[..] else { return None };
    let (hour, minute, second) = match numbers(time.trim_end_matches('Z'), ':')?[..] {
        [hour, minute] => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };
    let days = Date::new(year.into(), month.into(), day.into())?.days();
    let seconds = ((days * 24 + i64::from(hour)) * 60 + i64::from(minute)) * 60 + i64::from(second);
    let is_valid = (1970..=9999).contains(&year) && hour < 24 && minute < 60 && second < 60;
    is_valid.then_some(seconds * 1000)
}

/// Returns the milliseconds since 1970 of a date, which may have a fraction of a second and a zone, or of `@` with 10 digits
/// for seconds or 13 for milliseconds.
pub fn timestamp(text: &str) -> Option<i64> {
    if let Some(digits) = text.strip_prefix('@') {
        return match digits.len() {
            10 => Some(number(digits)? * 1000),
            13 => number(digits),
            _ => None,
        };
    }
    // The console writes `14:05:09 UTC` and `15:05:09 UTC+01:00`.
    let text = text.trim().replacen(" UTC", "", 1).replacen(" +", "+", 1).replacen(" -", "-", 1);
    let text = text.as_str();
    let (local, ahead) = match text.rsplit_once(['+', '-']).filter(|(local, _)| local.contains(':')) {
        Some((local, zone)) => {
            // `date` and Git write `+0100`, and PostgreSQL writes `+01`.
            let (hours, minutes) =
                zone.split_once(':').or_else(|| zone.split_at_checked(2).filter(|_| zone.len() != 3))?;
            let distance = date(&format!("1970-01-01T{hours}:{minutes:0>2}"))?;
            (local, if text.contains('+') { distance } else { -distance })
        }
        None => (text, 0),
    };
    let (second, ms) = match local.trim_end_matches('Z').split_once('.') {
        Some((second, fraction)) if second.matches(':').count() == 2 => {
            (second, number(fraction).and(number(&format!("{fraction:0<3.3}")))?)
        }
        _ => (local, 0),
    };
    // Negative times have other meanings in ListOffsets.
    Some((date(second)? + ms - ahead).max(0))
}

fn number(digits: &str) -> Option<i64> {
    digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Writes milliseconds since 1970 as [`date`] reads them, to the second.
pub fn date_text(ms: i64) -> String {
    UtcTime::from_millis(ms).map_or_else(|| ms.to_string(), |time| format!("{time:.0}"))
}

/// Writes milliseconds since 1970 as [`timestamp`] reads them, with all three digits of the fraction.
pub fn timestamp_text(ms: i64) -> String {
    UtcTime::from_millis(ms).map_or_else(|| ms.to_string(), |time| format!("{time:.3}"))
}

fn numbers(text: &str, separator: char) -> Option<Vec<u16>> {
    text.split(separator).map(|part| part.parse().ok()).collect()
}

/// Formats a number of bytes in the largest unit of which it is a multiple. [`bytes`] parses the result to the same
/// number.
pub fn exact_bytes(bytes: u64) -> String {
    let units = [("GiB", 1_u64 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    let unit = units.into_iter().find(|(_, size)| bytes > 0 && bytes.is_multiple_of(*size));
    unit.map_or_else(|| bytes.to_string(), |(unit, size)| format!("{}{unit}", bytes / size))
}

/// Formats milliseconds in the largest unit of which they are a multiple.
pub fn exact_period(ms: u64) -> String {
    let units = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000)];
    let (unit, size) = units.into_iter().find(|(_, size)| ms > 0 && ms.is_multiple_of(*size)).unwrap_or(("ms", 1));
    format!("{}{unit}", ms / size)
}

/// Formats the time since an event in its largest suitable unit.
pub fn show_age(ms: i64) -> String {
    match ms.max(0) / 1000 {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..7200 => format!("{}m", seconds / 60),
        seconds @ ..172_800 => format!("{}h", seconds / 3600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

/// Formats a number of bytes with one decimal place.
pub fn show_bytes(bytes: u64) -> String {
    for (unit, size) in [("GiB", 1_u64 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)] {
        if bytes >= size {
            let whole = bytes / size;
            return if bytes.is_multiple_of(size) {
                format!("{whole}{unit}")
            } else {
                format!("{:.1}{unit}", bytes as f64 / size as f64)
            };
        }
    }
    format!("{bytes}B")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_in_powers_of_ten_and_of_two() {
        assert_eq!(bytes("16MiB"), Ok(16 << 20));
        assert_eq!(bytes("16 mb"), Ok(16_000_000));
        assert_eq!(bytes("512"), Ok(512));
        assert!(bytes("MiB").is_err() && bytes("1.5GiB").is_err() && bytes("-1").is_err());
        assert!(bytes("99999999999GiB").is_err());
    }

    #[test]
    fn durations_need_a_unit() {
        assert_eq!(duration("20ms"), Ok(Duration::from_millis(20)));
        assert_eq!(duration("1h"), Ok(Duration::from_secs(3600)));
        assert!(duration("20").is_err() && duration("ms").is_err());
    }

    #[test]
    fn a_duration_may_have_fractions_and_several_parts() {
        for (text, seconds) in [("1.5 h", 5400), ("1h30m", 5400), ("1d 1s", 86_401), ("2w", 1_209_600)] {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["", "1h30", "1.h", "1.2.3h", "1,5h", "-1h", "0.5us", "99999999999w", "2026-12-17"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn dates_are_read_in_utc() {
        for (text, seconds) in [
            ("1970-01-01", 0),
            ("2000-02-29", 951_782_400),
            ("2000-03-01", 951_868_800),
            ("2026-12-17", 1_797_465_600),
            ("2026-12-17T08:30", 1_797_496_200),
            ("2026-12-17 08:30:15Z", 1_797_496_215),
        ] {
            assert_eq!(date(text), Some(seconds * 1000), "{text}");
        }
        for text in
            ["", "2026", "2026-13-01", "2026-02-29", "2026-04-31", "2026-12-17T24:00", "2026-12-17T8", "1969-12-31"]
        {
            assert_eq!(date(text), None, "{text}");
        }
    }

    #[test]
    fn a_time_may_have_a_fraction_and_a_zone() {
        for (text, ms) in [
            ("@1700000000", 0),
            ("@1700000000123", 123),
            ("2023-11-14T22:13:20Z", 0),
            ("2023-11-14T22:13:20.5", 500),
            ("2023-11-14T22:13:20.012345Z", 12),
            ("2023-11-15T03:43:20.123+05:30", 123),
            ("2023-11-14 14:13:20-08:00", 0),
            ("2023-11-14 22:13:20 UTC", 0),
            ("2023-11-15 03:43:20.123 UTC+05:30", 123),
            ("2023-11-14 14:13:20 -08:00", 0),
            ("2023-11-15 03:43:20 +0530", 0),
            ("2023-11-14 14:13:20-08", 0),
            ("2023-11-14", -80_000_000),
        ] {
            assert_eq!(timestamp(text), Some(1_700_000_000_000 + ms), "{text}");
        }
        assert_eq!(timestamp("1970-01-01T00:00+01:00"), Some(0));
        for text in [
            "@17",
            "@-700000000",
            "2023-11-14T22:13.5",
            "2023-11-14T22:13:20.",
            "2023-11-14T22:13+1",
            "2023-11-14T22:13+100",
            "2023-11-14+01:00",
        ] {
            assert_eq!(timestamp(text), None, "{text}");
        }
    }

    #[test]
    fn sizes_are_shown_in_the_largest_unit_that_fits() {
        assert_eq!(show_bytes(16 << 20), "16MiB");
        assert_eq!(show_bytes(1536), "1.5KiB");
        assert_eq!(show_bytes(12), "12B");
        for (bytes_, text) in [(16 << 20, "16MiB"), ((16 << 20) + 1, "16777217"), (0, "0")] {
            assert_eq!((exact_bytes(bytes_).as_str(), bytes(text)), (text, Ok(bytes_)));
        }
    }
}

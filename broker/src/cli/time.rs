//! Reads the times in arguments. They include all forms in which `consume` and the console show a timestamp.

use millrace_config::units;
use millrace_files::durations;
use std::time::Duration;

/// Returns the duration in `15m` or `1.5 h ago`.
pub fn age(text: &str) -> Option<Duration> {
    durations::parse(text.strip_suffix("ago").unwrap_or(text))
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
            let distance = units::date(&format!("1970-01-01T{zone}"))?;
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
    Some((units::date(second)? + ms - ahead).max(0))
}

fn number(digits: &str) -> Option<i64> {
    digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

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
            "2023-11-14+01:00",
        ] {
            assert_eq!(timestamp(text), None, "{text}");
        }
    }
}

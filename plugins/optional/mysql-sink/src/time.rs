//! Reads dates and times in ISO 8601. MySQL itself refuses `Z`, and guesses at other forms such as `01-02-03`.

use json_scan::calendar::UtcTime;
use json_scan::iso::Iso;
use json_scan::time::SECOND;

/// Returns true if a text has a digit for each `0` of a pattern, and its other characters.
fn has_form(text: &str, pattern: &str) -> bool {
    let agrees = |(byte, wanted): (u8, u8)| if wanted == b'0' { byte.is_ascii_digit() } else { byte == wanted };
    text.len() == pattern.len() && text.bytes().zip(pattern.bytes()).all(agrees)
}

/// Returns the seconds of an offset from UTC.
fn offset(zone: &str) -> Option<i64> {
    if matches!(zone, "" | "Z") {
        return Some(0);
    }
    let (sign, digits) = zone.split_at_checked(1)?;
    ["00", "0000", "00:00"].iter().find(|pattern| has_form(digits, pattern))?;
    let number: i64 = format!("{:0<4}", digits.replace(':', "")).parse().ok()?;
    let seconds = number / 100 * 3600 + number % 100 * 60;
    [("+", seconds), ("-", -seconds)].into_iter().find(|(it, _)| *it == sign).map(|(_, seconds)| seconds)
}

/// A time of day, or a duration.
pub struct Clock<'a> {
    /// The hours, minutes and seconds.
    pub whole: String,
    /// The digits after the point, without the zeros at their end.
    pub fraction: &'a str,
    /// The seconds by which it is ahead of UTC.
    pub offset: i64,
}

impl<'a> Clock<'a> {
    pub fn parse(text: &'a str) -> Option<Self> {
        let colon = text.find(':')?;
        let end = text.split_at(colon).1.find(['Z', '+', '-']).map_or(text.len(), |index| colon + index);
        let (clock, zone) = text.split_at(end);
        let (whole, fraction) = clock.split_once('.').unwrap_or((clock, ""));
        let whole = if has_form(clock, "00:00") { format!("{whole}:00") } else { whole.to_owned() };
        let unsigned = whole.strip_prefix('-').unwrap_or(&whole);
        let is_valid = (has_form(unsigned, "00:00:00") || has_form(unsigned, "000:00:00"))
            && fraction.bytes().all(|byte| byte.is_ascii_digit());
        is_valid.then_some(Self { whole, fraction: fraction.trim_end_matches('0'), offset: offset(zone)? })
    }

    pub fn is_midnight(&self) -> bool {
        self.whole == "00:00:00" && self.fraction.is_empty()
    }
}

/// Splits a date from its time. Without one, that is midnight.
pub fn split(text: &str) -> Option<(&str, Clock<'_>)> {
    let (date, clock) = text.split_once([' ', 'T']).unwrap_or((text, "00:00"));
    let date = date.strip_suffix('Z').unwrap_or(date);
    let clock = Clock::parse(clock).filter(|clock| has_form(&clock.whole, "00:00:00"))?;
    has_form(date, "0000-00-00").then_some((date, clock))
}

/// Returns a date and a time in UTC, without the fraction of the second.
pub fn in_utc(date: &str, clock: &Clock<'_>) -> Option<String> {
    let local = format!("{date} {}", clock.whole);
    // This keeps MySQL's dates with zeros.
    if clock.offset == 0 {
        return Some(local);
    }
    let seconds = i64::try_from(Iso::parse(local.as_bytes())?.local()? / SECOND).ok()?;
    let utc = UtcTime::new(seconds - clock.offset, 0)?;
    Some(format!("{} {}", utc.date, utc.clock))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utc(text: &str) -> Option<String> {
        let (date, clock) = split(text)?;
        Some(format!("{}.{}", in_utc(date, &clock)?, clock.fraction))
    }

    #[test]
    fn a_time_is_moved_to_utc_or_refused() {
        assert_eq!(utc("2011-11-12T16:00:00Z").unwrap(), "2011-11-12 16:00:00.");
        assert_eq!(utc("2026-01-01 00:10:00.250+05:30").unwrap(), "2025-12-31 18:40:00.25");
        assert_eq!(utc("2026-01-01T23:00-01").unwrap(), "2026-01-02 00:00:00.");
        assert_eq!(utc("0000-00-00").unwrap(), "0000-00-00 00:00:00.");
        for text in ["01-02-03", "infinity", "0044-03-15 BC", "2026-01-01 10:00:00'", "2026-01-01 -10:00:00"] {
            assert_eq!(utc(text), None, "{text}");
        }
    }
}

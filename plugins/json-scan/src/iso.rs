//! Parses the dates and times of records: those of ISO 8601 and RFC 3339, also as PostgreSQL writes them.

use super::calendar::Date;
use super::time::{DAY, SECOND};

/// The parts that a text has. Times are in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Iso {
    /// The start of its date, since 1970.
    pub date: Option<i128>,
    /// Its time of day. `24:00` and a leap second count as the start of the next day or minute.
    pub clock: Option<i128>,
    /// The time by which its zone is ahead of UTC.
    pub offset: Option<i128>,
    /// Whether a space follows the date, as in SQL, and not a `T`.
    pub has_space: bool,
    /// Whether its fraction is finer than a nanosecond.
    pub is_cut: bool,
}

impl Iso {
    /// Parses a date, a time of day, or both. A time can have a zone.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let (rest, is_before_christ) = text.strip_suffix(b" BC").map_or((text, false), |rest| (rest, true));
        let (mut parser, mut parts) = (Parser(rest), Self::default());
        if rest.get(2) != Some(&b':') || is_before_christ {
            parts.date = Some(parser.date(is_before_christ)?);
            let Some(separator) = parser.eat(b"Tt ") else { return parser.0.is_empty().then_some(parts) };
            parts.has_space = separator == b' ';
        }
        let (clock, is_cut) = parser.clock()?;
        let offset = if parser.0.is_empty() { None } else { Some(offset(parser.0)?) };
        Some(Self { clock: Some(clock), offset, is_cut, ..parts })
    }

    /// Returns its time since 1970 as if it had no zone, if it has a date.
    pub fn local(self) -> Option<i128> {
        Some(self.date? + self.clock.unwrap_or(0))
    }

    /// Returns its time since 1970, if it has a date and a zone.
    pub fn instant(self) -> Option<i128> {
        Some(self.local()? - self.offset?)
    }
}

/// Parses an offset from UTC: `Z`, `+01`, `+0100`, `-03:30` or `+00:53:28`.
pub fn offset(text: &[u8]) -> Option<i128> {
    let mut parser = Parser(text);
    let Some(sign) = parser.eat(b"+-") else { return matches!(text, b"Z" | b"z").then_some(0) };
    let mut seconds = parser.below(24)? * 3600;
    for unit in [60, 1] {
        if parser.eat(b":").is_some() || !parser.0.is_empty() {
            seconds += parser.below(60)? * unit;
        }
    }
    parser.0.is_empty().then(|| i128::from(seconds) * if sign == b'-' { -SECOND } else { SECOND })
}

/// The rest of a text.
struct Parser<'a>(&'a [u8]);

impl<'a> Parser<'a> {
    /// Reads one of these bytes.
    fn eat(&mut self, any: &[u8]) -> Option<u8> {
        self.0.first().filter(|first| any.contains(first))?;
        self.0.split_off_first().copied()
    }

    fn digits(&mut self, fewest: usize, most: usize) -> Option<&'a [u8]> {
        let count = self.0.iter().take(most).take_while(|byte| byte.is_ascii_digit()).count();
        self.0.split_off(..count).filter(|_| count >= fewest)
    }

    /// Reads two digits.
    fn below(&mut self, limit: u32) -> Option<u32> {
        self.digits(2, 2).map(number).filter(|number| *number < limit)
    }

    fn date(&mut self, is_before_christ: bool) -> Option<i128> {
        let sign = if self.eat(b"+-") == Some(b'-') { -1 } else { 1 };
        let year = sign * i64::from(number(self.digits(4, 6)?));
        let [month, day] = [13, 32].map(|limit| self.eat(b"-").and_then(|_| self.below(limit)));
        let date = Date::new(if is_before_christ { 1 - year } else { year }, month?.into(), day?.into())?;
        Some(i128::from(date.days()) * DAY)
    }

    /// Also returns whether the fraction is cut.
    fn clock(&mut self) -> Option<(i128, bool)> {
        let hours = self.below(25)?;
        let minutes = self.eat(b":").and_then(|_| self.below(60))?;
        let (mut seconds, mut nanos, mut is_cut) = (0, 0, false);
        if self.eat(b":").is_some() {
            seconds = self.below(61)?;
            if self.eat(b".").is_some() {
                let digits = self.digits(1, 9)?;
                nanos = (digits.len()..9).fold(number(digits), |nanos, _| nanos * 10);
                is_cut = self.digits(0, usize::MAX)?.iter().any(|digit| *digit != b'0');
            }
        }
        let time = i128::from((hours * 60 + minutes) * 60 + seconds) * SECOND + i128::from(nanos);
        (hours < 24 || time == DAY).then_some((time, is_cut))
    }
}

fn number(digits: &[u8]) -> u32 {
    digits.iter().fold(0, |sum, digit| sum * 10 + u32::from(digit - b'0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instant(text: &str) -> Option<i128> {
        Iso::parse(text.as_bytes())?.instant()
    }

    #[test]
    fn each_spelling_of_an_instant_is_the_same() {
        for time in ["T12:00:00Z", "t12:00z", " 13:00:00+01", "T13:00:00.000+0100", " 11:06:32-00:53:28", "T11:59:60Z"]
        {
            assert_eq!(instant(&format!("2024-02-29{time}")), Some(1_709_208_000 * SECOND), "{time}");
        }
        assert_eq!(instant("0001-12-31 24:00:00+00 BC"), instant("0001-01-01T00:00:00Z"));
    }

    #[test]
    fn a_time_with_any_wrong_character_is_refused() {
        let time = "2024-02-29T12:00:00.5+01:00";
        for at in 0..time.len() {
            for other in ["x", "é"] {
                let text = format!("{}{other}{}", &time[..at], &time[at + 1..]);
                assert_eq!(Iso::parse(text.as_bytes()), None, "{text}");
            }
        }
        for (right, wrong) in [("2024", "2100"), ("-02", "-00"), ("-02", "-13"), ("12:", "24:"), ("00.", "61.")] {
            assert_eq!(instant(&time.replace(right, wrong)), None, "{wrong}");
        }
    }
}

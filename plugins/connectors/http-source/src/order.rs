//! The order of cursors. A wrong guess would leave out new records, so cursors whose order is in doubt have none.

use jiff::fmt::rfc2822::DateTimeParser;
use json_scan::calendar::{Date, MONTHS, UtcTime};
use json_scan::time::{DAY, SECOND};
use std::borrow::Cow;
use std::cmp::Ordering;

/// The cursor of a record.
pub struct Mark<'a> {
    pub text: Cow<'a, str>,
    /// Whether it is a number in JSON, and not a string.
    pub is_number: bool,
}

/// Compares the cursor of a record with another: numbers and times by their values, and other texts by their bytes.
pub fn compare(mark: &Mark<'_>, other: &str) -> Option<Ordering> {
    let (text, number) = (&*mark.text, |text| Number::parse(text, mark.is_number));
    if text == other {
        return Some(Ordering::Equal);
    }
    if let Some((own, other)) = number(text).zip(number(other)) {
        return Some(own.compare(&other));
    }
    let times = (time(text), time(other));
    if let (Some(own), Some(other)) = times {
        return Some(own.cmp(&other));
    }
    let by_bytes = text.cmp(other);
    // `cursor.initial` is often of another kind, such as 0 before times.
    let is_mixed = (mark.is_number || times.0.is_some() || times.1.is_some()) && by_bytes.is_lt();
    let counts_otherwise = text.len() != other.len() && by_counter(text, other).is_some_and(|it| it != by_bytes);
    let is_unsorted = (times.0.is_none() && is_unsorted_date(text)) || is_unsorted_date(other);
    (!is_mixed && !counts_otherwise && !is_unsorted).then_some(by_bytes)
}

/// Returns a cursor of the same form that is a little greater: the next whole number, second or day. Other cursors have none.
pub fn successor(mark: &Mark<'_>) -> Option<String> {
    let text = &*mark.text;
    if Number::parse(text, mark.is_number).is_some() {
        let whole = text.parse::<i128>().ok().or_else(|| Some(text.parse::<f64>().ok()?.floor() as i128))?;
        let width = if is_digits(text) { text.len() } else { 0 };
        return Some(format!("{:0width$}", whole.checked_add(1)?));
    }
    // What follows the seconds stays as it is, so the zone does not matter.
    let (local, rest) = text.split_at_checked(text.len().min(19)).filter(|(local, _)| local.get(4..5) == Some("-"))?;
    let step = if local.len() == 10 { DAY } else { SECOND };
    let seconds = (time(local)? + step) / SECOND;
    let UtcTime { date, clock } = UtcTime::new(seconds.try_into().ok()?, 0)?;
    let Some(separator) = local.get(10..11) else { return Some(date.to_string()) };
    let has_seconds = local.len() == 19 && local.get(16..17) == Some(":");
    has_seconds.then(|| format!("{date}{separator}{clock}{rest}"))
}

/// A decimal number of any size: 0.`digits` times ten to the `power`.
struct Number<'a> {
    sign: i8,
    power: i64,
    digits: [&'a str; 2],
}

impl<'a> Number<'a> {
    /// In a string, an exponent counts only after a point, because `65e9` can be a hexadecimal identifier.
    fn parse(text: &'a str, is_number: bool) -> Option<Self> {
        let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let scientific = text.split_once(['e', 'E']).filter(|(mantissa, _)| is_number || mantissa.contains('.'));
        let (mantissa, exponent) = scientific.unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
        if !is_digits(whole) || !is_digits(fraction) {
            return None;
        }
        let whole = whole.trim_start_matches('0');
        let rest = if whole.is_empty() { fraction.trim_start_matches('0') } else { fraction };
        let power =
            i64::from(exponent.parse::<i32>().ok()?) + (whole.len() + rest.len()) as i64 - fraction.len() as i64;
        let rest = rest.trim_end_matches('0');
        let whole = if rest.is_empty() { whole.trim_end_matches('0') } else { whole };
        Some(Self { sign: if whole.is_empty() && rest.is_empty() { 0 } else { sign }, power, digits: [whole, rest] })
    }

    fn compare(&self, other: &Self) -> Ordering {
        let digits = |number: &Self| number.digits.into_iter().flat_map(str::bytes);
        let size = self.power.cmp(&other.power).then_with(|| digits(self).cmp(digits(other)));
        match (self.sign, other.sign) {
            (1, 1) => size,
            (-1, -1) => size.reverse(),
            (own, other) => own.cmp(&other),
        }
    }
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn digits(text: &str) -> Option<i128> {
    is_digits(text).then(|| text.parse().ok())?
}

/// Returns a time of RFC 3339 or RFC 2822 in nanoseconds since 1970. The seconds or the whole time of day may be missing, and a time
/// without a zone counts as UTC.
fn time(text: &str) -> Option<i128> {
    let Some((date, rest)) = text.split_at_checked(10).filter(|(date, _)| date.get(4..5) == Some("-")) else {
        return Some(DateTimeParser::new().parse_timestamp(text).ok()?.as_nanosecond());
    };
    let (year, (month, day)) = (date.get(..4)?, date.get(5..)?.split_once('-')?);
    let number = |text: &str| i64::try_from(digits(text)?).ok();
    let days = i128::from(Date::new(number(year)?, number(month)?, number(day)?)?.days());
    // RFC 9557 adds the name of the zone in brackets.
    let rest = if rest.is_empty() { "0:0" } else { rest.strip_prefix(['T', 't', ' '])?.split('[').next()? };
    let (clock, zone) = rest.split_at(rest.find(['Z', 'z', '+', '-', ' ']).unwrap_or(rest.len()));
    let (hour, rest) = clock.split_once(':')?;
    let (minute, seconds) = rest.split_once(':').unwrap_or((rest, "0"));
    let (seconds, fraction) = seconds.split_once(['.', ',']).unwrap_or((seconds, "0"));
    let zone_minutes = match zone.trim_start() {
        "" | "Z" | "z" | "UTC" | "GMT" => 0,
        zone => {
            let offset = zone.strip_prefix(['+', '-'])?;
            let minutes = offset.get(2..)?.trim_start_matches(':');
            let minutes = digits(offset.get(..2)?)? * 60 + minutes.get(..2).map_or(Some(0), digits)?;
            if zone.starts_with('-') { -minutes } else { minutes }
        }
    };
    let part = |text: &str| digits(text).filter(|_| text.len() <= 2);
    let seconds = ((days * 24 + part(hour)?) * 60 + part(minute)? - zone_minutes) * 60 + part(seconds)?;
    let fraction = fraction.get(..9).unwrap_or(fraction);
    Some(seconds * SECOND + digits(fraction)? * 10_i128.pow(9 - fraction.len() as u32))
}

/// Returns the order of the numbers in which two texts first differ, if those have different lengths, as in `evt_9` and `evt_10`.
fn by_counter(left: &str, right: &str) -> Option<Ordering> {
    let common = left.bytes().zip(right.bytes()).take_while(|(left, right)| left == right).count();
    let start = left.bytes().take(common).rposition(|byte| !byte.is_ascii_digit()).map_or(0, |at| at + 1);
    let length =
        |text: &str| Some(text.bytes().skip(start).take_while(u8::is_ascii_digit).count()).filter(|it| *it > 0);
    Some(length(left)?.cmp(&length(right)?)).filter(|order| order.is_ne())
}

/// Returns true if a text looks like a date or a time whose bytes are not in its order, such as `12/31/2025`.
fn is_unsorted_date(text: &str) -> bool {
    let words = || text.split(|letter: char| !letter.is_ascii_alphanumeric());
    let is_year = |word: &str| word.len() == 4 && is_digits(word);
    let is_month = |word: &str| {
        MONTHS.into_iter().flat_map(|name| [name, name.split_at(3).0]).any(|name| name.eq_ignore_ascii_case(word))
    };
    let has_year_last = words().take(2).all(|word| word.len() <= 2 && is_digits(word))
        && words().nth(2).is_some_and(|word| is_year(word) || text.contains('/'));
    let has_half_day =
        text.contains(':') && words().any(|word| ["am", "pm"].iter().any(|it| it.eq_ignore_ascii_case(word)));
    has_year_last || has_half_day || (words().any(is_year) && words().any(is_month))
}

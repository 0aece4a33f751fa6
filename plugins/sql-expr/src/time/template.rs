//! The formats of `to_char`, `to_timestamp` and `to_date`, such as `YYYY-MM-DD HH24:MI`.

use super::parse::Scanner;
use super::{Civil, DAY, HOUR, JAVA_PREFIX, MINUTE, SECOND, Unit, Zone, time_of_day};
use crate::{Error, Text, digits};
use json_scan::calendar::MONTHS;

const MAX_FORMAT_BYTES: usize = 1024;
const WEEKDAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Field {
    /// The last digits of what `extract` returns.
    Number(Unit),
    Hour12,
    Second,
    /// The first digits of the fraction of the second.
    Fraction,
    SecondOfDay,
    /// Sunday is 1.
    Weekday,
    /// The week, if the first begins on the first day of the month or the year.
    WeekBy(Unit),
    /// The Monday of the first week of ISO 8601 is 1.
    IsoDayOfYear,
    MonthName,
    WeekdayName,
    Meridiem,
    Offset,
    OffsetHour,
    OffsetMinute,
    /// The week as Java counts it in English: weeks begin on Sunday, and the first has January 1.
    JavaWeek,
    /// The year to which that week belongs.
    JavaWeekYear,
    /// Reading accepts an offset, `Z` or an abbreviation, whatever the style.
    JavaZone(ZoneStyle),
}

/// How Java writes a zone.
#[derive(Clone, Copy, Debug, PartialEq)]
enum ZoneStyle {
    /// `+0100` and `+0000`
    Digits,
    /// `+0100` and `Z`
    IsoBasic,
    /// `+01:00` and `Z`
    IsoExtended,
    /// `UTC`. The names of other zones are unknown.
    Name,
}

/// The spellings of each field, and its width. A pattern stands before those that it begins with.
///
/// The planner writes the patterns in `J{…}` for letters of Java's formats. A `J` is refused otherwise, so they change
/// the meaning of no other format.
const PATTERNS: [(&str, Field, usize); 47] = [
    ("YYYY yyyy", Field::Number(Unit::Year), 4),
    ("YYY yyy", Field::Number(Unit::Year), 3),
    ("YY yy", Field::Number(Unit::Year), 2),
    ("Y y", Field::Number(Unit::Year), 1),
    ("IYYY iyyy", Field::Number(Unit::IsoYear), 4),
    ("IYY iyy", Field::Number(Unit::IsoYear), 3),
    ("IY iy", Field::Number(Unit::IsoYear), 2),
    ("IW iw", Field::Number(Unit::Week), 2),
    ("IDDD iddd", Field::IsoDayOfYear, 3),
    ("ID id", Field::Number(Unit::IsoDayOfWeek), 1),
    ("I i", Field::Number(Unit::IsoYear), 1),
    ("Q q", Field::Number(Unit::Quarter), 1),
    ("MONTH Month month", Field::MonthName, 9),
    ("MON Mon mon", Field::MonthName, 3),
    ("MM mm", Field::Number(Unit::Month), 2),
    ("WW ww", Field::WeekBy(Unit::DayOfYear), 2),
    ("W w", Field::WeekBy(Unit::Day), 1),
    ("DAY Day day", Field::WeekdayName, 9),
    ("DY Dy dy", Field::WeekdayName, 3),
    ("DDD ddd", Field::Number(Unit::DayOfYear), 3),
    ("DD dd", Field::Number(Unit::Day), 2),
    ("D d", Field::Weekday, 1),
    ("HH24 hh24", Field::Number(Unit::Hour), 2),
    ("HH12 hh12 HH hh", Field::Hour12, 2),
    ("MI mi", Field::Number(Unit::Minute), 2),
    ("SSSSS sssss SSSS ssss", Field::SecondOfDay, 1),
    ("SS ss", Field::Second, 2),
    ("FF1 ff1", Field::Fraction, 1),
    ("FF2 ff2", Field::Fraction, 2),
    ("FF3 ff3 MS ms", Field::Fraction, 3),
    ("FF4 ff4", Field::Fraction, 4),
    ("FF5 ff5", Field::Fraction, 5),
    ("FF6 ff6 US us", Field::Fraction, 6),
    ("AM am PM pm", Field::Meridiem, 2),
    ("A.M. a.m. P.M. p.m.", Field::Meridiem, 4),
    ("OF of", Field::Offset, 2),
    ("TZH tzh", Field::OffsetHour, 2),
    ("TZM tzm", Field::OffsetMinute, 2),
    ("CC cc", Field::Number(Unit::Century), 2),
    ("J{YYYY}", Field::JavaWeekYear, 4),
    ("J{YY}", Field::JavaWeekYear, 2),
    ("J{ww}", Field::JavaWeek, 2),
    (JAVA_MERIDIEM, Field::Meridiem, 2),
    ("J{Z}", Field::JavaZone(ZoneStyle::Digits), 0),
    ("J{XX}", Field::JavaZone(ZoneStyle::IsoBasic), 0),
    ("J{XXX}", Field::JavaZone(ZoneStyle::IsoExtended), 0),
    ("J{z}", Field::JavaZone(ZoneStyle::Name), 0),
];

/// Unlike `AM`, this does not change an hour from 0 to 23.
const JAVA_MERIDIEM: &str = "J{A}";

/// PostgreSQL's other patterns, which must not pass as plain text.
const UNSUPPORTED: &str = "Y,YYY y,yyy AD ad A.D. a.d. BC bc B.C. b.c. J j RM rm TZ tz TM tm FX fx SP";

#[derive(Clone, Copy, Debug)]
struct Pattern {
    spelling: &'static str,
    field: Field,
    width: usize,
    /// False after the prefix `FM`.
    padded: bool,
    /// The suffix `TH` or `th`.
    ordinal: Option<&'static str>,
}

#[derive(Clone, Copy, Debug)]
enum Item {
    Literal(char),
    Pattern(Pattern),
}

/// A parsed format.
#[derive(Debug)]
pub(crate) struct Template {
    items: Vec<Item>,
    /// Whether it reads as Java does: a year has all its digits, `YY` counts from 2000, and no text is left over.
    is_strict: bool,
}

/// Returns the first of the spellings that a text begins with.
fn prefix(text: &str, spellings: &'static str) -> Option<&'static str> {
    spellings.split(' ').find(|spelling| text.starts_with(spelling))
}

impl Template {
    pub fn for_printing(format: &str) -> Result<Self, Error> {
        if format.len() > MAX_FORMAT_BYTES {
            return Err(Error::new(format!("the format is longer than {MAX_FORMAT_BYTES} bytes")));
        }
        let (mut items, mut rest, mut in_quotes) = (Vec::new(), format, false);
        while !rest.is_empty() {
            if !in_quotes && let Some(pattern) = Pattern::take(&mut rest)? {
                items.push(Item::Pattern(pattern));
                continue;
            }
            let mut characters = rest.chars();
            match characters.next() {
                Some('"') => in_quotes = !in_quotes,
                Some('\\') if in_quotes || rest.starts_with("\\\"") => {
                    items.push(Item::Literal(characters.next().unwrap_or('\\')));
                }
                other => items.extend(other.map(Item::Literal)),
            }
            rest = characters.as_str();
        }
        Ok(Self { items, is_strict: false })
    }

    pub fn for_parsing(format: &str) -> Result<Self, Error> {
        let strict = format.strip_prefix(JAVA_PREFIX);
        let template = Self { is_strict: strict.is_some(), ..Self::for_printing(strict.unwrap_or(format))? };
        for item in &template.items {
            if let Item::Pattern(pattern) = item
                && !pattern.can_be_parsed()
            {
                return Err(Error::new(format!(
                    "the pattern {} is not supported for reading a time",
                    pattern.spelling
                )));
            }
        }
        Ok(template)
    }

    /// Fails if the format has the name of the zone, and that is unknown.
    pub fn check_zone(&self, zone: &Zone) -> Result<(), Error> {
        let is_name = |item: &Item| matches!(item, Item::Pattern(it) if it.field == Field::JavaZone(ZoneStyle::Name));
        if !zone.is_utc() && self.items.iter().any(is_name) {
            return Err(Error::new("`z` is supported only in the zone UTC; write XXX for the offset"));
        }
        Ok(())
    }

    /// Prints a local timestamp that is `offset` ahead of UTC.
    pub fn print(&self, local: i64, offset: i64) -> Text {
        let (mut out, date) = (Vec::with_capacity(64), Civil::of(local.div_euclid(DAY)));
        for item in &self.items {
            match item {
                Item::Literal(character) if character.is_ascii() => out.push(*character as u8),
                Item::Literal(character) => out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
                Item::Pattern(pattern) => pattern.print(pattern.value(date, local, offset), offset, &mut out),
            }
        }
        Text::from_buffer(out)
    }

    /// Returns the local timestamp in a text, and its zone if it has one.
    pub fn parse(&self, text: &str) -> Result<(i64, Option<Zone>), Error> {
        let mismatch = || Error::new("the text is not a valid time in this format");
        let parts = self.scan(text.as_bytes()).ok_or_else(mismatch)?;
        let year = parts.year.ok_or_else(mismatch)?;
        let mut date = Civil { year, month: parts.month.unwrap_or(1), day: parts.day.unwrap_or(1) }.date()?;
        if let (Some(day), None, None) = (parts.day_of_year, parts.month, parts.day) {
            date = Some(date + day - 1).filter(|date| Civil::of(*date).year == year).ok_or_else(mismatch)?;
        }
        Ok((date * DAY + parts.time().ok_or_else(mismatch)?, parts.offset.map(Zone::fixed)))
    }

    /// As in PostgreSQL, any separator stands for any other, and either the text or the format may end first.
    fn scan(&self, text: &[u8]) -> Option<Parts> {
        let mut scanner = Scanner(text);
        let mut parts = Parts { is_strict: self.is_strict, ..Parts::default() };
        for (index, item) in self.items.iter().enumerate() {
            scanner.skip_spaces();
            let Some(first) = scanner.0.first() else {
                // Flink also takes a date without its time.
                let is_date = parts.day.is_some() && parts.hour.is_none();
                return (!self.is_strict || is_date).then_some(parts);
            };
            let next = self.items.get(index + 1);
            match item {
                Item::Pattern(pattern) => pattern.scan(&mut scanner, next, &mut parts)?,
                Item::Literal(literal) if literal.is_ascii_punctuation() || literal.is_ascii_whitespace() => {
                    let before_offset = matches!(next, Some(Item::Pattern(next)) if next.has_sign());
                    let is_sign = before_offset && matches!(scanner.0, [b'-', b'0'..=b'9', ..]);
                    scanner.0 = &scanner.0[usize::from(first.is_ascii_punctuation() && !is_sign)..];
                }
                Item::Literal(literal) => scanner.eat_word(literal.encode_utf8(&mut [0; 4])).then_some(())?,
            }
        }
        scanner.skip_spaces();
        (!self.is_strict || scanner.0.is_empty()).then_some(parts)
    }
}

impl Pattern {
    /// Removes the pattern that a format begins with.
    fn take(format: &mut &str) -> Result<Option<Self>, Error> {
        let padded = prefix(format, "FM fm").is_none();
        *format = &format[if padded { 0 } else { 2 }..];
        let found = PATTERNS.iter().find_map(|(names, field, width)| Some((prefix(format, names)?, *field, *width)));
        if let Some(name) = prefix(format, UNSUPPORTED)
            && found.is_none_or(|(spelling, ..)| spelling.len() < name.len())
        {
            return Err(Error::new(format!("the pattern {name} is not supported; put plain text in double quotes")));
        }
        let Some((spelling, field, width)) = found else { return Ok(None) };
        let ordinal = prefix(&format[spelling.len()..], "TH th");
        *format = &format[spelling.len() + ordinal.map_or(0, str::len)..];
        Ok(Some(Self { spelling, field, width, padded, ordinal }))
    }

    fn can_be_parsed(&self) -> bool {
        match self.field {
            Field::Number(Unit::Year) => matches!(self.width, 2 | 4),
            Field::Number(unit) => {
                matches!(unit, Unit::Month | Unit::Day | Unit::DayOfYear | Unit::Hour | Unit::Minute)
            }
            Field::JavaWeek | Field::JavaWeekYear => false,
            field => !matches!(field, Field::SecondOfDay | Field::Weekday | Field::WeekBy(_) | Field::IsoDayOfYear),
        }
    }

    /// Returns the words that stand for the values of this field. It has none if it is a number.
    fn words(&self) -> impl Iterator<Item = &'static str> {
        let words: &[&str] = match self.field {
            Field::MonthName => &MONTHS,
            Field::WeekdayName => &WEEKDAYS,
            Field::Meridiem if self.width == 2 => &["AM", "PM"],
            Field::Meridiem => &["A.M.", "P.M."],
            _ => &[],
        };
        words.iter().map(|word| word.get(..self.width).unwrap_or(word))
    }

    /// Returns the number to print, or the index of the word.
    fn value(&self, date: Civil, local: i64, offset: i64) -> i64 {
        let of = |unit: Unit| unit.of_timestamp(local, offset);
        let of_saturday = |unit: Unit| unit.of_timestamp(local + (6 - of(Unit::DayOfWeek)) * DAY, offset);
        match self.field {
            Field::Number(Unit::Year) if self.width == 4 => date.year,
            Field::Number(Unit::Month) => date.month,
            Field::Number(Unit::Day) => date.day,
            Field::Number(unit @ (Unit::Year | Unit::IsoYear)) => of(unit) % 10_i64.pow(self.width as u32),
            Field::Number(unit) => of(unit),
            Field::Hour12 => (of(Unit::Hour) + 11) % 12 + 1,
            Field::Second => of(Unit::Second) / SECOND,
            Field::Fraction => local.rem_euclid(SECOND) / 10_i64.pow(6 - self.width as u32),
            Field::SecondOfDay => local.rem_euclid(DAY) / SECOND,
            Field::Weekday => of(Unit::DayOfWeek) + 1,
            Field::WeekBy(unit) => (of(unit) + 6) / 7,
            Field::IsoDayOfYear => (of(Unit::Week) - 1) * 7 + of(Unit::IsoDayOfWeek),
            Field::MonthName => of(Unit::Month) - 1,
            Field::WeekdayName => of(Unit::DayOfWeek),
            Field::Meridiem => of(Unit::Hour) / 12,
            Field::Offset | Field::OffsetHour => of(Unit::OffsetHour).abs(),
            Field::OffsetMinute => of(Unit::OffsetMinute).abs(),
            Field::JavaWeek => (of_saturday(Unit::DayOfYear) + 6) / 7,
            Field::JavaWeekYear if self.width == 2 => of_saturday(Unit::Year) % 100,
            Field::JavaWeekYear => of_saturday(Unit::Year),
            Field::JavaZone(_) => 0,
        }
    }

    fn print(&self, value: i64, offset: i64, out: &mut Vec<u8>) {
        if let Self { field: Field::Number(_) | Field::Second, width: 2, padded: true, ordinal: None, .. } = self
            && value < 100
        {
            return out.extend_from_slice(&[b'0' + value as u8 / 10, b'0' + value as u8 % 10]);
        }
        if let Field::JavaZone(style) = self.field {
            return style.print(offset, out);
        }
        if let Some(word) = self.words().nth(value as usize) {
            push_in_case_of(self.spelling, word, out);
            return out.extend(std::iter::repeat_n(b' ', if self.padded { self.width - word.len() } else { 0 }));
        }
        if matches!(self.field, Field::Offset | Field::OffsetHour) {
            out.push(if offset < 0 { b'-' } else { b'+' });
        }
        let padded = self.padded || matches!(self.field, Field::Fraction | Field::OffsetHour | Field::OffsetMinute);
        digits::write(value as u64, if padded { self.width } else { 1 }, out);
        match (self.field, self.ordinal) {
            (Field::Offset, _) if offset % HOUR != 0 => {
                out.push(b':');
                digits::write((offset / MINUTE % 60).unsigned_abs(), 2, out);
            }
            (Field::Offset | Field::OffsetHour | Field::OffsetMinute, _) | (_, None) => {}
            (_, Some(spelling)) => {
                let suffix = ["th", "st", "nd", "rd"].get(value as usize % 10).filter(|_| value / 10 % 10 != 1);
                push_in_case_of(spelling, suffix.unwrap_or(&"th"), out);
            }
        }
    }

    fn scan(&self, scanner: &mut Scanner, next: Option<&Item>, parts: &mut Parts) -> Option<()> {
        if matches!(self.field, Field::Offset | Field::OffsetHour) {
            parts.is_west = scanner.0.starts_with(b"-");
        }
        let length = scanner.0.len();
        let value = match (self.field, next) {
            (Field::Offset, _) => scanner.offset()?,
            (Field::JavaZone(_), _) => scanner.java_zone()?,
            (Field::OffsetHour, _) => scanner.sign() * scanner.digits(1, 2).filter(|hours| *hours < 16)? * HOUR,
            _ if self.words().next().is_some() => self.words().position(|word| scanner.eat_word(word))? as i64,
            // Only its width separates a number from the next one.
            (_, Some(Item::Pattern(next))) if self.ordinal.is_none() && next.begins_with_digit() => {
                scanner.digits(self.width, self.width)?
            }
            _ => scanner.digits(1, 9)?,
        };
        let digits = length - scanner.0.len();
        if self.ordinal.is_some() {
            scanner.0 = scanner.0.get(2..)?;
        }
        parts.set(self, value, digits)
    }

    fn begins_with_digit(&self) -> bool {
        self.words().next().is_none() && !self.has_sign()
    }

    fn has_sign(&self) -> bool {
        matches!(self.field, Field::Offset | Field::OffsetHour | Field::JavaZone(_))
    }
}

impl ZoneStyle {
    fn print(self, offset: i64, out: &mut Vec<u8>) {
        match (self, offset) {
            (Self::Name, _) => out.extend_from_slice(b"UTC"),
            (Self::IsoBasic | Self::IsoExtended, 0) => out.push(b'Z'),
            _ => {
                out.push(if offset < 0 { b'-' } else { b'+' });
                digits::write((offset / HOUR).unsigned_abs(), 2, out);
                out.extend((self == Self::IsoExtended).then_some(b':'));
                digits::write((offset / MINUTE % 60).unsigned_abs(), 2, out);
            }
        }
    }
}

fn push_in_case_of(spelling: &str, word: &str, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(word.as_bytes());
    if !spelling.bytes().any(|letter| letter.is_ascii_lowercase()) {
        out[start..].make_ascii_uppercase();
    } else if !spelling.bytes().any(|letter| letter.is_ascii_uppercase()) {
        out[start..].make_ascii_lowercase();
    }
}

/// The fields that a text has given.
#[derive(Default)]
struct Parts {
    year: Option<i64>,
    month: Option<i64>,
    day: Option<i64>,
    day_of_year: Option<i64>,
    hour: Option<i64>,
    minute: Option<i64>,
    second: Option<i64>,
    micros: Option<i64>,
    /// 0 for AM, and 1 for PM.
    half_day: Option<i64>,
    has_12_hours: bool,
    offset: Option<i64>,
    is_west: bool,
    is_strict: bool,
}

impl Parts {
    /// Fails if the field has another value already.
    fn set(&mut self, pattern: &Pattern, value: i64, digits: usize) -> Option<()> {
        self.has_12_hours |=
            matches!(pattern.field, Field::Hour12 | Field::Meridiem) && pattern.spelling != JAVA_MERIDIEM;
        let (part, value) = match pattern.field {
            Field::Number(Unit::Year) if self.is_strict && digits != pattern.width => return None,
            Field::Number(Unit::Year) if self.is_strict && digits == 2 => (&mut self.year, 2000 + value),
            Field::Number(Unit::Year) if pattern.width == 2 && digits < 4 => {
                (&mut self.year, (value < 100).then_some(1970 + (value + 30) % 100)?)
            }
            Field::Number(Unit::Year) => (&mut self.year, value),
            Field::Number(Unit::Month) => (&mut self.month, value),
            Field::MonthName => (&mut self.month, value + 1),
            Field::Number(Unit::Day) => (&mut self.day, value),
            Field::Number(Unit::DayOfYear) => (&mut self.day_of_year, value),
            Field::Number(Unit::Hour) | Field::Hour12 => (&mut self.hour, value),
            Field::Number(Unit::Minute) => (&mut self.minute, value),
            Field::Second => (&mut self.second, value),
            Field::Fraction => {
                (&mut self.micros, (digits <= pattern.width).then(|| value * 10_i64.pow(6 - digits as u32))?)
            }
            Field::Meridiem => (&mut self.half_day, value),
            Field::Offset | Field::OffsetHour | Field::JavaZone(_) => (&mut self.offset, value),
            Field::OffsetMinute => {
                let minutes = (value < 60).then_some(if self.is_west { -value } else { value })?;
                *self.offset.get_or_insert(0) += minutes * MINUTE;
                return Some(());
            }
            _ => return Some(()),
        };
        (*part.get_or_insert(value) == value).then_some(())
    }

    fn time(&self) -> Option<i64> {
        let [mut hour, minute, second, micros, half_day] =
            [self.hour, self.minute, self.second, self.micros, self.half_day].map(Option::unwrap_or_default);
        if self.has_12_hours {
            hour = (1..=12).contains(&hour).then_some(hour % 12 + 12 * half_day)?;
        } else if self.is_strict && self.half_day.is_some_and(|half_day| half_day != hour / 12) {
            return None;
        }
        time_of_day(hour, minute, second * SECOND + micros).filter(|_| hour < 24 && second < 60)
    }
}

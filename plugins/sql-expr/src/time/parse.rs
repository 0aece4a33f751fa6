//! Reading dates, times and intervals. A date begins with its year, so no setting decides what a text means.

use super::{Civil, DAY, HOUR, Interval, MINUTE, SECOND, Unit, Zone, check_date, check_timestamp, iso, time_of_day};
use crate::Error;

/// Reads a date such as `2024-03-31`, and ignores a time after it.
pub fn parse_date(text: &str) -> Result<i32, Error> {
    let (date, ..) = Scanner::timestamp(text).ok_or_else(|| invalid("DATE", "2024-03-31"))?;
    check_date(date.date()?)
}

/// Reads a time such as `14:30`, `14:30:00.25` or `2:30 PM`, and ignores a date before it and a zone after it.
pub fn parse_time(text: &str) -> Result<i64, Error> {
    let mut scanner = Scanner(text.trim_ascii().as_bytes());
    let mut after_date = scanner;
    if let Some(date) = after_date.date() {
        date.date()?;
        after_date.skip_spaces();
        scanner = after_date;
    }
    let time = scanner.time().filter(|_| scanner.0.is_empty() || scanner.zone().is_some());
    time.ok_or_else(|| invalid("TIME", "14:30:00"))
}

/// Reads a timestamp such as `2024-03-31T14:30:00`, and ignores a zone after it.
pub fn parse_timestamp(text: &str) -> Result<i64, Error> {
    if let Some((local, _)) = iso::parse(text.as_bytes(), text.len()) {
        return Ok(local);
    }
    let (date, time, _) = Scanner::timestamp(text).ok_or_else(|| invalid("TIMESTAMP", "2024-03-31 14:30:00"))?;
    check_timestamp(date.date()? * DAY + time)
}

/// Reads an instant such as `2024-03-31T14:30:00+02:00`. `zone` applies if the text names none.
pub fn parse_timestamptz(text: &str, zone: &Zone) -> Result<i64, Error> {
    if let Some((local, offset)) = iso::parse(text.as_bytes(), text.len()) {
        return offset.map_or_else(|| zone.instant(local), |offset| check_timestamp(local - offset));
    }
    let (date, time, own_zone) =
        Scanner::timestamp(text).ok_or_else(|| invalid("TIMESTAMPTZ", "2024-03-31T14:30:00Z"))?;
    own_zone.as_ref().unwrap_or(zone).instant(date.date()? * DAY + time)
}

/// Reads an interval such as `1 day 2.5 hours`, `1 day 02:30:00` or `P1DT2H30M`.
pub fn parse_interval(text: &str) -> Result<Interval, Error> {
    let mut scanner = Scanner(text.trim_ascii().as_bytes());
    let interval = if scanner.eat(b'P') { scanner.iso_interval() } else { scanner.interval() };
    interval.ok_or_else(|| invalid("INTERVAL", "1 day 2 hours"))
}

fn invalid(type_name: &str, example: &str) -> Error {
    Error::new(format!("the text is not a valid {type_name}; write it like '{example}'"))
}

/// The unread rest of a text.
#[derive(Clone, Copy)]
pub(super) struct Scanner<'a>(pub &'a [u8]);

impl<'a> Scanner<'a> {
    pub fn eat(&mut self, byte: u8) -> bool {
        let found = self.0.first() == Some(&byte);
        self.0 = &self.0[usize::from(found)..];
        found
    }

    /// Consumes a word in any case.
    pub fn eat_word(&mut self, word: &str) -> bool {
        let found = self.0.get(..word.len()).is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()));
        self.0 = &self.0[if found { word.len() } else { 0 }..];
        found
    }

    pub fn skip_spaces(&mut self) {
        self.0 = self.0.trim_ascii_start();
    }

    /// Consumes an optional sign, and returns 1 or -1.
    pub fn sign(&mut self) -> i64 {
        if !self.eat(b'+') && self.eat(b'-') { -1 } else { 1 }
    }

    /// Reads from `fewest` to `most` digits. `most` must not exceed 18.
    pub fn digits(&mut self, fewest: usize, most: usize) -> Option<i64> {
        let (mut number, mut count) = (0, 0);
        while count < most
            && let [digit @ b'0'..=b'9', rest @ ..] = self.0
        {
            (number, count, self.0) = (number * 10 + i64::from(digit - b'0'), count + 1, rest);
        }
        (count >= fewest).then_some(number)
    }

    fn take_while(&mut self, wanted: fn(&u8) -> bool) -> &'a str {
        let (taken, rest) = self.0.split_at(self.0.iter().take_while(|byte| wanted(byte)).count());
        self.0 = rest;
        str::from_utf8(taken).unwrap_or_default()
    }

    /// Reads an optional point with the digits after it.
    fn fraction(&mut self) -> f64 {
        if !self.eat(b'.') {
            return 0.0;
        }
        let digits = self.take_while(u8::is_ascii_digit).bytes().take(15);
        let (number, scale) =
            digits.fold((0.0, 1.0), |(number, scale), digit| (number * 10.0 + f64::from(digit - b'0'), scale * 10.0));
        number / scale
    }

    /// Reads seconds, and returns microseconds.
    fn seconds(&mut self) -> Option<i64> {
        Some(self.digits(1, 2)? * SECOND + (self.fraction() * 1e6).round_ties_even() as i64)
    }

    fn timestamp(text: &'a str) -> Option<(Civil, i64, Option<Zone>)> {
        let mut scanner = Self(text.trim_ascii().as_bytes());
        if scanner.0.eq_ignore_ascii_case(b"epoch") {
            return Some((Civil::of(0), 0, Some(Zone::UTC)));
        }
        let date = scanner.date()?;
        scanner.skip_spaces();
        let has_time = matches!(scanner.0, [b'T' | b't' | b'0'..=b'9', ..]);
        let time = if has_time { scanner.time()? } else { 0 };
        Some((date, time, if scanner.0.is_empty() { None } else { Some(scanner.zone()?) }))
    }

    fn date(&mut self) -> Option<Civil> {
        let year = self.digits(4, 4)?;
        let separator = (*b"-/").into_iter().find(|separator| self.eat(*separator));
        let (month, day) = match separator {
            Some(separator) => (self.digits(1, 2).filter(|_| self.eat(separator))?, self.digits(1, 2)?),
            None => (self.digits(2, 2)?, self.digits(2, 2)?),
        };
        (!matches!(self.0, [b'0'..=b'9' | b'-', ..])).then_some(Civil { year, month, day })
    }

    fn time(&mut self) -> Option<i64> {
        let _ = self.eat(b'T') || self.eat(b't');
        let mut hour = self.digits(1, 2)?;
        let (minute, micros) = if self.eat(b':') {
            (self.digits(1, 2)?, if self.eat(b':') { self.seconds()? } else { 0 })
        } else {
            (self.digits(2, 2)?, if matches!(self.0, [b'0'..=b'9', b'0'..=b'9', ..]) { self.seconds()? } else { 0 })
        };
        self.skip_spaces();
        if let [half @ (b'a' | b'A' | b'p' | b'P'), b'm' | b'M', rest @ ..] = self.0
            && !rest.first().is_some_and(u8::is_ascii_alphabetic)
            && hour <= 12
        {
            hour = hour % 12 + if half.eq_ignore_ascii_case(&b'p') { 12 } else { 0 };
            self.0 = rest.trim_ascii_start();
        }
        time_of_day(hour, minute, micros)
    }

    /// Reads the whole rest as an offset or the name of a zone.
    pub fn zone(&mut self) -> Option<Zone> {
        match self.0 {
            b"Z" => Some(Zone::UTC),
            [b'+' | b'-', ..] => self.offset().filter(|_| self.0.is_empty()).map(Zone::fixed),
            name => Zone::named_or_abbreviated(str::from_utf8(name).ok()?).ok(),
        }
    }

    /// Reads a zone such as `-0330`, `Z`, `PDT` or `GMT+08:00`, and returns its offset.
    pub fn java_zone(&mut self) -> Option<i64> {
        match self.take_while(u8::is_ascii_alphabetic) {
            "" => self.offset(),
            "GMT" | "UTC" if matches!(self.0, [b'+' | b'-', ..]) => self.offset(),
            "GMT" | "UTC" => Some(0),
            name => Zone::abbreviated(name).map(|zone| zone.offset(0)),
        }
    }

    /// Reads an offset from UTC, such as `+02`, `-0330` or `+05:30`.
    pub fn offset(&mut self) -> Option<i64> {
        let (sign, length) = (self.sign(), self.0.len());
        let number = self.digits(1, 4)?;
        let compact = length - self.0.len() > 2;
        let mut part = || if self.eat(b':') { self.digits(1, 2) } else { Some(0) };
        let (hours, minutes, seconds) =
            if compact { (number / 100, number % 100, 0) } else { (number, part()?, part()?) };
        (hours < 16 && minutes < 60 && seconds < 60)
            .then(|| sign * (hours * HOUR + minutes * MINUTE + seconds * SECOND))
    }

    /// Reads a number without a sign, and returns its whole part and its fraction.
    fn quantity(&mut self) -> Option<(i64, f64)> {
        let only_fraction = matches!(self.0, [b'.', b'0'..=b'9', ..]);
        Some((if only_fraction { 0 } else { self.take_while(u8::is_ascii_digit).parse().ok()? }, self.fraction()))
    }

    fn interval(&mut self) -> Option<Interval> {
        let (mut sum, mut seen) = (Interval::default(), 0);
        self.eat(b'@');
        loop {
            self.skip_spaces();
            let sign = self.sign();
            self.skip_spaces();
            let (part, units) = self.interval_part(sign)?;
            sum = sum.plus(part).ok().filter(|_| seen & units == 0)?;
            seen |= units;
            self.eat(b',');
            self.skip_spaces();
            if self.0.is_empty() {
                return Some(sum);
            } else if self.0.eq_ignore_ascii_case(b"ago") {
                return sum.negated().ok();
            }
        }
    }

    /// Reads `2.5 hours`, `02:30:00`, or years and months as `1-6`. Also returns a bit for each unit that this sets.
    fn interval_part(&mut self, sign: i64) -> Option<(Interval, u32)> {
        let bit = |unit: Unit| 1 << unit as u32;
        let (whole, fraction) = self.quantity()?;
        if fraction == 0.0 && self.eat(b':') {
            // Two numbers with a fraction are minutes and seconds.
            let (hours, rest) = if self.0.iter().find(|byte| !byte.is_ascii_digit()) == Some(&b'.') {
                (0, time_of_day(0, whole, self.seconds()?)?)
            } else {
                (whole, time_of_day(0, self.digits(1, 2)?, if self.eat(b':') { self.seconds()? } else { 0 })?)
            };
            let micros = hours.checked_mul(sign * HOUR)?.checked_add(sign * rest)?;
            return Some((Interval { months: 0, days: 0, micros }, bit(Unit::Day) - 1));
        }
        if fraction == 0.0 && self.eat(b'-') {
            let months = whole.checked_mul(12)?.checked_add(self.digits(1, 2).filter(|months| *months < 12)?)?;
            // A date must not pass as years, months and negative days.
            let has_ended = matches!(self.0, [] | [b' ', ..]);
            return has_ended.then_some((amount(sign, (months, 0.0), Unit::Month)?, bit(Unit::Month)));
        }
        self.skip_spaces();
        let unit = match self.take_while(u8::is_ascii_alphabetic) {
            "" if self.0.is_empty() => Unit::Second,
            "" if self.0.contains(&b':') => Unit::Day,
            name => Unit::named(name).ok()?,
        };
        Some((amount(sign, (whole, fraction), unit)?, bit(unit)))
    }

    /// Reads what follows the `P` of a duration of ISO 8601.
    fn iso_interval(&mut self) -> Option<Interval> {
        let (mut sum, mut in_time) = (Interval::default(), false);
        loop {
            in_time |= self.eat(b'T');
            let (sign, quantity) = (self.sign(), self.quantity()?);
            let units: &[_] = if in_time {
                &[(b'H', Unit::Hour), (b'M', Unit::Minute), (b'S', Unit::Second)]
            } else {
                &[(b'Y', Unit::Year), (b'M', Unit::Month), (b'W', Unit::Week), (b'D', Unit::Day)]
            };
            let (_, unit) = units.iter().find(|(letter, _)| self.eat(*letter))?;
            sum = sum.plus(amount(sign, quantity, *unit)?).ok()?;
            if self.0.is_empty() {
                return Some(sum);
            }
        }
    }
}

/// Returns a quantity of a unit. A fraction of a year is rounded to months, and any other to microseconds.
fn amount(sign: i64, (whole, fraction): (i64, f64), unit: Unit) -> Option<Interval> {
    let length = unit.length()?;
    let rest = if length.months > 1 {
        Interval { months: (fraction * f64::from(length.months)).round_ties_even() as i32, days: 0, micros: 0 }
    } else {
        let days = fraction * f64::from(length.months * 30 + length.days);
        let micros = days.fract() * DAY as f64 + fraction * length.micros as f64;
        Interval { months: 0, days: days as i32, micros: micros as i64 + i64::from(micros.fract() > 0.5) }
    };
    Interval::default().plus_multiple(length, sign * whole).ok()?.plus_multiple(rest, sign).ok()
}

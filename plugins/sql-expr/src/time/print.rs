//! Times as text: PostgreSQL's forms for casts, and ISO 8601 for JSON.

use super::{Civil, DAY, HOUR, Interval, MINUTE, SECOND, Zone};
use std::fmt;
use std::ops::Deref;

/// A short text that needs no allocation. The longest interval has 69 characters.
#[derive(Clone, Copy, Debug)]
pub struct Printed {
    bytes: [u8; 72],
    length: usize,
}

impl Deref for Printed {
    type Target = str;

    fn deref(&self) -> &str {
        str::from_utf8(&self.bytes[..self.length]).unwrap_or_default()
    }
}

impl fmt::Display for Printed {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str(self)
    }
}

impl Printed {
    fn new() -> Self {
        Self { bytes: [0; 72], length: 0 }
    }

    #[inline(never)]
    fn text(&mut self, text: &str) -> &mut Self {
        for byte in text.bytes() {
            self.bytes[self.length] = byte;
            self.length += 1;
        }
        self
    }

    /// Appends a number with at least `width` digits.
    #[inline(never)]
    fn number(&mut self, number: i64, width: usize) -> &mut Self {
        if number < 0 {
            self.text("-");
        }
        let mut rest = number.unsigned_abs();
        let end = self.length + width.max(rest.max(1).ilog10() as usize + 1);
        for digit in self.bytes[self.length..end].iter_mut().rev() {
            *digit = b'0' + (rest % 10) as u8;
            rest /= 10;
        }
        self.length = end;
        self
    }

    fn date(&mut self, date: i64) -> &mut Self {
        let Civil { year, month, day } = Civil::of(date);
        self.number(year, 4).text("-").number(month, 2).text("-").number(day, 2)
    }

    /// Appends the seconds within the minute, without a sign or trailing zeros.
    fn seconds(&mut self, time: i64, width: usize) -> &mut Self {
        let micros = (time % MINUTE).abs();
        self.number(micros / SECOND, width);
        if micros % SECOND != 0 {
            self.text(".").number(micros % SECOND, 6);
            while self.bytes[self.length - 1] == b'0' {
                self.length -= 1;
            }
        }
        self
    }

    /// Appends a time without its sign.
    fn time(&mut self, time: i64) -> &mut Self {
        self.number((time / HOUR).abs(), 2).text(":").number((time / MINUTE % 60).abs(), 2).text(":").seconds(time, 2)
    }

    fn timestamp(&mut self, timestamp: i64, separator: &str) -> &mut Self {
        self.date(timestamp.div_euclid(DAY)).text(separator).time(timestamp.rem_euclid(DAY))
    }

    /// Appends an offset from UTC, with minutes and seconds only if it has them.
    fn offset(&mut self, offset: i64) -> &mut Self {
        self.text(if offset < 0 { "-" } else { "+" }).time(offset);
        while self.ends_with(":00") {
            self.length -= 3;
        }
        self
    }
}

/// Returns a date such as `2024-03-31`.
pub fn print_date(date: i32) -> Printed {
    *Printed::new().date(date.into())
}

/// Returns a time such as `14:30:00.25`.
pub fn print_time(time: i64) -> Printed {
    *Printed::new().time(time)
}

/// Returns a timestamp such as `2024-03-31 14:30:00`.
pub fn print_timestamp(timestamp: i64) -> Printed {
    *Printed::new().timestamp(timestamp, " ")
}

/// Returns an instant as a zone's clocks show it, such as `2024-03-31 14:30:00+02`.
pub fn print_timestamptz(instant: i64, zone: &Zone) -> Printed {
    // The first and the last hours of the range can have a local year that could not be read back.
    let local = zone.local(instant).unwrap_or(instant);
    *Printed::new().timestamp(local, " ").offset(local - instant)
}

/// Returns a timestamp such as `2024-03-31T14:30:00`.
pub fn iso_timestamp(timestamp: i64) -> Printed {
    *Printed::new().timestamp(timestamp, "T")
}

/// Returns an interval such as `P1DT2H30M`. Each negative part has its own sign.
pub fn iso_interval(interval: Interval) -> Printed {
    let Interval { months, days, micros } = interval;
    let parts = |out: &mut Printed, parts: &[(i64, &str)]| {
        for (count, unit) in parts.iter().filter(|(count, _)| *count != 0) {
            out.number(*count, 1).text(unit);
        }
    };
    let mut out = Printed::new();
    parts(out.text("P"), &[((months / 12).into(), "Y"), ((months % 12).into(), "M"), (days.into(), "D")]);
    if micros != 0 || interval == Interval::default() {
        parts(out.text("T"), &[(micros / HOUR, "H"), (micros / MINUTE % 60, "M")]);
        if micros % MINUTE != 0 || micros == 0 {
            out.text(if micros < 0 { "-" } else { "" }).seconds(micros, 1).text("S");
        }
    }
    out
}

/// PostgreSQL's form, such as `1 year 2 mons -3 days +04:05:06`.
impl fmt::Display for Interval {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        let (mut out, mut plus) = (Printed::new(), "");
        for (count, unit) in [(self.months / 12, " year"), (self.months % 12, " mon"), (self.days, " day")] {
            if count != 0 {
                out.text(if count > 0 { plus } else { "" }).number(count.into(), 1);
                out.text(unit).text(if count == 1 { " " } else { "s " });
                plus = if count < 0 { "+" } else { "" };
            }
        }
        if self.micros != 0 || out.is_empty() {
            out.text(if self.micros < 0 { "-" } else { plus }).time(self.micros);
        }
        formatter.write_str(out.trim_end())
    }
}

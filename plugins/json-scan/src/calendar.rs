//! The dates and times of records in the Gregorian calendar.
//!
//! jiff has the years -9999 to 9999, and records can have any other. The calendar repeats after 400 years, so a [`Date`] is a
//! date of jiff and a number of such cycles. The year 0 is 1 BC.

use jiff::{SignedDuration, civil};
use std::fmt;
use std::ops::RangeInclusive;

const CYCLE_YEARS: i64 = 400;
const CYCLE_DAYS: i64 = 146_097;
const DAY_SECONDS: i64 = 86_400;
const EPOCH: civil::Date = civil::Date::constant(1970, 1, 1);

/// The years that are read from texts and written to them. The microseconds since 1970 of all their times fit into 64 bits.
pub const YEARS: RangeInclusive<i64> = -262_143..=262_142;

/// The English names of the months.
pub const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

/// A day. It is displayed as in ISO 8601, with a sign if its year is not from 0 to 9999.
#[derive(Clone, Copy, Debug)]
pub struct Date {
    in_cycle: civil::Date,
    /// The number of cycles by which the date is later than `in_cycle`.
    cycles: i64,
}

impl Date {
    /// Returns `None` if there is no such day in the [`YEARS`]. Months and days count from 1.
    #[inline]
    pub fn new(year: i64, month: i64, day: i64) -> Option<Self> {
        if !YEARS.contains(&year) {
            return None;
        }
        Self::in_any_year(year.try_into().ok()?, month, day)
    }

    /// Like [`Self::new`], also for the years of PostgreSQL, which has millions.
    #[inline]
    pub fn in_any_year(year: i32, month: i64, day: i64) -> Option<Self> {
        let year = i64::from(year);
        let year_in_cycle = year.rem_euclid(CYCLE_YEARS).try_into().ok()?;
        let in_cycle = civil::Date::new(year_in_cycle, month.try_into().ok()?, day.try_into().ok()?).ok()?;
        Some(Self { in_cycle, cycles: year.div_euclid(CYCLE_YEARS) })
    }

    /// Returns the date for a number of days since 1970-01-01.
    #[inline]
    pub fn from_days(days: i64) -> Self {
        let since_epoch = SignedDuration::from_secs(days.rem_euclid(CYCLE_DAYS) * DAY_SECONDS);
        Self { in_cycle: EPOCH.saturating_add(since_epoch), cycles: days.div_euclid(CYCLE_DAYS) }
    }

    /// Returns the days since 1970-01-01.
    #[inline]
    pub fn days(self) -> i64 {
        let in_cycle = self.in_cycle.duration_since(EPOCH).as_secs() / DAY_SECONDS;
        // Near `i64::MIN` the product overflows, although the sum does not.
        self.cycles.wrapping_mul(CYCLE_DAYS).wrapping_add(in_cycle)
    }

    #[inline]
    pub fn year(self) -> i64 {
        i64::from(self.in_cycle.year()) + self.cycles * CYCLE_YEARS
    }

    #[inline]
    pub fn month(self) -> i64 {
        self.in_cycle.month().into()
    }

    #[inline]
    pub fn day(self) -> i64 {
        self.in_cycle.day().into()
    }

    /// Returns 1 for the first of January.
    pub fn day_of_year(self) -> i64 {
        self.in_cycle.day_of_year().into()
    }

    pub fn days_in_month(self) -> i64 {
        self.in_cycle.days_in_month().into()
    }

    /// Returns 0 for a Monday, and 6 for a Sunday.
    pub fn days_since_monday(self) -> i64 {
        self.in_cycle.weekday().to_monday_zero_offset().into()
    }

    /// Returns the week of ISO 8601, from 1.
    pub fn iso_week(self) -> i64 {
        self.in_cycle.iso_week_date().week().into()
    }

    /// Returns the year to which its week of ISO 8601 belongs.
    pub fn iso_year(self) -> i64 {
        i64::from(self.in_cycle.iso_week_date().year()) + self.cycles * CYCLE_YEARS
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let usual_year = i16::try_from(self.year()).ok().filter(|year| *year >= 0);
        match usual_year.and_then(|year| civil::Date::new(year, self.in_cycle.month(), self.in_cycle.day()).ok()) {
            Some(date) => fmt::Display::fmt(&date, f),
            None => write!(f, "{:+05}-{:02}-{:02}", self.year(), self.month(), self.day()),
        }
    }
}

/// An instant in the [`YEARS`]. It is displayed as in RFC 3339, and a precision such as `{:.3}` sets the digits after the second.
#[derive(Clone, Copy, Debug)]
pub struct UtcTime {
    pub date: Date,
    pub clock: civil::Time,
}

impl UtcTime {
    pub const EPOCH: Self = Self { date: Date { in_cycle: EPOCH, cycles: 0 }, clock: civil::Time::midnight() };

    /// Returns the instant for the seconds since 1970 and the nanoseconds after them, or `None` if it is not in the [`YEARS`].
    #[inline]
    pub fn new(seconds: i64, nanos: i64) -> Option<Self> {
        let date = Date::from_days(seconds.div_euclid(DAY_SECONDS));
        let of_day = seconds.rem_euclid(DAY_SECONDS);
        let [hour, minute, second] = [of_day / 3600, of_day / 60 % 60, of_day % 60].map(i8::try_from);
        let clock = civil::Time::new(hour.ok()?, minute.ok()?, second.ok()?, nanos.try_into().ok()?).ok()?;
        YEARS.contains(&date.year()).then_some(Self { date, clock })
    }

    #[inline]
    pub fn from_millis(millis: i64) -> Option<Self> {
        Self::new(millis.div_euclid(1000), millis.rem_euclid(1000) * 1_000_000)
    }

    #[inline]
    pub fn from_micros(micros: i64) -> Option<Self> {
        Self::new(micros.div_euclid(1_000_000), micros.rem_euclid(1_000_000) * 1000)
    }

    /// Returns the first of 0, 3, 6 and 9 digits after the second that shows its whole fraction.
    pub fn fraction_digits(self) -> usize {
        match self.clock.subsec_nanosecond() {
            0 => 0,
            nanos if nanos % 1_000_000 == 0 => 3,
            nanos if nanos % 1000 == 0 => 6,
            _ => 9,
        }
    }
}

impl fmt::Display for UtcTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}T", self.date)?;
        fmt::Display::fmt(&self.clock, f)?;
        f.write_str("Z")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_has_its_days_and_its_text_also_outside_the_years_of_jiff() {
        for (days, text) in [
            (0, "1970-01-01"),
            (-1, "1969-12-31"),
            (-719_163, "0000-12-31"),
            (-719_529, "-0001-12-31"),
            (2_932_896, "9999-12-31"),
            (2_932_897, "+10000-01-01"),
            (i64::from(i32::MAX), "+5881580-07-11"),
            (i64::from(i32::MIN), "-5877641-06-23"),
        ] {
            let date = Date::from_days(days);
            assert_eq!(date.to_string(), text);
            let from_parts = Date::in_any_year(date.year().try_into().unwrap(), date.month(), date.day());
            assert_eq!(from_parts.unwrap().days(), days);
        }
        assert_eq!([i64::MIN, i64::MAX].map(|days| Date::from_days(days).days()), [i64::MIN, i64::MAX]);
    }

    #[test]
    fn only_days_that_exist_are_dates() {
        assert!(Date::new(12_000, 2, 29).is_some());
        for (year, month, day) in [(12_100, 2, 29), (2024, 257, 1), (2024, 1, 0), (YEARS.end() + 1, 1, 1)] {
            assert!(Date::new(year, month, day).is_none(), "{year} {month} {day}");
        }
    }

    #[test]
    fn the_first_days_of_a_cycle_can_belong_to_a_week_of_the_cycle_before() {
        let date = Date::new(2000, 1, 1).unwrap();
        assert_eq!((date.iso_year(), date.iso_week(), date.days_since_monday()), (1999, 52, 5));
    }

    #[test]
    fn an_instant_is_displayed_with_the_digits_that_the_caller_chooses() {
        let time = UtcTime::from_millis(253_402_300_799_990).unwrap();
        assert_eq!(format!("{time:.0}"), "9999-12-31T23:59:59Z");
        assert_eq!(format!("{time:.*}", time.fraction_digits()), "9999-12-31T23:59:59.990Z");
        assert_eq!(format!("{:.6}", UtcTime::from_micros(-1).unwrap()), "1969-12-31T23:59:59.999999Z");
        assert!(UtcTime::from_millis(i64::MAX).is_none());
    }
}

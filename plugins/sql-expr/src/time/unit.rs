//! The fields of `extract`, which include the units of `date_trunc` and of intervals.

use super::{Civil, DAY, HOUR, Interval, MINUTE, SECOND, Zone, check_timestamp};
use crate::Error;
use json_scan::calendar::Date;

/// A field of a date or a time. Those that have a length come first, from the shortest to the longest.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(crate) enum Unit {
    Microsecond,
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Quarter,
    Year,
    Decade,
    Century,
    Millennium,
    DayOfWeek,
    IsoDayOfWeek,
    DayOfYear,
    IsoYear,
    Epoch,
    Offset,
    OffsetHour,
    OffsetMinute,
}

const NAMES: [(Unit, &str); 21] = [
    (Unit::Microsecond, "microsecond microseconds us usec usecs"),
    (Unit::Millisecond, "millisecond milliseconds ms msec msecs"),
    (Unit::Second, "second seconds s sec secs"),
    (Unit::Minute, "minute minutes m min mins"),
    (Unit::Hour, "hour hours h hr hrs"),
    (Unit::Day, "day days d"),
    (Unit::Week, "week weeks w"),
    (Unit::Month, "month months mon mons"),
    (Unit::Quarter, "quarter qtr"),
    (Unit::Year, "year years y yr yrs"),
    (Unit::Decade, "decade decades"),
    (Unit::Century, "century centuries"),
    (Unit::Millennium, "millennium millennia"),
    (Unit::DayOfWeek, "dow"),
    (Unit::IsoDayOfWeek, "isodow"),
    (Unit::DayOfYear, "doy"),
    (Unit::IsoYear, "isoyear"),
    (Unit::Epoch, "epoch"),
    (Unit::Offset, "timezone"),
    (Unit::OffsetHour, "timezone_hour"),
    (Unit::OffsetMinute, "timezone_minute"),
];

impl Unit {
    pub fn named(name: &str) -> Result<Self, Error> {
        let found = NAMES.iter().find(|(_, names)| names.split(' ').any(|it| it.eq_ignore_ascii_case(name)));
        found
            .map(|(unit, _)| *unit)
            .ok_or_else(|| Error::new("the unit of time is unknown; write one such as year, month, day or hour"))
    }

    pub fn length(self) -> Option<Interval> {
        let (months, days, micros) = match self {
            Self::Microsecond => (0, 0, 1),
            Self::Millisecond => (0, 0, 1000),
            Self::Second => (0, 0, SECOND),
            Self::Minute => (0, 0, MINUTE),
            Self::Hour => (0, 0, HOUR),
            Self::Day => (0, 1, 0),
            Self::Week => (0, 7, 0),
            Self::Month => (1, 0, 0),
            Self::Quarter => (3, 0, 0),
            Self::Year => (12, 0, 0),
            Self::Decade => (120, 0, 0),
            Self::Century => (1200, 0, 0),
            Self::Millennium => (12_000, 0, 0),
            _ => return None,
        };
        Some(Interval { months, days, micros })
    }

    /// Returns how many digits of this field's values come after the decimal point.
    pub fn scale(self) -> u8 {
        match self {
            Self::Second | Self::Epoch => 6,
            Self::Millisecond => 3,
            _ => 0,
        }
    }

    /// Returns this field of a local timestamp that is `offset` ahead of UTC, with the field's [`Self::scale`].
    pub fn of_timestamp(self, local: i64, offset: i64) -> i64 {
        let date = || Date::from_days(local.div_euclid(DAY));
        let time = local.rem_euclid(DAY);
        match self {
            Self::Microsecond | Self::Millisecond | Self::Second => time % MINUTE,
            Self::Minute => time / MINUTE % 60,
            Self::Hour => time / HOUR,
            Self::Day => date().day(),
            Self::Week => date().iso_week(),
            Self::Month => date().month(),
            Self::Quarter => (date().month() + 2) / 3,
            Self::Year => date().year(),
            Self::Decade => date().year() / 10,
            Self::Century => (date().year() + 99) / 100,
            Self::Millennium => (date().year() + 999) / 1000,
            Self::DayOfWeek => (date().days_since_monday() + 1) % 7,
            Self::IsoDayOfWeek => date().days_since_monday() + 1,
            Self::DayOfYear => date().day_of_year(),
            Self::IsoYear => date().iso_year(),
            Self::Epoch => local - offset,
            Self::Offset => offset / SECOND,
            Self::OffsetHour => offset / HOUR,
            Self::OffsetMinute => offset / MINUTE % 60,
        }
    }

    /// Returns this field of an interval, with the field's [`Self::scale`]. It must be `Epoch` or have a length.
    pub fn of_interval(self, interval: Interval) -> i128 {
        let Interval { months, days, micros } = interval;
        match self {
            Self::Microsecond | Self::Millisecond | Self::Second => (micros % MINUTE).into(),
            Self::Minute => (micros / MINUTE % 60).into(),
            Self::Hour => (micros / HOUR).into(),
            Self::Day => days.into(),
            Self::Week => (days / 7).into(),
            Self::Month => (months % 12).into(),
            Self::Quarter => (months % 12 / 3 + if months < 0 { -1 } else { 1 }).into(),
            // A whole year counts as 365.25 days, where the span has 360.
            Self::Epoch => interval.span() + i128::from(months / 12) * i128::from(5 * DAY + 6 * HOUR),
            _ => self.length().map_or(0, |length| months / length.months).into(),
        }
    }

    /// Returns the start of the period that contains an instant. The unit must have a length.
    pub fn truncate(self, instant: i64, zone: &Zone) -> Result<i64, Error> {
        let (local, length) = (zone.local(instant)?, self.length().unwrap_or_default());
        if length.micros > 0 {
            // The offset stays, so an hour that the clocks show twice remains two hours.
            return check_timestamp(instant - local.rem_euclid(length.micros));
        }
        let date = local.div_euclid(DAY);
        let first = if length.months > 0 {
            let Civil { year, month, .. } = Civil::of(date);
            // Centuries and millennia begin with the year 1, and decades with the year 0.
            let (months, origin) = (year * 12 + month - 1, if self == Self::Decade { 0 } else { 12 });
            let months = months - (months - origin) % i64::from(length.months);
            Civil { year: months / 12, month: months % 12 + 1, day: 1 }.date()?
        } else if self == Self::Week {
            date - Date::from_days(date).days_since_monday()
        } else {
            date
        };
        zone.instant(first * DAY)
    }

    /// Removes the parts of an interval that are shorter than this unit.
    pub fn truncate_interval(self, interval: Interval) -> Interval {
        let Interval { months, days, micros } = interval;
        match self.length().unwrap_or_default() {
            Interval { months: step @ 1.., .. } => Interval { months: months - months % step, days: 0, micros: 0 },
            Interval { micros: step @ 1.., .. } => Interval { months, days, micros: micros - micros % step },
            _ => Interval { months, days, micros: 0 },
        }
    }
}

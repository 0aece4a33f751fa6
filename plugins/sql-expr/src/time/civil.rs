//! Years, months and days, and the arithmetic that depends on their lengths.

use super::{DAY, HOUR, Interval, MINUTE, SECOND, Zone, check_timestamp, out_of_range};
use crate::Error;
use json_scan::calendar::Date;

/// A date as a calendar shows it. Months and days count from 1.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Civil {
    pub year: i64,
    pub month: i64,
    pub day: i64,
}

impl Civil {
    pub fn of(date: i64) -> Self {
        let date = Date::from_days(date);
        Self { year: date.year(), month: date.month(), day: date.day() }
    }

    /// Returns the days since 1970-01-01. Fails if there is no such date.
    #[inline]
    pub fn date(self) -> Result<i64, Error> {
        let Self { year, month, day } = self;
        if !(1..=9999).contains(&year) {
            return Err(out_of_range());
        }
        let date = Date::new(year, month, day);
        date.map(Date::days).ok_or_else(|| Error::new("the month or the day of the date is out of range"))
    }

    /// Returns 31 for a year so far away that [`Self::date`] fails anyway.
    fn days_in_month(self) -> i64 {
        Date::new(self.year, self.month, 1).map_or(31, Date::days_in_month)
    }

    /// Returns the same day of another month, or that month's last day if it is shorter.
    fn plus_months(self, months: i64) -> Self {
        let months = self.year * 12 + self.month - 1 + months;
        let moved = Self { year: months.div_euclid(12), month: months.rem_euclid(12) + 1, day: 1 };
        Self { day: self.day.min(moved.days_in_month()), ..moved }
    }
}

/// Returns the microseconds since midnight. As in PostgreSQL, 24:00:00 and a 60th second are valid.
pub(crate) fn time_of_day(hour: i64, minute: i64, micros: i64) -> Option<i64> {
    let valid = (0..=24).contains(&hour) && (0..60).contains(&minute) && (0..61 * SECOND).contains(&micros);
    valid.then(|| hour * HOUR + minute * MINUTE + micros).filter(|time| *time <= DAY)
}

/// Adds the months and then the days of an interval by the zone's clocks, and the rest as elapsed time.
pub(crate) fn shift(mut instant: i64, interval: Interval, zone: &Zone) -> Result<i64, Error> {
    if interval.months != 0 {
        let local = zone.local(instant)?;
        let date = Civil::of(local.div_euclid(DAY)).plus_months(interval.months.into()).date()?;
        instant = zone.instant(date * DAY + local.rem_euclid(DAY))?;
    }
    if interval.days != 0 {
        instant = zone.instant(zone.local(instant)?.saturating_add(DAY.saturating_mul(interval.days.into())))?;
    }
    check_timestamp(instant.saturating_add(interval.micros))
}

/// Subtracts two instants field by field, as the zone's clocks show them.
pub(crate) fn age(end: i64, start: i64, zone: &Zone) -> Result<Interval, Error> {
    if end < start {
        return age(start, end, zone)?.negated();
    }
    let (end, start) = (zone.local(end)?, zone.local(start)?);
    let (last, first) = (Civil::of(end.div_euclid(DAY)), Civil::of(start.div_euclid(DAY)));
    let micros = end.rem_euclid(DAY) - start.rem_euclid(DAY);
    let days = last.day - first.day + micros.div_euclid(DAY);
    let borrowed = i64::from(days < 0);
    let months = (last.year - first.year) * 12 + last.month - first.month - borrowed;
    Interval::checked(months, days + borrowed * first.days_in_month(), micros.rem_euclid(DAY).into())
}

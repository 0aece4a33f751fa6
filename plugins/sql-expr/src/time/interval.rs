//! Intervals and their arithmetic.

use super::{DAY, SECOND};
use crate::Error;
use serde::{Deserialize, Serialize};

/// A length of time. The parts are separate because months and days vary in length.
///
/// `==` compares the parts. SQL compares the [`Interval::span`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Interval {
    pub months: i32,
    pub days: i32,
    pub micros: i64,
}

impl Interval {
    /// Fails if a part is too large.
    pub(crate) fn checked(months: i64, days: i64, micros: i128) -> Result<Self, Error> {
        match (months.try_into(), days.try_into(), micros.try_into()) {
            (Ok(months), Ok(days), Ok(micros)) => Ok(Self { months, days, micros }),
            _ => Err(out_of_range()),
        }
    }

    /// Returns the microseconds, with 30 days for a month and 24 hours for a day.
    pub fn span(self) -> i128 {
        (i128::from(self.months) * 30 + i128::from(self.days)) * i128::from(DAY) + i128::from(self.micros)
    }

    /// Returns the interval of the same span that has as many whole months, and then days, as possible.
    pub fn canonical(self) -> Self {
        let clamp = |count: i128| count.clamp(i32::MIN.into(), i32::MAX.into());
        let (span, day) = (self.span(), i128::from(DAY));
        let months = clamp(span / (30 * day));
        let days = clamp(span / day - 30 * months);
        Self { months: months as i32, days: days as i32, micros: (span - (30 * months + days) * day) as i64 }
    }

    pub fn plus(self, other: Self) -> Result<Self, Error> {
        self.plus_multiple(other, 1)
    }

    pub fn minus(self, other: Self) -> Result<Self, Error> {
        self.plus_multiple(other, -1)
    }

    pub fn negated(self) -> Result<Self, Error> {
        Self::default().minus(self)
    }

    pub(crate) fn plus_multiple(self, other: Self, factor: i64) -> Result<Self, Error> {
        let part = |own: i32, other: i32| factor.saturating_mul(other.into()).saturating_add(own.into());
        let micros = i128::from(self.micros) + i128::from(other.micros) * i128::from(factor);
        Self::checked(part(self.months, other.months), part(self.days, other.days), micros)
    }

    pub fn times(self, factor: f64) -> Result<Self, Error> {
        Self::from_fractions(self.parts().map(|part| part * factor))
    }

    pub fn divided_by(self, divisor: f64) -> Result<Self, Error> {
        if divisor == 0.0 {
            return Err(Error::division_by_zero());
        }
        Self::from_fractions(self.parts().map(|part| part / divisor))
    }

    fn parts(self) -> [f64; 3] {
        [self.months.into(), self.days.into(), self.micros as f64]
    }

    /// Turns the fraction of a month into days, and that of a day into time. PostgreSQL rounds both to six places.
    pub(crate) fn from_fractions([months, days, micros]: [f64; 3]) -> Result<Self, Error> {
        let round = |number: f64| (number * 1e6).round_ties_even() / 1e6;
        let more_days = round(months.fract() * 30.0);
        let seconds = round((days.fract() + more_days - more_days.trunc()) * 86_400.0);
        let days = days.trunc() + more_days.trunc() + (seconds / 86_400.0).trunc();
        let micros = (micros + seconds % 86_400.0 * SECOND as f64).round_ties_even();
        if micros.is_nan() {
            return Err(out_of_range());
        }
        Self::checked(months as i64, days as i64, micros as i128)
    }
}

fn out_of_range() -> Error {
    Error::new("the interval is out of range")
}

//! Roots, powers and logarithms of decimals.
//!
//! As in PostgreSQL, a result has about 16 significant digits, and at least the decimal places of its arguments. Series
//! are summed in binary fixed point, with 20 digits to spare.

use super::number::{overflow, undefined};
use crate::{Decimal, Error, Rounding};
use num_bigint::{BigInt, Sign};
use std::f64::consts::{LN_10, LOG10_E};

const MAX_SCALE: i32 = 1000;
/// No decimal has more digits before its point.
const MAX_MAGNITUDE: f64 = 2000.0;

pub(super) fn sqrt(number: &Decimal) -> Result<Decimal, Error> {
    if number.signum() < 0 {
        return Err(undefined("sqrt"));
    }
    let scale = result_scale(2 * number.weight() + 1, number.scale());
    let root = (number.unscaled() * ten_to(2 * scale + 2) / ten_to(number.scale())).sqrt();
    quotient(root, &ten_to(scale + 1), scale)
}

pub(super) fn exp(number: &Decimal) -> Result<Decimal, Error> {
    let magnitude = number.to_f64() * LOG10_E;
    exponential(magnitude, result_scale(magnitude as i32, number.scale()), number, None)
}

pub(super) fn ln(number: &Decimal) -> Result<Decimal, Error> {
    let scale = result_scale(magnitude_of_ln(number)?, number.scale());
    let fixed = FixedPoint::new(scale);
    quotient(fixed.ln(number), &fixed.one, scale)
}

pub(super) fn log(base: &Decimal, number: &Decimal) -> Result<Decimal, Error> {
    let of_base = magnitude_of_ln(base)?;
    let scale = result_scale(magnitude_of_ln(number)? - of_base, base.scale().max(number.scale()));
    let fixed = FixedPoint::new(scale + 2 * of_base.abs());
    quotient(fixed.ln(number), &fixed.ln(base), scale)
}

pub(super) fn power(base: &Decimal, exponent: &Decimal) -> Result<Decimal, Error> {
    let trimmed = exponent.trimmed();
    if base.is_zero() && exponent.signum() < 0 || base.signum() < 0 && trimmed.scale() > 0 {
        return Err(undefined("power"));
    }
    let whole = trimmed.to_i64().and_then(|it| i32::try_from(it).ok()).filter(|_| trimmed.scale() == 0);
    let magnitude = magnitude_of_power(&base.abs(), exponent)?;
    let scale = result_scale(magnitude as i32, base.scale().max(exponent.scale()));
    let size = base.unscaled().bits() + u64::from(base.scale().unsigned_abs());
    match whole {
        // Only an exact result can be rounded correctly if it ends in a half.
        Some(whole) if size * u64::from(whole.unsigned_abs()) < 10_000 => {
            let [above, below] = [base.unscaled(), ten_to(base.scale())].map(|it| it.pow(whole.unsigned_abs()));
            if whole < 0 { quotient(below, &above, scale) } else { quotient(above, &below, scale) }
        }
        _ if base.is_zero() => Decimal::from_big(BigInt::ZERO, if whole.is_some() { scale } else { 16 }),
        _ => {
            let result = exponential(magnitude, scale, exponent, Some(&base.abs()))?;
            Ok(if base.signum() < 0 && trimmed.unscaled().bit(0) { result.neg() } else { result })
        }
    }
}

/// Raises a positive base, or else e, to a power. The result must be about 10 to the `magnitude`.
fn exponential(magnitude: f64, scale: i32, exponent: &Decimal, base: Option<&Decimal>) -> Result<Decimal, Error> {
    if magnitude > MAX_MAGNITUDE {
        return Err(overflow());
    } else if magnitude < f64::from(-MAX_SCALE - 2) {
        return Decimal::from_big(BigInt::ZERO, scale);
    }
    let fixed = FixedPoint::new(scale + magnitude.max(0.0) as i32 + 4 * exponent.weight().max(0));
    let logarithm = base.map_or_else(|| fixed.one.clone(), |base| fixed.ln(base));
    quotient(fixed.exp(logarithm * exponent.unscaled() / ten_to(exponent.scale())), &fixed.one, scale)
}

fn result_scale(magnitude: i32, of_arguments: i32) -> i32 {
    16_i32.saturating_sub(magnitude).max(of_arguments).clamp(0, MAX_SCALE)
}

fn ten_to(exponent: i32) -> BigInt {
    BigInt::from(10).pow(exponent.unsigned_abs())
}

fn quotient(dividend: BigInt, divisor: &BigInt, scale: i32) -> Result<Decimal, Error> {
    if divisor.sign() == Sign::NoSign {
        return Err(Error::division_by_zero());
    }
    Decimal::from_big(dividend * ten_to(scale + 1) / divisor, scale + 1)?.round(scale, Rounding::HalfUp)
}

/// Returns the decimal logarithm of the absolute value, also of a number that no float can hold.
fn log10(number: &Decimal) -> f64 {
    let digits = number.unscaled().magnitude().to_string();
    let leading = digits.bytes().take(15).rev().fold(0.0, |rest, digit| rest / 10.0 + f64::from(digit - b'0'));
    leading.log10() + (digits.len() as f64 - 1.0 - f64::from(number.scale()))
}

/// Estimates the power of ten of a number's natural logarithm.
fn magnitude_of_ln(number: &Decimal) -> Result<i32, Error> {
    if number.signum() <= 0 {
        return Err(undefined("the logarithm"));
    }
    let distance = number.sub(&Decimal::new(1, 0))?.abs();
    Ok(if distance.is_zero() {
        0
    } else if distance.compare(&Decimal::new(1, 1)).is_le() {
        distance.unscaled().to_string().len() as i32 - 1 - distance.scale()
    } else {
        (log10(number) * LN_10).abs().log10() as i32
    })
}

/// Estimates the decimal logarithm of a power.
fn magnitude_of_power(base: &Decimal, exponent: &Decimal) -> Result<f64, Error> {
    let distance = base.sub(&Decimal::new(1, 0))?;
    Ok(if base.is_zero() {
        0.0
    } else if log10(&distance) < -8.0 {
        // So close to 1, the natural logarithm is the distance.
        f64::from(distance.signum() * exponent.signum()) * 10_f64.powf(log10(&distance) + log10(exponent)) * LOG10_E
    } else {
        log10(base) * exponent.to_f64()
    })
}

/// Arithmetic on integers whose last bits are a fraction.
struct FixedPoint {
    bits: u64,
    one: BigInt,
}

impl FixedPoint {
    fn new(decimal_places: i32) -> Self {
        let bits = (u64::from(decimal_places.unsigned_abs()) + 20) * 10 / 3 + 32;
        Self { bits, one: BigInt::from(1) << bits }
    }

    /// Takes square roots until the number is near 1, where ln x = 2 artanh((x - 1) / (x + 1)) converges quickly.
    fn ln(&self, number: &Decimal) -> BigInt {
        let (digits, unit) = (number.unscaled(), ten_to(number.scale()));
        let below_one = digits < unit;
        let mut x = if below_one { (unit << self.bits) / digits } else { (digits << self.bits) / unit };
        let mut roots = 0_u64;
        while (&x - &self.one).bits() > self.bits - 4 {
            (x, roots) = ((x << self.bits).sqrt(), roots + 1);
        }
        let mut term = ((&x - &self.one) << self.bits) / (x + &self.one);
        let (square, mut sum, mut divisor) = ((&term * &term) >> self.bits, BigInt::ZERO, 1_u32);
        while term.sign() == Sign::Plus {
            sum += &term / divisor;
            (term, divisor) = ((term * &square) >> self.bits, divisor + 2);
        }
        (if below_one { -sum } else { sum }) << (roots + 1)
    }

    /// Halves the exponent until Taylor's series converges quickly, and squares the sum as often.
    fn exp(&self, exponent: BigInt) -> BigInt {
        let halvings = (exponent.bits() + 8).saturating_sub(self.bits);
        let x = exponent >> halvings;
        let (mut sum, mut term, mut divisor) = (BigInt::ZERO, self.one.clone(), 1_u32);
        while term.sign() != Sign::NoSign {
            sum += &term;
            (term, divisor) = (((term * &x) >> self.bits) / divisor, divisor + 1);
        }
        (0..halvings).fold(sum, |sum, _| (&sum * &sum) >> self.bits)
    }
}

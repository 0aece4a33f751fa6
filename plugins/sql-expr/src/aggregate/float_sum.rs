//! Sums of floats without rounding. Only a result is rounded, and it is infinite if it exceeds its type.

use super::Spread;
use crate::codec;
use num_bigint::{BigInt, Sign};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct FloatSum {
    /// The sum of the finite terms.
    sum: ExactFloat,
    /// The sum of their squares, if the function needs it.
    squares: Option<ExactFloat>,
    /// The numbers of positive and of negative infinities. A NaN counts as both, because their sum is NaN.
    infinities: [i64; 2],
}

impl FloatSum {
    pub(super) fn new(has_squares: bool) -> Self {
        Self { squares: has_squares.then(ExactFloat::default), ..Self::default() }
    }

    pub(super) fn change(&mut self, term: f64, sign: i64) {
        if !term.is_finite() {
            self.infinities[0] += sign * i64::from(term != f64::NEG_INFINITY);
            self.infinities[1] += sign * i64::from(term != f64::INFINITY);
        } else if term != 0.0 {
            let (mantissa, exponent) = split(term);
            self.sum.add_small((sign * mantissa).into(), exponent);
            if let Some(squares) = &mut self.squares {
                squares.add_small(i128::from(sign * mantissa) * i128::from(mantissa), 2 * exponent);
            }
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.sum.add(other.sum.clone());
        if let (Some(a), Some(b)) = (&mut self.squares, &other.squares) {
            a.add(b.clone());
        }
        self.infinities = [0, 1].map(|at| self.infinities[at] + other.infinities[at]);
    }

    pub(super) fn divided_by(&self, count: i64) -> f64 {
        match self.infinities {
            [0, 0] => {
                let (mantissa, exponent) = self.sum.rounded();
                scale(mantissa / count as f64, exponent)
            }
            [_, 0] => f64::INFINITY,
            [0, _] => f64::NEG_INFINITY,
            _ => f64::NAN,
        }
    }

    pub(super) fn spread(&self, spread: Spread, count: i64) -> f64 {
        let (Some(squares), [0, 0]) = (&self.squares, self.infinities) else { return f64::NAN };
        let mut numerator = ExactFloat { mantissa: &squares.mantissa * count, exponent: squares.exponent };
        numerator.add(ExactFloat { mantissa: -self.sum.mantissa.pow(2), exponent: 2 * self.sum.exponent });
        let (mantissa, exponent) = numerator.rounded();
        let variance = mantissa / (count as f64 * (count - i64::from(spread.is_sample)) as f64);
        if spread.is_root {
            scale(scale(variance, exponent & 1).sqrt(), exponent >> 1)
        } else {
            scale(variance, exponent)
        }
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        for number in [&self.sum].into_iter().chain(&self.squares) {
            codec::write_integer(number.exponent.into(), out);
            codec::write_bytes(&number.mantissa.to_signed_bytes_le(), out);
        }
        self.infinities.iter().for_each(|count| codec::write_integer(*count, out));
    }

    pub(super) fn load(&mut self, input: &mut &[u8]) -> Option<()> {
        for number in [&mut self.sum].into_iter().chain(&mut self.squares) {
            number.exponent = codec::read_i32(input).filter(|exponent| (2 * MIN_EXPONENT..=0).contains(exponent))?;
            number.mantissa = BigInt::from_signed_bytes_le(codec::read_bytes(input)?);
        }
        self.infinities = [codec::read_integer(input)?, codec::read_integer(input)?];
        Some(())
    }
}

/// The power of two of the smallest double.
const MIN_EXPONENT: i32 = -1074;

/// `mantissa * 2^exponent`. The range of doubles bounds the mantissa of a sum to 271 bytes.
#[derive(Clone, Debug, Default, PartialEq)]
struct ExactFloat {
    mantissa: BigInt,
    exponent: i32,
}

impl ExactFloat {
    fn add(&mut self, other: Self) {
        if other.exponent < self.exponent {
            self.mantissa <<= self.exponent - other.exponent;
            self.exponent = other.exponent;
        }
        self.mantissa += other.mantissa << (other.exponent - self.exponent);
    }

    /// Adds a term. Most need no allocation.
    fn add_small(&mut self, mantissa: i128, exponent: i32) {
        match u32::try_from(exponent - self.exponent) {
            Ok(shift) if shift < mantissa.unsigned_abs().leading_zeros() => self.mantissa += mantissa << shift,
            _ => self.add(Self { mantissa: mantissa.into(), exponent }),
        }
    }

    /// Returns the nearest mantissa of a double, and its exponent.
    fn rounded(&self) -> (f64, i32) {
        let excess = self.mantissa.bits().saturating_sub(64);
        let leading = u64::try_from(self.mantissa.magnitude() >> excess).unwrap_or(u64::MAX);
        // The last bit stands for all that were cut off, so that a number just above a half is rounded up.
        let size = (leading | u64::from(self.mantissa.trailing_zeros().is_some_and(|zeros| zeros < excess))) as f64;
        (if self.mantissa.sign() == Sign::Minus { -size } else { size }, self.exponent + excess as i32)
    }
}

/// Returns the odd mantissa and the exponent of a double that is finite and not zero.
fn split(number: f64) -> (i64, i32) {
    let bits = number.abs().to_bits() as i64;
    let above_minimum = ((bits >> 52) - 1).max(0);
    let mantissa = bits - (above_minimum << 52);
    let zeros = mantissa.trailing_zeros() as i32;
    (if number < 0.0 { -mantissa } else { mantissa } >> zeros, MIN_EXPONENT + above_minimum as i32 + zeros)
}

/// Returns `number * 2^exponent`.
fn scale(mut number: f64, mut exponent: i32) -> f64 {
    while exponent != 0 {
        let step = exponent.clamp(-800, 800);
        number *= f64::from_bits(((1023 + step) as u64) << 52);
        exponent -= step;
    }
    number
}

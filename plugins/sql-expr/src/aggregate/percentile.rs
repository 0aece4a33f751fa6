//! A histogram of bounded size for percentiles.
//!
//! A bucket has the doubles that agree in their leading bits. At first all bits count, so results are exact. Whenever there
//! are too many buckets, one bit fewer counts. Positive values within nine powers of ten keep an error below 0.8%.

use super::Counts;
use crate::Error;

const MAX_BUCKETS: usize = 2048;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Histogram {
    /// The number of bits that no longer count. A retraction does not bring them back.
    dropped_bits: u8,
    buckets: Counts,
}

impl Histogram {
    pub(super) fn change(&mut self, number: f64, sign: i64) -> Result<(), Error> {
        if !number.is_finite() {
            return Err(Error::new("approx_percentile does not accept NaN or an infinity"));
        }
        let size = number.abs().to_bits() as i64;
        self.buckets.change(coarser(if number < 0.0 { -size } else { size }, self.dropped_bits), sign);
        self.shrink(0);
        Ok(())
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.shrink(other.dropped_bits);
        for &(key, count) in &other.buckets.0 {
            self.buckets.change(coarser(key, self.dropped_bits - other.dropped_bits), count);
        }
        self.shrink(0);
    }

    /// Drops bits until the buckets are few enough, and at least `bits` in all.
    fn shrink(&mut self, bits: u8) {
        while self.buckets.0.len() > MAX_BUCKETS || self.dropped_bits < bits {
            self.dropped_bits += 1;
            for (key, count) in std::mem::take(&mut self.buckets).0 {
                self.buckets.change(coarser(key, 1), count);
            }
        }
    }

    /// Returns the middle of the bucket with the value at a rank, which counts from 1.
    pub(super) fn value_at(&self, mut rank: i64) -> Option<f64> {
        let (key, _) = self.buckets.0.iter().find(|(_, count)| {
            rank -= count;
            rank <= 0
        })?;
        let bits = (key.unsigned_abs() << self.dropped_bits).saturating_sub((1 << self.dropped_bits) / 2);
        Some(f64::from_bits(bits).min(f64::MAX).copysign(*key as f64))
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.push(self.dropped_bits);
        self.buckets.write(out);
    }

    pub(super) fn read(input: &mut &[u8]) -> Option<Self> {
        Some(Self { dropped_bits: *input.split_off_first().filter(|bits| **bits < 60)?, buckets: Counts::read(input)? })
    }
}

/// Drops bits of a key. It rounds away from zero, so that zero keeps a bucket of its own.
fn coarser(key: i64, bits: u8) -> i64 {
    key.signum() * key.unsigned_abs().div_ceil(1 << bits) as i64
}

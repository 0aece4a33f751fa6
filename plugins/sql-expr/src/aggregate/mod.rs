//! The aggregate functions.
//!
//! A result does not depend on the order of the rows, or on how accumulators were merged. Sums are exact, also those of
//! floats, so a retracted row leaves no trace in them. An accumulator is unchanged after an error.

mod collection;
mod decimal_sum;
mod distinct;
mod float_sum;
mod percentile;
#[cfg(test)]
mod tests;

use crate::{Error, Interval, Type, Value, codec};
pub use collection::Collected;
use collection::Collection;
use decimal_sum::DecimalSum;
use distinct::DistinctSketch;
use float_sum::FloatSum;
use percentile::Histogram;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// An aggregate function. All of them ignore nulls. A [`Type`] in it is that of its result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AggregateFunction {
    /// `count`
    Count,
    /// `sum`
    Sum(Type),
    /// `avg`
    Avg(Type),
    /// `min`
    Min,
    /// `max`
    Max,
    /// `bool_and`
    BoolAnd,
    /// `bool_or`
    BoolOr,
    /// A variance or a standard deviation.
    Spread(Spread, Type),
    /// `approx_count_distinct`
    ApproxCountDistinct,
    /// `approx_percentile` of doubles, with its fraction in parts of [`Self::WHOLE`].
    ApproxPercentile(u32),
    /// A function of all values. Its argument is a row that begins with an [`Operation::Place`](crate::Operation::Place).
    Collect(Collected),
}

/// A measure of how far values are from their mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spread {
    /// Whether the values are a sample, and not the whole population.
    pub is_sample: bool,
    /// Whether it is the standard deviation, and not the variance.
    pub is_root: bool,
}

/// The state of one function for one group. Its bytes are the count, followed by the summary.
#[derive(Clone, Debug, PartialEq)]
pub struct Accumulator {
    /// The number of values that are not null.
    count: i64,
    summary: Summary,
}

#[derive(Clone, Debug, PartialEq)]
enum Summary {
    None,
    /// A sum of integers, or the number of true values.
    Integer(i64),
    Decimal(DecimalSum),
    Float(Box<FloatSum>),
    Interval(Interval),
    Extreme(Ordering, Value),
    Distinct(DistinctSketch),
    Histogram(Histogram),
    Collection(Collection),
}

impl AggregateFunction {
    /// The fraction 1 of [`Self::ApproxPercentile`].
    pub const WHOLE: u32 = 1_000_000_000;

    /// Returns true if [`Accumulator::retract`] works for it.
    pub fn can_retract(&self) -> bool {
        !matches!(self, Self::Min | Self::Max | Self::ApproxCountDistinct)
    }

    /// Returns `Less` for `min`, and `Greater` for `max`.
    pub fn extreme(&self) -> Option<Ordering> {
        match self {
            Self::Min => Some(Ordering::Less),
            Self::Max => Some(Ordering::Greater),
            _ => None,
        }
    }

    /// Returns the accumulator of a group without rows.
    pub fn start(&self) -> Accumulator {
        let has_squares = matches!(self, Self::Spread(..));
        let summary = match self {
            Self::Count => Summary::None,
            Self::BoolAnd | Self::BoolOr | Self::Sum(Type::BigInt) => Summary::Integer(0),
            Self::Sum(of) | Self::Avg(of) | Self::Spread(_, of) => match of {
                Type::Real | Type::Double => Summary::Float(Box::new(FloatSum::new(has_squares))),
                Type::Interval => Summary::Interval(Interval::default()),
                _ => Summary::Decimal(DecimalSum::new(has_squares)),
            },
            Self::Min => Summary::Extreme(Ordering::Less, Value::Null),
            Self::Max => Summary::Extreme(Ordering::Greater, Value::Null),
            Self::ApproxCountDistinct => Summary::Distinct(DistinctSketch::new()),
            Self::ApproxPercentile(_) => Summary::Histogram(Histogram::default()),
            Self::Collect(result) => Summary::Collection(Collection::new(*result)),
        };
        Accumulator { count: 0, summary }
    }

    /// Returns the result for one of its accumulators.
    pub fn finish(&self, accumulator: &Accumulator) -> Value {
        let count = accumulator.count;
        // `DecimalSum` accepts only values for which these calculations cannot overflow.
        let numeric = |result: Result<_, Error>| result.map_or(Value::Null, Value::Numeric);
        match (self, &accumulator.summary) {
            (_, Summary::None) => Value::Integer(count),
            (_, Summary::Distinct(sketch)) => Value::Integer(sketch.estimate().min(count)),
            (Self::Collect(result), Summary::Collection(values)) => values.finish(*result),
            _ if count <= 0 => Value::Null,
            (Self::Spread(Spread { is_sample: true, .. }, _), _) if count == 1 => Value::Null,
            (Self::BoolAnd, Summary::Integer(trues)) => Value::Boolean(*trues == count),
            (Self::BoolOr, Summary::Integer(trues)) => Value::Boolean(*trues > 0),
            (_, Summary::Integer(sum)) => Value::Integer(*sum),
            (Self::Avg(_), Summary::Decimal(sum)) => numeric(sum.total().and_then(|total| total.div(&count.into()))),
            (Self::Spread(spread, _), Summary::Decimal(sum)) => numeric(sum.spread(*spread, count)),
            (_, Summary::Decimal(sum)) => numeric(sum.total()),
            (Self::Avg(_), Summary::Float(sum)) => Value::Double(sum.divided_by(count)),
            (Self::Spread(spread, _), Summary::Float(sum)) => Value::Double(sum.spread(*spread, count)),
            (Self::Sum(Type::Real), Summary::Float(sum)) => Value::Real(sum.divided_by(1) as f32),
            (_, Summary::Float(sum)) => Value::Double(sum.divided_by(1)),
            (Self::Avg(_), Summary::Interval(sum)) if count > 1 => {
                sum.divided_by(count as f64).map_or(Value::Null, Value::Interval)
            }
            (_, Summary::Interval(sum)) => Value::Interval(*sum),
            (_, Summary::Extreme(_, value)) => value.clone(),
            (Self::ApproxPercentile(parts), Summary::Histogram(histogram)) => {
                let rank = (count as u128 * u128::from(*parts)).div_ceil(Self::WHOLE.into());
                histogram.value_at((rank as i64).max(1)).map_or(Value::Null, Value::Double)
            }
            (_, Summary::Histogram(_) | Summary::Collection(_)) => Value::Null,
        }
    }

    /// Reads an accumulator from the start of some bytes, and removes it from them.
    ///
    /// # Errors
    /// Fails if no accumulator of this function has written these bytes.
    #[inline]
    pub fn read(&self, input: &mut &[u8]) -> Result<Accumulator, Error> {
        if matches!(self, Self::Count) {
            let count = codec::read_integer(input).ok_or_else(codec::malformed)?;
            return Ok(Accumulator { count, summary: Summary::None });
        }
        let mut accumulator = self.start();
        accumulator.load(input).map(|()| accumulator).ok_or_else(codec::malformed)
    }
}

impl Accumulator {
    /// Adds the argument of a row.
    ///
    /// # Errors
    /// Fails if a sum overflows, if the values become too many, or if the function does not accept the value.
    #[inline]
    pub fn add(&mut self, value: &Value) -> Result<(), Error> {
        self.change(value, 1)
    }

    /// Removes an argument that was added.
    ///
    /// # Errors
    /// Fails like [`Self::add`], and if the function cannot retract.
    #[inline]
    pub fn retract(&mut self, value: &Value) -> Result<(), Error> {
        self.change(value, -1)
    }

    #[inline]
    fn change(&mut self, value: &Value, sign: i64) -> Result<(), Error> {
        if !value.is_null() {
            if !matches!(self.summary, Summary::None) {
                self.change_summary(value, sign)?;
            }
            self.count += sign;
        }
        Ok(())
    }

    fn change_summary(&mut self, value: &Value, sign: i64) -> Result<(), Error> {
        match (&mut self.summary, value) {
            (Summary::Integer(trues), Value::Boolean(truth)) => *trues += sign * i64::from(*truth),
            (Summary::Integer(sum), &Value::Integer(term)) => {
                *sum = if sign > 0 { sum.checked_add(term) } else { sum.checked_sub(term) }.ok_or_else(overflow)?;
            }
            (Summary::Decimal(sum), &Value::Integer(term)) => sum.change_by_integer(term, sign)?,
            (Summary::Decimal(sum), Value::Numeric(term)) => sum.change(term, sign)?,
            (Summary::Float(sum), &Value::Real(term)) => sum.change(term.into(), sign),
            (Summary::Float(sum), &Value::Double(term)) => sum.change(term, sign),
            (Summary::Interval(sum), &Value::Interval(term)) => {
                *sum = if sign > 0 { sum.plus(term)? } else { sum.minus(term)? };
            }
            (Summary::Extreme(wanted, best), _) if sign > 0 => keep_extreme(*wanted, best, value),
            (Summary::Distinct(sketch), _) if sign > 0 => sketch.add(value),
            (Summary::Histogram(histogram), &Value::Double(number)) => histogram.change(number, sign)?,
            (Summary::Collection(values), _) => values.change(value, sign)?,
            _ => return Err(Error::mismatch()),
        }
        Ok(())
    }

    /// Adds all arguments of another accumulator of the same function.
    ///
    /// # Errors
    /// Fails if a sum overflows.
    pub fn merge(&mut self, other: &Self) -> Result<(), Error> {
        match (&mut self.summary, &other.summary) {
            (Summary::None, Summary::None) | (Summary::Extreme(..), Summary::Extreme(_, Value::Null)) => {}
            (Summary::Integer(a), Summary::Integer(b)) => *a = a.checked_add(*b).ok_or_else(overflow)?,
            (Summary::Decimal(a), Summary::Decimal(b)) => a.merge(b)?,
            (Summary::Float(a), Summary::Float(b)) => a.merge(b),
            (Summary::Interval(a), Summary::Interval(b)) => *a = a.plus(*b)?,
            (Summary::Extreme(wanted, a), Summary::Extreme(_, b)) => keep_extreme(*wanted, a, b),
            (Summary::Distinct(a), Summary::Distinct(b)) => a.merge(b),
            (Summary::Histogram(a), Summary::Histogram(b)) => a.merge(b),
            (Summary::Collection(a), Summary::Collection(b)) => a.merge(b)?,
            _ => return Err(Error::mismatch()),
        }
        self.count += other.count;
        Ok(())
    }

    /// Appends the bytes that [`AggregateFunction::read`] reads.
    pub fn write(&self, out: &mut Vec<u8>) {
        codec::write_integer(self.count, out);
        match &self.summary {
            Summary::None => {}
            Summary::Integer(sum) => codec::write_integer(*sum, out),
            Summary::Decimal(sum) => sum.write(out),
            Summary::Float(sum) => sum.write(out),
            Summary::Interval(sum) => codec::write_interval(*sum, out),
            Summary::Extreme(_, value) => codec::write(value, out),
            Summary::Distinct(sketch) => sketch.write(out),
            Summary::Histogram(histogram) => histogram.write(out),
            Summary::Collection(values) => values.write(out),
        }
    }

    fn load(&mut self, input: &mut &[u8]) -> Option<()> {
        self.count = codec::read_integer(input)?;
        match &mut self.summary {
            Summary::None => {}
            Summary::Integer(sum) => *sum = codec::read_integer(input)?,
            Summary::Decimal(sum) => sum.load(input)?,
            Summary::Float(sum) => sum.load(input)?,
            Summary::Interval(sum) => *sum = codec::read_interval(input)?,
            Summary::Extreme(_, value) => *value = codec::read(input).ok()?,
            Summary::Distinct(sketch) => *sketch = DistinctSketch::read(input)?,
            Summary::Histogram(histogram) => *histogram = Histogram::read(input)?,
            Summary::Collection(values) => values.load(input)?,
        }
        Some(())
    }
}

fn keep_extreme(wanted: Ordering, best: &mut Value, value: &Value) {
    if best.is_null() || value.compare(best) == wanted {
        best.set(value.clone());
    }
}

fn overflow() -> Error {
    Error::out_of_range(&Type::BigInt)
}

/// Sorted keys, each with a count that is not zero. Its bytes are their number, and each key's distance and count.
#[derive(Clone, Debug, Default, PartialEq)]
struct Counts(Vec<(i64, i64)>);

impl Counts {
    fn change(&mut self, key: i64, difference: i64) {
        match self.0.binary_search_by_key(&key, |(key, _)| *key) {
            Ok(at) if self.0[at].1 + difference == 0 => _ = self.0.remove(at),
            Ok(at) => self.0[at].1 += difference,
            Err(at) => self.0.insert(at, (key, difference)),
        }
    }

    fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(key, count)| self.change(*key, *count));
    }

    fn write(&self, out: &mut Vec<u8>) {
        codec::write_integer(self.0.len() as i64, out);
        let mut previous = 0;
        for &(key, count) in &self.0 {
            codec::write_integer(key.wrapping_sub(previous), out);
            codec::write_integer(count, out);
            previous = key;
        }
    }

    fn read(input: &mut &[u8]) -> Option<Self> {
        let (mut counts, mut key) = (Vec::new(), 0i64);
        for _ in 0..codec::read_integer(input)? {
            key = key.wrapping_add(codec::read_integer(input)?);
            counts.push((key, codec::read_integer(input)?));
        }
        Some(Self(counts))
    }
}

//! The lowest and the highest value of a column, for the footer and for the manifest.

use super::layout::Storage;
use crate::literal::{last_bytes, prefix, uuid_bounds};
use crate::{Literal, Type, decimal_from_bytes};
use parquet::data_type::ByteArray;
use parquet::file::statistics::{Statistics, ValueStatistics};

/// The lowest and the highest value, without nulls and NaNs. A decimal that is stored as an integer is one here, too.
#[derive(Default)]
pub struct Bounds(Option<[Literal; 2]>);

#[inline(always)]
fn extremes<T: Copy + PartialOrd>(mut values: impl Iterator<Item = T>) -> Option<[T; 2]> {
    let [mut low, mut high] = [values.next()?; 2];
    for value in values {
        if value > high {
            high = value;
        } else if value < low {
            low = value;
        }
    }
    Some([low, high])
}

fn float_extremes(values: impl Iterator<Item = f64>) -> Option<[Literal; 2]> {
    // The two zeros compare as equal, so a bound of zero must include both.
    let [low, high] = extremes(values.filter(|it| !it.is_nan()))?;
    Some([if low == 0.0 { -0.0 } else { low }, high + 0.0].map(Literal::Float))
}

/// Returns a short value that is not lower than `bytes`, if there is one.
fn shorten_upper(bytes: &[u8], of: &Type, length: usize) -> Option<Vec<u8>> {
    let short = prefix(bytes, of, length);
    if short.len() == bytes.len() {
        return Some(bytes.into());
    }
    if matches!(of, Type::String) {
        let text = str::from_utf8(short).ok()?;
        let (end, next) = text.char_indices().rev().find_map(|(at, last)| Some((at, (last..=char::MAX).nth(1)?)))?;
        return Some(format!("{}{next}", text.get(..end)?).into());
    }
    let end = short.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([short.get(..end)?, &[short.get(end)? + 1]].concat())
}

impl Bounds {
    pub const NONE: Self = Self(None);

    /// Includes values in the plain encoding.
    pub fn include(&mut self, mut plain: &[u8], of: &Type) {
        let (storage, fours, eights) = (Storage::of(of), plain.as_chunks().0.iter(), plain.as_chunks().0.iter());
        let values = std::iter::from_fn(|| storage.next_value(&mut plain));
        self.merge(Self(match storage {
            Storage::Boolean => extremes(values.map(|it| it == [1])).map(|it| it.map(Literal::Boolean)),
            Storage::Int32 => {
                extremes(fours.map(|it| i32::from_le_bytes(*it).into())).map(|it| it.map(Literal::Integer))
            }
            Storage::Int64 => extremes(eights.map(|it| i64::from_le_bytes(*it))).map(|it| it.map(Literal::Integer)),
            Storage::Float => float_extremes(fours.map(|it| f32::from_le_bytes(*it).into())),
            Storage::Double => float_extremes(eights.map(|it| f64::from_le_bytes(*it))),
            _ if matches!(of, Type::Decimal { .. }) => {
                extremes(values.filter_map(decimal_from_bytes)).map(|it| it.map(Literal::Decimal))
            }
            _ => {
                let start = if storage == Storage::Variable { 4 } else { 0 };
                extremes(values.map(|it| it.split_at(start).1)).map(|it| it.map(|bytes| Literal::Bytes(bytes.into())))
            }
        }));
    }

    pub fn merge(&mut self, other: Self) {
        self.0 = match (self.0.take(), other.0) {
            (Some([low, high]), Some([other_low, other_high])) => Some([low.min(other_low), high.max(other_high)]),
            (one, other) => one.or(other),
        };
    }

    pub fn size(&self) -> usize {
        if let Some([Literal::Bytes(low), Literal::Bytes(high)]) = &self.0 { low.len() + high.len() } else { 0 }
    }

    /// Returns the bounds for a manifest. Those of strings and binaries have at most `length` characters or bytes.
    pub fn for_manifest(&self, of: &Type, length: usize) -> [Option<Vec<u8>>; 2] {
        match (&self.0, of) {
            (None, _) => [None, None],
            (Some([Literal::Bytes(low), Literal::Bytes(high)]), Type::Uuid) => {
                uuid_bounds(low, high).map_or([None, None], |both| both.map(Some))
            }
            (Some([Literal::Bytes(low), Literal::Bytes(high)]), Type::String | Type::Binary) => {
                [Some(prefix(low, of, length).into()), shorten_upper(high, of, length)]
            }
            (Some([Literal::Integer(low), Literal::Integer(high)]), Type::Decimal { .. }) => {
                [low, high].map(|it| Some(Literal::Decimal((*it).into()).to_bytes(of)))
            }
            (Some(both), _) => both.each_ref().map(|it| Some(it.to_bytes(of))),
        }
    }

    /// Returns the statistics of a column chunk.
    pub fn for_footer(&self, of: &Type, length: usize, nulls: u64) -> Statistics {
        fn new<T>(both: Option<[T; 2]>, nulls: u64) -> ValueStatistics<T> {
            let (low, high) = both.map(<(T, T)>::from).unzip();
            ValueStatistics::new(low, high, None, Some(nulls), false)
        }
        let integers =
            if let Some([Literal::Integer(low), Literal::Integer(high)]) = self.0 { Some([low, high]) } else { None };
        let floats =
            if let Some([Literal::Float(low), Literal::Float(high)]) = self.0 { Some([low, high]) } else { None };
        let both = self.0.as_ref().map(<[_; 2]>::each_ref);
        match Storage::of(of) {
            Storage::Boolean => {
                Statistics::Boolean(new(both.map(|it| it.map(|it| *it == Literal::Boolean(true))), nulls))
            }
            Storage::Int32 => Statistics::Int32(new(integers.map(|it| it.map(|it| it as i32)), nulls)),
            Storage::Int64 => Statistics::Int64(new(integers, nulls)),
            Storage::Float => Statistics::Float(new(floats.map(|it| it.map(|it| it as f32)), nulls)),
            Storage::Double => Statistics::Double(new(floats, nulls)),
            Storage::Fixed(_) if *of == Type::Uuid => {
                let [low, high] = self.for_manifest(of, length);
                let is_exact = low.is_some() && low == high;
                let statistics = new(low.zip(high).map(|(low, high)| [low.into(), high.into()]), nulls);
                Statistics::FixedLenByteArray(statistics.with_min_is_exact(is_exact).with_max_is_exact(is_exact))
            }
            Storage::Fixed(length) => {
                let fixed = |value: &Literal| match value {
                    Literal::Decimal(number) => last_bytes(&number.to_be_bytes(), length).to_vec().into(),
                    other => other.to_bytes(of).into(),
                };
                Statistics::FixedLenByteArray(new(both.map(|it| it.map(fixed)), nulls))
            }
            Storage::Variable => {
                let [low, high] = self.for_manifest(of, length);
                let short = low.zip(high).map(<[_; 2]>::from);
                let is_exact = short.is_some() && short.clone().map(|it| it.map(Literal::Bytes)) == self.0;
                let statistics = new(short.map(|it| it.map(ByteArray::from)), nulls);
                Statistics::ByteArray(statistics.with_min_is_exact(is_exact).with_max_is_exact(is_exact))
            }
        }
    }
}

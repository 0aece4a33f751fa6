//! Single values outside of rows, for partitions and bounds, and their bytes (appendix D of the specification).

use crate::Type;
use std::cmp::Ordering;

/// A primitive value. Values of one type have the order of the specification, in which -0.0 precedes 0.0.
#[derive(Clone, Debug, Default)]
pub enum Literal {
    /// Null.
    #[default]
    Null,
    /// A boolean.
    Boolean(bool),
    /// An int, a long, a date, a time or a timestamp.
    Integer(i64),
    /// A float or a double. All NaNs are equal.
    Float(f64),
    /// The unscaled number of a decimal.
    Decimal(i128),
    /// A string, a UUID or other bytes.
    Bytes(Vec<u8>),
}

impl Literal {
    /// Returns its bytes as a bound of a column with this type.
    pub fn to_bytes(&self, of: &Type) -> Vec<u8> {
        match (self, of) {
            (Self::Null, _) => Vec::new(),
            (Self::Boolean(value), _) => vec![u8::from(*value)],
            (Self::Integer(value), Type::Int | Type::Date) => (*value as i32).to_le_bytes().into(),
            (Self::Integer(value), _) => value.to_le_bytes().into(),
            (Self::Float(value), Type::Float) => (*value as f32).to_le_bytes().into(),
            (Self::Float(value), _) => value.to_le_bytes().into(),
            (Self::Decimal(value), _) => last_bytes(&value.to_be_bytes(), shortest_length(*value)).into(),
            (Self::Bytes(bytes), _) => bytes.clone(),
        }
    }

    /// Reads a bound, also one that was written before the column was widened to this type.
    pub fn from_bytes(bytes: &[u8], of: &Type) -> Option<Self> {
        let narrow = <[u8; 4]>::try_from(bytes);
        Some(match (of, narrow) {
            (Type::Struct(_) | Type::List(_) | Type::Map(_), _) => return None,
            (Type::Boolean, _) => Self::Boolean(*bytes.first()? != 0),
            (Type::Decimal { .. }, _) => Self::Decimal(decimal_from_bytes(bytes)?),
            (Type::String | Type::Uuid | Type::Fixed(_) | Type::Binary, _) => Self::Bytes(bytes.into()),
            (Type::Float | Type::Double, Ok(narrow)) => Self::Float(f32::from_le_bytes(narrow).into()),
            (Type::Float | Type::Double, _) => Self::Float(f64::from_le_bytes(bytes.try_into().ok()?)),
            (_, Ok(narrow)) => Self::Integer(i32::from_le_bytes(narrow).into()),
            _ => Self::Integer(i64::from_le_bytes(bytes.try_into().ok()?)),
        })
    }

    pub(crate) const fn is_nan(&self) -> bool {
        matches!(self, Self::Float(value) if value.is_nan())
    }

    const fn rank(&self) -> u8 {
        match self {
            Self::Null => 0,
            Self::Boolean(value) => 1 + *value as u8,
            Self::Integer(_) => 3,
            Self::Float(value) => 4 + value.is_nan() as u8,
            Self::Decimal(_) => 6,
            Self::Bytes(_) => 7,
        }
    }
}

impl Ord for Literal {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Integer(a), Self::Integer(b)) => a.cmp(b),
            (Self::Float(a), Self::Float(b)) if !a.is_nan() && !b.is_nan() => a.total_cmp(b),
            (Self::Decimal(a), Self::Decimal(b)) => a.cmp(b),
            (Self::Bytes(a), Self::Bytes(b)) => a.cmp(b),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for Literal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Literal {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Literal {}

/// Returns bounds for the UUIDs from `low` to `high` that hold for all readers, if there are any. Java compares the two
/// halves of a UUID as signed numbers, and the others compare its bytes.
pub(crate) fn uuid_bounds(low: &[u8], high: &[u8]) -> Option<[Vec<u8>; 2]> {
    if low == high {
        return Some([low.into(), high.into()]);
    }
    let first_half = |uuid: &[u8]| uuid.first_chunk().copied().map(u64::from_be_bytes);
    let (below, above) = (first_half(low)?.checked_sub(1)?, first_half(high)?.checked_add(1)?);
    (below >> 63 == above >> 63).then(|| [below, above].map(|half| (u128::from(half) << 64).to_be_bytes().into()))
}

/// Reads a big-endian number in two's complement. Returns `None` if it has no bytes or exceeds 128 bits.
pub fn decimal_from_bytes(bytes: &[u8]) -> Option<i128> {
    let (first, rest) = bytes.split_first()?;
    let mut number = i128::from(first.cast_signed());
    for &byte in rest {
        if (number << 8) >> 8 != number {
            return None;
        }
        number = number << 8 | i128::from(byte);
    }
    Some(number)
}

/// Returns the number of bytes that a number needs in two's complement.
pub(crate) const fn shortest_length(number: i128) -> usize {
    (128 - (number ^ number >> 127).leading_zeros() as usize) / 8 + 1
}

/// Returns the largest unscaled number of a decimal.
pub(crate) const fn largest_decimal(precision: u32) -> i128 {
    10_i128.saturating_pow(precision) - 1
}

/// Returns the number of bytes that all decimals of a precision fit in.
pub(crate) const fn decimal_length(precision: u32) -> usize {
    shortest_length(largest_decimal(precision))
}

#[inline]
pub(crate) const fn last_bytes(bytes: &[u8], count: usize) -> &[u8] {
    bytes.split_at(bytes.len().saturating_sub(count)).1
}

/// Returns the first characters of a string, or the first bytes of another type.
pub(crate) fn prefix<'a>(bytes: &'a [u8], of: &Type, count: usize) -> &'a [u8] {
    let mut starts = bytes.iter().enumerate().filter(|(_, byte)| **byte & 0xc0 != 0x80);
    let end = if matches!(of, Type::String) { starts.nth(count).map_or(bytes.len(), |it| it.0) } else { count };
    bytes.get(..end).unwrap_or(bytes)
}

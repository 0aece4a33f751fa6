//! The functions that derive the value of a partition field from a column.

use crate::literal::{decimal_length, largest_decimal, last_bytes, prefix, shortest_length};
use crate::{Cell, Literal, Rows, Type};
use json_scan::calendar::Date;
use serde::{Deserialize, Serialize};
use std::fmt;

const HOUR_MICROS: i64 = 3_600_000_000;

/// A partition transform. It is displayed as in table metadata, such as `bucket[16]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Transform {
    /// The value itself.
    Identity,
    /// A hash of the value, modulo this number.
    Bucket(u32),
    /// A number rounded down to a multiple of this width, or this many characters or bytes.
    Truncate(u32),
    /// Years since 1970.
    Year,
    /// Months since 1970.
    Month,
    /// Days since 1970.
    Day,
    /// Hours since 1970.
    Hour,
    /// Always null.
    Void,
    /// A transform of a later specification. Nothing can be written with it.
    Unknown(String),
}

impl fmt::Display for Transform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bucket(number) | Self::Truncate(number) => write!(f, "{}[{number}]", self.name()),
            _ => f.write_str(self.name()),
        }
    }
}

impl From<Transform> for String {
    fn from(transform: Transform) -> Self {
        transform.to_string()
    }
}

impl From<String> for Transform {
    fn from(text: String) -> Self {
        let name = text.to_ascii_lowercase();
        let number = |start: &str| {
            name.strip_prefix(start)?.strip_suffix(']')?.parse::<u32>().ok().filter(|it| it.cast_signed() > 0)
        };
        let plain = [Self::Identity, Self::Year, Self::Month, Self::Day, Self::Hour, Self::Void];
        (plain.into_iter().find(|it| it.name() == name))
            .or(number("bucket[").map(Self::Bucket))
            .or(number("truncate[").map(Self::Truncate))
            .unwrap_or(Self::Unknown(text))
    }
}

impl Transform {
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Identity => "identity",
            Self::Bucket(_) => "bucket",
            Self::Truncate(_) => "truncate",
            Self::Year => "year",
            Self::Month => "month",
            Self::Day => "day",
            Self::Hour => "hour",
            Self::Void => "void",
            Self::Unknown(text) => text,
        }
    }

    /// Returns true if its results are periods of time.
    pub const fn is_of_time(&self) -> bool {
        matches!(self, Self::Year | Self::Month | Self::Day | Self::Hour)
    }

    /// Returns the period with a time in milliseconds, if its results are periods.
    pub fn period_of(&self, time_ms: i64) -> Option<i64> {
        self.is_of_time().then(|| self.of_integer(time_ms.saturating_mul(1000), &Type::Timestamp))
    }

    /// Returns the type of its results, or `None` if it does not apply to the type.
    pub fn result_type(&self, source: &Type) -> Option<Type> {
        match (self, source) {
            _ if !source.is_primitive() => None,
            (Self::Bucket(0) | Self::Truncate(0), _)
            | (Self::Bucket(_), Type::Boolean | Type::Float | Type::Double) => None,
            (Self::Identity | Self::Void, _)
            | (Self::Truncate(_), Type::Int | Type::Long | Type::String | Type::Binary) => Some(source.clone()),
            // A manifest must have room for the result of the lowest value.
            (Self::Truncate(width), Type::Decimal { precision, .. }) => {
                let lowest = round_down(-largest_decimal(*precision), *width);
                (shortest_length(lowest) <= decimal_length(*precision)).then(|| source.clone())
            }
            (Self::Day, Type::Date | Type::Timestamp | Type::Timestamptz) => Some(Type::Date),
            (Self::Bucket(_), _)
            | (Self::Year | Self::Month, Type::Date | Type::Timestamp | Type::Timestamptz)
            | (Self::Hour, Type::Timestamp | Type::Timestamptz) => Some(Type::Int),
            _ => None,
        }
    }

    /// Sets `result`, and reuses its memory. The transform must apply to the type.
    pub(crate) fn apply(&self, rows: &Rows, cell: Cell, source: &Type, result: &mut Literal) {
        *result = match (self, cell) {
            (Self::Void, _) | (_, Cell::Null | Cell::Nested(_)) => Literal::Null,
            (_, Cell::Boolean(value)) => Literal::Boolean(value),
            (_, Cell::Float(value)) => Literal::Float(value),
            (_, Cell::Integer(value)) => Literal::Integer(self.of_integer(value, source)),
            (_, Cell::Bytes(span)) if matches!(source, Type::Decimal { .. }) => {
                rows.decimal(span).map_or(Literal::Null, |value| self.of_decimal(value))
            }
            (Self::Bucket(count), Cell::Bytes(span)) => Literal::Integer(bucket(rows.bytes(span), *count)),
            (_, Cell::Bytes(span)) => {
                let mut bytes = if let Literal::Bytes(bytes) = std::mem::take(result) { bytes } else { Vec::new() };
                match self {
                    Self::Truncate(width) => prefix(rows.bytes(span), source, *width as usize).clone_into(&mut bytes),
                    _ => rows.bytes(span).clone_into(&mut bytes),
                }
                Literal::Bytes(bytes)
            }
        };
    }

    fn of_integer(&self, value: i64, source: &Type) -> i64 {
        let day = || if matches!(source, Type::Date) { value } else { value.div_euclid(24 * HOUR_MICROS) };
        match *self {
            Self::Bucket(count) => bucket(&value.to_le_bytes(), count),
            // The lowest numbers of a type wrap around, as they do in Java's readers.
            Self::Truncate(width) if matches!(source, Type::Int) => (round_down(value.into(), width) as i32).into(),
            Self::Truncate(width) => round_down(value.into(), width) as i64,
            Self::Year => month_of(day()).div_euclid(12),
            Self::Month => month_of(day()),
            Self::Day => day(),
            // The infinite timestamps of databases exceed an int. They must stay in order, so that ranges find them.
            Self::Hour => value.div_euclid(HOUR_MICROS).clamp(i32::MIN.into(), i32::MAX.into()),
            _ => value,
        }
    }

    fn of_decimal(&self, value: i128) -> Literal {
        match *self {
            Self::Bucket(count) => {
                Literal::Integer(bucket(last_bytes(&value.to_be_bytes(), shortest_length(value)), count))
            }
            Self::Truncate(width) => Literal::Decimal(round_down(value, width)),
            _ => Literal::Decimal(value),
        }
    }
}

fn round_down(value: i128, width: u32) -> i128 {
    value.wrapping_sub(value.rem_euclid(width.into()))
}

/// Returns the months since 1970 for the days since 1970.
fn month_of(day: i64) -> i64 {
    let date = Date::from_days(day);
    (date.year() - 1970) * 12 + date.month() - 1
}

fn bucket(bytes: &[u8], count: u32) -> i64 {
    ((murmur3(bytes) & 0x7fff_ffff) % count).into()
}

/// The 32-bit Murmur3 hash for x86, with the seed 0.
#[inline]
fn murmur3(bytes: &[u8]) -> u32 {
    let scramble = |word: u32| word.wrapping_mul(0xcc9e_2d51).rotate_left(15).wrapping_mul(0x1b87_3593);
    let (words, tail) = bytes.as_chunks::<4>();
    let mut hash = 0_u32;
    for word in words {
        hash = (hash ^ scramble(u32::from_le_bytes(*word))).rotate_left(13).wrapping_mul(5).wrapping_add(0xe654_6b64);
    }
    hash ^= scramble(tail.iter().rfold(0, |word, byte| word << 8 | u32::from(*byte))) ^ bytes.len() as u32;
    hash = (hash ^ hash >> 16).wrapping_mul(0x85eb_ca6b);
    hash = (hash ^ hash >> 13).wrapping_mul(0xc2b2_ae35);
    hash ^ hash >> 16
}

//! Converts decimals between their digits and their bytes, without rounding. Those of up to 38 digits need no allocation.

use super::binary::{Input, Prefix, write_long};
use crate::ValueError;
use num_bigint::BigInt;
use std::iter::repeat_n;

/// The most bytes of a decimal without its padding. The time for a conversion grows with their square.
const BYTES: usize = 512;
/// The most digits that so many bytes can mean.
const DIGITS: usize = 1233;

#[cold]
fn too_long() -> ValueError {
    ValueError::new(format!("a decimal has more than {BYTES} bytes"))
}

/// A decimal in a payload.
pub struct Stored<'a> {
    /// The number without its point, in big-endian two's complement.
    unscaled: &'a [u8],
    scale: i64,
}

impl<'a> Stored<'a> {
    /// Reads a `decimal`, whose scale is that of the schema.
    pub fn new(bytes: &'a [u8], scale: i64) -> Result<Self, ValueError> {
        let unscaled = without_padding(bytes);
        if unscaled.len() > BYTES { Err(too_long()) } else { Ok(Self { unscaled, scale }) }
    }

    /// Reads a `big-decimal`, which has its own scale.
    pub fn big(bytes: &'a [u8]) -> Result<Self, ValueError> {
        let mut input = Input(bytes);
        let decimal = Self::new(input.prefixed()?, input.int()?.into())?;
        if input.0.is_empty() { Ok(decimal) } else { Err(ValueError::new("bytes follow the scale of a big-decimal")) }
    }

    /// Appends it as a JSON string. It has an exponent if the scale is negative or very large.
    pub fn write_json(&self, json: &mut Vec<u8>) {
        let is_negative = self.unscaled.first().is_some_and(|first| *first >= 0x80);
        let (mut buffer, long);
        let digits = if self.unscaled.len() <= 16 {
            let number = self.unscaled.iter().fold(-i128::from(is_negative), |sum, byte| sum << 8 | i128::from(*byte));
            buffer = itoa::Buffer::new();
            buffer.format(number.unsigned_abs()).as_bytes()
        } else {
            long = BigInt::from_signed_bytes_be(self.unscaled).magnitude().to_string();
            long.as_bytes()
        };
        json.extend_from_slice(if is_negative { b"\"-" } else { b"\"" });
        match usize::try_from(self.scale) {
            Ok(0) => json.extend_from_slice(digits),
            Ok(scale @ ..=DIGITS) => {
                let (whole, fraction) = digits.split_at(digits.len().saturating_sub(scale));
                json.extend_from_slice(if whole.is_empty() { b"0" } else { whole });
                json.push(b'.');
                json.extend(repeat_n(b'0', scale - fraction.len()));
                json.extend_from_slice(fraction);
            }
            _ => json.extend(digits.iter().copied().chain(format!("E{:+}", -self.scale).bytes())),
        }
        json.push(b'"');
    }
}

fn without_padding(mut bytes: &[u8]) -> &[u8] {
    while let [0, ..0x80, ..] | [0xff, 0x80..=0xff, ..] = bytes {
        bytes.split_off_first();
    }
    bytes
}

/// A decimal in JSON.
pub struct Written<'a> {
    is_negative: bool,
    whole: &'a [u8],
    fraction: &'a [u8],
    /// The scale that all these digits have.
    scale: i64,
}

impl<'a> Written<'a> {
    /// Reads a text such as `-12.30` or `1.2e3`.
    pub fn parse(text: &'a [u8]) -> Option<Self> {
        let split = |text: &'a [u8], separators: &[u8]| {
            let (before, rest) = text.split_at(text.iter().position(|byte| separators.contains(byte))?);
            Some((before, rest.get(1..)?))
        };
        let unsigned = text.strip_prefix(b"-").or_else(|| text.strip_prefix(b"+")).unwrap_or(text);
        let (mantissa, exponent) = split(unsigned, b"eE").unwrap_or((unsigned, b"0"));
        let (whole, fraction) = split(mantissa, b".").unwrap_or((mantissa, b""));
        let scale = i64::try_from(fraction.len()).ok()?.checked_sub(str::from_utf8(exponent).ok()?.parse().ok()?)?;
        let is_valid = whole.len() + fraction.len() > 0 && whole.iter().chain(fraction).all(u8::is_ascii_digit);
        is_valid.then_some(Self { is_negative: text.starts_with(b"-"), whole, fraction, scale })
    }

    /// Appends a `big-decimal`.
    pub fn write_big(&self, out: &mut Vec<u8>) -> Result<(), ValueError> {
        let scale = i32::try_from(self.scale).map_err(|_| ValueError::new("the exponent of a decimal is too large"))?;
        let prefix = Prefix::reserve(out);
        self.write(u32::MAX, self.scale, None, out)?;
        let length = prefix.following(out);
        prefix.set(length, out);
        write_long(scale.into(), out);
        Ok(())
    }

    /// Appends the unscaled number, in `size` bytes or in as few as possible. The size must suffice for the precision.
    pub fn write(&self, precision: u32, scale: i64, size: Option<usize>, out: &mut Vec<u8>) -> Result<(), ValueError> {
        let digits = self.whole.iter().chain(self.fraction).copied().skip_while(|digit| *digit == b'0');
        let given = digits.clone().count();
        let shift = if given == 0 { 0 } else { i128::from(scale) - i128::from(self.scale) };
        let count = usize::try_from((given as i128 + shift).max(0)).unwrap_or(usize::MAX);
        if digits.clone().skip(count).any(|digit| digit != b'0') {
            return Err(ValueError::new(format!("the decimal has more than {scale} digits after the point")));
        } else if count > DIGITS.min(precision as usize) {
            let most = DIGITS.min(precision as usize);
            return Err(ValueError::new(format!("the decimal has more than {most} digits at the scale {scale}")));
        }
        let digits = digits.map(|digit| digit - b'0').chain(std::iter::repeat(0)).take(count);
        let (short, long);
        let bytes = if count <= 38 {
            let number = digits.fold(0, |sum, digit| sum * 10 + i128::from(digit));
            short = if self.is_negative { -number } else { number }.to_be_bytes();
            without_padding(&short)
        } else {
            let sign = if self.is_negative { num_bigint::Sign::Minus } else { num_bigint::Sign::Plus };
            long = BigInt::from_radix_be(sign, &Vec::from_iter(digits), 10).unwrap_or_default().to_signed_bytes_be();
            &long
        };
        let padding = size.map_or(Some(0), |size| size.checked_sub(bytes.len())).filter(|_| bytes.len() <= BYTES);
        out.extend(repeat_n(if self.is_negative && given > 0 { 0xff } else { 0 }, padding.ok_or_else(too_long)?));
        out.extend_from_slice(bytes);
        Ok(())
    }
}

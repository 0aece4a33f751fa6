//! The numbers, lengths and blocks of Avro's binary encoding.

use super::model::{Enum, Union};
use crate::{TypeId, ValueError};

/// The bytes of a payload that are not read yet.
#[derive(Clone, Copy, Debug)]
pub struct Input<'a>(pub &'a [u8]);

#[cold]
fn ends_early() -> ValueError {
    ValueError::new("the bytes end before the value does")
}

#[cold]
pub(super) fn not_utf8() -> ValueError {
    ValueError::new("a string is not valid UTF-8")
}

impl<'a> Input<'a> {
    /// Reads a `long`.
    #[inline(always)]
    pub fn long(&mut self) -> Result<i64, ValueError> {
        let zigzag = match *self.0 {
            [byte @ ..0x80, ref rest @ ..] => {
                self.0 = rest;
                u64::from(byte)
            }
            _ => self.varint()?,
        };
        Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
    }

    #[inline]
    fn varint(&mut self) -> Result<u64, ValueError> {
        let (mut sum, mut shift) = (0, 0);
        while let Some((&byte, rest)) = self.0.split_first() {
            if shift == 63 && byte > 1 {
                return Err(ValueError::new("a number has more than 64 bits"));
            }
            (self.0, sum, shift) = (rest, sum | u64::from(byte & 0x7f) << shift, shift + 7);
            if byte < 0x80 {
                return Ok(sum);
            }
        }
        Err(ends_early())
    }

    /// Reads an `int`.
    #[inline]
    pub fn int(&mut self) -> Result<i32, ValueError> {
        i32::try_from(self.long()?).map_err(|_| ValueError::new("an int has more than 32 bits"))
    }

    /// Reads a length, or the position of a symbol or a branch.
    #[inline(always)]
    pub fn length(&mut self) -> Result<usize, ValueError> {
        usize::try_from(self.long()?).map_err(|_| ValueError::new("a length or an index is negative"))
    }

    /// Reads so many bytes.
    #[inline(always)]
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], ValueError> {
        self.0.split_off(..length).ok_or_else(ends_early)
    }

    /// Reads `N` bytes.
    #[inline]
    pub fn fixed<const N: usize>(&mut self) -> Result<[u8; N], ValueError> {
        self.take(N)?.try_into().map_err(|_| ends_early())
    }

    /// Reads bytes that follow their length.
    #[inline(always)]
    pub fn prefixed(&mut self) -> Result<&'a [u8], ValueError> {
        let length = self.length()?;
        self.take(length)
    }

    /// Reads a `string`, and checks that it is UTF-8.
    #[inline(always)]
    pub fn string(&mut self) -> Result<&'a [u8], ValueError> {
        let text = self.prefixed()?;
        if text.is_ascii() || str::from_utf8(text).is_ok() { Ok(text) } else { Err(not_utf8()) }
    }

    /// Reads the symbol of an enum.
    #[inline(always)]
    pub fn symbol<'e>(&mut self, choice: &'e Enum) -> Result<&'e String, ValueError> {
        choice.symbols.get(self.length()?).ok_or_else(|| ValueError::new("the enum has no symbol with this index"))
    }

    /// Reads the index of a union's branch, and returns it with the type.
    #[inline(always)]
    pub fn branch(&mut self, union: &Union) -> Result<(usize, TypeId), ValueError> {
        let index = self.length()?;
        match union.branches.get(index) {
            Some(id) => Ok((index, *id)),
            None => Err(ValueError::new("the union has no branch with this index")),
        }
    }

    /// Fails unless all bytes are read.
    #[inline]
    pub fn end(self) -> Result<(), ValueError> {
        match self.0.len() {
            0 => Ok(()),
            left => Err(ValueError::new(format!("{left} bytes follow the end of the value"))),
        }
    }
}

/// The position in the blocks of an array or a map.
#[derive(Default)]
pub struct Blocks {
    /// The elements that are left in this block.
    left: u64,
    /// The bytes that follow this block, if it states its size.
    after: Option<usize>,
}

impl Blocks {
    /// Returns true if an element follows, which the caller must read. A block may claim `empty` more elements than there are bytes.
    #[inline]
    pub fn next(&mut self, input: &mut Input<'_>, empty: usize) -> Result<bool, ValueError> {
        if self.left == 0 {
            let wrong_size = || ValueError::new("a block does not have the size that it states");
            if self.after.take().is_some_and(|after| after != input.0.len()) {
                return Err(wrong_size());
            }
            let count = input.long()?;
            if count < 0 {
                let size = input.length()?;
                self.after = Some(input.0.len().checked_sub(size).ok_or_else(wrong_size)?);
            }
            self.left = count.unsigned_abs();
            if self.left > input.0.len().saturating_add(empty) as u64 {
                return Err(ValueError::new("a block claims more elements than the remaining bytes can have"));
            }
        }
        let has_next = self.left > 0;
        self.left -= u64::from(has_next);
        Ok(has_next)
    }
}

/// Appends an `int` or a `long`.
#[inline(always)]
pub fn write_long(number: i64, out: &mut Vec<u8>) {
    let mut zigzag = (number << 1 ^ number >> 63).cast_unsigned();
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

/// Appends a length, or the position of a symbol or a branch.
#[inline(always)]
pub fn write_length(length: usize, out: &mut Vec<u8>) {
    write_long(length as i64, out);
}

/// Appends bytes after their length.
#[inline(always)]
pub fn write_prefixed(bytes: &[u8], out: &mut Vec<u8>) {
    write_length(bytes.len(), out);
    out.extend_from_slice(bytes);
}

/// The place of a length or a count that is known only after what follows it is written.
#[must_use]
pub(super) struct Prefix(usize);

impl Prefix {
    #[inline]
    pub fn reserve(out: &mut Vec<u8>) -> Self {
        out.push(0);
        Self(out.len() - 1)
    }

    /// Returns the number of bytes after it.
    #[inline]
    pub fn following(&self, out: &[u8]) -> usize {
        out.len() - self.0 - 1
    }

    #[inline]
    pub fn set(self, number: usize, out: &mut Vec<u8>) {
        match out.get_mut(self.0) {
            Some(place) if number < 64 => *place = (number as u8) << 1,
            _ => {
                let end = out.len();
                write_length(number, out);
                let length = out.len() - end;
                out.remove(self.0);
                out.get_mut(self.0..).unwrap_or_default().rotate_right(length);
            }
        }
    }
}

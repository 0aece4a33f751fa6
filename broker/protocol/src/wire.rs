//! Reads and writes Kafka's primitive types wherever kafka-protocol does not: in headers, in the checks of untrusted
//! bytes, in responses that are written in parts, and in the records of coordinators and of Kafka's metadata log.

use bytes::{BufMut, BytesMut};
use thiserror::Error;
use uuid::Uuid;

/// The reason why bytes cannot be decoded. `at` is the position of the error from the beginning of the bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum WireError {
    /// The bytes end too early.
    #[error("{need} bytes are needed at byte {at}, but only {have} are left")]
    Short {
        /// The position.
        at: usize,
        /// The number of bytes that are needed.
        need: usize,
        /// The number of bytes that are left.
        have: usize,
    },
    /// A length is negative and not −1.
    #[error("length {length} at byte {at} is negative")]
    Negative {
        /// The position.
        at: usize,
        /// The length.
        length: i64,
    },
    /// A variable-length integer has more than five bytes.
    #[error("the number at byte {at} is too long")]
    Varint {
        /// The position.
        at: usize,
    },
    /// An array has a length that exceeds the remaining bytes.
    #[error("an array of {count} elements at byte {at} does not fit into {have} bytes")]
    Count {
        /// The position.
        at: usize,
        /// The length of the array.
        count: usize,
        /// The number of bytes that are left.
        have: usize,
    },
    /// A field that is not nullable is null.
    #[error("null at byte {at}")]
    Null {
        /// The position.
        at: usize,
    },
    /// The length of a tagged field does not match its type.
    #[error("tagged field {tag} at byte {at} has the wrong length")]
    Tag {
        /// The position.
        at: usize,
        /// The tag.
        tag: u32,
    },
    /// The decoded message would take too much memory.
    #[error("the decoded message would take more than {limit} bytes")]
    TooLarge {
        /// The limit.
        limit: usize,
    },
    /// A string is not valid UTF-8.
    #[error("text at byte {at} is not UTF-8")]
    Text {
        /// The position.
        at: usize,
    },
}

/// Reads untrusted bytes from a position on. Every method fails with [`WireError::Short`] if the bytes end too early.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
    flexible: bool,
}

impl<'a> Reader<'a> {
    /// Creates a reader at the beginning of the bytes, for a version that is not flexible.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0, flexible: false }
    }

    /// Sets whether lengths are compact and structs end with tagged fields (KIP-482).
    #[must_use]
    pub const fn flexible(self, flexible: bool) -> Self {
        Self { flexible, ..self }
    }

    /// Returns the number of bytes that have been read.
    pub const fn at(&self) -> usize {
        self.at
    }

    /// Returns the number of bytes that are left.
    pub const fn left(&self) -> usize {
        self.bytes.len() - self.at
    }

    /// Reads `count` bytes.
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], WireError> {
        let have = self.left();
        let taken = self.at.checked_add(count).and_then(|end| self.bytes.get(self.at..end));
        let taken = taken.ok_or(WireError::Short { at: self.at, need: count, have })?;
        self.at += count;
        Ok(taken)
    }

    /// Reads `N` bytes as an array.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let at = self.at;
        let have = self.left();
        self.take(N)?.first_chunk().copied().ok_or(WireError::Short { at, need: N, have })
    }

    /// Reads an INT8.
    pub fn i8(&mut self) -> Result<i8, WireError> {
        Ok(i8::from_be_bytes(self.array()?))
    }

    /// Reads an INT16.
    pub fn i16(&mut self) -> Result<i16, WireError> {
        Ok(i16::from_be_bytes(self.array()?))
    }

    /// Reads an INT32.
    pub fn i32(&mut self) -> Result<i32, WireError> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    /// Reads an INT64.
    pub fn i64(&mut self) -> Result<i64, WireError> {
        Ok(i64::from_be_bytes(self.array()?))
    }

    /// Reads a UUID.
    pub fn uuid(&mut self) -> Result<Uuid, WireError> {
        Ok(Uuid::from_bytes(self.array()?))
    }

    /// Reads an UNSIGNED_VARINT of at most five bytes.
    pub fn varint(&mut self) -> Result<u32, WireError> {
        let at = self.at;
        let mut value = 0_u32;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.array()?;
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(WireError::Varint { at })
    }

    /// Reads the length of a string. Returns `None` for null.
    pub fn string_length(&mut self) -> Result<Option<usize>, WireError> {
        self.length_or(|reader| reader.i16().map(i64::from))
    }

    /// Reads the length of an array or of bytes. Returns `None` for null.
    pub fn nullable_length(&mut self) -> Result<Option<usize>, WireError> {
        self.length_or(|reader| reader.i32().map(i64::from))
    }

    /// Reads the length of an array or of bytes that are not null. It may exceed the remaining bytes, so the caller must
    /// not reserve memory for it.
    pub fn length(&mut self) -> Result<usize, WireError> {
        let at = self.at;
        self.nullable_length()?.ok_or(WireError::Null { at })
    }

    /// Reads a compact length, which is the length plus one, or else a fixed one. In both, −1 means null.
    fn length_or(&mut self, fixed: fn(&mut Self) -> Result<i64, WireError>) -> Result<Option<usize>, WireError> {
        let at = self.at;
        match if self.flexible { i64::from(self.varint()?) - 1 } else { fixed(self)? } {
            -1 => Ok(None),
            length => usize::try_from(length).map(Some).map_err(|_| WireError::Negative { at, length }),
        }
    }

    /// Reads a string that may be null.
    pub fn nullable_string(&mut self) -> Result<Option<&'a str>, WireError> {
        let Some(length) = self.string_length()? else { return Ok(None) };
        let at = self.at;
        std::str::from_utf8(self.take(length)?).map(Some).map_err(|_| WireError::Text { at })
    }

    /// Reads a string that is not null.
    pub fn string(&mut self) -> Result<&'a str, WireError> {
        let at = self.at;
        self.nullable_string()?.ok_or(WireError::Null { at })
    }

    /// Reads bytes that are not null.
    pub fn bytes(&mut self) -> Result<&'a [u8], WireError> {
        let length = self.length()?;
        self.take(length)
    }

    /// Reads the tagged fields at the end of a struct, each when the iterator gets to it. There are none unless the
    /// version is flexible. The caller must stop at the first error.
    pub fn tagged_fields(&mut self) -> Result<impl Iterator<Item = Result<(u32, &'a [u8]), WireError>>, WireError> {
        let count = if self.flexible { self.varint()? } else { 0 };
        Ok((0..count).map(|_| {
            let (tag, length) = (self.varint()?, self.varint()?);
            Ok((tag, self.take(length as usize)?))
        }))
    }

    /// Skips the tagged fields at the end of a struct.
    pub fn skip_tagged_fields(&mut self) -> Result<(), WireError> {
        self.tagged_fields()?.try_for_each(|field| field.map(drop))
    }
}

/// Writes an UNSIGNED_VARINT.
pub fn put_varint(out: &mut BytesMut, mut value: u32) {
    while value >= 0x80 {
        out.put_u8((value as u8 & 0x7f) | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

/// Writes the length of an array: compact in flexible versions, otherwise as an INT32.
pub fn put_length(out: &mut BytesMut, flexible: bool, length: usize) {
    if flexible {
        put_varint(out, u32::try_from(length + 1).unwrap_or(u32::MAX));
    } else {
        out.put_i32(i32::try_from(length).unwrap_or(i32::MAX));
    }
}

/// Writes a string that is not null: with a compact length in flexible versions, otherwise with an INT16.
pub fn put_text(out: &mut BytesMut, flexible: bool, text: &str) {
    if flexible {
        put_varint(out, u32::try_from(text.len() + 1).unwrap_or(u32::MAX));
        out.put_slice(text.as_bytes());
    } else {
        // Longer strings cannot be encoded. Kafka's names are far shorter.
        let cut = text.get(..text.len().min(i16::MAX as usize)).unwrap_or_default();
        out.put_i16(i16::try_from(cut.len()).unwrap_or(i16::MAX));
        out.put_slice(cut.as_bytes());
    }
}

/// Writes a UUID.
pub fn put_uuid(out: &mut BytesMut, id: Uuid) {
    out.put_slice(id.as_bytes());
}

/// Writes an empty list of tagged fields in flexible versions.
pub fn put_no_tags(out: &mut BytesMut, flexible: bool) {
    if flexible {
        out.put_u8(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_varint_is_read_as_it_was_written() {
        for value in [0, 1, 0x7f, 0x80, 0x3fff, 0x4000, u32::MAX] {
            let mut out = BytesMut::new();
            put_varint(&mut out, value);
            let mut reader = Reader::new(&out);
            assert_eq!(reader.varint(), Ok(value));
            assert_eq!(reader.left(), 0);
        }
    }

    #[test]
    fn a_varint_that_never_ends_is_refused() {
        assert_eq!(Reader::new(&[0xff; 9]).varint(), Err(WireError::Varint { at: 0 }));
    }

    #[test]
    fn lengths_below_minus_one_are_refused() {
        assert_eq!(Reader::new(&[0xff, 0xff]).string_length(), Ok(None));
        assert_eq!(Reader::new(&[0xff, 0xfe]).string_length(), Err(WireError::Negative { at: 0, length: -2 }));
    }
}

//! Encodes Kafka's primitive types in the records of the group coordinator.

use bytes::Bytes;

/// Encodes the fields of a record in order.
#[derive(Debug)]
pub(super) struct Writer {
    bytes: Vec<u8>,
}

impl Writer {
    pub fn new(version: i16) -> Self {
        Self { bytes: version.to_be_bytes().to_vec() }
    }

    /// Creates a writer for a nested struct, which has no version.
    pub const fn bare() -> Self {
        Self { bytes: Vec::new() }
    }

    pub fn i32(&mut self, value: i32) -> &mut Self {
        self.bytes.extend_from_slice(&value.to_be_bytes());
        self
    }

    pub fn i64(&mut self, value: i64) -> &mut Self {
        self.bytes.extend_from_slice(&value.to_be_bytes());
        self
    }

    /// Strings from requests have at most `i16::MAX` bytes, and options limit all others. A longer string is cut at a
    /// character boundary, so that its length is always right.
    pub fn string(&mut self, value: &str) -> &mut Self {
        let value = value.get(..value.floor_char_boundary(i16::MAX as usize)).unwrap_or_default();
        self.bytes.extend_from_slice(&(value.len() as i16).to_be_bytes());
        self.bytes.extend_from_slice(value.as_bytes());
        self
    }

    pub fn compact_string(&mut self, value: &str) -> &mut Self {
        self.varint(value.len() as u64 + 1);
        self.bytes.extend_from_slice(value.as_bytes());
        self
    }

    pub fn compact_nullable(&mut self, value: Option<&str>) -> &mut Self {
        match value {
            Some(value) => self.compact_string(value),
            None => self.varint(0),
        }
    }

    pub fn compact_blob(&mut self, value: &[u8]) -> &mut Self {
        self.varint(value.len() as u64 + 1).raw(value)
    }

    /// Writes the length of a compact array.
    pub fn compact_count(&mut self, count: usize) -> &mut Self {
        self.varint(count as u64 + 1)
    }

    pub fn varint(&mut self, mut value: u64) -> &mut Self {
        while value >= 0x80 {
            self.bytes.push((value as u8) | 0x80);
            value >>= 7;
        }
        self.bytes.push(value as u8);
        self
    }

    pub fn nullable(&mut self, value: Option<&str>) -> &mut Self {
        match value {
            Some(value) => self.string(value),
            None => {
                self.bytes.extend_from_slice(&(-1i16).to_be_bytes());
                self
            }
        }
    }

    pub fn blob(&mut self, value: &[u8]) -> &mut Self {
        self.i32(i32::try_from(value.len()).unwrap_or(i32::MAX));
        self.bytes.extend_from_slice(value);
        self
    }

    pub fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.bytes.extend_from_slice(bytes);
        self
    }

    pub fn done(self) -> Bytes {
        self.bytes.into()
    }
}

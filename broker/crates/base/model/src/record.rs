//! Views of the records of a batch (message format v2). They refer to the bytes of the
//! uncompressed records, without copies or allocations.
//!
//! ```text
//! length           varint   bytes after this field
//! attributes       i8       unused
//! timestamp delta  varlong  from the batch's base timestamp
//! offset delta     varint   from the batch's base offset
//! key length       varint   negative: null      key    bytes
//! value length     varint   negative: null      value  bytes
//! headers count    varint   then for each header: key length varint, key,
//!                           value length varint (negative: null), value
//! ```
//!
//! Invariants:
//! - A [`RecordView`] is well formed, including all of its headers, so reading its parts cannot fail.
//! - Headers keep their order. Several headers can have the same key.
//! - Every length is compared with the bytes that are left before it is used.
//!
//! Source: Kafka's protocol documentation, "Record" and "Record Header".

mod copy;
pub mod encode;
mod varint;

use thiserror::Error;

pub use copy::{NewRecord, OwnedRecord};
pub use varint::{VarintError, read_varint, read_varlong, varint_len, varlong_len, write_varint, write_varlong};

/// The smallest size of a record in bytes, including its length field.
pub const MIN_RECORD_LEN: usize = 7;

/// The mean size up to which records are preloaded. Finding larger ones reads only a small part of their bytes.
const MAX_PRELOADED_LEN: usize = 512;

/// Loads `count` uncompressed records into the processor's cache, unless they are large.
pub fn preload_records(section: &[u8], count: i32) {
    if section.len() / MAX_PRELOADED_LEN < usize::try_from(count).unwrap_or(0) {
        crate::preload(section);
    }
}

/// Why bytes are not valid records.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RecordError {
    /// The bytes end before the last record does.
    #[error("record {index} of {count} is incomplete")]
    Short {
        /// The record's index, from 0.
        index: i32,
        /// The number of records in the batch's header.
        count: i32,
    },
    /// Bytes are left after the last record.
    #[error("{bytes} bytes follow the last of {count} records")]
    Trailing {
        /// The number of bytes.
        bytes: usize,
        /// The number of records in the batch's header.
        count: i32,
    },
    /// A number is not a valid varint.
    #[error("record {index}: {field} is not a valid varint")]
    Varint {
        /// The record's index.
        index: i32,
        /// The field.
        field: &'static str,
    },
    /// A length or a count is negative or larger than the bytes that are left.
    #[error("record {index}: {field} is {value}, but {left} bytes are left")]
    Length {
        /// The record's index.
        index: i32,
        /// The field.
        field: &'static str,
        /// Its value.
        value: i64,
        /// Bytes that are left.
        left: usize,
    },
    /// The record's length is larger than its fields.
    #[error("record {index}: the record length is {bytes} bytes larger than the fields")]
    Slack {
        /// The record's index.
        index: i32,
        /// The number of additional bytes.
        bytes: usize,
    },
    /// The record is too large for its length field.
    #[error("a record of {bytes} bytes is too large to encode")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
}

/// An iterator over the records of a batch. It ends after the first error.
/// Bytes after the last record are an error.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    rest: &'a [u8],
    index: i32,
    count: i32,
    over: bool,
}

impl<'a> Records<'a> {
    /// Creates an iterator over `count` uncompressed records.
    pub const fn new(section: &'a [u8], count: i32) -> Self {
        Self { rest: section, index: 0, count, over: false }
    }

    /// Like [`Self::new`], for a caller that reads all records of a batch that the kernel or another thread has written.
    pub fn preloaded(section: &'a [u8], count: i32) -> Self {
        preload_records(section, count);
        Self::new(section, count)
    }

    /// Checks that all records are valid.
    ///
    /// # Errors
    /// The error of the first record that is not valid.
    pub fn check(mut self) -> Result<(), RecordError> {
        self.try_for_each(|record| record.map(|_| ()))
    }

    /// Returns the smallest and the largest timestamp delta of a batch whose records are all valid, have no time of delivery or expiry, and have the offset deltas 0, 1, 2… For other
    /// batches, and without records, returns `None`. This is faster than the iterator because it creates no views.
    pub fn regular_timestamps(self) -> Option<(i64, i64)> {
        let (mut least, mut largest) = (i64::MAX, i64::MIN);
        let mut section = self.rest;
        for index in self.index..self.count {
            let length = usize::try_from(varint(&mut section)?).ok()?;
            let (record, rest) = section.split_at_checked(length)?;
            let (_, mut record) = record.split_first()?;
            let timestamp_delta = varlong(&mut record)?;
            let offset_delta = varint(&mut record)?;
            nullable(&mut record)?;
            nullable(&mut record)?;
            if offset_delta != index || (record != [0] && Headers::read(record).is_none_or(crate::delivery::has_time)) {
                return None;
            }
            (least, largest) = (least.min(timestamp_delta), largest.max(timestamp_delta));
            section = rest;
        }
        (section.is_empty() && self.count > 0).then_some((least, largest))
    }

    /// Skips the next records as long as they have no headers, and `is_skipped` accepts their key and their value. It stops before a malformed one.
    #[inline]
    pub fn skip_plain(&mut self, is_skipped: impl Fn(Option<&[u8]>, Option<&[u8]>) -> bool) {
        let after_next = |mut section: &'a [u8]| {
            let length = usize::try_from(varint(&mut section)?).ok()?;
            let (record, rest) = section.split_at_checked(length)?;
            let (_, mut record) = record.split_first()?;
            varlong(&mut record)?;
            varint(&mut record)?;
            let (key, value) = (nullable(&mut record)?, nullable(&mut record)?);
            (record == [0] && is_skipped(key, value)).then_some(rest)
        };
        while let Some(rest) = after_next(self.rest).filter(|_| self.index < self.count) {
            (self.rest, self.index) = (rest, self.index + 1);
        }
    }

    fn end(&mut self) -> Option<Result<RecordView<'a>, RecordError>> {
        self.over = true;
        match self.rest.len() {
            0 => None,
            bytes => Some(Err(RecordError::Trailing { bytes, count: self.count })),
        }
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<RecordView<'a>, RecordError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        // `read` returns no reason. `explain` parses an invalid record again to find it, so that
        // valid records are read faster.
        if self.over {
            return None;
        }
        if self.index >= self.count {
            return self.end();
        }
        let Some((view, rest)) = RecordView::read(self.rest) else {
            self.over = true;
            return Some(explain(self.rest, self.index, self.count));
        };
        self.rest = rest;
        self.index += 1;
        Some(Ok(view))
    }

    /// The upper bound is the number of records that fit into the bytes, even if the count is larger.
    fn size_hint(&self) -> (usize, Option<usize>) {
        if self.over {
            return (0, Some(0));
        }
        let announced = usize::try_from(self.count.saturating_sub(self.index)).unwrap_or(0);
        // Plus one for an error.
        (0, Some(announced.min(self.rest.len() / MIN_RECORD_LEN) + 1))
    }
}

/// One record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordView<'a> {
    bytes: &'a [u8],
    timestamp_delta: i64,
    offset_delta: i32,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    headers: Headers<'a>,
}

impl<'a> RecordView<'a> {
    /// Reads the first record of `section`. Returns the record and the remaining bytes.
    #[inline]
    fn read(section: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let mut body = section;
        let length = usize::try_from(varint(&mut body)?).ok()?;
        let (record, rest) = body.split_at_checked(length)?;
        let (_attributes, mut record) = record.split_first()?;
        let timestamp_delta = varlong(&mut record)?;
        let offset_delta = varint(&mut record)?;
        let key = nullable(&mut record)?;
        let value = nullable(&mut record)?;
        let headers = match record {
            [0] => Headers::EMPTY,
            more => Headers::read(more)?,
        };
        let bytes = section.get(..section.len() - rest.len())?;
        Some((Self { bytes, timestamp_delta, offset_delta, key, value, headers }, rest))
    }

    /// Returns all bytes of the record, including its length field.
    pub const fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the encoded key, value and headers, which are the same in every batch.
    #[inline]
    pub(crate) fn content(&self) -> &'a [u8] {
        // `read` has checked the length, the attributes and the two deltas, so none of this can fail.
        let mut rest = self.bytes;
        varint(&mut rest);
        rest.split_off_first();
        varlong(&mut rest);
        varint(&mut rest);
        rest
    }

    /// Returns the timestamp relative to the batch's base timestamp, in milliseconds.
    pub const fn timestamp_delta(&self) -> i64 {
        self.timestamp_delta
    }

    /// Returns the offset relative to the batch's base offset.
    pub const fn offset_delta(&self) -> i32 {
        self.offset_delta
    }

    /// Returns the key, or `None` if it is null.
    pub const fn key(&self) -> Option<&'a [u8]> {
        self.key
    }

    /// Returns the value, or `None` if it is null.
    pub const fn value(&self) -> Option<&'a [u8]> {
        self.value
    }

    /// Returns the headers.
    pub const fn headers(&self) -> Headers<'a> {
        self.headers
    }
}

/// A record's headers, in order. Several headers can have the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Headers<'a> {
    raw: &'a [u8],
    count: u32,
}

impl Default for Headers<'_> {
    fn default() -> Self {
        Self::EMPTY
    }
}

impl<'a> Headers<'a> {
    /// No headers.
    pub const EMPTY: Self = Self { raw: &[0], count: 0 };

    fn read(raw: &'a [u8]) -> Option<Self> {
        let mut left = raw;
        let count = u32::try_from(varint(&mut left)?).ok()?;
        // A header has at least two bytes. Larger counts are rejected before the loop.
        if count as usize > left.len() / 2 {
            return None;
        }
        for _ in 0..count {
            header(&mut left)?;
        }
        left.is_empty().then_some(Self { raw, count })
    }

    /// Returns the encoded headers: the count as a varint, then the headers.
    pub const fn raw(&self) -> &'a [u8] {
        self.raw
    }

    /// Returns the number of headers.
    pub const fn len(&self) -> usize {
        self.count as usize
    }

    /// Returns true if there are no headers.
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns an iterator over the headers.
    pub fn iter(&self) -> HeaderIter<'a> {
        let mut rest = self.raw;
        let _ = varint(&mut rest);
        HeaderIter { rest, left: self.count }
    }

    /// Returns the first header with this key.
    pub fn first(&self, key: &[u8]) -> Option<HeaderView<'a>> {
        self.iter().find(|header| header.key == key)
    }

    /// Returns the last header with this key.
    pub fn last(&self, key: &[u8]) -> Option<HeaderView<'a>> {
        self.iter().filter(|header| header.key == key).last()
    }
}

impl<'a> IntoIterator for Headers<'a> {
    type Item = HeaderView<'a>;
    type IntoIter = HeaderIter<'a>;

    fn into_iter(self) -> HeaderIter<'a> {
        self.iter()
    }
}

/// A header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeaderView<'a> {
    /// The key. It should be UTF-8, but may be any bytes.
    pub key: &'a [u8],
    /// The value, or `None` if it is null.
    pub value: Option<&'a [u8]>,
}

/// An iterator over [`Headers`].
#[derive(Clone, Debug)]
pub struct HeaderIter<'a> {
    rest: &'a [u8],
    left: u32,
}

impl<'a> Iterator for HeaderIter<'a> {
    type Item = HeaderView<'a>;

    fn next(&mut self) -> Option<HeaderView<'a>> {
        self.left = self.left.checked_sub(1)?;
        // `Headers::read` has checked all headers, so this cannot fail.
        header(&mut self.rest)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left as usize, Some(self.left as usize))
    }
}

impl ExactSizeIterator for HeaderIter<'_> {}

#[inline]
fn varint(from: &mut &[u8]) -> Option<i32> {
    read_varint(from).ok()
}

#[inline]
fn varlong(from: &mut &[u8]) -> Option<i64> {
    read_varlong(from).ok()
}

/// Reads a nullable field. As in Kafka, any negative length means null.
#[inline(always)]
fn nullable<'a>(from: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let Ok(length) = usize::try_from(varint(from)?) else { return Some(None) };
    let (bytes, rest) = from.split_at_checked(length)?;
    *from = rest;
    Some(Some(bytes))
}

fn header<'a>(from: &mut &'a [u8]) -> Option<HeaderView<'a>> {
    // Unlike a header's value, its key cannot be null.
    let key = nullable(from)??;
    Some(HeaderView { key, value: nullable(from)? })
}

/// Returns the reason why the first record of `section` is not valid. `index` is the record's index.
#[cold]
#[inline(never)]
fn explain<'a>(section: &'a [u8], index: i32, count: i32) -> Result<RecordView<'a>, RecordError> {
    let mut body = section;
    let length = match read_varint(&mut body) {
        Ok(length) => length,
        Err(VarintError::Truncated) => return Err(RecordError::Short { index, count }),
        Err(VarintError::TooLong) => return Err(RecordError::Varint { index, field: "record length" }),
    };
    let negative = |_| RecordError::Length { index, field: "record length", value: length.into(), left: body.len() };
    let length = usize::try_from(length).map_err(negative)?;
    let record = body.get(..length).ok_or(RecordError::Short { index, count })?;
    let mut from = Cursor { left: record, index };
    from.take(1, "attributes")?;
    from.varlong("timestamp delta")?;
    from.varint("offset delta")?;
    from.nullable("key length")?;
    from.nullable("value length")?;
    from.headers()?;
    Err(RecordError::Slack { index, bytes: from.left.len() })
}

/// Reads the fields of an invalid record to find the reason.
struct Cursor<'a> {
    left: &'a [u8],
    index: i32,
}

impl Cursor<'_> {
    fn varint(&mut self, field: &'static str) -> Result<i32, RecordError> {
        read_varint(&mut self.left).map_err(|_| RecordError::Varint { index: self.index, field })
    }

    fn varlong(&mut self, field: &'static str) -> Result<i64, RecordError> {
        read_varlong(&mut self.left).map_err(|_| RecordError::Varint { index: self.index, field })
    }

    fn take(&mut self, length: i32, field: &'static str) -> Result<(), RecordError> {
        let wrong = RecordError::Length { index: self.index, field, value: length.into(), left: self.left.len() };
        let after = usize::try_from(length).ok().and_then(|length| self.left.get(length..));
        self.left = after.ok_or(wrong)?;
        Ok(())
    }

    fn nullable(&mut self, field: &'static str) -> Result<(), RecordError> {
        match self.varint(field)? {
            ..0 => Ok(()),
            length => self.take(length, field),
        }
    }

    fn headers(&mut self) -> Result<(), RecordError> {
        let field = "headers count";
        let value = self.varint(field)?.into();
        if value < 0 || value > (self.left.len() / 2) as i64 {
            return Err(RecordError::Length { index: self.index, field, value, left: self.left.len() });
        }
        for _ in 0..value {
            let length = self.varint("header key length")?;
            self.take(length, "header key length")?;
            self.nullable("header value length")?;
        }
        Ok(())
    }
}

//! Encodes records.

use super::{Headers, RecordError, RecordView, header, varint_len, varlong_len, write_varint, write_varlong};

/// The headers of a record to encode.
#[derive(Clone, Copy, Debug)]
pub enum HeaderSource<'a> {
    /// No headers.
    None,
    /// Encoded headers, which are copied.
    Encoded(Headers<'a>),
    /// Encoded headers without their count, as plugins have them.
    Uncounted(UncountedHeaders<'a>),
    /// Pairs of a key and a value.
    Pairs(&'a [(&'a [u8], Option<&'a [u8]>)]),
}

/// Encoded headers that were checked, and their number.
#[derive(Clone, Copy, Debug)]
pub struct UncountedHeaders<'a>(&'a [u8], usize);

impl<'a> HeaderSource<'a> {
    /// Checks encoded headers that follow each other without a count. Returns `None` if they are malformed.
    #[inline]
    pub fn uncounted(bytes: &'a [u8]) -> Option<Self> {
        let (mut left, mut count) = (bytes, 0);
        while !left.is_empty() {
            str::from_utf8(header(&mut left)?.key).ok()?;
            count += 1;
        }
        Some(Self::Uncounted(UncountedHeaders(bytes, count)))
    }

    /// Returns the keys and the values.
    pub fn to_pairs(self) -> Vec<(&'a [u8], Option<&'a [u8]>)> {
        match self {
            Self::None => Vec::new(),
            Self::Encoded(headers) => headers.iter().map(|header| (header.key, header.value)).collect(),
            Self::Uncounted(UncountedHeaders(mut left, _)) => {
                std::iter::from_fn(|| header(&mut left)).map(|it| (it.key, it.value)).collect()
            }
            Self::Pairs(pairs) => pairs.to_vec(),
        }
    }
}

impl<'a> From<Headers<'a>> for HeaderSource<'a> {
    fn from(headers: Headers<'a>) -> Self {
        Self::Encoded(headers)
    }
}

/// The fields of a record to encode.
#[derive(Clone, Copy, Debug)]
pub struct RecordParts<'a> {
    /// The offset relative to the batch's base offset.
    pub offset_delta: i32,
    /// The timestamp relative to the batch's base timestamp, in milliseconds.
    pub timestamp_delta: i64,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value.
    pub value: Option<&'a [u8]>,
    /// The headers.
    pub headers: HeaderSource<'a>,
}

/// Appends an encoded record to `out`. Appends nothing if it fails.
///
/// # Errors
/// [`RecordError::TooLarge`] if the record is too large for its 31-bit length.
#[inline]
pub fn record(out: &mut Vec<u8>, parts: &RecordParts<'_>) -> Result<(), RecordError> {
    let body = body_len(parts);
    let length = i32::try_from(body).map_err(|_| RecordError::TooLarge { bytes: body })?;
    out.reserve(varint_len(length) + body);
    write_varint(out, length);
    out.push(0);
    write_varlong(out, parts.timestamp_delta);
    write_varint(out, parts.offset_delta);
    nullable(out, parts.key);
    nullable(out, parts.value);
    match parts.headers {
        HeaderSource::None => out.push(0),
        HeaderSource::Encoded(headers) => out.extend_from_slice(headers.raw()),
        HeaderSource::Uncounted(UncountedHeaders(bytes, count)) => {
            write_varint(out, length_of(count));
            out.extend_from_slice(bytes);
        }
        HeaderSource::Pairs(pairs) => header_pairs(out, pairs),
    }
    Ok(())
}

/// Appends a record with other deltas to `out`. Appends nothing if it fails.
#[inline]
pub(crate) fn copy(
    out: &mut Vec<u8>,
    record: &RecordView<'_>,
    offset_delta: i32,
    timestamp_delta: i64,
) -> Result<(), RecordError> {
    let content = record.content();
    let body = 1 + varlong_len(timestamp_delta) + varint_len(offset_delta) + content.len();
    let length = i32::try_from(body).map_err(|_| RecordError::TooLarge { bytes: body })?;
    write_varint(out, length);
    out.push(0);
    write_varlong(out, timestamp_delta);
    write_varint(out, offset_delta);
    out.extend_from_slice(content);
    Ok(())
}

fn header_pairs(out: &mut Vec<u8>, pairs: &[(&[u8], Option<&[u8]>)]) {
    write_varint(out, length_of(pairs.len()));
    for (key, value) in pairs {
        nullable(out, Some(key));
        nullable(out, *value);
    }
}

#[inline]
fn nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        None => out.push(1),
        Some(bytes) => {
            write_varint(out, length_of(bytes.len()));
            out.extend_from_slice(bytes);
        }
    }
}

/// Returns the number of bytes that [`record`] appends.
pub fn encoded_len(parts: &RecordParts<'_>) -> usize {
    let body = body_len(parts);
    varint_len(length_of(body)).saturating_add(body)
}

#[inline]
fn body_len(parts: &RecordParts<'_>) -> usize {
    let headers = match parts.headers {
        HeaderSource::None => 1,
        HeaderSource::Encoded(headers) => headers.raw().len(),
        HeaderSource::Uncounted(UncountedHeaders(bytes, count)) => varint_len(length_of(count)) + bytes.len(),
        HeaderSource::Pairs(pairs) => pairs.iter().fold(varint_len(length_of(pairs.len())), |sum, (key, value)| {
            sum.saturating_add(nullable_len(Some(key))).saturating_add(nullable_len(*value))
        }),
    };
    (1 + varlong_len(parts.timestamp_delta) + varint_len(parts.offset_delta))
        .saturating_add(nullable_len(parts.key))
        .saturating_add(nullable_len(parts.value))
        .saturating_add(headers)
}

#[inline]
fn nullable_len(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(1, |bytes| varint_len(length_of(bytes.len())).saturating_add(bytes.len()))
}

/// Converts a length for its field. If it does not fit, the whole record is too
/// large, and [`record`] fails before it uses the result.
#[inline]
fn length_of(length: usize) -> i32 {
    i32::try_from(length).unwrap_or(i32::MAX)
}

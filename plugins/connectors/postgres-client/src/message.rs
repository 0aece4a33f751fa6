//! The messages of the server.
//!
//! The parser of postgres-protocol is not used for them, because it does not know `CopyBothResponse`, and because it reserves the
//! length that a message claims before the bytes have arrived.

use crate::PostgresError;
use bytes::{Buf as _, Bytes, BytesMut};

/// A message of the server.
#[derive(Clone, Debug)]
pub struct Message {
    /// The byte that tells its type.
    pub tag: u8,
    /// The bytes after its length.
    pub body: Bytes,
}

impl Message {
    /// The tag of `Authentication`.
    pub const AUTHENTICATION: u8 = b'R';
    /// The tag of `CommandComplete`.
    pub const COMMAND_COMPLETE: u8 = b'C';
    /// The tag of `CopyBothResponse`.
    pub const COPY_BOTH: u8 = b'W';
    /// The tag of `CopyData`.
    pub const COPY_DATA: u8 = b'd';
    /// The tag of `CopyInResponse`.
    pub const COPY_IN: u8 = b'G';
    /// The tag of `DataRow`.
    pub const DATA_ROW: u8 = b'D';
    /// The tag of `ErrorResponse`.
    pub const ERROR: u8 = b'E';
    /// The tag of `NoticeResponse`.
    pub const NOTICE: u8 = b'N';
    /// The tag of `ParameterStatus`.
    pub const PARAMETER_STATUS: u8 = b'S';
    /// The tag of `ReadyForQuery`.
    pub const READY: u8 = b'Z';
    /// The tag of `RowDescription`.
    pub const ROW_DESCRIPTION: u8 = b'T';

    /// Returns the number at the end of a `CommandComplete` such as `INSERT 0 7`, or 0.
    pub(crate) fn row_count(&self) -> u64 {
        let tag = str::from_utf8(&self.body).unwrap_or_default().trim_end_matches('\0');
        tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0)
    }

    /// Removes the first message from `input` if it is complete.
    pub(crate) fn take(input: &mut BytesMut) -> Result<Option<Self>, PostgresError> {
        let Some(&[tag, length @ ..]) = input.first_chunk::<5>() else { return Ok(None) };
        let length = u32::from_be_bytes(length) as usize;
        // Only rows can be large. PostgreSQL limits them to a gigabyte.
        let longest = if matches!(tag, Self::DATA_ROW | Self::COPY_DATA) { 1 << 30 } else { 16 << 20 };
        if !(4..=longest).contains(&length) {
            let tag = tag.escape_ascii();
            return Err(PostgresError::malformed(format!("a message of the type '{tag}' with the length {length}")));
        }
        if input.len() <= length {
            return Ok(None);
        }
        input.advance(5);
        Ok(Some(Self { tag, body: input.split_to(length - 4).freeze() }))
    }
}

/// The values of a `DataRow`. `None` is NULL.
#[derive(Clone, Debug)]
pub struct Cells<'a>(&'a [u8]);

impl<'a> Cells<'a> {
    /// Checks the body of a `DataRow`.
    ///
    /// # Errors
    /// Fails if the lengths in it do not fit.
    pub fn new(body: &'a [u8]) -> Result<Self, PostgresError> {
        let checked = body.split_first_chunk().and_then(|(count, values)| {
            let mut cells = Self(values);
            let is_whole = cells.by_ref().count() == usize::from(u16::from_be_bytes(*count)) && cells.0.is_empty();
            is_whole.then_some(Self(values))
        });
        checked.ok_or_else(|| PostgresError::malformed("a row with wrong lengths"))
    }
}

impl<'a> Iterator for Cells<'a> {
    type Item = Option<&'a [u8]>;

    fn next(&mut self) -> Option<Self::Item> {
        let (length, rest) = self.0.split_first_chunk()?;
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        let (value, rest) = rest.split_at_checked(length.unwrap_or(0))?;
        self.0 = rest;
        Some(length.map(|_| value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_taken_only_when_it_is_complete() {
        let mut input = BytesMut::new();
        for byte in b"Z\0\0\0\x05I" {
            assert!(Message::take(&mut input).unwrap().is_none());
            input.extend([byte]);
        }
        assert_eq!(Message::take(&mut input).unwrap().unwrap().body, b"I"[..]);
        assert!(input.is_empty());
    }

    #[test]
    fn the_answer_of_another_kind_of_server_is_refused() {
        for answer in [&b"HTTP/1.1 400"[..], b"R\0\0\0\x03", b"D\xff\xff\xff\xff"] {
            assert!(!Message::take(&mut answer.into()).unwrap_err().is_retriable());
        }
    }

    #[test]
    fn a_row_has_nulls_and_empty_texts_and_no_part_of_it_is_a_row() {
        let row = b"\0\x03\xff\xff\xff\xff\0\0\0\0\0\0\0\x02ab";
        assert_eq!(Cells::new(row).unwrap().collect::<Vec<_>>(), [None, Some(&b""[..]), Some(b"ab")]);
        assert!((0..row.len()).all(|length| Cells::new(&row[..length]).is_err()));
    }
}

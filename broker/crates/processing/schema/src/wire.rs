//! Confluent's wire format: how a record names the schema of its key or value.
//!
//! ```text
//! frame   = ( 0, id: i32 | 1, GUID: 16 bytes ), indexes if the schema is Protobuf
//! indexes = 0 for the first message | count, index…       zigzag varints
//! ```
//!
//! The frame precedes the payload, or it is the value of the last header `__key_schema_id` or `__value_schema_id`.
//!
//! Source: "Wire format" in Confluent's documentation of its serializers.

use crate::avro::{write_length, write_long};
use crate::{ValueError, limits};
use uuid::Uuid;

/// The key or the value of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl Part {
    /// Both parts.
    pub const BOTH: [Self; 2] = [Self::Key, Self::Value];

    /// Returns `key` or `value`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// Returns the name of the header that can have its frame.
    pub const fn header(self) -> &'static [u8] {
        match self {
            Self::Key => b"__key_schema_id",
            Self::Value => b"__value_schema_id",
        }
    }

    /// Returns the one of two things that belongs to this part.
    pub fn of<T>(self, key: T, value: T) -> T {
        if self == Self::Key { key } else { value }
    }
}

/// How a record names a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum SchemaId {
    /// By its id, which is unique within a context.
    Number(i32),
    /// By its GUID.
    Guid(Uuid),
}

/// Returns the id with which a frame begins, and the bytes after it.
#[inline]
pub fn read_id(frame: &[u8]) -> Option<(SchemaId, &[u8])> {
    match frame.split_first()? {
        (0, rest) => rest.split_first_chunk().map(|(id, rest)| (SchemaId::Number(i32::from_be_bytes(*id)), rest)),
        (1, rest) => rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(Uuid::from_bytes(*guid)), rest)),
        _ => None,
    }
}

/// Returns the indexes of a Protobuf message, and the bytes after them.
pub(crate) fn read_indexes(mut bytes: &[u8]) -> Result<(Vec<i32>, &[u8]), ValueError> {
    let mut next = || {
        let length = bytes.iter().take(5).position(|byte| *byte < 0x80)? + 1;
        let zigzag = bytes.split_off(..length)?.iter().rev().fold(0, |sum, byte| sum << 7 | u64::from(byte & 0x7f));
        i32::try_from(zigzag >> 1).ok().filter(|_| zigzag & 1 == 0)
    };
    let count = next().filter(|count| usize::try_from(*count).is_ok_and(|count| count <= limits::DEPTH));
    let indexes = count.and_then(|count| (0..count).map(|_| next()).collect::<Option<Vec<_>>>());
    let indexes = indexes.ok_or_else(|| ValueError::new("the indexes of a message do not follow the id"))?;
    Ok((indexes, bytes))
}

/// Returns a frame. Only a Protobuf schema has `indexes`.
pub(crate) fn frame(id: i32, indexes: Option<&[i32]>) -> Vec<u8> {
    let mut frame = [&[0][..], &id.to_be_bytes()].concat();
    let Some(indexes) = indexes else { return frame };
    let indexes = if indexes == [0] { &[] } else { indexes };
    write_length(indexes.len(), &mut frame);
    for index in indexes {
        write_long(index.unsigned_abs().into(), &mut frame);
    }
    frame
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_has_the_id_and_the_indexes() {
        assert_eq!(frame(258, None), [0, 0, 0, 1, 2]);
        assert_eq!(frame(7, Some(&[0])), [0, 0, 0, 0, 7, 0]);
        let nested = frame(7, Some(&[1, 100]));
        assert_eq!(nested, [0, 0, 0, 0, 7, 4, 2, 200, 1]);
        let (id, rest) = read_id(&nested).unwrap();
        assert_eq!((id, read_indexes(rest).unwrap()), (SchemaId::Number(7), (vec![1, 100], &[][..])));
        for wrong in [&[][..], &[1], &[2], &[0xfe, 0xff, 0xff, 0xff, 0x07], &[0x80; 9]] {
            assert!(read_indexes(wrong).is_err(), "{wrong:?}");
        }
    }
}

//! Records on their way from one batch into another, with their timestamps in place of deltas.

use super::RecordView;
use super::encode::{HeaderSource, RecordParts, encoded_len};
use crate::builder::{BatchBuilder, BuildError};
use crate::{BatchHeader, Timestamp};

/// The most bytes that a record has in addition to its key, value and headers.
const RECORD_OVERHEAD: usize = 40;

/// The parts of a record that is to be appended to a batch.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the fields need no explanation")]
pub struct NewRecord<'a> {
    pub timestamp: Timestamp,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: HeaderSource<'a>,
}

impl<'a> NewRecord<'a> {
    /// Returns the parts of a record in a batch with this header.
    pub fn of(header: &BatchHeader, record: &RecordView<'a>) -> Self {
        let timestamp = header.base_timestamp.plus_ms(record.timestamp_delta());
        Self { timestamp, key: record.key(), value: record.value(), headers: record.headers().into() }
    }

    /// Appends it to a batch.
    pub fn append_to(self, batch: &mut BatchBuilder) -> Result<(), BuildError> {
        batch.append(self.timestamp, self.key, self.value, self.headers)
    }

    /// Returns the most bytes that it takes in a batch.
    pub fn bytes(&self) -> usize {
        let Self { key, value, headers, .. } = *self;
        RECORD_OVERHEAD + encoded_len(&RecordParts { offset_delta: 0, timestamp_delta: 0, key, value, headers })
    }
}

impl RecordView<'_> {
    /// Returns the most bytes that a copy of it takes in a batch.
    pub const fn max_copy_len(&self) -> usize {
        RECORD_OVERHEAD + self.bytes().len()
    }
}

/// A record that owns its bytes.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the fields need no explanation")]
pub struct OwnedRecord {
    pub timestamp: Timestamp,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl OwnedRecord {
    /// Copies a record.
    pub fn of(record: NewRecord<'_>) -> Self {
        let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        let headers = record.headers.to_pairs().into_iter().map(|(key, value)| (key.to_vec(), owned(value))).collect();
        Self { timestamp: record.timestamp, key: owned(record.key), value: owned(record.value), headers }
    }

    /// Calls `write` with the record in the form that batches take.
    pub fn lend<T>(&self, write: impl FnOnce(NewRecord<'_>) -> T) -> T {
        let headers: Vec<_> = self.headers.iter().map(|(key, value)| (key.as_slice(), value.as_deref())).collect();
        let (key, value) = (self.key.as_deref(), self.value.as_deref());
        write(NewRecord { timestamp: self.timestamp, key, value, headers: HeaderSource::Pairs(&headers) })
    }
}

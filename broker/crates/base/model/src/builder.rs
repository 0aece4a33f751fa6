//! Builds batches from records.
//!
//! [`Section`] collects encoded records and their count and largest timestamp, so that the
//! header of the batch always matches its records. It reserves space for
//! the header before the records, so that the records of an uncompressed batch
//! are not copied again. [`BatchBuilder`] computes the deltas of the records and
//! the fields of the header.

use crate::batch::{Attributes, Batch, BatchHeader, CRC_AT, CRC_FROM, HEADER_LEN, LENGTH_BIAS, crc};
use crate::codec::{self, CodecError, Compression};
use crate::own_words;
use crate::record::encode::{self, HeaderSource, RecordParts};
use crate::record::{RecordError, RecordView};
use crate::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use bytes::Bytes;
use thiserror::Error;

/// Why a batch could not be built.
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BuildError {
    /// A record is too large.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The records cannot be compressed.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The batch is larger than its length field allows.
    #[error("a batch of {bytes} bytes is too large")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
    /// The batch has more records than its count field allows.
    #[error("a batch cannot hold more than {count} records")]
    TooMany {
        /// The number of records in the batch.
        count: i32,
    },
}

/// Encoded records, their count and their largest timestamp.
#[derive(Clone, Debug)]
pub struct Section {
    /// Space for the header, then the records.
    bytes: Vec<u8>,
    count: i32,
    max_timestamp_delta: Option<i64>,
}

impl Default for Section {
    fn default() -> Self {
        Self::with_capacity(0)
    }
}

impl Section {
    /// Creates an empty section with space for `bytes` bytes of records.
    pub fn with_capacity(bytes: usize) -> Self {
        let mut room = Vec::with_capacity(HEADER_LEN.saturating_add(bytes));
        room.resize(HEADER_LEN, 0);
        Self { bytes: room, count: 0, max_timestamp_delta: None }
    }

    /// Creates a section from encoded records. `bytes` must contain [`HEADER_LEN`] bytes of space for the header, then
    /// `count` records, whose largest timestamp delta must be `max_timestamp_delta`.
    pub fn encoded(bytes: Vec<u8>, count: i32, max_timestamp_delta: Option<i64>) -> Self {
        debug_assert!(bytes.len() >= HEADER_LEN, "there is room for the header");
        Self { bytes, count, max_timestamp_delta: max_timestamp_delta.filter(|_| count > 0) }
    }

    /// Appends one record.
    ///
    /// # Errors
    /// [`BuildError::Record`] and [`BuildError::TooMany`]. The section is then unchanged.
    #[inline]
    pub fn push(&mut self, record: &RecordParts<'_>) -> Result<(), BuildError> {
        let count = self.one_more()?;
        encode::record(&mut self.bytes, record)?;
        self.note(count, record.timestamp_delta);
        Ok(())
    }

    /// Appends a copy of a record, with the same deltas.
    ///
    /// # Errors
    /// [`BuildError::TooMany`]. The section is then unchanged.
    #[inline]
    pub fn copy(&mut self, record: &RecordView<'_>) -> Result<(), BuildError> {
        let count = self.one_more()?;
        self.bytes.extend_from_slice(record.bytes());
        self.note(count, record.timestamp_delta());
        Ok(())
    }

    #[inline]
    fn one_more(&self) -> Result<i32, BuildError> {
        self.count.checked_add(1).ok_or(BuildError::TooMany { count: self.count })
    }

    #[inline]
    fn note(&mut self, count: i32, timestamp_delta: i64) {
        self.count = count;
        self.max_timestamp_delta = self.max_timestamp_delta.max(Some(timestamp_delta));
    }

    /// Returns the encoded records.
    pub fn records(&self) -> &[u8] {
        self.bytes.get(HEADER_LEN..).unwrap_or_default()
    }

    /// Returns the number of records.
    pub const fn count(&self) -> i32 {
        self.count
    }

    /// Returns true if there are no records.
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the largest timestamp delta, or `None` if there are no records.
    pub const fn max_timestamp_delta(&self) -> Option<i64> {
        self.max_timestamp_delta
    }

    /// Builds the batch with this header. Replaces the header's length, checksum,
    /// codec and records count by those of the records.
    ///
    /// # Errors
    /// [`BuildError::Codec`] and [`BuildError::TooLarge`].
    pub fn seal(self, mut header: BatchHeader, codec: Compression, level: Option<i32>) -> Result<Batch, BuildError> {
        header.records_count = self.count;
        if codec == Compression::None {
            return seal(self.bytes, header, codec);
        }
        compressed(header, self.records(), codec, level)
    }
}

/// Compresses `records` and builds a batch from them.
pub(crate) fn compressed(
    header: BatchHeader,
    records: &[u8],
    codec: Compression,
    level: Option<i32>,
) -> Result<Batch, BuildError> {
    let mut bytes = Vec::with_capacity(HEADER_LEN + records.len() / 2);
    bytes.resize(HEADER_LEN, 0);
    codec::compress(codec, level, records, &mut bytes)?;
    seal(bytes, header, codec)
}

/// Writes the header into the space that `bytes` reserve for it.
pub(crate) fn seal(mut bytes: Vec<u8>, mut header: BatchHeader, codec: Compression) -> Result<Batch, BuildError> {
    let too_large = BuildError::TooLarge { bytes: bytes.len() };
    header.batch_length = i32::try_from(bytes.len().saturating_sub(LENGTH_BIAS)).map_err(|_| too_large)?;
    header.attributes = header.attributes.with_codec(codec.id());
    write_header(&mut bytes, &mut header);
    Ok(Batch::sealed(header, Bytes::from(bytes)))
}

/// Writes the header at the beginning of its batch, and updates the checksum.
pub(crate) fn write_header(batch: &mut [u8], header: &mut BatchHeader) {
    if let Some(room) = batch.first_chunk_mut() {
        *room = header.encode();
    }
    header.crc = crc(batch.get(CRC_FROM..).unwrap_or_default());
    if let Some(room) = batch.get_mut(CRC_AT..CRC_FROM) {
        room.copy_from_slice(&header.crc.to_be_bytes());
    }
}

/// Builds one batch, record by record.
///
/// As in a producer, the base offset is 0 and timestamps are relative to the first record's.
/// The broker assigns the base offset when it appends the batch.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    header: BatchHeader,
    codec: Compression,
    level: Option<i32>,
    section: Section,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl BatchBuilder {
    /// Creates a builder for an uncompressed batch without a producer id.
    pub fn new() -> Self {
        let header = BatchHeader {
            base_offset: Offset::ZERO,
            batch_length: 0,
            leader_epoch: LeaderEpoch::NONE,
            crc: 0,
            attributes: Attributes::new(0),
            last_offset_delta: 0,
            base_timestamp: Timestamp::NONE,
            max_timestamp: Timestamp::NONE,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch::NONE,
            base_sequence: -1,
            records_count: 0,
        };
        Self { header, codec: Compression::None, level: None, section: Section::default() }
    }

    /// Sets the base offset, for batches that are written to a file without an append.
    #[must_use]
    pub const fn base_offset(mut self, offset: Offset) -> Self {
        self.header.base_offset = offset;
        self
    }

    /// Sets the leader epoch, for batches that are written to a file without an append.
    #[must_use]
    pub const fn leader_epoch(mut self, epoch: LeaderEpoch) -> Self {
        self.header.leader_epoch = epoch;
        self
    }

    /// Sets the producer id, the producer epoch and the first record's sequence number.
    #[must_use]
    pub const fn producer(mut self, id: ProducerId, epoch: ProducerEpoch, base_sequence: i32) -> Self {
        self.header.producer_id = id;
        self.header.producer_epoch = epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    /// Makes the batch part of its producer's transaction.
    #[must_use]
    pub const fn transactional(mut self) -> Self {
        self.header.attributes = self.header.attributes.with_transactional(true);
        self
    }

    /// Makes the records control records.
    #[must_use]
    pub const fn control(mut self) -> Self {
        self.header.attributes = self.header.attributes.with_control(true);
        self
    }

    /// Sets the codec and its level: see [`codec::compress`].
    #[must_use]
    pub const fn compression(mut self, codec: Compression, level: Option<i32>) -> Self {
        self.codec = codec;
        self.level = level;
        self
    }

    /// Appends a record.
    ///
    /// # Errors
    /// [`BuildError::Record`] and [`BuildError::TooMany`]. The batch is then unchanged.
    pub fn append(
        &mut self,
        timestamp: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: HeaderSource<'_>,
    ) -> Result<(), BuildError> {
        let offset_delta = self.section.count();
        let timestamp_delta = self.delta_of(timestamp);
        self.section.push(&RecordParts { offset_delta, timestamp_delta, key, value, headers })?;
        self.note(offset_delta, timestamp);
        Ok(())
    }

    /// Appends the key, the value and the headers of a record of another batch. They are copied in one piece.
    ///
    /// # Errors
    /// Like [`Self::append`].
    pub fn append_copy(&mut self, timestamp: Timestamp, record: &RecordView<'_>) -> Result<(), BuildError> {
        let offset_delta = self.section.count();
        let timestamp_delta = self.delta_of(timestamp);
        let count = self.section.one_more()?;
        encode::copy(&mut self.section.bytes, record, offset_delta, timestamp_delta)?;
        self.section.note(count, timestamp_delta);
        self.note(offset_delta, timestamp);
        Ok(())
    }

    /// Returns the timestamp delta of the next record.
    fn delta_of(&self, timestamp: Timestamp) -> i64 {
        if self.section.is_empty() { 0 } else { timestamp.since(self.header.base_timestamp) }
    }

    /// Includes an appended record in the header.
    fn note(&mut self, offset_delta: i32, timestamp: Timestamp) {
        if offset_delta == 0 {
            self.header.base_timestamp = timestamp;
        }
        self.header.max_timestamp = self.header.max_timestamp.max(timestamp);
        self.header.last_offset_delta = offset_delta;
    }

    /// Reserves memory for this many further bytes of records.
    pub fn reserve(&mut self, bytes: usize) {
        self.section.bytes.reserve(bytes);
    }

    /// Returns the number of records.
    pub const fn count(&self) -> i32 {
        self.section.count()
    }

    /// Returns the length of the uncompressed batch in bytes.
    pub const fn len(&self) -> usize {
        self.section.bytes.len()
    }

    /// Returns true if there are no records.
    pub const fn is_empty(&self) -> bool {
        self.section.is_empty()
    }

    /// Builds the batch.
    ///
    /// # Errors
    /// [`BuildError::Codec`] and [`BuildError::TooLarge`].
    pub fn build(self) -> Result<Batch, BuildError> {
        self.section.seal(self.header, self.codec, self.level)
    }
}

//! The format of a part.
//!
//! ```text
//! batches     as in a segment; readers download them in chunks
//! state       a section with the producers, leader epochs and generations of plugins after the last batch
//! index       a section with the chunks and the aborted transactions
//! manifest    a section with the list of the partition's parts
//! ```

use crate::{Bucket, BucketError, FormatError, Manifest, Part, keys, section};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_metadata::{ManifestRef, PartName, Span};
use millrace_model::batch::crc;
use millrace_model::{BatchHeader, Offset, ProducerId, Timestamp, TopicPartition};
use millrace_storage::AbortedTransaction;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Consecutive batches that are read with one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Chunk {
    /// The offset after its last batch.
    pub end: Offset,
    /// Its bytes.
    pub span: Span,
    /// The largest timestamp of its records, or −1.
    pub max_timestamp: Timestamp,
    /// The CRC-32C of its bytes. That of a batch does not cover its offset.
    pub crc: u32,
}

impl Chunk {
    /// Describes whole batches that are written at a position.
    ///
    /// # Errors
    /// Fails unless the bytes are one or more whole batches.
    pub(crate) fn of(batches: &[u8], position: u64) -> Result<Self, FormatError> {
        let (mut rest, mut end, mut max_timestamp) = (batches, None, Timestamp::NONE);
        while !rest.is_empty() {
            let header = BatchHeader::parse(rest)?;
            rest = rest.get(header.total_len()..).ok_or(FormatError::IncompleteBatch)?;
            (end, max_timestamp) = (Some(header.next_offset()), max_timestamp.max(header.max_timestamp));
        }
        let span = Span { position, len: batches.len() as u64 };
        Ok(Self { end: end.ok_or(FormatError::NoBatch)?, span, max_timestamp, crc: crc(batches) })
    }

    /// Checks the bytes that were read from an object for it.
    ///
    /// # Errors
    /// Fails if they are not those that were written.
    pub fn check(&self, bucket: &Bucket, key: &str, batches: &[u8]) -> Result<(), BucketError> {
        if crc(batches) == self.crc {
            return Ok(());
        }
        Err(bucket.damaged(key, FormatError::ChunkChecksum { end: self.end }))
    }

    /// Reads and checks its batches.
    ///
    /// # Errors
    /// Fails if the object is missing or damaged, or if the store fails.
    pub fn load<'a>(&'a self, bucket: &'a Bucket, key: &'a str) -> BoxFuture<'a, Result<Bytes, BucketError>> {
        Box::pin(crate::until_intact(move || async move {
            let batches = bucket.read(key, self.span).await?;
            self.check(bucket, key, &batches).map(|()| batches)
        }))
    }
}

/// Where the records of a part are, and which of them are aborted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartIndex {
    /// The chunks in the order of their offsets.
    pub chunks: Vec<Chunk>,
    /// For each aborted transaction that overlaps the part: the offset of its marker, its producer, its first offset, and the
    /// last stable offset as of the marker.
    aborted: BTreeSet<(Offset, ProducerId, Offset, Offset)>,
}

impl PartIndex {
    /// Reads the index of a part.
    ///
    /// # Errors
    /// Fails if the part is missing or damaged, or if the store fails.
    pub fn load<'a>(
        bucket: &'a Bucket,
        at: TopicPartition,
        part: &'a Part,
    ) -> BoxFuture<'a, Result<Self, BucketError>> {
        Box::pin(async move { bucket.read_section(&keys::part(at, part.name), part.index).await })
    }

    /// Returns about how many bytes of memory its lists take.
    pub(crate) fn memory(&self) -> usize {
        // The nodes of a tree are half empty.
        size_of_val(self.chunks.as_slice()) + 2 * self.aborted.len() * size_of::<AbortedTransaction>()
    }

    /// Returns the aborted transactions that overlap these offsets of the part, in the order of their markers.
    pub fn aborted(&self, from: Offset, upto: Offset) -> impl Iterator<Item = AbortedTransaction> {
        let overlapping = self.aborted.iter().filter(move |(last, _, first, _)| *last >= from && *first < upto);
        overlapping.map(|&(last_offset, producer_id, first_offset, last_stable_offset)| AbortedTransaction {
            producer_id,
            first_offset,
            last_offset,
            last_stable_offset,
        })
    }
}

impl Part {
    /// Reads the state of the log at the end of the part, as it was given to [`PartBuilder::finish`].
    ///
    /// # Errors
    /// Fails if the part is missing or damaged, or if the store fails.
    pub fn load_state<'a>(
        &'a self,
        bucket: &'a Bucket,
        at: TopicPartition,
    ) -> BoxFuture<'a, Result<Vec<u8>, BucketError>> {
        Box::pin(crate::until_intact(move || async move {
            let key = keys::part(at, self.name);
            section::unframe(&bucket.read(&key, self.state).await?).map_err(|reason| bucket.damaged(&key, reason))
        }))
    }
}

/// Collects the batches of a part.
#[derive(Debug)]
pub struct PartBuilder {
    start: Offset,
    pieces: Vec<Bytes>,
    bytes: u64,
    index: PartIndex,
}

/// A part that is ready to be written.
#[derive(Clone, Debug)]
pub struct BuiltPart {
    /// The bytes of the object.
    pub pieces: Vec<Bytes>,
    /// The list of parts that it ends with.
    pub manifest: Manifest,
    /// The place of that list.
    pub place: ManifestRef,
}

impl PartBuilder {
    /// Begins a part; see [`Part::start`].
    pub fn new(start: Offset) -> Self {
        Self { start, pieces: Vec::new(), bytes: 0, index: PartIndex::default() }
    }

    /// Returns the size of its batches.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the offset after its last batch.
    pub fn end(&self) -> Offset {
        self.index.chunks.last().map_or(self.start, |chunk| chunk.end)
    }

    /// Adds whole batches as one chunk, with the aborted transactions that overlap them.
    ///
    /// # Errors
    /// Fails unless the bytes are whole batches that follow the others.
    pub fn push(&mut self, batches: Bytes, aborted: &[AbortedTransaction]) -> Result<(), FormatError> {
        let chunk = Chunk::of(&batches, self.bytes)?;
        let first = BatchHeader::parse(&batches)?;
        // Only the first batch of a part can have records before its start.
        let lowest = if self.index.chunks.is_empty() { first.last_offset() } else { first.base_offset };
        if lowest < self.end() {
            return Err(FormatError::BatchOrder { start: first.base_offset, end: self.end() });
        }
        let overlapping = aborted.iter().filter(|it| it.first_offset < chunk.end);
        let fields = |it: &AbortedTransaction| (it.last_offset, it.producer_id, it.first_offset, it.last_stable_offset);
        self.index.aborted.extend(overlapping.map(fields));
        self.index.chunks.push(chunk);
        self.bytes += chunk.span.len;
        self.pieces.push(batches);
        Ok(())
    }

    /// Completes the part. `before` is the manifest that it continues, with its place, and `log_start` the offset before which
    /// parts are no longer listed.
    ///
    /// # Errors
    /// Fails if the part would leave a gap or overlap its predecessor, or if a section cannot be encoded.
    pub fn finish(
        mut self,
        (name, written): (PartName, Timestamp),
        state: &[u8],
        (before, place): (&Manifest, Option<ManifestRef>),
        log_start: Offset,
    ) -> Result<BuiltPart, FormatError> {
        let (start, end, bytes) = (self.start, self.end(), self.bytes);
        if let Some(last) = before.parts.last().filter(|last| last.end != start && last.end.max(start) > log_start) {
            return Err(FormatError::PartOrder { start, end: last.end });
        }
        let max_timestamp = self.index.chunks.iter().map(|chunk| chunk.max_timestamp).fold(Timestamp::NONE, Ord::max);
        let state = self.add(section::frame(state)?);
        let index = self.add(section::encode(&self.index)?);
        let part = Part { name, start, end, bytes, max_timestamp, written, state, index };
        let manifest = before.with(place, log_start, part);
        let span = self.add(section::encode(&manifest)?);
        Ok(BuiltPart { pieces: self.pieces, manifest, place: ManifestRef { part: name, span } })
    }

    fn add(&mut self, section: Bytes) -> Span {
        let span = Span { position: self.bytes, len: section.len() as u64 };
        self.bytes += span.len;
        self.pieces.push(section);
        span
    }
}

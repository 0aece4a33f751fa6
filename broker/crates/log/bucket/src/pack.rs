//! The format of a pack: the batches of many partitions that are in no part yet, and then a section that lists them.
//!
//! Only a restore and the repair of a log read packs. With them, the requests for a restore point grow with the nodes, and not with the partitions.

use crate::{Bucket, BucketError, Chunk, FormatError, keys, section};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_metadata::Span;
use millrace_model::{LeaderEpoch, NodeId, Offset, TopicPartition};
use millrace_storage::FileSlice;
use millrace_storage::io::Buffer;
use serde::{Deserialize, Serialize};

/// Identifies the packs of one writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StreamId {
    /// The incarnation of the cluster.
    pub incarnation: u64,
    /// The node.
    pub node: NodeId,
    /// The index of its image when it began the stream, or more: it is above the index of the newest restore point then.
    pub epoch: u64,
    /// Differs between the streams of a node.
    pub random: u64,
}

/// A pack of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackRef {
    /// Its number. Those of failed uploads are left out.
    pub number: u64,
    /// The section with its extents.
    pub extents: Span,
}

/// Consecutive batches of one partition in a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Extent {
    /// The partition.
    pub at: TopicPartition,
    /// The epoch of the leader that wrote the pack.
    pub leader_epoch: LeaderEpoch,
    /// The offset from which it was read. It has all records from there to the end of `chunk`.
    pub start: Offset,
    /// The batches.
    pub chunk: Chunk,
}

impl PackRef {
    /// Reads the extents of the pack, in the order of their bytes.
    ///
    /// # Errors
    /// Fails if the pack is missing or damaged, or if the store fails.
    pub fn load_extents<'a>(
        &'a self,
        bucket: &'a Bucket,
        stream: StreamId,
    ) -> BoxFuture<'a, Result<Vec<Extent>, BucketError>> {
        Box::pin(async move { bucket.read_section(&keys::pack(stream, self.number), self.extents).await })
    }
}

/// Collects the batches of a pack.
#[derive(Debug, Default)]
pub struct PackBuilder {
    pieces: Vec<Bytes>,
    /// The piece after `pieces`.
    last: Buffer,
    bytes: u64,
    extents: Vec<Extent>,
}

impl PackBuilder {
    /// Returns the size of its batches.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns its extents.
    pub fn extents(&self) -> &[Extent] {
        &self.extents
    }

    /// Copies whole batches that were found from `start` on. Returns the offset after them. Blocks.
    ///
    /// # Errors
    /// Fails unless the bytes are whole batches, or if the disk fails.
    pub fn push(
        &mut self,
        (at, leader_epoch): (TopicPartition, LeaderEpoch),
        start: Offset,
        batches: impl Into<FileSlice>,
    ) -> Result<Offset, FormatError> {
        let batches: FileSlice = batches.into();
        let len = batches.len() as usize;
        if self.last.room() < len {
            self.begin_piece(Buffer::with_room(len.max(Buffer::BLOCK)));
        }
        let chunk = self.last.read(&batches, |bytes| Chunk::of(bytes, self.bytes))??;
        self.extents.push(Extent { at, leader_epoch, start, chunk });
        self.bytes += chunk.span.len;
        Ok(chunk.end)
    }

    fn begin_piece(&mut self, next: Buffer) {
        let piece = Bytes::from(std::mem::replace(&mut self.last, next));
        self.pieces.extend(Some(piece).filter(|piece| !piece.is_empty()));
    }

    /// Returns the bytes of the object, and what a restore point says about it.
    ///
    /// # Errors
    /// Fails if the extents cannot be encoded.
    pub fn finish(mut self, number: u64) -> Result<(Vec<Bytes>, PackRef), FormatError> {
        let section = section::encode(&self.extents)?;
        let extents = Span { position: self.bytes, len: section.len() as u64 };
        self.begin_piece(Buffer::default());
        self.pieces.push(section);
        Ok((self.pieces, PackRef { number, extents }))
    }
}

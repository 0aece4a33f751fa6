//! Reads the archive of a partition by offset and by time.
//!
//! ```text
//! manifest ─▶ page, for old offsets ─▶ index of the part ─▶ chunk ─▶ batches
//! ```
//!
//! Each step is one request, unless its result is in a cache. A read that needs no request and no disk is complete at its
//! first poll.
//!
//! An archive with history only grows at its end. So a manifest that is in memory serves its offsets also after the
//! archive has got a newer one, and readers do not wait for a new manifest after each upload.

mod cursors;
#[cfg(test)]
mod tests;

use crate::cache::{ChunkCache, SectionCache, WantedBatches};
use crate::{Bucket, BucketError, Chunk, Manifest, Part, PartIndex, keys};
use cursors::{Cursors, Window};
use futures::FutureExt;
use millrace_metadata::ManifestRef;
use millrace_model::{Offload, Offset, Timestamp, TopicPartition, lock};
use millrace_storage::io::Disk;
use millrace_storage::{AbortedTransaction, FileSlice};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use thiserror::Error;

/// The memory for manifests, and that for indexes.
const SECTION_BYTES: u64 = 16 << 20;
/// The usual size of a chunk. It tells how many parts a window spans before their indexes are known.
const CHUNK_BYTES: u64 = 2 << 20;

/// An archive that has parts.
#[derive(Clone, Copy, Debug)]
pub struct ArchiveRef {
    /// Its partition.
    pub at: TopicPartition,
    /// Its current manifest.
    pub manifest: ManifestRef,
    /// No chunk is needed that begins at this offset or later. It is at most the end of the archive.
    pub end: Offset,
}

/// Consecutive batches of one chunk.
#[derive(Debug)]
pub struct ArchivedBatches {
    /// Their bytes.
    pub slice: FileSlice,
    /// The aborted transactions that overlap them.
    pub aborted: Vec<AbortedTransaction>,
    /// The offsets of the whole chunk.
    pub chunk: Range<Offset>,
}

/// Why records of an archive cannot be read.
#[derive(Clone, Debug, Error)]
#[error("{source}")]
pub struct ArchiveError {
    /// The error of the object.
    pub source: BucketError,
    /// The offset after the records that need the bytes which could not be read.
    pub end: Offset,
}

impl ArchiveError {
    fn before(end: Offset) -> impl FnOnce(BucketError) -> Self {
        move |source| Self { source, end }
    }
}

/// The place of a chunk.
struct Located {
    /// The manifest that lists its part.
    manifest: Arc<Manifest>,
    part: Part,
    index: Arc<PartIndex>,
    start: Offset,
    chunk: Chunk,
}

/// The manifest with which a search begins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Root {
    /// Any in memory that has the offset.
    Cached,
    Current,
}

/// Reads archives through the caches of a node.
#[derive(Debug)]
pub struct ArchiveReader {
    bucket: Bucket,
    manifests: Arc<SectionCache<Manifest>>,
    indexes: Arc<SectionCache<PartIndex>>,
    chunks: Arc<ChunkCache>,
    cursors: Mutex<Cursors>,
}

impl ArchiveReader {
    /// Creates a reader that keeps up to `cache_bytes` of chunks in a directory. It deletes what is in that directory.
    /// The caller must be in a runtime.
    pub fn new(
        bucket: Bucket,
        disk: Arc<dyn Disk>,
        offload: Arc<dyn Offload>,
        cache_dir: PathBuf,
        cache_bytes: u64,
    ) -> Arc<Self> {
        let weigh: fn(&Manifest) -> usize = |it| size_of_val(it.pages.as_slice()) + size_of_val(it.parts.as_slice());
        Arc::new(Self {
            manifests: SectionCache::new(bucket.clone(), SECTION_BYTES, weigh),
            indexes: SectionCache::new(bucket.clone(), SECTION_BYTES, PartIndex::memory),
            chunks: ChunkCache::new(bucket.clone(), disk, offload, cache_dir, cache_bytes),
            cursors: Mutex::default(),
            bucket,
        })
    }

    /// Returns the size of the chunks in the cache.
    pub fn cached_bytes(&self) -> u64 {
        self.chunks.bytes()
    }

    /// Loads the current manifest of an archive whose parts can be replaced, so that no older one serves a read.
    ///
    /// # Errors
    /// Fails like [`Self::read`].
    pub async fn refresh(&self, archive: ArchiveRef) -> Result<(), ArchiveError> {
        let loaded = self.manifests.get((archive.at, archive.manifest.part), archive.manifest.span).await;
        loaded.map(drop).map_err(ArchiveError::before(archive.end))
    }

    /// Reads batches from an offset of an archive on, and reads ahead if that continues an earlier read.
    ///
    /// # Errors
    /// Fails if an object is missing or damaged, or if the store fails.
    pub async fn read(
        self: &Arc<Self>,
        archive: ArchiveRef,
        wanted: WantedBatches,
    ) -> Result<ArchivedBatches, ArchiveError> {
        match self.read_by(Root::Cached, archive, wanted).await {
            // The parts of a topic are replaced if it is compacted between two times with history, and if they are damaged.
            Err(error) if !error.source.is_outage() => self.read_by(Root::Current, archive, wanted).await,
            result => result,
        }
    }

    /// Finds the first chunk that ends after `from`, and has a record with this timestamp or a later one. Returns its first
    /// offset from `from` on, and its largest timestamp.
    ///
    /// # Errors
    /// Fails like [`Self::read`].
    pub async fn seek(
        &self,
        archive: ArchiveRef,
        from: Offset,
        time: Timestamp,
    ) -> Result<Option<(Offset, Timestamp)>, ArchiveError> {
        let found = match self.locate(Root::Cached, archive, from, time).await {
            Err(error) if !error.source.is_outage() => self.locate(Root::Current, archive, from, time).await,
            result => result,
        };
        Ok(found?.map(|found| (found.start.max(from), found.chunk.max_timestamp)))
    }

    async fn read_by(
        self: &Arc<Self>,
        root: Root,
        archive: ArchiveRef,
        wanted: WantedBatches,
    ) -> Result<ArchivedBatches, ArchiveError> {
        let found = self.locate(root, archive, wanted.from, Timestamp::NONE).await?;
        let Some(Located { part, index, start, chunk, .. }) = found.filter(|it| it.start <= wanted.from) else {
            return Err(self.unlisted(archive, wanted.from));
        };
        let (slice, end) = self.chunks.read((archive.at, part.name), chunk, wanted).await.map_err(|source| {
            let end = if source.is_missing() { part.end } else { chunk.end };
            ArchiveError { source, end }
        })?;
        // The other half of the cache is for the chunks that are being read.
        let bytes = self.chunks.capacity() / 2;
        let window = lock(&self.cursors).advance(archive.at, start..chunk.end, end, bytes);
        if let Some(window) = window {
            tokio::spawn(Arc::clone(self).read_ahead(archive, chunk.end, window));
        }
        let aborted = if slice.is_empty() { Vec::new() } else { index.aborted(wanted.from, end).collect() };
        Ok(ArchivedBatches { slice, aborted, chunk: start..chunk.end })
    }

    /// Starts the downloads of the chunks from an offset on. An error occurs again when the reader gets there.
    async fn read_ahead(self: Arc<Self>, archive: ArchiveRef, mut from: Offset, Window { chunks, mut bytes }: Window) {
        for done in 0..chunks {
            let Ok(Some(found)) = self.locate(Root::Cached, archive, from, Timestamp::NONE).await else { return };
            let Some(left) = bytes.checked_sub(ChunkCache::cost(&found.chunk)) else { return };
            self.chunks.read_ahead((archive.at, found.part.name), found.chunk);
            if done == 0 {
                self.load_indexes(archive, &found, chunks);
            }
            (from, bytes) = (found.chunk.end, left);
        }
    }

    /// Starts the downloads of the indexes of the parts after a chunk, so that small parts do not wait for each other.
    fn load_indexes(&self, archive: ArchiveRef, after: &Located, chunks: u32) {
        let rest = after.index.chunks.iter().filter(|chunk| chunk.end > after.start).count() as u64;
        let mut left = u64::from(chunks).saturating_sub(rest);
        for part in after.manifest.parts.iter().filter(|part| part.end > after.part.end && part.start < archive.end) {
            if left == 0 {
                return;
            }
            drop(self.indexes.get((archive.at, part.name), part.index).now_or_never());
            left = left.saturating_sub(part.bytes.div_ceil(CHUNK_BYTES));
        }
    }

    /// Finds a chunk like [`Self::seek`]. Every chunk matches [`Timestamp::NONE`].
    async fn locate(
        &self,
        root: Root,
        archive: ArchiveRef,
        mut from: Offset,
        time: Timestamp,
    ) -> Result<Option<Located>, ArchiveError> {
        let at = archive.at;
        while from < archive.end {
            let mut manifest = self.manifest(root, archive, from).await?;
            let page = manifest.pages.iter().find(|page| page.end > from && page.max_timestamp >= time).copied();
            if let Some(page) = page {
                if page.start >= archive.end {
                    break;
                }
                let loaded = self.manifests.get((at, page.manifest.part), page.manifest.span).await;
                manifest = loaded.map_err(ArchiveError::before(page.end))?;
            }
            let part = manifest.parts.iter().find(|part| part.end > from && part.max_timestamp >= time).copied();
            let Some(part) = part else {
                let end = manifest.parts.last().map(|last| last.end).filter(|end| *end > from);
                from = end.ok_or_else(|| self.unlisted(archive, from))?;
                continue;
            };
            if part.start >= archive.end {
                break;
            }
            let index = self.indexes.get((at, part.name), part.index).await.map_err(ArchiveError::before(part.end))?;
            match first_chunk(&part, &index, from, time) {
                Some((start, _)) if start >= archive.end => break,
                Some((start, chunk)) => return Ok(Some(Located { manifest, part, index, start, chunk })),
                None => from = part.end,
            }
        }
        Ok(None)
    }

    /// Returns a manifest whose pages or parts have an offset.
    async fn manifest(&self, root: Root, archive: ArchiveRef, offset: Offset) -> Result<Arc<Manifest>, ArchiveError> {
        let key = (archive.at, archive.manifest.part);
        let has_offset = |manifest: &Arc<Manifest>| {
            let start = manifest.pages.first().map(|page| page.start).or(manifest.parts.first().map(|part| part.start));
            start.zip(manifest.parts.last()).is_some_and(|(start, last)| (start..last.end).contains(&offset))
        };
        if let Some(manifest) = self.manifests.newest_upto(key).filter(|it| root == Root::Cached && has_offset(it)) {
            return Ok(manifest);
        }
        let manifest = self.manifests.get(key, archive.manifest.span).await;
        let manifest = manifest.map_err(ArchiveError::before(archive.end))?;
        if has_offset(&manifest) { Ok(manifest) } else { Err(self.unlisted(archive, offset)) }
    }

    fn unlisted(&self, archive: ArchiveRef, offset: Offset) -> ArchiveError {
        let key = keys::part(archive.at, archive.manifest.part);
        let source = self.bucket.damaged(&key, format_args!("it lists no records at offset {offset}"));
        ArchiveError { source, end: archive.end }
    }
}

/// Returns the first chunk of a part that matches, with its first offset.
fn first_chunk(part: &Part, index: &PartIndex, from: Offset, time: Timestamp) -> Option<(Offset, Chunk)> {
    let starts = std::iter::once(part.start).chain(index.chunks.iter().map(|chunk| chunk.end));
    starts.zip(index.chunks.iter().copied()).find(|(_, chunk)| chunk.end > from && chunk.max_timestamp >= time)
}

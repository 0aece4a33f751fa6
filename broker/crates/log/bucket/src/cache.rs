//! The cache of downloaded chunks.
//!
//! Invariants:
//! - Readers of the same chunk share one download, which continues when they stop waiting.
//! - Downloads for waiting readers have their own turns, so they do not queue behind those that read ahead.
//! - The disk is optional. While it is full or fails, a few chunks are kept in memory instead.

mod chunk;
mod eviction;
mod files;
mod loads;
mod lru;
mod sections;

pub use chunk::WantedBatches;
pub(crate) use lru::Lru;
pub(crate) use sections::SectionCache;
#[cfg(test)]
pub(crate) use {files::REST, loads::FAILURE_KEPT};

use crate::{Bucket, BucketError, Chunk, keys};
use bytes::Bytes;
use chunk::{Border, CachedChunk, Content};
use eviction::{ChunkKey, Inventory};
use files::CacheDir;
use futures::FutureExt;
use futures::future::BoxFuture;
use loads::{Loads, stopped, unavailable};
use millrace_metadata::PartName;
use millrace_model::{Offload, Offset, TopicPartition, lock};
use millrace_shares::{Permit, Pool};
use millrace_storage::FileSlice;
use millrace_storage::io::{Buffer, Disk, bulk};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// The size of the cache while it has no disk.
const MEMORY_BYTES: u64 = 64 << 20;
/// A smaller chunk counts with this size, which bounds the number of files.
const SMALLEST: u64 = 64 << 10;
/// The most downloads at a time for waiting readers, and the most that read ahead.
const DOWNLOADS: usize = 24;
/// A chunk that was not used for this long is deleted, so that records do not stay here long after their deletion.
pub(crate) const UNUSED: Duration = Duration::from_secs(15 * 60);

/// The chunks that were downloaded last.
#[derive(Debug)]
pub(crate) struct ChunkCache {
    bucket: Bucket,
    offload: Arc<dyn Offload>,
    dir: Arc<CacheDir>,
    most_bytes: u64,
    inventory: Mutex<Inventory<Arc<CachedChunk>>>,
    loads: Loads<ChunkKey, Arc<CachedChunk>>,
    awaited: Pool,
    ahead: Pool,
}

impl ChunkCache {
    /// Creates an empty cache, and starts a task that ends after it.
    pub(crate) fn new(
        bucket: Bucket,
        disk: Arc<dyn Disk>,
        offload: Arc<dyn Offload>,
        dir: PathBuf,
        most_bytes: u64,
    ) -> Arc<Self> {
        let cache = Arc::new(Self {
            bucket,
            dir: CacheDir::new(disk, Arc::clone(&offload), dir),
            offload,
            most_bytes,
            inventory: Mutex::default(),
            loads: Loads::default(),
            awaited: Pool::new("downloads", DOWNLOADS),
            ahead: Pool::new("downloads", DOWNLOADS),
        });
        tokio::spawn(expire(Arc::downgrade(&cache)));
        cache
    }

    /// Returns how many bytes it can have at the moment.
    pub(crate) fn capacity(&self) -> u64 {
        if self.dir.is_resting() { self.most_bytes.min(MEMORY_BYTES) } else { self.most_bytes }
    }

    /// Returns how much of the capacity is used.
    pub(crate) fn bytes(&self) -> u64 {
        lock(&self.inventory).bytes()
    }

    /// Returns how much of the capacity a chunk takes.
    pub(crate) fn cost(chunk: &Chunk) -> u64 {
        chunk.span.len.max(SMALLEST)
    }

    /// Returns batches of a chunk, and the offset after them. The first poll is enough if they are in memory, and
    /// otherwise starts the download.
    pub(crate) async fn read(
        self: &Arc<Self>,
        (at, part): (TopicPartition, PartName),
        chunk: Chunk,
        wanted: WantedBatches,
    ) -> Result<(FileSlice, Offset), BucketError> {
        let key = (at, part, chunk.end);
        // The download after a failure goes to memory, unless it had begun before.
        let mut attempts = 3;
        loop {
            let cached = match self.cached(&key) {
                Some(cached) => cached,
                None => {
                    let download = Arc::clone(self).download(key, chunk, self.awaited.take(1));
                    let loaded = self.loads.join(key, download.boxed()).await?;
                    self.cached(&key).unwrap_or(loaded)
                }
            };
            let cut = match cached.cut(wanted, false) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.dir.wait_for(move || cached.cut(wanted, true)).await
                }
                cut => cut,
            };
            let error = match cut {
                Ok(batches) => return Ok(batches),
                Err(error) => error,
            };
            self.dir.fail(&error);
            self.discard(&key);
            attempts -= 1;
            if attempts == 0 {
                return Err(unavailable(format!("its cache fails: {error}")));
            }
        }
    }

    /// Starts the download of a chunk that a reader will want soon.
    pub(crate) fn read_ahead(self: &Arc<Self>, (at, part): (TopicPartition, PartName), chunk: Chunk) {
        let key = (at, part, chunk.end);
        let is_cached = lock(&self.inventory).contains(&key);
        if !is_cached {
            drop(self.loads.join(key, Arc::clone(self).download(key, chunk, self.ahead.take(1)).boxed()));
        }
    }

    fn cached(&self, key: &ChunkKey) -> Option<Arc<CachedChunk>> {
        lock(&self.inventory).read(key)
    }

    /// The result is dropped by the caller, without the lock.
    fn discard(&self, key: &ChunkKey) -> Option<Arc<CachedChunk>> {
        lock(&self.inventory).remove(key)
    }

    async fn download(
        self: Arc<Self>,
        key: ChunkKey,
        chunk: Chunk,
        turn: BoxFuture<'static, Permit>,
    ) -> Result<Arc<CachedChunk>, BucketError> {
        // Another download may have ended since the reader has looked.
        if let Some(cached) = self.cached(&key) {
            return Ok(cached);
        }
        let _permit = turn.await;
        let download = || async {
            let (bucket, object) = (self.bucket.clone(), keys::part(key.0, key.1));
            let batches = bucket.read(&object, chunk.span).await?;
            let copy = batches.clone();
            let checked = self.offload.call(move || {
                bulk::giving_way(|| chunk.check(&bucket, &object, &copy))?;
                Border::sample(&copy).map_err(|error| bucket.damaged(&object, error))
            });
            let borders = checked.await.ok_or_else(stopped)??;
            Ok::<_, BucketError>((batches, borders))
        };
        let (batches, borders) = crate::until_intact(download).await?;
        let cached = Arc::new(CachedChunk { content: self.store(batches).await, borders });
        let capacity = self.capacity();
        let evicted = lock(&self.inventory).insert(key, Arc::clone(&cached), Self::cost(&chunk), capacity);
        drop(evicted);
        Ok(cached)
    }

    async fn store(&self, batches: Bytes) -> Content {
        if !self.dir.is_resting() {
            let (dir, copy) = (Arc::clone(&self.dir), batches.clone());
            match self.dir.wait_for(move || bulk::giving_way(|| dir.write(&copy))).await {
                Ok(file) => return Content::File(file),
                Err(error) => self.dir.fail(&error),
            }
        }
        Content::Memory(batches)
    }
}

async fn expire(cache: Weak<ChunkCache>) {
    loop {
        tokio::time::sleep(UNUSED / 15).await;
        let Some(cache) = cache.upgrade() else { return };
        let expired = lock(&cache.inventory).expire(UNUSED);
        drop(expired);
        Buffer::release_unused();
    }
}

//! The files of a table as one writer names, reads and writes them.

use crate::error::{Result, unreadable};
use crate::positions::FileId;
use crate::{Environment, TableError};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use millrace_iceberg_catalog::{CatalogError, Files, LoadedTable};
use millrace_iceberg_format::{
    ManifestEntry, ManifestFile, Snapshot, TableMetadata, read_manifest, read_manifest_list,
};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The most bytes of a file that is read as a whole.
const LARGEST: u64 = 128 << 20;
const PARALLEL_REQUESTS: usize = 8;
/// A request is not repeated after this time, so that an outage is reported soon.
const PATIENCE: Duration = Duration::from_secs(2);

/// Decides whether a request is repeated.
pub struct Backoff(Instant, Duration);

impl Backoff {
    pub fn new() -> Self {
        Self(Instant::now() + PATIENCE, Duration::from_millis(25))
    }

    /// Waits for the next attempt. Returns false if there is none.
    pub async fn pause(&mut self) -> bool {
        self.1 *= 2;
        let has_time = Instant::now() + self.1 < self.0;
        if has_time {
            sleep(self.1).await;
        }
        has_time
    }
}

type Request<'a, T> = BoxFuture<'a, Result<T, CatalogError>>;

/// Repeats a request during a short outage.
pub async fn patiently<'a, T>(request: &(dyn Fn() -> Request<'a, T> + Sync)) -> Result<T, CatalogError> {
    let mut backoff = Backoff::new();
    loop {
        let error = match request().await {
            Err(error @ CatalogError::Unavailable(_)) => error,
            result => return result,
        };
        if !backoff.pause().await {
            return Err(error);
        }
    }
}

/// Runs a few requests at a time, and returns their results in their order.
pub fn overlapped<'a, T: Send + 'a>(requests: Vec<BoxFuture<'a, T>>) -> BoxStream<'a, T> {
    stream::iter(requests).buffered(PARALLEL_REQUESTS).boxed()
}

async fn all(requests: Vec<Request<'_, ()>>) -> Result<()> {
    let mut results = overlapped(requests);
    while let Some(result) = results.next().await {
        result?;
    }
    Ok(())
}

/// The writer of a file, as its name `TABLE-SEQUENCE-WRITER-NUMBER.EXTENSION` states it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Author {
    /// The UUID of the table.
    pub table: u128,
    /// The last sequence number of the table when the writer opened it.
    pub opened_at: i64,
    random: u64,
}

impl Author {
    /// Parses a path from the location of the table. Returns `None` if no writer has chosen it.
    pub fn of(path: &str) -> Option<(Self, FileId)> {
        let name = path.strip_prefix("data/").or_else(|| path.strip_prefix("metadata/"))?;
        let stem = name.rsplit_once('.').filter(|_| !name.contains('/'))?.0;
        let [table, opened_at, random, number] = *Vec::from_iter(stem.split('-')) else { return None };
        let (table, random) = (u128::from_str_radix(table, 16).ok()?, u64::from_str_radix(random, 16).ok()?);
        let (author, id) = (Self { table, opened_at: opened_at.parse().ok()?, random }, FileId(number.parse().ok()?));
        (author.stem(id) == stem).then_some((author, id))
    }

    fn stem(self, id: FileId) -> String {
        format!("{:032x}-{}-{:016x}-{}", self.table, self.opened_at, self.random, id.0)
    }
}

/// The files of a table.
pub struct Storage {
    pub environment: Arc<Environment>,
    pub files: Files,
    pub location: String,
    pub author: Author,
    next_id: AtomicU32,
}

impl Storage {
    pub fn new(environment: Arc<Environment>, LoadedTable { metadata, files, .. }: &LoadedTable) -> Self {
        let (table, random) = (metadata.table_uuid.as_u128(), environment.random.u64());
        let author = Author { table, opened_at: metadata.last_sequence_number, random };
        let location = metadata.location.trim_end_matches('/').to_owned();
        Self { environment, files: files.clone(), location, author, next_id: AtomicU32::new(0) }
    }

    pub fn new_id(&self) -> FileId {
        FileId(self.next_id.fetch_add(1, Relaxed))
    }

    /// Returns true if the table must be opened again before the ids run out.
    pub fn is_exhausted(&self) -> bool {
        self.next_id.load(Relaxed) > u32::MAX / 2
    }

    /// Returns the URI of a data or delete file. It has no partition values, which would outlive erased rows in logs.
    pub fn data_path(&self, id: FileId) -> String {
        format!("{}/data/{}.parquet", self.location, self.author.stem(id))
    }

    pub fn new_metadata_path(&self, extension: &str) -> String {
        format!("{}/metadata/{}.{extension}", self.location, self.author.stem(self.new_id()))
    }

    pub fn put<'a>(&'a self, path: &'a str, bytes: &'a Bytes) -> Request<'a, ()> {
        Box::pin(async move { patiently(&|| self.files.put(path, vec![bytes.clone()])).await })
    }

    /// Writes files, and empties the list if all have arrived.
    pub async fn upload(&self, files: &mut Vec<(String, Bytes)>) -> Result<()> {
        let requests = files.iter().map(|(path, bytes)| self.put(path, bytes)).collect();
        all(requests).await?;
        files.clear();
        Ok(())
    }

    pub async fn delete(&self, paths: &[String]) -> Result<()> {
        let mut requests = Vec::<Request<'_, ()>>::new();
        for path in paths {
            requests.push(Box::pin(async move { patiently(&|| self.files.delete(path)).await }));
        }
        all(requests).await
    }

    pub fn get<'a>(&'a self, path: &'a str) -> Request<'a, Bytes> {
        Box::pin(async move { patiently(&|| self.files.get(path, LARGEST)).await })
    }

    pub fn read<'a>(&'a self, path: &'a str, range: Range<u64>) -> Request<'a, Bytes> {
        Box::pin(async move { patiently(&|| self.files.read(path, range.clone())).await })
    }

    pub async fn is_missing(&self, path: &str) -> bool {
        matches!(self.read(path, 0..1).await, Err(CatalogError::Missing(_)))
    }

    /// Returns true if reading a file has failed because of that file, and not because of an outage.
    pub async fn is_lost(&self, path: &str, error: &TableError) -> bool {
        !error.is_retriable() || self.is_missing(path).await
    }

    pub fn manifest_list<'a>(&'a self, snapshot: &'a Snapshot) -> BoxFuture<'a, Result<Vec<ManifestFile>>> {
        let path = &snapshot.manifest_list;
        Box::pin(async move { read_manifest_list(&self.get(path).await?).map_err(|error| unreadable(path, &error)) })
    }

    /// Returns the live entries of a manifest.
    pub fn manifest<'a>(
        &'a self,
        manifest: &'a ManifestFile,
        table: &'a TableMetadata,
    ) -> BoxFuture<'a, Result<Vec<ManifestEntry>>> {
        Box::pin(async move {
            let entries = read_manifest(&self.get(&manifest.path).await?, manifest, table);
            let mut entries = entries.map_err(|error| unreadable(&manifest.path, &error))?;
            entries.retain(ManifestEntry::is_live);
            Ok(entries)
        })
    }
}

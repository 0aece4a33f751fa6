//! A store with counters, and with errors that name their objects. All requests pass through here.

use crate::{BucketError, Condition, FormatError, Listed, Object, Store, StoreError, Version, section};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_metadata::Span;
use millrace_model::lock;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a [patient](Bucket::patient) handle repeats a request.
const PATIENCE: Duration = Duration::from_secs(30);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// The downloads that must fail their check before an object counts as damaged.
const DOWNLOADS: usize = 3;

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum Operation {
    /// Writes an object.
    #[display("write")]
    Put,
    /// Reads an object.
    #[display("read")]
    Get,
    /// Lists objects.
    #[display("list")]
    List,
    /// Deletes an object.
    #[display("delete")]
    Delete,
}

/// Counters of requests. The node implements them with its metrics.
pub trait Counts: Send + Sync + fmt::Debug {
    /// Counts a request that has ended, with the bytes that it has moved, or with `None` if the store has failed.
    fn request(&self, _operation: Operation, _bytes: Option<u64>, _time: Duration) {}
}

/// Ignores all counts.
#[derive(Clone, Copy, Debug)]
pub struct NoCounts;

impl Counts for NoCounts {}

/// Requests of one kind that have failed without a success in between.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The end of the first one.
    pub since: Instant,
    /// The end of the last one.
    pub last: Instant,
    /// The error of the last one.
    pub error: BucketError,
}

/// A handle to a bucket. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Bucket({url:?})")]
pub struct Bucket {
    store: Arc<dyn Store>,
    url: Arc<str>,
    counts: Arc<dyn Counts>,
    failures: Arc<Mutex<BTreeMap<Operation, Failure>>>,
    is_lost: Arc<AtomicBool>,
    has_versions: Arc<AtomicBool>,
    /// How long a request is repeated while the store is unavailable.
    patience: Duration,
}

impl Bucket {
    /// Wraps a store. The URL is for messages.
    pub fn new(store: Arc<dyn Store>, url: &str, counts: Arc<dyn Counts>) -> Self {
        Self {
            store,
            url: url.trim_end_matches('/').into(),
            counts,
            failures: Arc::default(),
            is_lost: Arc::default(),
            has_versions: Arc::default(),
            patience: Duration::ZERO,
        }
    }

    /// Returns a handle that repeats each request for 30 seconds while the store is unavailable. It is for commands.
    /// The tasks of a node come back by themselves, and must report an outage at once.
    #[must_use]
    pub fn patient(self) -> Self {
        Self { patience: PATIENCE, ..self }
    }

    /// Returns the URL.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the kinds of requests whose last one has failed because of the store.
    pub fn failures(&self) -> Vec<Failure> {
        lock(&self.failures).values().cloned().collect()
    }

    /// Returns true if the store answers, but lacks the head that the cluster has written. It was emptied, or is
    /// another store.
    pub fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }

    /// Notes for all clones what a look for the head has shown. Returns the former state.
    pub fn set_lost(&self, is_lost: bool) -> bool {
        self.is_lost.swap(is_lost, Ordering::Relaxed)
    }

    /// Returns true if the store has numbered the version of an object, so that it may keep deleted ones.
    pub fn has_versions(&self) -> bool {
        self.has_versions.load(Ordering::Relaxed)
    }

    fn note_version(&self, version: &Version) {
        // S3 answers so in a bucket whose versioning is suspended.
        let is_numbered = version.generation.as_deref().is_some_and(|number| number != "null");
        self.has_versions.fetch_or(is_numbered, Ordering::Relaxed);
    }

    /// Returns the error for an object that is not what was written.
    pub fn damaged(&self, key: &str, reason: impl fmt::Display) -> BucketError {
        BucketError::Damaged { object: format!("{}/{key}", self.url), reason: reason.to_string() }
    }

    /// Writes an immutable object. Its key must never be used for another content, so an object that exists is that of
    /// an earlier attempt.
    ///
    /// # Errors
    /// Fails if the store does. The object may exist then.
    pub fn create<'a>(&'a self, key: &'a str, pieces: Vec<Bytes>) -> BoxFuture<'a, Result<(), BucketError>> {
        Box::pin(async move {
            let size: u64 = pieces.iter().map(|piece| piece.len() as u64).sum();
            match self.put(key, pieces, Condition::Absent).await {
                // Local records may be deleted on this answer, so the object must be seen, with its whole size.
                Err(error) if error.is_conflict() => {
                    self.read(key, Span { position: size.saturating_sub(1), len: size.min(1) }).await.map(drop)
                }
                result => result.map(drop),
            }
        })
    }

    /// Writes an object if a condition holds.
    ///
    /// # Errors
    /// Fails if it does not, or if the store fails.
    pub fn put<'a>(
        &'a self,
        key: &'a str,
        pieces: Vec<Bytes>,
        condition: Condition,
    ) -> BoxFuture<'a, Result<Version, BucketError>> {
        Box::pin(async move {
            let size = pieces.iter().map(|piece| piece.len() as u64).sum();
            let put = || self.store.put(key, pieces.clone(), condition.clone());
            self.request(Operation::Put, key, put, |_| size).await.inspect(|version| self.note_version(version))
        })
    }

    /// Reads a whole object.
    ///
    /// # Errors
    /// Fails if it is missing, or if the store fails.
    pub fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Object, BucketError>> {
        Box::pin(async move {
            let object = self.request(Operation::Get, key, || self.store.get(key, None), |it| it.bytes.len() as u64);
            object.await.inspect(|object| self.note_version(&object.version))
        })
    }

    /// Reads bytes of an object.
    ///
    /// # Errors
    /// Fails if it is missing or too short, or if the store fails.
    pub fn read<'a>(&'a self, key: &'a str, span: Span) -> BoxFuture<'a, Result<Bytes, BucketError>> {
        Box::pin(async move {
            if span.len == 0 {
                return Ok(Bytes::new());
            }
            let get = || self.store.get(key, Some(span.range()));
            let bytes = self.request(Operation::Get, key, get, |object| object.bytes.len() as u64).await?.bytes;
            if bytes.len() as u64 != span.len {
                return Err(self.damaged(key, FormatError::Truncated(span.range().end)));
            }
            Ok(bytes)
        })
    }

    /// Reads a [`section`] with a value.
    ///
    /// # Errors
    /// Fails like [`Self::read`], and if the section is damaged.
    pub async fn read_section<T: DeserializeOwned>(&self, key: &str, span: Span) -> Result<T, BucketError> {
        let download =
            || async move { section::decode(&self.read(key, span).await?).map_err(|reason| self.damaged(key, reason)) };
        until_intact(download).await
    }

    /// Lists objects; see [`Store::list`].
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn list<'a>(
        &'a self,
        folder: &'a str,
        after: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Vec<Listed>, BucketError>> {
        Box::pin(async move { self.request(Operation::List, folder, || self.store.list(folder, after), |_| 0).await })
    }

    /// Deletes an object if it exists.
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), BucketError>> {
        Box::pin(async move { self.request(Operation::Delete, key, || self.store.delete(key), |()| 0).await })
    }

    /// Sends a request, and repeats it as long as this handle is patient.
    async fn request<'a, T>(
        &self,
        operation: Operation,
        key: &str,
        send: impl Fn() -> BoxFuture<'a, Result<T, StoreError>>,
        bytes: impl Fn(&T) -> u64,
    ) -> Result<T, BucketError> {
        let deadline = Instant::now() + self.patience;
        let mut pause = FIRST_PAUSE;
        loop {
            match self.attempt(operation, key, send(), &bytes).await {
                Err(BucketError::Store { source: StoreError::Unavailable(_), .. }) if Instant::now() < deadline => {}
                result => return result,
            }
            sleep(pause).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    }

    async fn attempt<T>(
        &self,
        operation: Operation,
        key: &str,
        request: impl Future<Output = Result<T, StoreError>>,
        bytes: impl FnOnce(&T) -> u64,
    ) -> Result<T, BucketError> {
        let began = Instant::now();
        let object = || format!("{}/{key}", self.url);
        let result = request.await.map_err(|source| BucketError::Store { operation, object: object(), source });
        let now = Instant::now();
        let mut failures = lock(&self.failures);
        match &result {
            Err(error) if error.is_outage() => {
                let since = failures.get(&operation).map_or(now, |failure| failure.since);
                failures.insert(operation, Failure { since, last: now, error: error.clone() });
                self.counts.request(operation, None, now - began);
            }
            answer => {
                failures.remove(&operation);
                self.counts.request(operation, Some(answer.as_ref().map_or(0, bytes)), now - began);
            }
        }
        result
    }
}

/// Runs a download with its check, and repeats it a few times if the check fails. Bytes can be damaged on their way,
/// and that must not count against their object.
///
/// # Errors
/// Fails like the last download.
pub async fn until_intact<T, F>(download: impl Fn() -> F) -> Result<T, BucketError>
where
    F: Future<Output = Result<T, BucketError>>,
{
    let mut downloads = 0;
    loop {
        downloads += 1;
        match download().await {
            Err(BucketError::Damaged { .. }) if downloads < DOWNLOADS => {}
            result => return result,
        }
    }
}

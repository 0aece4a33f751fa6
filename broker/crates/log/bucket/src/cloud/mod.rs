//! S3, Azure Blob Storage and Google Cloud Storage.
//!
//! `object_store` makes and signs the requests, `guard` checks them and their answers, and `transport` sends them. The
//! retries are here, because the library would log each of its own.

mod failure;
mod guard;
mod network;
mod providers;
#[cfg(test)]
pub(crate) mod tests;
mod threads;
mod transport;
mod uploads;

use crate::store::{PAGE, prefix_of};
use crate::{Condition, Listed, Object, SetupError, Store, StoreError, Version};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use guard::{Guard, Purpose};
use millrace_config::bucket::{CloudOptions, Provider};
pub use network::{Network, Signer};
use object_store::client::HttpClient;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectStore, PutMode, PutOptions, PutPayload, UpdateVersion};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
pub(crate) use threads::{OnThreads, Threads};
use tokio::time::{Instant, sleep};
use transport::Transport;
pub use transport::{RequestError, Sockets};
use uploads::Uploads;

/// The pauses before the retries. They bridge a closed connection, a single 503, or Google's limit of one write per second
/// to an object. Callers have their own for outages.
const PAUSES: [Duration; 2] = [Duration::from_millis(20), Duration::from_secs(1)];
/// The time after which a request is not repeated.
const RETRY_TIME: Duration = Duration::from_secs(5);
/// The most pages that one listing skips. Some emulators always begin with the first key.
const SKIPPED_PAGES: usize = 1000;

/// What the three providers implement.
trait Service: ObjectStore + PaginatedListStore {}

impl<S: ObjectStore + PaginatedListStore> Service for S {}

/// The store.
// `Debug` leaves out the service, which has the credentials.
#[derive(derive_more::Debug)]
#[debug("Cloud({prefix:?})")]
pub(crate) struct Cloud {
    service: Box<dyn Service>,
    uploads: Arc<Uploads>,
    prefix: String,
    /// Whether the store may be MinIO, for which `If-Match` holds if there is no object.
    may_match_nothing: bool,
}

impl Cloud {
    /// Reads the certificates and the credentials, but sends no request. It blocks.
    pub(crate) fn open(options: &CloudOptions) -> Result<Self, SetupError> {
        Self::with_client(options, HttpClient::new(Transport::new(options)?))
    }

    fn with_client(options: &CloudOptions, client: HttpClient) -> Result<Self, SetupError> {
        let may_match_nothing = options.url.provider == Provider::S3 && options.endpoint.is_some();
        let (service, signature) = providers::build(options, HttpClient::new(Guard(client)))?;
        let uploads = Arc::new(Uploads::new(options, signature));
        Ok(Self { service, uploads, prefix: options.url.prefix.clone(), may_match_nothing })
    }

    fn path(&self, key: &str) -> Result<Path, StoreError> {
        let path = Path::parse(format!("{}{key}", self.prefix));
        path.map_err(|_| StoreError::Denied("this is not the key of an object".to_owned()))
    }

    async fn put_once(&self, path: &Path, payload: PutPayload, mode: PutMode) -> Result<Version, StoreError> {
        let replaces = matches!(mode, PutMode::Update(_));
        // Otherwise the next head would hide that somebody has emptied the bucket.
        if replaces && self.may_match_nothing {
            let present = self.get_once(path, Some(0..1)).await;
            present.map_err(|error| if error == StoreError::NotFound { StoreError::Conflict } else { error })?;
        }
        let extensions = Purpose::Write(Arc::clone(&self.uploads)).into_extensions();
        let options = PutOptions { mode, extensions, ..PutOptions::default() };
        let result = self.service.put_opts(path, payload, options).await;
        let result = result.map_err(|error| failure::of_put(&error, replaces))?;
        Ok(Version { tag: result.e_tag, generation: result.version })
    }

    async fn get_once(&self, path: &Path, range: Option<Range<u64>>) -> Result<Object, StoreError> {
        let result = match (self.read(path, range.clone()).await, range) {
            (Err(error), Some(_)) if failure::is_beyond_the_end(&error) => Ok(no_bytes()),
            (Err(error), Some(range)) if failure::doubts_the_range(&error) => self.read_within_size(path, range).await,
            (result, _) => result,
        };
        result.map_err(|error| failure::of_object(&error))
    }

    async fn read(&self, path: &Path, range: Option<Range<u64>>) -> object_store::Result<Object> {
        let options = GetOptions { range: range.map(GetRange::Bounded), ..read_options() };
        let result = self.service.get_opts(path, options).await?;
        let version = Version { tag: result.meta.e_tag.clone(), generation: result.meta.version.clone() };
        let announced = result.range.end - result.range.start;
        let bytes = result.bytes().await?;
        // A gateway can cut a body and adjust its length. The object would then count as too short.
        if bytes.len() as u64 != announced {
            let source = format!("the answer has {} bytes instead of {announced}", bytes.len()).into();
            return Err(object_store::Error::Generic { store: "the store", source });
        }
        Ok(Object { bytes, version })
    }

    /// Reads the part of a range that the object has. Stores answer a range that passes the end in many ways which the library
    /// refuses: with the whole object, with an empty range, or with the range as it was asked for. A short object would
    /// then look like an outage.
    async fn read_within_size(&self, path: &Path, range: Range<u64>) -> object_store::Result<Object> {
        let size = self.service.get_opts(path, GetOptions { head: true, ..read_options() }).await?.meta.size;
        let within = range.start..range.end.min(size);
        if within.is_empty() {
            return Ok(no_bytes());
        }
        self.read(path, Some(within).filter(|within| *within != (0..size))).await
    }

    async fn list_once(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Listed>, StoreError> {
        let (folder, offset) = (format!("{}{prefix}", self.prefix), after.map(|key| format!("{}{key}", self.prefix)));
        let extensions = Purpose::List.into_extensions();
        let mut options =
            PaginatedListOptions { offset, max_keys: Some(PAGE), extensions, ..PaginatedListOptions::default() };
        for _ in 0..SKIPPED_PAGES {
            let request =
                self.service.list_paginated(Some(folder.as_str()).filter(|it| !it.is_empty()), options.clone());
            let page = request.await.map_err(|error| failure::of_store(&error))?;
            let mut found = Vec::new();
            for object in page.result.objects {
                let path = String::from(object.location);
                let key = path.strip_prefix(&self.prefix).filter(|key| key.starts_with(prefix) && Some(*key) > after);
                found.extend(key.map(|key| Listed { key: key.to_owned(), size: object.size }));
            }
            // A page can be empty although more follow.
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            if !found.is_empty() || options.page_token.is_none() {
                return Ok(found);
            }
        }
        Err(StoreError::Unavailable(format!("the store has returned {SKIPPED_PAGES} pages without a new object")))
    }

    async fn delete_once(&self, path: Path) -> Result<(), StoreError> {
        let mut results = self.service.delete_stream(futures::stream::iter([Ok(path)]).boxed());
        match results.try_next().await.map_err(|error| failure::of_object(&error)) {
            Ok(_) | Err(StoreError::NotFound) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

fn read_options() -> GetOptions {
    GetOptions { extensions: Purpose::Read.into_extensions(), ..GetOptions::default() }
}

fn no_bytes() -> Object {
    Object { bytes: Bytes::new(), version: Version::default() }
}

/// Every write has a condition or a key of its own, so any request can be repeated.
async fn with_retries<T, F: Future<Output = Result<T, StoreError>>>(attempt: impl Fn() -> F) -> Result<T, StoreError> {
    let began = Instant::now();
    for pause in PAUSES {
        match attempt().await {
            Err(StoreError::Unavailable(_)) if began.elapsed() < RETRY_TIME => {}
            result => return result,
        }
        sleep(pause).await;
    }
    attempt().await
}

impl Store for Cloud {
    fn put<'a>(
        &'a self,
        key: &'a str,
        pieces: Vec<Bytes>,
        condition: Condition,
    ) -> BoxFuture<'a, Result<Version, StoreError>> {
        let payload = PutPayload::from_iter(pieces.into_iter().filter(|piece| !piece.is_empty()));
        let mode = match condition {
            Condition::Absent => PutMode::Create,
            Condition::Always => PutMode::Overwrite,
            Condition::Unchanged(it) => PutMode::Update(UpdateVersion { e_tag: it.tag, version: it.generation }),
        };
        Box::pin(async move {
            let path = self.path(key)?;
            with_retries(|| self.put_once(&path, payload.clone(), mode.clone())).await
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BoxFuture<'a, Result<Object, StoreError>> {
        Box::pin(async move {
            let path = self.path(key)?;
            with_retries(|| self.get_once(&path, range.clone())).await
        })
    }

    fn list<'a>(&'a self, folder: &'a str, after: Option<&'a str>) -> BoxFuture<'a, Result<Vec<Listed>, StoreError>> {
        Box::pin(async move {
            let prefix = prefix_of(folder);
            with_retries(|| self.list_once(&prefix, after)).await
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let path = self.path(key)?;
            with_retries(|| self.delete_once(path.clone())).await
        })
    }
}

//! The interface to an object store.
//!
//! Implementations guarantee:
//! - An object is written whole or not at all, and a read that begins after a write has returned sees it.
//! - Every call ends within a bounded time.
//! - A write or a deletion that fails may have happened, or may still happen, because a store repeats its requests.
//! - A write fails with [`StoreError::Conflict`] only if its condition does not hold, and not because of a write that is
//!   still under way.

use crate::OpenError;
use crate::cloud::{Cloud, OnThreads, Threads};
use crate::directory::Directory;
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_config::bucket::{Location, StoreOptions};
use millrace_model::Offload;
use millrace_storage::io::Disk;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use thiserror::Error;

/// The most objects in one listing.
pub(crate) const PAGE: usize = 1000;
/// The most bytes of one read.
pub(crate) const LARGEST: usize = 1 << 30;
/// The size of the largest object that has a [`Version`] in every store.
pub(crate) const LARGEST_VERSIONED: usize = 1 << 20;

/// Opens a store. It reads certificates and credentials, so it blocks, but it sends no request and creates no file.
///
/// # Errors
/// Fails if these cannot be used.
pub fn open_store(
    options: &StoreOptions,
    disk: &Arc<dyn Disk>,
    offload: &Arc<dyn Offload>,
) -> Result<Arc<dyn Store>, OpenError> {
    match options.location() {
        Location::Directory(path) => Ok(Arc::new(Directory::new(path, disk, offload))),
        Location::Cloud(cloud) => {
            let store = Cloud::open(cloud).map_err(|reason| OpenError::new(options, reason))?;
            let threads = Threads::shared().map_err(|reason| OpenError::new(options, reason))?;
            Ok(Arc::new(OnThreads { store: Arc::new(store), threads }))
        }
    }
}

/// Returns the beginning of the keys in a folder.
pub(crate) fn prefix_of(folder: &str) -> String {
    if folder.is_empty() { String::new() } else { format!("{}/", folder.trim_end_matches('/')) }
}

/// Identifies one content of an object. It can be empty if the object has more than 1 MiB, or if only a range was read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Version {
    /// The entity tag.
    pub tag: Option<String>,
    /// The generation, which Google's conditions use.
    pub generation: Option<String>,
}

/// When a write happens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// If there is no such object.
    Absent,
    /// If the object has this version.
    Unchanged(Version),
    /// In any case, also in a store without conditional writes. The key must never be used for another content.
    Always,
}

/// Bytes of an object.
#[derive(Clone, Debug)]
pub struct Object {
    /// The bytes that were asked for.
    pub bytes: Bytes,
    /// The version of the object.
    pub version: Version,
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its key.
    pub key: String,
    /// Its size in bytes.
    pub size: u64,
}

/// Why a request to a store has failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum StoreError {
    /// There is no such object.
    #[error("it does not exist")]
    NotFound,
    /// A rule of the store has moved the object to a class from which it must be thawed.
    #[error("the store has moved it to an archive class")]
    Frozen,
    /// The condition of a write does not hold. A write whose first answer was lost can end like this, too.
    #[error("another writer has changed it")]
    Conflict,
    /// The store refuses the credentials or the request, or there are no credentials.
    #[error("access is denied: {0}")]
    Denied(String),
    /// The store is down, slow or throttles, or the answer was lost.
    #[error("{0}")]
    Unavailable(String),
}

/// An object store. Keys are relative to the cluster's prefix, with `/` between their names.
pub trait Store: Send + Sync + fmt::Debug {
    /// Writes an object that consists of these pieces.
    fn put<'a>(
        &'a self,
        key: &'a str,
        pieces: Vec<Bytes>,
        condition: Condition,
    ) -> BoxFuture<'a, Result<Version, StoreError>>;

    /// Reads an object, or a range of it that is not empty. Returns fewer bytes if the object ends before the range.
    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BoxFuture<'a, Result<Object, StoreError>>;

    /// Lists objects at any depth below a folder, such as `parts`, or all of them if it is empty, in the order of their keys.
    /// The list begins after a key, and has at most 1,000 objects. It is empty only at the end.
    fn list<'a>(&'a self, folder: &'a str, after: Option<&'a str>) -> BoxFuture<'a, Result<Vec<Listed>, StoreError>>;

    /// Deletes an object if it exists.
    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>>;
}

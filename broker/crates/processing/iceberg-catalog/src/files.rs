//! The files of one table, by their absolute URIs.
//!
//! The credentials that a catalog vends are a *lease*. It is renewed before it expires, and when a store refuses it.

use crate::disk::SharedDisk;
use crate::location::Location;
use crate::properties::{Layers, Properties};
use crate::reach::Context;
use crate::rest::Rest;
use crate::{CatalogError, TableName};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_bucket::{Condition, Operation, Store, StoreError};
use millrace_model::lock;
use millrace_storage::io::Disk;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// The time after which a renewal that has failed is repeated.
const RENEWAL_PAUSE: Duration = Duration::from_secs(30);

/// The files of a table. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Files({})", self.0.location)]
pub struct Files(Arc<TableFiles>);

struct TableFiles {
    context: Arc<Context>,
    location: Location,
    /// The catalog that renews the lease.
    issuer: Option<(Rest, TableName)>,
    lease: Mutex<Arc<Lease>>,
    /// Is held during a renewal.
    renewal: tokio::sync::Mutex<()>,
}

/// The properties with which the files of a table are reached.
#[derive(Default)]
pub(crate) struct Lease {
    /// Sets of properties, each with the beginning of the URIs for which it counts. A later one overrides an earlier one.
    layers: Vec<(String, Properties)>,
    renew_at: Mutex<Option<Instant>>,
    /// The open stores, by their roots and the last layers that count for them.
    stores: Mutex<BTreeMap<StoreKey, Arc<dyn Store>>>,
}

type StoreKey = (String, Option<usize>);
type StoreRequest<'a, T> = dyn for<'s> Fn(&'s dyn Store, &'s str) -> BoxFuture<'s, Result<T, StoreError>> + Sync + 'a;

impl Lease {
    pub fn new(layers: Vec<(String, Properties)>, renew_at: Option<Instant>) -> Self {
        Self { layers, renew_at: Mutex::new(renew_at), ..Self::default() }
    }

    fn layers_of(&self, uri: &str) -> Layers<'_> {
        Layers(self.layers.iter().filter(|(prefix, _)| has_prefix(uri, prefix)).map(|(_, layer)| layer).collect())
    }
}

/// The prefix of a folder also counts for the folder itself.
fn has_prefix(uri: &str, prefix: &str) -> bool {
    uri.starts_with(prefix) || prefix.strip_suffix('/') == Some(uri)
}

pub(crate) fn locate(uri: &str) -> Result<Location, CatalogError> {
    Location::parse(uri).map_err(|reason| CatalogError::Refused(format!("{uri:.1000} cannot be used: {reason}")))
}

impl Files {
    pub(crate) fn new(
        context: &Arc<Context>,
        location: Location,
        lease: Lease,
        issuer: Option<(Rest, TableName)>,
    ) -> Result<Self, CatalogError> {
        context.check_folder(&location)?;
        let (context, lease) = (Arc::clone(context), Mutex::new(Arc::new(lease)));
        Ok(Self(Arc::new(TableFiles { context, location, issuer, lease, renewal: tokio::sync::Mutex::default() })))
    }

    /// Returns the path of a file from the table's location, such as `data/a.parquet`, or `None` if the file is elsewhere.
    /// All spellings of a URI have the same path, such as `file:/a` and `file:///a`, or `s3://b/a` and `s3a://b/a`.
    pub fn relative(&self, uri: &str) -> Option<String> {
        let file = Location::parse(uri).ok().filter(|file| self.0.location.contains(file))?;
        self.0.location.key_of(&file).map(str::to_owned)
    }

    /// Writes a file that consists of these pieces. Its URI must never be used for another content.
    ///
    /// # Errors
    /// Fails if the store does. The file may exist then, or appear later.
    pub fn put<'a>(&'a self, uri: &'a str, pieces: Vec<Bytes>) -> BoxFuture<'a, Result<(), CatalogError>> {
        Box::pin(async move {
            self.request(Operation::Put, uri, &|store, key| store.put(key, pieces.clone(), Condition::Always))
                .await
                .map(drop)
        })
    }

    /// Reads a whole file.
    ///
    /// # Errors
    /// Fails if it is missing or has more than `limit` bytes, or if the store fails.
    pub fn get<'a>(&'a self, uri: &'a str, limit: u64) -> BoxFuture<'a, Result<Bytes, CatalogError>> {
        Box::pin(async move {
            let range = 0..limit.saturating_add(1);
            let bytes =
                self.request(Operation::Get, uri, &|store, key| store.get(key, Some(range.clone()))).await?.bytes;
            if bytes.len() as u64 > limit {
                return Err(CatalogError::Damaged(format!("{uri:.1000} has more than {limit} bytes")));
            }
            Ok(bytes)
        })
    }

    /// Reads bytes of a file.
    ///
    /// # Errors
    /// Fails if it is missing or too short, or if the store fails.
    pub fn read<'a>(&'a self, uri: &'a str, range: Range<u64>) -> BoxFuture<'a, Result<Bytes, CatalogError>> {
        Box::pin(async move {
            if range.is_empty() {
                return Ok(Bytes::new());
            }
            let bytes =
                self.request(Operation::Get, uri, &|store, key| store.get(key, Some(range.clone()))).await?.bytes;
            if bytes.len() as u64 != range.end - range.start {
                return Err(CatalogError::Damaged(format!(
                    "{uri:.1000} is damaged: it ends before byte {}",
                    range.end
                )));
            }
            Ok(bytes)
        })
    }

    /// Lists the URIs of at most 1,000 files at any depth below a folder, in their order. Each begins with `folder` as the
    /// caller has spelled it. The list begins after such a URI, and is empty only at the end.
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn list<'a>(
        &'a self,
        folder: &'a str,
        after: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Vec<String>, CatalogError>> {
        Box::pin(async move {
            let folder = format!("{}/", folder.trim_end_matches('/'));
            let after = after.and_then(|uri| uri.strip_prefix(&folder));
            self.request(Operation::List, &folder, &|store, key| {
                let prefix = if key.is_empty() { String::new() } else { format!("{key}/") };
                let (after, folder) = (after.map(|rest| format!("{prefix}{rest}")), folder.clone());
                Box::pin(async move {
                    let page = store.list(key, after.as_deref()).await?.into_iter();
                    Ok(page.map(|it| it.key.replacen(&prefix, &folder, 1)).collect())
                })
            })
            .await
        })
    }

    /// Deletes a file if it exists.
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn delete<'a>(&'a self, uri: &'a str) -> BoxFuture<'a, Result<(), CatalogError>> {
        Box::pin(async move { self.request(Operation::Delete, uri, &|store, key| store.delete(key)).await })
    }

    /// Sends a request to the store of a URI, with its key there.
    pub(crate) fn request<'a, T: Send + 'a>(
        &'a self,
        operation: Operation,
        uri: &'a str,
        send: &'a StoreRequest<'a, T>,
    ) -> BoxFuture<'a, Result<T, CatalogError>> {
        Box::pin(async move {
            let mut may_renew = self.0.issuer.is_some();
            loop {
                let lease = self.lease().await;
                let (store, key) = self.store(&lease, operation, uri).await?;
                let error = match send(&*store, &key).await {
                    Ok(answer) => return Ok(answer),
                    Err(error) => error,
                };
                if matches!(error, StoreError::Denied(_)) && std::mem::take(&mut may_renew) {
                    self.renew(&lease).await?;
                    continue;
                }
                return Err(CatalogError::of_store(operation, uri, &error));
            }
        })
    }

    /// Creates the directory of a new table, unless it is in an object store.
    pub(crate) async fn create_directory(&self) -> Result<(), CatalogError> {
        let TableFiles { context, location, .. } = &*self.0;
        let Some(dir) = location.directory() else { return Ok(()) };
        let created = context.compute(move || SharedDisk.create_dir_all(&dir)).await?;
        created.map_err(|error| CatalogError::Unavailable(format!("cannot create {location}: {error}")))
    }

    /// Returns the store whose root is the table's location.
    pub(crate) async fn own_store(&self) -> Result<Arc<dyn Store>, CatalogError> {
        Ok(self.store(&self.lease().await, Operation::Put, &self.0.location.to_string()).await?.0)
    }

    /// Returns the token that the catalog wants for the requests about this table, if it has named one.
    pub(crate) async fn token(&self) -> Option<String> {
        self.lease().await.layers_of("").get(&["token"]).map(str::to_owned)
    }

    async fn store(
        &self,
        lease: &Arc<Lease>,
        operation: Operation,
        uri: &str,
    ) -> Result<(Arc<dyn Store>, String), CatalogError> {
        let (TableFiles { context, location, .. }, file) = (&*self.0, locate(uri)?);
        let root = context.root_of(location, &file, matches!(operation, Operation::Put | Operation::Delete))?;
        // A write would begin the directory anew, and a volume that returns would hide the file.
        if let Some(dir) = location.directory()
            && !context.compute(move || dir.try_exists().unwrap_or(true)).await?
        {
            return Err(match operation {
                Operation::Get => CatalogError::of_store(operation, uri, &StoreError::NotFound),
                _ => {
                    CatalogError::Refused(format!("the table in {location} was dropped, or its volume is not mounted"))
                }
            });
        }
        let key = root.key_of(&file).unwrap_or_default().to_owned();
        let id = (root.to_string(), lease.layers.iter().rposition(|(prefix, _)| has_prefix(uri, prefix)));
        if let Some(store) = lock(&lease.stores).get(&id) {
            return Ok((Arc::clone(store), key));
        }
        let open = {
            let (context, lease, uri) = (Arc::clone(context), Arc::clone(lease), uri.to_owned());
            move || context.open(&root, &lease.layers_of(&uri))
        };
        let refused = |reason| CatalogError::Refused(format!("cannot {operation} {uri:.1000}: {reason}"));
        let store = context.compute(open).await?.map_err(refused)?;
        lock(&lease.stores).insert(id, Arc::clone(&store));
        Ok((store, key))
    }

    /// Returns the lease, after a renewal if one is due. Until it expires, the old one serves while the catalog is down.
    async fn lease(&self) -> Arc<Lease> {
        let (lease, now) = (Arc::clone(&lock(&self.0.lease)), Instant::now());
        let is_due =
            lock(&lease.renew_at).as_mut().filter(|at| **at <= now).map(|at| *at = now + RENEWAL_PAUSE).is_some();
        if is_due && let Err(error) = self.renew(&lease).await {
            tracing::warn!(%error, "the credentials of a table are not renewed yet");
        }
        Arc::clone(&lock(&self.0.lease))
    }

    /// Replaces a lease, unless another request has done so.
    async fn renew(&self, old: &Arc<Lease>) -> Result<(), CatalogError> {
        let _turn = self.0.renewal.lock().await;
        let is_current = Arc::ptr_eq(old, &lock(&self.0.lease));
        if let Some((catalog, name)) = self.0.issuer.as_ref().filter(|_| is_current) {
            let lease = catalog.lease(name).await?;
            *lock(&self.0.lease) = Arc::new(lease);
        }
        Ok(())
    }
}

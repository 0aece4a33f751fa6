//! Tests the bucket of a node file. The node may be running or not.

use super::open;
use crate::base::Seams;
use futures::future::BoxFuture;
use millrace_backup::OwnerError;
use millrace_bucket::{Head, NoCounts, OpenError, ProbeError, probe};
use millrace_config::bucket::Location;
use millrace_files::NodeOptions;
use millrace_storage::data_dir::Meta;
use std::sync::Arc;
use thiserror::Error;

/// A bucket that has passed the test.
#[derive(Clone, Debug)]
pub struct BucketCheck {
    /// Its URL.
    pub url: String,
    /// Its head, or `None` if no cluster has used it.
    pub head: Option<Head>,
    /// The cluster of the node's data directory, or `None` if the node has not run yet.
    pub cluster_id: Option<String>,
}

/// Why a bucket has failed the test.
#[derive(Debug, Error)]
pub enum BucketCheckError {
    /// The node has no bucket.
    #[error("the node has no table [bucket]")]
    NoBucket,
    /// The credentials or the certificates cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The store fails, or the bucket does not fit the node.
    #[error(transparent)]
    Owner(#[from] OwnerError),
}

/// Checks the owner and the key of a bucket, and then the rights of the node and the conditional writes of the store. Writes
/// nothing if the data directory shows that the bucket is that of another cluster.
///
/// # Errors
/// Fails with the first fault.
pub fn check_bucket<'a>(
    options: &'a NodeOptions,
    seams: &'a Seams,
) -> BoxFuture<'a, Result<BucketCheck, BucketCheckError>> {
    Box::pin(async move {
        let table = options.bucket.as_ref().ok_or(BucketCheckError::NoBucket)?;
        let (bucket, seal) = open(table, seams, Arc::new(NoCounts))?;
        // The error of a directory does not pass by itself.
        let bucket = if matches!(table.store.location(), Location::Cloud(_)) { bucket.patient() } else { bucket };
        let url = bucket.url().to_owned();
        let meta = seams.disk.read(&options.data_dir.join("meta.properties"), 1 << 20).unwrap_or_default();
        let cluster_id = Meta::from_text(&String::from_utf8_lossy(&meta)).cluster_id;
        // The error of a probe names the right that is missing.
        let found = Head::load(&bucket).await.map_err(|error| OwnerError::Probe(ProbeError::Request(error)))?;
        let head = found.map(|(head, _)| head);
        if let Some(head) = &head {
            if cluster_id.as_ref().is_some_and(|own| *own != head.cluster_id) {
                return Err(OwnerError::OtherCluster { url, owner: head.cluster_id.clone() }.into());
            }
            if !seal.matches(&head.key_check) {
                return Err(OwnerError::WrongKey { url }.into());
            }
        }
        probe(&bucket, &*seams.random).await.map_err(OwnerError::Probe)?;
        Ok(BucketCheck { url, head, cluster_id })
    })
}

//! What all tasks of this crate need from their node.

use crate::Status;
use millrace_bucket::{Bucket, Seal};
use millrace_cluster::ClusterHandle;
use millrace_config::bucket::BucketOptions;
use millrace_model::{Clock, Offload, Random};
use millrace_partition::Partitions;
use std::sync::Arc;

/// The bucket, and the subsystems of the node that writes to it. Clones share them.
#[derive(Clone, derive_more::Debug)]
#[debug("Context({:?})", self.bucket.url())]
pub struct Context {
    /// The table `[bucket]` of the node file.
    pub options: BucketOptions,
    /// The bucket.
    pub bucket: Bucket,
    /// Encrypts images and components.
    pub seal: Seal,
    /// The metadata.
    pub cluster: ClusterHandle,
    /// The partitions of this node.
    pub partitions: Partitions,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The source of the random numbers in keys.
    pub random: Arc<dyn Random>,
    /// Runs work that blocks or takes long.
    pub offload: Arc<dyn Offload>,
    /// What the node shows of the bucket.
    pub status: Arc<Status>,
}

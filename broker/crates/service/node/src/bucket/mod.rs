//! The buckets of a node: opens and checks its own, restores the node from it, and follows those of other clusters.
//!
//! The crate `backup` decides what is written to a bucket. This one connects it with the node file and the plugins.

mod own;
mod read_replicas;
mod restore;
#[cfg(test)]
mod store_faults;

pub use own::{BucketCheck, BucketCheckError, OpenBucket, RunningBucket, check_bucket};
pub use read_replicas::SourceBuckets;
pub use restore::{RestoreFailure, RestoreMode, RestoreOptions, Restored, open_backup, restore};

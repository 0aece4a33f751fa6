//! The cluster's bucket: the stores that can hold it, and the formats of its objects.
//!
//! ```text
//! head                               the owner and the restore points; the only object that changes
//! parts/TOPIC-ID/PARTITION/NAME      the batches of one partition, their index, and the list of its parts
//! packs/STREAM/NUMBER                the newest batches of all partitions that one process leads
//! points/NUMBER-RANDOM               the offsets of all partitions at one moment
//! images/NUMBER-RANDOM               the metadata, encrypted
//! plugins/NUMBER-RANDOM-HASH         a component, encrypted
//! probes/RANDOM                      the object with which a node tests the store
//! ```
//!
//! This crate knows no partition and no cluster. `backup` decides what is written and deleted. Iceberg tables use the
//! same stores, through a [`Network`] that reaches only what their connector is granted.
//!
//! Invariants:
//! - All objects but the head are immutable, and no name is used for two contents.
//! - Every byte that is read is checked, and an error names its object.

mod bucket;
mod cache;
mod cloud;
mod directory;
mod error;
pub mod keys;
mod manifest;
mod pack;
mod part;
mod point;
mod probe;
mod reader;
mod seal;
pub mod section;
pub mod sim;
mod store;
#[cfg(test)]
mod tests;

pub use bucket::{Bucket, Counts, Failure, NoCounts, Operation, until_intact};
pub use cache::WantedBatches;
pub use cloud::{Network, RequestError, Signer, Sockets};
pub use error::{BucketError, FormatError, OpenError, SetupError};
pub use manifest::{Manifest, Page, Part};
pub use pack::{Extent, PackBuilder, PackRef, StreamId};
pub use part::{BuiltPart, Chunk, PartBuilder, PartIndex};
pub use point::{Head, PartitionPoint, Point, PointOrigin, PointRef, StalePartition, Stream, TopicPoint};
pub use probe::{ProbeError, probe};
pub use reader::{ArchiveError, ArchiveReader, ArchiveRef, ArchivedBatches};
pub use seal::Seal;
pub use store::{Condition, Listed, Object, Store, StoreError, Version, open_store};

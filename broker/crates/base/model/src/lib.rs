//! The broker's basic types: ids, offsets, epochs, timestamps, and views of
//! Kafka's record batches (message format v2).
//!
//! It also has the `into_map` and the `join_all` that other crates share off the path of a record (`model/ordering.rs`,
//! `model/join.rs`).
//!
//! This crate does not depend on requests, files, sockets or plugins. A view checks its
//! bytes when it is created, so that reading its parts cannot fail.
//!
//! Compressed batches are decompressed only if plugins, a compacted topic, bounds on timestamps or another
//! `compression.type` need the records. Otherwise only the block lengths of the codec's frame are checked.
//! `model/validate.rs` lists what Kafka would detect beyond that.
//!
//! # Records that a plugin adds
//!
//! They go into the batch of their source record, so that one checksum, one write and one transaction cover both, and
//! no crash or failover can separate them. A second batch would need a rule for every place that can cut a log or a
//! response between two batches.
//!
//! Kafka's format has a single field for the range of offsets and the range of sequences. A batch that gains n offsets
//! therefore has its base sequence lowered by n. Its last sequence, from which the producer continues, stays the same
//! (`model/rewrite.rs`). In a log that has had plugins, a batch counts as a retry if one of the producer's last five
//! batches has the same last sequence and at least as many offsets.

// The macros for messages name this crate.
extern crate self as millrace_model;

mod abridged;
pub mod batch;
pub mod builder;
pub mod codec;
mod content_hash;
pub mod control;
pub mod delivery;
mod ids;
mod join;
pub mod legacy;
mod log_limiter;
mod message;
mod millis;
mod mutex;
mod ordering;
mod partitioner;
mod platform;
mod preload;
mod problem_subject;
pub mod record;
pub mod rewrite;
mod seams;
pub mod validate;
pub mod wire;

pub use abridged::abridged;
pub use batch::{Batch, BatchError, BatchHeader};
pub use builder::BatchBuilder;
pub use codec::Compression;
pub use content_hash::{ContentHash, ContentHashError};
pub use ids::{
    LeaderEpoch, NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicId, TopicPartition,
};
pub use join::join_all;
pub use log_limiter::LogLimiter;
pub use message::{Message, OwnMark, OwnWords, Sentence};
pub use millis::{duration_of, millis};
pub use millrace_message_macros::{message, own_words};
pub use mutex::lock;
pub use ordering::IntoOrdered;
pub use partitioner::{coordinator_partition, partition_of_key, usual_partitions_of_key};
pub use platform::uses_linux_calls;
pub use preload::preload;
pub use problem_subject::ProblemSubject;
pub use seams::{Clock, Offload, Random, SystemClock, SystemRandom};

/// The error of a trait or a callback that a higher crate implements. The crate that calls it cannot name that type.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

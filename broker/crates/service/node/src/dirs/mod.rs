//! The data directories of a node: joins their cluster, takes them over from Kafka, and watches their disks.
//!
//! Invariants:
//! - A partition's directory is removed only if the image lists its topic id as deleted.
//! - A disk that blocks costs its replicas their leaderships after `log.dir.failure.timeout.ms`. A thread samples the
//!   locks of the logs, so appends need not measure anything (`partition/stalls.rs`, `node/dirs/watchdog.rs`). A stalled
//!   sync takes its directory offline. A stalled write fences the broker, because it holds the log's lock, for which
//!   metadata changes wait.
//!
//! # A data directory that is new to the cluster
//!
//! Such a directory was written by Kafka, or has lost the cluster's metadata.
//!
//! 1. `node/dirs/adopt/` creates the topics whose partitions are in the directory, with their ids and leader epochs. Their
//!    configs come from Kafka's metadata log. Without that log, they get configs under which no record is deleted.
//! 2. The command `AdoptDirectory` marks the directory as adopted. If the start is interrupted before that, the next
//!    one continues.
//! 3. The directories of topics that this cluster has deleted are removed, and those without a topic are renamed to
//!    `…-stray`.
//! 4. If the metadata was lost, the logs still say which plugins their topics had, but not with which configs. Such
//!    topics refuse records until their files are applied again (`node/dirs/adopt/plugins.rs`).
//! 5. When a log is opened for the first time, segments from before Kafka 0.11 are converted to record batches
//!    (`storage/log/legacy.rs`).

pub mod admission;
pub mod adopt;
pub mod directories;
pub mod disks;
pub mod first_start;
pub mod joining;
mod new_disk;
pub mod shared_configs;
mod space;
mod watchdog;

pub use watchdog::Watchdog;

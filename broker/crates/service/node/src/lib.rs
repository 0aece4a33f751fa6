//! A node: starts all modules, connects them, and stops them in reverse order.
//!
//! Invariants:
//! - A background task that panics or ends is logged and started again (`node/tasks.rs`), and blocking work always
//!   finds a thread.
//! - Time, randomness, files and threads are reached only through the traits in `node/seams.rs`. Only the watchdog of
//!   the disks has a thread of its own, and is not simulated.
//! - Nothing expires by a clock that is in doubt. Expiry uses `Clock::earliest`, timestamps use `Clock::now`, and
//!   timeouts use the monotonic clock. The first two differ while the wall clock contradicts the monotonic clock or
//!   those of other nodes (`node/clock.rs`).
//! - A disk that blocks costs its replicas their leaderships after `log.dir.failure.timeout.ms`. A thread samples the
//!   locks of the logs, so appends need not measure anything (`partition/stalls.rs`, `node/watchdog.rs`). A stalled
//!   sync takes its directory offline. A stalled write fences the broker, because it holds the log's lock, for which
//!   metadata changes wait.
//! - A partition's directory is removed only if the image lists its topic id as deleted.
//! - Only a sandbox has injected faults and a clock that can be moved. Its listeners wrap the handlers
//!   (`server/faults/service.rs`), and its command has the control port and the clock.
//!
//! A function that starts a part of the node returns a boxed future. With an `async fn`, the crate that awaits it would
//! compile the whole part again.
//!
//! # A data directory that is new to the cluster
//!
//! Such a directory was written by Kafka, or has lost the cluster's metadata.
//!
//! 1. `node/adopt/` creates the topics whose partitions are in the directory, with their ids and leader epochs. Their
//!    configs come from Kafka's metadata log. Without that log, they get configs under which no record is deleted.
//! 2. The command `AdoptDirectory` marks the directory as adopted. If the start is interrupted before that, the next
//!    one continues.
//! 3. The directories of topics that this cluster has deleted are removed, and those without a topic are renamed to
//!    `…-stray`.
//! 4. If the metadata was lost, the logs still say which plugins their topics had, but not with which configs. Such
//!    topics refuse records until their files are applied again (`node/adopt/plugins.rs`).
//! 5. When a log is opened for the first time, segments from before Kafka 0.11 are converted to record batches
//!    (`storage/log/legacy.rs`).

mod adopt;
mod assignments;
mod background;
mod backlog;
mod broker_configs;
mod bucket;
mod certificates;
mod clock;
mod connections;
mod control;
mod counters;
mod descriptors;
mod directories;
mod disks;
mod error;
mod first_start;
mod gates;
mod joining;
mod jwks;
mod logins;
mod metadata;
mod plugin_logs;
mod plugin_runtime;
mod plugin_store;
mod problems;
mod read_replicas;
mod reports;
mod restore;
mod running;
mod sandbox;
mod scrape;
mod seams;
mod shared_configs;
mod start;
mod tasks;
#[cfg(test)]
mod tests;
mod unenforced;
mod watchdog;

pub use adopt::{is_kafka_record, kafka_credentials};
pub use bucket::{BucketCheck, BucketCheckError, check_bucket};
pub use control::Control;
pub use error::StartError;
pub use millrace_server::faults;
pub use plugin_logs::PluginLog;
pub use restore::{RestoreFailure, RestoreMode, RestoreOptions, Restored, open_backup, restore};
pub use running::Running;
pub use seams::{Seams, new_process_runtime, new_runtime};
pub use start::Listeners;

use bucket::RunningBucket;
use millrace_access::Caller;
use millrace_audit::AuditLog;
use millrace_cluster::ClusterHandle;
use millrace_connect::Connectors;
use millrace_coordinator::groups::GroupCoordinator;
use millrace_coordinator::transactions::TxnCoordinator;
use millrace_dead_letters::ProduceStageWriter;
use millrace_metrics::Metrics;
use millrace_partition::Partitions;
use millrace_problems::Problem;
use millrace_storage::StorageError;
use millrace_storage::data_dir::DataDirs;
use millrace_topic_io::TopicIo;
use problems::Monitor;
use scrape::Scraper;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The subdirectory of the data directory for the cluster metadata.
pub const CLUSTER_DIR: &str = "cluster";

/// The subdirectory of the data directory for the components of plugins.
const PLUGINS_DIR: &str = "plugins";

/// A running node.
#[derive(Debug)]
pub struct Node {
    dirs: Arc<DataDirs>,
    monitor: Arc<Monitor>,
    bucket: Option<Arc<RunningBucket>>,
    cluster: ClusterHandle,
    partitions: Partitions,
    groups: GroupCoordinator,
    transactions: TxnCoordinator,
    queues: millrace_share::Queues,
    scraper: Scraper,
    metrics: Arc<Metrics>,
    control: Arc<Control>,
    io: Arc<TopicIo>,
    audit: Arc<AuditLog>,
    /// The plugins have only a weak reference to it.
    _dead_letters: Arc<ProduceStageWriter>,
    connectors: Connectors,
    logins: logins::Logins,
    stop: watch::Sender<bool>,
    server: JoinHandle<()>,
    /// Ends the connections of other nodes.
    stop_nodes: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
    /// Runs the plugins at the follow stage.
    following: JoinHandle<()>,
}

impl Node {
    /// Returns the handle to the cluster metadata.
    pub fn cluster(&self) -> &ClusterHandle {
        &self.cluster
    }

    /// Returns the partitions of this node.
    pub fn partitions(&self) -> &Partitions {
        &self.partitions
    }

    /// Returns the services that operate the cluster.
    pub fn control(&self) -> &Arc<Control> {
        &self.control
    }

    /// Returns the caller of the operations that this node begins itself.
    pub fn caller(&self) -> Caller {
        Caller::Node(self.cluster.node_id())
    }

    /// Returns what authenticates the clients of a port, if it has SASL.
    pub fn login(&self, port: &millrace_config::listeners::Port) -> Option<Arc<millrace_login::Login>> {
        self.logins.of(port)
    }

    /// Returns the problems of this node.
    pub fn problems(&self) -> Vec<Problem> {
        self.monitor.of_node()
    }

    /// Returns the metrics.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    fn scraper(&self) -> Scraper {
        self.scraper.clone()
    }

    /// Stops the node: ends its connectors, makes a last restore point, hands its partitions over to other nodes, ends all connections, closes and syncs every log, and marks the shutdown as clean.
    ///
    /// # Errors
    /// Fails if a log cannot be closed. The shutdown is then not marked as clean, so the next start checks the logs.
    pub async fn shutdown(self) -> Result<(), StorageError> {
        self.connectors.shutdown().await;
        self.audit.finish(&self.io).await;
        self.cluster.problems().await_losses().await;
        // The last broker keeps its partitions, so its last restore point can wait until it has acknowledged its last record.
        let (image, node) = (self.cluster.image(), self.cluster.node_id());
        let hands_over = image.brokers().any(|other| other.id() != node && !other.fenced);
        if let Some(bucket) = self.bucket.as_ref().filter(|_| hands_over) {
            bucket.finish().await;
        }
        self.cluster.leave().await;
        self.stop.send_replace(true);
        let _ = self.server.await;
        self.following.abort();
        self.queues.shutdown().await;
        self.transactions.shutdown().await;
        self.groups.shutdown().await;
        self.cluster.problems().await_losses().await;
        if let Some(bucket) = self.bucket.as_ref().filter(|_| !hands_over) {
            bucket.finish().await;
        }
        for task in &self.tasks {
            task.abort();
        }
        let closed = directories::close(&self.dirs, &self.partitions).await;
        self.cluster.shutdown().await;
        self.stop_nodes.send_replace(true);
        closed?;
        self.dirs.first().mark_clean()
    }
}

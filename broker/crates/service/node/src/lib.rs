//! A node: starts all parts, connects them, and stops them in reverse order.
//!
//! `node/start/mod.rs` lists the phases of the start. What a node does with its data directories, its buckets, the
//! security of its ports and its reports is in the modules `dirs`, `bucket`, `security` and `reports`.
//!
//! Invariants:
//! - A part gets all that it uses in its constructor. `node/start/late.rs` lists the few that start after their users.
//! - Only a sandbox has injected faults and a clock that can be moved. Its listeners wrap the handlers
//!   (`server/faults/service.rs`), and its command has the control port and the clock.
//!
//! Public functions return boxed futures. With an `async fn`, each crate that awaits it would compile the whole node again.

mod background;
mod base;
mod broker_configs;
mod bucket;
mod control;
mod descriptors;
mod dirs;
mod metadata;
mod plugin_logs;
mod plugin_runtime;
mod plugin_store;
mod reports;
mod running;
mod sandbox;
mod security;
mod start;
#[cfg(test)]
mod tests;

pub use crate::base::{CLUSTER_DIR, Seams, StartError, new_process_runtime, new_runtime};
pub use crate::bucket::{
    BucketCheck, BucketCheckError, RestoreFailure, RestoreMode, RestoreOptions, Restored, check_bucket, open_backup,
    restore,
};
pub use crate::dirs::adopt::{KafkaLogError, is_kafka_record, kafka_credentials};
pub use control::Control;
pub use millrace_server::faults;
pub use running::Running;
pub use start::Listeners;

use crate::bucket::RunningBucket;
use crate::dirs::directories;
use crate::reports::Scraper;
use crate::security::Logins;
use futures::future::BoxFuture;
use millrace_access::Caller;
use millrace_audit::AuditLog;
use millrace_cluster::ClusterHandle;
use millrace_connect::Connectors;
use millrace_coordinator::groups::GroupCoordinator;
use millrace_coordinator::transactions::TxnCoordinator;
use millrace_metrics::Metrics;
use millrace_partition::Partitions;
use millrace_plugins::TopicAccess;
use millrace_problems::Problem;
use millrace_storage::StorageError;
use millrace_storage::data_dir::DataDirs;
use millrace_topic_io::TopicIo;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// A running node.
#[derive(Debug)]
pub struct Node {
    dirs: Arc<DataDirs>,
    bucket: Option<Arc<RunningBucket>>,
    cluster: ClusterHandle,
    partitions: Partitions,
    groups: GroupCoordinator,
    transactions: TxnCoordinator,
    queues: millrace_share::Queues,
    scraper: Scraper,
    control: Arc<Control>,
    io: Arc<TopicIo>,
    audit: Arc<AuditLog>,
    /// The plugins have only a weak reference to it.
    _topic_access: Arc<TopicAccess>,
    connectors: Connectors,
    logins: Logins,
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
        self.scraper.monitor.of_node()
    }

    /// Returns the metrics.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.scraper.metrics
    }

    /// Stops the node: ends its connectors, makes a last restore point, hands its partitions over to other nodes, ends all connections, closes and syncs every log, and marks the shutdown as clean.
    ///
    /// # Errors
    /// Fails if a log cannot be closed. The shutdown is then not marked as clean, so the next start checks the logs.
    pub fn shutdown(self) -> BoxFuture<'static, Result<(), StorageError>> {
        Box::pin(self.stop_parts())
    }

    /// This is a function, because an async block would drop the fields that it does not name before it runs.
    async fn stop_parts(self) -> Result<(), StorageError> {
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

//! What the administrative operations of all subjects share: their errors, the [`Guard`], the traits through which they
//! reach the node, and the figures of the cluster.
//!
//! Each subject is a crate `control-SUBJECT`, which has its services and their routes. A service has private fields for
//! the handles that it uses. Its operations know no protocol: a route passes a [`Caller`](millrace_access::Caller), and
//! translates the result. `node/control.rs` assembles the services.
//!
//! Invariants of all subjects:
//! - Every operation takes a caller, and passes the [`Guard`] for each resource before it validates or reveals
//!   anything.
//! - Topics and plugins change one at a time ([`ChangeLock`]).
//! - No result has the secrets of a plugin or a connector.
//! - A change is answered when the partitions of its topics are open, so the client can use them at once.
//! - They use no log, no Raft and no wasmtime. They access them through [`ClusterMetadata`], [`PluginStore`] and
//!   [`NodeHandles`].
//!
//! A function that other crates await returns a `BoxFuture`. As an `async fn`, it would be compiled again in each of them.

mod error;
mod guard;
pub mod index;
pub mod logs;
mod node;
pub mod redrives;
mod registries;
pub mod requests;
pub mod rollout;
pub mod stats;
mod transactions;

pub use error::{ControlError, IngestError};
pub use guard::{BEFORE_START, Guard, WITHHELD};
pub use millrace_connect::ConnectError;
pub use node::{ClusterMetadata, PluginStore};
pub use registries::Registries;
pub use transactions::open_transactions;

use futures::future::BoxFuture;
use millrace_access::Authorizer;
use millrace_api::{Page, UnansweredBroker};
use millrace_config::builtin::Builtin;
use millrace_connect::Connectors;
use millrace_follow::Indexes;
use millrace_model::{NodeId, Random};
use millrace_shares::{Permit, Pool};
use millrace_topic_io::TopicIo;
use std::sync::Arc;

/// Held while files or plugins change the metadata, so that the changes of one user wait for each other. Those of different
/// users are like those on different nodes: the preconditions of their commands keep them apart.
#[derive(Clone, Debug)]
pub struct ChangeLock(Pool);

impl Default for ChangeLock {
    fn default() -> Self {
        Self(Pool::new("changes", 1))
    }
}

impl ChangeLock {
    /// Waits for the turn of the current tenant.
    pub fn lock(&self) -> BoxFuture<'static, Permit> {
        self.0.take(1)
    }
}

/// A part of a list, and the brokers whose entries or figures it lacks.
pub type PartialPage<T> = (Page<T>, Vec<UnansweredBroker>);

/// The values for topic files that do not set them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Defaults {
    /// `num.partitions`.
    pub partitions: i32,
    /// `default.replication.factor`.
    pub replication_factor: i16,
}

/// What the services need on every node.
#[derive(Debug)]
pub struct ControlOptions {
    /// The id of this node.
    pub node_id: NodeId,
    /// Reads and changes the cluster metadata.
    pub metadata: Arc<dyn ClusterMetadata>,
    /// Stores, compiles and checks plugins.
    pub store: Arc<dyn PluginStore>,
    /// Chooses the ids and the brokers of new topics, and the salts of passwords.
    pub random: Arc<dyn Random>,
    /// The values for topic files that do not set them.
    pub defaults: Defaults,
    /// The plugins that the binary contains.
    pub builtins: &'static [Builtin],
    /// Decides about callers.
    pub authorizer: Arc<Authorizer>,
}

/// The parts of a running node. Each service keeps only those that it uses.
#[derive(Clone, Debug)]
pub struct NodeHandles {
    /// Reads and writes topics.
    pub io: Arc<TopicIo>,
    /// Runs the plugins of searches and trials.
    pub plugins: millrace_plugins::Plugins,
    /// Finds keys in states and in compacted topics.
    pub indexes: Arc<Indexes>,
    /// The sources and sinks.
    pub connectors: Connectors,
    /// The share groups.
    pub queues: millrace_share::Queues,
    /// Limits the records that clients post.
    pub quotas: Arc<millrace_access::quotas::Quotas>,
    /// The schema registry of the cluster.
    pub schemas: millrace_registry::Registry,
    /// The schema registries outside of the cluster.
    pub outside: Arc<millrace_registry::outside::OutsideRegistries>,
    /// Collects the figures of this node.
    pub reporter:
        Arc<dyn millrace_cluster::Reporter<millrace_api::reports::ReportRequest, millrace_api::reports::Report>>,
    /// The restore points in the bucket, if the node has one.
    pub backup: Option<millrace_backup::Backup>,
    /// How much longer than a log the bucket has a record.
    pub bucket_delay: Option<BucketDelay>,
    /// The clock of the clients, if the node is a sandbox, whose own can be moved.
    pub clients_clock: Option<Arc<dyn millrace_model::Clock>>,
}

/// Returns a handle that only a running node has.
pub fn required<T>(handle: &Option<T>) -> Result<&T, ControlError> {
    handle.as_ref().ok_or(ControlError::NoServices)
}

/// What decides how much longer than a log the bucket has a record.
#[derive(Clone, Debug)]
pub struct BucketDelay {
    /// The bucket.
    pub backup: millrace_backup::Backup,
    /// `part-age` and `keep`.
    pub until_deleted: std::time::Duration,
    /// `versions-kept`.
    pub versions_kept: Option<std::time::Duration>,
}

impl BucketDelay {
    /// Returns the time, unless the store keeps deleted objects and nobody has said for how long.
    pub fn time(&self) -> Option<std::time::Duration> {
        let by_default = (!self.backup.bucket().has_versions()).then(Default::default);
        Some(self.until_deleted + self.versions_kept.or(by_default)?)
    }
}

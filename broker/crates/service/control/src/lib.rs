//! The operations of a node on its cluster, as one service for each subject. They know no protocol: a port makes a
//! [`Caller`](millrace_access::Caller), calls a service, and translates the result.
//!
//! Each service is a type in a folder of its own, with private fields for the handles that it uses. [`Control`] only
//! assembles the services. Few of them call another:
//!
//! ```text
//! trial   ─▶ files, records
//! sql     ─▶ records, schemas
//! files   ─▶ access, schemas
//! records ─▶ schemas
//! plugins ─▶ files
//! preview ─▶ plugins
//! ```
//!
//! Invariants:
//! - Every operation takes a caller, and passes the [`Guard`] for each resource before it validates or reveals
//!   anything.
//! - Topics and plugins change one at a time.
//! - No result has the secrets of a plugin or a connector.
//! - The checks of the planner are also preconditions of its command. If another node has changed what a plan relies
//!   on, the state machine refuses the command, and the files are planned again (`control/plan/preconditions.rs`,
//!   `metadata/links.rs`).
//! - A plan takes effect only on the revision of the users, ACLs and quotas that it has seen, so an applied file
//!   describes its subject completely (`control/access/mod.rs`).
//! - A revoked right does not come back. The files of a start and Kafka's data directory count only in a cluster that
//!   has never had a user, an ACL or a quota (`control/access/start.rs`, `node/adopt/security.rs`). A mirror copies
//!   only what has changed in its source (`metadata/security/copied.rs`).
//! - The ACLs of another cluster arrive in one command, so those that allow are never in force without those that deny.
//!
//! This crate uses no log, no Raft and no wasmtime. It accesses them through [`ClusterMetadata`], [`PluginStore`]
//! and [`NodeHandles`].
//!
//! A change is answered when the partitions of its topics are open, so the client can use them at once. An `apply` also
//! waits until every running broker with a replica has confirmed the change and runs the plugins.
//!
//! To count what a command would repeat or skip, `control/impact/` applies it to a copy of the metadata, and compares
//! both images with the committed offsets.
//!
//! # A redrive
//!
//! 1. The node that gets the request reads the dead letters after the last redrive, and decides about each
//!    (`control/redrive/plan.rs`, `control/redrive/judge.rs`). The metadata must link the sender that a dead letter
//!    names with the dead-letter topic (`control/redrive/provenance.rs`).
//! 2. A dead letter of the produce stage names the end of the log before its batch. The log at that offset shows
//!    whether the batch was stored and committed (`control/redrive/batches.rs`). A dry run ends here.
//! 3. One transaction writes the records and the progress (`control/redrive/send.rs`). A record that its topic has
//!    already stored goes to the inbox of its reader.
//! 4. The task of that plugin or sink reads the inbox beside its topic, and commits both offsets
//!    (`follow/task/redriven.rs`, `connect/feed.rs`).

// The services.
mod access;
mod cluster;
mod connectors;
mod files;
pub mod groups;
mod iceberg;
mod plugins;
mod preview;
mod readers;
mod records;
mod redrive;
mod restore;
mod schemas;
pub mod sql;
mod topics;
mod transactions;
mod trial;

// What several services use.
pub mod bundle;
mod error;
mod guard;
mod impact;
mod index;
mod logs;
mod node;
pub mod plan;
pub mod queries;
mod requests;
mod rollout;
mod stats;

pub use access::AccessService;
pub use cluster::{ClusterService, RelayedResponse};
pub use connectors::{CatalogLogin, ConnectorService, NodeCatalog, Restart, Validation};
pub use error::ControlError;
pub use files::{AtStart, FileService};
pub use guard::Guard;
pub use iceberg::{CatalogEntry, CatalogService};
pub use millrace_access::{Operation, Resource};
pub use millrace_connect::{ConnectError, Described};
pub use millrace_protocol::jobs::JobAction;
pub use node::{ClusterMetadata, PluginStore};
pub use plugins::PluginService;
pub use preview::PreviewService;
pub use readers::ReaderService;
pub use records::read::{RecordStream, StreamSlot, dead_letter_rows};
pub use records::{IngestError, ReceivedJobs, RecordService};
pub use redrive::RedriveService;
pub use restore::RestoreService;
pub use schemas::SchemaService;
pub use topics::{PartialPage, TopicService};
pub use transactions::TransactionService;
pub use trial::TrialService;

use groups::GroupService;
use millrace_access::Authorizer;
use millrace_connect::Connectors;
use millrace_files::follow::StateLimits;
use millrace_follow::Indexes;
use millrace_model::{NodeId, Random};
use millrace_topic_io::TopicIo;
use plan::Defaults;
use stats::ClusterStats;
use std::sync::Arc;

/// Held while files or plugins change the metadata, so that these changes wait for each other.
type ChangeLock = Arc<tokio::sync::Mutex<()>>;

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
    /// The memory for the states and tables of plugins.
    pub state_limits: StateLimits,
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
    /// The clock of the clients, if the node is a sandbox, whose own can be moved.
    pub clients_clock: Option<Arc<dyn millrace_model::Clock>>,
}

/// The services of a node.
#[derive(Debug)]
pub struct Control {
    /// Decides what a caller may do and see, and audits its changes. All services share it.
    pub guard: Arc<Guard>,
    /// Manages users, roles, ACLs, quotas and the connections of clients.
    pub access: Arc<AccessService>,
    /// Lists and loads Iceberg tables for query engines.
    pub catalog: CatalogService,
    /// Describes the cluster and its nodes, moves replicas, and passes Kafka requests on to the brokers.
    pub cluster: ClusterService,
    /// Configures, describes and operates sources and sinks.
    pub connectors: ConnectorService,
    /// Plans, applies and exports the files that describe topics, connectors, schemas and access.
    pub files: Arc<FileService>,
    /// Lists, describes and deletes groups, and changes their offsets.
    pub groups: GroupService,
    /// Stores plugins, and describes and operates those that are attached to topics.
    pub plugins: Arc<PluginService>,
    /// Counts the records that a command would repeat or skip.
    pub preview: PreviewService,
    /// Lists the readers of a topic, and reports the problems of readers.
    pub readers: Arc<ReaderService>,
    /// Reads, searches and appends records for the clients of the HTTP port, and hands out jobs to its workers.
    pub records: Arc<RecordService>,
    /// Sends dead letters back.
    pub redrive: RedriveService,
    /// Brings deleted topics back from the bucket.
    pub restore: Arc<RestoreService>,
    /// Finds the schemas of topics, and compares plugins with them.
    pub schemas: Arc<SchemaService>,
    /// Runs ad hoc queries.
    pub sql: sql::SqlService,
    /// Lists, describes, creates, changes and deletes topics without files.
    pub topics: TopicService,
    /// Lists, describes and aborts transactions.
    pub transactions: TransactionService,
    /// Runs the plugins of a topic file on stored records.
    pub trial: TrialService,
}

impl Control {
    /// Assembles the services. Without `node`, the operations that need a running node, such as those on records and
    /// connectors, fail with [`ControlError::NoServices`].
    pub fn new(options: &ControlOptions, node: Option<&NodeHandles>) -> Self {
        let stats = node.map(|node| Arc::new(ClusterStats::new(&options.metadata, node)));
        let change_lock = ChangeLock::default();
        let guard = Arc::new(Guard::new(options, node));
        let access = Arc::new(AccessService::new(options, node, guard.clone(), stats.clone()));
        let schemas = Arc::new(SchemaService::new(options, node, guard.clone()));
        let files = Arc::new(FileService::new(
            options,
            node,
            guard.clone(),
            access.clone(),
            schemas.clone(),
            stats.clone(),
            change_lock.clone(),
        ));
        let plugins = Arc::new(PluginService::new(options, node, guard.clone(), files.clone(), change_lock.clone()));
        let records = Arc::new(RecordService::new(options, node, guard.clone(), schemas.clone()));
        Self {
            catalog: CatalogService::new(options, node, guard.clone()),
            cluster: ClusterService::new(options, node, guard.clone(), stats.clone()),
            connectors: ConnectorService::new(options, node, guard.clone(), stats.clone()),
            groups: GroupService::new(options, node, guard.clone(), stats.clone()),
            preview: PreviewService::new(options, node, guard.clone(), plugins.clone(), stats.clone()),
            readers: Arc::new(ReaderService::new(options, node, guard.clone(), stats.clone())),
            redrive: RedriveService::new(options, node, guard.clone()),
            restore: Arc::new(RestoreService::new(options, node, guard.clone(), change_lock)),
            sql: sql::SqlService::new(options, node, guard.clone(), schemas.clone(), records.clone()),
            topics: TopicService::new(options, node, guard.clone(), stats.clone()),
            transactions: TransactionService::new(options, node, guard.clone(), stats.clone()),
            trial: TrialService::new(options, node, guard.clone(), files.clone(), records.clone()),
            access,
            files,
            guard,
            plugins,
            records,
            schemas,
        }
    }
}

/// Returns a handle that only a running node has.
fn required<T>(handle: &Option<T>) -> Result<&T, ControlError> {
    handle.as_ref().ok_or(ControlError::NoServices)
}

//! The parts of the node that request handlers use.

use crate::fetch_session::Sessions;
use futures::future::BoxFuture;
use millrace_access::{Authorizer, Caller};
use millrace_client::LocalBroker;
use millrace_cluster::Late;
use millrace_config::kafka_keys::{BrokerKeys, BrokerSettings};
use millrace_coordinator::NodeContext;
use millrace_coordinator::groups::GroupCoordinator;
use millrace_coordinator::transactions::TxnCoordinator;
use millrace_metadata::{Image, Topic};
use millrace_model::{BoxError, PartitionId};
use millrace_partition::Throttle;
use millrace_protocol::{ApiKey, ErrorCode};
use millrace_share::{QueueContext, Queues};
use millrace_view::Views;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// Counts what the server does.
pub trait Metrics: Send + Sync + fmt::Debug {
    /// So many requests were received, with this many bytes in their bodies.
    fn received(&self, _key: ApiKey, _requests: u64, _bytes: u64) {}

    /// A request was answered this long after it was started.
    fn answered(&self, _key: ApiKey, _time: Duration) {}

    /// Connections were accepted (positive) or closed (negative).
    fn connections(&self, _change: i64) {}

    /// A connection was closed because of what it sent, or because a limit was reached.
    fn refused(&self) {}

    /// This many bytes of responses were sent.
    fn sent(&self, _bytes: u64) {}
}

/// The [`Subsystems`] and the state that all connections share.
#[derive(derive_more::Debug, derive_more::Deref)]
#[debug("Context")]
pub struct Context {
    #[deref]
    subsystems: Subsystems,
    /// Counts the fetch sessions.
    pub(super) sessions: Arc<Sessions>,
    /// Limits what followers that are not in sync fetch from this node.
    pub(super) throttle: Throttle,
    /// Limits what consumers fetch from the bucket.
    pub(super) history_throttle: Throttle,
    /// Runs the plugins of views.
    pub views: Arc<Views>,
    /// Hands records to the members of share groups.
    pub queues: Queues,
    /// What stands for the connections of clients that use the HTTP port.
    pub(super) stand_ins: crate::relayed::StandIns,
    /// Limits the records that are being read for these clients.
    pub(super) relayed_reads: crate::relayed::ReadLimit,
    /// The metrics that clients have sent.
    pub telemetry: Arc<crate::telemetry::Telemetry>,
    /// What clients have produced and fetched.
    pub traffic: Arc<crate::traffic::Traffic>,
    /// The clients of groups and transactions, and those that are throttled.
    pub clients: Arc<crate::clients::RecentClients>,
    /// The clients that cannot write.
    pub stalled_writes: crate::stalls::StalledWrites,
    /// The names of topics that are being created because a client asked for their metadata.
    pub(super) creating: Mutex<BTreeSet<String>>,
    /// When the log last said that topics with plugins are not created because a client asked for them.
    pub(super) guarded_reported: Mutex<Option<Instant>>,
    /// When the log last said that connections are refused because of their rate.
    pub(super) connection_rate_reported: Mutex<Option<Instant>>,
}

/// The parts of the node that request handlers use.
#[derive(Clone, Debug, derive_more::Deref)]
pub struct Subsystems {
    /// The parts that the coordinators use, too.
    #[deref]
    pub node_context: NodeContext,
    /// The group coordinator.
    pub groups: GroupCoordinator,
    /// The transaction coordinator.
    pub transactions: TxnCoordinator,
    /// The broker's configs as DescribeConfigs returns them.
    pub keys: BrokerKeys,
    /// The broker's configs with their types.
    pub settings: BrokerSettings,
    /// The configs that other options of the node determine, as DescribeConfigs returns them.
    pub node_configs: BTreeMap<&'static str, String>,
    /// Counts requests and connections.
    pub metrics: Arc<dyn Metrics>,
    /// Decides what callers may do.
    pub authorizer: Arc<Authorizer>,
    /// Decides how long clients have to wait.
    pub quotas: Arc<millrace_access::quotas::Quotas>,
    /// The service of this context, to which queues send their dead letters.
    pub local_broker: Late<Weak<dyn LocalBroker>>,
    /// Makes a restore point before topics are deleted, if the node has a bucket.
    pub restore_points: Option<Arc<dyn RestorePoints>>,
}

impl Context {
    /// Returns the broker's configs, including those that were changed while it runs.
    pub fn keys_in(&self, image: &Image) -> BrokerKeys {
        self.keys.with_dynamic(image.cluster_config(), image.broker_config(self.node))
    }

    /// Returns the error for a partition of this topic that this node does not lead.
    pub(super) fn not_led(&self, image: &Image, topic: &Topic, index: PartitionId) -> ErrorCode {
        let topic = image.source(topic);
        match topic.partition(index) {
            None => ErrorCode::UnknownTopicOrPartition,
            Some(partition) if partition.leader != self.node => ErrorCode::NotLeaderOrFollower,
            Some(_) if self.partitions.has_failed(&topic.name, index) => ErrorCode::KafkaStorageError,
            // The partition is not open yet, or has another role before or after this metadata.
            Some(_) => {
                self.partitions.prioritize(&topic.name, index);
                ErrorCode::NotLeaderOrFollower
            }
        }
    }

    /// Returns true if the caller is a client, and has to ask another broker because this one is cut off from its cluster.
    pub(super) fn sends_away(&self, caller: &Caller) -> bool {
        caller.node().is_none() && self.cluster.is_cut_off()
    }

    /// Creates the context.
    pub fn new(subsystems: Subsystems) -> Arc<Self> {
        let views = Arc::new(Views::new(Arc::clone(&subsystems.clock)));
        let queues = Queues::new(QueueContext {
            node: subsystems.node_context.clone(),
            states: subsystems.groups.share_states().clone(),
            views: Arc::clone(&views),
            authorizer: Arc::clone(&subsystems.authorizer),
            quotas: Arc::clone(&subsystems.quotas),
            keys: subsystems.keys.clone(),
            options: subsystems.settings.groups.share,
            broker: subsystems.local_broker.clone(),
        });
        Arc::new(Self {
            views,
            queues,
            telemetry: Arc::default(),
            stand_ins: crate::relayed::StandIns::default(),
            relayed_reads: crate::relayed::ReadLimit::default(),
            traffic: Arc::default(),
            clients: Arc::default(),
            stalled_writes: crate::stalls::StalledWrites::default(),
            subsystems,
            sessions: Arc::default(),
            throttle: Throttle::default(),
            history_throttle: Throttle::default(),
            creating: Mutex::default(),
            guarded_reported: Mutex::default(),
            connection_rate_reported: Mutex::default(),
        })
    }
}

/// The part of a node that has restore points made.
pub trait RestorePoints: Send + Sync + fmt::Debug {
    /// Returns when a restore point has all that is committed now. Fails with the reason if there is none within the limit.
    fn make_now(&self, limit: Duration) -> BoxFuture<'static, Result<(), BoxError>>;
}

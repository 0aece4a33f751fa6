//! What a node tells another one for the figures of the HTTP API. No client gets these types, so they ignore all rights.

use crate::{
    ConnectionFilter, ConnectionsAnswer, GroupState, NodeBucket, NodeFigures, RestorePointInfo, StalePartitionInfo,
    TransactionClient, TransactionInfo,
};
use crate::{LogLevelChange, NodeLogLevels, NodeSupport};
use millrace_metrics::{PluginUsage, TopicTraffic};
use millrace_model::TopicId;
use millrace_problems::Problem;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// Partitions, each with the offsets from its log start to its high watermark.
pub type LedOffsets = Vec<(i32, Range<i64>)>;

/// The parts of a [`Report`] that a node asks for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportRequest {
    /// Whether it has [`Report::node`].
    pub node: bool,
    /// Whether it has [`Report::groups`].
    pub groups: bool,
    /// Whether it has [`Report::producers`], [`Report::plugins`], [`Report::connectors`] and [`Report::problems`].
    pub flow: bool,
    /// The topics of [`Report::ends`].
    pub ends: Vec<TopicId>,
    /// The topics of [`Report::logs`].
    pub logs: Vec<TopicId>,
    /// The connections and sessions of [`Report::connections`].
    pub connections: Option<ConnectionFilter>,
    /// Whether the node ends those.
    pub ends_connections: bool,
    /// Whether it has [`Report::log_levels`].
    pub log_levels: bool,
    /// The change of those that the node makes first.
    pub log_level_change: Option<LogLevelChange>,
    /// Whether it has [`Report::support`].
    pub support: bool,
    /// The only group of [`Report::groups`].
    pub group: Option<String>,
    /// If it has topics, [`Report::groups`] has only the stored offsets in these and in their views, and no lag. The node
    /// fails rather than leave out the offsets of a group.
    pub offsets_in: Vec<TopicId>,
    /// Whether groups have [`GroupReport::consumers`] and [`GroupReport::uncommitted`], and the report has [`Report::throttled`].
    pub consumers: bool,
    /// Whether the node may take seconds to count its queues, because no client waits for the report.
    pub is_patient: bool,
    /// Whether it has [`Report::problems`].
    pub problems: bool,
    /// The queries of [`Report::backlogs`].
    pub backlogs: Vec<BacklogQuery>,
    /// Whether it has [`Report::transactions`].
    pub transactions: bool,
    /// Whether it has [`Report::open_transactions`].
    pub open_transactions: bool,
    /// Whether it has [`Report::bucket`].
    pub bucket: bool,
}

/// The figures of one node. It has each part for which the request asks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Those of its process.
    pub node: Option<NodeFigures>,
    /// The groups that it coordinates.
    pub groups: Vec<GroupReport>,
    /// The partitions of `__consumer_offsets` of which it has listed all groups.
    pub group_partitions: Option<Vec<i32>>,
    /// What clients have produced to it.
    pub producers: Vec<ProducerReport>,
    /// What its plugins and connectors have done.
    pub plugins: Vec<PluginUsage>,
    /// What its connectors have read or written, by their names.
    pub connectors: BTreeMap<String, Vec<TopicTraffic>>,
    /// The problems that it knows.
    pub problems: Vec<Problem>,
    /// For each topic, the partitions that it leads with their offsets.
    pub ends: Vec<(TopicId, LedOffsets)>,
    /// Its replicas of each topic.
    pub logs: Vec<LogReport>,
    /// Its connections and sessions.
    pub connections: Option<ConnectionsAnswer>,
    /// The levels of its log.
    pub log_levels: Option<NodeLogLevels>,
    /// Its part of a support bundle.
    pub support: Option<NodeSupport>,
    /// The consumers whose fetches it throttles.
    pub throttled: Vec<ConsumerReport>,
    /// The answer to each query, if it leads the partition.
    pub backlogs: Vec<Option<BacklogReport>>,
    /// The unfinished transactions that it coordinates.
    pub transactions: Option<Vec<TransactionInfo>>,
    /// The open transactions in the partitions that it leads.
    pub open_transactions: Vec<OpenTransactionReport>,
    /// Its bucket, if it has one.
    pub bucket: Option<BucketReport>,
}

/// What a node knows of its bucket.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BucketReport {
    /// Its own figures.
    pub node: NodeBucket,
    /// The newest restore point.
    pub last_point: Option<RestorePointInfo>,
    /// Why the last attempt at one has failed.
    pub obstacle: Option<String>,
    /// The size of all objects after its last sweep as the controller.
    pub stored_bytes: Option<u64>,
    /// The stale partitions of the newest point, if the node is the controller.
    #[serde(default)]
    pub stale_partitions: Vec<StalePartitionInfo>,
    /// The keys of the damaged objects that this point needs.
    #[serde(default)]
    pub damaged_objects: Vec<String>,
}

/// A client that consumes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConsumerReport {
    /// Its client id.
    pub id: String,
    /// Its principal.
    pub principal: String,
    /// Its identity, in the form in which nodes forward it.
    pub identity: Option<String>,
}

/// Asks the leader of a partition which records wait from an offset on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BacklogQuery {
    /// The topic or the view.
    pub topic: TopicId,
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
    /// False if the reader also gets the records of open and aborted transactions.
    pub reads_committed: bool,
    /// For a view, the [identity](ConsumerReport::identity) for which its plugins run.
    pub consumer: Option<String>,
    /// For a group without a committed offset, the client id of the member. The leader begins where that client reads next, if it knows.
    #[serde(default)]
    pub client: Option<String>,
    /// The offset that the reader has reached since. With it, the query asks only for [`BacklogReport::passed`].
    #[serde(default)]
    pub until: Option<i64>,
}

/// The answer to a [`BacklogQuery`].
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BacklogReport {
    /// The records that the leader has found, and the offsets that it has not read.
    pub records: u64,
    /// False if that is only an upper bound.
    pub exact: bool,
    /// True if it has found no record so far, and has not read all offsets in time.
    pub is_undecided: bool,
    /// The age of the first record.
    pub oldest_ms: Option<i64>,
    /// The first offset of an open transaction, if no record waits before it.
    pub transaction_at: Option<i64>,
    /// The offset from which the [client](BacklogQuery::client) reads next.
    pub client_start: Option<i64>,
    /// True if the waiting records have reached half of the retention, by their age or by their size.
    pub is_expiring: bool,
    /// The records before [`BacklogQuery::until`]. Of many, that is an estimate. A node of metadata version 13
    /// leaves it out.
    pub passed: Option<u64>,
}

/// An open transaction as the leader of one of its partitions knows it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OpenTransactionReport {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset of its first record.
    pub first_offset: i64,
    /// Its producer id.
    pub producer_id: i64,
    /// The epoch of its producer.
    pub producer_epoch: i16,
    /// The time since its last record.
    pub idle_ms: Option<i64>,
    /// Its client, if that has written to this node.
    pub client: Option<TransactionClient>,
}

/// The unfinished records of a partition for a share group.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueReport {
    /// The partition.
    pub partition: i32,
    /// The records that are available, in flight, or behind an open transaction. Offsets that were not read yet count, too.
    pub pending: i64,
    /// Those that are in flight.
    pub in_flight: i64,
    /// No pending record is before this offset.
    pub oldest_offset: i64,
    /// False if the group also gets the records of open and aborted transactions.
    pub reads_committed: bool,
    /// True if the queue has no room for further records.
    pub is_full: bool,
    /// The records that consumers have finished since the queue started on its leader, if the leader counts them.
    pub finished: Option<i64>,
}

/// A group with its committed offsets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupReport {
    /// Its name, state and protocol.
    pub group: GroupState,
    /// The number of its members.
    pub members: usize,
    /// Its offsets by topic.
    pub topics: Vec<TopicOffsetsReport>,
    /// Its last consumers, the latest one last.
    #[serde(default)]
    pub consumers: Vec<ConsumerReport>,
    /// By topic, the assigned partitions without a committed offset, each with the client id of its member.
    #[serde(default)]
    pub uncommitted: BTreeMap<String, BTreeMap<i32, String>>,
    /// By topic, the partitions whose next offset is in an open transaction, each with the id of its producer.
    #[serde(default)]
    pub pending: BTreeMap<String, BTreeMap<i32, i64>>,
}

impl GroupReport {
    /// Creates the report of a group without the details that only its account needs.
    pub const fn new(group: GroupState, members: usize, topics: Vec<TopicOffsetsReport>) -> Self {
        Self { group, members, topics, consumers: Vec::new(), uncommitted: BTreeMap::new(), pending: BTreeMap::new() }
    }
}

/// The offsets of a group in a topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TopicOffsetsReport {
    /// The topic.
    pub topic: String,
    /// The partitions with their committed offsets, or with the start offsets of a share group.
    pub offsets: Vec<(i32, i64)>,
    /// The other partitions, if all their records wait for the group. The node that has asked for the report adds them.
    #[serde(skip)]
    pub unread: Vec<i32>,
    /// The lag. A coordinator knows it only for a share group.
    pub lag: Option<u64>,
    /// The number of records that a share group has given up.
    pub dead: u64,
    /// The partitions that a share group has begun to read, in the order of `offsets`.
    #[serde(default)]
    pub queues: Vec<QueueReport>,
    /// For the group of redrives, the metadata of the offsets by partition. It has the later dead letters that were chosen.
    #[serde(default)]
    pub metadata: BTreeMap<i32, String>,
}

impl TopicOffsetsReport {
    /// Returns the partitions with their offsets, and then the unread ones with the offset 0.
    pub fn positions(&self) -> impl Iterator<Item = (i32, i64)> {
        self.offsets.iter().copied().chain(self.unread.iter().map(|partition| (*partition, 0)))
    }
}

/// What the clients with one client id and one principal have produced to a topic.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProducerReport {
    /// The client id.
    pub client: String,
    /// The principal. It is empty for the clients that are not told apart.
    pub principal: String,
    /// The topic.
    pub topic: TopicId,
    /// The number of records.
    pub records: u64,
    /// The size of their batches.
    pub bytes: u64,
}

/// A topic on one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LogReport {
    /// The topic.
    pub topic: TopicId,
    /// The replicas on the node.
    pub replicas: Vec<ReplicaReport>,
    /// The bytes that clients have produced to it there.
    pub bytes_in: u64,
    /// The bytes that clients have fetched from it there.
    pub bytes_out: u64,
}

/// A replica.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ReplicaReport {
    /// The partition.
    pub partition: i32,
    /// The log start offset.
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    /// The size of the log on the disk.
    pub bytes: u64,
    /// The first offset on the disk.
    #[serde(default)]
    pub local_start: i64,
    /// About the size of the records that only the bucket has.
    #[serde(default)]
    pub history_bytes: u64,
    /// For a read replica, the offsets of the newest restore point that it lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_lag: Option<u64>,
    /// For a read replica, the time of the restore point that it serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_point_ms: Option<i64>,
}

impl ReplicaReport {
    /// Returns the size of the records from `start` to `end`, wherever they are.
    pub const fn total_bytes(&self) -> u64 {
        self.bytes.saturating_add(self.history_bytes)
    }
}

//! The nodes of a cluster with their figures, and the moves of replicas that are under way.

use crate::UnansweredBroker;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response to `GET /v1/overview`. A rate is the difference of a counter in two responses, divided by that of its time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Overview {
    /// The brokers and the voters, by id.
    pub nodes: Vec<NodeSummary>,
    /// The progress of the groups of applications and sinks.
    pub groups: GroupTotals,
    /// The offsets that the plugins at the follow stage have yet to process, on the nodes that have answered.
    pub plugin_lag: u64,
    /// True if `plugin_lag` leaves out a partition whose leader has not answered.
    #[serde(default)]
    pub plugin_lag_partial: bool,
    /// The number of partitions whose replicas are moving.
    pub moving: usize,
    /// The first 100 of them.
    pub moves: Vec<MoveProgress>,
    /// The nodes that have not answered.
    pub unanswered: Vec<UnansweredBroker>,
}

/// The sums over the groups of applications and sinks, as far as their coordinators and leaders have answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupTotals {
    /// The number of groups.
    pub count: usize,
    /// Their lag.
    pub lag: u64,
    /// A counter of the records that they have read. It jumps when a group is made, moved or deleted, and when a queue gets a
    /// new leader.
    pub records_out: u64,
    /// True if these figures leave out the groups of a coordinator, or the partitions of a leader.
    #[serde(default)]
    pub partial: bool,
    /// The time of these figures, in milliseconds since 1970.
    pub time_ms: i64,
}

/// What a node does in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NodeRole {
    /// It has replicas and serves clients.
    Broker,
    /// It votes in the elections of the controller.
    Voter,
    /// It is the controller now.
    Controller,
}

/// Whether a node works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// It is running.
    Running,
    /// It may lead no partitions, because it is down, starts, or cannot write its disk.
    Fenced,
    /// It is not fenced, and has not answered.
    Unanswered,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeSummary {
    /// Its id.
    pub id: i32,
    /// Its roles.
    pub roles: Vec<NodeRole>,
    /// Its state.
    pub state: NodeState,
    /// True if no replicas move to it.
    pub drained: bool,
    /// The address for clients, if it is a broker.
    pub address: Option<String>,
    /// Its rack, if it has one.
    pub rack: Option<String>,
    /// The number of partitions that it leads.
    pub leaders: usize,
    /// The number of its replicas.
    pub replicas: usize,
    /// What it has reported, or null if it has not answered.
    pub figures: Option<NodeFigures>,
}

/// What a node reports about itself. Its counters restart from zero when it starts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeFigures {
    /// The version of its program.
    pub version: String,
    /// The time of the counters by its clock, in milliseconds since 1970.
    pub time_ms: i64,
    /// Its data directories. The list is empty while one of them blocks.
    pub disks: Vec<DiskInfo>,
    /// Its resident memory, if the system reports it.
    pub memory_bytes: Option<u64>,
    /// A counter of its processor time, if the system reports it.
    pub cpu_seconds: Option<f64>,
    /// A counter of the records that it has appended as a leader.
    pub records_in: u64,
    /// A counter of their bytes.
    pub bytes_in: u64,
    /// A counter of the bytes of records in its responses to the Fetch requests of clients.
    pub bytes_out: u64,
    /// The number of its open connections of Kafka clients.
    pub connections: u64,
    /// The offsets that the plugins at the follow stage have yet to process in the partitions that it leads.
    pub plugin_lag: u64,
}

/// The condition of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DiskState {
    /// It works and has space.
    Writable,
    /// It has no space for records.
    Full,
    /// It is gone or does not work.
    Failed,
}

/// A data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DiskInfo {
    /// Its path.
    pub path: String,
    /// Its condition.
    pub state: DiskState,
    /// The size of its volume, if the system reports it.
    pub bytes: Option<u64>,
    /// The free space of its volume.
    pub free_bytes: Option<u64>,
}

/// A partition whose replicas are moving.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MoveProgress {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The brokers that get a replica.
    pub adding: Vec<i32>,
    /// The brokers that lose theirs.
    pub removing: Vec<i32>,
    /// The size of the leader's log, or null if the leader has not answered.
    pub bytes: Option<u64>,
    /// The size of the smallest new replica, or null if one of their brokers has not answered or there is none.
    pub copied_bytes: Option<u64>,
}

//! The graph of the records' way through a cluster.

use crate::UnansweredBroker;
use millrace_metadata::Stage;
use millrace_problems::Problem;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The query of `GET /v1/flow`.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FlowQuery {
    /// Only the parts whose name or title contains this text, in upper or lower case, with their neighbours.
    pub search: Option<String>,
    /// Only what leads to this topic, and what its records reach.
    pub topic: Option<String>,
    /// The maximum number of parts in the response. The default is 100, and more than 1,000 count as 1,000.
    pub limit: Option<u32>,
}

/// The response to `GET /v1/flow`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Flow {
    /// The parts that the caller may see: those with a problem, then the busiest, each with its neighbours.
    pub parts: Vec<FlowPart>,
    /// The edges between them, the busiest first. There are at most ten times as many as `limit`.
    pub edges: Vec<FlowEdge>,
    /// The number of further parts that match the query.
    pub left_out: usize,
    /// The brokers that have not answered. Their groups, producers, counters and problems are missing.
    pub unanswered: Vec<UnansweredBroker>,
}

/// What a part of the flow is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PartKind {
    /// The clients with one client id and one principal.
    Producer,
    /// A connector that writes to topics.
    Source,
    /// A topic.
    Topic,
    /// A view.
    View,
    /// An attached plugin.
    Plugin,
    /// A consumer group or a streams group.
    Group,
    /// A share group.
    Queue,
    /// A connector that reads topics.
    Sink,
}

/// Whether a part of the flow works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PartState {
    /// It has no known problem.
    Ok,
    /// An operator has paused or stopped it.
    Paused,
    /// It has a problem, and records still pass.
    Warning,
    /// It has a problem that stops records.
    Halted,
}

/// A part of the flow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowPart {
    /// The text by which edges name it. It is the same in each response.
    pub id: String,
    /// What it is.
    pub kind: PartKind,
    /// Its name. That of a producer is its client id.
    pub name: String,
    /// What a step of a query does, such as "join orders with customers", or which policy a plugin belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// Whether it works.
    pub state: PartState,
    /// Its most severe problem, if the caller may see that.
    pub problem: Option<Problem>,
    /// The topic of a plugin.
    pub topic: Option<String>,
    /// The stage of a plugin.
    pub stage: Option<Stage>,
    /// What a plugin or a connector runs, as `name@version`.
    pub plugin: Option<String>,
    /// The principal of a producer. It is null for the one that stands for the clients that a broker has no room to tell apart.
    pub principal: Option<String>,
}

/// The kind of records that flow along an edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum EdgeKind {
    /// Ordinary records.
    Records,
    /// Records that have failed, on their way to a dead-letter topic.
    DeadLetters,
    /// The values that a plugin looks up in a table.
    Table,
}

/// A connection from one part to another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FlowEdge {
    /// The id of the part at which it begins.
    pub from: String,
    /// The id of the part at which it ends.
    pub to: String,
    /// The kind of records that flow along it.
    pub kind: EdgeKind,
    /// A counter of the records that have taken it, or null if they are not counted. It can restart from zero.
    /// While a broker does not answer, it is null instead of 0.
    pub records: Option<u64>,
    /// The rate of that counter since an earlier request within the last minute. Without one, it is null.
    pub records_per_second: Option<f64>,
    /// A counter of their bytes. Only the edges of producers have it.
    pub bytes: Option<u64>,
    /// The records that wait for the group, the queue or the sink at its end, or the lag of a plugin. It is null if a leader has not answered.
    pub lag: Option<u64>,
    /// The time of the counters, in milliseconds since 1970.
    pub time_ms: i64,
}

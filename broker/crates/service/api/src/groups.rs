//! Groups of all kinds, and changes of their offsets.

use crate::{Backlog, ConfigInfo, UnansweredBroker};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A group as its coordinator lists it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupState {
    /// Its name.
    pub name: String,
    /// Kafka's name for its state, such as `Empty`, `Stable`, `PreparingRebalance` or `Reconciling`.
    pub state: String,
    /// `classic`, `consumer` for the protocol of KIP-848, `share` or `streams`.
    pub protocol: String,
}

impl GroupState {
    /// Returns true if it is a share group.
    pub fn is_share(&self) -> bool {
        self.protocol.eq_ignore_ascii_case("share")
    }
}

/// The component of the broker that commits its offsets in a group. Such a group has no members, so its state is
/// `Empty`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum GroupOwner {
    /// A plugin at the follow stage.
    Plugin {
        /// Its topic.
        topic: String,
        /// Its name.
        name: String,
    },
    /// A sink.
    Connector {
        /// Its name.
        name: String,
    },
    /// The redrives of a dead-letter topic.
    Redrive {
        /// That topic.
        topic: String,
    },
}

/// The lag of a group in a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicLag {
    /// The topic.
    pub topic: String,
    /// The sum over the partitions with a committed offset. It is null if a leader has not answered.
    pub lag: Option<u64>,
}

/// A group with its lag in the topics that the caller may describe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupSummary {
    /// Its name, state and protocol.
    #[serde(flatten)]
    pub group: GroupState,
    /// The component of the broker that commits its offsets in it, unless applications do.
    pub owner: Option<GroupOwner>,
    /// What its owner does, if that is a step of a query. It needs DESCRIBE_CONFIGS on the topic of the results.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// The number of its members.
    pub members: usize,
    /// The number of offsets after its committed offsets; for a share group, the records that are not acknowledged yet.
    /// It is null if it has no committed offset, or if a leader has not answered.
    pub lag: Option<u64>,
    /// The number of topics in which it has offsets.
    pub topic_count: usize,
    /// At most 20 of them, those with the largest lag first.
    pub topics: Vec<TopicLag>,
    /// What really waits for it in these topics, and why. It is missing without offsets, or if a leader has not answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backlog: Option<Backlog>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupMember {
    /// Its member id.
    pub id: String,
    /// Its client id.
    pub client: String,
    /// The address from which it connects.
    pub host: String,
    /// Its partitions, each as topic and number. In a streams group, those that its active tasks read.
    pub partitions: Vec<(String, i32)>,
}

/// The response to `GET /v1/groups/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupDetail {
    /// Its state and its lag.
    pub summary: GroupSummary,
    /// Its members.
    pub members: Vec<GroupMember>,
    /// The settings of a share group. The list is empty for other groups, and without DESCRIBE_CONFIGS.
    pub settings: Vec<ConfigInfo>,
    /// The brokers that have not answered.
    pub unanswered: Vec<UnansweredBroker>,
}

/// The records of a partition for a share group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueueInfo {
    /// All records before this offset are acknowledged or given up. It is null before the first fetch.
    pub start_offset: Option<i64>,
    /// Those that a member can get now.
    pub available: i64,
    /// Those that members hold.
    pub in_flight: i64,
    /// Those that wait for their time, for the end of a backoff, or for their dead letter.
    pub waiting: i64,
    /// The offsets from the first record of an open transaction on, if the group gets only committed records.
    #[serde(default)]
    pub behind_transaction: i64,
    /// Those that were given up.
    pub dead: i64,
    /// The age of the first record that is available or in flight, in milliseconds.
    pub oldest_ms: Option<i64>,
}

/// The committed offset of a group in a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupPosition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset of the next record, if the group has committed one. For a share group, its start offset.
    pub committed_offset: Option<i64>,
    /// The end of the partition. It is null if the leader has not answered.
    pub end_offset: Option<i64>,
    /// The number of offsets between both, with those of records that plugins have dropped, and without those before
    /// the first offset of the partition. For a share group, the records that are not acknowledged yet.
    pub lag: Option<i64>,
    /// The client id of the member to which the partition is assigned. Members of a share group share their partitions.
    pub client: Option<String>,
    /// The counts of a share group, if the leader has answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<QueueInfo>,
    /// What really waits after the offset, and why. It is missing without an offset, or if a broker has not answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backlog: Option<Backlog>,
}

/// Where a seek puts a group. An offset outside of a partition becomes its start or its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SeekTarget {
    /// At the first record.
    Start,
    /// After the last record.
    End,
    /// At the first record with at least this timestamp, in milliseconds since 1970, or else at the end.
    Time(i64),
    /// At this offset.
    Offset(i64),
    /// This many offsets after its committed offset, or before it if the number is negative.
    Shift(i64),
    /// At the offsets of the group with this name.
    Group(String),
}

/// Partitions of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChosenPartitions {
    /// The topic.
    pub topic: String,
    /// The partitions. The default is all.
    pub partitions: Option<Vec<i32>>,
}

/// A job of a queue. It is the body of `POST /v1/groups/NAME/cancel`, and the response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JobPosition {
    /// The topic or the view that the group reads.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset of the job's record.
    pub offset: i64,
}

/// The body of `POST /v1/groups/NAME/seek`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SeekRequest {
    /// The new offsets.
    pub to: SeekTarget,
    /// The partitions. The default is all of the topics in which the group, or the other group of `to`, has offsets.
    #[serde(default)]
    pub topics: Vec<ChosenPartitions>,
    /// The response to a dry run. The group then gets exactly those offsets, unless its own have changed since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect: Option<SeekAnswer>,
    /// Whether the effect is only shown.
    #[serde(default)]
    pub dry_run: bool,
}

/// What a seek does in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SoughtPartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset before the seek. Without one, the records before the new offset count as skipped.
    pub before: Option<i64>,
    /// The offset after the seek.
    pub after: i64,
    /// The number of committed records that the group gets a second time.
    pub repeated: u64,
    /// The number of committed records that it does not get.
    pub skipped: u64,
}

/// The response to a [`SeekRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SeekAnswer {
    /// The partitions that get an offset.
    pub partitions: Vec<SoughtPartition>,
    /// False if the numbers of records are upper bounds.
    pub exact: bool,
    /// False after a dry run.
    pub applied: bool,
    /// What differs from the request.
    pub warnings: Vec<String>,
}

/// The query of `DELETE /v1/groups/NAME`.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeleteGroupQuery {
    /// The header `X-Revision` of a dry run. If the group has other offsets by now, it is not deleted.
    pub expect: Option<crate::Revision>,
    /// Whether the deletion is only checked.
    pub dry_run: bool,
}

//! The figures of topics, and changes of topics without a file.

use crate::{TopicInfo, UnansweredBroker};
use millrace_metadata::InternalTopic;
use millrace_model::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Returns true if the brokers have made a topic for themselves. Lists have such topics only on request.
pub fn is_topic_of_brokers(name: &str) -> bool {
    InternalTopic::of(name).is_some()
}

/// The topics that `GET /v1/topic-summaries` lists.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TopicFilter {
    /// Whether the list has the brokers' internal topics, too.
    pub internal: bool,
}

/// Where the records of a topic come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TopicKind {
    /// Producers write them.
    Topic,
    /// They are those of another topic, after the plugins of the view.
    View,
    /// A mirror copies them from another cluster.
    Mirror,
    /// The brokers write them for themselves.
    Internal,
}

/// The state of the replicas of a partition. A topic has that of its worst partition, or that of its plugins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicaHealth {
    /// All replicas are in sync.
    Healthy,
    /// A replica is not in sync.
    UnderReplicated,
    /// A plugin of the topic processes no records. A partition never has this state.
    PluginHalted,
    /// A change of another topic has stopped the query or a plugin of the topic. A partition never has this state.
    Stopped,
    /// Fewer replicas are in sync than `min.insync.replicas`, so records with `acks=all` are refused.
    UnderMinIsr,
    /// There is no leader.
    Offline,
}

/// A topic with its figures. A figure is null if the leader of a partition has not answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicSummary {
    /// Its name.
    pub name: String,
    /// What an internal topic of a query has. It needs DESCRIBE_CONFIGS on the topic of the results.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// Its kind.
    pub kind: TopicKind,
    /// The number of partitions.
    pub partitions: usize,
    /// The number of replicas of each partition.
    pub replication_factor: usize,
    /// The state of its worst partition, or `plugin-halted` or `stopped`.
    pub health: ReplicaHealth,
    /// Its plugins in order, as `name@version`. They need DESCRIBE_CONFIGS.
    pub plugins: Vec<String>,
    /// The size of one replica of each partition in bytes, with its history in the bucket. A view has none.
    pub bytes: Option<u64>,
    /// The number of offsets that it has. Those of compacted records and of transaction markers count, too.
    pub records: Option<u64>,
    /// A counter of the records that were appended: the sum of its end offsets.
    pub records_in: Option<u64>,
    /// A counter of the bytes that clients have produced to it. It can restart from zero.
    pub bytes_in: u64,
    /// A counter of the bytes that clients have fetched from it. It can restart from zero.
    pub bytes_out: u64,
    /// True if `bytes_in` and `bytes_out` leave out a partition whose leader has not answered.
    #[serde(default)]
    pub traffic_partial: bool,
    /// The largest lag of a group that the caller may describe. It is null without groups, or if the lag of one is not known.
    pub largest_lag: Option<u64>,
    /// The time of the counters, in milliseconds since 1970.
    pub time_ms: i64,
    /// The size of the leaders' logs on their disks, in bytes. A view has none.
    pub local_bytes: Option<u64>,
    /// The size of its records in the parts in the bucket, or null without a bucket. The disks can have them, too.
    pub remote_bytes: Option<u64>,
}

/// The response to `GET /v1/topics/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicDetail {
    /// Its figures.
    pub summary: TopicSummary,
    /// Its plugins and the configs that it sets.
    pub info: TopicInfo,
    /// All its configs by name. The list is empty without DESCRIBE_CONFIGS.
    pub configs: Vec<ConfigInfo>,
    /// The groups with offsets or members in it that the caller may describe, by name. `lag` and `topics` are only about this
    /// topic.
    pub groups: Vec<crate::GroupSummary>,
    /// What a deletion with `cascade` does to each view, query and plugin that depends on it.
    #[serde(default)]
    pub dependents: Vec<String>,
    /// The floors that have risen, by the names of its query's steps and of its plugins. Each is the highest of all
    /// partitions, in milliseconds since 1970. It is there only for a caller who may read the sources.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub floors: BTreeMap<String, i64>,
    /// Identifies the topic with these dependents.
    #[serde(default)]
    pub revision: crate::Revision,
    /// The brokers that have not answered.
    pub unanswered: Vec<UnansweredBroker>,
}

/// Where the value of a config is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ConfigSource {
    /// On the topic or the group itself.
    Own,
    /// In the dynamic configs of the broker that answers.
    Broker,
    /// In the dynamic configs of all brokers.
    Cluster,
    /// In the file of the node that answers.
    NodeFile,
    /// It is not set anywhere, so the default applies.
    Default,
}

/// The broker that `GET /v1/broker-configs` describes.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BrokerConfigsQuery {
    /// Its id. The default is that of the node that answers.
    pub node: Option<i32>,
}

/// A config of a topic, a group or a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigInfo {
    /// Its key.
    pub name: String,
    /// The value in force.
    pub value: Option<String>,
    /// Where that is set.
    pub source: ConfigSource,
    /// The value that is in force if the topic or the group sets none.
    pub default: Option<String>,
    /// What it does.
    pub description: String,
}

/// A partition. Its offsets and its size are null if its leader has not answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PartitionInfo {
    /// Its number.
    pub partition: i32,
    /// The broker that leads it, if there is one.
    pub leader: Option<i32>,
    /// The brokers with its replicas, the preferred leader first.
    pub replicas: Vec<i32>,
    /// Those of them that are in sync.
    pub in_sync_replicas: Vec<i32>,
    /// The state of its replicas.
    pub health: ReplicaHealth,
    /// The offset of its first record.
    pub first_offset: Option<i64>,
    /// The offset after the last record that consumers can read.
    pub end_offset: Option<i64>,
    /// The size of the leader's log in bytes, with its history in the bucket. A view has none.
    pub bytes: Option<u64>,
    /// The offset of the first record on the leader's disk. Earlier ones are only in the bucket.
    pub first_local_offset: Option<i64>,
    /// The size of the leader's log on its disk, in bytes. A view has none.
    pub local_bytes: Option<u64>,
    /// The size of its records in the parts in the bucket, or null without a bucket. The disk can have them, too.
    pub remote_bytes: Option<u64>,
    /// For a read replica, the offsets of its original's newest restore point that it lacks. Null if they are not known.
    pub mirror_lag: Option<u64>,
    /// For a read replica, the time of the restore point that it serves, in milliseconds since 1970. Null if it is not known.
    pub restore_point_ms: Option<i64>,
}

/// The body of `POST /v1/topics`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateTopicRequest {
    /// The name of the topic.
    pub name: String,
    /// The number of partitions. The default is `num.partitions`.
    pub partitions: Option<u16>,
    /// The number of replicas of each partition. The default is `default.replication.factor`.
    pub replication_factor: Option<u8>,
    /// Its configs.
    #[serde(default)]
    pub configs: BTreeMap<String, String>,
}

/// A topic that was created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CreatedTopic {
    /// Its name.
    pub topic: String,
    /// The number of partitions.
    pub partitions: usize,
    /// The number of replicas of each partition.
    pub replication_factor: usize,
}

/// The body of `POST /v1/topics/NAME/configs`. Configs that it does not name stay.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AlterConfigsRequest {
    /// The configs that get a value.
    pub set: BTreeMap<String, String>,
    /// The configs that return to their defaults.
    pub delete: Vec<String>,
    /// Whether the change is only checked.
    pub dry_run: bool,
    /// Whether the change stops the views, queries and plugins of other topics that it breaks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cascade: bool,
    /// The `version` of a dry run. The change is refused if it would be another one than that has shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect: Option<String>,
}

/// The parameters of `DELETE /v1/topics/NAME`.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeleteTopicQuery {
    /// Whether the deletion stops the queries and plugins that use the topic, and deletes its views.
    pub cascade: bool,
}

/// The body of `POST /v1/topics/NAME/partitions`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddPartitionsRequest {
    /// The number of partitions afterwards.
    pub total: i32,
    /// Whether the change is only checked.
    #[serde(default)]
    pub dry_run: bool,
    /// Whether the change stops the views, queries and plugins of other topics that it breaks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cascade: bool,
    /// The `version` of a dry run. The change is refused if it would be another one than that has shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect: Option<String>,
}

/// The point before which a trim deletes all records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TrimPoint {
    /// The end of the partition.
    End,
    /// This offset. It must not be beyond the end.
    Offset(i64),
    /// The first record with at least this timestamp, in milliseconds since 1970, or else the end.
    Time(i64),
}

/// The body of `POST /v1/topics/NAME/trim`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TrimRequest {
    /// The point before which records are deleted.
    pub before: TrimPoint,
    /// The partitions. The default is all.
    pub partitions: Option<Vec<i32>>,
    /// The response to a dry run. The trim then deletes exactly those records, whatever has arrived since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect: Option<TrimAnswer>,
    /// Whether the records are only counted.
    #[serde(default)]
    pub dry_run: bool,
}

/// What a trim does to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrimmedPartition {
    /// Its number.
    pub partition: i32,
    /// Its first offset before the trim.
    pub before: i64,
    /// Its first offset after the trim.
    pub after: i64,
    /// The number of committed records that are deleted.
    pub records: u64,
}

/// The response to a [`TrimRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrimAnswer {
    /// The id of the topic.
    #[serde(default)]
    pub topic_id: String,
    /// The chosen partitions.
    pub partitions: Vec<TrimmedPartition>,
    /// False if the numbers of records are upper bounds.
    pub exact: bool,
    /// False after a dry run.
    pub applied: bool,
    /// The groups that have not read all of these records.
    pub warnings: Vec<Message>,
}

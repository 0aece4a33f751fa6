//! The JSON responses of the HTTP port. The command line parses them with the same types.

use millrace_cluster::NodeVersion;
use millrace_config::ApplyRequest;
use millrace_config::plan::{Difference, Plan};
use millrace_config::secrets;
use millrace_metadata::{Attachment, FaultPolicy, Follow, HostGrants, Image, Plugin, Stage, Topic};
use millrace_metrics::PluginUsage;
use millrace_model::{NodeId, Offset};
use millrace_plugins::{Effect, Refusal};
use millrace_problems::Problem;
use millrace_processor::Impact;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The response to a plan or an apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanAnswer {
    /// The differences between the topic files and the broker. After an apply, those that it removed.
    pub differences: Vec<Difference>,
    /// True if the files were applied.
    pub applied: bool,
    /// Topics that have plugins but no topic file. They keep their plugins.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unnamed: Vec<String>,
    /// Where new plugins at the stage follow would begin if the files were applied now. Only a plan has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub starts: Vec<StartInfo>,
    /// Consequences that the differences do not show.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The records that plugins and connectors would repeat or skip. Only a plan and a preview have them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub impacts: Vec<Impact>,
}

/// The first records of a plugin at the stage follow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartInfo {
    /// The topic.
    pub topic: String,
    /// The name of the attachment.
    pub name: String,
    /// The offset in each partition.
    pub offsets: Vec<i64>,
}

impl PlanAnswer {
    /// Creates the response for a plan.
    pub fn new(plan: Plan, applied: bool) -> Self {
        Self {
            differences: plan.differences,
            applied,
            unnamed: plan.unnamed,
            starts: Vec::new(),
            warnings: plan.warnings,
            impacts: Vec::new(),
        }
    }
}

/// A plugin that is attached to a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachmentInfo {
    /// `name@version`.
    pub plugin: String,
    /// The hash of the component.
    pub hash: String,
    /// The stage at which the plugin runs.
    pub stage: Stage,
    /// What happens to records on which the plugin fails.
    pub on_fault: FaultPolicy,
    /// The plugin's config without its secrets.
    pub config: serde_json::Value,
    /// The limits of the plugin.
    pub limits: LimitsInfo,
    /// The topics to which it writes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<String>,
    /// The options of the stage follow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follow: Option<Follow>,
    /// The dead-letter topic, at any stage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter_topic: Option<String>,
    /// Whether the plugin may read the clock and random numbers. Before metadata version 7, it may read both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_grants: Option<HostGrants>,
}

/// The limits of a plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitsInfo {
    /// The memory of one instance in bytes.
    pub memory_bytes: u64,
    /// The CPU time of one call in milliseconds.
    pub time_ms: u32,
    /// The failures in a row after which the plugin counts as broken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures: Option<u32>,
}

impl From<&Attachment> for AttachmentInfo {
    fn from(attachment: &Attachment) -> Self {
        Self {
            plugin: attachment.plugin.to_string(),
            hash: attachment.plugin.hash.to_string(),
            stage: attachment.stage,
            on_fault: attachment.on_fault,
            config: secrets::hide(&attachment.config, None),
            limits: LimitsInfo {
                memory_bytes: attachment.limits.memory_bytes,
                time_ms: attachment.limits.time_ms,
                failures: attachment.limits.failures,
            },
            outputs: attachment.outputs.clone(),
            follow: attachment.follow.clone(),
            dead_letter_topic: attachment.dead_letters().map(str::to_owned),
            host_grants: attachment.host_grants,
        }
    }
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicInfo {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: String,
    /// The number of partitions.
    pub partitions: usize,
    /// The number of replicas of each partition.
    pub replication_factor: usize,
    /// True for the broker's internal topics.
    pub internal: bool,
    /// The topic whose records this one shows, if it is a view.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view_of: Option<String>,
    /// Its original in another cluster, while it is a mirror topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_of: Option<millrace_metadata::MirrorSource>,
    /// The configs that the topic itself sets.
    pub config: BTreeMap<String, String>,
    /// The plugins in the order in which they run.
    pub plugins: Vec<AttachmentInfo>,
    /// The generation of these plugins.
    #[serde(default)]
    pub generation: u64,
    /// The plugins before their last change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub previous_plugins: Vec<AttachmentInfo>,
    /// The names of the plugins at the stage follow that are paused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paused: Vec<String>,
    /// The plugins that handled the records of this node's partitions, by range of offsets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub generations: Vec<GenerationInfo>,
}

/// The plugins that handled the records of a partition from an offset on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GenerationInfo {
    /// The partition.
    pub partition: i32,
    /// The generation of the topic's plugins.
    pub generation: u64,
    /// The first offset of this generation.
    pub first_offset: i64,
    /// The plugins in order, as `name@version:hash`.
    pub plugins: Vec<String>,
}

impl TopicInfo {
    pub(super) fn new(topic: &Topic, image: &Image, generations: Vec<GenerationInfo>) -> Self {
        let source = image.source(topic);
        Self {
            name: topic.name.clone(),
            id: topic.id.get().to_string(),
            partitions: source.partitions.len(),
            replication_factor: source.replication_factor(),
            internal: topic.internal,
            view_of: topic.view_of.map(|_| source.name.clone()),
            mirror_of: topic.mirror_of.clone().filter(|_| topic.is_mirror()),
            config: source.config.clone(),
            plugins: topic.attachments.iter().map(AttachmentInfo::from).collect(),
            generation: topic.generation,
            previous_plugins: topic.previous_attachments.iter().map(AttachmentInfo::from).collect(),
            paused: topic.controls.iter().filter(|(_, control)| control.paused).map(|(name, _)| name.clone()).collect(),
            generations,
        }
    }
}

/// The records that the plugins of a topic refused, or on which they failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusalsAnswer {
    /// The last ones of each broker that has answered, oldest first.
    pub refusals: Vec<RefusalInfo>,
    /// The brokers with replicas of the topic that have not answered. Their refusals are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unanswered: Vec<UnansweredBroker>,
}

/// The request for a shadow at the stage produce.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ShadowRequest {
    /// The changed topic file.
    pub bundle: ApplyRequest,
    /// How long batches are compared, at most [`LONGEST_SHADOW`](millrace_plugins::LONGEST_SHADOW).
    pub time_ms: u64,
}

/// What the attached plugins of the cluster have done.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct UsageAnswer {
    /// The sums over the brokers that have answered. The attachment with the most time comes first.
    pub attachments: Vec<PluginUsage>,
    /// The brokers that have not answered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unanswered: Vec<UnansweredBroker>,
}

/// A broker that has not answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnansweredBroker {
    /// Its id.
    pub id: i32,
    /// The reason.
    pub reason: String,
}

/// A record that a plugin refused, or on which it failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusalInfo {
    /// The time at which the batch arrived, in milliseconds since 1970.
    pub time_ms: i64,
    /// `name@version`.
    pub plugin: String,
    /// The partition of the batch.
    pub partition: i32,
    /// The index of the record in the batch as produced. Null means the whole batch.
    pub record: Option<i32>,
    /// The offset of the record, at the stages fetch and follow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<i64>,
    /// What the fault policy did with the record.
    pub effect: Effect,
    /// The plugin's reason.
    pub reason: String,
}

impl From<Refusal> for RefusalInfo {
    fn from(refusal: Refusal) -> Self {
        Self {
            time_ms: refusal.time.get(),
            plugin: refusal.plugin.to_string(),
            partition: refusal.partition.get(),
            record: refusal.record,
            offset: refusal.offset.map(Offset::get),
            effect: refusal.effect,
            reason: refusal.reason,
        }
    }
}

/// A plugin in the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginInfo {
    /// Its name.
    pub name: String,
    /// Its version.
    pub version: String,
    /// The hash of the component.
    pub hash: String,
    /// The size of the component in bytes.
    pub size: u64,
    /// The topics that use the plugin.
    pub topics: Vec<String>,
}

impl PluginInfo {
    pub(super) fn new(plugin: &Plugin, image: &Image) -> Self {
        let is_it = |attachment: &Attachment| {
            (&attachment.plugin.name, &attachment.plugin.version) == (&plugin.name, &plugin.version)
        };
        let runs = |topic: &Topic| topic.attachments.iter().any(is_it);
        Self {
            name: plugin.name.clone(),
            version: plugin.version.clone(),
            hash: plugin.hash.to_string(),
            size: plugin.size,
            topics: image.topics().filter(|topic| runs(topic)).map(|topic| topic.name.clone()).collect(),
        }
    }
}

/// A broker of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerInfo {
    /// The node id.
    pub id: i32,
    /// The address that clients connect to.
    pub address: String,
    /// True if the broker is fenced: it leads no partitions, because it is down or still starts.
    #[serde(default)]
    pub fenced: bool,
    /// True if the broker is drained: no replicas move to it.
    #[serde(default)]
    pub drained: bool,
}

/// The state of the node and its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusAnswer {
    /// Millrace's version.
    pub version: String,
    /// The id of this node.
    pub node_id: i32,
    /// True if Kafka requests are served.
    pub ready: bool,
    /// The cluster's id.
    pub cluster_id: Option<String>,
    /// The cluster's brokers.
    pub brokers: Vec<BrokerInfo>,
    /// The controller, if this node hears from one. Without it, no metadata can change, and `brokers` may be out of date.
    #[serde(default)]
    pub controller: Option<i32>,
    /// The voters in controller elections. A majority of them must run.
    #[serde(default)]
    pub voters: Vec<i32>,
    /// The number of topics, without internal ones.
    pub topics: usize,
    /// The number of partitions, including those of internal topics.
    pub partitions: usize,
    /// The number of plugins in the registry.
    pub plugins: usize,
}

/// The nodes whose problems a request asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// All nodes.
    #[default]
    Cluster,
    /// Only the one that gets the request.
    Node,
}

/// The list of what needs a person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProblemsAnswer {
    /// The problems. Causes stand before their effects.
    pub problems: Vec<Problem>,
}

/// The versions in a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionsAnswer {
    /// The metadata version that is in force.
    pub metadata_version: i16,
    /// The versions of each node; null for one that does not answer.
    pub nodes: BTreeMap<NodeId, Option<NodeVersion>>,
}

//! The format of images in snapshots.
//!
//! It is a map with these fields, in any serde format with named fields (on disk it is JSON):
//! `version`, `index`, `cluster-id`, `topics` (sorted by name), `brokers`, `plugins`, `config`, `broker-configs`,
//! `group-configs`, `next-producer-id`, `deleted` (the ids of the last deleted topics, oldest first), `directories`
//! (data directories whose topics were adopted) and `guarded` (the names of deleted topics that had plugins).
//! `broker-configs`, `group-configs`, `deleted`, `directories` and `guarded` are omitted if they are empty.
//! Version 2 adds `spreading-since`, which is present while the controller has to spread the replicas.
//! Version 6 adds `connectors` and `retired`, which are omitted if they are empty.
//!
//! Fields that are added later have defaults, so that older snapshots stay readable. A snapshot with an unknown metadata version is
//! rejected, because it may contain metadata that would be lost.

use crate::{Broker, Connector, Image, MetadataVersion, Plugin, Topic};
use millrace_model::{NodeId, TopicId};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use uuid::Uuid;

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct Written<'a> {
    version: MetadataVersion,
    index: u64,
    cluster_id: Option<&'a str>,
    topics: Vec<&'a Topic>,
    brokers: Vec<&'a Broker>,
    plugins: Vec<&'a Plugin>,
    config: &'a BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    broker_configs: &'a BTreeMap<NodeId, BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    group_configs: BTreeMap<&'a String, &'a BTreeMap<String, String>>,
    next_producer_id: i64,
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    deleted: &'a VecDeque<TopicId>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    directories: &'a BTreeSet<Uuid>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    guarded: &'a BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    spreading_since: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    connectors: Vec<&'a Connector>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    retired: &'a BTreeMap<NodeId, Uuid>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Read {
    version: MetadataVersion,
    index: u64,
    cluster_id: Option<String>,
    #[serde(default)]
    topics: Vec<Topic>,
    #[serde(default)]
    brokers: Vec<Broker>,
    #[serde(default)]
    plugins: Vec<Plugin>,
    #[serde(default)]
    config: BTreeMap<String, String>,
    #[serde(default)]
    broker_configs: BTreeMap<NodeId, BTreeMap<String, String>>,
    #[serde(default)]
    group_configs: BTreeMap<String, BTreeMap<String, String>>,
    #[serde(default)]
    next_producer_id: i64,
    #[serde(default)]
    deleted: VecDeque<TopicId>,
    #[serde(default)]
    directories: BTreeSet<Uuid>,
    #[serde(default)]
    guarded: BTreeSet<String>,
    spreading_since: Option<u64>,
    #[serde(default)]
    connectors: Vec<Connector>,
    #[serde(default)]
    retired: BTreeMap<NodeId, Uuid>,
}

impl Serialize for Image {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Written {
            version: self.version,
            index: self.index,
            cluster_id: self.cluster_id(),
            topics: self.topics().map(AsRef::as_ref).collect(),
            brokers: self.brokers().map(AsRef::as_ref).collect(),
            plugins: self.plugins().map(AsRef::as_ref).collect(),
            config: &self.config,
            broker_configs: &self.broker_configs,
            group_configs: self.group_configs().collect(),
            next_producer_id: self.next_producer_id,
            deleted: &self.deleted,
            directories: &self.directories,
            guarded: &self.guarded,
            retired: &self.retired,
            spreading_since: self.spreading_since,
            connectors: self.connectors().map(AsRef::as_ref).collect(),
        }
        .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Image {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let read = Read::deserialize(deserializer)?;
        let mut image = Self {
            index: read.index,
            version: read.version,
            cluster_id: read.cluster_id.map(Arc::from),
            brokers: Arc::new(read.brokers.into_iter().map(|broker| (broker.id(), Arc::new(broker))).collect()),
            plugins: Arc::new(read.plugins.into_iter().map(keyed).collect()),
            config: Arc::new(read.config),
            broker_configs: Arc::new(read.broker_configs),
            next_producer_id: read.next_producer_id,
            deleted: Arc::new(read.deleted),
            directories: Arc::new(read.directories),
            guarded: Arc::new(read.guarded),
            retired: Arc::new(read.retired),
            spreading_since: read.spreading_since,
            ..Self::default()
        };
        read.group_configs.into_iter().for_each(|(group, configs)| image.group_configs.set(group, configs));
        read.connectors.into_iter().for_each(|connector| drop(image.connectors.insert(Arc::new(connector))));
        for topic in read.topics {
            if image.colliding_topic(&topic.name).is_some() || image.topic_by_id(topic.id).is_some() {
                return Err(D::Error::custom(format!(
                    "topic {} ({}) occurs twice in the metadata image",
                    topic.name,
                    topic.id.get()
                )));
            }
            image.put_topic(Arc::new(topic));
        }
        Ok(image)
    }
}

fn keyed(plugin: Plugin) -> ((String, String), Arc<Plugin>) {
    ((plugin.name.clone(), plugin.version.clone()), Arc::new(plugin))
}

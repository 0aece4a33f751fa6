//! The subjects in the list of problems. They are here because the metadata stores those of losses.

use crate::{NodeId, PartitionId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// What has a problem. It decides who may see the problem, and next to which topic, plugin or connector it is shown.
// Its text is a label of the metrics, and most keys of stored losses are made of it, so it must not change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the text of each variant describes its fields")]
pub enum ProblemSubject {
    /// A node.
    Node { node: NodeId },
    /// A part of a node, such as a data directory.
    NodePart { node: NodeId, part: String },
    /// The bucket of the cluster.
    Bucket,
    /// The topics for which the list has no room.
    Topics,
    /// A topic or a view.
    Topic { topic: String },
    /// The query, a stage, a restore or a redrive of a topic.
    TopicPart { topic: String, part: String },
    /// A plugin of a topic, or a step of its query.
    Plugin { topic: String, plugin: String },
    /// The copying of `topic` for the aggregate `plugin` of the topic `file`. `feed` is the broker's name for it.
    PluginInput { topic: String, plugin: String, file: String, feed: String },
    /// A connector.
    Connector { connector: String },
    /// A task of a connector.
    Task { connector: String, task: u32 },
    /// A sink as the reader of a topic.
    Sink { connector: String, topic: String },
    /// A group as the reader of a topic.
    Group { group: String, topic: String, is_share: bool },
    /// The queue of a share group in a topic, or in one of its partitions.
    Queue { group: String, topic: String, partition: Option<PartitionId> },
    /// Another part of the cluster, such as a listener or a file.
    Other { name: String },
    /// A kind that this release does not know.
    #[serde(other)]
    Unknown,
}

impl ProblemSubject {
    /// Returns the subject for a node.
    pub const fn node(node: NodeId) -> Self {
        Self::Node { node }
    }

    /// Returns the subject for a topic.
    pub fn topic(topic: &str) -> Self {
        Self::Topic { topic: topic.to_owned() }
    }

    /// Returns the subject for a part of a topic that is no plugin. `part` must not have the name of a topic.
    pub fn topic_part(topic: &str, part: &str) -> Self {
        Self::TopicPart { topic: topic.to_owned(), part: part.to_owned() }
    }

    /// Returns the subject for a plugin of a topic.
    pub fn plugin(topic: &str, plugin: &str) -> Self {
        Self::Plugin { topic: topic.to_owned(), plugin: plugin.to_owned() }
    }

    /// Returns the subject for a connector.
    pub fn connector(connector: &str) -> Self {
        Self::Connector { connector: connector.to_owned() }
    }

    /// Returns the subject for a queue. A long name of a group is cut, because the metadata may have to store it.
    pub fn queue(group: &str, topic: &str, partition: Option<PartitionId>) -> Self {
        Self::Queue { group: format!("{group:.250}"), topic: topic.to_owned(), partition }
    }

    /// Returns the subject for another part of the cluster.
    pub fn other(name: impl Into<String>) -> Self {
        Self::Other { name: name.into() }
    }

    /// Returns the topic that it is, or of which it is a part. A reader is no part of its topic.
    pub fn topic_name(&self) -> Option<&str> {
        match self {
            Self::Topic { topic }
            | Self::TopicPart { topic, .. }
            | Self::Plugin { topic, .. }
            | Self::PluginInput { topic, .. } => Some(topic),
            _ => None,
        }
    }

    /// Returns the key under which the metadata stores and counts its losses. All nodes must use the same one, or a new
    /// leader counts the same records again.
    pub fn loss_key(&self) -> String {
        match self {
            Self::PluginInput { topic, feed, .. } => Self::plugin(topic, feed).to_string(),
            _ => self.to_string(),
        }
    }

    /// Returns all names in it, so that those which a caller may not know can be hidden.
    pub fn names_mut(&mut self) -> Vec<&mut String> {
        match self {
            Self::Node { .. } | Self::Bucket | Self::Topics | Self::Unknown => Vec::new(),
            Self::NodePart { part, .. } => vec![part],
            Self::Topic { topic } | Self::TopicPart { topic, .. } => vec![topic],
            Self::Plugin { topic, plugin } => vec![topic, plugin],
            Self::PluginInput { topic, plugin, file, feed } => vec![topic, plugin, file, feed],
            Self::Connector { connector } | Self::Task { connector, .. } => vec![connector],
            Self::Sink { connector, topic } => vec![connector, topic],
            Self::Group { group, topic, .. } | Self::Queue { group, topic, .. } => vec![group, topic],
            Self::Other { name } => vec![name],
        }
    }
}

impl fmt::Display for ProblemSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node { node } => write!(f, "node {node}"),
            Self::NodePart { node, part } => write!(f, "node {node}, {part}"),
            Self::Bucket => f.write_str("bucket"),
            Self::Topics => f.write_str("topics"),
            Self::Topic { topic } => write!(f, "topic {topic}"),
            Self::TopicPart { topic, part } => write!(f, "topic {topic}, {part}"),
            Self::Plugin { topic, plugin } => write!(f, "topic {topic}, plugin {plugin}"),
            Self::PluginInput { topic, plugin, file, .. } => {
                write!(f, "topic {topic}, input of the plugin {plugin} of {file}")
            }
            Self::Connector { connector } => write!(f, "connector {connector}"),
            Self::Task { connector, task } => write!(f, "connector {connector}, task {task}"),
            Self::Sink { connector, topic } => write!(f, "connector {connector}, topic {topic}"),
            Self::Group { group, topic, is_share: false } => write!(f, "group {group}, topic {topic}"),
            Self::Group { group, topic, is_share: true } => write!(f, "share group {group}, topic {topic}"),
            Self::Queue { group, topic, partition: None } => write!(f, "share group {group}, {topic}"),
            Self::Queue { group, topic, partition: Some(partition) } => {
                write!(f, "share group {group}, {topic}-{partition}")
            }
            Self::Other { name } => f.write_str(name),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

//! Writes the lines that the plugins of this node log to the topic `__plugin_logs`, which the first line creates.
//!
//! The key of a record is the topic of the plugin or `connector/NAME`, and the value is a [`PluginLog`]. No plugin waits for this, so lines are lost if a node ends or the
//! topic cannot be written.

use super::Parts;
use super::connect::CONNECTOR_SUBJECT;
use super::error::FollowError;
use millrace_client::{Acks, PartitionRef};
use millrace_metadata::{Command, Image, NewTopic, PLUGIN_LOGS, Placement};
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{PartitionId, TopicId};
use millrace_plugin_host::LogLine;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(500);
/// Lines are tried again this often, because the topic may be new or get another leader.
const ATTEMPTS: usize = 4;
const CONFIG: [(&str, &str); 5] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "86400000"),
    ("retention.bytes", "33554432"),
    ("segment.bytes", "8388608"),
    ("max.message.bytes", "1048588"),
];

/// The value of a record in `__plugin_logs`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PluginLog {
    /// The time in milliseconds since 1970.
    pub time_ms: i64,
    /// The node on which the plugin ran.
    pub node: i32,
    /// The topic of the plugin.
    pub topic: String,
    /// `name@version`.
    pub plugin: String,
    /// `trace`, `debug`, `info`, `warn` or `error`.
    pub level: String,
    /// The text.
    pub line: String,
}

/// Runs until it is dropped.
pub(super) async fn store(parts: &Parts) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        // `plan` also starts the plugins of topics that do not exist.
        for (topic, lines) in parts.plugins.take_logs() {
            let exists = |image: &Image| {
                image.topic(&topic).is_some()
                    || topic.strip_prefix(CONNECTOR_SUBJECT).and_then(|it| image.connector(it)).is_some()
            };
            for _ in (0..ATTEMPTS).filter(|_| exists(&parts.cluster.image())) {
                let Err(error) = write(parts, &topic, &lines).await else { break };
                tracing::debug!(%error, "lines of plugins are not stored");
                tokio::time::sleep(INTERVAL).await;
            }
        }
    }
}

async fn write(parts: &Parts, topic: &str, lines: &[LogLine]) -> Result<(), FollowError> {
    let (mut batch, node) = (BatchBuilder::new(), parts.cluster.node_id().get());
    for LogLine { time, plugin, level, line } in lines {
        let (plugin, level, line) = (plugin.to_string(), (*level).to_owned(), line.clone());
        let value = PluginLog { time_ms: time.get(), node, topic: topic.to_owned(), plugin, level, line };
        let value = serde_json::to_vec(&value).map_err(FollowError::new)?;
        batch.append(*time, Some(topic.as_bytes()), Some(&value), HeaderSource::None).map_err(FollowError::new)?;
    }
    if parts.cluster.image().topic(PLUGIN_LOGS).is_none() {
        create(parts).await?;
    }
    let image = parts.cluster.image();
    let logs = image.topic(PLUGIN_LOGS).ok_or_else(|| FollowError::new("the topic does not exist"))?;
    let batch = batch.build().map_err(FollowError::new)?;
    parts.client.append(&PartitionRef::of(logs, PartitionId::new(0)), &batch, Acks::Leader).await?;
    Ok(())
}

async fn create(parts: &Parts) -> Result<(), FollowError> {
    let factor = i16::try_from(parts.cluster.image().brokers().len().min(3)).unwrap_or(1);
    let topic = NewTopic {
        id: TopicId::random(&*parts.random),
        name: PLUGIN_LOGS.to_owned(),
        placement: Placement::Spread { partitions: 1, factor, seed: parts.random.u64() },
        config: CONFIG.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        attachments: Vec::new(),
    };
    parts.cluster.propose(Command::CreateTopics { topics: vec![topic] }).await.map(drop).map_err(FollowError::new)
}

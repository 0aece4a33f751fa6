//! Writes the lines that the plugins of this node log to the topic `__plugin_logs`, which the first line creates.
//!
//! The key of a record is the topic of the plugin or `connector/NAME`, and the value is a [`PluginLog`]. No plugin waits for this, so lines are lost if a node ends or the
//! topic cannot be written.

use millrace_api::PluginLog;
use millrace_client::{Acks, PartitionRef};
use millrace_metadata::{Command, Image, PLUGIN_LOGS};
use millrace_model::PartitionId;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_plugin_host::LogLine;
use millrace_plugins::{CONNECTOR_SUBJECT, Plugins};
use millrace_topic_io::{TopicError, TopicIo};
use std::sync::Arc;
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

/// Stores what the plugins of all stages log, until it is dropped.
pub(crate) async fn store(io: Arc<TopicIo>, plugins: Plugins) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        // `plan` also starts the plugins of topics that do not exist.
        for (topic, lines) in plugins.runtime().take_logs() {
            let exists = |image: &Image| {
                image.topic(&topic).is_some()
                    || topic.strip_prefix(CONNECTOR_SUBJECT).and_then(|it| image.connector(it)).is_some()
            };
            for _ in (0..ATTEMPTS).filter(|_| exists(&io.cluster.image())) {
                let Err(error) = write(&io, &topic, &lines).await else { break };
                tracing::debug!(%error, "lines of plugins are not stored");
                tokio::time::sleep(INTERVAL).await;
            }
        }
    }
}

async fn write(io: &TopicIo, topic: &str, lines: &[LogLine]) -> Result<(), TopicError> {
    let (mut batch, node) = (BatchBuilder::new(), io.cluster.node_id().get());
    for LogLine { time, plugin, level, line } in lines {
        let (plugin, level, line) = (plugin.to_string(), (*level).to_owned(), line.clone());
        let value = PluginLog { time_ms: time.get(), node, topic: topic.to_owned(), plugin, level, line };
        let value = serde_json::to_vec(&value)?;
        batch.append(*time, Some(topic.as_bytes()), Some(&value), HeaderSource::None)?;
    }
    if io.cluster.image().topic(PLUGIN_LOGS).is_none() {
        let factor = io.internal_factor();
        let config = CONFIG.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let topics = vec![io.new_topic(PLUGIN_LOGS, 1, factor, config)];
        io.cluster.propose(Command::CreateTopics { topics }).await?;
    }
    let image = io.cluster.image();
    let logs = image.topic(PLUGIN_LOGS).ok_or_else(|| TopicError::Missing(PLUGIN_LOGS.to_owned()))?;

    io.client.append(&PartitionRef::of(logs, PartitionId::new(0)), &batch.build()?, Acks::Leader).await?;
    Ok(())
}

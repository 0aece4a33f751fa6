//! What this node adds to a support bundle, and the levels of its log.

use crate::reports::Scraper;
use millrace_api::{LogLevelChange, NodeLogLevels, NodeSupport};
use millrace_config::kafka_keys::{BrokerKeys, Source, describe_broker};
use millrace_diagnostics::{Level, LevelError, LogLevels, describe_process, recent_lines, redaction};
use millrace_files::NodeOptions;
use millrace_model::NodeId;
use millrace_secrets::HIDDEN;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time for the metrics. A scrape waits for the disks, and the log of a node whose disk hangs is needed most.
const METRICS_WITHIN: Duration = Duration::from_secs(5);

/// The options of a node that a support bundle shows.
#[derive(Debug)]
pub struct ShownOptions {
    keys: BrokerKeys,
    node_configs: BTreeMap<&'static str, String>,
    /// The keys of the node file that are no configs of Kafka.
    tables: Value,
}

impl ShownOptions {
    /// Selects them.
    pub fn of(options: &NodeOptions) -> Self {
        let cluster = options.cluster.as_ref().map(|cluster| {
            json!({
                "listen": cluster.listen.to_string(),
                "advertised": cluster.advertised.to_string(),
                "seeds": cluster.seeds.iter().map(ToString::to_string).collect::<Vec<_>>(),
                "max-metadata-version": cluster.max_metadata_version.level(),
            })
        });
        let plugins = json!({
            "memory": options.plugins.memory,
            "threads": options.plugins.threads,
            "state-memory": options.plugins.state.of_partition,
            "state-budget": options.plugins.state.budget,
        });
        let tables = json!({"http": options.http.to_string(), "cluster": cluster, "plugins": plugins});
        Self { keys: options.keys.clone(), node_configs: options.kafka_configs(), tables }
    }
}

/// Returns the node's part of a bundle. It asks no other node for what the metrics do not need.
pub(crate) async fn collect(node: &Scraper, options: &ShownOptions) -> NodeSupport {
    let cluster = &node.cluster;
    let image = cluster.image();
    let keys = options.keys.with_dynamic(image.cluster_config(), image.broker_config(cluster.node_id()));
    let entries = describe_broker(&keys, &options.node_configs).unwrap_or_default();
    let configs = entries.into_iter().filter(|entry| entry.source != Source::Default).map(|entry| {
        // A password has no value.
        (entry.name, entry.value.map_or_else(|| HIDDEN.into(), |value| redaction::kafka_config(entry.name, &value)))
    });
    let quorum = json!({
        "term": cluster.term(),
        "controller": cluster.controller(),
        "hears_controller": cluster.live_controller().is_some(),
        "has_lease": cluster.has_lease(),
        "voters": cluster.voters(),
        "metadata_index": image.index(),
    });
    let mut problems = node.monitor.of_node();
    redaction::hide_in_problems(&mut problems);

    let mut state = describe_process();
    state.insert("options".to_owned(), options.tables.clone());
    state.insert("configs".to_owned(), configs.collect());
    state.insert("quorum".to_owned(), quorum);
    state.insert("problems".to_owned(), json!(problems));
    let metrics = tokio::time::timeout(cluster.stretch(METRICS_WITHIN), node.clone().scrape()).await.ok();
    NodeSupport { state, metrics: metrics.as_deref().map(without_clients), log: recent_lines() }
}

/// Leaves out the metrics that clients have sent, because their labels can be any text.
fn without_clients(metrics: &str) -> String {
    let is_of_client = |line: &str| {
        let name = line.strip_prefix("# HELP ").or_else(|| line.strip_prefix("# TYPE ")).unwrap_or(line);
        name.starts_with("kafka_client_")
    };
    metrics.split_inclusive('\n').filter(|line| !is_of_client(line)).collect()
}

/// Makes a change that the asking node has validated, and returns the levels.
pub(crate) fn log_levels(node: NodeId, change: Option<&LogLevelChange>) -> Result<NodeLogLevels, LevelError> {
    let mut levels = LogLevels::lock()?;
    match change {
        Some(LogLevelChange::Set { logger, level }) => levels.set(&[(logger.as_str(), Level::named(level))])?,
        Some(LogLevelChange::Reset { logger: Some(logger) }) => levels.set(&[(logger.as_str(), None)])?,
        Some(LogLevelChange::Reset { logger: None }) => levels.reset()?,
        None => {}
    }
    Ok(NodeLogLevels { node: node.get(), configured: levels.configured(), effective: levels.effective() })
}

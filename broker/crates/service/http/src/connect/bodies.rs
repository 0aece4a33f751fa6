//! The bodies of the routes of this API that are about the node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The version of the API, and the id of the cluster.
#[derive(Serialize, JsonSchema)]
pub(super) struct ServerInfo {
    /// The version of Millrace.
    pub(super) commit: &'static str,
    pub(super) kafka_cluster_id: Option<String>,
    /// The release of Kafka whose API this is.
    pub(super) version: &'static str,
}

/// The level of a logger.
#[derive(Serialize, JsonSchema)]
pub(super) struct LoggerLevel {
    /// The time of its last change, in milliseconds since 1970.
    pub(super) last_modified: Option<i64>,
    pub(super) level: &'static str,
}

/// A new level of a logger.
#[derive(Debug, Deserialize, JsonSchema)]
pub(super) struct NewLevel {
    /// `OFF`, `ERROR`, `WARN`, `INFO`, `DEBUG` or `TRACE`.
    pub(super) level: Option<String>,
}

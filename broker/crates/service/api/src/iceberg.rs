//! The Iceberg tables that connectors write.

use crate::Backlog;
use millrace_metadata::RunState;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The tables that a request asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IcebergTableFilter {
    /// Only those of this topic or view.
    pub topic: Option<String>,
    /// Only those of this connector.
    pub connector: Option<String>,
}

/// A table that a connector writes, or will create for its first record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IcebergTableInfo {
    /// Its namespace and its name, separated by a dot.
    pub name: String,
    /// The connector that writes it.
    pub connector: String,
    /// The topics and views whose records it gets.
    pub topics: Vec<String>,
    /// The state of the task that writes it, or else that of the connector.
    pub state: RunState,
    /// Why that task does not advance.
    pub error: Option<String>,
    /// The records that it does not have yet. It is null while the connector has no offsets, or if a broker has not answered.
    pub backlog: Option<Backlog>,
    /// Its current snapshot, if it has one.
    pub last_commit: Option<IcebergCommit>,
    /// Why this node cannot read its metadata now. `last_commit` and `location` are then null.
    pub catalog_error: Option<String>,
    /// The URL of its files, if it exists. This and `attach` need DESCRIBE_CONFIGS on the connector or, without a REST
    /// catalog, READ on the topics.
    pub location: Option<String>,
    /// The lines that query it.
    pub attach: Option<AttachLines>,
}

/// A snapshot of a table. The totals are null if another engine has committed it without them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IcebergCommit {
    /// Its id.
    pub snapshot_id: i64,
    /// Its time, in milliseconds since 1970.
    pub time_ms: i64,
    /// The number of its data files.
    pub data_files: Option<u64>,
    /// The size of its data files and delete files.
    pub bytes: Option<u64>,
}

/// The lines that attach a table's catalog and query the table. A word in angle brackets stands for a credential of the reader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AttachLines {
    /// SQL for DuckDB.
    pub duckdb: String,
    /// Python for pyiceberg.
    pub pyiceberg: String,
    /// Python for a Spark session with Iceberg's runtime.
    pub spark: String,
}

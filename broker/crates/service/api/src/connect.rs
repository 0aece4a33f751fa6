//! The bodies of Kafka Connect's REST API. Configs in responses have no passwords.

use millrace_metadata::{ConnectorKind, RunState, Settings};
use millrace_plugin_types::ConnectorOffset;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The body of every error response of this API, and of that of the schema registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorBody {
    /// The HTTP status. The schema registry can append two digits.
    pub error_code: u16,
    /// The message, for people.
    pub message: String,
}

/// The response to `GET /connectors/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectorInfo {
    /// Its config.
    pub config: Settings,
    /// Its name.
    pub name: String,
    /// Its tasks.
    pub tasks: Vec<TaskId>,
    /// Its direction.
    #[serde(rename = "type")]
    pub kind: ConnectorKind,
}

/// A task of a connector.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskId {
    /// The name of the connector.
    pub connector: String,
    /// The number of the task.
    pub task: usize,
}

/// An entry of `GET /connectors/NAME/tasks`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskInfo {
    /// The config of the connector, with the task's own settings.
    pub config: Settings,
    /// The task.
    pub id: TaskId,
}

/// The response to `GET /connectors/NAME/status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectorStatus {
    /// The status of the connector itself.
    pub connector: RunStatus,
    /// Its name.
    pub name: String,
    /// The principal with whose rights it acts, unless it belongs to the node. Kafka Connect does not have this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The status of each task.
    pub tasks: Vec<RunStatus>,
    /// Its direction.
    #[serde(rename = "type")]
    pub kind: ConnectorKind,
}

/// The status of a connector itself or of one task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RunStatus {
    /// The number of the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u32>,
    /// Its state.
    pub state: RunState,
    /// The reason why it has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
    /// Whether the trace only says that a quota slows it down. Only a running task with a trace has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttled: Option<bool>,
    /// The version of the plugin.
    #[serde(default)]
    pub version: String,
    /// The address of its broker.
    pub worker_id: Option<String>,
}

/// An entry of `GET /connectors?expand=info&expand=status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExpandedConnector {
    /// Its config and tasks.
    pub info: ConnectorInfo,
    /// Their states.
    pub status: ConnectorStatus,
}

/// The body of the requests and responses of `/connectors/NAME/offsets`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Offsets {
    /// The offsets. Only an invalid request has none.
    pub offsets: Option<Vec<ConnectorOffset>>,
}

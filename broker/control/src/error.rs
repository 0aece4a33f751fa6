//! The errors of operations, and their kinds and texts for clients.

use millrace_api::{ErrorAnswer, ErrorKind};
use millrace_cluster::{PluginError, PluginErrorKind, ProposeError};
use millrace_config::Problems;
use millrace_connect::ConnectError;
use millrace_metadata::{ApplyError, ContentHash};
use millrace_plugins::ComponentError;
use millrace_writers::IngestError;
use thiserror::Error;

/// The reason why an operation failed.
#[derive(Debug, Error)]
pub enum ControlError {
    /// At least one topic file is invalid. Nothing has changed.
    #[error("the files are invalid; nothing has changed\n{0}")]
    TopicFiles(#[from] Problems),
    /// The topic files are applied, but a broker has not confirmed it, or cannot run the plugins of a topic. Batches to
    /// such a topic fail.
    #[error(
        "the files are applied, but not in force on every broker; a topic whose plugins do not run refuses records\n{0}"
    )]
    NotInForce(Problems),
    /// The files are applied, but connectors do not run.
    #[error(
        "the files are applied, but not all connectors run; `millrace connector status NAME` shows their state\n{0}"
    )]
    ConnectorsDoNotRun(Problems),
    /// An operator's change of attached plugins was made, but a broker has not confirmed it.
    #[error("the change was made, but is not in force on every broker yet: {0}")]
    Unconfirmed(PluginError),
    /// A topic cannot get its earlier plugins. Nothing has changed.
    #[error("the plugins of {topic} cannot be rolled back: {reason}")]
    Rollback {
        /// The topic.
        topic: String,
        /// The reason.
        reason: String,
    },
    /// The name or the version of the plugin is invalid.
    #[error("{0}")]
    PluginName(String),
    /// The name belongs to a first-party plugin.
    #[error("{name} is the name of a plugin that is part of Millrace; choose another name")]
    ReservedName {
        /// The name.
        name: String,
    },
    /// The plugin comes with the binary.
    #[error("{plugin} is part of Millrace and cannot be deleted")]
    PartOfMillrace {
        /// `name@version`.
        plugin: String,
    },
    /// Only mirror topics can be promoted.
    #[error("{topic} is not a mirror topic")]
    NoMirror {
        /// Its name.
        topic: String,
    },
    /// The cluster has no such topic.
    #[error("there is no topic {topic}")]
    UnknownTopic {
        /// Its name.
        topic: String,
    },
    /// The registry has no such plugin.
    #[error("the registry has no plugin {plugin}")]
    UnknownPlugin {
        /// `name@version`.
        plugin: String,
    },
    /// The uploaded bytes do not have the hash in the path.
    #[error("the component has the SHA-256 hash {found}, not {expected}")]
    ComponentHash {
        /// The hash in the path.
        expected: ContentHash,
        /// The hash of the bytes.
        found: ContentHash,
    },
    /// The component is not a plugin, or cannot be stored.
    #[error(transparent)]
    Component(#[from] ComponentError),
    /// Another node cannot fetch, store or compile a component that the change needs.
    #[error("nothing has changed, because not every node of the cluster can run the plugin: {0}")]
    NotShared(PluginError),
    /// Another node has the component, but the plugin does not start there with its limits, grants and config.
    #[error("nothing has changed, because a plugin of {topic} does not start on every node: {error}")]
    DoesNotStart {
        /// The topic.
        topic: String,
        /// The node and the reason.
        error: PluginError,
    },
    /// The cluster did not accept the change.
    #[error(transparent)]
    Cluster(#[from] ProposeError),
    /// The topic has no aggregate with this name.
    #[error("{topic} has no plugin {name} with state")]
    NoState {
        /// The topic.
        topic: String,
        /// The name of the attachment.
        name: String,
    },
    /// The state has no such partition.
    #[error("{topic} has no such partition")]
    UnknownPartition {
        /// The topic.
        topic: String,
    },
    /// A query does not continue an earlier response.
    #[error("`next` is not that of a response")]
    InvalidNext,
    /// Posted records were not acknowledged.
    #[error(transparent)]
    Ingest(#[from] IngestError),
    /// A preview names a connector that does not exist.
    #[error("there is no connector {name:.250}")]
    UnknownConnector {
        /// Its name.
        name: String,
    },
    /// The connector has no such task.
    #[error("the connector {connector} has no task {task}")]
    UnknownTask {
        /// The name of the connector.
        connector: String,
        /// The number of the task.
        task: i64,
    },
    /// An operation on a connector failed.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// A leader or a coordinator does not answer.
    #[error("{0}")]
    Unavailable(String),
    /// The service was created without the services of a node.
    #[error("this node runs no plugins at the stage follow and no connectors")]
    NoServices,
    /// The metadata cannot be written as JSON.
    #[error(transparent)]
    Encoding(serde_json::Error),
}

impl From<ControlError> for ErrorAnswer {
    fn from(error: ControlError) -> Self {
        let kind = match &error {
            ControlError::TopicFiles(_) => ErrorKind::InvalidTopicFiles,
            ControlError::NotInForce(_) => ErrorKind::NotInForce,
            ControlError::ConnectorsDoNotRun(_) => ErrorKind::ConnectorsDoNotRun,
            ControlError::Unconfirmed(_) => ErrorKind::NotInForce,
            ControlError::Rollback { .. } | ControlError::NoMirror { .. } => ErrorKind::Conflict,
            ControlError::PluginName(_) => ErrorKind::InvalidPluginName,
            ControlError::ReservedName { .. } | ControlError::PartOfMillrace { .. } => ErrorKind::Conflict,
            ControlError::UnknownTopic { .. } | ControlError::UnknownPlugin { .. } => ErrorKind::NotFound,
            ControlError::ComponentHash { .. } => ErrorKind::InvalidComponent,
            ControlError::Component(error) if error.is_of_component() => ErrorKind::InvalidComponent,
            ControlError::Component(_) => ErrorKind::Internal,
            ControlError::NotShared(error) | ControlError::DoesNotStart { error, .. } => match error.kind {
                PluginErrorKind::NotAPlugin => ErrorKind::InvalidComponent,
                PluginErrorKind::Failed => ErrorKind::Unavailable,
            },
            ControlError::Cluster(error) => match error {
                ProposeError::Refused(ApplyError::PluginName { .. }) => ErrorKind::InvalidPluginName,
                ProposeError::Refused(_) => ErrorKind::Conflict,
                ProposeError::TooLarge { .. } | ProposeError::MetadataFull { .. } => ErrorKind::TooLarge,
                ProposeError::NotController { .. } => ErrorKind::NotController,
                ProposeError::TimedOut { .. } | ProposeError::Unknown { .. } => ErrorKind::TimedOut,
                ProposeError::Stopped { .. } => ErrorKind::Unavailable,
            },
            ControlError::NoState { .. }
            | ControlError::UnknownPartition { .. }
            | ControlError::Ingest(IngestError::NotFound(_))
            | ControlError::UnknownConnector { .. }
            | ControlError::UnknownTask { .. }
            | ControlError::Connect(ConnectError::Unknown(_)) => ErrorKind::NotFound,
            ControlError::Ingest(IngestError::Closed(_)) | ControlError::Connect(ConnectError::Exists(_)) => {
                ErrorKind::Conflict
            }
            ControlError::Ingest(IngestError::NotNow(_) | IngestError::Unavailable(_))
            | ControlError::Unavailable(_)
            | ControlError::NoServices
            | ControlError::Connect(ConnectError::Unavailable(_)) => ErrorKind::Unavailable,
            ControlError::InvalidNext | ControlError::Ingest(IngestError::Refused(..)) | ControlError::Connect(_) => {
                ErrorKind::InvalidRequest
            }
            ControlError::Encoding(_) => ErrorKind::Internal,
        };
        let text = error.to_string();
        // The lines after the first one are the problems, which the response has as data.
        let text = match &error {
            ControlError::TopicFiles(_) | ControlError::NotInForce(_) | ControlError::ConnectorsDoNotRun(_) => {
                text.lines().next().unwrap_or_default()
            }
            _ => &text,
        };
        let mut answer = Self::new(kind, text);
        match error {
            ControlError::TopicFiles(problems)
            | ControlError::NotInForce(problems)
            | ControlError::ConnectorsDoNotRun(problems) => {
                answer.problems = problems.into_vec();
            }
            ControlError::Cluster(ProposeError::NotController { controller }) => {
                answer.controller = controller.map(millrace_model::NodeId::get);
            }
            _ => {}
        }
        answer
    }
}

impl ControlError {
    pub(crate) fn unavailable(error: impl ToString) -> Self {
        Self::Unavailable(error.to_string())
    }
}

//! The errors of operations, and their kinds and texts for clients.

use millrace_access::Denied;
use millrace_access::hooks::{HookFailure, NotAdmitted};
use millrace_api::{ErrorAnswer, ErrorKind, IndexProgress};
use millrace_client::RelayError;
use millrace_cluster::{PluginError, PluginErrorKind, ProposeError};
use millrace_config::{Problem, Problems};
use millrace_connect::ConnectError;
use millrace_files::component::PluginNameError;
use millrace_metadata::{ApplyError, ContentHash};
use millrace_model::{Message, own_words};
use millrace_partition::RecordRejection;
use millrace_plugins::ComponentError;
use millrace_registry::RegistryError;
use thiserror::Error;

const INVALID_FILES: &str = "the files are invalid; nothing has changed";
const NOT_IN_FORCE: &str =
    "the files are applied, but not in force on every broker; a topic whose plugins do not run refuses records";
const CONNECTORS_DO_NOT_RUN: &str =
    "the files are applied, but not all connectors run; `millrace connector status NAME` shows their state";

/// The reason why an operation failed.
#[own_words]
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the text of each other variant describes it")]
pub enum ControlError {
    #[error("{0}; {next_step}", next_step = Message::from(.0.next_step))]
    Forbidden(#[from] Denied),
    #[error("{INVALID_FILES}\n{0}")]
    TopicFiles(#[source] Problems),
    /// An ad hoc query is wrong.
    #[error("{0}")]
    Query(Box<Problem>),
    /// The plugin that searches records refuses the parameter `where`.
    #[error("the condition is wrong: {0:.1000}")]
    Condition(String),
    /// A broker has not confirmed the files, or cannot run the plugins of a topic.
    #[error("{NOT_IN_FORCE}\n{0}")]
    NotInForce(Problems),
    #[error("{CONNECTORS_DO_NOT_RUN}\n{0}")]
    ConnectorsDoNotRun(Problems),
    #[error("the change was made, but is not in force on every broker yet: {0}")]
    Unconfirmed(PluginError),
    /// Nothing has changed.
    #[error("the plugins of {topic} cannot be rolled back: {reason}")]
    Rollback { topic: String, reason: Message },
    /// The name or the version of a plugin is invalid.
    #[error(transparent)]
    PluginName(#[from] PluginNameError),
    #[error("{0} is the name of a plugin that is part of Millrace; choose another name")]
    ReservedName(String),
    #[error("{0} is part of Millrace and cannot be deleted")]
    PartOfMillrace(String),
    #[error("{0} is not a mirror topic")]
    NoMirror(String),
    #[error("there is no topic {0}")]
    UnknownTopic(String),
    #[error("the plugin store has no plugin {0}")]
    UnknownPlugin(String),
    #[error("the component has the SHA-256 hash {found}, not {expected}")]
    ComponentHash { expected: ContentHash, found: ContentHash },
    #[error(transparent)]
    Component(#[from] ComponentError),
    /// Another node cannot fetch, store or compile a component that the change needs.
    #[error("nothing has changed, because not every node of the cluster can run the plugin: {0}")]
    NotShared(PluginError),
    /// Another node has the component, but the plugin does not start there with its limits, grants and config.
    #[error("nothing has changed, because a plugin of {topic} does not start on every node: {error}")]
    DoesNotStart { topic: String, error: PluginError },
    #[error(transparent)]
    Cluster(#[from] ProposeError),
    #[error("{topic} has no plugin {name} with state")]
    NoState { topic: String, name: String },
    #[error("{0} has no such partition")]
    UnknownPartition(String),
    #[error("`next` must be a value from an earlier response")]
    InvalidNext,
    /// A look-up needs an index that is not up to date yet.
    #[error("{reason}")]
    IndexBuilding { reason: Message, progress: IndexProgress },
    #[error(transparent)]
    Ingest(#[from] IngestError),
    #[error(transparent)]
    Relay(#[from] RelayError),
    /// A preview names a connector that does not exist.
    #[error("there is no connector {0:.250}")]
    UnknownConnector(String),
    #[error("the connector {connector} has no task {task}")]
    UnknownTask { connector: String, task: i64 },
    #[error(transparent)]
    Connect(ConnectError),
    /// A query or a plugin cannot be resumed, because a change of another topic has stopped it.
    #[error("{0}")]
    Overridden(Message),
    /// Any other request that cannot be carried out.
    #[error("{reason}")]
    Other { kind: ErrorKind, reason: Message },
    /// A leader or a coordinator does not answer.
    #[error("{0}")]
    Unavailable(Message),
    /// The services were created without the handles of a running node.
    #[error("this node runs no plugins at the follow stage and no connectors")]
    NoServices,
    /// The metadata cannot be written as JSON.
    #[error(transparent)]
    Encoding(serde_json::Error),
}

impl From<ConnectError> for ControlError {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Forbidden(denied) => Self::Forbidden(denied),
            error => Self::Connect(error),
        }
    }
}

impl From<Problems> for ControlError {
    fn from(problems: Problems) -> Self {
        // The same files can succeed once the hook answers.
        let is_of_hook = |problem: &Problem| HookFailure::is_in(&problem.reason);
        let of_hook = problems.iter().next().filter(|_| problems.iter().all(is_of_hook));
        let unavailable =
            of_hook.map(|problem| Self::Other { kind: ErrorKind::Unavailable, reason: problem.message() });
        unavailable.unwrap_or(Self::TopicFiles(problems))
    }
}

impl From<NotAdmitted> for ControlError {
    fn from(error: NotAdmitted) -> Self {
        match error {
            NotAdmitted::Refused { .. } => Self::Other { kind: ErrorKind::Conflict, reason: Message::of(&error) },
            NotAdmitted::Undecided(failure) => Self::unavailable(failure),
            NotAdmitted::Invalid(error) => ProposeError::Refused(error).into(),
        }
    }
}

impl ControlError {
    /// Returns the error for a leader or a coordinator that does not answer.
    pub fn unavailable(error: impl std::error::Error) -> Self {
        Self::Unavailable(Message::of(&error))
    }

    const fn kind(&self) -> ErrorKind {
        match self {
            Self::Forbidden(_) => ErrorKind::Forbidden,
            Self::TopicFiles(_) => ErrorKind::InvalidTopicFiles,
            Self::NotInForce(_) | Self::Unconfirmed(_) => ErrorKind::NotInForce,
            Self::ConnectorsDoNotRun(_) => ErrorKind::ConnectorsDoNotRun,
            Self::Rollback { .. } | Self::NoMirror(_) | Self::ReservedName(_) | Self::PartOfMillrace(_) => {
                ErrorKind::Conflict
            }
            Self::Query(_) | Self::Condition(_) | Self::Relay(RelayError::Invalid(_)) => ErrorKind::InvalidRequest,
            Self::Relay(RelayError::UnknownBroker(_)) => ErrorKind::NotFound,
            Self::Relay(RelayError::Unsent(_)) | Self::IndexBuilding { .. } => ErrorKind::Unavailable,
            Self::Relay(RelayError::NoResponse { .. }) => ErrorKind::TimedOut,
            Self::Overridden(_) => ErrorKind::Conflict,
            Self::Other { kind, .. } => *kind,
            Self::PluginName(_) => ErrorKind::InvalidPluginName,
            Self::UnknownTopic(_) | Self::UnknownPartition(_) | Self::NoState { .. } => ErrorKind::NotFound,
            Self::UnknownPlugin(_) | Self::UnknownConnector(_) | Self::UnknownTask { .. } => ErrorKind::NotFound,
            Self::ComponentHash { .. } => ErrorKind::InvalidComponent,
            Self::Component(error) if error.is_of_component() => ErrorKind::InvalidComponent,
            Self::Component(_) | Self::Encoding(_) => ErrorKind::Internal,
            Self::NotShared(error) | Self::DoesNotStart { error, .. } => match error.kind {
                PluginErrorKind::NotAPlugin => ErrorKind::InvalidComponent,
                PluginErrorKind::DiskFull | PluginErrorKind::Failed => ErrorKind::Unavailable,
            },
            Self::Cluster(error) => match error {
                ProposeError::Refused(ApplyError::PluginName { .. }) => ErrorKind::InvalidPluginName,
                ProposeError::Refused(_) => ErrorKind::Conflict,
                ProposeError::TooLarge { .. } | ProposeError::MetadataFull { .. } => ErrorKind::TooLarge,
                ProposeError::NotController { .. } => ErrorKind::NotController,
                ProposeError::TimedOut { .. } | ProposeError::Unknown { .. } => ErrorKind::TimedOut,
                ProposeError::Stopped { .. } => ErrorKind::Unavailable,
            },
            Self::Ingest(IngestError::NotFound(_)) | Self::Connect(ConnectError::Unknown(_)) => ErrorKind::NotFound,
            Self::Ingest(IngestError::Closed(_))
            | Self::Connect(ConnectError::Exists(_) | ConnectError::Changed(_)) => ErrorKind::Conflict,
            Self::Ingest(IngestError::NotNow(_) | IngestError::Unavailable(_)) => ErrorKind::Unavailable,
            Self::Unavailable(_) | Self::NoServices | Self::Connect(ConnectError::Unavailable(_)) => {
                ErrorKind::Unavailable
            }
            Self::InvalidNext | Self::Ingest(IngestError::Refused(..)) | Self::Connect(_) => ErrorKind::InvalidRequest,
        }
    }
}

impl From<ControlError> for ErrorAnswer {
    fn from(error: ControlError) -> Self {
        let kind = error.kind();
        let with_problems =
            |heading: &'static str, problems: Vec<Problem>| Self { problems, ..Self::new(kind, heading) };
        let answer = Self::new(kind, Message::of(&error));
        match error {
            ControlError::TopicFiles(problems) => with_problems(INVALID_FILES, problems.into_vec()),
            ControlError::NotInForce(problems) => with_problems(NOT_IN_FORCE, problems.into_vec()),
            ControlError::ConnectorsDoNotRun(problems) => with_problems(CONNECTORS_DO_NOT_RUN, problems.into_vec()),
            ControlError::Query(problem) => with_problems("the query is invalid", vec![*problem]),
            ControlError::Cluster(ProposeError::NotController { controller }) => {
                Self { controller: controller.map(millrace_model::NodeId::get), ..answer }
            }
            ControlError::Condition(_) => Self { parameter: Some("where".into()), ..answer },
            ControlError::IndexBuilding { progress, .. } => Self { progress: Some(progress), ..answer },
            _ => answer,
        }
    }
}

/// The reason why records were not acknowledged. Its route adds whether they may be stored.
#[own_words]
#[derive(Debug, Error)]
pub enum IngestError {
    /// There is no such topic or partition, or nothing can be written to it.
    #[error("{0}")]
    NotFound(Message),
    /// The topic refuses them for this reason, because of these records.
    #[error("{0}")]
    Refused(Message, Vec<RecordRejection>),
    /// The topic accepts no records from clients until somebody changes it. The text says how.
    #[error("{0}")]
    Closed(Message),
    /// They cannot be stored now, and none is.
    #[error("{0}; try again later")]
    NotNow(Message),
    /// They were not acknowledged, but may be stored nevertheless.
    #[error("{0}")]
    Unavailable(Message),
}

impl From<RegistryError> for ControlError {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Forbidden(denied) | RegistryError::Hidden(denied) => Self::Forbidden(denied),
            RegistryError::Unavailable(reason) => Self::Unavailable(reason),
            error => Self::Other { kind: ErrorKind::Conflict, reason: Message::of(&error) },
        }
    }
}

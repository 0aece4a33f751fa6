//! The errors of requests about connectors, and those of their tasks.

use millrace_access::Denied;
use millrace_client::ClientError;
use millrace_config::component::MissingPlugin;
use millrace_model::{Message, Offset, own_words};
use millrace_plugin_host::connector::Failure;
use millrace_plugin_types::FieldProblem;
use millrace_topic_io::TopicError;
use thiserror::Error;

/// The reason why a node cannot read a secret.
#[derive(Debug, Error)]
pub enum ReadSecretError {
    /// The node does not allow the reference, or does not find its secret.
    #[error("{}", .0.reason)]
    Refused(FieldProblem),
    /// The node is stopping.
    #[error(transparent)]
    Interrupted(#[from] TopicError),
}

/// The reason why a request about connectors failed.
#[own_words]
#[derive(Debug, Error)]
pub enum ConnectError {
    /// There is no connector with this name.
    #[error("there is no connector {0}")]
    Unknown(String),
    /// A connector with this name exists.
    #[error("the connector {0} already exists")]
    Exists(String),
    /// The connector with this name is no longer the one that the caller has seen.
    #[error("nothing was changed, because the connector {0} has changed since it was shown; look at it first")]
    Changed(String),
    /// The config needs a right that the caller does not have.
    #[error(transparent)]
    Forbidden(#[from] Denied),
    /// Settings are refused.
    #[error("{}", Message::join(.0, "; "))]
    Config(Vec<FieldProblem>),
    /// Offsets can be changed only while the connector is stopped.
    #[error("the connector {0} must be stopped before its offsets can be changed")]
    NotStopped(String),
    /// The request is invalid in another way, or its plugin does not exist, is no connector or does not start.
    #[error("{0}")]
    Request(Message),
    /// The cluster cannot do it now.
    #[error("{0}")]
    Unavailable(Message),
}

impl From<MissingPlugin> for ConnectError {
    fn from(error: MissingPlugin) -> Self {
        // It has only the class of the request and the names of plugins.
        Self::Request(Message::own(error.to_string()))
    }
}

impl From<Failure> for ConnectError {
    fn from(Failure { reason, retriable, .. }: Failure) -> Self {
        if retriable { Self::Unavailable(reason.into()) } else { Self::Request(reason.into()) }
    }
}

impl From<ClientError> for ConnectError {
    fn from(error: ClientError) -> Self {
        Self::Unavailable(Message::of(&error))
    }
}

impl From<TopicError> for ConnectError {
    fn from(error: TopicError) -> Self {
        match error {
            TopicError::Refused(reason) => Self::Request(reason.into()),
            error => Self::Unavailable(Message::of(&error)),
        }
    }
}

/// The reason why a source or a sink cannot handle records now.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum TaskError {
    #[error(transparent)]
    Topic(TopicError),
    /// A transform cannot run.
    #[error(transparent)]
    Halted(Failure),
    /// A schema is missing or refused, or its registry does not answer.
    #[error(transparent)]
    Schema(Failure),
    #[error("the connector does not start: {0}")]
    Start(Failure),
    #[error("a topic was deleted")]
    TopicDeleted,
    #[error("the topic of the offsets was deleted")]
    OffsetsDeleted,
    #[error("the topic {0} is not known")]
    UnknownTopic(String),
    #[error("a topic is not known")]
    UnknownOutput,
    #[error("the view {view} is stopped at offset {offset}; `millrace plugin refusals {view}` shows why")]
    ViewHalted { view: String, offset: Offset },
    #[error(
        "the predicate of a RegexRouter holds for only some parts of a record; put the router before the transform that splits it"
    )]
    DividedRecord,
    #[error("the connector {0} was deleted")]
    ConnectorDeleted(String),
    #[error("the setting {field} of {connector} cannot be used on this node")]
    UnusableSetting { connector: String, field: String },
}

impl<E: Into<TopicError>> From<E> for TaskError {
    fn from(error: E) -> Self {
        Self::Topic(error.into())
    }
}

impl From<TaskError> for Failure {
    fn from(error: TaskError) -> Self {
        match error {
            TaskError::Schema(failure) | TaskError::Halted(failure) => failure,
            error => Self::retriable(error),
        }
    }
}

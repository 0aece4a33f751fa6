//! Errors of changes to topics and plugins, and their HTTP responses.
//!
//! [`ControlError`] contains the error of the module that failed, so callers of [`super::Applier`] can match on it.
//! Only this file converts it to an HTTP status, a kind and a text.

use axum::Json;
use axum::extract::rejection::{BytesRejection, JsonRejection};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use millrace_cluster::{PluginError, PluginErrorKind, ProposeError};
use millrace_config::{Problem, Problems};
use millrace_metadata::{ApplyError, ContentHash};
use millrace_plugins::ComponentError;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The reason why a change of topics or plugins failed.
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
}

/// The kind of an error, for programs. Each kind has one HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    /// 400: the body or the path is invalid.
    InvalidRequest,
    /// 400: the name or the version of the plugin is invalid.
    InvalidPluginName,
    /// 401: the token is missing or wrong.
    Unauthorized,
    /// 403: without a token, only this machine is served.
    Forbidden,
    /// 404: there is no such path, topic or plugin.
    NotFound,
    /// 409: the cluster's metadata does not allow the change.
    Conflict,
    /// 413: the body is too large.
    TooLarge,
    /// 415: the body is not declared as `application/json`.
    NotJson,
    /// 421: another node is the controller; `controller` names it.
    NotController,
    /// 422: topic files are invalid; `problems` lists all errors.
    InvalidTopicFiles,
    /// 422: the component is not a plugin that this broker can run.
    InvalidComponent,
    /// 500: the broker failed.
    Internal,
    /// 503: the node is stopping, or its metadata log has failed.
    Unavailable,
    /// 503: the topic files are applied, but not in force on every broker; `problems` lists the topics.
    NotInForce,
    /// 503: the files are applied, but connectors do not run; `problems` lists them.
    ConnectorsDoNotRun,
    /// 504: the change was not committed in time. It may still take effect.
    TimedOut,
    /// A kind that this version does not know.
    #[serde(other)]
    Unknown,
}

impl ErrorKind {
    const fn status(self) -> StatusCode {
        match self {
            Self::InvalidRequest | Self::InvalidPluginName => StatusCode::BAD_REQUEST,
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Conflict => StatusCode::CONFLICT,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::NotJson => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::NotController => StatusCode::MISDIRECTED_REQUEST,
            Self::InvalidTopicFiles | Self::InvalidComponent => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Internal | Self::Unknown => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Unavailable | Self::NotInForce | Self::ConnectorsDoNotRun => StatusCode::SERVICE_UNAVAILABLE,
            Self::TimedOut => StatusCode::GATEWAY_TIMEOUT,
        }
    }
}

/// The body of every error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorAnswer {
    /// The kind, for programs.
    pub kind: ErrorKind,
    /// The message, for people.
    pub error: String,
    /// The current controller, if this node is not the controller and knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub controller: Option<i32>,
    /// The errors in the topic files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
}

impl ErrorAnswer {
    pub(super) fn new(kind: ErrorKind, error: impl Into<String>) -> Self {
        Self { kind, error: error.into(), controller: None, problems: Vec::new() }
    }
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

impl From<Problems> for ErrorAnswer {
    fn from(problems: Problems) -> Self {
        ControlError::TopicFiles(problems).into()
    }
}

impl From<JsonRejection> for ErrorAnswer {
    fn from(rejection: JsonRejection) -> Self {
        unreadable(rejection.status(), &rejection)
    }
}

impl From<BytesRejection> for ErrorAnswer {
    fn from(rejection: BytesRejection) -> Self {
        unreadable(rejection.status(), &rejection)
    }
}

/// Returns the error for a body that could not be read. Its cause names the invalid field.
fn unreadable(status: StatusCode, rejection: &dyn std::error::Error) -> ErrorAnswer {
    match status {
        StatusCode::PAYLOAD_TOO_LARGE => ErrorAnswer::new(ErrorKind::TooLarge, "the body is too large for this path"),
        StatusCode::UNSUPPORTED_MEDIA_TYPE => {
            ErrorAnswer::new(ErrorKind::NotJson, "the body needs the header Content-Type: application/json")
        }
        _ => {
            let cause = rejection.source().map_or_else(|| rejection.to_string(), ToString::to_string);
            ErrorAnswer::new(ErrorKind::InvalidRequest, format!("the body is invalid: {cause}"))
        }
    }
}

impl IntoResponse for ErrorAnswer {
    fn into_response(self) -> Response {
        (self.kind.status(), Json(self)).into_response()
    }
}

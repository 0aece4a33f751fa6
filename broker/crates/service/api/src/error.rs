//! The body of error responses. Kafka Connect's REST API has [its own](crate::connect::ErrorBody).

use millrace_config::Problem;
use millrace_model::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kind of an error, for programs. Each kind has one HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    /// 400: the body or the path is invalid.
    InvalidRequest,
    /// 400: the name or the version of the plugin is invalid.
    InvalidPluginName,
    /// 401: the credentials are missing or wrong.
    Unauthorized,
    /// 403: the caller lacks a right, or the request is not from this machine or is from a web page.
    Forbidden,
    /// 404: there is no such path, topic or plugin.
    NotFound,
    /// 405: the path does not have this method; the header `Allow` lists its methods.
    MethodNotAllowed,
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
    /// 422: a plugin or a rule of the topic refuses posted records.
    Refused,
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

/// The body of every error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorAnswer {
    /// The kind, for programs.
    pub kind: ErrorKind,
    /// The message, for people.
    pub error: Message,
    /// The current controller, if this node is not the controller and knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub controller: Option<i32>,
    /// The errors in the topic files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// How far the node has built the index that a look-up needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<crate::IndexProgress>,
    /// `where`, if the condition of a search is at fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parameter: Option<Box<str>>,
}

impl ErrorAnswer {
    /// Creates an error without a controller and without problems.
    pub fn new(kind: ErrorKind, error: impl Into<Message>) -> Self {
        Self { kind, error: error.into(), controller: None, problems: Vec::new(), progress: None, parameter: None }
    }
}

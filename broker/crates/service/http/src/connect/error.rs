//! Errors in the form of Kafka Connect.

use crate::hidden::Messages;
use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use millrace_api::ErrorAnswer;
use millrace_api::connect::ErrorBody;
use millrace_control::{ConnectError, ControlError};
use millrace_model::{Message, message};
use millrace_plugin_types::FieldProblem;
use std::fmt::Display;

/// A response with the fields `error_code` and `message`.
#[derive(Debug)]
pub struct RestError(StatusCode, Message);

impl RestError {
    /// Returns an error with any status. The text is not searched for hidden topics, so it must quote only the request.
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self(status, Message::own(message.into()))
    }

    /// Returns an error whose operands are searched for hidden topics.
    pub fn of(status: StatusCode, error: &dyn Display) -> Self {
        Self(status, Message::of(error))
    }

    /// Like [`Self::new`], with the status 400.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Returns an error whose message only repeats the status.
    pub fn plain(status: StatusCode) -> Self {
        Self::new(status, format!("HTTP {status}"))
    }

    /// Converts an error. Kafka has other words for an unknown connector on many paths: `words`, followed by the name.
    pub fn unknown_as(words: &'static str) -> impl Fn(ControlError) -> Self {
        move |error| match error {
            ControlError::Connect(ConnectError::Unknown(name)) => {
                Self::new(StatusCode::NOT_FOUND, format!("{words} {name}"))
            }
            error => error.into(),
        }
    }
}

impl IntoResponse for RestError {
    fn into_response(self) -> Response {
        let Self(status, message) = self;
        let body = ErrorBody { error_code: status.as_u16(), message: message.to_string() };
        Messages::attach(vec![message], crate::call::json_with(status, &body))
    }
}

impl From<QueryRejection> for RestError {
    fn from(rejection: QueryRejection) -> Self {
        Self::invalid(rejection.body_text())
    }
}

impl From<JsonRejection> for RestError {
    fn from(rejection: JsonRejection) -> Self {
        match rejection.status() {
            status @ (StatusCode::UNSUPPORTED_MEDIA_TYPE | StatusCode::PAYLOAD_TOO_LARGE) => Self::plain(status),
            _ => Self::invalid(rejection.body_text()),
        }
    }
}

impl From<ControlError> for RestError {
    fn from(error: ControlError) -> Self {
        match error {
            ControlError::Connect(error) => error.into(),
            ControlError::UnknownTask { connector, task } => {
                Self::new(StatusCode::NOT_FOUND, format!("Unknown task: {connector}-{task}"))
            }
            error => {
                let answer = ErrorAnswer::from(error);
                Self(crate::error::status(answer.kind), answer.error)
            }
        }
    }
}

impl From<ConnectError> for RestError {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Unknown(name) => Self::new(StatusCode::NOT_FOUND, format!("Connector {name} not found")),
            ConnectError::Exists(name) => Self::new(StatusCode::CONFLICT, format!("Connector {name} already exists")),
            error @ ConnectError::Changed(_) => Self::of(StatusCode::CONFLICT, &error),
            ConnectError::Config(problems) => {
                let line = |problem: &FieldProblem| {
                    if problem.is_missing { message!("{}\n", problem.message()) } else { message!("{problem}\n") }
                };
                let lines = Message::join(problems.iter().map(line), "");
                let message = message!(
                    "Connector configuration is invalid and contains the following {} error(s):\n{lines}You can also find the above list of \
                     errors at the endpoint `/connector-plugins/{{connectorType}}/config/validate`",
                    problems.len()
                );
                Self(StatusCode::BAD_REQUEST, message)
            }
            ConnectError::Forbidden(denied) => ControlError::Forbidden(denied).into(),
            ConnectError::Request(reason) => Self(StatusCode::BAD_REQUEST, reason),
            ConnectError::NotStopped(name) => Self::invalid(format!(
                "Connectors must be in the STOPPED state before their offsets can be modified. This can be done for the specified \
                 connector by issuing a 'PUT' request to the '/connectors/{name}/stop' endpoint"
            )),
            ConnectError::Unavailable(reason) => Self(StatusCode::SERVICE_UNAVAILABLE, reason),
        }
    }
}

//! Errors in the form of Kafka Connect.

use crate::processor::ConnectError;
use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::json;

/// A response with the fields `error_code` and `message`.
#[derive(Debug)]
pub struct RestError(StatusCode, String);

impl RestError {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self(status, message.into())
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }
}

impl IntoResponse for RestError {
    fn into_response(self) -> Response {
        (self.0, Json(json!({"error_code": self.0.as_u16(), "message": self.1}))).into_response()
    }
}

impl From<JsonRejection> for RestError {
    fn from(rejection: JsonRejection) -> Self {
        let status = Some(rejection.status()).filter(|status| *status != StatusCode::UNPROCESSABLE_ENTITY);
        Self::new(status.unwrap_or(StatusCode::BAD_REQUEST), rejection.body_text())
    }
}

impl From<ConnectError> for RestError {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Unknown(name) => Self::new(StatusCode::NOT_FOUND, format!("Connector {name} not found")),
            ConnectError::Exists(name) => Self::new(StatusCode::CONFLICT, format!("Connector {name} already exists")),
            ConnectError::Config(problems) => {
                let lines: String = problems.iter().map(|it| format!("{}: {}\n", it.field, it.reason)).collect();
                Self::invalid(format!(
                    "Connector configuration is invalid and contains the following {} error(s):\n{lines}You can also find the above list of \
                     errors at the endpoint `/connector-plugins/{{connectorType}}/config/validate`",
                    problems.len()
                ))
            }
            ConnectError::Class(_) | ConnectError::Request(_) | ConnectError::NotStopped => {
                Self::invalid(error.to_string())
            }
            ConnectError::Unavailable(reason) => Self::new(StatusCode::SERVICE_UNAVAILABLE, reason),
        }
    }
}

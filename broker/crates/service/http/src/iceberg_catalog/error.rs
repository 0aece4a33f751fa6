//! Errors in the form of Iceberg's REST catalog.

use crate::error::{ApiError, failure, status};
use crate::hidden::Messages;
use axum::response::{IntoResponse, Response};
use millrace_api::ErrorKind;
use millrace_control::ControlError;
use millrace_model::Message;
use schemars::JsonSchema;
use serde::Serialize;

/// An error of the catalog.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct IcebergErrorBody {
    error: IcebergException,
}

/// The cause of an error, with the name of Iceberg's exception and the status.
#[derive(Debug, Serialize, JsonSchema)]
struct IcebergException {
    message: String,
    #[serde(rename = "type")]
    name: &'static str,
    code: u16,
}

/// A response with an [`IcebergErrorBody`].
#[derive(Debug)]
pub struct RestError {
    kind: ErrorKind,
    name: &'static str,
    message: Message,
}

impl RestError {
    /// Returns an error with the status 404 and the name of Iceberg's exception. The text is not searched for hidden
    /// topics, so it must quote only the request.
    pub fn missing(name: &'static str, message: String) -> Self {
        Self { kind: ErrorKind::NotFound, name, message: Message::own(message) }
    }
}

impl From<ApiError> for RestError {
    fn from(ApiError(answer): ApiError) -> Self {
        let name = match status(answer.kind).as_u16() {
            401 => "NotAuthorizedException",
            403 => "ForbiddenException",
            404 => "NotFoundException",
            405 => "UnsupportedOperationException",
            503 => "ServiceUnavailableException",
            500.. => "ServiceFailureException",
            _ => "BadRequestException",
        };
        Self { kind: answer.kind, name, message: answer.error }
    }
}

impl From<ControlError> for RestError {
    fn from(error: ControlError) -> Self {
        ApiError::from(error).into()
    }
}

impl IntoResponse for RestError {
    fn into_response(self) -> Response {
        let Self { kind, name, message } = self;
        let error = IcebergException { message: message.to_string(), name, code: status(kind).as_u16() };
        Messages::attach(vec![message, name.into()], failure(kind, &IcebergErrorBody { error }))
    }
}

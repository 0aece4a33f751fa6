//! Error responses and their statuses.

use crate::hidden::Messages;
use crate::{iceberg_catalog, schemas};
use axum::extract::rejection::{BytesRejection, JsonRejection, QueryRejection};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use millrace_api::{ErrorAnswer, ErrorKind};
use millrace_control::ControlError;
use millrace_login::Refused;
use millrace_model::{Message, Sentence};

/// The error response of all paths but those of Kafka Connect.
#[derive(Debug)]
pub struct ApiError(pub ErrorAnswer);

impl ApiError {
    /// Returns an error whose kind decides the status.
    pub fn new(kind: ErrorKind, error: impl Sentence) -> Self {
        Self(ErrorAnswer::new(kind, error))
    }

    /// Returns the response to a request that has not reached its route. Clients of the schema registry and of Iceberg
    /// read only their own forms of errors.
    pub(crate) fn for_path(self, path: &str) -> Response {
        if iceberg_catalog::serves(path) {
            return iceberg_catalog::RestError::from(self).into_response();
        }
        if schemas::serves(path) { schemas::RestError::from(self).into_response() } else { self.into_response() }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let response = failure(self.0.kind, &self.0);
        let reasons = self.0.problems.into_iter().map(|problem| problem.reason);
        Messages::attach(reasons.chain([self.0.error]).collect(), response)
    }
}

/// Returns the response with the body of an error. If the same request can succeed soon, it says when to send it again.
pub fn failure(kind: ErrorKind, body: &impl serde::Serialize) -> Response {
    let mut response = crate::call::json_with(status(kind), body);
    if matches!(kind, ErrorKind::Unavailable) {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

/// Returns the status of a kind of error.
pub const fn status(kind: ErrorKind) -> StatusCode {
    match kind {
        ErrorKind::InvalidRequest | ErrorKind::InvalidPluginName => StatusCode::BAD_REQUEST,
        ErrorKind::Unauthorized => StatusCode::UNAUTHORIZED,
        ErrorKind::Forbidden => StatusCode::FORBIDDEN,
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
        ErrorKind::Conflict => StatusCode::CONFLICT,
        ErrorKind::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorKind::NotJson => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        ErrorKind::NotController => StatusCode::MISDIRECTED_REQUEST,
        ErrorKind::InvalidTopicFiles | ErrorKind::InvalidComponent | ErrorKind::Refused => {
            StatusCode::UNPROCESSABLE_ENTITY
        }
        ErrorKind::Internal | ErrorKind::Unknown => StatusCode::INTERNAL_SERVER_ERROR,
        ErrorKind::Unavailable | ErrorKind::NotInForce | ErrorKind::ConnectorsDoNotRun => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        ErrorKind::TimedOut => StatusCode::GATEWAY_TIMEOUT,
    }
}

impl From<ControlError> for ApiError {
    fn from(error: ControlError) -> Self {
        Self(error.into())
    }
}

impl From<Refused> for ApiError {
    fn from(refused: Refused) -> Self {
        // A login knows no topics.
        match refused {
            Refused::Invalid(reason) => Self::new(ErrorKind::Unauthorized, Message::own(reason)),
            Refused::Unavailable(reason) => Self::new(ErrorKind::Unavailable, Message::own(reason)),
        }
    }
}

impl From<QueryRejection> for ApiError {
    fn from(rejection: QueryRejection) -> Self {
        Self::new(ErrorKind::InvalidRequest, Message::own(rejection.body_text()))
    }
}

impl From<JsonRejection> for ApiError {
    fn from(rejection: JsonRejection) -> Self {
        unreadable(rejection.status(), &rejection)
    }
}

impl From<BytesRejection> for ApiError {
    fn from(rejection: BytesRejection) -> Self {
        unreadable(rejection.status(), &rejection)
    }
}

/// Returns the error for a body that could not be read. Its cause names the invalid field, and quotes only the request.
fn unreadable(status: StatusCode, rejection: &dyn std::error::Error) -> ApiError {
    match status {
        StatusCode::PAYLOAD_TOO_LARGE => ApiError::new(ErrorKind::TooLarge, "the body is too large for this path"),
        StatusCode::UNSUPPORTED_MEDIA_TYPE => {
            ApiError::new(ErrorKind::NotJson, "the body needs the header Content-Type: application/json")
        }
        _ => {
            let cause = rejection.source().map_or_else(|| rejection.to_string(), ToString::to_string);
            ApiError::new(ErrorKind::InvalidRequest, Message::own(format!("the body is invalid: {cause}")))
        }
    }
}

//! Errors in the form of Confluent's registry. The first three digits of a code are the status.

use super::media;
use crate::error::ApiError;
use crate::hidden::Messages;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use millrace_control::ControlError;
use millrace_metadata::schemas::SchemaRefusal;
use millrace_model::{Message, message};
use millrace_registry::{Conflict, RegistryError};
use millrace_schema::Incompatibility;
use serde_json::json;

/// A response with the fields `error_code` and `message`.
#[derive(Debug)]
pub struct RestError(StatusCode, u32, Message);

impl RestError {
    /// Returns an error with any status and code. The text is not searched for hidden topics, so it must quote only
    /// the request.
    pub fn new(status: StatusCode, code: u32, message: impl Into<String>) -> Self {
        Self(status, code, Message::own(message.into()))
    }

    /// Like [`Self::new`], with a code of five digits.
    pub fn coded(code: u32, message: impl Into<String>) -> Self {
        Self::of(code, Message::own(message.into()))
    }

    fn of(code: u32, message: Message) -> Self {
        let status = u16::try_from(code / 100).ok().and_then(|status| StatusCode::from_u16(status).ok());
        Self(status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), code, message)
    }

    /// Like [`Self::new`], with the status 400.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, 400, message)
    }

    /// Returns an error whose message only repeats the status.
    pub fn plain(status: StatusCode) -> Self {
        Self::new(status, status.as_u16().into(), format!("HTTP {status}"))
    }

    /// Returns the error for an option that would have another meaning here.
    pub fn not_served(what: &str) -> Self {
        Self::coded(42205, format!("this registry does not have {what}; leave that out"))
    }
}

impl IntoResponse for RestError {
    fn into_response(self) -> Response {
        let body = json!({"error_code": self.1, "message": self.2}).to_string();
        let response = (self.0, [(header::CONTENT_TYPE, media::PREFERRED)], body).into_response();
        Messages::attach(vec![self.2], response)
    }
}

impl From<ApiError> for RestError {
    fn from(ApiError(answer): ApiError) -> Self {
        match crate::error::status(answer.kind) {
            StatusCode::FORBIDDEN => Self::of(40301, answer.error),
            status => Self(status, status.as_u16().into(), answer.error),
        }
    }
}

impl From<ControlError> for RestError {
    fn from(error: ControlError) -> Self {
        ApiError::from(error).into()
    }
}

impl From<RegistryError> for RestError {
    fn from(error: RegistryError) -> Self {
        let code = match &error {
            RegistryError::Forbidden(denied) => return ControlError::Forbidden(denied.clone()).into(),
            RegistryError::Incompatible(conflict) => {
                // The details quote only the schemas of a subject that the caller may change.
                let details = Message::own(messages(conflict).join(", "));
                let message = message!(
                    "Schema being registered is incompatible with an earlier schema for subject \"{}\", details: [{details}]",
                    conflict.subject
                );
                return Self::of(40901, message);
            }
            RegistryError::Hidden(_) => 40301,
            RegistryError::Refused(refusal) => code(refusal),
            RegistryError::UnknownSchema(_) => 40403,
            RegistryError::NoConfig(_) => 40408,
            RegistryError::NoMode(_) => 40409,
            RegistryError::InvalidSchema(_) => 42201,
            RegistryError::NotPermitted(_) => 42205,
            RegistryError::InvalidSubject { .. } => 42208,
            RegistryError::TooLarge(_) => 42209,
            RegistryError::InvalidRules(_) => 42210,
            // Confluent's code for an unknown leader. Its clients try again after the status 500.
            RegistryError::Unavailable(_) => 50004,
        };
        Self::of(code, Message::of(&error))
    }
}

const fn code(refusal: &SchemaRefusal) -> u32 {
    match refusal {
        SchemaRefusal::UnknownSubject { .. } => 40401,
        SchemaRefusal::UnknownVersion { .. } => 40402,
        SchemaRefusal::SubjectDeleted { .. } => 40404,
        SchemaRefusal::SubjectNotDeleted { .. } => 40405,
        SchemaRefusal::VersionDeleted { .. } => 40406,
        SchemaRefusal::VersionNotDeleted { .. } => 40407,
        SchemaRefusal::UnknownReference { .. } | SchemaRefusal::TooManyReferences { .. } => 42201,
        SchemaRefusal::ReadOnly { .. }
        | SchemaRefusal::ImportIntoSubjects
        | SchemaRefusal::IdTaken { .. }
        | SchemaRefusal::VersionTaken { .. }
        | SchemaRefusal::Exhausted { .. } => 42205,
        SchemaRefusal::Referenced { .. } => 42206,
        SchemaRefusal::Full { .. } => 42209,
        SchemaRefusal::ContextNotEmpty { .. } => 42211,
    }
}

/// Returns the `messages` of a check, in the notation that tools for Confluent's registry read.
pub fn messages(conflict: &Conflict) -> Vec<String> {
    let line = |reader: &str, Incompatibility { kind, location, description }: &Incompatibility| {
        let place = if location.is_empty() { String::new() } else { format!(", at {location}") };
        format!(
            "{{errorType:'{kind}', description:'{description}', additionalInfo:'the {reader} schema reads{place}'}}"
        )
    };
    let mut all = conflict.reserved.clone();
    all.extend(conflict.forward.iter().map(|reason| line("old", reason)));
    all.extend(conflict.backward.iter().map(|reason| line("new", reason)));
    if let Some(version) = &conflict.version {
        all.push(format!("{{oldSchemaVersion: {}}}", version.number));
        let text = &version.schema.definition.text;
        let (shown, mark) = (format!("{text:.10240}"), |shown: &str| if shown.len() < text.len() { "..." } else { "" });
        all.push(format!("{{oldSchema: '{shown}{}'}}", mark(&shown)));
    }
    all.push(format!("{{compatibility: '{}'}}", conflict.level.name()));
    all
}

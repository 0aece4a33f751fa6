//! The errors of the registry.

use crate::Conflict;
use millrace_access::Denied;
use millrace_cluster::ProposeError;
use millrace_metadata::ApplyError;
use millrace_metadata::schemas::SchemaRefusal;
use millrace_model::{Message, message, own_words};
use millrace_schema::{CatalogError, SchemaError};
use thiserror::Error;

/// The reason why an operation of the registry has failed.
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RegistryError {
    /// The caller lacks a right.
    #[error("{0}")]
    Forbidden(#[from] Denied),
    /// The caller may not read the schema with an id, or may not learn that there is none.
    #[error("{0}, or there is no such schema")]
    Hidden(Denied),
    /// The state of the registry does not allow it.
    #[error("{0}")]
    Refused(#[from] SchemaRefusal),
    /// No schema has this id or GUID, or the text or properties that were asked for.
    #[error("Schema {}not found", .0.as_ref().map(|name| format!("{name} ")).unwrap_or_default())]
    UnknownSchema(Option<String>),
    /// The scope has no config of its own.
    #[error("Subject '{0}' does not have subject-level compatibility configured")]
    NoConfig(String),
    /// The scope has no mode of its own.
    #[error("Subject '{0}' does not have subject-level mode configured")]
    NoMode(String),
    /// The name of a subject is not valid.
    #[error("the subject {subject:?} is not valid: {}", Message::from(*reason))]
    InvalidSubject {
        /// The beginning of the name.
        subject: String,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// The schema is not valid.
    #[error("Invalid schema: {0}")]
    InvalidSchema(SchemaError),
    /// A rule set is not valid.
    #[error("the rule set is not valid: {0}")]
    InvalidRules(Message),
    /// A schema or a config is too large.
    #[error("{0}")]
    TooLarge(Message),
    /// The schema does not agree with an earlier version.
    #[error("{0}")]
    Incompatible(Box<Conflict>),
    /// The mode does not allow it, or this registry does not have the function.
    #[error("{0}")]
    NotPermitted(Message),
    /// It may succeed later. The message says if it may have taken effect.
    #[error("{0}")]
    Unavailable(Message),
}

impl RegistryError {
    /// Returns the error for a schema that is invalid as a whole.
    pub fn invalid_schema(reason: impl Into<String>) -> Self {
        Self::InvalidSchema(SchemaError::new(reason.into()))
    }

    /// Returns true if the error may be due to a change that this node has not applied yet.
    pub(crate) const fn may_be_outdated(&self) -> bool {
        !matches!(
            self,
            Self::Forbidden(_)
                | Self::InvalidSubject { .. }
                | Self::InvalidRules(_)
                | Self::InvalidSchema(_)
                | Self::TooLarge(_)
                | Self::Unavailable(_)
        )
    }
}

impl From<ProposeError> for RegistryError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Refused(ApplyError::Schemas(refusal)) => Self::Refused(refusal),
            ProposeError::Refused(ApplyError::ConfigChanged) => {
                Self::Unavailable("other requests keep changing the subject; try again".into())
            }
            ProposeError::Refused(error) => Self::NotPermitted(Message::of(&error)),
            ProposeError::TooLarge { .. } | ProposeError::MetadataFull { .. } => Self::TooLarge(Message::of(&error)),
            error => Self::Unavailable(message!("{error}; try again")),
        }
    }
}

impl From<RegistryError> for CatalogError {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Unavailable(reason) => Self::Unavailable(reason.to_string()),
            RegistryError::Incompatible(conflict) => Self::Incompatible(conflict.to_string()),
            error => Self::Refused(error.to_string()),
        }
    }
}

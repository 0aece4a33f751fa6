//! The error of an attachment at the stage follow.

use millrace_client::ClientError;
use millrace_model::Offset;
use std::fmt;
use thiserror::Error;

/// Why records could not be processed. The open transaction is aborted, and the attachment continues from its committed position.
#[derive(Clone, Debug, Error)]
#[error("{reason}")]
pub(super) struct FollowError {
    reason: String,
    /// The record because of which the attachment must not advance, if there is one.
    pub record: Option<Offset>,
}

impl FollowError {
    pub fn new(reason: impl fmt::Display) -> Self {
        Self { reason: reason.to_string(), record: None }
    }

    /// Adds the record at a position in records with these offsets.
    pub fn at(self, position: Option<i32>, offsets: &[Offset]) -> Self {
        let position = position.and_then(|position| usize::try_from(position).ok());
        Self { record: position.and_then(|position| offsets.get(position)).copied(), ..self }
    }
}

impl From<ClientError> for FollowError {
    fn from(error: ClientError) -> Self {
        Self::new(error)
    }
}

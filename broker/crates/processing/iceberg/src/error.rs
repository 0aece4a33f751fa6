//! Why a table cannot be written.

use crate::Progress;
use millrace_iceberg_catalog::CatalogError;
use millrace_iceberg_format::FormatError;
use millrace_model::{Message, message, own_words};
use thiserror::Error;

pub(crate) type Result<T, E = TableError> = std::result::Result<T, E>;

/// Why a table cannot be written. The texts do not name the table.
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TableError {
    /// The catalog, the store or the disk fails, and may work later.
    #[error("{0}")]
    Unavailable(Message),
    /// Another task of the same connector has committed. The task that is not fenced opens the table again.
    #[error("another task of the connector has committed to the table")]
    Superseded,
    /// Another connector, another cluster or a later incarnation has committed this progress.
    #[error(
        "the connector {:?} of the cluster {:?} (incarnation {}) writes the table, which can have only one writer",
        .0.connector, .0.cluster, .0.incarnation
    )]
    OtherWriter(Box<Progress>),
    /// The table no longer exists.
    #[error("the table was dropped or renamed")]
    Dropped,
    /// Another table has the name.
    #[error("the table was dropped and created again")]
    Recreated,
    /// The current snapshot does not descend from the last commit. It has this progress, if that is known.
    #[error("the table was rolled back, and lacks records that were committed to it")]
    RolledBack(Option<Box<Progress>>),
    /// Somebody else has changed the rows, the schema or the partitioning.
    #[error("the table was altered: {0}")]
    Altered(Message),
    /// The table, a file or a change cannot be used, and another attempt would not help.
    #[error("{0}")]
    Invalid(Message),
}

impl TableError {
    /// Returns true if opening the table again can help without an operator.
    pub const fn is_retriable(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Superseded)
    }
}

impl From<CatalogError> for TableError {
    fn from(error: CatalogError) -> Self {
        // A file is missing if another engine has expired the snapshot that is being read.
        let can_pass = error.is_outage() || matches!(error, CatalogError::Missing(_));
        if can_pass { Self::Unavailable(Message::of(&error)) } else { Self::Invalid(Message::of(&error)) }
    }
}

impl From<FormatError> for TableError {
    fn from(error: FormatError) -> Self {
        Self::Invalid(Message::of(&error))
    }
}

impl From<std::io::Error> for TableError {
    fn from(error: std::io::Error) -> Self {
        Self::Unavailable(message!("the index of keys in the node's data directory has failed: {error}"))
    }
}

pub(crate) fn unreadable(path: &str, reason: &dyn std::fmt::Display) -> TableError {
    TableError::Invalid(message!("cannot read {path:.1000}: {reason}"))
}

/// A change that keeps values of a row which the table lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedChange {
    /// Its index among the changes.
    pub index: usize,
    /// A text that names the column.
    pub reason: String,
}

/// Something that hinders the maintenance of a table, but not its commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// What has happened. It does not name the table.
    pub cause: Message,
    /// What the operator can do.
    pub next_step: Message,
}

impl Warning {
    pub(crate) fn new(cause: impl Into<Message>, next_step: impl Into<Message>) -> Self {
        Self { cause: cause.into(), next_step: next_step.into() }
    }
}

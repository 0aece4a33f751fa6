//! The errors of catalogs and files. Each text names its catalog or its file.

use millrace_bucket::{Operation, StoreError};
use millrace_iceberg_format::FormatError;
use millrace_model::own_words;
use thiserror::Error;

/// Why a request to a catalog or a store has failed.
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CatalogError {
    /// The catalog or the store cannot be reached, is slow or throttles.
    #[error("{0}")]
    Unavailable(String),
    /// It refuses the credentials. Its administrator can change that at any time.
    #[error("{0}")]
    Denied(String),
    /// The settings, the grants or the catalog do not allow the request, so it is of no use to repeat it.
    #[error("{0}")]
    Refused(String),
    /// The file with this URI does not exist.
    #[error("{0} does not exist")]
    Missing(String),
    /// A file or an answer is not what the specification says, or is too large.
    #[error("{0}")]
    Damaged(String),
}

impl CatalogError {
    /// Returns true if the same request can succeed later, with the same settings.
    pub const fn is_outage(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Denied(_))
    }

    pub(crate) fn of_format(subject: &str, error: &FormatError) -> Self {
        let text = format!("{subject}: {error}");
        if matches!(error, FormatError::Damaged { .. }) { Self::Damaged(text) } else { Self::Refused(text) }
    }

    pub(crate) fn of_store(operation: Operation, uri: &str, error: &StoreError) -> Self {
        let text = format!("cannot {operation} {uri:.1000}: {error}");
        match error {
            StoreError::NotFound => Self::Missing(format!("{uri:.1000}")),
            StoreError::Denied(_) | StoreError::Frozen => Self::Denied(text),
            StoreError::Conflict | StoreError::Unavailable(_) => Self::Unavailable(text),
        }
    }
}

/// Why a commit is not known to have happened.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CommitError {
    /// A requirement does not hold, or the table is gone. If a proxy repeats requests, a commit can conflict with itself.
    #[error("{0}")]
    Conflict(String),
    /// It may have happened, or may still happen while its requirements hold.
    #[error("{0}")]
    Unknown(CatalogError),
    /// It has not happened.
    #[error(transparent)]
    Failed(#[from] CatalogError),
}

impl CommitError {
    /// Returns the error of a request that can be repeated whatever its outcome was.
    pub(crate) fn into_cause(self) -> CatalogError {
        match self {
            Self::Conflict(reason) => CatalogError::Unavailable(reason),
            Self::Unknown(error) | Self::Failed(error) => error,
        }
    }
}

//! The errors of this crate.

use std::fmt::Display;

/// The reason why something cannot be read, written or applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// A file does not follow the specification.
    #[error("the {what} is damaged: {reason}")]
    Damaged {
        /// The kind of file.
        what: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// A valid table or file uses a feature that this crate does not have, or exceeds a limit.
    #[error("{0}")]
    Unsupported(String),
    /// The caller has given a schema, a partition spec, an update or a row that is not valid.
    #[error("{0}")]
    Invalid(String),
    /// The table has changed since a commit was prepared.
    #[error("the table has changed: {0}")]
    Conflict(String),
}

pub(crate) type Result<T> = std::result::Result<T, FormatError>;

impl FormatError {
    #[cold]
    pub(crate) fn damaged(what: &'static str, reason: &dyn Display) -> Self {
        Self::Damaged { what, reason: reason.to_string().chars().take(300).collect() }
    }
}

/// Reads a decompressor to its end. Fails if it gives more than `limit` bytes.
pub(crate) fn read_at_most(reader: &mut dyn std::io::Read, limit: usize) -> std::io::Result<Vec<u8>> {
    use std::io::Read;
    let mut bytes = Vec::new();
    if reader.take(limit as u64 + 1).read_to_end(&mut bytes)? > limit {
        return Err(std::io::Error::other(format!("it expands to more than {limit} bytes")));
    }
    Ok(bytes)
}

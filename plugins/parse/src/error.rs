//! The reasons why an input has no result.

use toolkit::{Path, ValueError};

/// Each text continues a sentence whose subject is the input. None contains a part of the input, because it is logged.
#[derive(Debug)]
pub enum ParseError {
    /// The input does not have the configured encoding or format, so the key `invalid` decides about the record.
    Malformed(String),
    /// The input may be well-formed, but it is ambiguous or exceeds a limit. The record is always rejected.
    Unsupported(String),
}

impl ParseError {
    pub fn malformed_at(format: &str, offset: usize, reason: &str) -> Self {
        Self::Malformed(format!("is not {format} at byte {offset}: {reason}"))
    }

    pub fn too_large() -> Self {
        Self::Unsupported("would grow too much; raise max-growth, and limits.memory with it".to_owned())
    }

    /// Completes the sentence for a field, or else for the whole value.
    pub fn about(self, field: Option<&Path>) -> ValueError {
        let subject = field.map_or_else(|| "the value".to_owned(), |field| format!("the field {}", field.text));
        match self {
            Self::Malformed(reason) => ValueError::Invalid(format!("{subject} {reason}")),
            Self::Unsupported(reason) => ValueError::Rejected(format!("{subject} {reason}")),
        }
    }
}

/// Converts an error of the JSON scanner.
impl From<ValueError> for ParseError {
    fn from(error: ValueError) -> Self {
        match error {
            ValueError::Invalid(reason) => Self::Malformed(format!("has {reason}")),
            ValueError::Rejected(reason) => Self::Unsupported(format!("has {reason}")),
        }
    }
}

//! The error for a query that cannot be planned.

use sqlparser::tokenizer::Span;

/// Maximum number of characters in a message, which can quote the query.
const MAX_MESSAGE_CHARS: usize = 600;

/// Why a query is refused, and where in its text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {message}")]
pub struct SqlError {
    /// The line, from 1.
    pub line: usize,
    /// The character within the line, from 1.
    pub column: usize,
    /// What is wrong, and what to do. It has no control characters.
    pub message: String,
}

impl SqlError {
    /// Returns an error at the start of `span`, or of the text if the span is empty.
    pub(crate) fn at(span: Span, message: impl AsRef<str>) -> Self {
        let mut characters = message.as_ref().chars().map(|c| if c.is_control() { ' ' } else { c });
        let mut message: String = characters.by_ref().take(MAX_MESSAGE_CHARS).collect();
        if characters.next().is_some() {
            message.push('…');
        }
        let (line, column) = position(span);
        Self { line, column, message }
    }

    /// Returns the error for a part of SQL that queries cannot have.
    pub(crate) fn unsupported(span: Span, feature: &str) -> Self {
        Self::at(span, format!("{feature} is not supported"))
    }
}

/// Gives a place in the text to an error that is only a message, as those of the type rules are.
pub(crate) trait Locate<T> {
    fn at(self, span: Span) -> Result<T, SqlError>;
}

impl<T> Locate<T> for Result<T, String> {
    fn at(self, span: Span) -> Result<T, SqlError> {
        self.map_err(|message| SqlError::at(span, message))
    }
}

/// Returns the line and the column at which `span` starts.
pub(crate) fn position(span: Span) -> (usize, usize) {
    let number = |n: u64| usize::try_from(n).unwrap_or(usize::MAX).max(1);
    (number(span.start.line), number(span.start.column))
}

/// Returns "; did you mean `x`?" with the candidate that is nearest to `name`, or nothing if none is near.
pub(crate) fn suggestion<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> String {
    let name: String = name.to_lowercase().chars().take(256).collect();
    // About a third of the characters may be wrong. The test of the lengths only saves computing the distance.
    let limit = (name.chars().count() / 3).max(1) + 1;
    candidates
        .into_iter()
        .filter(|candidate| candidate.len().abs_diff(name.len()) <= limit * 4)
        .map(|candidate| (strsim::osa_distance(&name, &candidate.to_lowercase()), candidate))
        .filter(|(distance, _)| *distance <= limit && *distance < name.len())
        .min()
        .map_or_else(String::new, |(_, nearest)| format!("; did you mean `{nearest}`?"))
}

/// Returns true if `written` is probably a misspelling of `known`. Among hundreds of functions, a looser test finds one
/// for almost any name.
pub(crate) fn is_misspelling(written: &str, known: &str) -> bool {
    let limit = if known.len() < 12 { 1 } else { 2 };
    written.len() > 3
        && written.len().abs_diff(known.len()) <= limit
        && strsim::osa_distance(written, &known.to_lowercase()) <= limit
}

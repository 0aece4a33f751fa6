//! Reads the JSON of a schema, and gives its errors a line and a column, because a person cannot count bytes.

use crate::SchemaError;
use json_scan::{Scanner, ValueError};

/// Reads the one value of a text with `read`. An object may have a name twice.
pub(crate) fn read_whole<T>(
    text: &[u8],
    read: impl FnOnce(&mut Scanner<'_>) -> Result<T, SchemaError>,
) -> Result<T, SchemaError> {
    let mut scanner = Scanner::new(text)?.without_offsets();
    let value = read(&mut scanner).map_err(|error| at_line(text, scanner.offset(), error.reason))?;
    let rest = text.get(scanner.offset()..).unwrap_or_default().trim_ascii_start();
    match scanner.end() {
        Ok(()) | Err(ValueError::Rejected(_)) => Ok(value),
        Err(ValueError::Invalid(reason)) => Err(at_line(text, text.len() - rest.len(), reason)),
    }
}

fn at_line(text: &[u8], offset: usize, reason: String) -> SchemaError {
    let before = String::from_utf8_lossy(text.get(..offset).unwrap_or(text));
    let line = before.split('\n').count();
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    SchemaError { reason, place: Some((line, column)) }
}

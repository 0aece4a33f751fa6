//! Finds a field whose name may have any letter case. Its exact spelling wins, and two others are an error.

use super::members;
use crate::Error;

/// Returns true if two names differ, but only in the case of ASCII letters.
#[inline]
pub fn is_other_spelling(one: &[u8], other: &[u8]) -> bool {
    one.eq_ignore_ascii_case(other) && one != other
}

/// Returns the name and the JSON of the field that stands for `name` in an object which lacks that exact name.
///
/// # Errors
/// Fails if the text is not a JSON object, or if several fields could be meant.
pub fn other_spelling<'a>(object: &'a [u8], name: &str) -> Result<Option<(String, &'a [u8])>, Error> {
    let mut has_exact = false;
    let mut others = Vec::new();
    members(object, &mut |found, json| {
        has_exact |= found == name;
        if is_other_spelling(found.as_bytes(), name.as_bytes()) {
            others.push((found.to_owned(), json));
        }
    })?;
    match others.as_slice() {
        _ if has_exact => Ok(None),
        [(one, _), (other, _), ..] => Err(ambiguous(name, one, other)),
        _ => Ok(others.pop()),
    }
}

/// The two names have only the letters of the query's own name, so the message reveals no value.
#[cold]
pub(super) fn ambiguous(name: &str, one: &str, other: &str) -> Error {
    Error::new(format!(
        "the name `{name}` is ambiguous, because the object has `{one}` and `{other}`; write one of them in double quotes"
    ))
}

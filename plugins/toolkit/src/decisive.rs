//! Finds a field by which a plugin decides, and which therefore must not be Debezium's placeholder.

use crate::{Json, Kind, Path, ValueError, unavailable};
use millrace::Record;

/// Returns the value at a path. `value` is the value or the key of the record, which is rejected if the field is [unavailable].
pub fn find_available<'a>(path: &Path, value: Json<'a>, record: &Record) -> Result<Option<Json<'a>>, ValueError> {
    let is_meant = || unavailable::is_meant(value.text, &mut record.headers().map(|header| header.name));
    match path.find(value) {
        Some(found) if found.is_unavailable() && is_meant() => Err(path.rejects(unavailable::REASON)),
        found => Ok(found),
    }
}

/// Like [`find_available`], but also rejects the record if the field is missing or null.
pub fn require<'a>(path: &Path, value: Json<'a>, record: &Record) -> Result<Json<'a>, ValueError> {
    let found = find_available(path, value, record)?;
    found.filter(|found| found.kind != Kind::Null).ok_or_else(|| path.rejects("is missing or null"))
}

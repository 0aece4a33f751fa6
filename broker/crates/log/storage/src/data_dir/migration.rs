//! Brings a data directory of any release to the present form, before its files are read.
//!
//! The releases before metadata version 13 wrote no summaries, no start markers and no checksums, just as Kafka writes
//! none. So the rest of this crate treats their logs as those of Kafka, and adds what they lack.
//!
//! Invariant: `boot-id` is replaced only after all logs were opened, so an interrupted start repeats the migration.

use super::other_writers;
use crate::StorageError;
use crate::io::Disk;
use std::path::Path;

/// `boot` is the content of `boot-id`.
pub(super) fn migrate(disk: &dyn Disk, dir: &Path, boot: Option<&str>) -> Result<(), StorageError> {
    // After a downgrade, such a release has changed segments whose summaries a later one had written.
    if boot.is_some_and(lacks_mount) {
        other_writers::remove_from_all_logs(disk, dir)?;
    }
    Ok(())
}

/// Returns true for the `boot-id` of those releases, which has only the UUID of the boot.
fn lacks_mount(boot: &str) -> bool {
    boot.strip_suffix('\n').is_some_and(|id| uuid::Uuid::try_parse(id).is_ok())
}

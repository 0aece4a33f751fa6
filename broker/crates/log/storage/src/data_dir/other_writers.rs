//! A directory that Kafka has used since a node did.
//!
//! Kafka changes segments, and leaves the files `OFFSET.summary` and `starts-at-OFFSET` as they are. These would then
//! make intact logs look damaged.
//!
//! Invariant: the files are removed before any sign of the other writer is, so an interrupted start removes the rest.

use super::{Checkpoint, partition_of};
use crate::io::Disk;
use crate::{Journal, StorageError};
use std::path::Path;

/// Removes those files from all logs if the checkpoints show another writer.
pub(super) fn remove_outdated(disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
    let checkpoints = [Checkpoint::RecoveryPoint, Checkpoint::HighWatermark];
    if checkpoints.iter().any(|checkpoint| checkpoint.file(dir).has_other_writer(disk)) {
        // Kafka has recovered the logs without the journal, so its entries can belong to other files by now.
        Journal::discard(disk, dir)?;
        remove_from_all_logs(disk, dir)?;
    }
    Ok(())
}

/// Removes those files from all logs of a data directory.
pub(super) fn remove_from_all_logs(disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
    for name in disk.list(dir).map_err(StorageError::io("list", dir))? {
        let log = dir.join(&name);
        if partition_of(&name).is_some() && disk.stat(&log).is_ok_and(|stat| stat.is_dir) {
            remove_from_log(disk, &log)?;
        }
    }
    Ok(())
}

fn remove_from_log(disk: &dyn Disk, log: &Path) -> Result<(), StorageError> {
    // Only its summary tells that an empty segment stands for lost records.
    let is_hole = |base: &str| disk.stat(&log.join(format!("{base}.log"))).is_ok_and(|stat| stat.len == 0);
    let mut names = disk.list(log).map_err(StorageError::io("list", log))?;
    names.retain(|name| name.starts_with("starts-at-") || name.strip_suffix(".summary").is_some_and(|it| !is_hole(it)));
    if names.is_empty() {
        return Ok(());
    }
    for name in names {
        let path = log.join(name);
        disk.remove_file(&path).map_err(StorageError::io("remove", path))?;
    }
    disk.sync_dir(log).map_err(StorageError::io("sync", log))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::DataDir;
    use crate::io::sim::SimDisk;
    use millrace_model::{Offset, PartitionId};
    use std::sync::Arc;

    /// Returns the files of a log after a start that has found this text in a file of the data directory.
    fn files_after(file: &str, text: &str) -> Vec<String> {
        let disk = SimDisk::new(0);
        let open = || DataDir::open(Arc::new(disk.clone()), "/data".into()).unwrap();
        let offsets = || [("t", PartitionId::new(0), Offset::ZERO)];
        open().checkpoint_writer().write(Checkpoint::HighWatermark, offsets).unwrap();
        let log = Path::new("/data/t-0");
        disk.create_dir(log).unwrap();
        for name in ["0.summary", "5.log", "5.summary", "starts-at-0"] {
            disk.replace(&log.join(name), b"x").unwrap();
        }
        disk.replace(&log.join("0.log"), b"").unwrap();
        disk.replace(&Path::new("/data").join(file), text.as_bytes()).unwrap();
        open();
        disk.list(log).unwrap()
    }

    #[test]
    fn another_writer_outdates_the_summaries_and_damage_does_not() {
        let checkpoint = "replication-offset-checkpoint";
        for (file, text) in [(checkpoint, "0\n1\nt 0 7\n"), ("boot-id", "6f1c2a34-0000-4000-8000-000000000001\n")] {
            assert_eq!(files_after(file, text), ["0.log", "0.summary", "5.log"], "{file}");
            for len in 0..text.len() {
                assert_eq!(files_after(file, &text[..len]).len(), 5, "{file} cut to {len}");
            }
        }
    }
}

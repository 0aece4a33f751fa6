//! The file `created-logs`, which tells a log that is lost from one that the node has never created.
//!
//! A node can stop after it has got a replica, and before it has created the log. It then lacks no record, so its replica
//! must stay eligible, and no reader may move back. The file is in the first directory. After the line with its version, it
//! has a line `<topic id> <partition>` for each log. Each start writes it anew, and each further log appends a line.
//!
//! Invariants:
//! - A log gets its first record only when the file lists it, or when there is no file.
//! - The file is synced only at a clean shutdown, so it says nothing after a power loss.

use super::checkpoints::{LIMIT, read_text};
use super::{DataDirs, decode_uuid, encode_uuid};
use crate::StorageError;
use crate::io::{Open, ignore_missing, with_suffix};
use millrace_model::{IntoOrdered as _, Offset, PartitionId, TopicPartition, lock};
use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Mutex;

const VERSION_LINE: &str = "0\n";

/// The file as this process has written it.
#[derive(Debug)]
pub(super) struct CreatedLogs {
    listed_at_start: BTreeSet<TopicPartition>,
    /// Locked while a line is appended.
    turn: Mutex<()>,
}

impl DataDirs {
    fn created_logs_path(&self) -> PathBuf {
        self.first().path.join("created-logs")
    }

    /// Returns the logs that may have had records before this start, or `None` if that is not known. Each replica comes
    /// with the name of its topic. Call it before [`DataDir::forget_missing`](super::DataDir::forget_missing). Blocks.
    pub fn created_logs(&self, replicas: &[(&str, TopicPartition)]) -> Option<BTreeSet<TopicPartition>> {
        let first = self.first();
        if !first.was_clean() && !first.same_boot() {
            return None;
        }
        let text = read_text(&*first.disk, &self.created_logs_path(), LIMIT).ok()??;
        let mut created = parse(&text)?;
        // The file has no checksum, so the checkpoints are a second witness. But their entries have no topic ids: if the
        // directory is there, the entry can be that of a deleted topic.
        for &(topic, at) in replicas {
            let had_records = self.iter().any(|(_, dir)| dir.reached(topic, at.partition) > Some(Offset::ZERO));
            if had_records && !created.contains(&at) && !self.has_log(topic, at.partition) {
                created.insert(at);
            }
        }
        Some(created)
    }

    /// Replaces the list of the logs that may have records. The caller must have reported those that are lost. Blocks.
    ///
    /// # Errors
    /// Fails if the file can be neither written nor removed.
    pub fn set_created_logs(&mut self, logs: BTreeSet<TopicPartition>) -> Result<(), StorageError> {
        let mut text = VERSION_LINE.to_owned();
        text.extend(logs.iter().copied().map(line));
        if let Err(error) = self.first().disk.replace(&self.created_logs_path(), text.as_bytes()) {
            return self.remove_created_logs(&error);
        }
        self.created = Some(CreatedLogs { listed_at_start: logs, turn: Mutex::default() });
        Ok(())
    }

    /// Lists a log whose directory exists. The log must get no record unless this succeeds. Blocks.
    ///
    /// # Errors
    /// Fails if the file can be neither written nor removed.
    pub fn add_created_log(&self, at: TopicPartition) -> Result<(), StorageError> {
        let Some(created) = &self.created else { return Ok(()) };
        if created.listed_at_start.contains(&at) {
            return Ok(());
        }
        let _turn = lock(&created.turn);
        let opened = self.first().disk.open(&self.created_logs_path(), Open::Write);
        let appended = opened.and_then(|file| file.write_all_at(file.len()?, &mut [IoSlice::new(line(at).as_bytes())]));
        appended.or_else(ignore_missing).or_else(|error| self.remove_created_logs(&error))
    }

    /// Syncs the list, which must precede the mark of a clean shutdown. Blocks.
    ///
    /// # Errors
    /// Fails if the file can be neither synced nor removed.
    pub fn sync_created_logs(&self) -> Result<(), StorageError> {
        let synced = self.first().disk.open(&self.created_logs_path(), Open::Write).and_then(|file| file.sync_data());
        synced.or_else(ignore_missing).or_else(|error| self.remove_created_logs(&error))
    }

    /// Gives the file up until the next start, so that a full disk keeps no log from being opened.
    fn remove_created_logs(&self, error: &io::Error) -> Result<(), StorageError> {
        let disk = &self.first().disk;
        let path = self.created_logs_path();
        tracing::warn!(path = %path.display(), %error, "a file cannot be written; the next start takes each missing log for a lost one");
        drop(disk.remove_file(&with_suffix(&path, ".tmp")));
        disk.remove_file(&path).or_else(ignore_missing).map_err(StorageError::io("remove", path))
    }
}

fn line(at: TopicPartition) -> String {
    format!("{} {}\n", encode_uuid(at.topic), at.partition)
}

fn parse(text: &str) -> Option<BTreeSet<TopicPartition>> {
    let entry = |line: &str| {
        let (topic, partition) = line.split_once(' ')?;
        Some(TopicPartition { topic: decode_uuid(topic)?, partition: PartitionId::new(partition.parse().ok()?) })
    };
    // A last line without its end is that of an interrupted append, so its log has no records.
    let lines = text.strip_prefix(VERSION_LINE)?.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    Some(lines.map(entry).collect::<Option<Vec<_>>>()?.into_set())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::Checkpoint;
    use crate::io::sim::{Crash, SimDisk, Verdict};
    use millrace_model::TopicId;
    use std::path::Path;
    use std::sync::Arc;

    const PATH: &str = "/data/created-logs";

    fn at(partition: i32) -> TopicPartition {
        TopicPartition { topic: TopicId::new(uuid::Uuid::from_u128(1)), partition: PartitionId::new(partition) }
    }

    fn open(disk: &SimDisk) -> DataDirs {
        DataDirs::open(Arc::new(disk.clone()), "/data".into(), &[]).unwrap()
    }

    /// Returns a node that has found the log 0 at its start, and has created the log 1 since.
    fn running_node() -> (SimDisk, DataDirs) {
        let disk = SimDisk::new(0);
        let mut dirs = open(&disk);
        dirs.set_created_logs([at(0)].into()).unwrap();
        dirs.first().mark_recovered().unwrap();
        for partition in [0, 1] {
            dirs.add_created_log(at(partition)).unwrap();
        }
        (disk, dirs)
    }

    fn after(disk: &SimDisk, crash: Crash) -> Option<BTreeSet<TopicPartition>> {
        open(&disk.restart(crash)).created_logs(&[("t", at(0)), ("t", at(1)), ("t", at(2))])
    }

    /// Nodes have this format on their disks. The text must never change.
    #[test]
    fn a_killed_node_knows_which_logs_it_has_created() {
        let (disk, _dirs) = running_node();
        assert_eq!(disk.content(Path::new(PATH)).unwrap(), b"0\nAAAAAAAAAAAAAAAAAAAAAQ 0\nAAAAAAAAAAAAAAAAAAAAAQ 1\n");
        assert_eq!(after(&disk, Crash::Process), Some([at(0), at(1)].into()));
    }

    #[test]
    fn the_list_survives_a_power_loss_only_after_a_clean_shutdown() {
        let (disk, dirs) = running_node();
        dirs.sync_created_logs().unwrap();
        assert_eq!(after(&disk, Crash::Power), None);

        let (disk, dirs) = running_node();
        dirs.sync_created_logs().unwrap();
        dirs.first().mark_clean().unwrap();
        assert_eq!(after(&disk, Crash::Power), Some([at(0), at(1)].into()));
    }

    #[test]
    fn an_interrupted_append_keeps_the_earlier_lines() {
        assert_eq!(parse("0\nAAAAAAAAAAAAAAAAAAAAAQ 0\nAAAAAAAAAAAAAAAAAAAAAQ 1"), Some([at(0)].into()));
    }

    #[test]
    fn a_list_that_is_missing_or_malformed_says_nothing() {
        for content in [None, Some(""), Some("1\n"), Some("0\nAAAA 0\n"), Some("0\nAAAAAAAAAAAAAAAAAAAAAQ x\n")] {
            let (disk, _dirs) = running_node();
            disk.replace_behind(Path::new(PATH), content.map(|text| text.as_bytes().to_vec()));
            assert_eq!(after(&disk, Crash::Process), None, "{content:?}");
        }
    }

    #[test]
    fn an_outdated_list_does_not_hide_a_log_that_a_checkpoint_knows() {
        let (disk, dirs) = running_node();
        let offsets = || [("t", PartitionId::new(1), Offset::new(7))];
        dirs.first().checkpoint_writer().write(Checkpoint::HighWatermark, offsets).unwrap();
        disk.replace_behind(Path::new(PATH), Some(b"0\n".to_vec()));
        assert_eq!(after(&disk, Crash::Process), Some([at(1)].into()));
    }

    #[test]
    fn a_list_that_cannot_get_a_line_is_removed() {
        let (disk, dirs) = running_node();
        disk.set_hook(|operation| {
            if operation.what == "write" { Verdict::Fail(io::ErrorKind::StorageFull) } else { Verdict::Proceed }
        });
        dirs.add_created_log(at(2)).unwrap();
        disk.clear_hook();
        dirs.add_created_log(at(3)).unwrap();
        assert_eq!(after(&disk, Crash::Process), None);
    }
}

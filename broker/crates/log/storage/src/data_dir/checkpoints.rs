//! The checkpoint files, in Kafka's format. Each contains one offset for every partition, and has a checksum and a
//! copy (see `lists.rs`).

use super::lists::{ListFile, Loaded, Version};
use super::repairs::Repairs;
use crate::StorageError;
use crate::io::{Disk, read_if_exists};
use millrace_model::{IntoOrdered as _, Offset, PartitionId, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// The largest size of a file in bytes: a million partitions with the longest names.
pub(super) const LIMIT: u64 = 300 << 20;

/// The checkpoint files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Checkpoint {
    /// The recovery points: the log is synced up to them.
    RecoveryPoint,
    /// The log start offsets.
    LogStart,
    /// The high watermarks.
    HighWatermark,
    /// The offsets up to which compacted logs are clean.
    Cleaned,
}

impl Checkpoint {
    pub(super) fn file(self, dir: &Path) -> ListFile {
        let name = match self {
            Self::RecoveryPoint => "recovery-point-offset-checkpoint",
            Self::LogStart => "log-start-offset-checkpoint",
            Self::HighWatermark => "replication-offset-checkpoint",
            Self::Cleaned => "cleaner-offset-checkpoint",
        };
        // Without the log start offsets, deleted records would return. Without the recovery points, a damaged batch would look
        // like a torn write, and the records after it would be removed.
        let syncs_copy = matches!(self, Self::LogStart | Self::RecoveryPoint);
        // No topic can have the name of the key.
        ListFile { path: dir.join(name), key: "#checksum", syncs_copy, may_overwrite: true }
    }
}

/// The content of a checkpoint. A topic's name is stored once, so a look-up compares few names.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Offsets(BTreeMap<String, BTreeMap<PartitionId, Offset>>);

impl Offsets {
    pub(super) fn get(&self, topic: &str, partition: PartitionId) -> Option<Offset> {
        self.0.get(topic)?.get(&partition).copied()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, PartitionId, Offset)> {
        self.0.iter().flat_map(|(topic, offsets)| offsets.iter().map(|(at, offset)| (topic.as_str(), *at, *offset)))
    }

    /// Removes the entries of all other partitions. Returns true if there were any.
    pub(super) fn keep_only(&mut self, partitions: &BTreeMap<&str, BTreeSet<PartitionId>>) -> bool {
        let mut has_removed = false;
        for (topic, offsets) in &mut self.0 {
            let (kept, before) = (partitions.get(topic.as_str()), offsets.len());
            offsets.retain(|partition, _| kept.is_some_and(|kept| kept.contains(partition)));
            has_removed |= offsets.len() < before;
        }
        has_removed
    }
}

/// Writes a data directory's checkpoints.
#[derive(Clone, Debug)]
pub struct CheckpointWriter {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    /// The sequence number of each file. Locked while the offsets are read and written, so that a file never gets older
    /// offsets.
    pub(super) sequences: Arc<Mutex<BTreeMap<Checkpoint, u64>>>,
}

impl CheckpointWriter {
    /// Replaces a checkpoint by the current offsets of all partitions, and syncs it.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn write<N: AsRef<str>, I: IntoIterator<Item = (N, PartitionId, Offset)>>(
        &self,
        checkpoint: Checkpoint,
        offsets: impl FnOnce() -> I,
    ) -> Result<(), StorageError> {
        let mut sequences = lock(&self.sequences);
        let mut lines = String::new();
        let mut count = 0;
        for (topic, partition, offset) in offsets() {
            // Writing to a string cannot fail.
            let _ = writeln!(lines, "{} {partition} {offset}", topic.as_ref());
            count += 1;
        }
        checkpoint.file(&self.dir).store(&*self.disk, sequences.entry(checkpoint).or_default(), count, &lines)
    }

    /// Reads a checkpoint at the start, and repairs it from its copy.
    pub(super) fn load(
        &self,
        checkpoint: Checkpoint,
        was_clean: bool,
        repairs: &Repairs,
    ) -> Result<Offsets, StorageError> {
        let file = checkpoint.file(&self.dir);
        match file.load(&*self.disk, was_clean, repairs, parse)? {
            Loaded::Intact(Version { content, sequence }) => {
                lock(&self.sequences).insert(checkpoint, sequence);
                Ok(content)
            }
            // Kafka creates the cleaner's checkpoint at the start, and writes it after each round.
            Loaded::Missing | Loaded::Empty => Ok(Offsets::default()),
            Loaded::Damaged => {
                // A missing offset loses no record: the log is then read completely.
                tracing::warn!(path = %file.path.display(), "a checkpoint cannot be parsed and is ignored");
                Ok(Offsets::default())
            }
        }
    }
}

fn parse(lines: &[&str]) -> Option<Offsets> {
    let mut topics = BTreeMap::<_, BTreeMap<_, _>>::new();
    for line in lines {
        let mut fields = line.split_ascii_whitespace();
        let (topic, partition) = (fields.next()?, PartitionId::new(fields.next()?.parse().ok()?));
        let offset = Offset::new(fields.next()?.parse().ok().filter(|offset| *offset >= 0)?);
        // Each partition must occur only once.
        if topics.entry(topic).or_default().insert(partition, offset).is_some() {
            return None;
        }
    }
    Some(Offsets(topics.into_iter().map(|(topic, offsets)| (topic.to_owned(), offsets)).into_map()))
}

/// Reads a text file. Returns `None` if it does not exist.
pub(super) fn read_text(disk: &dyn Disk, path: &Path, limit: u64) -> Result<Option<String>, StorageError> {
    Ok(read_if_exists(disk, path, limit)?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint_text;
    use crate::io::sim::SimDisk;

    const PATH: &str = "/data/log-start-offset-checkpoint";

    fn writer(disk: &SimDisk) -> CheckpointWriter {
        disk.create_dir_all(Path::new("/data")).unwrap();
        CheckpointWriter { disk: Arc::new(disk.clone()), dir: "/data".into(), sequences: Arc::default() }
    }

    fn load(writer: &CheckpointWriter) -> Offsets {
        writer.load(Checkpoint::LogStart, false, &Repairs::default()).unwrap()
    }

    #[test]
    fn a_checkpoint_is_written_on_a_full_disk() {
        let disk = SimDisk::new(0);
        let writer = writer(&disk);
        let write = |offset| writer.write(Checkpoint::LogStart, || [("t", PartitionId::new(0), Offset::new(offset))]);
        write(0).unwrap();
        disk.set_capacity(Some(0));
        for offset in [123_456, 7] {
            write(offset).unwrap();
            assert_eq!(Vec::from_iter(load(&writer).iter()), [("t", PartitionId::new(0), Offset::new(offset))]);
        }
        let many = || (0..1000).map(|partition| ("t", PartitionId::new(partition), Offset::ZERO));
        assert!(writer.write(Checkpoint::LogStart, many).is_err());
        assert_eq!(load(&writer).iter().count(), 1);
    }

    /// Nodes have this format on their disks. The text must never change.
    #[test]
    fn the_checksum_and_the_sequence_number_are_entries_that_kafka_parses() {
        let disk = SimDisk::new(0);
        writer(&disk).write(Checkpoint::LogStart, || [("t", PartitionId::new(0), Offset::new(5))]).unwrap();
        let text = String::from_utf8(disk.content(Path::new(PATH)).unwrap()).unwrap();
        assert_eq!(text, "0\n3\n#checksum 0 120954817\n#checksum 1 1\nt 0 5\n");
        assert_eq!(parse(&checkpoint_text::lines(&text).unwrap()).unwrap().iter().count(), 3);
    }

    /// High watermarks that are taken for log start offsets would delete the records on all replicas.
    #[test]
    fn the_text_of_another_checkpoint_is_damage() {
        let disk = SimDisk::new(0);
        let writer = writer(&disk);
        for (checkpoint, offset) in [(Checkpoint::LogStart, 5), (Checkpoint::HighWatermark, 900)] {
            writer.write(checkpoint, || [("t", PartitionId::new(0), Offset::new(offset))]).unwrap();
        }
        disk.replace_behind(Path::new(PATH), disk.content(Path::new("/data/replication-offset-checkpoint")));
        assert_eq!(load(&writer).get("t", PartitionId::new(0)), Some(Offset::new(5)));
    }

    #[test]
    fn malformed_checkpoints_are_ignored() {
        let entries = |text: &str| {
            let disk = SimDisk::new(0);
            let writer = writer(&disk);
            disk.replace(Path::new(PATH), text.as_bytes()).unwrap();
            load(&writer).iter().count()
        };
        assert_eq!(entries("0\n1\nt 0 5\n"), 1);
        for broken in [
            "",
            "0\n1\nt 0 5",
            "1\n0\n",
            "0\n2\nt 0 5\n",
            "0\n1\nt 0 -5\n",
            "0\n1\nt 0\n",
            "0\nx\n",
            "0\n2\nt 0 5\nt 0 5\n",
            "0\n3\n#checksum 0 120954817\n#checksum 1 1\nt 0 7\n",
        ] {
            assert_eq!(entries(broken), 0, "{broken:?}");
        }
    }
}

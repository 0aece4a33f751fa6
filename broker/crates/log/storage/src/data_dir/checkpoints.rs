//! The checkpoint files, in Kafka's format. Each contains one offset for every partition.

use crate::StorageError;
use crate::checkpoint_text;
use crate::io::{Disk, Open, is_full, read_if_exists};
use millrace_model::{IntoOrdered as _, Offset, PartitionId, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// The largest size of a file in bytes: a million partitions with the longest names.
pub(super) const LIMIT: u64 = 300 << 20;

/// The size of a disk block in most file systems.
const BLOCK: u64 = 4096;

/// The checkpoint files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    const fn file(self) -> &'static str {
        match self {
            Self::RecoveryPoint => "recovery-point-offset-checkpoint",
            Self::LogStart => "log-start-offset-checkpoint",
            Self::HighWatermark => "replication-offset-checkpoint",
            Self::Cleaned => "cleaner-offset-checkpoint",
        }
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
    /// Locked while the offsets are read and written, so that a file never gets older offsets.
    pub(super) turn: Arc<Mutex<()>>,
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
        let _turn = lock(&self.turn);
        let mut lines = String::new();
        let mut count = 0;
        for (topic, partition, offset) in offsets() {
            // Writing to a string cannot fail.
            let _ = writeln!(lines, "{} {partition} {offset}", topic.as_ref());
            count += 1;
        }
        let path = self.dir.join(checkpoint.file());
        let text = format!("0\n{count}\n{lines}");
        let written = match self.disk.replace_synced(&path, text.as_bytes()) {
            Err(error) if is_full(&error) => self.overwrite(&path, text.as_bytes()),
            written => written,
        };
        written.map_err(StorageError::io("write", path))
    }

    /// Writes a file into the disk blocks that it has already, so that records can be deleted when the disk is full. A power loss at this moment could
    /// damage the file, which is then ignored.
    fn overwrite(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let file = self.disk.open(path, Open::Write)?;
        let (old, new) = (file.len()?, bytes.len() as u64);
        if new > old.next_multiple_of(BLOCK) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        file.set_len(old.max(new))?;
        file.write_all_at(0, &mut [IoSlice::new(bytes)])?;
        file.set_len(new)?;
        file.sync_data()
    }
}

pub(super) fn read_checkpoint(disk: &dyn Disk, dir: &Path, checkpoint: Checkpoint) -> Result<Offsets, StorageError> {
    let path = dir.join(checkpoint.file());
    let Some(text) = read_text(disk, &path, LIMIT)? else { return Ok(Offsets::default()) };
    Ok(parse_checkpoint(&text).unwrap_or_else(|| {
        // A missing offset is safe: the log is then read completely.
        tracing::warn!(path = %path.display(), "a checkpoint cannot be parsed and is ignored");
        Offsets::default()
    }))
}

fn parse_checkpoint(text: &str) -> Option<Offsets> {
    // Kafka creates the cleaner's checkpoint at the start, and writes it after each round.
    if text.is_empty() {
        return Some(Offsets::default());
    }
    let mut topics = BTreeMap::<_, BTreeMap<_, _>>::new();
    for line in checkpoint_text::lines(text)? {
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
    use crate::io::sim::SimDisk;

    #[test]
    fn a_checkpoint_is_written_on_a_full_disk() {
        let disk = SimDisk::new(0);
        disk.create_dir(Path::new("/data")).unwrap();
        let writer = CheckpointWriter { disk: Arc::new(disk.clone()), dir: "/data".into(), turn: Arc::default() };
        let write = |offset| writer.write(Checkpoint::LogStart, || [("t", PartitionId::new(0), Offset::new(offset))]);
        write(0).unwrap();
        disk.set_capacity(Some(0));
        for offset in [123_456, 7] {
            write(offset).unwrap();
            let read = read_checkpoint(&disk, Path::new("/data"), Checkpoint::LogStart).unwrap();
            assert_eq!(Vec::from_iter(read.iter()), [("t", PartitionId::new(0), Offset::new(offset))]);
        }
        let many = || (0..1000).map(|partition| ("t", PartitionId::new(partition), Offset::ZERO));
        assert!(writer.write(Checkpoint::LogStart, many).is_err());
        assert_eq!(read_checkpoint(&disk, Path::new("/data"), Checkpoint::LogStart).unwrap().iter().count(), 1);
    }

    #[test]
    fn malformed_checkpoints_are_ignored() {
        assert_eq!(parse_checkpoint("0\n1\nt 0 5\n").unwrap().iter().count(), 1);
        assert_eq!(parse_checkpoint(""), Some(Offsets::default()), "as Kafka makes it");
        for broken in [
            "0\n1\nt 0 5",
            "1\n0\n",
            "0\n2\nt 0 5\n",
            "0\n1\nt 0 -5\n",
            "0\n1\nt 0\n",
            "0\nx\n",
            "0\n2\nt 0 5\nt 0 5\n",
        ] {
            assert_eq!(parse_checkpoint(broken), None, "{broken:?}");
        }
    }
}

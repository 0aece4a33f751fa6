//! Files in the form of Kafka's checkpoints that survive damage. Each has a checksum and a copy, `NAME.copy`.
//!
//! ```text
//! 0                        the version
//! 3                        the number of entries
//! #checksum 0 3055841043   the CRC-32C of a line with the name of the file, and of all lines that follow
//! #checksum 1 17           the sequence number, which counts the writes
//! orders 0 1500
//! ```
//!
//! Kafka takes the two additional lines for entries of a topic that it does not have. A file without these lines is
//! believed.
//!
//! Invariant: the copy is written first, and removed if a write fails. So an intact copy is never older than the file,
//! and it shows that the file was replaced by an older version.

use super::checkpoints::{LIMIT, read_text};
use super::repairs::Repairs;
use crate::io::{Disk, Open, is_full, with_suffix};
use crate::{StorageError, checkpoint_text};
use millrace_model::batch::crc;
use std::io::{self, IoSlice};
use std::path::PathBuf;

/// The size of a disk block in most file systems.
const BLOCK: u64 = 4096;

/// A file with a list, and its copy.
#[derive(Debug)]
pub(super) struct ListFile {
    pub(super) path: PathBuf,
    /// The first field of the lines with the checksum and the sequence number. No real entry begins with it.
    pub(super) key: &'static str,
    /// Whether the copy is synced too. That is needed only if the list cannot be derived from the logs.
    pub(super) syncs_copy: bool,
    /// Whether the file is overwritten in place if the disk is full.
    pub(super) may_overwrite: bool,
}

/// What was found of a list.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Loaded<T> {
    /// There is no file, and no intact copy.
    Missing,
    /// The file is empty, and there is no intact copy.
    Empty,
    /// The file is damaged, and there is no intact copy.
    Damaged,
    /// The newest intact version.
    Intact(Version<T>),
}

/// The content of an intact file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Version<T> {
    pub(super) content: T,
    /// The sequence number. It is 0 for a file without a checksum.
    pub(super) sequence: u64,
}

impl ListFile {
    fn copy_path(&self) -> PathBuf {
        with_suffix(&self.path, ".copy")
    }

    /// Returns true if a writer without checksums, such as Kafka, has replaced the file. Damage cannot remove both
    /// lines with the key and leave the right number of entries.
    pub(super) fn has_other_writer(&self, disk: &dyn Disk) -> bool {
        let Ok(Some(text)) = read_text(disk, &self.path, LIMIT) else { return false };
        !text.contains(self.key) && checkpoint_text::lines(&text).is_some() && disk.stat(&self.copy_path()).is_ok()
    }

    /// Reads the file and its copy, and replaces the one that is damaged or outdated if the disk permits. `parse` gets
    /// the lines of the entries.
    pub(super) fn load<T>(
        &self,
        disk: &dyn Disk,
        was_clean: bool,
        repairs: &Repairs,
        parse: fn(&[&str]) -> Option<T>,
    ) -> Result<Loaded<T>, StorageError> {
        let text = read_text(disk, &self.path, LIMIT)?;
        let original = text.as_deref().and_then(|text| self.decode(text, parse));
        let copy_text = read_text(disk, &self.copy_path(), LIMIT).ok().flatten();
        if copy_text != text {
            let copy = copy_text.as_deref().and_then(|text| self.decode(text, parse));
            let sequence = original.as_ref().map(|original| original.sequence);
            let is_newer = |copy: &Version<T>| sequence.is_none_or(|own| own > 0 && own < copy.sequence);
            if let Some(copy) = copy.filter(is_newer) {
                // A crash between the two writes leaves the file one version behind.
                let is_damaged = text.is_some() && original.is_none();
                if is_damaged || was_clean || copy.sequence > sequence.unwrap_or(0).saturating_add(1) {
                    repairs.record(&self.path, "was damaged, outdated or missing, and was replaced by its copy");
                }
                if let Err(error) = self.write_original(disk, &copy_text.unwrap_or_default()) {
                    tracing::warn!(path = %self.path.display(), %error, "a file cannot be replaced by its copy, which is used");
                }
                return Ok(Loaded::Intact(copy));
            }
            match sequence {
                // A writer without checksums, such as Kafka, has written the file since.
                Some(0) if copy_text.is_some() => self.remove_copy(disk),
                Some(1..) => self.write_copy(disk, text.as_deref().unwrap_or_default()),
                _ => {}
            }
        }
        Ok(match (original, text.as_deref()) {
            (Some(original), _) => Loaded::Intact(original),
            (None, None) => Loaded::Missing,
            (None, Some("")) => Loaded::Empty,
            (None, Some(_)) => Loaded::Damaged,
        })
    }

    /// Replaces the list by `count` entries, each of which ends with a newline, and syncs it. Advances the sequence number.
    pub(super) fn store(
        &self,
        disk: &dyn Disk,
        sequence: &mut u64,
        count: usize,
        entries: &str,
    ) -> Result<(), StorageError> {
        let next = sequence.saturating_add(1);
        let checked = format!("{} 1 {next}\n{entries}", self.key);
        let text = format!("0\n{}\n{}\n{checked}", count + 2, self.checksum_line(&checked));
        self.write_copy(disk, &text);
        if let Err(error) = self.write_original(disk, &text) {
            self.remove_copy(disk);
            return Err(StorageError::io("write", &self.path)(error));
        }
        *sequence = next;
        Ok(())
    }

    /// The checksum covers the name, because all checkpoints have the same form and a write can reach the wrong file.
    fn checksum_line(&self, checked: &str) -> String {
        let name = self.path.file_name().unwrap_or_default().display();
        format!("{} 0 {}", self.key, crc(format!("{name}\n{checked}").as_bytes()))
    }

    fn decode<T>(&self, text: &str, parse: fn(&[&str]) -> Option<T>) -> Option<Version<T>> {
        let lines = checkpoint_text::lines(text)?;
        if !lines.iter().any(|line| line.starts_with(self.key)) {
            return Some(Version { content: parse(&lines)?, sequence: 0 });
        }
        let [checksum, sequence, entries @ ..] = lines.as_slice() else { return None };
        let checked = text.splitn(4, '\n').last()?;
        if *checksum != self.checksum_line(checked) {
            return None;
        }
        Some(Version { content: parse(entries)?, sequence: sequence.rsplit_once(' ')?.1.parse().ok()? })
    }

    /// Writes the copy. If that fails, as on a full disk, there is none until the next write.
    fn write_copy(&self, disk: &dyn Disk, text: &str) {
        let path = self.copy_path();
        let bytes = text.as_bytes();
        let written = if self.syncs_copy { disk.replace_synced(&path, bytes) } else { disk.replace(&path, bytes) };
        if written.is_err() {
            drop(disk.remove_file(&with_suffix(&path, ".tmp")));
            self.remove_copy(disk);
        }
    }

    fn remove_copy(&self, disk: &dyn Disk) {
        // A disk that refuses this also refuses the write of the file, which reports the error.
        drop(disk.remove_file(&self.copy_path()));
    }

    fn write_original(&self, disk: &dyn Disk, text: &str) -> io::Result<()> {
        match disk.replace_synced(&self.path, text.as_bytes()) {
            Err(error) if self.may_overwrite && is_full(&error) => self.overwrite(disk, text.as_bytes()),
            written => written,
        }
    }

    /// Writes the file into the disk blocks that it has already, so that records can be deleted when the disk is full. A
    /// power loss at this moment could damage the file.
    fn overwrite(&self, disk: &dyn Disk, bytes: &[u8]) -> io::Result<()> {
        let file = disk.open(&self.path, Open::Write)?;
        let old = file.len()?;
        let new = bytes.len() as u64;
        if new > old.next_multiple_of(BLOCK) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        file.set_len(old.max(new))?;
        file.write_all_at(0, &mut [IoSlice::new(bytes)])?;
        file.set_len(new)?;
        file.sync_data()
    }
}

//! Tells to which topic the directory of a partition belongs.
//!
//! Its name does not show that, because a deleted topic may have had the same name. `partition.metadata` has the id of
//! the topic, and so has the name of the empty file `topic-id-ID`. Damage to the content of files leaves a name as it is,
//! so the name decides. It is read only if `partition.metadata` does not have the expected id.

use super::checkpoints::read_text;
use super::meta::{parse_partition_meta, partition_meta};
use super::{DataDir, PARTITION_META, PartitionDir, SMALL_FILE, decode_uuid, encode_uuid};
use crate::StorageError;
use crate::io::Open;
use millrace_model::TopicId;
use std::path::Path;

const PREFIX: &str = "topic-id-";

impl DataDir {
    /// Returns the directories of all partitions as [`Self::partitions`] does, and repairs their `partition.metadata`.
    /// `id_of` returns the id that a topic of this name is expected to have.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn verified_partitions(
        &self,
        id_of: &dyn Fn(&str) -> Option<TopicId>,
    ) -> Result<Vec<PartitionDir>, StorageError> {
        let mut partitions = self.partitions()?;
        for partition in &mut partitions {
            partition.topic_id = self.verified(&partition.path, partition.topic_id, id_of(&partition.topic))?;
        }
        Ok(partitions)
    }

    /// Returns the id in `partition.metadata`.
    pub(super) fn named(&self, path: &Path) -> Result<Option<TopicId>, StorageError> {
        let text = read_text(&*self.disk, &path.join(PARTITION_META), SMALL_FILE)?;
        Ok(text.as_deref().and_then(parse_partition_meta))
    }

    /// Returns the id of the topic that owns a directory, and writes `partition.metadata` again if that has another one.
    pub(super) fn verified(
        &self,
        path: &Path,
        named: Option<TopicId>,
        expected: Option<TopicId>,
    ) -> Result<Option<TopicId>, StorageError> {
        if named.is_some() && named == expected {
            return Ok(named);
        }
        let names = self.disk.list(path).map_err(StorageError::io("list", path))?;
        let marked: Vec<_> = names.iter().filter_map(|name| decode_uuid(name.strip_prefix(PREFIX)?)).collect();
        let &[owner] = marked.as_slice() else { return Ok(named) };
        if named != Some(owner) {
            let file = path.join(PARTITION_META);
            // The file is not synced, so a power loss can cut it on a sound disk.
            if self.same_boot || named.is_some() {
                self.repairs.record(&file, "was damaged or missing, and was written again with the id of its topic");
            } else {
                tracing::warn!(path = %file.display(), "the topic id of a directory was lost and is written again");
            }
            if let Err(error) = self.disk.replace_synced(&file, partition_meta(owner).as_bytes()) {
                tracing::warn!(path = %file.display(), %error, "the topic id of a directory cannot be written");
            }
        }
        Ok(Some(owner))
    }

    /// Creates the file that is named after the topic, unless it exists. A log can be used without it, as on a full disk.
    pub(super) fn mark_owner(&self, dir: &Path, id: TopicId, is_new: bool) -> Result<(), StorageError> {
        let path = dir.join(format!("{PREFIX}{}", encode_uuid(id)));
        if (is_new || self.disk.stat(&path).is_err())
            && let Err(error) = self.disk.open(&path, Open::Create)
        {
            tracing::debug!(path = %path.display(), %error, "a file cannot be created; the next start tries again");
            // Otherwise a power loss could leave records without a topic, which are set aside.
            let only_copy = dir.join(PARTITION_META);
            let synced = self.disk.open(&only_copy, Open::Read).and_then(|file| file.sync_data());
            return synced.map_err(StorageError::io("sync", only_copy));
        }
        Ok(())
    }

    /// Returns true if the directory has no files but those with the id of its topic.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn is_bare(&self, path: &Path) -> Result<bool, StorageError> {
        let names = self.disk.list(path).map_err(StorageError::io("list", path))?;
        Ok(names.iter().all(|name| name == PARTITION_META || name.starts_with(PREFIX)))
    }

    /// Writes the topic id into a directory without one, and syncs it.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn name(&self, dir: &PartitionDir, id: TopicId) -> Result<(), StorageError> {
        let path = dir.path.join(PARTITION_META);
        self.disk.replace_synced(&path, partition_meta(id).as_bytes()).map_err(StorageError::io("write", path))
    }
}

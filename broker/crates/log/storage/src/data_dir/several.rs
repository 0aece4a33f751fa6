//! The data directories of a node, usually one on each disk (JBOD), and which replica is in which.
//!
//! The first directory has the file `replica-directories`, with the facts that Kafka's brokers send to the controller by AssignReplicasToDirs
//! (KIP-858). It has the form of a checkpoint, with one line `<topic id> <partition> <directory id>` for each replica, and a checksum and a copy
//! (see `lists.rs`). A node that has always had one directory does not need it.
//!
//! Invariants:
//! - The file is synced before a log is created or continued in a directory. So a log in a missing directory is never mistaken for a new one.
//! - The only complete replica of a partition is never created again, or replaced by an old copy, because its directory is missing.

use super::created_logs::CreatedLogs;
use super::lists::{ListFile, Loaded, Version};
use super::{DELETED, DataDir, STRAY, decode_uuid, encode_uuid, free_name, set_aside};
use crate::io::Open;
use crate::io::handover::lock;
use crate::io::{Disk, overlapped};
use crate::log::LOST_END;
use crate::{DeletedDir, StorageError};
use millrace_model::Offset;
use millrace_model::{IntoOrdered as _, PartitionId, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Stands for a directory whose id was lost with the first one. No directory has this id.
const GONE: &str = "AAAAAAAAAAAAAAAAAAAAAQ";

/// Returns the file in the first directory.
fn file(first: &DataDir) -> ListFile {
    // No topic has the id 0.
    let key = "AAAAAAAAAAAAAAAAAAAAAA";
    ListFile { path: first.path.join("replica-directories"), key, syncs_copy: true, may_overwrite: false }
}

/// The position of an open directory among those of the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirIndex(usize);

impl DirIndex {
    /// The directory that also has the metadata of the cluster.
    pub const FIRST: Self = Self(0);
}

/// The data directories of a node.
#[derive(Debug)]
pub struct DataDirs {
    first: DataDir,
    further: Vec<DataDir>,
    /// Those that could not be opened. They are not tried again before the next start.
    offline: Vec<PathBuf>,
    placement: Mutex<Placement>,
    /// It is there once the start has written that file.
    pub(super) created: Option<CreatedLogs>,
}

#[derive(Debug, Default)]
struct Placement {
    /// The id of the directory of each replica.
    replicas: BTreeMap<TopicPartition, String>,
    is_unwritten: bool,
    /// The sequence number of the file.
    sequence: u64,
}

impl DataDirs {
    /// Opens directories. One of the `further` ones that cannot be opened is offline.
    ///
    /// # Errors
    /// Fails if the first directory cannot be opened, or if any is in use.
    pub fn open(disk: Arc<dyn Disk>, first: PathBuf, further: &[PathBuf]) -> Result<Self, StorageError> {
        let first = DataDir::open(Arc::clone(&disk), first)?;
        let file = file(&first);
        let placement = Mutex::new(match file.load(&*disk, first.clean, &first.repairs, parse)? {
            Loaded::Intact(Version { content, sequence }) => {
                Placement { replicas: content, is_unwritten: false, sequence }
            }
            Loaded::Missing => Placement::default(),
            Loaded::Empty | Loaded::Damaged => {
                let reason = "the file is damaged; make sure that all data directories are present, and remove it";
                return Err(StorageError::Corrupt { path: file.path, position: 0, reason: reason.to_owned() });
            }
        });
        let mut dirs = Self { first, further: Vec::new(), offline: Vec::new(), placement, created: None };
        for path in further {
            match DataDir::open(Arc::clone(&disk), path.clone()) {
                Ok(dir) => {
                    let failed_syncs = Arc::clone(&dirs.first.failed_syncs);
                    failed_syncs.register(&dir);
                    dirs.further.push(DataDir { files: Arc::clone(&dirs.first.files), failed_syncs, ..dir });
                }
                Err(error @ StorageError::InUse { .. }) => return Err(error),
                Err(error) => dirs.set_offline(path.clone(), &error),
            }
        }
        let paths: Vec<_> = dirs.iter().map(|(_, dir)| dir.path.clone()).chain(dirs.offline.iter().cloned()).collect();
        dirs.prepare(&|dir| dir.mark_logs_if_noted(&paths))?;
        Ok(dirs)
    }

    fn set_offline(&mut self, path: PathBuf, error: &StorageError) {
        tracing::error!(directory = %path.display(), %error, "a data directory is offline until the next start");
        self.offline.push(path);
    }

    /// Returns the directory that also has the metadata of the cluster.
    pub const fn first(&self) -> &DataDir {
        &self.first
    }

    /// Returns the same for changes at the start.
    pub const fn first_mut(&mut self) -> &mut DataDir {
        &mut self.first
    }

    /// Returns a directory.
    pub fn get(&self, index: DirIndex) -> &DataDir {
        index.0.checked_sub(1).and_then(|at| self.further.get(at)).unwrap_or(&self.first)
    }

    /// Returns the open directories.
    pub fn iter(&self) -> impl Iterator<Item = (DirIndex, &DataDir)> {
        (0..).map(DirIndex).zip(std::iter::once(&self.first).chain(&self.further))
    }

    /// Returns the directories that could not be opened.
    pub fn offline(&self) -> &[PathBuf] {
        &self.offline
    }

    /// Prepares each directory at the start. A further one for which that fails is offline.
    ///
    /// # Errors
    /// Returns the error of the first directory.
    pub fn prepare(&mut self, act: &dyn Fn(&mut DataDir) -> Result<(), StorageError>) -> Result<(), StorageError> {
        act(&mut self.first)?;
        for mut dir in std::mem::take(&mut self.further) {
            match act(&mut dir) {
                Ok(()) => self.further.push(dir),
                Err(error) => self.set_offline(dir.path, &error),
            }
        }
        Ok(())
    }

    fn with_id(&self, id: &str) -> Option<DirIndex> {
        self.iter().find(|(_, dir)| dir.id() == id).map(|(index, _)| index)
    }

    /// Returns true if a replica was in a directory that the node does not have any more.
    pub fn is_gone(&self, at: TopicPartition) -> bool {
        self.offline.is_empty() && lock(&self.placement).replicas.get(&at).is_some_and(|id| self.with_id(id).is_none())
    }

    /// Finds the logs of all replicas of the node at its start. Each comes with the name of its topic, and with whether it is the only complete
    /// replica. Returns those that are not where they were, and so may have lost records.
    pub fn locate(&self, replicas: &[(&str, TopicPartition, bool)]) -> BTreeSet<TopicPartition> {
        let mut placement = lock(&self.placement);
        let (before, mut lost) = (std::mem::take(&mut placement.replicas), BTreeSet::new());
        let find = |&(topic, at, _): &(&str, TopicPartition, bool)| {
            Vec::from_iter(self.iter().filter(|(_, dir)| dir.has(topic, at.partition)))
        };
        for (&(topic, at, is_only), mut found) in replicas.iter().zip(overlapped(&*self.first.disk, replicas, find)) {
            let recorded = before.get(&at).map_or(self.first.id(), String::as_str);
            let expected = self.with_id(recorded);
            found.sort_by_key(|(index, _)| Some(*index) != expected);
            // With an empty directory for the partition, the operator accepts the loss.
            let is_empty = |(_, dir): &(_, &DataDir)| {
                dir.disk.list(&dir.partition_path(topic, at.partition)).is_ok_and(|names| names.is_empty())
            };
            // The log was in a further directory that was offline when the first one was replaced.
            let has_returned = recorded == GONE && !found.iter().all(is_empty);
            let is_missing = expected.is_none() && !has_returned;
            if is_missing && (!self.offline.is_empty() || is_only && !found.iter().any(is_empty)) {
                placement.replicas.insert(at, recorded.to_owned());
                continue;
            }
            if found.first().is_none_or(|(index, _)| Some(*index) != expected) {
                lost.insert(at);
            }
            if let Some((_, dir)) = found.first().filter(|_| !self.further.is_empty()) {
                placement.replicas.insert(at, dir.id().to_owned());
            }
            for (_, dir) in found.iter().skip(1) {
                if let Err(error) = dir.make_room_for(topic, at.partition) {
                    tracing::warn!(%error, "a second copy of a log remains; it is not used");
                }
            }
        }
        placement.is_unwritten = placement.replicas != before;
        lost
    }

    /// Returns the directories of replicas, or `None` for one whose directory is missing. A new replica gets the working directory with the
    /// fewest replicas, as in Kafka, and a cordoned one only if there is no other. Blocks.
    pub fn place(
        &self,
        replicas: &[(Arc<str>, TopicPartition)],
        is_cordoned: impl Fn(&Path) -> bool,
    ) -> Vec<Option<DirIndex>> {
        let mut placement = lock(&self.placement);
        let count = |dir: &DataDir| placement.replicas.values().filter(|id| *id == dir.id()).count();
        let mut loads: Vec<_> = self
            .iter()
            .map(|(index, dir)| ((!dir.takes_new_logs(), is_cordoned(dir.path())), count(dir), index))
            .collect();
        let mut place = |(_, at): &(Arc<str>, TopicPartition)| {
            if let Some(id) = placement.replicas.get(at) {
                return self.with_id(id);
            }
            let (_, count, index) = loads.iter_mut().min()?;
            if !self.further.is_empty() {
                *count += 1;
                placement.replicas.insert(*at, self.get(*index).id().to_owned());
                placement.is_unwritten = true;
            }
            Some(*index)
        };
        let mut placed: Vec<_> = replicas.iter().map(&mut place).collect();
        if let Err(error) = self.write(&mut placement) {
            tracing::error!(%error, "the directories of new replicas cannot be stored");
            for (index, (topic, at)) in placed.iter_mut().zip(replicas) {
                index.take_if(|index| !self.get(*index).has(topic, at.partition));
            }
        }
        placed
    }

    /// Stores that a replica is in another directory from now on. Blocks.
    ///
    /// # Errors
    /// Fails if the disk fails. The file may have the change nevertheless.
    pub fn commit_move(&self, at: TopicPartition, from: DirIndex, to: DirIndex) -> Result<(), StorageError> {
        let mut placement = lock(&self.placement);
        placement.replicas.insert(at, self.get(to).id().to_owned());
        placement.is_unwritten = true;
        self.write(&mut placement).inspect_err(|_| drop(placement.replicas.insert(at, self.get(from).id().to_owned())))
    }

    /// Returns false if no data directory has a directory of this partition.
    pub fn has_log(&self, topic: &str, partition: PartitionId) -> bool {
        self.iter().any(|(_, dir)| dir.has(topic, partition))
    }

    /// Creates the directory of a log that has had records and was removed, so that these records count as lost, and their
    /// offsets are not used again. Call it before [`DataDir::forget_missing`]. Blocks.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub fn recreate_removed(&self, topic: &str, at: TopicPartition) -> Result<(), StorageError> {
        let had_records = |dir: &DataDir| dir.reached(topic, at.partition) > Some(Offset::ZERO);
        let recorded = lock(&self.placement).replicas.get(&at).map_or(Some(DirIndex::FIRST), |id| self.with_id(id));
        let Some(dir) = recorded.map(|index| self.get(index)).filter(|dir| had_records(dir)) else { return Ok(()) };
        if !self.offline.is_empty() || self.has_log(topic, at.partition) {
            return Ok(());
        }
        // The checkpoints can still be those of a deleted topic with this name.
        let prefix = format!("{topic}-{}.", at.partition);
        let names = dir.disk.list(dir.path()).map_err(StorageError::io("list", dir.path()))?;
        if names.iter().any(|name| name.starts_with(&prefix)) {
            return Ok(());
        }
        let (path, _) = dir.create_partition(topic, at.partition, at.topic)?;
        let marker = path.join(LOST_END);
        dir.disk.open(&marker, Open::Create).map(drop).map_err(StorageError::io("create", marker))
    }

    /// Stores that these replicas were in a directory that the node does not have any more. Blocks.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub fn set_gone(&self, replicas: &[TopicPartition]) -> Result<(), StorageError> {
        let mut placement = lock(&self.placement);
        for at in replicas {
            placement.replicas.insert(*at, GONE.to_owned());
            placement.is_unwritten = true;
        }
        self.write(&mut placement)
    }

    /// Forgets a replica that the node does not have any more.
    pub fn forget(&self, at: TopicPartition) {
        let mut placement = lock(&self.placement);
        // If it returns while only the first directory is open, it gets no line. The old one would select an old copy at the next start.
        placement.is_unwritten |= placement.replicas.remove(&at).is_some();
    }

    fn write(&self, placement: &mut Placement) -> Result<(), StorageError> {
        if placement.is_unwritten {
            let line = |(at, id): (&TopicPartition, _)| format!("{} {} {id}\n", encode_uuid(at.topic), at.partition);
            let lines: String = placement.replicas.iter().map(line).collect();
            let count = placement.replicas.len();
            file(&self.first).store(&*self.first.disk, &mut placement.sequence, count, &lines)?;
            placement.is_unwritten = false;
        }
        Ok(())
    }
}

fn parse(lines: &[&str]) -> Option<BTreeMap<TopicPartition, String>> {
    let entry = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        let topic: TopicId = decode_uuid(fields.next()?)?;
        let partition = PartitionId::new(fields.next()?.parse().ok()?);
        Some((TopicPartition { topic, partition }, fields.next()?.to_owned()))
    };
    Some(lines.iter().copied().map(entry).collect::<Option<Vec<_>>>()?.into_map())
}

impl DataDir {
    /// Returns its `directory.id`, which is empty before the first start.
    pub fn id(&self) -> &str {
        self.meta.as_ref().and_then(|meta| meta.directory_id.as_deref()).unwrap_or_default()
    }

    /// Returns false if it certainly has no directory of a partition.
    /// Returns true if it has a directory of this partition.
    pub fn has(&self, topic: &str, partition: PartitionId) -> bool {
        let found = self.disk.stat(&self.partition_path(topic, partition));
        !found.is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
    }

    /// Renames a directory of a partition whose log is elsewhere.
    fn make_room_for(&self, topic: &str, partition: PartitionId) -> Result<(), StorageError> {
        if self.has(topic, partition) {
            let aside = set_aside(&*self.disk, &self.partition_path(topic, partition), STRAY)?;
            tracing::warn!(aside = %aside.display(), "a second copy of a log is not used and was renamed");
        }
        Ok(())
    }

    /// Creates the directory for the copy of a log that moves here. Like that of a deleted log, it is removed at the next start.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn create_copy(&self, topic: &str, partition: PartitionId) -> Result<DeletedDir, StorageError> {
        self.make_room_for(topic, partition)?;
        let path = free_name(&*self.disk, &self.partition_path(topic, partition), &format!("-future{DELETED}"));
        self.create_dir(&path)?;
        Ok(DeletedDir::new(Arc::clone(&self.disk), path))
    }

    /// Renames the directory of a log that has moved away.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn moved_away(&self, topic: &str, partition: PartitionId) -> Result<DeletedDir, StorageError> {
        let path = set_aside(&*self.disk, &self.partition_path(topic, partition), DELETED)?;
        self.disk.sync_dir(&self.path).map_err(StorageError::io("sync", &self.path))?;
        Ok(DeletedDir::new(Arc::clone(&self.disk), path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::Meta;
    use crate::io::sim::SimDisk;

    fn open(disk: &SimDisk, further: &[PathBuf]) -> DataDirs {
        let mut dirs = DataDirs::open(Arc::new(disk.clone()), "/data".into(), further).unwrap();
        let name = |dir: &mut DataDir| {
            dir.set_meta(Meta { directory_id: Some(dir.path().display().to_string()), ..Meta::default() })
        };
        dirs.prepare(&name).unwrap();
        dirs
    }

    #[test]
    fn a_replica_that_was_created_again_is_not_replaced_by_the_old_copy_in_a_directory_that_returns() {
        let (disk, more) = (SimDisk::new(1), [PathBuf::from("/more")]);
        let at = TopicPartition { topic: TopicId::new(uuid::Uuid::from_u128(1)), partition: PartitionId::new(0) };
        let create = |dirs: &DataDirs, index| {
            let path = dirs.get(index).partition_path("t", at.partition);
            disk.create_dir_all(&path).and_then(|()| disk.create_dir_all(&path.join("records"))).unwrap();
        };
        let dirs = open(&disk, &more);
        dirs.commit_move(at, DirIndex::FIRST, DirIndex(1)).unwrap();
        create(&dirs, DirIndex(1));
        drop(dirs);

        // The node loses the replica and gets it again while the second directory is missing.
        let dirs = open(&disk, &[]);
        dirs.locate(&[("t", at, true)]);
        dirs.forget(at);
        assert_eq!(dirs.place(&[("t".into(), at)], |_| false), [Some(DirIndex::FIRST)]);
        create(&dirs, DirIndex::FIRST);
        drop(dirs);

        let dirs = open(&disk, &more);
        assert_eq!(dirs.locate(&[("t", at, false)]), BTreeSet::new());
        assert_eq!(dirs.place(&[("t".into(), at)], |_| false), [Some(DirIndex::FIRST)]);
    }

    #[test]
    fn a_log_that_counted_as_gone_is_used_when_its_directory_returns() {
        let disk = SimDisk::new(1);
        let at = TopicPartition { topic: TopicId::new(uuid::Uuid::from_u128(1)), partition: PartitionId::new(0) };
        open(&disk, &[]).set_gone(&[at]).unwrap();
        disk.create_dir_all(Path::new("/more/t-0/records")).unwrap();
        let dirs = open(&disk, &[PathBuf::from("/more")]);
        dirs.locate(&[("t", at, true)]);
        assert_eq!(dirs.place(&[("t".into(), at)], |_| false), [Some(DirIndex(1))]);
    }
}

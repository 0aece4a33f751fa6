//! The data directory of a node, with Kafka's layout.
//!
//! ```text
//! .lock                              held while a process uses the directory
//! .kafka_cleanshutdown               the last shutdown was clean; renamed before anything is written
//! running                            the new name of that file, until the next clean shutdown (not in Kafka)
//! .reserve                           space for the time when the disk is full (not in Kafka)
//! meta.properties                    cluster id, node id, directory id
//! recovery-point-offset-checkpoint   per partition: everything before this offset is synced
//! log-start-offset-checkpoint        per partition: the log start offset, if it is within a segment
//! replication-offset-checkpoint      per partition: the high watermark
//! cleaner-offset-checkpoint          per compacted partition: everything before this offset is clean
//! boot-id                            the boot and the mount in which all logs were last recovered (not in Kafka)
//! created-logs                       the logs that the node has created, in the first directory (not in Kafka)
//! replica-directories                the directory of each replica, if the node has several (not in Kafka)
//! <name>.copy                        a copy of `meta.properties`, a checkpoint or `replica-directories` (not in Kafka)
//! sync-failed.<number>               a sync has failed in one of the node's directories (not in Kafka)
//! sync-journal.<number>              the last synced bytes of many logs (not in Kafka)
//! <topic>-<partition>/               a log; its `partition.metadata` contains the topic id
//! <topic>-<partition>.<id>-delete/   a deleted log that will be removed
//! <topic>-<partition>.<id>-stray/    a log whose topic is not in the cluster; it is neither read nor removed
//! ```
//!
//! Invariant: `boot-id` is written only after all logs were opened in that boot ([`DataDir::mark_recovered`]). If the process
//! crashes during the recovery from a power loss, the file still contains the old boot, and the next start recovers again.
//! A *boot* also ends when the file system is mounted again, because that loses the page cache too.
//!
//! Invariant: damage to one of these files changes nothing that the node knows. A file has a checksum and a copy
//! (`lists.rs`, `identity.rs`, `owners.rs`), or its loss only makes the start check more.

mod checkpoints;
mod created_logs;
#[cfg(test)]
mod damage_tests;
mod failed_syncs;
mod identity;
mod lists;
mod meta;
mod migration;
mod other_writers;
mod owners;
mod repairs;
mod several;
mod writable;

pub use checkpoints::{Checkpoint, CheckpointWriter};
pub use failed_syncs::FailedSyncs;
pub use meta::{Meta, decode_uuid, encode_uuid};
pub use repairs::Repair;
pub use several::{DataDirs, DirIndex};
pub use writable::{Condition, Shortage, margin};

use checkpoints::{LIMIT as CHECKPOINT_LIMIT, Offsets, read_text};
use meta::partition_meta;
use repairs::Repairs;

use crate::epochs::Epochs;
use crate::generations::{GenerationStart, Generations, LARGEST};
use crate::io::{Disk, Lock, Open, ignore_missing, is_found_in_other_case, overlapped};
use crate::log::{EPOCHS_FILE, GENERATIONS_FILE};
use crate::segment::FileCache;
use crate::{DeletedDir, Journal, OpenContext, StorageError};
use millrace_model::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

const LOCK: &str = ".lock";
const CLEAN: &str = ".kafka_cleanshutdown";
const RUNNING: &str = "running";
const META: &str = "meta.properties";
const BOOT: &str = "boot-id";
const PARTITION_META: &str = "partition.metadata";
const DELETED: &str = "-delete";
const STRAY: &str = "-stray";
const MAX_FILE_NAME: usize = 255;
const SMALL_FILE: u64 = 1 << 20;

/// A partition's directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDir {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The topic id in `partition.metadata`, if there is one.
    pub topic_id: Option<TopicId>,
    /// The path of the directory.
    pub path: PathBuf,
}

/// A node's data directory. It is locked until the value is dropped.
#[derive(Debug)]
pub struct DataDir {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    _lock: Box<dyn Lock>,
    clean: bool,
    same_boot: bool,
    foreign: bool,
    meta: Option<Meta>,
    recovery_points: Offsets,
    log_starts: Offsets,
    high_watermarks: Offsets,
    cleaned: Offsets,
    files: Arc<FileCache>,
    journal: Arc<Journal>,
    checkpoint_writer: CheckpointWriter,
    failed_syncs: Arc<FailedSyncs>,
    repairs: Repairs,
    write_failed: AtomicBool,
    probe_failed: AtomicBool,
    is_full: AtomicBool,
    probe_turn: Mutex<()>,
    /// The total and the free bytes of the volume when it was last measured.
    space: Mutex<Option<(u64, u64)>>,
}

impl DataDir {
    /// Locks the directory, which is created if it does not exist, and reads its files. Removes the marker of a clean shutdown.
    ///
    /// # Errors
    /// [`StorageError::InUse`] if another process uses the directory. [`StorageError::Io`] if the disk fails.
    pub fn open(disk: Arc<dyn Disk>, path: PathBuf) -> Result<Self, StorageError> {
        disk.create_dir_all(&path).map_err(StorageError::io("create", &path))?;
        let lock = Self::lock(&*disk, &path)?;
        let repairs = Repairs::default();
        let clean = take_clean_marker(&*disk, &path, &repairs)?;
        let boot = read_text(&*disk, &path.join(BOOT), SMALL_FILE)?;
        migration::migrate(&*disk, &path, boot.as_deref())?;
        // This comes before the checkpoints are loaded, which removes their outdated copies.
        other_writers::remove_outdated(&*disk, &path)?;
        let journal = Arc::new(Journal::open(Arc::clone(&disk), path.clone())?);
        let foreign = boot.is_none() && !Self::was_used(&*disk, &path);
        if boot.is_none() && !foreign {
            repairs.record(&path.join(BOOT), "was missing, so the start has assumed that the machine has booted");
        }
        let same_boot = boot.is_some_and(|boot| disk.boot_id(&path).is_some_and(|now| now == boot.trim()));
        let meta = identity::read(&*disk, &path, &repairs)?;
        let checkpoint_writer =
            CheckpointWriter { disk: Arc::clone(&disk), dir: path.clone(), sequences: Arc::default() };
        let offsets = |checkpoint| checkpoint_writer.load(checkpoint, clean, &repairs);
        let dir = Self {
            recovery_points: offsets(Checkpoint::RecoveryPoint)?,
            log_starts: offsets(Checkpoint::LogStart)?,
            high_watermarks: offsets(Checkpoint::HighWatermark)?,
            cleaned: offsets(Checkpoint::Cleaned)?,
            journal,
            checkpoint_writer,
            failed_syncs: Arc::default(),
            repairs,
            write_failed: AtomicBool::new(false),
            probe_failed: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
            probe_turn: Mutex::default(),
            space: Mutex::default(),
            _lock: lock,
            clean,
            same_boot,
            foreign,
            meta,
            // Half of the file descriptors are reserved for connections.
            files: Arc::new(FileCache::new(disk.open_files_limit() / (2 * FileCache::FILES_PER_SEGMENT))),
            disk,
            path,
        };
        dir.failed_syncs.register(&dir);
        Ok(dir)
    }

    /// Locks a data directory without opening it.
    ///
    /// # Errors
    /// Fails with [`StorageError::InUse`] if another process has the lock.
    pub fn lock(disk: &dyn Disk, path: &Path) -> Result<Box<dyn Lock>, StorageError> {
        let lock_path = path.join(LOCK);
        let lock = disk.lock(&lock_path).map_err(StorageError::io("lock", lock_path))?;
        lock.ok_or_else(|| StorageError::InUse { path: path.to_owned() })
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns true if the last shutdown was clean.
    pub const fn was_clean(&self) -> bool {
        self.clean
    }

    /// Returns true if the machine was not restarted, and the volume not mounted again, since all logs were last recovered.
    pub const fn same_boot(&self) -> bool {
        self.same_boot
    }

    /// Returns the content of `meta.properties`, or `None` for a new directory.
    pub const fn meta(&self) -> Option<&Meta> {
        self.meta.as_ref()
    }

    /// Returns the directories of all partitions, sorted by name.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn partitions(&self) -> Result<Vec<PartitionDir>, StorageError> {
        let names = self.disk.list(&self.path).map_err(StorageError::io("list", &self.path))?;
        let examine = |name: &String| {
            let (topic, partition) = partition_of(name)?;
            let path = self.path.join(name);
            let named = self.named(&path);
            // A directory is what has a topic id, so most need no further system call.
            let is_dir = matches!(named, Ok(Some(_))) || self.disk.stat(&path).is_ok_and(|stat| stat.is_dir);
            is_dir.then(|| Ok(PartitionDir { topic: topic.to_owned(), partition, topic_id: named?, path }))
        };
        overlapped(&*self.disk, &names, examine).flatten().collect()
    }

    /// Returns the logs that were deleted, but not removed from the disk yet.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn deleted(&self) -> Result<Vec<DeletedDir>, StorageError> {
        let names = self.disk.list(&self.path).map_err(StorageError::io("list", &self.path))?;
        let going = names.into_iter().filter(|name| name.ends_with(DELETED));
        Ok(going.map(|name| DeletedDir::new(Arc::clone(&self.disk), self.path.join(name))).collect())
    }

    /// Returns the path of a partition's directory, which need not exist.
    pub fn partition_path(&self, topic: &str, partition: PartitionId) -> PathBuf {
        self.path.join(format!("{topic}-{partition}"))
    }

    /// Creates a partition's directory, and returns the context in which to open its log. An existing directory is used if it has this
    /// topic's id. Otherwise it is renamed.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn create_partition(
        &self,
        topic: &str,
        partition: PartitionId,
        id: TopicId,
    ) -> Result<(PathBuf, OpenContext), StorageError> {
        let path = self.partition_path(topic, partition);
        // An earlier log of this name can have entries if its deletion has failed.
        self.journal.leave(&path)?;
        let mut fresh = self.create_dir(&path)?;
        let mut named = false;
        if !fresh {
            named = match self.verified(&path, self.named(&path)?, Some(id))? {
                Some(other) if other == id => true,
                // The directory belongs to another topic, or has files but no topic id.
                Some(_) => return self.make_room(&path, topic, partition, id),
                None if self.is_bare(&path)? => check_case(&*self.disk, &path).map(|()| false)?,
                None => return self.make_room(&path, topic, partition, id),
            };
            fresh = !named;
        }
        if !named {
            let text = partition_meta(id);
            let meta = path.join(PARTITION_META);
            self.disk
                .open(&meta, Open::Truncate)
                .and_then(|file| file.write_all_at(0, &mut [IoSlice::new(text.as_bytes())]))
                .map_err(StorageError::io("write", meta))?;
        }
        self.mark_owner(&path, id, fresh)?;
        Ok((path, OpenContext { fresh, ..self.context(topic, partition) }))
    }

    /// Renames the existing directory, and creates a new one for the partition.
    fn make_room(
        &self,
        path: &Path,
        topic: &str,
        partition: PartitionId,
        id: TopicId,
    ) -> Result<(PathBuf, OpenContext), StorageError> {
        let aside = set_aside(&*self.disk, path, STRAY)?;
        tracing::warn!(directory = %path.display(), aside = %aside.display(), "the directory belongs to another topic and was renamed");
        self.create_partition(topic, partition, id)
    }

    /// Renames a directory whose topic is not in the cluster, so that it is ignored. As in Kafka, the new name ends with `-stray`.
    /// Returns the new path.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn set_astray(&self, dir: &PartitionDir) -> Result<PathBuf, StorageError> {
        set_aside(&*self.disk, &dir.path, STRAY)
    }

    /// Renames the directory of a deleted topic, so that [`DataDir::deleted`] returns it.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn set_deleted(&self, dir: &PartitionDir) -> Result<PathBuf, StorageError> {
        set_aside(&*self.disk, &dir.path, DELETED)
    }

    /// Returns the newest leader epoch in the partition's `leader-epoch-checkpoint`, or `None` if there is none.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn last_epoch(&self, dir: &PartitionDir) -> Result<Option<LeaderEpoch>, StorageError> {
        let text = read_text(&*self.disk, &dir.path.join(EPOCHS_FILE), CHECKPOINT_LIMIT)?;
        let epochs = text.as_deref().and_then(Epochs::from_text);
        Ok(epochs.map(|epochs| epochs.latest()).filter(|epoch| *epoch >= LeaderEpoch::new(0)))
    }

    /// Returns the newest entry in the partition's `plugin-generations`, or `None` if its topic never had a plugin.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn last_generation(&self, dir: &PartitionDir) -> Result<Option<GenerationStart>, StorageError> {
        let text = read_text(&*self.disk, &dir.path.join(GENERATIONS_FILE), LARGEST as u64)?;
        let generations = text.as_deref().and_then(Generations::from_text);
        Ok(generations.and_then(|generations| generations.entries().last().cloned()))
    }

    /// Returns true if Millrace has never served from the directory. Its logs, if there are any, were written by Kafka.
    pub const fn is_foreign(&self) -> bool {
        self.foreign
    }

    /// Returns true if Millrace has served from a directory. Unlike opening it, this changes nothing.
    pub fn was_used(disk: &dyn Disk, path: &Path) -> bool {
        [BOOT, identity::COPY].iter().any(|name| disk.stat(&path.join(name)).is_ok())
    }

    /// Creates a directory. Returns false if it already exists.
    fn create_dir(&self, path: &Path) -> Result<bool, StorageError> {
        match self.disk.create_dir(path) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            Err(error) => Err(StorageError::io("create", path)(error)),
        }
    }

    /// Returns the context in which to open an existing log.
    pub fn context(&self, topic: &str, partition: PartitionId) -> OpenContext {
        let recovery_point = self.recovery_points.get(topic, partition);
        // A clean shutdown writes a recovery point for each log. A log without one could not be opened, so its state is unknown.
        let was_open = !self.clean || recovery_point.is_some();
        OpenContext {
            fresh: false,
            clean_shutdown: self.clean && was_open,
            same_boot: self.same_boot && was_open,
            recovery_point,
            high_watermark: self.high_watermarks.get(topic, partition),
            is_replicated: false,
            log_start: self.log_starts.get(topic, partition),
            foreign: self.foreign,
            cleaned_upto: (!self.foreign).then(|| self.cleaned.get(topic, partition).unwrap_or(Offset::ZERO)),
            files: Arc::clone(&self.files),
            failed_syncs: Arc::clone(&self.failed_syncs),
        }
    }

    /// Returns the offset of a partition that a checkpoint had at the start.
    pub fn stored(&self, checkpoint: Checkpoint, topic: &str, partition: PartitionId) -> Option<Offset> {
        let offsets = match checkpoint {
            Checkpoint::RecoveryPoint => &self.recovery_points,
            Checkpoint::LogStart => &self.log_starts,
            Checkpoint::HighWatermark => &self.high_watermarks,
            Checkpoint::Cleaned => &self.cleaned,
        };
        offsets.get(topic, partition)
    }

    /// Returns the topics and partitions whose log start offset was not 0 at the start.
    pub fn trimmed_logs(&self) -> impl Iterator<Item = (&str, PartitionId)> {
        let trimmed = self.log_starts.iter().filter(|(_, _, start)| *start > Offset::ZERO);
        trimmed.map(|(topic, partition, _)| (topic, partition))
    }

    /// Returns the offset that the partition's log must reach according to the checkpoints. After a power loss, only what was synced counts.
    pub fn reached(&self, topic: &str, partition: PartitionId) -> Option<Offset> {
        let committed = self.stored(Checkpoint::HighWatermark, topic, partition).filter(|_| self.same_boot);
        self.stored(Checkpoint::RecoveryPoint, topic, partition).max(committed)
    }

    /// Removes the checkpoint entries of partitions that no longer exist. Otherwise a new partition with the same name would get the log
    /// start offset of the old one.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn forget_missing(&mut self) -> Result<(), StorageError> {
        let names = self.disk.list(&self.path).map_err(StorageError::io("list", &self.path))?;
        let mut there = BTreeMap::<_, BTreeSet<_>>::new();
        for (topic, partition) in names.iter().filter_map(|name| partition_of(name)) {
            there.entry(topic).or_default().insert(partition);
        }
        let writer = self.checkpoint_writer();
        for (checkpoint, offsets) in [
            (Checkpoint::RecoveryPoint, &mut self.recovery_points),
            (Checkpoint::LogStart, &mut self.log_starts),
            (Checkpoint::HighWatermark, &mut self.high_watermarks),
            (Checkpoint::Cleaned, &mut self.cleaned),
        ] {
            if offsets.keep_only(&there) {
                writer.write(checkpoint, || offsets.iter())?;
            }
        }
        Ok(())
    }

    /// Returns the cache that limits the open files of all logs.
    pub const fn files(&self) -> &Arc<FileCache> {
        &self.files
    }

    /// Returns the journal through which its logs can share a sync.
    pub const fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// Records that all logs were opened in this boot. Until the machine is restarted or the volume is mounted again, unsynced
    /// writes are not lost. Also writes the copy of `meta.properties`.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn mark_recovered(&self) -> Result<(), StorageError> {
        if !self.same_boot {
            // Without an id, every stop but a clean one counts as a power loss.
            let boot = self.disk.boot_id(&self.path).unwrap_or_else(|| "unknown".to_owned());
            let path = self.path.join(BOOT);
            self.disk.replace_synced(&path, format!("{boot}\n").as_bytes()).map_err(StorageError::io("write", path))?;
        }
        self.keep_identity();
        Ok(())
    }

    /// Returns a writer of checkpoints that can be used on another thread.
    pub fn checkpoint_writer(&self) -> CheckpointWriter {
        self.checkpoint_writer.clone()
    }

    /// Marks the shutdown as clean. The caller must have closed all logs without an error and written the checkpoints.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn mark_clean(&self) -> Result<(), StorageError> {
        self.journal.empty()?;
        let running = self.path.join(RUNNING);
        self.disk.remove_file(&running).or_else(ignore_missing).map_err(StorageError::io("remove", running))?;
        let path = self.path.join(CLEAN);
        self.disk.replace_synced(&path, b"{\"version\":0,\"brokerEpoch\":-1}").map_err(StorageError::io("write", path))
    }
}

/// Returns true if the last shutdown was clean, and renames the marker. Its new name shows that a marker which reappears
/// is that of an earlier shutdown.
fn take_clean_marker(disk: &dyn Disk, dir: &Path, repairs: &Repairs) -> Result<bool, StorageError> {
    let marker = dir.join(CLEAN);
    if disk.stat(&marker).is_err() {
        return Ok(false);
    }
    let running = dir.join(RUNNING);
    let is_outdated = disk.stat(&running).is_ok();
    if is_outdated {
        repairs.record(&marker, "may be that of an earlier shutdown, so the logs were checked as after a crash");
    }
    disk.rename(&marker, &running).map_err(StorageError::io("rename", marker))?;
    disk.sync_dir(dir).map_err(StorageError::io("sync", dir))?;
    Ok(!is_outdated)
}

/// Returns the topic and the partition if this is the name of a partition's directory.
fn partition_of(name: &str) -> Option<(&str, PartitionId)> {
    let (topic, partition) = name.rsplit_once('-').filter(|(topic, _)| !topic.is_empty())?;
    Some((topic, PartitionId::new(partition.parse().ok().filter(|partition| *partition >= 0)?)))
}

/// Renames a partition's directory to `<topic>-<partition>.<unique><suffix>`, as Kafka does.
fn set_aside(disk: &dyn Disk, path: &Path, suffix: &str) -> Result<PathBuf, StorageError> {
    check_case(disk, path)?;
    let aside = free_name(disk, path, suffix);
    disk.rename(path, &aside).map_err(StorageError::io("rename", path))?;
    Ok(aside)
}

/// Fails if the path leads to the directory of a topic whose name differs only in case.
fn check_case(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
    let Some(parent) = path.parent().filter(|_| is_found_in_other_case(disk, path)) else { return Ok(()) };
    let names = disk.list(parent).map_err(StorageError::io("list", parent))?;
    if names.iter().any(|name| path.ends_with(name)) {
        return Ok(());
    }
    let reason = "the file system ignores case, and the name of another topic differs only in case; delete this topic, and \
        give it another name";
    Err(StorageError::io("create", path)(io::Error::other(reason)))
}

fn free_name(disk: &dyn Disk, path: &Path, suffix: &str) -> PathBuf {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let mut names = (0_u64..).map(|unique| {
        let suffix = format!(".{unique:032x}{suffix}");
        let kept: String = name.chars().take(MAX_FILE_NAME.saturating_sub(suffix.len())).collect();
        path.with_file_name(format!("{kept}{suffix}"))
    });
    // A free number is always found, because there are more numbers than directories.
    names.find(|name| disk.stat(name).is_err()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::sim::{Crash, SimDisk};

    const P0: PartitionId = PartitionId::new(0);

    fn open(disk: &SimDisk) -> DataDir {
        DataDir::open(Arc::new(disk.clone()), PathBuf::from("/data")).unwrap()
    }

    #[test]
    fn only_one_process_at_a_time_can_open_the_directory() {
        let disk = SimDisk::new(0);
        let first = open(&disk);
        let second = DataDir::open(Arc::new(disk.clone()), PathBuf::from("/data"));
        assert!(matches!(second, Err(StorageError::InUse { .. })));
        drop(first);
        open(&disk);
    }

    #[test]
    fn a_clean_shutdown_a_process_crash_and_a_power_loss_are_distinguished() {
        let disk = SimDisk::new(0);
        let dir = open(&disk);
        assert!(!dir.was_clean() && !dir.same_boot());
        dir.mark_recovered().unwrap();
        dir.mark_clean().unwrap();
        drop(dir);
        let dir = open(&disk);
        assert!(dir.was_clean() && dir.same_boot());
        let disk = disk.restart(Crash::Process);
        let dir = open(&disk);
        assert!(!dir.was_clean() && dir.same_boot(), "the marker is removed when the directory is opened");
        let disk = disk.restart(Crash::Power);
        let dir = open(&disk);
        assert!(!dir.was_clean() && !dir.same_boot());
        let disk = disk.restart(Crash::Process);
        assert!(!open(&disk).same_boot(), "it died before every log was recovered");
    }

    #[test]
    fn a_log_that_could_not_be_opened_is_not_trusted_after_a_clean_shutdown() {
        let disk = SimDisk::new(0);
        let dir = open(&disk);
        let writer = dir.checkpoint_writer();
        writer.write(Checkpoint::RecoveryPoint, || [("opened", P0, Offset::ZERO)]).unwrap();
        dir.mark_recovered().unwrap();
        dir.mark_clean().unwrap();
        drop(dir);
        let dir = open(&disk);
        let trusted = |topic| {
            let context = dir.context(topic, P0);
            (context.clean_shutdown, context.same_boot)
        };
        assert_eq!((trusted("opened"), trusted("failed")), ((true, true), (false, false)));
    }

    #[test]
    fn partitions_checkpoints_and_meta_properties_are_read_as_they_were_written() {
        let disk = SimDisk::new(0);
        let mut dir = open(&disk);
        let id = decode_uuid("dGVzdC1pZC0xMjM0NTY3OA").unwrap();
        let (path, context) = dir.create_partition("a-topic-2", P0, id).unwrap();
        assert!(context.fresh);
        assert_eq!(path, PathBuf::from("/data/a-topic-2-0"));
        assert!(!dir.create_partition("a-topic-2", P0, id).unwrap().1.fresh);
        disk.create_dir(Path::new("/data/x-1.0123-delete")).unwrap();
        disk.create_dir(Path::new("/data/plain")).unwrap();
        let writer = dir.checkpoint_writer();
        writer
            .write(Checkpoint::RecoveryPoint, || [("a-topic-2", P0, Offset::new(42)), ("b", P0, Offset::ZERO)])
            .unwrap();
        writer.write(Checkpoint::LogStart, || [("a-topic-2", P0, Offset::new(41))]).unwrap();
        writer.write(Checkpoint::HighWatermark, || [("a-topic-2", P0, Offset::new(40))]).unwrap();
        let meta = Meta { cluster_id: Some("c".into()), node_id: Some(3), directory_id: Some("d".into()) };
        dir.set_meta(meta.clone()).unwrap();
        drop(dir);
        let mut dir = open(&disk);
        assert_eq!(dir.meta(), Some(&meta));
        let there = PartitionDir { topic: "a-topic-2".into(), partition: P0, topic_id: Some(id), path };
        assert_eq!(dir.partitions().unwrap(), [there]);
        assert_eq!(dir.deleted().unwrap().len(), 1);
        assert_eq!(dir.context("a-topic-2", P0).recovery_point, Some(Offset::new(42)));
        assert_eq!(dir.stored(Checkpoint::HighWatermark, "a-topic-2", P0), Some(Offset::new(40)));
        assert_eq!(dir.context("b", P0).recovery_point, Some(Offset::ZERO));
        disk.remove_dir_all(Path::new("/data/a-topic-2-0")).unwrap();
        dir.create_partition("b", P0, id).unwrap();
        dir.forget_missing().unwrap();
        assert_eq!(dir.context("a-topic-2", P0).recovery_point, None);
        drop(dir);
        let dir = open(&disk);
        assert_eq!(dir.context("a-topic-2", P0).log_start, None);
        assert_eq!(dir.stored(Checkpoint::HighWatermark, "a-topic-2", P0), None);
        assert_eq!(dir.context("b", P0).recovery_point, Some(Offset::ZERO));
    }

    #[test]
    fn the_directory_of_another_topic_with_the_same_name_is_renamed() {
        let disk = SimDisk::new(0);
        let dir = open(&disk);
        let (old, new) = (TopicId::new(uuid::Uuid::from_u128(1)), TopicId::new(uuid::Uuid::from_u128(2)));
        let (path, _) = dir.create_partition("t", P0, old).unwrap();
        disk.open(&path.join("00000000000000000000.log"), Open::Create).unwrap();
        assert!(!dir.create_partition("t", P0, old).unwrap().1.fresh);
        let (path, context) = dir.create_partition("t", P0, new).unwrap();
        assert!(context.fresh);
        let ids = [PARTITION_META, "topic-id-AAAAAAAAAAAAAAAAAAAAAg"];
        assert_eq!(disk.list(&path).unwrap(), ids);
        assert!(dir.deleted().unwrap().is_empty(), "a stray directory is not a deleted one");
        let aside = Path::new("/data/t-0.00000000000000000000000000000000-stray");
        assert_eq!(disk.list(aside).unwrap()[..2], ["00000000000000000000.log", PARTITION_META]);
        // A directory with files but without an id can belong to any topic. One without files is a new one after a crash.
        let remove_ids = || ids.iter().for_each(|name| disk.remove_file(&path.join(name)).unwrap());
        remove_ids();
        assert!(dir.create_partition("t", P0, new).unwrap().1.fresh);
        remove_ids();
        disk.open(&path.join("00000000000000000000.log"), Open::Create).unwrap();
        assert!(dir.create_partition("t", P0, new).unwrap().1.fresh);
        assert_eq!(disk.list(&path).unwrap(), ids);
        assert_eq!(disk.list(Path::new("/data")).unwrap().iter().filter(|name| name.ends_with(STRAY)).count(), 2);
    }

    #[test]
    fn a_topic_does_not_take_the_directory_of_one_whose_name_differs_only_in_case() {
        let disk = SimDisk::new(0);
        let dir = open(&disk);
        let [first, second] = [1, 2].map(|id| TopicId::new(uuid::Uuid::from_u128(id)));
        let (path, _) = dir.create_partition("orders", P0, first).unwrap();
        disk.open(&path.join("00000000000000000000.log"), Open::Create).unwrap();
        // This one is being created by another thread.
        disk.create_dir(Path::new("/data/bare-0")).unwrap();
        disk.ignore_case();
        let before = disk.list(Path::new("/data")).unwrap();
        for topic in ["Orders", "BARE"] {
            let error = dir.create_partition(topic, P0, second).unwrap_err().to_string();
            assert!(error.contains("differs only in case"), "{error}");
        }
        assert_eq!(disk.list(Path::new("/data")).unwrap(), before);
        assert!(!dir.create_partition("orders", P0, first).unwrap().1.fresh);
        assert!(dir.create_partition("orders", P0, second).unwrap().1.fresh, "a topic of the same name makes room");
    }

    #[test]
    fn an_existing_directory_with_the_topic_id_is_used() {
        let disk = SimDisk::new(0);
        let dir = open(&disk);
        let id = decode_uuid("dGVzdC1pZC0xMjM0NTY3OA").unwrap();
        // Without a newline at the end, as Kafka writes it.
        let text = b"version: 0\ntopic_id: dGVzdC1pZC0xMjM0NTY3OA";
        let meta = Path::new("/data/t-0").join(PARTITION_META);
        disk.create_dir(Path::new("/data/t-0")).unwrap();
        disk.replace(&meta, text).unwrap();
        disk.replace(Path::new("/data/t-0/leader-epoch-checkpoint"), b"0\n2\n0 0\n7 15\n").unwrap();
        assert!(!dir.create_partition("t", P0, id).unwrap().1.fresh);
        let before = disk.operations();
        assert!(!dir.create_partition("t", P0, id).unwrap().1.fresh);
        assert_eq!(disk.operations(), before + 1, "only the attempt to create the directory");
        assert_eq!(disk.read(&meta, 100).unwrap(), text);
        let there = dir.partitions().unwrap().remove(0);
        assert_eq!(dir.last_epoch(&there).unwrap(), Some(LeaderEpoch::new(7)));
    }

    #[test]
    fn a_directory_with_the_longest_name_can_be_renamed() {
        let disk = SimDisk::new(0);
        let dir = open(&disk);
        let id = decode_uuid("dGVzdC1pZC0xMjM0NTY3OA").unwrap();
        for count in 1..3 {
            dir.create_partition(&"x".repeat(249), P0, id).unwrap();
            let aside = dir.set_astray(&dir.partitions().unwrap().remove(0)).unwrap();
            let name = aside.file_name().unwrap().to_str().unwrap();
            assert!(name.len() == MAX_FILE_NAME && name.ends_with(STRAY), "{name}");
            assert!(dir.partitions().unwrap().is_empty());
            assert_eq!(
                disk.list(Path::new("/data")).unwrap().iter().filter(|name| name.ends_with(STRAY)).count(),
                count
            );
        }
    }
}

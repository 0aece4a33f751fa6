//! The data directories of the partitions: which of them work, and moves between them (KIP-113).
//!
//! A partition that moves keeps its role, its producers and its consumers. One partition of the node moves at a time. A restart cancels the moves.

use super::error::AppendError;
use super::handle::{Partition, PartitionHandle};
use super::partitions::Partitions;
use super::state::Location;
use futures::future::BoxFuture;
use millrace_config::kafka_keys::Cordon;
use millrace_metadata::Assignment;
use millrace_model::{IntoOrdered as _, TopicPartition};
use millrace_storage::data_dir::{Condition, DirIndex};
use millrace_storage::{DeletedDir, LogCopy, StorageError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The bytes that a move copies and syncs at a time. About as many are left for its last step, during which appends wait.
const STEP: u64 = 8 << 20;
/// The bytes that a move leaves free for the other logs of its target.
const RESERVE: u64 = 64 << 20;

/// A data directory.
#[derive(Clone, Debug)]
pub struct Directory {
    /// Its absolute path.
    pub path: PathBuf,
    /// `None` if it could not be opened at the start.
    pub index: Option<DirIndex>,
    /// It counts as failed if it is not open or does not respond.
    pub condition: Condition,
    /// The total and the free bytes of its volume, if the system reports them.
    pub space: Option<(u64, u64)>,
}

impl Directory {
    /// Returns true if it takes records.
    pub fn is_writable(&self) -> bool {
        self.condition == Condition::Writable
    }
}

impl Partitions {
    /// Examines the data directories, the first one first.
    pub fn directories(&self) -> BoxFuture<'_, Vec<Directory>> {
        Box::pin(async move {
            let directory = |path: &Path, index, (condition, space)| Directory {
                path: std::path::absolute(path).unwrap_or_else(|_| path.to_owned()),
                index,
                condition,
                space,
            };
            let failed = |reason: &str| (Condition::Failed(reason.to_owned()), None);
            let (dirs, mut found) = (&self.options().dirs, Vec::new());
            for (index, dir) in Vec::from_iter(dirs.iter()) {
                let options = Arc::clone(&self.local().options);
                let examine = move || {
                    let dir = options.dirs.get(index);
                    (dir.examine(), dir.measure())
                };
                let is_stalled = self.local().stalled.load().contains(&index);
                let examined = if is_stalled { None } else { self.unless_hung(index, examine).await };
                let examined =
                    examined.unwrap_or_else(|| failed("it has not responded within log.dir.failure.timeout.ms"));
                found.push(directory(dir.path(), Some(index), examined));
            }
            found.extend(
                dirs.offline().iter().map(|path| directory(path, None, failed("it could not be opened at the start"))),
            );
            found
        })
    }

    /// Returns the directories that get no new replicas.
    pub fn cordon(&self) -> Cordon {
        Cordon::of(&self.options().keys, &self.local().image(), self.local().node)
    }

    /// Returns the files that the data directories have repaired since the last call.
    pub fn take_repaired_files(&self) -> Vec<millrace_storage::data_dir::Repair> {
        self.options().dirs.iter().flat_map(|(_, dir)| dir.take_repairs()).collect()
    }

    /// Returns the paths of the data directories that are open.
    pub fn paths(&self) -> Vec<&Path> {
        self.options().dirs.iter().map(|(_, dir)| dir.path()).collect()
    }

    /// Runs a job for a directory on a thread that may block. Returns `None` if this or an earlier job does not end, so that work for the other
    /// directories continues. The first directory is always awaited: nothing works without it.
    pub(super) async fn unless_hung<T: Send + 'static>(
        &self,
        dir: DirIndex,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let offload = Arc::clone(&self.options().offload);
        self.await_unless_hung(dir, async move { offload.call(job).await }).await?
    }

    /// Like [`Self::unless_hung`], for a future that waits for such jobs.
    pub(super) async fn await_unless_hung<T: 'static>(
        &self,
        dir: DirIndex,
        job: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        if dir == DirIndex::FIRST {
            return Some(job.await);
        }
        let (mut job, hung) = (Box::pin(job), self.local().hung.clone());
        if hung.borrow().contains(&dir) {
            return None;
        }
        if let Ok(result) = tokio::time::timeout(self.local().directory_timeout, &mut job).await {
            return Some(result);
        }
        tracing::error!(directory = %self.options().dirs.get(dir).path().display(), "a disk does not respond");
        hung.send_if_modified(|hung| hung.insert(dir));
        let task = async move {
            job.await;
            hung.send_if_modified(|hung| hung.remove(&dir));
        };
        tokio::spawn(task);
        None
    }

    /// Returns the replicas in the directories that were full when they were last examined.
    pub fn on_full_disks(&self) -> Vec<PartitionHandle> {
        let mut replicas = if self.has_full_disk() { self.all() } else { Vec::new() };
        replicas.retain(|replica| replica.inner().is_on_full_disk());
        replicas
    }

    /// Returns the damaged replicas that should not lead; see [`PartitionHandle::gives_way`].
    pub fn giving_way(&self) -> Vec<PartitionHandle> {
        self.active().into_iter().filter(PartitionHandle::gives_way).collect()
    }

    pub(super) fn has_full_disk(&self) -> bool {
        self.options().dirs.iter().any(|(_, dir)| dir.is_full())
    }

    /// Returns the replicas that cannot be opened, or whose disk has failed, and damaged leaders. A replica that is in sync alone does not count while it can be read, because the
    /// others have to copy it.
    pub fn unusable(&self, directories: &[Directory]) -> Vec<(TopicPartition, Arc<Assignment>)> {
        let failed = directories.iter().filter(|it| matches!(it.condition, Condition::Failed(_)));
        let failed = failed.filter_map(|it| it.index).into_set();
        let is_unusable = |handle: &PartitionHandle| {
            handle.reader().is_failed()
                || handle.gives_way() && handle.is_leader() && handle.assignment().isr.len() > 1
                || failed.contains(&handle.location().dir) && handle.assignment().isr != [self.local().node]
        };
        let candidates = if failed.is_empty() { self.active() } else { self.all() };
        candidates.into_iter().filter(is_unusable).map(|it| (it.id(), it.assignment())).chain(self.unopened()).collect()
    }

    /// Begins to move a replica to another data directory. Its own directory cancels a move.
    pub fn move_to(&self, partition: &PartitionHandle, to: DirIndex) {
        let mut location = partition.inner().location();
        // A move in its last step cannot be cancelled, so the log moves back.
        location.future = Some(to).filter(|to| *to != location.arriving.unwrap_or(location.dir));
        if location.future.is_some() && !std::mem::replace(&mut location.has_mover, true) {
            tokio::spawn(self.clone().keep_moving(Arc::clone(partition.inner())));
        }
    }

    /// Cancels all moves, and waits until they have ended.
    pub fn cancel_moves(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.all().iter().for_each(|partition| partition.inner().location().future = None);
            drop(self.local().moves.lock().await);
        })
    }

    async fn keep_moving(self, partition: Arc<Partition>) {
        let _turn = self.local().moves.lock().await;
        let next = || {
            let mut location = partition.location();
            let future = location.future.filter(|to| *to != location.dir);
            *location = Location { future, has_mover: future.is_some(), copied_bytes: 0, ..*location };
            future
        };
        while let Some(to) = next() {
            if let Err(error) = self.move_once(&partition, to).await {
                tracing::warn!(partition = %partition.name, %error, "a log stays in its data directory");
                partition.location().future.take_if(|future| *future == to);
            }
        }
    }

    /// Moves a log, unless the move is changed or the log is truncated first.
    async fn move_once(&self, partition: &Arc<Partition>, to: DirIndex) -> Result<(), AppendError> {
        // Like a round of the cleaner, a move gives way to a truncation or a deletion.
        let turn = partition.cleaning.turn.lock().await;
        // A truncation goes on without its turn if its task was aborted.
        drop(partition.flusher.files().await);
        partition.lock().log()?;
        let copy = partition.blocking(move |it| Ok(it.options.dirs.get(to).create_copy(&it.topic, it.id.partition)?));
        let copy = copy.await?;
        let moved = match catch_up(partition, to, LogCopy::new(partition.reader(), copy.path().to_owned())).await {
            Ok(Some(files)) => self.switch(partition, to, files).await,
            other => other.map(|_| None),
        };
        drop(turn);
        match moved {
            Ok(Some(former)) => partition.blocking(|_| Ok(former.and_then(DeletedDir::remove))).await?,
            other => other.and(partition.blocking(|_| Ok(copy.remove())).await)?,
        }
        .unwrap_or_else(|error| tracing::warn!(%error, "an unused copy of a log remains on the disk"));
        Ok(())
    }

    /// Continues the log in its copy. Returns the former directory, or `None` if the move was changed.
    async fn switch(
        &self,
        partition: &Arc<Partition>,
        to: DirIndex,
        copy: LogCopy,
    ) -> Result<Option<Result<DeletedDir, StorageError>>, AppendError> {
        // The log start offset and the recovery point must not change between these checkpoints and the switch.
        let _deletions = partition.deletion_turn.lock().await;
        let files = partition.flusher.files().await;
        match &mut *partition.location() {
            location if location.future == Some(to) => location.arriving = Some(to),
            _ => return Ok(None),
        }
        let partitions = self.clone();
        let switched = partition.blocking(move |it| {
            let (_files, dirs, from) = (files, &it.options.dirs, it.location().dir);
            partitions.write_checkpoints(to)?;
            let mut copy = copy;
            // The first call copies what has arrived during the waits above, and the second what has arrived during the first.
            copy.advance(u64::MAX / 2)?;
            copy.advance(STEP)?;
            let path = dirs.get(to).partition_path(&it.topic, it.id.partition);
            it.lock().log()?.relocate(copy, path.clone(), || dirs.commit_move(it.id, from, to))?;
            it.location().dir = to;
            tracing::info!(partition = %it.name, to = %path.display(), "a log has moved to another data directory");
            Ok(dirs.get(from).moved_away(&it.topic, it.id.partition))
        });
        let switched = switched.await;
        partition.location().arriving = None;
        switched.map(Some)
    }
}

/// Copies a log until little is left. Returns `None` if the move has to give way.
async fn catch_up(partition: &Arc<Partition>, to: DirIndex, mut copy: LogCopy) -> Result<Option<LogCopy>, AppendError> {
    while !partition.cleaning.is_stopped() && partition.location().future == Some(to) {
        let rate = partition.settings().directory_rate.unwrap_or(u64::MAX).max(1);
        let (began, step, copied) = (Instant::now(), STEP.min(rate), partition.location().copied_bytes);
        let bytes;
        let advance = move |it: &Partition| {
            let (path, needed) = (it.options.dirs.get(to).path(), it.reader().size().saturating_sub(copied) + RESERVE);
            if it.options.disk.space(path).is_ok_and(|(_, free)| free < needed) {
                let source = std::io::ErrorKind::StorageFull.into();
                return Err(StorageError::Io { operation: "write", path: path.to_owned(), source }.into());
            }
            Ok((copy.advance(step)?, copy))
        };
        (bytes, copy) = partition.blocking(advance).await?;
        partition.location().copied_bytes = copied + bytes;
        let due = Duration::from_millis(bytes.min(step) * 1000 / rate);
        partition.cleaning.pause(due.saturating_sub(began.elapsed())).await;
        if bytes < step {
            return Ok(Some(copy));
        }
    }
    Ok(None)
}

impl PartitionHandle {
    /// Returns where the log is, and where it moves.
    pub fn location(&self) -> Location {
        *self.inner().location()
    }
}

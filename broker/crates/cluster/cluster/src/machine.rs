//! The Raft state machine: applies committed entries to the image and publishes it.

use super::image_json::{decode_image, encode_image};
use super::snapshot::{SnapshotFile, SnapshotRecord};
use super::types::{Entry, LogId, Outcome, SnapshotMeta, StorageError, StoredMembership, Types};
use arc_swap::ArcSwap;
use millrace_metadata::Image;
use millrace_model::Offload;
use openraft::storage::{RaftStateMachine, Snapshot};
use openraft::{AnyError, EntryPayload, OptionalSend, RaftSnapshotBuilder, StorageIOError};
use std::io::{self, Cursor};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, watch};

/// The time after which a failed write is repeated.
pub(super) const RETRY: Duration = Duration::from_millis(500);

/// The current image, for readers.
#[derive(Debug)]
pub(super) struct Published {
    pub(super) current: ArcSwap<Image>,
    /// The size of the snapshot file.
    pub(super) snapshot_bytes: AtomicU64,
    pub(super) changes: watch::Sender<Arc<Image>>,
}

impl Published {
    pub(super) fn new(image: Arc<Image>, snapshot_bytes: u64) -> Self {
        let current = ArcSwap::new(Arc::clone(&image));
        Self { current, snapshot_bytes: AtomicU64::new(snapshot_bytes), changes: watch::Sender::new(image) }
    }

    fn publish(&self, image: Arc<Image>) {
        self.current.store(Arc::clone(&image));
        self.changes.send_replace(image);
    }
}

/// The last entry in the snapshot file. The lock is held while the file is written, so that a shutdown can wait for it.
pub(super) type NewestSnapshot = Arc<Mutex<Option<LogId>>>;

/// The image and the last entry that was applied to it.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    image: Arc<Image>,
    applied: Option<LogId>,
    membership: StoredMembership,
    pub(super) published: Arc<Published>,
    file: SnapshotFile,
    offload: Arc<dyn Offload>,
    closing: Arc<AtomicBool>,
    pub(super) newest_snapshot: NewestSnapshot,
}

impl Machine {
    /// Restores the state machine from the last snapshot.
    pub(super) fn restore(
        record: Option<SnapshotRecord>,
        file: SnapshotFile,
        offload: Arc<dyn Offload>,
        closing: Arc<AtomicBool>,
    ) -> Self {
        let (meta, image) = record.map_or_else(Default::default, |record| (record.meta, record.image));
        let image = Arc::new(image);
        Self {
            published: Arc::new(Published::new(Arc::clone(&image), file.size())),
            image,
            applied: meta.last_log_id,
            membership: meta.last_membership,
            file,
            offload,
            closing,
            newest_snapshot: Arc::new(Mutex::new(meta.last_log_id)),
        }
    }

    /// Writes the snapshot file, unless it contains a newer snapshot. Repeats a failed write until it succeeds or the node shuts down, like the
    /// journal.
    async fn persist(&self, record: SnapshotRecord) -> io::Result<Snapshot<Types>> {
        let mut newest = self.newest_snapshot.lock().await;
        if record.meta.last_log_id < *newest {
            // The controller's snapshot was installed while this one was built. The log does not have the entries between them any more.
            return snapshot(&record);
        }
        let record = Arc::new(record);
        loop {
            if self.closing.load(Ordering::Relaxed) {
                return Err(io::Error::other("the node shuts down"));
            }
            let job = Arc::clone(&record);
            let written = self.blocking(move |file| {
                file.write(&job)?;
                snapshot(&job)
            });
            match written.await {
                Ok(snapshot) => {
                    *newest = record.meta.last_log_id;
                    self.published.snapshot_bytes.store(self.file.size(), Ordering::Relaxed);
                    return Ok(snapshot);
                }
                Err(error) => tracing::error!(%error, "the metadata snapshot cannot be written; trying again"),
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    fn record(&self) -> SnapshotRecord {
        let snapshot_id = self.applied.map_or_else(String::new, |log| format!("{}-{}", log.leader_id.term, log.index));
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone(), snapshot_id };
        SnapshotRecord::new(meta, Image::clone(&self.image))
    }

    async fn blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce(&SnapshotFile) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let file = self.file.clone();
        self.offload.call(move || job(&file)).await.unwrap_or_else(|| Err(io::Error::other("the job was dropped")))
    }
}

/// Returns the snapshot in the format for other nodes: the image as JSON.
fn snapshot(record: &SnapshotRecord) -> io::Result<Snapshot<Types>> {
    let image = encode_image(&record.image)?;
    Ok(Snapshot { meta: record.meta.clone(), snapshot: Box::new(Cursor::new(image)) })
}

impl RaftSnapshotBuilder<Types> for Machine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>, StorageError> {
        let written = self.persist(self.record()).await;
        let snapshot = written.map_err(|error| StorageIOError::write_snapshot(None, AnyError::new(&error)))?;
        tracing::debug!(index = self.image.index(), "wrote a snapshot of the metadata");
        Ok(snapshot)
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Outcome>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut image = Image::clone(&self.image);
        let mut outcomes = Vec::new();
        for entry in entries {
            let index = entry.log_id.index;
            let commands = match entry.payload {
                EntryPayload::Normal(proposal) => proposal.commands,
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    Arc::default()
                }
                EntryPayload::Blank => Arc::default(),
            };
            image = image.at(index);
            let mut outcome = Vec::with_capacity(commands.len());
            for command in commands.iter() {
                let (next, response) = image.apply(index, command);
                image = next;
                outcome.push(response);
            }
            outcomes.push(outcome);
            self.applied = Some(entry.log_id);
        }
        self.image = Arc::new(image);
        self.published.publish(Arc::clone(&self.image));
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError> {
        let failed = |error: io::Error| StorageIOError::write_snapshot(Some(meta.signature()), AnyError::new(&error));
        let image = decode_image(snapshot.get_ref()).map_err(|error| failed(error.into()))?;
        let record = SnapshotRecord::new(meta.clone(), image.clone());
        self.persist(record).await.map_err(failed)?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.image = Arc::new(image);
        self.published.publish(Arc::clone(&self.image));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>, StorageError> {
        // The file is not read again: if it were damaged, Raft would stop for good.
        let read = self.blocking(|file| file.kept().as_ref().map(snapshot).transpose());
        read.await.map_err(|error| StorageIOError::read_snapshot(None, AnyError::new(&error)).into())
    }
}

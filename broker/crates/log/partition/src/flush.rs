//! Group commit: batches that wait for the disk share one fsync.
//!
//! If no flush is running, a batch starts one for everything that is written by then. Otherwise it waits for that flush and, if its
//! records were written later, for the next one. After a failed fsync the kernel may have dropped the pages, so the log rejects
//! appends from then on (Kafka takes the directory offline).

use super::error::AppendError;
use super::handle::Partition;
use super::options::Phase;
use millrace_model::{Offset, Timestamp};
use millrace_storage::StorageError;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// Held by a job that writes files of the partition by name, until the job ends.
pub(super) type FilesGuard = OwnedMutexGuard<()>;

/// The state of the flushes of a partition.
#[derive(Debug, Default)]
pub(super) struct Flusher {
    files: Arc<Mutex<()>>,
    /// The time at which the last flush began, in milliseconds.
    began: AtomicI64,
    /// The offset up to which the last flush was asked for.
    wanted: AtomicI64,
}

impl Flusher {
    /// Waits until no job writes files by name. If the log was removed from the partition before, the holder of the
    /// guard may rename the directory, because later jobs do not find the log.
    pub(super) async fn files(&self) -> FilesGuard {
        Arc::clone(&self.files).lock_owned().await
    }

    /// Returns true if the last flush began at least `interval` ago, or in the future, because the clock was set back.
    pub(super) fn is_due(&self, now: Timestamp, interval: Duration) -> bool {
        let began = Timestamp::new(self.began.load(Ordering::Relaxed));
        u64::try_from(now.since(began)).map_or(true, |age| Duration::from_millis(age) >= interval)
    }

    /// Returns true if a flush beyond `flushed` is running, or waits for another job.
    pub(super) fn is_waiting(&self, flushed: Offset) -> bool {
        self.wanted.load(Ordering::Relaxed) > flushed.get() && self.files.try_lock().is_err()
    }

    /// Makes [`Self::is_waiting`] true while the caller holds the guard of the files, so that a sync of its own is
    /// noticed if it does not return.
    pub(super) fn count_as_flush(&self, flushed: Offset) {
        self.wanted.fetch_max(flushed.next().get(), Ordering::Relaxed);
    }

    /// Returns when everything before `upto` is on the disk.
    pub(super) async fn flush_to(&self, partition: &Partition, upto: Offset) -> Result<(), AppendError> {
        if partition.flushed() >= upto {
            return Ok(());
        }
        self.wanted.store(upto.get(), Ordering::Relaxed);
        let files = self.files().await;
        // The last flush may have included these records.
        if partition.flushed() >= upto {
            return Ok(());
        }
        self.began.store(partition.options.clock.now().get(), Ordering::Relaxed);
        let is_frequent = partition.syncs_each_record();
        let (task, synced) = partition.lock().log().map(|log| {
            if is_frequent {
                log.allocate_ahead();
            }
            (log.flush_task(), log.recovery_point())
        })?;
        let Some(task) = task else {
            // This is less than `upto` if the log was truncated while the flush waited.
            partition.flushed_to(synced);
            return Ok(());
        };
        let flushed = partition.lanes().syncs.flush(task, files);
        let flushed = partition.options.timed(Phase::Fsync, flushed).await;
        let (flushed, _files) = flushed.ok().ok_or(AppendError::NotLeader)?;
        let flushed = match flushed {
            Ok(flushed) => flushed,
            // The first failure was logged with its cause.
            Err(error @ StorageError::Failed { .. }) => return Err(error.into()),
            Err(error) => {
                partition.report_failed_write();
                if partition.reader().is_failed() {
                    tracing::error!(partition = %partition.name, %error, "the flush failed; the partition rejects appends until a restart");
                } else {
                    tracing::warn!(partition = %partition.name, %error, "the log could not be flushed; the next flush tries again");
                }
                return Err(error.into());
            }
        };
        partition.lock().log()?.flushed(flushed);
        partition.flushed_to(flushed);
        Ok(())
    }
}

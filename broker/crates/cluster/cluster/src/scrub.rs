//! Checks the files of the metadata while the node runs, and writes a damaged one again from memory. It also syncs the
//! witness shortly after each append.

use super::log_store::LogStore;
use super::machine::NewestSnapshot;
use super::snapshot::SnapshotFile;
use millrace_model::{NodeId, Offload, ProblemSubject};
use millrace_problems::{Problems, Repaired};
use millrace_storage::io::Disk;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The shortest time between two checks.
const INTERVAL: Duration = Duration::from_secs(10);
/// The average rate at which a large snapshot is read.
const BYTES_PER_SECOND: u64 = 1 << 20;
/// The time for which appends are collected before the witness is synced.
const SYNC_DELAY: Duration = Duration::from_millis(100);

/// Checks and repairs the files. Cheap to clone.
#[derive(Clone)]
pub(super) struct Scrubber {
    pub(super) node: NodeId,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) log: LogStore,
    pub(super) snapshot: SnapshotFile,
    pub(super) newest_snapshot: NewestSnapshot,
    pub(super) offload: Arc<dyn Offload>,
    pub(super) problems: Problems,
}

impl Scrubber {
    pub(super) async fn run(self) {
        let mut due = Instant::now() + INTERVAL;
        loop {
            tokio::select! {
                biased;
                () = sleep_until(due) => {
                    let size = self.check().await;
                    due = Instant::now() + INTERVAL.max(Duration::from_secs(size / BYTES_PER_SECOND));
                }
                () = self.log.witness_changed() => {
                    sleep(SYNC_DELAY).await;
                    self.log.sync_witness().await;
                }
            }
        }
    }

    /// Checks all files once. Returns the size of the snapshot.
    pub(super) async fn check(&self) -> u64 {
        // The job has the lock, so that a shutdown waits for it also after this task is aborted.
        let turn = Arc::clone(&self.newest_snapshot).lock_owned().await;
        let this = self.clone();
        let job = move || {
            let _turn = turn;
            if this.disk.stat(&this.dir).is_err() {
                // If this fails, so do the repairs, which log the reason.
                drop(this.disk.create_dir(&this.dir));
                drop(this.dir.parent().map(|parent| this.disk.sync_dir(parent)));
            }
            this.report("snapshot", this.snapshot.repair());
            this.snapshot.size()
        };
        let size = self.offload.call(job).await.unwrap_or(0);
        self.report("journal", self.log.repair_journal().await);
        self.report("synced", self.log.repair_witness().await);
        size
    }

    fn report(&self, name: &str, repaired: io::Result<bool>) {
        let path = self.dir.join(name);
        match repaired {
            Ok(false) => {}
            Ok(true) => {
                let cause = format!("{} was missing or damaged, and was written again from memory", path.display());
                self.problems.report_repair(Repaired::Metadata, ProblemSubject::node(self.node), cause);
            }
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "a file of the metadata cannot be checked or repaired");
            }
        }
    }
}

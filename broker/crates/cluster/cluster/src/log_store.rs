//! openraft's log storage on top of the journal. All entries since the last snapshot are also in memory. Writes run on threads that may
//! block.

use super::journal::{Journal, Record, State, encode};
use super::machine::{NewestSnapshot, RETRY};
use super::types::{Entry, LogId, StorageError, Types, Vote};
use super::witness::{Confirmed, Witness};
use millrace_model::{Offload, lock};
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{AnyError, EntryPayload, LogState, OptionalSend, RaftLogId, RaftLogReader, StorageIOError};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A node whose journal was not written for this time cannot be the controller. It is longer than the usual stalls of a slow disk.
const STUCK: Duration = Duration::from_secs(5);

/// How often, and how many times, a purge looks whether the write of its snapshot has begun.
const SNAPSHOT_POLL: Duration = Duration::from_millis(10);
const SNAPSHOT_POLLS: u32 = 6000;

/// The log storage. Cheap to clone; openraft serialises the writes.
#[derive(Clone, Debug)]
pub(super) struct LogStore {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    journal: Mutex<Journal>,
    witness: Witness,
    /// Notified when the witness has to be synced.
    witness_changed: Notify,
    /// Held while the files and `state` can differ, so that a repair never writes an outdated state.
    turn: Arc<tokio::sync::Mutex<()>>,
    offload: Arc<dyn Offload>,
    bytes: AtomicU64,
    /// The size of the journal from which its growth is measured.
    measured: AtomicU64,
    /// The number of appends, for tests of group commit.
    appends: AtomicU64,
    /// When the write began that is not done yet.
    writing: Mutex<Option<Instant>>,
    closing: Arc<AtomicBool>,
    /// The stored snapshot, beyond which nothing is purged.
    snapshot: OnceLock<NewestSnapshot>,
    /// True while the file ends before the purged entries do, so that the next entry would follow a gap.
    has_gap: AtomicBool,
}

impl Shared {
    /// Writes the journal again if a purge has failed to do so, and the old file cannot be continued.
    fn close_gap(&self, journal: &mut Journal) -> io::Result<()> {
        if self.has_gap.load(Ordering::Relaxed) {
            let header = lock(&self.state).header();
            journal.replace(&encode(&header)?)?;
            self.has_gap.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Updates the witness after a sync of the journal. A failure does no harm, because the witness may be old.
    fn note(&self, confirmed: &Confirmed) {
        match self.witness.write(confirmed) {
            Ok(()) => self.witness_changed.notify_one(),
            Err(error) => tracing::warn!(path = %self.witness.path().display(), %error, "a file cannot be written"),
        }
    }
}

impl LogStore {
    pub(super) fn new(journal: Journal, state: State, offload: Arc<dyn Offload>, closing: Arc<AtomicBool>) -> Self {
        let bytes = AtomicU64::new(journal.len());
        let shared = Shared {
            state: Mutex::new(state),
            witness: journal.witness(),
            witness_changed: Notify::new(),
            turn: Arc::default(),
            journal: Mutex::new(journal),
            offload,
            bytes,
            measured: AtomicU64::new(0),
            appends: AtomicU64::new(0),
            writing: Mutex::default(),
            closing,
            snapshot: OnceLock::new(),
            has_gap: AtomicBool::new(false),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Makes each purge wait until this snapshot has the entries.
    pub(super) fn purge_behind(&self, snapshot: &NewestSnapshot) {
        self.shared.snapshot.get_or_init(|| Arc::clone(snapshot));
    }

    /// Waits until the stored snapshot has an entry. openraft purges while another task still installs the snapshot of
    /// the controller, and a crash in between would look like damage.
    async fn await_snapshot(&self, entry: LogId) -> io::Result<()> {
        let Some(snapshot) = self.shared.snapshot.get() else { return Ok(()) };
        for _ in 0..SNAPSHOT_POLLS {
            // A write holds the lock until it has succeeded, so its time does not count.
            let stored = *snapshot.lock().await;
            if stored.is_some_and(|last| last.index >= entry.index) {
                return Ok(());
            }
            if self.shared.closing.load(Ordering::Relaxed) {
                break;
            }
            tokio::time::sleep(SNAPSHOT_POLL).await;
        }
        Err(io::Error::other(format!("no snapshot with the entry {} was stored", entry.index)))
    }

    /// Returns the size of the journal.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> u64 {
        self.shared.bytes.load(Ordering::Relaxed)
    }

    /// Returns true once when the journal has grown by this many bytes since this method last returned true or entries were removed.
    pub(super) fn has_grown_by(&self, bytes: u64) -> bool {
        let now = self.shared.bytes.load(Ordering::Relaxed);
        let grown = now.saturating_sub(self.shared.measured.load(Ordering::Relaxed)) > bytes;
        if grown {
            self.shared.measured.store(now, Ordering::Relaxed);
        }
        grown
    }

    /// Returns the last entry of the log.
    pub(super) fn last(&self) -> Option<LogId> {
        lock(&self.shared.state).last()
    }

    /// Returns the last entry that this node may have confirmed and has lost, until the log reaches it again.
    pub(super) fn owed(&self) -> Option<LogId> {
        lock(&self.shared.state).owed
    }

    /// Returns the vote, and the last entry that this node may have confirmed.
    pub(super) fn confirmed(&self) -> Confirmed {
        lock(&self.shared.state).confirmed()
    }

    /// Makes the node answer for a vote and for entries that it has forgotten, also after a restart.
    pub(super) async fn owe(&self, forgotten: Confirmed) -> io::Result<()> {
        let job = move |shared: &Shared, journal: &mut Journal| -> io::Result<()> {
            let mut state = lock(&shared.state).clone();
            state.owe(&forgotten);
            journal.replace(&encode(&state.header())?)?;
            shared.note(&state.confirmed());
            *lock(&shared.state) = state;
            Ok(())
        };
        self.offload_in_turn(job).await
    }

    /// Waits until the witness has to be synced.
    pub(super) async fn witness_changed(&self) {
        self.shared.witness_changed.notified().await;
    }

    pub(super) async fn sync_witness(&self) {
        let shared = Arc::clone(&self.shared);
        if let Some(Err(error)) = self.shared.offload.call(move || shared.witness.sync()).await {
            tracing::warn!(path = %self.shared.witness.path().display(), %error, "a file cannot be synced");
        }
    }

    /// Writes the journal again if it is damaged. Returns true if it has done so.
    pub(super) async fn repair_journal(&self) -> io::Result<bool> {
        let job = |shared: &Shared, journal: &mut Journal| -> io::Result<bool> {
            if journal.is_intact()? {
                return Ok(false);
            }
            let header = lock(&shared.state).header();
            journal.replace(&encode(&header)?)?;
            Ok(true)
        };
        self.offload_in_turn(job).await
    }

    /// Does the same for the witness.
    pub(super) async fn repair_witness(&self) -> io::Result<bool> {
        self.offload_in_turn(|shared, _| shared.witness.repair()).await
    }

    /// Waits for a write or a repair that is under way.
    pub(super) async fn await_writes(&self) {
        drop(self.shared.turn.lock().await);
    }

    /// Returns true if a write has not succeeded for [`STUCK`], because the disk hangs or is full.
    pub(super) fn is_stuck(&self) -> bool {
        lock(&self.shared.writing).is_some_and(|since| since.elapsed() >= STUCK)
    }

    #[cfg(test)]
    pub(super) fn appends(&self) -> u64 {
        self.shared.appends.load(Ordering::Relaxed)
    }

    /// Runs a job with the journal on a thread that may block.
    async fn offload<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Shared, &mut Journal) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let shared = Arc::clone(&self.shared);
        let job = move || {
            let mut journal = lock(&shared.journal);
            let outcome = job(&shared, &mut journal);
            shared.bytes.store(journal.len(), Ordering::Relaxed);
            outcome
        };
        self.shared.offload.call(job).await.unwrap_or_else(|| Err(io::Error::other("the job was dropped")))
    }

    /// Does the same in a turn of its own. The job has the lock, so that it is held even if the caller is aborted.
    async fn offload_in_turn<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Shared, &mut Journal) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let turn = Arc::clone(&self.shared.turn).lock_owned().await;
        let guarded = move |shared: &Shared, journal: &mut Journal| {
            let _turn = turn;
            job(shared, journal)
        };
        self.offload(guarded).await
    }

    /// Appends a record, syncs it, and applies it to the state. openraft stops for good after a failed write, but a full disk may be temporary. Therefore the write is
    /// repeated until it succeeds or the node shuts down.
    async fn append_record(&self, record: Record) -> io::Result<()> {
        let frame = Arc::new(encode(&record)?);
        *lock(&self.shared.writing) = Some(Instant::now());
        let _turn = self.shared.turn.lock().await;
        let confirmed = lock(&self.shared.state).confirmed_after(&record);
        let is_truncation = matches!(record, Record::Truncate { .. });
        loop {
            let bytes = Arc::clone(&frame);
            let confirmed = confirmed.clone();
            let job = move |shared: &Shared, journal: &mut Journal| -> io::Result<()> {
                shared.close_gap(journal)?;
                if is_truncation {
                    // Otherwise a crash could leave a witness of entries that were removed on purpose.
                    shared.witness.write(&confirmed)?;
                    shared.witness.sync()?;
                    return journal.append(&bytes);
                }
                journal.append(&bytes)?;
                shared.note(&confirmed);
                Ok(())
            };
            let Err(error) = self.offload(job).await else {
                *lock(&self.shared.writing) = None;
                self.shared.appends.fetch_add(1, Ordering::Relaxed);
                return lock(&self.shared.state).replay(record).map_err(io::Error::other);
            };
            if self.shared.closing.load(Ordering::Relaxed) {
                return Err(error);
            }
            tracing::error!(%error, "the metadata log cannot be written; trying again");
            tokio::time::sleep(RETRY).await;
        }
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        let state = lock(&self.shared.state);
        let Some(first) = state.entries.front().map(|entry| entry.get_log_id().index) else { return Ok(Vec::new()) };
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let skip = usize::try_from(from.saturating_sub(first)).unwrap_or(usize::MAX);
        let within = |entry: &&Entry| range.contains(&entry.get_log_id().index);
        Ok(state.entries.iter().skip(skip).take_while(within).cloned().collect())
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError> {
        let state = lock(&self.shared.state);
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last() })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        self.append_record(Record::Vote(*vote))
            .await
            .map_err(|error| StorageIOError::write_vote(AnyError::new(&error)))?;
        Ok(())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(lock(&self.shared.state).vote)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        for entry in &entries {
            if let EntryPayload::Normal(proposal) = &entry.payload {
                proposal.set_appended();
            }
        }
        callback.log_io_completed(self.append_record(Record::Entries(entries)).await);
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        self.append_record(Record::Truncate { since: log_id.index })
            .await
            .map_err(|error| StorageIOError::write_logs(AnyError::new(&error)))?;
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        self.await_snapshot(log_id).await.map_err(|error| StorageIOError::write_logs(AnyError::new(&error)))?;
        let _turn = self.shared.turn.lock().await;
        let (header, confirmed) = {
            let mut state = lock(&self.shared.state);
            if state.last().is_none_or(|last| last.index < log_id.index) {
                self.shared.has_gap.store(true, Ordering::Relaxed);
            }
            state.purge(log_id);
            (state.header(), state.confirmed())
        };
        let replaced = async {
            let frame = encode(&header)?;
            self.offload(move |shared, journal| journal.replace(&frame).map(|()| shared.note(&confirmed))).await
        };
        // The old file is still valid, only larger than necessary. The next purge tries again, or the next append
        // if it would follow a gap.
        match replaced.await {
            Ok(()) => {
                self.shared.has_gap.store(false, Ordering::Relaxed);
                self.shared.measured.store(self.shared.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
            }
            Err(error) => {
                tracing::warn!(%error, index = log_id.index, "old entries of the metadata log could not be removed; the next snapshot tries again");
            }
        }
        Ok(())
    }
}

//! Lets the small flushes of a data directory share one sync, through its journal (`storage/journal/mod.rs`).
//!
//! A flush that has the disk to itself syncs its own file, because the journal would save nothing. No flush waits for a
//! timer: those that arrive during a sync of the journal share the next one.

use super::flush::FilesGuard;
use millrace_model::{Offload, Offset, lock};
use millrace_storage::{FlushTask, Journal, StorageError};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;

/// The result of a flush. The guard has kept other jobs away from the log's files until the flush ended.
type Flushed = (Result<Offset, StorageError>, FilesGuard);

/// The flushes of one data directory.
#[derive(Debug)]
pub(super) struct SharedSyncs {
    journal: Arc<Journal>,
    /// Runs the syncs.
    syncs: Arc<dyn Offload>,
    /// Empties the journal.
    upkeep: Arc<dyn Offload>,
    /// False while the node can be downgraded to a release that would not read the journal.
    is_allowed: AtomicBool,
    is_emptying: AtomicBool,
    /// The number of small flushes that sync their own files.
    alone: AtomicUsize,
    /// `None` unless a [`Collector`] exists.
    waiting: Mutex<Option<Vec<Flush>>>,
}

#[derive(Debug)]
struct Flush {
    task: FlushTask,
    files: FilesGuard,
    reply: oneshot::Sender<Flushed>,
}

impl Flush {
    fn run(self) {
        // Sending fails if the caller no longer waits for the result.
        drop(self.reply.send((self.task.run(), self.files)));
    }
}

impl SharedSyncs {
    pub(super) fn new(journal: Arc<Journal>, syncs: Arc<dyn Offload>, upkeep: Arc<dyn Offload>) -> Self {
        Self {
            journal,
            syncs,
            upkeep,
            is_allowed: AtomicBool::new(false),
            is_emptying: AtomicBool::new(false),
            alone: AtomicUsize::new(0),
            waiting: Mutex::default(),
        }
    }

    pub(super) fn allow_journal(&self) {
        self.is_allowed.store(true, Ordering::Relaxed);
    }

    /// Queues a flush at once. The result is an error if the node stops.
    pub(super) fn flush(self: &Arc<Self>, task: FlushTask, files: FilesGuard) -> oneshot::Receiver<Flushed> {
        let (reply, flushed) = oneshot::channel();
        let flush = Flush { task, files, reply };
        if !flush.task.is_small() || !self.is_allowed.load(Ordering::Relaxed) {
            self.sync_own_file(flush);
            return flushed;
        }
        let mut waiting = lock(&self.waiting);
        let is_first = waiting.is_none();
        waiting.get_or_insert_default().push(flush);
        drop(waiting);
        if is_first {
            let collector = Collector { shared: Arc::clone(self), has_ended: false };
            // The new task runs when the caller's yields, so the other partitions of its request have arrived by then.
            tokio::spawn(async move { collector.start() });
        }
        flushed
    }

    /// Empties the journal in the background, unless that is under way.
    pub(super) fn empty_journal(self: &Arc<Self>) {
        if self.journal.is_empty() || self.is_emptying.swap(true, Ordering::Relaxed) {
            return;
        }
        let shared = Arc::clone(self);
        self.upkeep.run(Box::new(move || {
            if let Err(error) = shared.journal.empty() {
                tracing::warn!(%error, "the sync journal cannot be emptied; it is tried again later");
            }
            // The size of the file that has just been emptied must not start another round.
            shared.journal.take_due();
            shared.is_emptying.store(false, Ordering::Relaxed);
        }));
    }

    fn sync_own_file(&self, flush: Flush) {
        self.syncs.run(Box::new(move || flush.run()));
    }

    fn sync_together(self: &Arc<Self>, mut flushes: Vec<Flush>) {
        self.journal.store(flushes.iter_mut().map(|flush| &mut flush.task));
        for flush in flushes {
            if flush.task.is_journaled() { flush.run() } else { self.sync_own_file(flush) }
        }
        if self.journal.take_due() {
            self.empty_journal();
        }
    }
}

/// The right to take the waiting flushes.
struct Collector {
    shared: Arc<SharedSyncs>,
    has_ended: bool,
}

impl Collector {
    fn start(mut self) {
        let shared = Arc::clone(&self.shared);
        let Some(flush) = self.take_only_flush() else {
            return shared.syncs.run(Box::new(move || self.run()));
        };
        let syncs = Arc::clone(&shared.syncs);
        syncs.run(Box::new(move || {
            let result = flush.task.run();
            // Before the reply, so that the caller's next flush is alone again.
            shared.alone.fetch_sub(1, Ordering::Relaxed);
            drop(flush.reply.send((result, flush.files)));
        }));
    }

    /// Ends the collection if a single flush waits and no other one runs.
    fn take_only_flush(&mut self) -> Option<Flush> {
        let alone = &self.shared.alone;
        let is_alone = |flushes: &mut Vec<Flush>| flushes.len() == 1 && alone.load(Ordering::Relaxed) == 0;
        let mut waiting = lock(&self.shared.waiting);
        let flush = waiting.take_if(is_alone)?.pop();
        alone.fetch_add(1, Ordering::Relaxed);
        self.has_ended = true;
        flush
    }

    /// Syncs until no flush waits. Blocks.
    fn run(mut self) {
        while let Some(flushes) = self.take_all() {
            self.shared.sync_together(flushes);
        }
    }

    /// Ends the collection if no flush waits.
    fn take_all(&mut self) -> Option<Vec<Flush>> {
        let mut waiting = lock(&self.shared.waiting);
        self.has_ended = waiting.take_if(|flushes| flushes.is_empty()).is_some();
        waiting.as_mut().map(std::mem::take)
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        // After a panic, or when the node stops, nobody may wait for ever.
        if !self.has_ended {
            let dropped = lock(&self.shared.waiting).take();
            drop(dropped);
        }
    }
}

//! What the deletions in one data directory share.

use std::sync::atomic::AtomicU64;
use tokio::sync::Mutex;

/// Group commit for the checkpoint of the log start offsets in one data directory.
#[derive(Debug, Default)]
pub(crate) struct StartCheckpoint {
    /// The number of deletions that have asked for a write.
    pub(super) requested: AtomicU64,
    /// Locked during a write.
    pub(super) last: Mutex<CheckpointWrite>,
}

#[derive(Debug, Default)]
pub(super) struct CheckpointWrite {
    /// The number of deletions that had asked for it when it began.
    pub(super) covered: u64,
    pub(super) has_failed: bool,
}

//! The flags with which a repair holds back appends and the leadership.

use millrace_storage::Log;
use std::sync::atomic::{AtomicBool, Ordering};

/// What the repair of a replica asks of the rest of the node.
#[derive(Debug)]
pub(crate) struct RepairFlags {
    /// Another replica should lead.
    pub(super) gives_way: AtomicBool,
    /// No copy of the missing records exists, so appends need not wait for them.
    pub(super) has_resumed: AtomicBool,
    pub(super) has_lost_end: AtomicBool,
    pub(super) has_cut_batches: bool,
}

impl RepairFlags {
    pub(crate) fn new(log: &Log) -> Self {
        Self {
            gives_way: AtomicBool::new(false),
            has_resumed: AtomicBool::new(false),
            has_lost_end: AtomicBool::new(log.has_lost_end()),
            has_cut_batches: log.recovered().has_cut_batches,
        }
    }

    pub(crate) fn gives_way(&self) -> bool {
        self.gives_way.load(Ordering::Acquire)
    }
}

//! What a running queue tells retention.

use millrace_config::kafka_keys::RetentionHold;
use millrace_model::{Offset, TopicId};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// How far a queue has come in a partition. It counts until it is ended or dropped.
#[derive(Debug)]
pub struct QueueProgress {
    pub(super) group: Arc<str>,
    pub(super) topic: TopicId,
    pub(super) finished: AtomicI64,
    pub(super) has_ended: AtomicBool,
}

impl QueueProgress {
    /// Lets retention delete the records before an offset. The caller must have stored that they are done.
    pub fn set_finished(&self, before: Offset) {
        self.finished.store(before.get(), Ordering::Relaxed);
    }

    /// Notes that the queue no longer runs. Its successor may be further ahead, or further behind.
    pub fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_of(&self, hold: &RetentionHold) -> bool {
        self.topic == hold.topic && *self.group == *hold.group
    }
}

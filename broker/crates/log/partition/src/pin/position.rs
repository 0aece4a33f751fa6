//! Where a partition is pinned, and since when.

use millrace_model::{Offset, Timestamp};

const LAPSE_MS: i64 = 60_000;

/// The pin of a partition, and how far the cleaner has come. They change under one lock, so either the cleaner sees a new pin, or
/// its owner sees the round.
#[derive(Debug)]
pub(crate) struct Pin {
    pub(super) from: Option<Offset>,
    /// The monotonic time at which it first held records at this offset. That of an idle partition does not age.
    pub(super) holds_since: Option<Timestamp>,
    /// The end of the records that a cleaner may have changed, also in a round that has not finished.
    pub(super) changed_upto: Offset,
}

impl Pin {
    pub(crate) const fn new(changed_upto: Offset) -> Self {
        Self { from: None, holds_since: None, changed_upto }
    }

    /// Ends the pin, because its leadership has ended.
    pub(crate) fn release(&mut self) {
        (self.from, self.holds_since) = (None, None);
    }

    /// Must be called before a truncation.
    pub(crate) fn prepare_truncation(&mut self, end: Offset) {
        self.changed_upto = self.changed_upto.min(end);
    }

    pub(super) fn limit(&mut self, upto: Offset, now: Timestamp) -> Offset {
        let Some(from) = self.from.filter(|from| *from < upto) else { return upto };
        if now.since(*self.holds_since.get_or_insert(now)) < LAPSE_MS { from } else { upto }
    }
}

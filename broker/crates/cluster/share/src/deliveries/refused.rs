//! The records that were given up for their delivery time while others waited in the timetable.
//!
//! A search of the log finds every record with a time again. It cannot repeat the decision of the first scan, because
//! the retention and the clock may have changed. So the queue remembers what it has refused, and stores such a record
//! as archived without a delivery.

use super::{Deliveries, State, common};
use crate::timetable::Entry;
use millrace_coordinator::share_state::delivery::{ARCHIVED, ARCHIVING};
use millrace_model::Offset;
use millrace_protocol::queues::StateBatch;
use std::ops::Range;

/// The most ranges of refused records. They share a batch of the share coordinator with the open records.
const MOST_REFUSED: usize = 1_000;

impl Deliveries {
    /// Remembers refused records. A search begins at a waiting record, so it cannot find them if none waits.
    pub(super) fn note_refused(&mut self, offsets: Range<Offset>) {
        if !offsets.is_empty() && !self.timetable.is_empty() && self.refused.len() < MOST_REFUSED {
            self.refused.insert(offsets);
        }
    }

    /// Remembers the offsets of a stored batch if its records were given up without a delivery.
    pub(super) fn restore_refused(&mut self, batch: &StateBatch, offsets: Range<Offset>) {
        if matches!(batch.delivery_state, ARCHIVING | ARCHIVED) && batch.delivery_count == 0 && batch.due == 0 {
            self.note_refused(offsets);
        }
    }

    /// Forgets the refused records that the stored state no longer covers.
    pub(super) fn trim_refused(&mut self) {
        let start = self.start();
        if start > Offset::ZERO {
            self.refused.remove(Offset::ZERO..start);
        }
    }

    /// Divides offsets that are not open into ranges, each with true if its records were refused.
    pub(super) fn split_refused(&self, offsets: &Range<Offset>) -> Vec<(Range<Offset>, bool)> {
        let refused = self.refused.overlapping(offsets).map(|range| (common(range, offsets), true));
        refused.chain(self.refused.gaps(offsets).map(|range| (range, false))).collect()
    }

    /// Like [`Timetable::found`](crate::timetable::Timetable::found), without the records that have never waited there.
    pub fn found_delayed(&mut self, entries: impl Iterator<Item = Entry>, next: Offset) -> i64 {
        let (refused, open) = (&self.refused, &self.open);
        let waits = |offset: &Offset| open.get(offset).is_none_or(|state| *state == State::Cancelled);
        self.timetable.found(entries.filter(|(_, offset)| !refused.contains(offset) && waits(offset)), next)
    }
}

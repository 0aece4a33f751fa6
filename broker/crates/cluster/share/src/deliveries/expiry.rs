//! Gives up the records whose time is over.
//!
//! The queue does not keep the time of each record, only one before which no open record expires. From that time on,
//! fetches check the records that they read, and a [sweep](crate::expiry::sweep) finds the others and the next time.

use super::{Cause, Deliveries, State, common};
use crate::expiry::{Expiries, ExpiryRule};
use millrace_coordinator::runtime::machine::Now;
use millrace_model::{Offset, Timestamp};
use rangemap::RangeSet;
use std::ops::Range;

const NEVER: Timestamp = Timestamp::new(i64::MAX);

#[derive(Debug)]
pub(super) struct Expiry {
    /// No open record expires before this time.
    earliest: Timestamp,
    /// The same for the records that were seen since the last sweep began.
    since_sweep: Timestamp,
    /// True if any record may expire.
    is_used: bool,
    /// The records that a redrive has opened. They would expire again at once.
    pub redriven: RangeSet<Offset>,
}

impl Expiry {
    /// `is_known` is false if records are open that were not seen in the log.
    pub fn new(is_known: bool) -> Self {
        let earliest = if is_known { NEVER } else { Timestamp::NONE };
        Self { earliest, since_sweep: earliest, is_used: false, redriven: RangeSet::new() }
    }

    fn note(&mut self, time: Timestamp) {
        (self.earliest, self.since_sweep) = (self.earliest.min(time), self.since_sweep.min(time));
    }

    /// Has all open records checked again.
    pub fn check_all(&mut self) {
        self.is_used = true;
        self.note(Timestamp::NONE);
    }

    /// Notes that a record has left the timetable. No sweep has looked at it.
    pub fn note_release(&mut self) {
        if self.is_used {
            self.check_all();
        }
    }
}

impl Deliveries {
    /// Returns the rule by which records expire, if an open one may have expired.
    pub fn due_expiry(&self, now: Now) -> Option<ExpiryRule> {
        (self.expiry.earliest <= now.earliest)
            .then_some(ExpiryRule { age_ms: self.settings.expiry_ms, now: now.earliest })
    }

    /// Gives up the open records that a scan has found expired. Members keep those that they hold.
    pub fn expire(&mut self, found: &Expiries, now: Now) {
        self.expiry.is_used |= found.next.is_some() || !found.expired.is_empty();
        if found.age_ms != self.settings.expiry_ms {
            return self.expiry.check_all();
        }
        self.expiry.note(found.next.unwrap_or(NEVER));
        for offsets in found.expired.iter().flat_map(|it| self.expiry.redriven.gaps(it)).collect::<Vec<_>>() {
            for (piece, state) in self.pieces(&offsets) {
                match state {
                    State::Available { count } | State::Waiting { count, .. }
                        if !self.is_full() || self.is_entry(&piece) =>
                    {
                        self.unstored.is_urgent = true;
                        self.give_up(piece, count, Cause::Expired);
                    }
                    State::Dying { .. } | State::Cancelled => {}
                    _ => self.expiry.note(now.earliest),
                }
            }
        }
    }

    /// Gives up expired records that were acquired and not sent.
    pub fn expire_unsent(&mut self, member: &str, offsets: &Range<Offset>) {
        for offsets in self.expiry.redriven.gaps(offsets).collect::<Vec<_>>() {
            self.give_up_unsent(member, &offsets, Cause::Expired);
        }
    }

    /// Begins a sweep if one is due. Returns the offset at which it ends.
    pub fn begin_sweep(&mut self, now: Now) -> Option<Offset> {
        self.due_expiry(now)?;
        self.expiry.since_sweep = NEVER;
        Some(self.end)
    }

    /// Returns the first of these records that a sweep has to look at.
    pub fn next_to_sweep(&self, offsets: &Range<Offset>) -> Option<Offset> {
        let mut open = self.open.overlapping(offsets);
        let (piece, _) = open.find(|(_, state)| !matches!(state, State::Dying { .. } | State::Cancelled))?;
        Some(piece.start.max(offsets.start))
    }

    /// Notes that [`Self::expire`] has got the times of all records of the sweep.
    pub const fn finish_sweep(&mut self) {
        self.expiry.earliest = self.expiry.since_sweep;
    }

    /// Frees the memory of records that have ended without a delivery.
    pub(super) fn tidy_expired(&mut self) {
        let (open, mut redriven) = (&self.open, RangeSet::new());
        for offsets in self.expiry.redriven.iter() {
            redriven.extend(open.overlapping(offsets).map(|(piece, _)| common(piece, offsets)));
        }
        self.expiry.redriven = redriven;
        if self.expiry.is_used {
            self.batch_ends.retain(|end| self.available.contains(&end.plus(-1)));
        }
    }
}

//! What the plugins of a view do to the records of a queue besides changing them: they fail on some, and delay others.
//!
//! The queue learns of this only when the plugins run: for a member that holds the records, or for their dead letters.

use super::{Cause, Deliveries, State, When};
use millrace_coordinator::runtime::machine::Now;
use millrace_model::Offset;
use std::ops::Range;

impl Deliveries {
    /// Returns the records among these that a member holds, with the number of their deliveries before this one.
    fn unsent(&self, member: &str, offsets: &Range<Offset>) -> Vec<(Range<Offset>, i16)> {
        let held = self.held(offsets, |holder, _| holder == member);
        held.into_iter().map(|(range, count)| (range, count - 1)).collect()
    }

    /// Gives up records that were acquired and cannot be sent.
    pub fn give_up_unsent(&mut self, member: &str, offsets: &Range<Offset>, cause: Cause) {
        for (range, count) in self.unsent(member, offsets) {
            self.unstored.is_urgent = true;
            self.give_up(range, count, cause);
        }
    }

    /// Ends a record that was given up before the view ran, and that the view leaves out. It is no job of this queue.
    pub fn discard_hidden(&mut self, offset: Offset) {
        if matches!(self.open.get(&offset), Some(State::Dying { .. })) {
            self.set(offset..offset.next(), None);
        }
    }

    /// Takes back an acquired record to which the view has given a time, unless that has come. A record waits only
    /// once, because a plugin that adds a delay to the present time names a later one in each run.
    pub fn postpone(&mut self, member: &str, offset: Offset, when: When, now: Now) {
        let (offsets, start) = (offset..offset.next(), self.start());
        if start > Offset::ZERO {
            self.postponed.remove(Offset::ZERO..start);
        }
        let Some((_, count)) = self.unsent(member, &offsets).pop() else { return };
        match when {
            _ if count > 0 || self.postponed.contains(&offset) => self.postponed.remove(offsets),
            When::At(due) if due > now.earliest => {
                self.postponed.insert(offsets.clone());
                self.set(offsets, Some(State::Waiting { count, due }));
            }
            When::At(_) | When::AtOnce => {}
            When::Never => self.give_up_unsent(member, &offsets, Cause::InvalidTime),
        }
    }
}

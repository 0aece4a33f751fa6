//! The ends of deliveries: acknowledgements, locks that expire, members that go.

use super::{Cause, Deliveries, State, length};
use crate::QueueError;
use millrace_coordinator::runtime::machine::{Now, Tick};
use millrace_model::Offset;
use std::ops::Range;
use std::sync::Arc;

const GAP: i8 = 0;
pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;
pub(super) const RENEW: i8 = 4;

/// What a member says about consecutive records.
#[derive(Clone, Debug)]
pub struct Acknowledgement {
    /// The offset of the first one.
    pub first: Offset,
    /// The offset of the last one.
    pub last: Offset,
    /// One type for all records, or one for each: 0 there is no record, 1 accept, 2 release, 3 reject, 4 renew the lock.
    pub types: Vec<i8>,
}

impl Acknowledgement {
    /// Checks the form of the acknowledgements for one partition.
    ///
    /// # Errors
    /// Fails with [`QueueError::Invalid`].
    pub fn check(all: &[Self], may_renew: bool) -> Result<(), QueueError> {
        let (highest, mut previous) = (if may_renew { RENEW } else { REJECT }, Offset::new(-1));
        for Self { first, last, types } in all {
            let has_one_each = || last.get().checked_sub(first.get()) == i64::try_from(types.len() - 1).ok();
            let fault = match types.len() {
                _ if first > last || *first < previous => "The offsets of the acknowledgements are not in order.",
                0 => "An acknowledgement has no type.",
                2.. if !has_one_each() => "An acknowledgement must have one type, or one for each of its offsets.",
                _ if types.iter().any(|it| !(GAP..=highest).contains(it)) => {
                    "The type of an acknowledgement is not allowed."
                }
                _ => {
                    previous = *last;
                    continue;
                }
            };
            return Err(QueueError::Invalid(fault));
        }
        Ok(())
    }

    fn offsets(&self) -> Range<Offset> {
        self.first..Offset::new(self.last.get().saturating_add(1))
    }

    /// Returns the consecutive offsets that have the same type.
    fn runs(&self) -> impl Iterator<Item = (Range<Offset>, i8)> {
        let mut start = self.first;
        self.types.chunk_by(i8::eq).map(move |run| {
            let end = if run.len() == self.types.len() { self.offsets().end } else { start.plus(run.len() as i64) };
            (std::mem::replace(&mut start, end)..end, run.first().copied().unwrap_or_default())
        })
    }
}

impl Deliveries {
    /// Applies the checked acknowledgements of a member, or none of them. As in Kafka, offsets before the start are ignored.
    pub fn acknowledge(&mut self, member: &str, all: &[Acknowledgement], now: Now) -> Result<(), QueueError> {
        let (start, mut previous_end) = (self.start(), Offset::new(i64::MIN));
        for (one, offsets) in all.iter().map(|it| (it, it.offsets())).filter(|(_, offsets)| offsets.end > start) {
            if std::mem::replace(&mut previous_end, offsets.end) > offsets.start {
                return Err(QueueError::NotHeld("A record is acknowledged twice."));
            }
            self.check_held(member, &(offsets.start.max(start)..offsets.end), start)?;
            if one.types.contains(&RENEW) && !self.settings.may_renew {
                return Err(QueueError::NotHeld("Renewing acquisition locks is not enabled for the group."));
            }
        }
        for (offsets, kind) in
            all.iter().flat_map(Acknowledgement::runs).filter(|(it, _)| it.end > start && !it.is_empty())
        {
            for (range, state) in self.pieces(&offsets) {
                let State::Held { count, member, .. } = state else { continue };
                if matches!(kind, ACCEPT | REJECT) {
                    self.finished += length(&range);
                }
                match kind {
                    GAP | ACCEPT => self.set(range, None),
                    RELEASE => self.fail(range, count, Some(now)),
                    REJECT => self.give_up(range, count, Cause::Rejected),
                    _ => self.renew(&member, &range, now),
                }
                self.unstored.is_urgent |= kind != RENEW;
            }
        }
        Ok(())
    }

    fn check_held(&self, member: &str, offsets: &Range<Offset>, start: Offset) -> Result<(), QueueError> {
        if offsets.end > self.delivered_end && self.delivered_end > start {
            return Err(QueueError::Invalid("The last offset of an acknowledgement is past the acquired records."));
        }
        let is_held = |state: &State| matches!(state, State::Held { member: holder, .. } if **holder == *member);
        if offsets.is_empty()
            || self.open.gaps(offsets).next().is_some()
            || !self.open.overlapping(offsets).all(|(_, it)| is_held(it))
        {
            return Err(QueueError::NotHeld(
                "The member does not hold the record. Its acquisition lock may have expired.",
            ));
        }
        Ok(())
    }

    /// Ends a delivery without success. The backoff begins at `now`; without it there is none.
    fn fail(&mut self, range: Range<Offset>, count: i16, now: Option<Now>) {
        self.unstored.is_urgent = true;
        match now.filter(|_| self.settings.backoff_ms > 0) {
            _ if count >= self.settings.delivery_limit => {
                self.finished += length(&range);
                self.give_up(range, count, Cause::Exhausted);
            }
            Some(now) => {
                // The clock is cut to milliseconds, and no backoff may be shorter than it is set.
                let due = now.wall.plus_ms(self.backoff_ms(count) + 1);
                self.set(range, Some(State::Waiting { count, due }));
            }
            None => self.set(range, Some(State::Available { count })),
        }
    }

    /// Returns the first backoff, or, if there is a longer one, one that doubles with each delivery and varies by a fifth.
    fn backoff_ms(&mut self, count: i16) -> i64 {
        let (first, longest) = (self.settings.backoff_ms, self.settings.longest_backoff_ms);
        if longest <= first {
            return first;
        }
        let doubled = first.saturating_mul(1 << (count - 1).clamp(0, 40));
        let (least, most) =
            (doubled.min(longest - longest / 5).max(first), doubled.saturating_add(doubled / 5).min(longest));
        self.jitter = self.jitter.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        least + (self.jitter >> 24) as i64 % (most - least + 1)
    }

    /// Ends no backoff later than one that begins now. The settings may have changed, or the clock was ahead.
    pub fn shorten_backoffs(&mut self, now: Now) {
        let due = now.wall.plus_ms(self.settings.backoff_ms.max(self.settings.longest_backoff_ms) + 1);
        let late = self.open.iter().filter_map(|(range, state)| match *state {
            _ if self.delayed.contains(&range.start) => None,
            State::Waiting { count: count @ 1.., due: present } if present > due => Some((range.clone(), count)),
            _ => None,
        });
        for (range, count) in late.collect::<Vec<_>>() {
            self.set(range, Some(State::Waiting { count, due }));
        }
    }

    pub(super) fn give_up(&mut self, range: Range<Offset>, count: i16, cause: Cause) {
        let has_dead_letters = self.settings.dead_letters.is_some();
        self.counts.dead += if has_dead_letters { 0 } else { length(&range) };
        self.set(range, has_dead_letters.then_some(State::Dying { count, cause }));
    }

    /// Returns the held records for which `is_meant` is true, given the member and the end of the lock.
    pub(super) fn held(
        &self,
        within: &Range<Offset>,
        is_meant: impl Fn(&str, Tick) -> bool,
    ) -> Vec<(Range<Offset>, i16)> {
        let held = self.open.overlapping(within).filter_map(|(range, state)| match state {
            State::Held { count, member, until } if is_meant(member, *until) => {
                Some((super::common(range, within), *count))
            }
            _ => None,
        });
        held.collect()
    }

    pub(super) fn expire_locks(&mut self, now: Now) {
        for (range, count) in self.held(&(Offset::ZERO..self.end), |_, until| until <= now.tick) {
            self.fail(range, count, Some(now));
        }
        let ends =
            self.open.iter().filter_map(|(_, it)| if let State::Held { until, .. } = it { Some(*until) } else { None });
        self.next_expiry = ends.min().unwrap_or(Tick::MAX);
    }

    /// Restarts the locks that a member has on these records.
    pub fn renew(&mut self, member: &Arc<str>, offsets: &Range<Offset>, now: Now) {
        let until = now.tick.saturating_add(self.settings.lock.as_millis() as u64);
        for (range, count) in self.held(offsets, |holder, _| *holder == **member) {
            self.set(range, Some(State::Held { count, member: Arc::clone(member), until }));
        }
    }

    /// Returns true if a member has a lock on any record.
    pub fn has_locks(&self, member: &str) -> bool {
        self.counts.held > 0 && self.held_by(member, &(Offset::ZERO..self.end)).next().is_some()
    }

    /// Takes back all records of a member. Their deliveries do not count.
    pub fn withdraw_all(&mut self, member: &str) {
        self.withdraw(member, &(Offset::ZERO..self.end), true);
    }

    /// Ends the deliveries to a member that has gone. It may never have seen the records, so a first delivery has no backoff.
    /// Later ones do, or workers that crash in an outage would use them all up at once.
    pub fn release_all(&mut self, member: &str, now: Now) {
        for (range, count) in self.held(&(Offset::ZERO..self.end), |holder, _| holder == member) {
            self.fail(range, count, (count > 1).then_some(now));
        }
    }

    /// Returns the offsets among these that a member holds.
    pub fn held_by(&self, member: &str, offsets: &Range<Offset>) -> impl Iterator<Item = Range<Offset>> + use<> {
        self.held(offsets, |holder, _| holder == member).into_iter().map(|(range, _)| range)
    }

    /// Takes back records that were acquired and not sent. If they do not exist for the group, they are done with.
    pub fn withdraw(&mut self, member: &str, offsets: &Range<Offset>, exist: bool) {
        for (range, count) in self.held(offsets, |holder, _| holder == member) {
            self.set(range, exist.then_some(State::Available { count: count - 1 }));
        }
    }
}

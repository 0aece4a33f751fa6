//! Converts between the deliveries and the state that the share coordinator stores.
//!
//! The stored batches cover all offsets from the start to the end. Locks are not stored, so a delivery that a failover interrupts does
//! not count. A gap between batches, which Kafka leaves for such records, is available.

use super::expiry::Expiry;
use super::{Cause, Counts, Deliveries, State, common};
use crate::timetable::Timetable;
use millrace_config::kafka_keys::QueueSettings;
use millrace_coordinator::runtime::machine::Tick;
use millrace_coordinator::share_state::ShareState;
use millrace_coordinator::share_state::delivery::{ACKNOWLEDGED, ARCHIVED, ARCHIVING, AVAILABLE};
use millrace_model::{Offset, Timestamp};
use millrace_protocol::queues::{Progress, StateBatch};
use rangemap::{RangeMap, RangeSet};
use std::ops::Range;

/// As the `due` of a batch that is being archived, it says that the records have expired. As that of an archived one,
/// it says that they were cancelled. A stored batch without this mark, such as Kafka's, has 0 there.
const ENDED_EARLY: i64 = 1;

/// What the share coordinator does not have yet.
#[derive(Debug, Default)]
pub(crate) struct Unstored {
    pub(super) offsets: RangeSet<Offset>,
    /// True if it should get it at once. Otherwise a new leader would only come to the same result again.
    pub(super) is_urgent: bool,
}

impl Deliveries {
    /// Continues with a stored state. What that says about offsets from `log_end` on belonged to records that the log has lost.
    pub fn restore(stored: &ShareState, settings: QueueSettings, log_end: Offset, seed: u64) -> Self {
        let Progress { dead, deferred, deferred_from, released_time, released_offset, end, .. } = stored.progress;
        let ends = stored.batches.iter().map(|batch| batch.last_offset.saturating_add(1));
        let stored_end = Offset::new(ends.fold(stored.start.max(end), i64::max));
        let known = Offset::new(stored.start).min(log_end)..stored_end.min(log_end);
        let released = (Timestamp::new(released_time), Offset::new(released_offset));
        let mut deliveries = Self {
            settings,
            timetable: Timetable::new(released, Offset::new(deferred_from).min(log_end), deferred)
                .with_end(stored.progress.deferred_until),
            open: RangeMap::new(),
            end: known.end,
            delivered_end: known.end,
            counts: Counts { dead, ..Counts::default() },
            finished: 0,
            available: RangeSet::new(),
            dying: RangeSet::new(),
            dues: <_>::default(),
            next_expiry: Tick::MAX,
            batch_ends: <_>::default(),
            unstored: Unstored::default(),
            delayed: RangeSet::new(),
            postponed: RangeSet::new(),
            refused: RangeSet::new(),
            order: None,
            expiry: Expiry::new(true),
            wanted_end: Offset::ZERO,
            jitter: seed,
        };
        deliveries.set(known.clone(), Some(State::Available { count: 0 }));
        let mut redriven = RangeSet::new();
        for batch in &stored.batches {
            let offsets = Offset::new(batch.first_offset)..Offset::new(batch.last_offset.saturating_add(1));
            let offsets = common(&offsets, &known);
            deliveries.set(offsets.clone(), deliveries.state_of(batch));
            deliveries.restore_refused(batch, offsets.clone());
            if batch.is_redriven && !offsets.is_empty() {
                redriven.insert(offsets.clone());
            }
            if batch.is_delay && !offsets.is_empty() {
                deliveries.delayed.insert(offsets);
            }
        }
        deliveries.unstored = Unstored { offsets: RangeSet::new(), is_urgent: known.end.get() != end };
        deliveries.expiry = Expiry::new(deliveries.open.is_empty());
        deliveries.expiry.redriven = redriven;
        deliveries.apply_order();
        deliveries
    }

    fn state_of(&self, batch: &StateBatch) -> Option<State> {
        let count = batch.delivery_count.max(0);
        Some(match batch.delivery_state {
            ARCHIVED if batch.due == ENDED_EARLY => State::Cancelled,
            ARCHIVING if batch.due == ENDED_EARLY => State::Dying { count, cause: Cause::Expired },
            ACKNOWLEDGED | ARCHIVED => return None,
            ARCHIVING if count == 0 => State::Dying { count, cause: Cause::InvalidTime },
            ARCHIVING if count >= self.settings.delivery_limit => State::Dying { count, cause: Cause::Exhausted },
            ARCHIVING => State::Dying { count, cause: Cause::Rejected },
            _ if batch.due > 0 => State::Waiting { count, due: Timestamp::new(batch.due) },
            _ => State::Available { count },
        })
    }

    /// Returns true if a change has to be stored at once.
    pub const fn must_store(&self) -> bool {
        self.unstored.is_urgent
    }

    /// Has the state stored at once.
    pub const fn store_at_once(&mut self) {
        self.unstored.is_urgent = true;
    }

    /// Returns true if the stored state differs.
    pub fn has_unstored(&self) -> bool {
        self.unstored.is_urgent || !self.unstored.offsets.is_empty()
    }

    /// Returns the change since the last call, without epochs, sequence number and loss. If it cannot be stored, the
    /// caller must hand the second value to [`Self::not_stored`].
    pub fn take_change(&mut self) -> (ShareState, Unstored) {
        self.trim_refused();
        let (unstored, known) = (std::mem::take(&mut self.unstored), self.start()..self.end);
        let mut batches = Vec::<StateBatch>::new();
        for range in unstored.offsets.iter().map(|range| common(range, &known)).filter(|range| !range.is_empty()) {
            for (piece, state) in self.open.overlapping(&range) {
                batches.extend(self.open_batches(&common(piece, &range), state));
            }
            let done = self.open.gaps(&range).flat_map(|gap| split(&gap, &self.refused));
            batches.extend(done.map(|(offsets, is_refused)| match is_refused {
                true => StateBatch { delivery_state: ARCHIVED, delivery_count: 0, ..batch(&offsets, None) },
                false => batch(&offsets, None),
            }));
        }
        batches.iter_mut().for_each(|it| it.is_delay = self.delayed.contains(&Offset::new(it.first_offset)));
        let (Counts { available, held, waiting, dying, dead, cancelled }, deferred) =
            (self.counts, self.timetable.len());
        let complete = super::length(&known) - available - held - waiting - dying - deferred + cancelled;
        let (time, offset) = self.timetable.released();
        let progress = Progress {
            sequence: 0,
            end: self.end.get(),
            dead,
            deferred,
            deferred_from: self.timetable.first().min(self.end).get(),
            released_time: time.get(),
            released_offset: offset.get(),
            deferred_until: self.timetable.stored_end(),
            unstored_loss: 0,
        };
        let (start, complete) = (known.start.get(), i32::try_from(complete.max(0)).unwrap_or(i32::MAX));
        (ShareState { start, complete, batches, progress, ..ShareState::default() }, unstored)
    }

    /// Returns the batches for open records that have the same state.
    fn open_batches(&self, offsets: &Range<Offset>, state: &State) -> Vec<StateBatch> {
        let mut batches = Vec::new();
        for (part, is_redriven) in split(offsets, &self.expiry.redriven) {
            for (part, is_refused) in split(&part, &self.refused) {
                batches.push(StateBatch { is_redriven, is_refused, ..batch(&part, Some(state)) });
            }
        }
        batches
    }

    /// Returns about how many batches the open records need. An entry needs several if a redrive has opened a part of it.
    pub(super) fn stored_entries(&self) -> i64 {
        let is_inside =
            |offset: &Offset| self.open.get_key_value(offset).is_some_and(|(entry, _)| entry.start < *offset);
        let splits = self.expiry.redriven.iter().flat_map(|it| [it.start, it.end]).filter(is_inside).count();
        (self.open.len() + splits) as i64
    }

    /// Makes the next change include one that may not have been stored.
    pub fn not_stored(&mut self, unstored: Unstored) {
        self.unstored.offsets.extend(unstored.offsets);
        self.unstored.is_urgent = true;
    }
}

/// Divides offsets into ranges, each with true if it is in the set.
fn split(offsets: &Range<Offset>, set: &RangeSet<Offset>) -> Vec<(Range<Offset>, bool)> {
    let inside = set.overlapping(offsets).map(|range| (common(range, offsets), true));
    inside.chain(set.gaps(offsets).map(|range| (range, false))).collect()
}

fn batch(offsets: &Range<Offset>, state: Option<&State>) -> StateBatch {
    let (delivery_state, delivery_count, due) = match state {
        None => (ACKNOWLEDGED, 1, 0),
        Some(State::Available { count }) => (AVAILABLE, *count, 0),
        Some(State::Held { count, .. }) => (AVAILABLE, count - 1, 0),
        Some(State::Waiting { count, due }) => (AVAILABLE, *count, due.get()),
        Some(State::Dying { count, cause: Cause::Expired }) => (ARCHIVING, *count, ENDED_EARLY),
        Some(State::Dying { count, .. }) => (ARCHIVING, *count, 0),
        Some(State::Cancelled) => (ARCHIVED, 0, ENDED_EARLY),
    };
    StateBatch {
        first_offset: offsets.start.get(),
        last_offset: offsets.end.get() - 1,
        delivery_state,
        delivery_count,
        due,
        is_delay: false,
        is_redriven: false,
        is_refused: false,
    }
}

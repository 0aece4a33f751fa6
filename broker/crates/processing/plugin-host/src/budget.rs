//! The memory that all instances share, and the idle instances that give it back when others need it.
//!
//! A call that finds too little memory makes a [`Reservation`]. The memory of instances that end goes to the oldest reservation, so
//! later calls cannot take it first. Memory that is free stays open to all, so a large reservation does not hold up small calls.

use millrace_model::lock;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

/// A share may have this many times the memory that remains free. So it gets three quarters of what the other shares leave.
const SHARE_TO_FREE: u64 = 3;

/// The memory budget that all instances share, or the share of some of them.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    used: AtomicU64,
    limit: u64,
    /// The idle instances of each attachment.
    idle: Mutex<Vec<Weak<dyn Reclaim>>>,
    /// The budget of which this is a share.
    whole: Option<Arc<Self>>,
    queue: Mutex<ReservationQueue>,
}

/// The reservations that are not complete, oldest first.
#[derive(Debug, Default)]
struct ReservationQueue {
    /// The id of each, and the bytes that it still lacks.
    waiting: VecDeque<(u64, u64)>,
    next_id: u64,
    /// The number of reservations that became complete at the front of the queue.
    served: u64,
}

impl ReservationQueue {
    fn find(&self, id: u64) -> Option<(usize, u64)> {
        self.waiting.iter().enumerate().find_map(|(at, (other, missing))| (*other == id).then_some((at, *missing)))
    }
}

/// Memory that is set aside for one call. It counts as used, and what the call has not spent is given back with this value.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Arc<Budget>,
    id: u64,
    bytes: u64,
}

/// The idle instances of an attachment, as far as a budget needs them.
pub(crate) trait Reclaim: Send + Sync {
    /// Returns the bytes of linear memory that they use.
    fn memory(&self) -> u64;

    /// Drops one of them. Returns false if there is none.
    fn drop_one(&self) -> bool;
}

impl Budget {
    pub(crate) fn new(limit: u64) -> Self {
        Self { limit, ..Self::default() }
    }

    /// Creates a share. It cannot use up the whole, so smaller shares can still begin and grow.
    pub(crate) fn share(self: &Arc<Self>) -> Self {
        Self { whole: Some(Arc::clone(self)), ..Self::new(self.limit) }
    }

    pub(crate) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    pub(crate) const fn limit(&self) -> u64 {
        self.limit
    }

    /// Takes memory from the budget. If there is too little, idle instances are dropped until there is enough.
    pub(crate) fn take(&self, bytes: u64) -> bool {
        if let Some(whole) = &self.whole {
            let free = whole.limit.saturating_sub(whole.used().saturating_add(bytes));
            let is_taken = self.used().saturating_add(bytes) <= free.saturating_mul(SHARE_TO_FREE) && whole.take(bytes);
            self.used.fetch_add(if is_taken { bytes } else { 0 }, Ordering::Relaxed);
            return is_taken;
        }
        while !self.take_free(bytes) {
            if bytes > self.limit || !self.drop_idle() {
                return false;
            }
        }
        true
    }

    fn take_free(&self, bytes: u64) -> bool {
        let more = |used: u64| used.checked_add(bytes).filter(|&used| used <= self.limit);
        self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more).is_ok()
    }

    /// Adds a reservation to the end of the queue.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: u64) -> Reservation {
        let mut queue = lock(&self.queue);
        let id = queue.next_id;
        queue.next_id += 1;
        queue.waiting.push_back((id, bytes));
        Reservation { budget: Arc::clone(self), id, bytes }
    }

    /// Returns a number that grows whenever the queue of reservations advances.
    pub(crate) fn served(&self) -> u64 {
        lock(&self.queue).served
    }

    /// Gives memory to the oldest reservations, and frees what they do not need.
    pub(crate) fn hand_over(&self, mut bytes: u64) {
        let mut queue = lock(&self.queue);
        while let Some((_, missing)) = queue.waiting.front_mut() {
            let part = bytes.min(*missing);
            *missing -= part;
            bytes -= part;
            if *missing > 0 {
                break;
            }
            queue.waiting.pop_front();
            queue.served += 1;
        }
        self.give(bytes);
    }

    /// Frees memory for anybody.
    pub(crate) fn give(&self, bytes: u64) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
        self.whole.iter().for_each(|whole| whole.give(bytes));
    }

    /// Lets the budget drop these idle instances, as long as they exist.
    pub(crate) fn reclaim_from(&self, instances: Weak<dyn Reclaim>) {
        let mut idle = lock(&self.idle);
        idle.retain(|other| other.strong_count() > 0);
        idle.push(instances);
    }

    /// Drops an idle instance of the attachment whose idle instances use most memory. Returns false if there is none.
    pub(crate) fn drop_idle(&self) -> bool {
        let mut all = self.idle_instances();
        all.sort_by_cached_key(|instances| Reverse(instances.memory()));
        all.iter().any(|instances| instances.drop_one())
    }

    fn idle_instances(&self) -> Vec<Arc<dyn Reclaim>> {
        lock(&self.idle).iter().filter_map(Weak::upgrade).collect()
    }
}

impl Reservation {
    /// Takes the missing bytes if they are free, or if dropping idle instances frees them. Returns true if the reservation is complete.
    pub(crate) fn try_complete(&self) -> bool {
        let budget = &self.budget;
        loop {
            let mut queue = lock(&budget.queue);
            let Some((at, missing)) = queue.find(self.id) else { return true };
            if budget.take_free(missing) {
                queue.waiting.remove(at);
                queue.served += u64::from(at == 0);
                return true;
            }
            drop(queue);
            // Other attachments keep their instances as long as dropping them would not help.
            let idle: u64 = budget.idle_instances().iter().map(|instances| instances.memory()).sum();
            if budget.limit.saturating_sub(budget.used()) + idle < missing || !budget.drop_idle() {
                return false;
            }
        }
    }

    /// Takes memory from a complete reservation, and from the budget what exceeds it. Takes nothing if there is too little.
    pub(crate) fn spend(&mut self, bytes: u64) -> bool {
        let is_taken = self.budget.take(bytes.saturating_sub(self.bytes));
        if is_taken {
            self.bytes = self.bytes.saturating_sub(bytes);
        }
        is_taken
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut queue = lock(&self.budget.queue);
        let waiting = queue.find(self.id).and_then(|(at, _)| queue.waiting.remove(at));
        self.budget.give(self.bytes - waiting.map_or(0, |(_, missing)| missing));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_gets_three_quarters_of_what_the_others_leave() {
        let whole = Arc::new(Budget::new(64));
        let shares = [(); 3].map(|()| whole.share());
        assert_eq!(shares.each_ref().map(|share| (0..).take_while(|_| share.take(1)).count()), [48, 12, 3]);
        shares[0].give(48);
        assert_eq!((whole.used(), shares[0].used()), (15, 0));
    }

    #[test]
    fn the_memory_of_instances_that_end_goes_to_the_oldest_reservation() {
        let budget = Arc::new(Budget::new(24));
        assert!(budget.take(24));
        let (mut first, second) = (budget.reserve(13), budget.reserve(4));
        budget.hand_over(8);
        assert!(!budget.take(1) && !second.try_complete() && !first.try_complete(), "nobody overtakes the first");
        budget.hand_over(8);
        assert!(first.try_complete() && !second.try_complete());
        assert!(!first.spend(14) && first.spend(12));
        drop((first, second));
        assert_eq!(budget.used(), 8 + 12);
    }

    #[test]
    fn a_reservation_that_waits_leaves_the_free_memory_to_smaller_calls() {
        let budget = Arc::new(Budget::new(24));
        assert!(budget.take(16));
        let (large, small) = (budget.reserve(16), budget.reserve(4));
        assert!(!large.try_complete() && small.try_complete() && budget.take(4));
        assert_eq!(budget.served(), 0, "calls that overtake do not prolong the wait");
    }
}

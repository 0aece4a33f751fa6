//! The memory that all instances share, and the idle instances that give it back when others need it.
//!
//! Instances take memory through the [`Share`] of their tenant. A user whose plugins are alone on the node may have all of it.
//! Otherwise it leaves a quarter, and a long call gives way if a tenant that has less than an equal part waits.
//!
//! A call that finds too little memory makes a [`Reservation`]. The memory of instances that end goes to the oldest reservation, so
//! later calls cannot take it first. Memory that is free stays open to all, so a large reservation does not hold up small calls.

use millrace_model::lock;
use millrace_shares::Tenant;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

/// A connector may have this many times the memory that remains free. So it gets three quarters of what the others leave.
const CONNECTOR_TO_FREE: u64 = 3;

/// Whose instances a budget has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holders {
    /// Their instances can be dropped, and their calls repeated.
    Plugins,
    /// They keep their memory, so a reserve must stay free even while a user is alone.
    Connectors,
}

/// The memory budget that all instances share.
#[derive(Debug)]
pub(crate) struct Budget {
    holders: Holders,
    used: AtomicU64,
    limit: u64,
    /// The share of each tenant that has an attachment or an instance.
    shares: Mutex<Vec<(Tenant, Weak<Share>)>>,
    idle: Mutex<Vec<IdleOfAttachment>>,
    /// How often it has wanted to drop an idle instance. This is the clock for their ages, which costs a call only a read.
    round: AtomicU64,
    queue: Mutex<ReservationQueue>,
}

/// The idle instances of an attachment, and the share from which they have their memory.
type IdleOfAttachment = (Weak<Share>, Weak<dyn Reclaim>);

/// The part of a budget that a tenant uses, or one of its connectors.
#[derive(derive_more::Debug)]
#[debug("Share({used:?})")]
pub(crate) struct Share {
    budget: Arc<Budget>,
    tenant: Tenant,
    used: AtomicU64,
    /// The share of the tenant, if this is that of a connector.
    parent: Option<Arc<Self>>,
}

/// The reservations that are not complete, oldest first.
#[derive(Debug, Default)]
struct ReservationQueue {
    waiting: VecDeque<Shortfall>,
    next_id: u64,
    /// The number of reservations that became complete at the front of the queue.
    served: u64,
}

/// The bytes that a reservation still lacks.
#[derive(Debug)]
struct Shortfall {
    id: u64,
    share: Arc<Share>,
    missing: u64,
}

impl ReservationQueue {
    fn find(&self, id: u64) -> Option<(usize, u64)> {
        self.waiting.iter().enumerate().find_map(|(at, other)| (other.id == id).then_some((at, other.missing)))
    }
}

/// Memory that is set aside for one call. It counts as used, and what the call has not spent is given back with this value.
#[derive(Debug)]
pub(crate) struct Reservation {
    share: Arc<Share>,
    id: u64,
    bytes: u64,
}

/// The idle instances of an attachment, as far as a budget needs them.
pub(crate) trait Reclaim: Send + Sync {
    /// Returns the bytes of linear memory that they use.
    fn memory(&self) -> u64;

    /// Returns the [round](Budget::round) since which the first of them is idle.
    fn idle_since(&self) -> u64;

    /// Drops the first of them. Returns false if there is none.
    fn drop_one(&self) -> bool;
}

impl Budget {
    pub(crate) fn new(holders: Holders, limit: u64) -> Arc<Self> {
        let (used, shares, idle, queue) = Default::default();
        Arc::new(Self { holders, used, limit, shares, idle, round: AtomicU64::new(0), queue })
    }

    /// Returns the share of the current tenant.
    pub(crate) fn share(self: &Arc<Self>) -> Arc<Share> {
        let tenant = Tenant::current();
        let mut shares = lock(&self.shares);
        shares.retain(|(_, share)| share.strong_count() > 0);
        let known = shares.iter().find(|(other, _)| *other == tenant).and_then(|(_, share)| share.upgrade());
        known.unwrap_or_else(|| {
            let used = AtomicU64::new(0);
            let share = Arc::new(Share { budget: Arc::clone(self), tenant: tenant.clone(), used, parent: None });
            shares.push((tenant, Arc::downgrade(&share)));
            share
        })
    }

    pub(crate) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    pub(crate) const fn limit(&self) -> u64 {
        self.limit
    }

    /// Returns a number that grows whenever an idle instance is dropped for another one.
    pub(crate) fn round(&self) -> u64 {
        self.round.load(Ordering::Relaxed)
    }

    /// Drops the instance that has been idle for longest. Of equally old ones, it takes that of the attachment whose idle instances
    /// use most memory. Returns false if there is none.
    fn drop_oldest(&self, mut all: Vec<Arc<dyn Reclaim>>) -> bool {
        self.round.fetch_add(1, Ordering::Relaxed);
        // On a node with thousands of attachments, most have no instance.
        all.retain(|instances| instances.memory() > 0);
        all.sort_by_cached_key(|instances| (instances.idle_since(), Reverse(instances.memory())));
        all.iter().any(|instances| instances.drop_one())
    }

    /// Returns a number that grows whenever the queue of reservations advances.
    pub(crate) fn served(&self) -> u64 {
        lock(&self.queue).served
    }

    /// Returns what each tenant would have if all had the same.
    fn equal_part(&self) -> u64 {
        let tenants = lock(&self.shares).iter().filter(|(_, share)| share.strong_count() > 0).count();
        self.limit / tenants.max(1) as u64
    }

    const fn name(&self) -> &'static str {
        match self.holders {
            Holders::Plugins => "plugin-memory-bytes",
            Holders::Connectors => "connector-memory-bytes",
        }
    }
}

impl Share {
    /// Creates the share of one connector of the tenant. It cannot use up the budget, so smaller ones can still begin and grow.
    pub(crate) fn of_connector(self: Arc<Self>) -> Self {
        let budget = Arc::clone(&self.budget);
        Self { budget, tenant: self.tenant.clone(), used: AtomicU64::new(0), parent: Some(self) }
    }

    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns the most bytes that the tenant may have now.
    pub(crate) fn limit(&self) -> u64 {
        let Self { budget, tenant, .. } = self;
        match (&self.parent, budget.holders) {
            (Some(parent), _) => parent.limit(),
            _ if !tenant.is_user() => budget.limit,
            (None, Holders::Connectors) => tenant.share_of(budget.limit, budget.used().saturating_sub(self.used())),
            _ if budget.equal_part() == budget.limit => tenant.quota_of(budget.limit).unwrap_or(budget.limit),
            // What others have does not count, because it may be in idle instances.
            _ => tenant.share_of(budget.limit, 0),
        }
    }

    fn room(&self) -> u64 {
        self.limit().saturating_sub(self.used())
    }

    /// Takes memory. If there is too little, idle instances are dropped until there is enough.
    pub(crate) fn take(&self, bytes: u64) -> bool {
        if let Some(parent) = &self.parent {
            let free = self.budget.limit.saturating_sub(self.budget.used().saturating_add(bytes));
            let is_small = self.used().saturating_add(bytes) <= free.saturating_mul(CONNECTOR_TO_FREE);
            let is_taken = is_small && parent.take(bytes);
            self.used.fetch_add(if is_taken { bytes } else { 0 }, Ordering::Relaxed);
            return is_taken;
        }
        while !self.take_free(bytes) {
            if bytes > self.limit() || !self.budget.drop_oldest(self.reclaimable_for(bytes)) {
                self.tenant.note_shortage(self.budget.name());
                return false;
            }
        }
        true
    }

    fn take_free(&self, bytes: u64) -> bool {
        let budget = &self.budget;
        let more = |used: u64| used.checked_add(bytes).filter(|&used| used <= budget.limit);
        let is_taken =
            bytes <= self.room() && budget.used.try_update(Ordering::Relaxed, Ordering::Relaxed, more).is_ok();
        if is_taken {
            self.add(bytes);
        }
        is_taken
    }

    fn add(&self, bytes: u64) {
        self.tenant.note_taken(self.budget.name(), bytes);
        self.used.fetch_add(bytes, Ordering::Relaxed);
    }

    fn subtract(&self, bytes: u64) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
        match &self.parent {
            Some(parent) => parent.subtract(bytes),
            None => self.tenant.note_returned(self.budget.name(), bytes),
        }
    }

    /// Frees memory for anybody.
    pub(crate) fn give(&self, bytes: u64) {
        self.subtract(bytes);
        self.budget.used.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Gives memory to the oldest reservations whose tenants may have it, and frees what they do not need.
    pub(crate) fn hand_over(&self, mut bytes: u64) {
        self.subtract(bytes);
        let mut queue = lock(&self.budget.queue);
        let before = queue.waiting.len();
        queue.waiting.retain_mut(|shortfall| {
            let part = bytes.min(shortfall.missing).min(shortfall.share.room());
            shortfall.share.add(part);
            shortfall.missing -= part;
            bytes -= part;
            shortfall.missing > 0
        });
        queue.served += (before - queue.waiting.len()) as u64;
        self.budget.used.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Adds a reservation to the end of the queue.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: u64) -> Reservation {
        let mut queue = lock(&self.budget.queue);
        let id = queue.next_id;
        queue.next_id += 1;
        queue.waiting.push_back(Shortfall { id, share: Arc::clone(self), missing: bytes });
        Reservation { share: Arc::clone(self), id, bytes }
    }

    /// Returns true if this user has more than an equal part, while a tenant waits that would not.
    pub(crate) fn must_give_way(&self) -> bool {
        if !self.tenant.is_user() {
            return false;
        }
        let equal = self.budget.equal_part();
        let is_due =
            |other: &Shortfall| other.share.used() + other.missing <= equal && other.missing <= other.share.room();
        self.used() > equal && lock(&self.budget.queue).waiting.iter().any(is_due)
    }

    /// Lets the budget drop these idle instances, as long as they exist.
    pub(crate) fn reclaim_from(self: &Arc<Self>, instances: Weak<dyn Reclaim>) {
        let mut idle = lock(&self.budget.idle);
        idle.retain(|(_, other)| other.strong_count() > 0);
        idle.push((Arc::downgrade(self), instances));
    }

    /// Drops an idle instance of any tenant. Returns false if there is none.
    pub(crate) fn drop_idle(&self) -> bool {
        self.budget.drop_oldest(self.idle_instances(&|_| true))
    }

    /// Returns true if the user may not have so many further bytes, however many are free.
    fn is_over_limit(&self, bytes: u64) -> bool {
        self.tenant.is_user() && bytes > self.room()
    }

    /// Returns the idle instances whose end would help to get so many bytes. A user cannot end the few of a modest tenant.
    fn reclaimable_for(&self, bytes: u64) -> Vec<Arc<dyn Reclaim>> {
        let only_own = self.is_over_limit(bytes);
        let protected = if self.tenant.is_user() { self.budget.equal_part() / 4 } else { 0 };
        self.idle_instances(&|share| std::ptr::eq(share, self) || !only_own && share.used() > protected)
    }

    fn idle_instances(&self, is_chosen: &dyn Fn(&Self) -> bool) -> Vec<Arc<dyn Reclaim>> {
        let idle = lock(&self.budget.idle);
        let chosen = idle.iter().filter(|(share, _)| share.upgrade().is_some_and(|share| is_chosen(&share)));
        chosen.filter_map(|(_, instances)| instances.upgrade()).collect()
    }
}

impl Reservation {
    /// Takes the missing bytes if they are free, or if dropping idle instances frees them. Returns true if the reservation is complete.
    pub(crate) fn try_complete(&self) -> bool {
        let share = &self.share;
        loop {
            let mut queue = lock(&share.budget.queue);
            let Some((at, missing)) = queue.find(self.id) else { return true };
            if share.take_free(missing) {
                queue.waiting.remove(at);
                queue.served += u64::from(at == 0);
                return true;
            }
            drop(queue);
            // Other attachments keep their instances as long as dropping them would not help.
            let reclaimable = share.reclaimable_for(missing);
            let idle: u64 = reclaimable.iter().map(|instances| instances.memory()).sum();
            let free = share.budget.limit.saturating_sub(share.budget.used());
            let available = if share.is_over_limit(missing) { share.room() } else { free };
            if available + idle < missing || !share.budget.drop_oldest(reclaimable) {
                return false;
            }
        }
    }

    /// Takes memory from a complete reservation, and from the budget what exceeds it. Takes nothing if there is too little.
    pub(crate) fn spend(&mut self, bytes: u64) -> bool {
        let is_taken = self.share.take(bytes.saturating_sub(self.bytes));
        if is_taken {
            self.bytes = self.bytes.saturating_sub(bytes);
        }
        is_taken
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut queue = lock(&self.share.budget.queue);
        let waiting = queue.find(self.id).and_then(|(at, _)| queue.waiting.remove(at));
        self.share.give(self.bytes - waiting.map_or(0, |shortfall| shortfall.missing));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_shares::{Percentages, Tenants};

    fn share_of(budget: &Arc<Budget>, tenant: &Tenant) -> Arc<Share> {
        let _entered = tenant.enter();
        budget.share()
    }

    fn take_all(share: &Share) -> usize {
        (0..).take_while(|_| share.take(1)).count()
    }

    /// One idle instance.
    struct Idle(Arc<Share>, AtomicU64);

    impl Reclaim for Idle {
        fn memory(&self) -> u64 {
            self.1.load(Ordering::Relaxed)
        }

        fn idle_since(&self) -> u64 {
            0
        }

        fn drop_one(&self) -> bool {
            let bytes = self.1.swap(0, Ordering::Relaxed);
            self.0.hand_over(bytes);
            bytes > 0
        }
    }

    fn idle(share: &Arc<Share>, bytes: u64) -> Arc<Idle> {
        assert!(share.take(bytes));
        let idle = Arc::new(Idle(Arc::clone(share), bytes.into()));
        share.reclaim_from(Arc::<Idle>::downgrade(&idle));
        idle
    }

    #[test]
    fn a_connector_gets_three_quarters_of_what_the_others_leave() {
        let whole = Budget::new(Holders::Connectors, 64);
        let shares = [(); 3].map(|()| whole.share().of_connector());
        assert_eq!(shares.each_ref().map(take_all), [48, 12, 3]);
        shares[0].give(48);
        assert_eq!((whole.used(), shares[0].used()), (15, 0));
    }

    #[test]
    fn more_connectors_give_a_user_no_more_memory() {
        let tenants = Tenants::default();
        let whole = Budget::new(Holders::Connectors, 64);
        let shares = ["bob", "bob", "hr"].map(|name| share_of(&whole, &tenants.user(name)).of_connector());
        assert_eq!(shares.each_ref().map(take_all), [48, 0, 12]);
    }

    #[test]
    fn a_user_has_all_memory_while_it_is_alone_and_then_gives_way() {
        let tenants = Tenants::default();
        let whole = Budget::new(Holders::Plugins, 64);
        let bob = share_of(&whole, &tenants.user("bob"));
        assert_eq!(take_all(&bob), 64);
        let own = bob.reserve(60);
        assert!(!bob.must_give_way());

        let hr = share_of(&whole, &tenants.user("hr"));
        let waiting = hr.reserve(8);
        assert!(!waiting.try_complete() && bob.must_give_way() && !hr.must_give_way());
        bob.hand_over(64);
        assert!(waiting.try_complete() && !own.try_complete(), "an older reservation gets no more than its share");
        drop(own);
        assert_eq!(take_all(&bob), 48);

        tenants.set_percentages(Percentages { of_users: [("bob".to_owned(), 100.0)].into(), default: None });
        assert_eq!(take_all(&bob), 8);
    }

    #[test]
    fn a_user_ends_idle_instances_only_of_those_who_have_many() {
        let tenants = Tenants::default();
        let whole = Budget::new(Holders::Plugins, 120);
        let [bob, hr, sales] = ["bob", "hr", "sales"].map(|name| share_of(&whole, &tenants.user(name)));
        let instances = [idle(&bob, 5), idle(&hr, 10), idle(&sales, 60)];
        assert_eq!(take_all(&bob), 90);
        assert_eq!(instances.each_ref().map(|idle| idle.memory()), [0, 10, 0]);
    }

    #[test]
    fn the_memory_of_instances_that_end_goes_to_the_oldest_reservation() {
        let budget = Budget::new(Holders::Plugins, 24).share();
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
        let budget = Budget::new(Holders::Plugins, 24).share();
        assert!(budget.take(16));
        let (large, small) = (budget.reserve(16), budget.reserve(4));
        assert!(!large.try_complete() && small.try_complete() && budget.take(4));
        assert_eq!(budget.budget.served(), 0, "calls that overtake do not prolong the wait");
    }
}

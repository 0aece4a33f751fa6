//! Counts the memory of all stores, and of those of each user.
//!
//! Caches fill at most seven eighths of the budget. The rest is the headroom, into which small stores grow until the next
//! division has made room for them. So they need no file just because a large one was there first.

use super::division::Claim;
use millrace_model::lock;
use millrace_shares::Tenant;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// The name of the memory in the shares of users.
pub(super) const RESOURCE: &str = "state-memory-bytes";
/// The number of divisions without an access after which a store is idle. They take about five seconds.
const IDLE_DIVISIONS: u32 = 25;

#[derive(Debug)]
pub(super) struct Budget {
    limit: u64,
    /// What all accounts hold. They change only under this lock.
    used: Mutex<u64>,
    shortage: Notify,
}

/// The part of the budget from which an account takes memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    Caches,
    WithHeadroom,
}

impl Budget {
    pub fn new(limit: u64) -> Self {
        Self { limit, used: Mutex::new(0), shortage: Notify::new() }
    }

    pub fn used(&self) -> u64 {
        *lock(&self.used)
    }

    /// Returns the budget without its headroom.
    pub const fn for_caches(&self) -> u64 {
        self.limit - self.limit / 8
    }

    /// Waits until an account needs a new division.
    pub async fn shortage(&self) {
        self.shortage.notified().await;
    }

    /// Returns the further bytes that a tenant may take while `used` are in use.
    fn room(&self, used: u64, tenant: &Tenant, reach: Reach) -> u64 {
        let own = tenant.held(RESOURCE);
        let (whole, of_others) = match reach {
            Reach::Caches => (self.for_caches(), used.saturating_sub(own)),
            // The next division takes from the others what this tenant is due.
            Reach::WithHeadroom => (self.limit, 0),
        };
        whole.saturating_sub(used).min(tenant.share_of(whole, of_others).saturating_sub(own))
    }
}

/// The memory of one store. It is given back when this is dropped.
#[derive(Debug)]
pub(super) struct Account {
    budget: Arc<Budget>,
    tenant: Tenant,
    held: AtomicU64,
    /// The bytes that it has asked for in vain since the last division, or 0.
    wish: AtomicU64,
    /// The number of divisions since the last access.
    unused_for: AtomicU32,
}

impl Account {
    pub const fn new(budget: Arc<Budget>, tenant: Tenant) -> Self {
        Self { budget, tenant, held: AtomicU64::new(0), wish: AtomicU64::new(0), unused_for: AtomicU32::new(0) }
    }

    pub fn held(&self) -> u64 {
        self.held.load(Ordering::Relaxed)
    }

    /// Takes memory until it holds `wanted` bytes, as far as there is room. Returns true if it holds at least that many.
    pub fn grow_to(&self, wanted: u64, reach: Reach) -> bool {
        if wanted <= self.held() {
            return true;
        }
        let budget = &self.budget;
        let mut used = lock(&budget.used);
        let missing = wanted.saturating_sub(self.held());
        let taken = missing.min(budget.room(*used, &self.tenant, reach));
        if taken > budget.room(*used, &self.tenant, Reach::Caches) {
            budget.shortage.notify_one();
        }
        *used += taken;
        self.held.fetch_add(taken, Ordering::Relaxed);
        self.tenant.note_taken(RESOURCE, taken);
        taken == missing
    }

    /// Gives back what it holds beyond so many bytes.
    pub fn shrink_to(&self, bytes: u64) {
        if self.held() <= bytes {
            return;
        }
        let mut used = lock(&self.budget.used);
        let freed = self.held().saturating_sub(bytes);
        *used -= freed;
        self.held.fetch_sub(freed, Ordering::Relaxed);
        self.tenant.note_returned(RESOURCE, freed);
    }

    /// Asks for so many bytes in the next division.
    pub fn wish_for(&self, bytes: u64) {
        self.wish.store(bytes, Ordering::Relaxed);
        self.tenant.note_shortage(RESOURCE);
        self.budget.shortage.notify_one();
    }

    /// Returns true if it waits for the answer to a wish.
    pub fn is_short(&self) -> bool {
        self.wish.load(Ordering::Relaxed) > 0
    }

    pub fn end_wish(&self) {
        self.wish.store(0, Ordering::Relaxed);
    }

    pub fn note_access(&self) {
        self.unused_for.store(0, Ordering::Relaxed);
    }

    /// Returns what it asks of a division, and counts that division.
    pub fn claim(&self) -> Claim {
        let is_idle = self.unused_for.fetch_add(1, Ordering::Relaxed) >= IDLE_DIVISIONS;
        Claim { tenant: self.tenant.clone(), bytes: self.held().max(self.wish.load(Ordering::Relaxed)), is_idle }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

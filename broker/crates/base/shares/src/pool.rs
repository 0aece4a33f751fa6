//! A semaphore that is fair among tenants.
//!
//! Invariants:
//! - A tenant that is alone gets the whole size, in the order of its requests, and never more.
//! - The reserve goes to a tenant that holds nothing, or that leaves as much of it as it would hold in all.
//! - What becomes free goes to the waiting tenant that holds least. Equal ones take turns.

use crate::Tenant;
use futures::channel::oneshot;
use futures::future::BoxFuture;
use millrace_model::lock;
use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex};

/// The turns, places or bytes of one resource. Clones share them.
#[derive(Clone)]
pub struct Pool(Arc<Shared>);

struct Shared {
    name: &'static str,
    size: u64,
    reserve: u64,
    /// The part of the size that a user without a quota leaves to its neighbours.
    spare: u64,
    /// The tenants that hold or await something. One that was served moves to the end.
    claims: Mutex<Vec<Claim>>,
}

struct Claim {
    tenant: Tenant,
    held: u64,
    waiting: VecDeque<(u64, oneshot::Sender<Permit>)>,
}

/// A part of a pool, which is given back when this is dropped.
#[derive(Debug)]
pub struct Permit {
    pool: Pool,
    tenant: Tenant,
    amount: u64,
}

/// A request in the line. If it gives up, those behind it may be served.
struct Waiting {
    pool: Pool,
    permit: oneshot::Receiver<Permit>,
}

impl Pool {
    /// Creates a pool with a reserve of a third of its size, and of at least two. `name` is its label in the metrics.
    pub fn new(name: &'static str, size: usize) -> Self {
        Self::with_spare(name, size as u64, 0)
    }

    /// Creates a pool with a turn for each processor. A reserve adds no processor, so a user leaves one if it has neighbours.
    pub fn of_processors(name: &'static str, processors: usize) -> Self {
        Self::with_spare(name, processors as u64, 1)
    }

    fn with_spare(name: &'static str, size: u64, spare: u64) -> Self {
        let reserve = size.div_ceil(3).max(2);
        Self(Arc::new(Shared { name, size, reserve, spare, claims: Mutex::default() }))
    }

    /// Takes an amount for the current tenant, unless it would have to wait.
    pub fn try_take(&self, amount: usize) -> Option<Permit> {
        let tenant = Tenant::current();
        let permit = self.grant_now(&mut lock(&self.0.claims), &tenant, amount as u64);
        if permit.is_none() {
            tenant.note_shortage(self.0.name);
        }
        permit
    }

    /// Waits until the current tenant gets an amount. An amount beyond the size counts as the size.
    pub fn take(&self, amount: usize) -> BoxFuture<'static, Permit> {
        let pool = self.clone();
        let tenant = Tenant::current();
        let amount = self.0.size.min(amount as u64);
        Box::pin(async move {
            let mut waiting = match pool.get_in_line(&tenant, amount) {
                Ok(permit) => return permit,
                Err(waiting) => waiting,
            };
            // It may go ahead of those that wait already.
            pool.serve(0, &tenant);
            if let Ok(Some(permit)) = waiting.permit.try_recv() {
                return permit;
            }
            tenant.note_shortage(pool.0.name);
            match (&mut waiting.permit).await {
                Ok(permit) => permit,
                // The pool drops a request only after it has given up.
                Err(oneshot::Canceled) => std::future::pending().await,
            }
        })
    }

    /// Returns the amount that all tenants hold.
    pub fn taken(&self) -> usize {
        usize::try_from(used(&lock(&self.0.claims))).unwrap_or(usize::MAX)
    }

    /// Returns true if more than half of the size is taken.
    pub fn is_half_taken(&self) -> bool {
        used(&lock(&self.0.claims)) > self.0.size / 2
    }

    /// Returns true if the whole size is taken, or if somebody waits.
    pub fn is_short(&self) -> bool {
        let claims = lock(&self.0.claims);
        used(&claims) >= self.0.size || claims.iter().any(|claim| !claim.waiting.is_empty())
    }

    fn get_in_line(&self, tenant: &Tenant, amount: u64) -> Result<Permit, Waiting> {
        let mut claims = lock(&self.0.claims);
        self.grant_now(&mut claims, tenant, amount).ok_or_else(|| {
            let (sender, permit) = oneshot::channel();
            let place = place_of(&mut claims, tenant);
            if let Some(claim) = claims.get_mut(place) {
                claim.waiting.push_back((amount, sender));
            }
            Waiting { pool: self.clone(), permit }
        })
    }

    fn grant_now(&self, claims: &mut Vec<Claim>, tenant: &Tenant, amount: u64) -> Option<Permit> {
        let held = claims.iter().find(|claim| claim.tenant == *tenant).map_or(0, |claim| claim.held);
        let is_first = claims.iter().all(|claim| claim.waiting.is_empty());
        let is_granted = is_first && self.is_within_share(tenant, held, amount) && self.has_room(claims, held, amount);
        (is_granted || amount == 0).then(|| self.grant(claims, tenant.clone(), amount))
    }

    /// However small its quota is, a tenant may have one thing at a time.
    fn is_within_share(&self, tenant: &Tenant, held: u64, amount: u64) -> bool {
        let size = self.0.size;
        let usual = if tenant.has_neighbours() { size.saturating_sub(self.0.spare) } else { size };
        let most = if held == 0 { size } else { tenant.quota_of(size).unwrap_or(usual) };
        held.saturating_add(amount) <= most
    }

    fn has_room(&self, claims: &[Claim], held: u64, amount: u64) -> bool {
        let total = used(claims) + amount;
        let left = (self.0.size + self.0.reserve).checked_sub(total);
        total <= self.0.size || left.is_some_and(|left| held == 0 || held + amount <= left)
    }

    fn grant(&self, claims: &mut Vec<Claim>, tenant: Tenant, amount: u64) -> Permit {
        if amount > 0 {
            let place = place_of(claims, &tenant);
            let mut claim = claims.remove(place);
            claim.held += amount;
            claims.push(claim);
            tenant.note_taken(self.0.name, amount);
        }
        Permit { pool: self.clone(), tenant, amount }
    }

    /// Takes an amount back from a tenant, and serves the requests for which there is room.
    fn serve(&self, returned: u64, from: &Tenant) {
        let mut served = Vec::new();
        let mut claims = lock(&self.0.claims);
        if let Some(place) = claims.iter().position(|claim| returned > 0 && claim.tenant == *from) {
            // Tenants that began to wait in the meantime come first.
            let mut claim = claims.remove(place);
            claim.held -= returned;
            claims.push(claim);
            from.note_returned(self.0.name, returned);
        }
        while let Some((tenant, amount, sender)) = self.next_request(&mut claims) {
            served.push((sender, self.grant(&mut claims, tenant, amount)));
        }
        claims.retain(|claim| claim.held > 0 || !claim.waiting.is_empty());
        drop(claims);
        // A permit that nobody takes comes back here, so the lock must be free.
        for (sender, permit) in served {
            drop(sender.send(permit));
        }
    }

    /// Removes the request whose turn it is, if there is room for it. Nobody overtakes it, so a large one cannot starve.
    fn next_request(&self, claims: &mut [Claim]) -> Option<(Tenant, u64, oneshot::Sender<Permit>)> {
        for claim in claims.iter_mut() {
            while claim.waiting.pop_front_if(|(_, sender)| sender.is_canceled()).is_some() {}
        }
        let wanted = |(place, claim): (usize, &Claim)| {
            let (amount, _) = claim.waiting.front()?;
            self.is_within_share(&claim.tenant, claim.held, *amount).then_some((claim.held, place, *amount))
        };
        let (held, place, amount) = claims.iter().enumerate().filter_map(wanted).min()?;
        if !self.has_room(claims, held, amount) {
            return None;
        }
        let claim = claims.get_mut(place)?;
        let (_, sender) = claim.waiting.pop_front()?;
        Some((claim.tenant.clone(), amount, sender))
    }
}

fn used(claims: &[Claim]) -> u64 {
    claims.iter().map(|claim| claim.held).sum()
}

/// Returns the position of a tenant's claim. Adds an empty one if it has none.
fn place_of(claims: &mut Vec<Claim>, tenant: &Tenant) -> usize {
    claims.iter().position(|claim| claim.tenant == *tenant).unwrap_or_else(|| {
        claims.push(Claim { tenant: tenant.clone(), held: 0, waiting: VecDeque::new() });
        claims.len() - 1
    })
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Pool({})", self.0.name)
    }
}

impl Permit {
    /// Returns the amount that it holds.
    pub const fn amount(&self) -> usize {
        self.amount as usize
    }

    /// Adds another permit of the same tenant and pool.
    pub fn merge(&mut self, mut other: Self) {
        debug_assert!(self.tenant == other.tenant && Arc::ptr_eq(&self.pool.0, &other.pool.0));
        self.amount += std::mem::take(&mut other.amount);
    }

    /// Gives back all but this amount.
    pub fn keep_only(&mut self, amount: usize) {
        let returned = self.amount.saturating_sub(amount as u64);
        if returned > 0 {
            self.amount -= returned;
            self.pool.serve(returned, &self.tenant);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.keep_only(0);
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.permit.close();
        self.pool.serve(0, &Tenant::NODE);
    }
}

//! For whom work is done, and what each user holds.

use futures::future::{BoxFuture, poll_fn};
use millrace_model::lock;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// With more accounts than this, a node forgets those that are not in use.
const MAX_ACCOUNTS: usize = 10_000;

thread_local! {
    static CURRENT: RefCell<Tenant> = const { RefCell::new(Tenant::NODE) };
}

/// A user with a share of the node's resources, or the node itself. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Tenant(Option<Arc<Account>>);

#[derive(Debug)]
struct Account {
    name: Arc<str>,
    common: Arc<Common>,
    usage: Mutex<BTreeMap<&'static str, Usage>>,
}

/// What holds for all accounts of a node.
#[derive(Debug, Default)]
struct Common {
    percentages: Mutex<Percentages>,
    has_several_users: AtomicBool,
}

/// What a user has of one resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The turns, places or bytes that it holds now.
    pub held: u64,
    /// How often it has had to wait, or was refused.
    pub shortages: u64,
}

/// The part of each resource that users may have, where an operator has set that.
#[derive(Clone, Debug, Default)]
pub struct Percentages {
    /// By the names of users.
    pub of_users: BTreeMap<String, f64>,
    /// For each other user.
    pub default: Option<f64>,
}

/// The accounts of a node's users.
#[derive(Debug, Default)]
pub struct Tenants {
    common: Arc<Common>,
    accounts: Mutex<BTreeMap<Arc<str>, Arc<Account>>>,
}

impl Tenants {
    /// Returns the user with this name.
    pub fn user(&self, name: &str) -> Tenant {
        let mut accounts = lock(&self.accounts);
        if let Some(account) = accounts.get(name) {
            return Tenant(Some(Arc::clone(account)));
        }
        if accounts.len() >= MAX_ACCOUNTS {
            accounts.retain(|_, account| Arc::strong_count(account) > 1);
        }
        self.common.has_several_users.fetch_or(!accounts.is_empty(), Ordering::Relaxed);
        let common = Arc::clone(&self.common);
        let account = Arc::new(Account { name: name.into(), common, usage: Mutex::default() });
        accounts.insert(Arc::clone(&account.name), Arc::clone(&account));
        Tenant(Some(account))
    }

    /// Replaces the percentages. Users keep what they hold.
    pub fn set_percentages(&self, percentages: Percentages) {
        *lock(&self.common.percentages) = percentages;
    }

    /// Returns the name of a user and of a resource, with its usage, for all resources that the user holds or has lacked.
    pub fn usage(&self) -> Vec<(Arc<str>, &'static str, Usage)> {
        let mut all = Vec::new();
        for account in lock(&self.accounts).values() {
            for (resource, usage) in lock(&account.usage).iter().filter(|(_, usage)| **usage != Usage::default()) {
                all.push((Arc::clone(&account.name), *resource, *usage));
            }
        }
        all
    }
}

impl PartialEq for Tenant {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_ref().map(Arc::as_ptr) == other.0.as_ref().map(Arc::as_ptr)
    }
}

impl Tenant {
    /// The node. It also stands for its administrators, and for all clients of a node without authentication.
    pub const NODE: Self = Self(None);

    /// Returns the tenant for which the calling code works.
    pub fn current() -> Self {
        CURRENT.with_borrow(Self::clone)
    }

    /// Makes this the current tenant of the thread, until the result is dropped.
    pub fn enter(&self) -> Entered {
        Entered { before: CURRENT.replace(self.clone()), _on_this_thread: PhantomData }
    }

    /// Returns a future that does the work for this tenant.
    pub fn run<'a, T: 'a>(self, mut work: BoxFuture<'a, T>) -> BoxFuture<'a, T> {
        Box::pin(poll_fn(move |cx| {
            let _entered = self.enter();
            work.as_mut().poll(cx)
        }))
    }

    /// Returns the name of the user, or `None` for the node.
    pub fn name(&self) -> Option<&str> {
        self.0.as_ref().map(|account| &*account.name)
    }

    /// Returns true unless this is the node.
    pub const fn is_user(&self) -> bool {
        self.0.is_some()
    }

    /// Returns true if this is a user, and the node has also worked for another one.
    pub(crate) fn has_neighbours(&self) -> bool {
        self.0.as_ref().is_some_and(|account| account.common.has_several_users.load(Ordering::Relaxed))
    }

    /// Returns the part of an amount to which an operator has limited the user, if there is such a limit.
    pub fn quota_of(&self, whole: u64) -> Option<u64> {
        let account = self.0.as_ref()?;
        let percentages = lock(&account.common.percentages);
        let percentage = percentages.of_users.get(&*account.name).copied().or(percentages.default)?;
        Some(whole.min((whole as f64 * percentage / 100.0) as u64))
    }

    /// Returns how much it may have of a resource without a reserve: its quota, or else three quarters of what others leave.
    pub fn share_of(&self, whole: u64, of_others: u64) -> u64 {
        let left = whole.saturating_sub(of_others);
        self.quota_of(whole).unwrap_or(if self.is_user() { left - left / 4 } else { whole })
    }

    /// Returns how much of a resource the user holds. Nothing is noted for the node.
    pub fn held(&self, resource: &'static str) -> u64 {
        self.0.as_ref().and_then(|account| lock(&account.usage).get(resource).copied()).unwrap_or_default().held
    }

    /// Notes that it has taken so much of a resource.
    pub fn note_taken(&self, resource: &'static str, amount: u64) {
        self.note(resource, &|usage| usage.held += amount);
    }

    /// Notes that it has given so much back.
    pub fn note_returned(&self, resource: &'static str, amount: u64) {
        self.note(resource, &|usage| usage.held -= amount);
    }

    /// Notes that it has to wait for a resource, or was refused.
    pub fn note_shortage(&self, resource: &'static str) {
        self.note(resource, &|usage| usage.shortages += 1);
    }

    fn note(&self, resource: &'static str, change: &dyn Fn(&mut Usage)) {
        if let Some(account) = &self.0 {
            change(lock(&account.usage).entry(resource).or_default());
        }
    }
}

/// Restores the former tenant of the thread when it is dropped. A task cannot keep it while it waits.
#[derive(Debug)]
pub struct Entered {
    before: Tenant,
    _on_this_thread: PhantomData<*const ()>,
}

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(std::mem::take(&mut self.before));
    }
}

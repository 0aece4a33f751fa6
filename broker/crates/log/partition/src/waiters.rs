//! Long polls: requests that wait for a change of a partition.
//!
//! A fetch registers one [`Waiter`] with all of its partitions. An append to a partition without waiters costs one
//! atomic load. A waiter stays woken after the first change, because the fetch reads all of its partitions again
//! anyway.

use millrace_model::{NodeId, TopicPartition, lock};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use tokio::time::Instant;

thread_local! {
    /// The waiters whose partitions have changed, while [`waking_together`] runs on this thread.
    static POSTPONED: RefCell<Option<Vec<Arc<Waiter>>>> = const { RefCell::new(None) };
}

/// Makes appends to several partitions, and wakes their waiters after the last one. Otherwise a follower's fetch would return with
/// the first batch, and need further round trips for the others.
pub fn waking_together<T>(appends: impl FnOnce() -> T) -> T {
    let _wakes = PostponedWakes { outer: POSTPONED.replace(Some(Vec::new())) };
    appends()
}

/// Wakes the postponed waiters when it is dropped, also after a panic.
struct PostponedWakes {
    /// Those of an enclosing call.
    outer: Option<Vec<Arc<Waiter>>>,
}

impl Drop for PostponedWakes {
    fn drop(&mut self) {
        for waiter in POSTPONED.replace(self.outer.take()).unwrap_or_default() {
            waiter.wake();
        }
    }
}

/// A waiting request, registered with one or more partitions.
#[derive(Debug, Default)]
pub struct Waiter {
    notify: Notify,
    reports_to: Option<(Arc<Changes>, TopicPartition)>,
}

/// Collects which of many idle partitions have changed: those of a follower's fetch session, or those of a reader on this node.
#[derive(Debug, Default)]
pub struct Changes {
    notify: Notify,
    partitions: Mutex<BTreeSet<TopicPartition>>,
    /// The follower, and the last time at which it had all records of the partitions that are still idle.
    caught_up: Mutex<Option<(NodeId, Instant)>>,
}

impl Changes {
    /// Returns the waiter to register with a partition.
    pub(super) fn waiter(self: &Arc<Self>, at: TopicPartition) -> Arc<Waiter> {
        Arc::new(Waiter { notify: Notify::new(), reports_to: Some((Arc::clone(self), at)) })
    }

    /// Returns when a partition has changed since the last call.
    pub async fn woken(&self) {
        self.notify.notified().await;
    }

    /// Waits until [`Self::take`] has a partition to return. Dropping the future loses nothing.
    pub async fn any(&self) {
        while lock(&self.partitions).is_empty() {
            self.woken().await;
        }
    }

    /// Returns the partitions that have changed since the last call.
    pub fn take(&self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut *lock(&self.partitions))
    }

    /// Records that the follower fetches. Calls `resume` with each partition that has changed since the last call. It
    /// must drop the [`IdleFollower`](super::IdleFollower). For the other partitions, the follower is caught up.
    pub fn fetched(&self, follower: NodeId, resume: impl FnMut(TopicPartition)) {
        let now = Instant::now();
        self.take().into_iter().for_each(resume);
        *lock(&self.caught_up) = Some((follower, now));
    }

    pub(super) fn caught_up(&self) -> Option<(NodeId, Instant)> {
        *lock(&self.caught_up)
    }
}

impl Waiter {
    /// Creates a waiter that has not been woken.
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Returns when one of the partitions has changed since the waiter was registered.
    pub async fn woken(&self) {
        self.notify.notified().await;
    }

    fn wake(&self) {
        self.notify.notify_one();
        if let Some((changes, _)) = &self.reports_to {
            changes.notify.notify_one();
        }
    }
}

/// The waiting requests of a partition.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    // Read without the lock, so that an append without waiters takes no lock.
    count: AtomicUsize,
    list: Mutex<List>,
}

#[derive(Debug, Default)]
struct List {
    /// By number, so that removing a waiter needs no search.
    waiters: BTreeMap<u64, Arc<Waiter>>,
    next: u64,
}

impl Waiters {
    /// Registers a waiter and returns its number. The caller must read the partition once more after this, because
    /// earlier changes do not wake the waiter.
    pub(super) fn add(&self, waiter: &Arc<Waiter>) -> u64 {
        let mut list = lock(&self.list);
        let number = list.next;
        list.next += 1;
        list.waiters.insert(number, Arc::clone(waiter));
        self.count.store(list.waiters.len(), Ordering::SeqCst);
        number
    }

    /// Removes the waiter with this number.
    pub(super) fn remove(&self, number: u64) {
        let mut list = lock(&self.list);
        list.waiters.remove(&number);
        self.count.store(list.waiters.len(), Ordering::SeqCst);
    }

    /// Returns the followers for which the partition is idle, each with the last time at which it had all records.
    pub(super) fn idle_followers(&self) -> Vec<(NodeId, Instant)> {
        lock(&self.list).waiters.values().filter_map(|waiter| waiter.reports_to.as_ref()?.0.caught_up()).collect()
    }

    /// Wakes all waiters.
    pub(super) fn wake(&self) {
        // No change is missed: the writer publishes the end of the log before this load, and a request registers its
        // waiter before it reads the end again. All of these operations are sequentially consistent.
        if self.count.load(Ordering::SeqCst) == 0 {
            return;
        }
        for waiter in lock(&self.list).waiters.values() {
            // This is never postponed, or a fetch meanwhile would count the follower as caught up.
            if let Some((changes, at)) = &waiter.reports_to {
                lock(&changes.partitions).insert(*at);
            }
            POSTPONED.with_borrow_mut(|postponed| match postponed {
                Some(postponed) => postponed.push(Arc::clone(waiter)),
                None => waiter.wake(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn appends_that_belong_together_wake_their_waiters_after_the_last_one() {
        let waiters = Waiters::default();
        let waiter = Waiter::new();
        waiters.add(&waiter);
        let is_woken = || waiter.woken().now_or_never().is_some();
        waking_together(|| {
            waiters.wake();
            assert!(!is_woken());
        });
        assert!(is_woken());
        waiters.wake();
        assert!(is_woken(), "later appends wake at once");
    }

    #[test]
    fn only_the_partitions_that_have_changed_are_collected() {
        use millrace_model::{PartitionId, TopicId};
        let at = |index| TopicPartition { topic: TopicId::NIL, partition: PartitionId::new(index) };
        let changes = Arc::<Changes>::default();
        let quiet = Waiters::default();
        let busy = Waiters::default();
        quiet.add(&changes.waiter(at(0)));
        busy.add(&changes.waiter(at(1)));
        busy.wake();
        assert!(changes.any().now_or_never().is_some());
        assert_eq!(changes.take(), BTreeSet::from([at(1)]));
        assert!(changes.any().now_or_never().is_none(), "the wake of a change that was taken ends no wait");
    }

    #[tokio::test]
    async fn a_wake_between_adding_and_waiting_is_not_lost() {
        let waiters = Waiters::default();
        let waiter = Waiter::new();
        let number = waiters.add(&waiter);
        waiters.wake();
        waiter.woken().await;
        waiters.remove(number);
        assert_eq!(waiters.count.load(Ordering::SeqCst), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn who_was_removed_is_not_woken() {
        let waiters = Waiters::default();
        let (gone, stays) = (Waiter::new(), Waiter::new());
        let number = waiters.add(&gone);
        waiters.add(&stays);
        waiters.remove(number);
        waiters.wake();
        stays.woken().await;
        let late = tokio::time::timeout(std::time::Duration::from_secs(1), gone.woken()).await;
        assert!(late.is_err());
    }
}

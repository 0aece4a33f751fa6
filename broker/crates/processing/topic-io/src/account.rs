//! Makes a task write no faster than the `producer_byte_rate` of its owner, and not at all while its owner must leave the
//! rest of a disk to others.
//!
//! ```text
//! await_turn ─▶ begin ─▶ batches ─ within the overdraft ─▶ sent, and paid afterwards ──▶ commit
//!     ▲                     └───── beyond it ────────────▶ withheld ─▶ abort ─┬─ of several records: fewer next time
//!     └───────────────────────────────────────────────────────────────────────┴─ of one record: paid in advance
//! ```
//!
//! Invariants:
//! - A task waits only between its transactions, so none times out or holds back readers, and no results wait in memory.
//! - A debt belongs to the owner's account on this node (`access/quotas/`). It outlasts the task that has made it.
//! - A transaction with withheld batches cannot be committed (`client/producer.rs`).
//! - Only a task that can compute its batches again calls [`Account::begin`]. All others pay afterwards.

use crate::TopicIo;
use futures::future::BoxFuture;
use millrace_access::Caller;
use millrace_access::quotas::Limit;
use millrace_client::{Admission, Meter};
use millrace_model::{ProblemSubject, lock, message, own_words};
use millrace_problems::{Code, Slot, owner_subject};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A transaction aims at what the quota grants in this time, and at least at these bytes.
const TARGET: (Duration, u64) = (Duration::from_millis(250), 16 << 10);
/// The tasks of an owner may owe what the quota grants in this time, and at least these bytes.
const OVERDRAFT: (Duration, u64) = (Duration::from_secs(10), 2 << 20);
/// The factor by which a withheld transaction is divided.
const DIVISOR: usize = 64;
/// The longest time for which withheld batches are counted. A transaction could not take longer either.
const COUNTING: Duration = Duration::from_secs(30);
/// The size from which a transaction is aborted if its owner must wait for space.
const TOO_LARGE_FOR_DISK: u64 = 32 << 20;
/// The time after which a waiting task looks at the quota and the disks again.
const RECHECK: Duration = Duration::from_millis(500);
/// A task is listed when its waits in a row add up to the first time, and stays listed for the second.
const LISTED: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3));
/// The longest time for which a producer waits for the owner of a plugin at the produce stage.
const PATIENCE: Duration = Duration::from_secs(3);

/// Locks that exist while somebody has them.
#[derive(Debug, Default)]
pub struct NamedLocks(Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl NamedLocks {
    /// Returns the lock with this name.
    pub fn of(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut all = lock(&self.0);
        all.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let new = Arc::default();
            all.retain(|_, it| it.strong_count() > 0);
            all.insert(name.to_owned(), Arc::downgrade(&new));
            new
        })
    }
}

/// What one task has written, and has paid for.
#[derive(derive_more::Debug)]
#[debug("Account")]
pub struct Account {
    io: Arc<TopicIo>,
    /// The owners of its steps. The first one with a quota pays.
    owners: Vec<Caller>,
    /// Their subjects in the problem of a disk that is nearly full.
    subjects: Vec<String>,
    throttled: Slot,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The bytes that are paid for, and not written yet.
    credit: u64,
    /// The credit without which the next transaction does not begin.
    wanted: u64,
    /// The bytes since the last turn, also withheld ones.
    bytes: u64,
    open: Option<Transaction>,
    portion: Portion,
    /// The time that it has waited since its last turn without a wait.
    waited: Duration,
    /// The cause with which it was last listed, and the time of that.
    listed: Option<(String, Instant)>,
}

/// A transaction whose batches can be withheld.
#[derive(Debug)]
struct Transaction {
    records: usize,
    /// The bytes after which it should end. `None` without a quota.
    target: Option<u64>,
    /// The bytes that are sent whatever the owner owes.
    assured: u64,
    withheld_since: Option<Instant>,
}

/// How many records a transaction of a task with a quota takes. Nobody knows their results before they are computed.
#[derive(Debug)]
struct Portion {
    records: usize,
    /// The records that must be processed before it may grow again.
    frozen_for: usize,
}

impl Default for Portion {
    fn default() -> Self {
        Self { records: 1, frozen_for: 0 }
    }
}

impl Portion {
    fn after_sent(&mut self, records: usize, bytes: u64, target: u64) {
        let most = if self.frozen_for > 0 { self.records } else { self.records.max(2 * records) };
        self.frozen_for = self.frozen_for.saturating_sub(records);
        if records > 0 {
            let fitting = (records as u64).saturating_mul(target) / bytes.max(1);
            self.records = usize::try_from(fitting).unwrap_or(most).clamp(1, most);
        }
    }

    fn can_divide(&self, records: usize) -> bool {
        records.min(self.records) > 1
    }

    fn after_withheld(&mut self, records: usize) {
        *self = Self { records: (records.min(self.records) / DIVISOR).max(1), frozen_for: records };
    }
}

fn amount(limit: &Limit, (time, least): (Duration, u64)) -> u64 {
    limit.granted_in(time).max(least)
}

impl TopicIo {
    fn now(&self) -> Duration {
        Duration::from_nanos(self.clock.monotonic_ns())
    }

    /// Returns the first of these owners that has a quota, with that quota.
    fn payer<'a>(&self, owners: &'a [Caller]) -> Option<(&'a str, Limit)> {
        let image = self.cluster.image();
        owners.iter().find_map(|it| Some((&*it.client()?.principal, self.quotas.of_owner(image.security(), it)?)))
    }

    /// Counts bytes that the plugins of these owners add to a producer's batch, and waits until earlier ones are paid for.
    ///
    /// # Errors
    /// Fails if that would take too long for the producer. Nothing is counted then.
    pub fn pay_for_added<'a>(&'a self, owners: &'a [Caller], bytes: usize) -> BoxFuture<'a, Result<(), OverQuota>> {
        Box::pin(async move {
            let Some((_, limit)) = self.payer(owners) else { return Ok(()) };
            let wait = self.quotas.reserve(&limit, bytes as f64, PATIENCE, self.now()).map_err(OverQuota)?;
            if !wait.is_zero() {
                sleep(wait).await;
            }
            Ok(())
        })
    }
}

/// The owner of a plugin at the produce stage has a debt that lasts this long. Producers may not know who that is.
#[own_words]
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "what the topic's plugins add has exceeded the producer_byte_rate of their owner for {} seconds; try again, or \
     raise that quota",
    .0.as_secs()
)]
pub struct OverQuota(Duration);

impl Account {
    /// Opens the account of a task. A node among the owners stands for none. `subject` is that of the task's problems.
    pub fn new(io: &Arc<TopicIo>, owners: Vec<Caller>, subject: ProblemSubject) -> Arc<Self> {
        let subjects = owners.iter().map(|it| owner_subject(it.client().map(|it| &*it.principal))).collect();
        let throttled = io.cluster.problems().slot(Code::TaskThrottled, subject);
        Arc::new(Self { io: Arc::clone(io), owners, subjects, throttled, state: Mutex::default() })
    }

    fn lacks_space(&self) -> bool {
        let disks = self.io.cluster.disks();
        self.subjects.iter().any(|subject| disks.holds_back(subject))
    }

    /// Waits until the task may write. No transaction may be open.
    pub fn await_turn(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let target = self.target().unwrap_or(0);
            {
                // Otherwise all waiting tasks of the owner would begin at once, and exceed the overdraft together.
                let mut state = lock(&self.state);
                state.wanted = state.wanted.max(std::mem::take(&mut state.bytes).min(target));
            }
            let mut paid = std::pin::pin!(self.pay());
            if futures::poll!(&mut paid).is_ready() {
                lock(&self.state).waited = Duration::ZERO;
                return;
            }
            loop {
                let began = Instant::now();
                let is_paid = tokio::time::timeout(RECHECK, &mut paid).await.is_ok();
                self.note_wait(began.elapsed());
                if is_paid {
                    return;
                }
            }
        })
    }

    /// Waits until bytes are paid for that the caller is about to write without a producer.
    pub fn pay_in_advance(&self, bytes: u64) -> BoxFuture<'_, ()> {
        lock(&self.state).wanted = bytes;
        self.await_turn()
    }

    /// Returns when the disks have space, the owner owes nothing, and the task has the credit that it wants.
    async fn pay(&self) {
        loop {
            while self.lacks_space() {
                sleep(RECHECK).await;
            }
            let Some((principal, _)) = self.io.payer(&self.owners) else { break };
            // The tasks of an owner take turns, also with one that saves for a large transaction.
            let queue = self.io.waiting_tasks.of(principal);
            let _turn = queue.lock().await;
            let Some(limit) = self.await_no_debt().await else { continue };
            let mut state = lock(&self.state);
            let instalment = state.wanted.saturating_sub(state.credit).min(amount(&limit, TARGET));
            self.io.quotas.owe(&limit, instalment, u64::MAX, self.io.now());
            state.credit += instalment;
            if state.credit >= state.wanted {
                break;
            }
        }
        lock(&self.state).wanted = 0;
    }

    /// Returns the quota, unless it is removed meanwhile, or the owner must wait for space.
    async fn await_no_debt(&self) -> Option<Limit> {
        loop {
            let (_, limit) = self.io.payer(&self.owners).filter(|_| !self.lacks_space())?;
            let wait = self.io.quotas.wait_for_debt(&limit, RECHECK, self.io.now());
            if wait.is_zero() {
                return Some(limit);
            }
            sleep(wait).await;
        }
    }

    /// Lists the task as throttled if it has waited long enough.
    fn note_wait(&self, time: Duration) {
        let payer = self.io.payer(&self.owners);
        let lacks_space = self.lacks_space();
        let mut state = lock(&self.state);
        state.waited += time;
        let (cause, next_step) = match payer {
            _ if state.waited < LISTED.0 => return,
            _ if lacks_space => (
                "the task waits, because a disk is nearly full, and the topics that its owner's tasks write take the \
                 most of it"
                    .into(),
                "delete such a topic or lower its retention, or add disk space; the problem disk-low names the disk",
            ),
            Some((principal, limit)) => {
                let owner = principal.escape_debug();
                let rate = limit.granted_in(Duration::from_secs(1));
                let mut cause =
                    message!("the producer_byte_rate of {owner}, {rate} bytes a second, slows the task down");
                if state.wanted > amount(&limit, TARGET) {
                    cause.push(&message!(
                        "; it saves up for {bytes} bytes that must be written at once",
                        bytes = state.wanted
                    ));
                }
                (cause, "raise the quota, or make the task write less; `millrace quota list` shows the quotas")
            }
            None => return,
        };
        self.throttled.report_for(LISTED.1, cause.clone(), next_step);
        state.listed = Some((cause.to_string(), Instant::now()));
    }

    /// Returns the cause for which the task is listed as throttled now.
    pub fn throttle(&self) -> Option<String> {
        lock(&self.state).listed.clone().filter(|(_, time)| time.elapsed() < LISTED.1).map(|(cause, _)| cause)
    }

    /// Returns the bytes that a transaction should have, if the owner has a quota.
    pub fn target(&self) -> Option<u64> {
        self.io.payer(&self.owners).map(|(_, limit)| amount(&limit, TARGET))
    }

    /// Returns true if the task has written something since its last turn.
    pub fn has_written(&self) -> bool {
        lock(&self.state).bytes > 0
    }

    /// Begins a transaction that the task can repeat. It must call [`Self::end`] after its commit or its error.
    pub fn begin(&self) {
        let target = self.target();
        let mut state = lock(&self.state);
        // A transaction that was paid for is not withheld again because it has become a little larger.
        let assured = state.credit.saturating_add(target.unwrap_or(0)).saturating_mul(2);
        state.open = Some(Transaction { records: 0, target, assured, withheld_since: None });
    }

    /// Counts records that the transaction is about to process.
    pub fn note_records(&self, records: usize) {
        lock(&self.state).open.iter_mut().for_each(|open| open.records += records);
    }

    /// Returns how many more records the transaction should take, which is at least one.
    pub fn records_left(&self) -> usize {
        let state = lock(&self.state);
        let open = state.open.as_ref().filter(|open| open.target.is_some());
        open.map_or(usize::MAX, |open| state.portion.records.saturating_sub(open.records).max(1))
    }

    /// Returns true if the transaction should write no more.
    pub fn has_enough_bytes(&self) -> bool {
        let lacks_space = self.lacks_space();
        let state = lock(&self.state);
        lacks_space || state.open.as_ref().and_then(|open| open.target).is_some_and(|target| state.bytes >= target)
    }

    /// Returns true if the transaction should take no more records.
    pub fn has_enough(&self) -> bool {
        let has_enough_bytes = self.has_enough_bytes();
        let state = lock(&self.state);
        let has_its_portion = |open: &Transaction| open.target.is_some() && open.records >= state.portion.records;
        has_enough_bytes || state.open.as_ref().is_some_and(has_its_portion)
    }

    /// Ends the transaction, if one has begun. Returns true if it has failed because batches were withheld.
    pub fn end(&self) -> bool {
        let mut state = lock(&self.state);
        let Some(Transaction { records, target, withheld_since, .. }) = state.open.take() else { return false };
        let bytes = state.bytes;
        if withheld_since.is_some() {
            state.wanted = if state.portion.can_divide(records) { 0 } else { bytes };
            state.portion.after_withheld(records);
        } else if let Some(target) = target {
            state.portion.after_sent(records, bytes, target);
        }
        withheld_since.is_some()
    }
}

impl Meter for Account {
    fn admit(&self, bytes: u64) -> Admission {
        let payer = self.io.payer(&self.owners);
        let lacks_space = self.lacks_space();
        let state = &mut *lock(&self.state);
        state.bytes += bytes;
        let mut is_assured = true;
        if let Some(open) = &mut state.open {
            if lacks_space && state.bytes > TOO_LARGE_FOR_DISK {
                open.withheld_since.get_or_insert_with(Instant::now);
                return Admission::Refuse;
            }
            if let Some(since) = open.withheld_since {
                return if since.elapsed() < COUNTING { Admission::Count } else { Admission::Refuse };
            }
            is_assured = open.target.is_none() || state.bytes <= open.assured;
        }
        if let Some((_, limit)) = payer {
            let covered = state.credit.min(bytes);
            let overdraft = if is_assured { u64::MAX } else { amount(&limit, OVERDRAFT) };
            if !self.io.quotas.owe(&limit, bytes - covered, overdraft, self.io.now())
                && let Some(open) = &mut state.open
            {
                open.withheld_since = Some(Instant::now());
                // The results of a single record are counted to their end, because all must be paid for at once.
                return if state.portion.can_divide(open.records) { Admission::Refuse } else { Admission::Count };
            }
            state.credit -= covered;
        }
        self.io.cluster.problems().disks().note_written(bytes);
        Admission::Send
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_costly_record_among_many_is_found_with_few_aborts() {
        const COSTLY: usize = 70_000;
        let mut portion = Portion::default();
        let mut next = 0;
        let mut aborts = 0;
        let mut transactions = 0;
        while next < COSTLY || portion.can_divide(portion.records) {
            let records = portion.records;
            transactions += 1;
            if next + records > COSTLY {
                aborts += 1;
                portion.after_withheld(records);
            } else {
                portion.after_sent(records, 4 * records as u64, TARGET.1);
                next += records;
            }
        }
        assert!(next == COSTLY && aborts <= 2 && transactions < 200, "{aborts} aborts in {transactions} transactions");
    }

    #[test]
    fn a_lock_lasts_while_somebody_has_it() {
        let locks = NamedLocks::default();
        let first = locks.of("a");
        assert!(Arc::ptr_eq(&first, &locks.of("a")) && !Arc::ptr_eq(&first, &locks.of("b")));
        drop(first);
        drop(locks.of("c"));
        assert_eq!(lock(&locks.0).len(), 1);
    }
}

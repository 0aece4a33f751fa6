//! The leader's side of workers that have no session, which are those of the HTTP port.
//!
//! Invariants:
//! - The queue keeps nothing for such a worker but its locks, which expire. A lock belongs to the worker's principal
//!   and to the lease of one take, so a receipt is of no use to another user, or for a later delivery.
//! - A request that waits for new records locks none, because the leader does not learn when its worker has gone.

use crate::deliveries::{JobVerdict, STALE};
use crate::queue::{Queue, WaitingFetch};
use crate::{Delivered, FetchLimits, QueueError, Queues, Session, StateKey};
use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use millrace_access::Caller;
use millrace_model::{Offset, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a take waits for records that are in the log, but not scanned yet.
const SCAN_WAIT: Duration = Duration::from_millis(100);
/// How long it waits for a queue that is starting.
const START_WAIT: Duration = Duration::from_millis(500);
/// A take gets no further batch when it has this many bytes.
const MOST_BYTES: u32 = 1 << 20;
/// The least time between two checks of the stored state, which an administrator may have replaced.
const CHECK_INTERVAL_MS: u64 = 1_000;
/// The time after its last request for which a worker stays the reader of a view. It is the default session timeout.
const READER_TIME: Duration = Duration::from_secs(45);

/// The result for each receipt, and a future that returns when the changes are stored.
pub type Judged = (Vec<Result<(), QueueError>>, BoxFuture<'static, Result<(), QueueError>>);

/// Returns the name under which a worker holds locks. No share consumer can use it, because their ids are shorter.
fn holder(caller: &Caller, lease: i64) -> String {
    format!("http-worker-with-the-lease-{lease:016x}-{}", caller.client().map_or("", |it| it.principal.as_str()))
}

/// What a queue has for a take.
enum Supply {
    Starting,
    /// So many records are available. With 0, a scan is about to find some.
    Records(i64),
    Nothing,
}

/// The places of a request in the lines of its queues, which it leaves when this is dropped.
struct Places {
    waiting: WaitingFetch,
    queues: Vec<Arc<Queue>>,
}

impl Drop for Places {
    fn drop(&mut self) {
        self.queues.iter().for_each(|queue| queue.leave(&self.waiting));
    }
}

impl Queue {
    /// Notes that a worker uses the queue.
    fn visit(&self, caller: &Caller) -> Supply {
        self.update_state(|state, now| {
            state.used = now.tick;
            state.reader.keep(caller, Instant::now() + READER_TIME);
            if now.tick >= state.next_check {
                (state.next_check, state.wanted) = (now.tick + CHECK_INTERVAL_MS, state.begun + 1);
            }
            match &state.deliveries {
                None => Supply::Starting,
                Some(it) if it.has_records() => Supply::Records(it.deliverable()),
                Some(it) if it.needs_records() && it.end() < self.readable_end(it) => Supply::Records(0),
                Some(it) if it.unknown_keys().is_some() => Supply::Records(0),
                Some(_) => Supply::Nothing,
            }
        })
    }
}

impl Queues {
    /// Locks and returns up to `max_jobs` of the available records. It asks only as many partitions as it needs,
    /// beginning with one that the lease chooses.
    pub async fn take_jobs(
        &self,
        (group, partitions): (&Arc<str>, &[TopicPartition]),
        (caller, lease): (&Caller, i64),
        max_jobs: u32,
    ) -> BTreeMap<TopicPartition, Result<Delivered, QueueError>> {
        let (mut results, mut chosen, mut available, mut max_wait) = (BTreeMap::new(), Vec::new(), 0, SCAN_WAIT);
        let first = (lease.unsigned_abs() as usize).checked_rem(partitions.len()).unwrap_or(0);
        for at in partitions.iter().cycle().skip(first).take(partitions.len()) {
            match self.open(&StateKey { group: Arc::clone(group), at: *at }) {
                Ok(queue) => {
                    match queue.visit(caller) {
                        Supply::Starting => max_wait = START_WAIT,
                        Supply::Records(records) => available += records,
                        Supply::Nothing => continue,
                    }
                    chosen.push(queue);
                }
                Err(error) => drop(results.insert(*at, Err(error))),
            }
            if available >= i64::from(max_jobs) {
                break;
            }
        }
        let partitions = Vec::from_iter(chosen.iter().map(|queue| queue.key.at));
        let session = Arc::new(Session::of_one_fetch(group, &holder(caller, lease), &partitions));
        let limits =
            FetchLimits { max_wait, min_bytes: 1, max_bytes: MOST_BYTES, max_records: max_jobs, is_exact: true };
        results.extend(self.fetch(&session, caller, &partitions, limits).await);
        // The fetch may have made the caller the reader of a view, which must outlast the session.
        for queue in &chosen {
            queue.visit(caller);
        }
        results
    }

    /// Returns when a take may get records of one of the partitions, or when the time is over.
    ///
    /// # Errors
    /// Fails if this node does not lead one of them.
    pub async fn await_jobs(
        &self,
        (group, partitions): (&Arc<str>, &[TopicPartition]),
        caller: &Caller,
        max_wait: Duration,
    ) -> Result<(), QueueError> {
        let mut places = Places { waiting: WaitingFetch::default(), queues: Vec::new() };
        for at in partitions {
            let queue = self.open(&StateKey { group: Arc::clone(group), at: *at })?;
            queue.visit(caller);
            queue.get_in_line(&places.waiting);
            places.queues.push(queue);
        }
        drop(timeout(max_wait, places.waiting.notified()).await);
        Ok(())
    }

    /// Applies a verdict at once to each record whose lock the caller has under the lease beside its offset.
    ///
    /// # Errors
    /// Fails if this node does not lead the partition, and then changes nothing.
    pub fn judge_jobs(
        &self,
        key: &StateKey,
        caller: &Caller,
        receipts: &[(Offset, i64)],
        verdict: JobVerdict,
    ) -> Result<Judged, QueueError> {
        self.led_partition(key)?;
        let judged = self.running(key).and_then(|queue| {
            let (results, ticket) = queue.update_state(|state, now| {
                let deliveries = state.deliveries.as_mut()?;
                let each = receipts
                    .iter()
                    .map(|(offset, lease)| deliveries.judge(&holder(caller, *lease), *offset, verdict, now));
                Some((Vec::from_iter(each), state.begun + 1))
            })?;
            Some((queue, results, ticket))
        });
        let Some((queue, results, ticket)) = judged else {
            return Ok((vec![Err(STALE); receipts.len()], ready(Ok(())).boxed()));
        };
        if results.iter().all(Result::is_err) {
            return Ok((results, ready(Ok(())).boxed()));
        }
        queue.visit(caller);
        Ok((results, async move { queue.confirmed(ticket).await }.boxed()))
    }
}

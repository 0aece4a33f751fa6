//! The partitions of a fetcher, and which of them its next request has.
//!
//! Work that waits for the disk runs in a task, and its partition leaves the session until it ends. The next request
//! waits a moment for new work, so with a quick disk the leader never learns that it has left. An append
//! becomes such work only if it has not ended within that moment.
//!
//! Invariants:
//! - A partition is not in the session while its work runs. So the leader neither takes its records for synced nor
//!   counts the fetches of the session for it, and no response is applied to a log that is being truncated.
//! - Work returns no offset. That is read from the log afterwards, because the leader may have changed meanwhile.

use super::appender::{Append, AppendState, Appender};
use super::{FAILED_PAUSE, METADATA_PAUSE};
use crate::FollowedChanges;
use crate::session::Session;
use futures::future::BoxFuture;
use millrace_model::{IntoOrdered as _, TopicPartition};
use millrace_partition::NextFetch;
use millrace_peer::{Peer, PeerError};
use millrace_protocol::messages::fetch_response::FetchResponse;
use millrace_protocol::messages::{ApiVersionsRequest, FetchRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

/// The longest time for which a request waits for the disk.
const DISK_WAIT: Duration = Duration::from_millis(8);

/// Work that waits for the disk. It returns how long its partition must not be fetched afterwards.
pub(super) type DiskWork = BoxFuture<'static, Duration>;

/// The partition of work that has ended, and its result.
type EndedWork = (TopicPartition, Duration);

/// Whether a partition can be fetched.
pub(super) enum Readiness {
    Ready(NextFetch),
    After(DiskWork),
    Unavailable,
}

/// The partitions of a fetcher.
pub(super) struct Followed {
    all: BTreeSet<TopicPartition>,
    changes: UnboundedReceiver<FollowedChanges>,
    pub(super) session: Session,
    /// When to determine again from where a partition is fetched.
    due: BTreeMap<TopicPartition, Instant>,
    /// When partitions were last added to the session or removed.
    changed: Instant,
    /// It outlives a connection, and ends with the fetcher.
    work: JoinSet<EndedWork>,
    /// The partitions whose work runs.
    busy: BTreeSet<TopicPartition>,
    /// Those of them for which no request has waited yet.
    awaited: BTreeSet<TopicPartition>,
    pub(super) appender: Appender,
    /// When the next request stops waiting for the disk, if it has already waited for appends.
    deadline: Option<Instant>,
}

impl Followed {
    pub(super) fn new(changes: UnboundedReceiver<FollowedChanges>) -> Self {
        let (all, session, due, work, busy, awaited) = Default::default();
        let (changed, appender) = (Instant::now(), Appender::new());
        Self { all, changes, session, due, changed, work, busy, awaited, appender, deadline: None }
    }

    /// Begins the session of a new connection.
    pub(super) fn begin_session(&mut self) {
        let now = Instant::now();
        (self.session, self.changed) = (Session::default(), now);
        self.due = self.all.iter().map(|at| (*at, now)).into_map();
    }

    /// Waits until the set of partitions changes or work ends, and applies that.
    pub(super) async fn change(&mut self) {
        tokio::select! {
            biased;
            Some(changes) = self.changes.recv() => self.apply(changes),
            Some(ended) = self.work.join_next() => self.end_work(ended),
            else => std::future::pending::<()>().await,
        }
    }

    fn apply(&mut self, changes: FollowedChanges) {
        self.changed = Instant::now();
        for (at, begins) in changes {
            if begins {
                self.all.insert(at);
                self.due.insert(at, self.changed);
            } else {
                self.all.remove(&at);
                self.due.remove(&at);
                self.session.forget(at);
            }
        }
    }

    /// Determines after a pause, or after a longer one that has begun, from where a partition is fetched.
    pub(super) fn resume_after(&mut self, at: TopicPartition, pause: Duration) {
        if !pause.is_zero() {
            self.session.forget(at);
        }
        if self.all.contains(&at) {
            let time = Instant::now() + pause;
            self.due.entry(at).and_modify(|due| *due = time.max(*due)).or_insert(time);
        }
    }

    /// Makes the appends of a response, and returns their states. They count towards the wait of the next request.
    pub(super) async fn run_appends(&mut self, appends: Vec<Append>) -> Vec<AppendState> {
        let deadline = *self.deadline.insert(Instant::now() + DISK_WAIT);
        self.appender.run(appends, deadline).await
    }

    /// Like [`Self::leave_out`], but the next request waits a moment for the work.
    pub(super) fn begin_work(&mut self, at: TopicPartition, work: DiskWork) {
        self.awaited.insert(at);
        self.leave_out(at, work);
    }

    /// Leaves a partition out of the requests until the work ends. It must have no other work.
    pub(super) fn leave_out(&mut self, at: TopicPartition, work: DiskWork) {
        self.session.forget(at);
        self.busy.insert(at);
        self.work.spawn(async move { (at, work.await) });
    }

    fn end_work(&mut self, ended: Result<EndedWork, JoinError>) {
        let (at, pause) = match ended.map_err(JoinError::try_into_panic) {
            Ok(ended) => ended,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // Only a runtime that stops cancels the task.
            Err(Err(_)) => return,
        };
        self.busy.remove(&at);
        self.awaited.remove(&at);
        self.resume_after(at, pause);
    }

    /// Brings the session up to date for the next request. Returns the time until the next partition is due.
    pub(super) async fn prepare(&mut self, readiness: impl Fn(TopicPartition) -> Readiness) -> Option<Duration> {
        let deadline = self.deadline.take().unwrap_or_else(|| Instant::now() + DISK_WAIT);
        loop {
            let now = self.take_due(&readiness);
            if self.awaited.is_empty() {
                return self.due.values().min().map(|time| *time - now);
            }
            while !self.awaited.is_empty() {
                if tokio::time::timeout_at(deadline, self.change()).await.is_err() {
                    self.awaited.clear();
                }
            }
        }
    }

    /// Handles the partitions that are due. Returns the time up to which it did.
    fn take_due(&mut self, readiness: &impl Fn(TopicPartition) -> Readiness) -> Instant {
        while let Some(ended) = self.work.try_join_next() {
            self.end_work(ended);
        }
        let now = Instant::now();
        let due = self.due.extract_if(.., |_, time| *time <= now).map(|(at, _)| at);
        // A busy partition is due again when its work ends.
        let due = Vec::from_iter(due.filter(|at| !self.busy.contains(at)));
        for at in due {
            match readiness(at) {
                Readiness::Ready(next) => self.session.fetch(at, next),
                Readiness::After(work) => self.begin_work(at, work),
                // The log of a new replica is usually open a moment later.
                Readiness::Unavailable => {
                    self.resume_after(at, (now - self.changed).clamp(METADATA_PAUSE, FAILED_PAUSE));
                }
            }
        }
        now
    }

    /// Sends a request, and applies changes until the response arrives. The first change ends the leader's wait.
    pub(super) async fn fetch<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        peer: &mut Peer<S>,
        request: &FetchRequest,
    ) -> Result<FetchResponse, PeerError> {
        let (sent, mut interruption) = (peer.send(request).await?, None);
        loop {
            tokio::select! {
                biased;
                () = self.change() => if interruption.is_none() {
                    interruption = Some(peer.send_version(0, &ApiVersionsRequest::default()).await?);
                },
                arrived = peer.arrived() => break arrived?,
            }
        }
        let response = peer.receive(sent).await?;
        if let Some(sent) = interruption {
            peer.receive(sent).await?;
        }
        while !self.changes.is_empty() {
            self.change().await;
        }
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::{LeaderEpoch, NodeId, Offset, PartitionId, TopicId};
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    const SLOW: Duration = Duration::from_secs(4);
    const NEXT: NextFetch = NextFetch {
        leader: NodeId::new(1),
        leader_epoch: LeaderEpoch::NONE,
        offset: Offset::ZERO,
        last_epoch: LeaderEpoch::NONE,
        log_start: Offset::ZERO,
    };

    fn at(partition: i32) -> TopicPartition {
        TopicPartition { topic: TopicId::NIL, partition: PartitionId::new(partition) }
    }

    fn work_until(end: Instant) -> DiskWork {
        Box::pin(async move {
            tokio::time::sleep_until(end).await;
            Duration::ZERO
        })
    }

    fn fetched(followed: &Followed) -> Vec<i32> {
        (0..3).filter(|partition| followed.session.position(at(*partition)).is_some()).collect()
    }

    async fn three_partitions() -> (UnboundedSender<FollowedChanges>, Followed) {
        let (changes, received) = unbounded_channel();
        let mut followed = Followed::new(received);
        changes.send((0..3).map(|partition| (at(partition), true)).collect()).unwrap();
        followed.change().await;
        followed.prepare(|_| Readiness::Ready(NEXT)).await;
        assert_eq!(fetched(&followed), [0, 1, 2]);
        (changes, followed)
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_a_quick_sync_and_leaves_a_slow_one_out_until_it_ends() {
        let (_changes, mut followed) = three_partitions().await;
        let start = Instant::now();
        let synced = BTreeMap::from([(at(0), start), (at(1), start + DISK_WAIT / 2), (at(2), start + SLOW)]);
        let readiness = |at: TopicPartition| match synced[&at] {
            end if end <= Instant::now() => Readiness::Ready(NEXT),
            end => Readiness::After(work_until(end)),
        };
        (0..3).for_each(|partition| followed.resume_after(at(partition), Duration::ZERO));
        followed.prepare(readiness).await;
        assert_eq!(fetched(&followed), [0, 1]);

        let first_request = Instant::now();
        followed.prepare(readiness).await;
        assert_eq!((fetched(&followed), Instant::now()), (vec![0, 1], first_request), "only one request waits");

        tokio::time::timeout(SLOW, followed.change()).await.expect("the end of the sync interrupts a fetch");
        followed.prepare(readiness).await;
        assert_eq!(fetched(&followed), [0, 1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_has_waited_for_appends_does_not_wait_again() {
        let (_changes, mut followed) = three_partitions().await;
        followed.run_appends(Vec::new()).await;
        tokio::time::advance(2 * DISK_WAIT).await;
        let start = Instant::now();
        followed.leave_out(at(1), work_until(start + SLOW));
        followed.begin_work(at(2), work_until(start + SLOW));
        followed.prepare(|_| Readiness::Ready(NEXT)).await;
        assert_eq!((fetched(&followed), Instant::now()), (vec![0], start));
    }

    #[tokio::test(start_paused = true)]
    async fn a_partition_returns_only_after_its_truncation_and_only_if_it_is_still_followed() {
        let (changes, mut followed) = three_partitions().await;
        followed.begin_work(at(1), work_until(Instant::now() + SLOW));
        followed.begin_work(at(2), work_until(Instant::now() + SLOW));
        changes.send(vec![(at(1), false), (at(1), true), (at(2), false)]).unwrap();
        followed.change().await;
        followed.begin_session();
        followed.prepare(|_| Readiness::Ready(NEXT)).await;
        assert_eq!(fetched(&followed), [0]);
        followed.change().await;
        followed.change().await;
        followed.prepare(|_| Readiness::Ready(NEXT)).await;
        assert_eq!(fetched(&followed), [0, 1]);
    }
}

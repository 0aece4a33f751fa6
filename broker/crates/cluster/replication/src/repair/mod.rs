//! Repairs the damaged replicas of this node from the other replicas and from the bucket, and lists what it finds.
//!
//! A replica asks all others, whatever their roles are. So two replicas with holes at different offsets repair each other, and
//! a partition needs no leader for that.
//!
//! Invariants:
//! - A replica takes a batch only if it is the record that its own log had at that offset (`replication/repair/sources.rs`).
//! - Records are listed as lost only after every other replica, and the bucket, have answered that they lack them.
//! - A damaged replica lets another one lead while it is copying, and while it cannot write its disk. It does not if it only
//!   waits for a copy that no running replica has, because then none could do better.
//! - Only `unclean.leader.election.enable` lets readers pass lost records.

mod attempt;
mod sources;

pub use sources::{CopyReport, CopyRequest, copies, other_replicas};

use attempt::{Attempt, Hole, Search};
use futures::future::BoxFuture;
use millrace_cluster::ClusterHandle;
use millrace_model::{Message, Offset, ProblemSubject, TopicPartition, message};
use millrace_partition::{AppendError, PartitionHandle, Partitions};
use millrace_problems::{Code, Repaired, Slot};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// How often the node looks for new damage. It is also the first pause between two attempts.
const INTERVAL: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(8);
/// The maximum number of replicas that are repaired at the same time.
const MAX_ATTEMPTS: usize = 4;
/// The maximum number of ranges of offsets that a problem names.
const MAX_NAMED: usize = 20;
/// The time for which records are listed after the partition has continued without them.
const GIVEN_UP_LISTED_FOR: Duration = Duration::from_hours(1);

/// Repairs replicas until it is dropped.
pub fn repair(cluster: ClusterHandle, partitions: Partitions) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let turns = Arc::new(Semaphore::new(MAX_ATTEMPTS));
        let mut repairs = BTreeMap::<TopicPartition, Running>::new();
        let mut active = 0;
        loop {
            // A repair that was about to end can have missed the news.
            let has_ended = repairs.values().filter(|it| it.is_active()).count() < active;
            let has_news = partitions.has_news_of_damage();
            for handle in if has_news || has_ended { partitions.all() } else { Vec::new() } {
                report_rebuilt(&cluster, &handle);
                if handle.damage().is_empty() || repairs.get(&handle.id()).is_some_and(Running::is_active) {
                    continue;
                }
                let known = repairs.get(&handle.id()).map(|running| Arc::clone(&running.problems));
                let problems = known.unwrap_or_else(|| Arc::new(ReplicaProblems::new(&cluster, &handle)));
                let repair = Repair {
                    cluster: cluster.clone(),
                    partitions: partitions.clone(),
                    handle,
                    problems: Arc::clone(&problems),
                };
                repairs.insert(
                    repair.handle.id(),
                    Running { task: tokio::spawn(repair.run(Arc::clone(&turns))), problems },
                );
            }
            repairs.retain(|at, _| partitions.replica(*at).is_some());
            active = repairs.values().filter(|it| it.is_active()).count();
            sleep(INTERVAL).await;
        }
    })
}

fn report_rebuilt(cluster: &ClusterHandle, handle: &PartitionHandle) {
    for file in handle.take_rebuilt_files() {
        let cause = message!(
            "the file {file} of {partition} was missing or damaged, and was rebuilt from the records",
            partition = handle.name()
        );
        cluster.problems().report_repair(Repaired::DerivedFile, subject(handle), cause);
    }
}

/// Lists the repair of those `holes` that a truncation has removed. The fetcher copies their records.
pub(crate) fn report_truncated(cluster: &ClusterHandle, handle: &PartitionHandle, holes: &[Range<Offset>]) {
    let Some(first) = holes.iter().find(|hole| hole.start >= handle.log_end()) else { return };
    let cause = message!(
        "records of {partition} from offset {offset} on were missing or damaged on node {node}, and are copied \
         from the leader",
        partition = handle.name(),
        offset = first.start,
        node = cluster.node_id()
    );
    cluster.problems().report_repair(Repaired::Records, subject(handle), cause);
}

/// The repair of one replica, which ends when this is dropped.
struct Running {
    task: JoinHandle<()>,
    problems: Arc<ReplicaProblems>,
}

impl Running {
    fn is_active(&self) -> bool {
        !self.task.is_finished()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The entries of a replica in the list of problems.
struct ReplicaProblems {
    damaged: Slot,
    lost: Slot,
    /// For a loss that outlasts the damage.
    given_up: Slot,
    /// For outdated segments that no other replica could replace.
    unconfirmed: Slot,
}

impl ReplicaProblems {
    fn new(cluster: &ClusterHandle, handle: &PartitionHandle) -> Self {
        let slot = |code| cluster.problems().slot(code, subject(handle));
        Self {
            damaged: slot(Code::ReplicaDamaged),
            lost: slot(Code::RecordsLost),
            given_up: slot(Code::RecordsLost),
            unconfirmed: slot(Code::ReplicaDamaged),
        }
    }
}

/// What the repair of one replica needs.
struct Repair {
    cluster: ClusterHandle,
    partitions: Partitions,
    handle: PartitionHandle,
    problems: Arc<ReplicaProblems>,
}

impl Repair {
    async fn run(self, turns: Arc<Semaphore>) {
        let mut pause = INTERVAL;
        while !self.handle.damage().is_empty() && !self.handle.is_closed() && !self.handle.is_failed() {
            let turn = turns.acquire().await;
            // A move to another disk would never end if each attempt interrupted it.
            let is_urgent = pause == INTERVAL || !self.handle.damage().suspects.is_empty();
            let mending = if is_urgent { Some(self.handle.mending().await) } else { self.handle.try_mending() };
            let Some(mending) = mending else {
                drop(turn);
                sleep(pause).await;
                continue;
            };
            let attempted = tokio::select! {
                biased;
                () = mending.interrupted() => Err(AppendError::NotLeader),
                attempted = Attempt::new(&self, &mending).run(pause == LONGEST_PAUSE) => attempted,
            };
            drop((mending, turn));
            match attempted {
                Ok(holes) => self.report(&holes),
                // The log is being truncated or removed.
                Err(AppendError::NotLeader) => {}
                Err(error) => self.report_failure(&error),
            }
            if self.handle.damage().is_empty() {
                break;
            }
            sleep(pause).await;
            pause = LONGEST_PAUSE.min(2 * pause);
        }
        self.report(&[]);
    }

    /// Lists the holes that an attempt has left, and lets the replica serve what it has.
    fn report(&self, holes: &[Hole]) {
        let handle = &self.handle;
        // The followers cannot pass records that they have not copied yet. Another leader makes these needless.
        let blocks_followers = holes.iter().any(|hole| hole.offsets.end > handle.high_watermark());
        handle.set_gives_way(blocks_followers && handle.is_leader());
        let mut hiding = holes.iter().filter(|hole| handle.hides_state(&hole.offsets)).peekable();
        if hiding.peek().is_some() && hiding.all(|hole| hole.search == Search::Exhausted) {
            handle.resume_appends();
        }

        let mut lost = Vec::new();
        let mut awaited = handle.damage().outdated;
        let mut obstacle = None;
        for hole in holes {
            handle.set_lost(&hole.offsets, hole.search == Search::Exhausted);
            match &hole.search {
                Search::Exhausted => lost.push(hole.offsets.clone()),
                Search::Incomplete(reason) => {
                    awaited.push(hole.offsets.clone());
                    obstacle.get_or_insert(reason.as_str());
                }
            }
        }
        if lost.is_empty() {
            self.problems.lost.clear();
        } else {
            let cause = message!(
                "{offsets} are missing or damaged, and no replica or bucket has an intact copy",
                offsets = self.describe(&lost)
            );
            let next_step = "if you have a copy of the .log files with these offsets, stop the node and put them back; otherwise set \
                             unclean.leader.election.enable=true on the topic until readers have passed these offsets";
            self.problems.lost.report(cause, next_step);
        }
        if awaited.is_empty() {
            self.problems.damaged.clear();
        } else {
            let obstacle = obstacle.unwrap_or("no sound replica has answered");
            let effect = if handle.is_leader() && handle.holds_appends() { "; producers wait for them" } else { "" };
            let (offsets, node) = (self.describe(&awaited), self.cluster.node_id());
            let cause = message!(
                "{offsets} are damaged on node {node}, and {obstacle}{effect}",
                effect = Message::from(effect)
            );
            self.problems.damaged.report(
                cause,
                "start the nodes with the other replicas, or unregister those that are lost, and check the bucket; the \
                 repair continues by itself",
            );
        }
    }

    fn report_failure(&self, error: &AppendError) {
        tracing::error!(topic = %self.handle.topic(), partition = %self.handle.index(), %error, "a damaged log could not be repaired");
        self.handle.set_gives_way(true);
        let cause = message!(
            "the log of {partition} on node {node} is damaged, and its repair has failed: {error}",
            partition = self.handle.name(),
            node = self.cluster.node_id()
        );
        self.problems
            .damaged
            .report(cause, "check the disk, and free space for one segment; the repair continues by itself");
    }

    fn report_copied(&self, offsets: Range<Offset>, source: &str) {
        let cause = message!(
            "{offsets} were missing or damaged on node {node}, and were copied from {source}",
            offsets = self.describe(&[offsets]),
            node = self.cluster.node_id()
        );
        self.cluster.problems().report_repair(Repaired::Records, subject(&self.handle), cause);
    }

    fn report_given_up(&self, holes: &[Range<Offset>]) {
        let cause = message!(
            "{offsets} are lost, and readers skip them, because the topic has unclean.leader.election.enable",
            offsets = self.describe(holes)
        );
        tracing::error!(cause = &*cause, "records were given up");
        let next_step =
            "produce the records again if you can, and end the transactions that `millrace status` lists as open";
        self.problems.given_up.report_for(GIVEN_UP_LISTED_FOR, cause, next_step);
    }

    fn report_unconfirmed(&self, segments: &[Range<Offset>]) {
        let cause = message!(
            "the segments with {offsets} on node {node} are from before a compaction, and no newer copy exists; \
             they are served, and can have records whose tombstones have expired",
            offsets = self.describe(segments),
            node = self.cluster.node_id()
        );
        self.problems.unconfirmed.report_for(GIVEN_UP_LISTED_FOR, cause, "delete the keys again that have come back");
    }

    /// Returns a text such as "the offsets 5 to 9 and 20 to 29 of orders-0".
    fn describe(&self, ranges: &[Range<Offset>]) -> Message {
        let mut named: Vec<_> =
            ranges.iter().take(MAX_NAMED).map(|it| format!("{} to {}", it.start, it.end.plus(-1))).collect();
        if let Some((next, last)) = ranges.get(MAX_NAMED).zip(ranges.last()) {
            named.push(format!("some of {} to {}", next.start, last.end.plus(-1)));
        }
        message!(
            "the offsets {ranges} of {partition}",
            ranges = Message::own(named.join(" and ")),
            partition = self.handle.name()
        )
    }
}

fn subject(handle: &PartitionHandle) -> ProblemSubject {
    ProblemSubject::topic(handle.topic())
}

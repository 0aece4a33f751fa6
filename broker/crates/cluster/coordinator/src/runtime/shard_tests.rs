//! Tests of a shard with a log in memory whose appends and commits can be slow or fail.

#[path = "shard_stall_tests.rs"]
mod stalls;

use super::*;
use crate::group::machine::{GroupMachine, GroupSetup, Images, Reply, Request};
use crate::group::{
    CommitPartition, CommitTopic, GroupError, GroupOptions, OffsetCommit, OffsetFetch, TxnOffsetCommit,
};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use millrace_model::{LeaderEpoch, ProducerEpoch, ProducerId, Timestamp, TopicId};
use millrace_partition::AppendCondition;
use millrace_storage::ReadError;
use std::sync::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::AbortHandle;

/// How records are committed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Commits {
    /// With the append, as with one replica.
    AtOnce,
    /// This time after the append.
    After(Duration),
    /// Only below this offset.
    Upto(i64),
    /// Not any more.
    Fail(LogFailure),
}

/// A log in memory.
#[derive(Debug)]
struct Paper {
    /// The batches, and when they were appended.
    batches: Mutex<Vec<(Batch, Instant)>>,
    fails: Mutex<Option<LogFailure>>,
    /// An append takes one of these.
    permits: Arc<Semaphore>,
    commits: watch::Sender<Commits>,
    /// Requests that arrive while the next append blocks the task of this shard.
    arrivals: Mutex<Option<(Shard<GroupMachine>, Vec<Request>)>>,
    /// The replies that these requests got before the append returned.
    early_replies: Mutex<Vec<Option<Reply>>>,
    open_transactions: Mutex<Vec<ProducerId>>,
}

impl Paper {
    fn new() -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(Semaphore::MAX_PERMITS));
        let commits = watch::Sender::new(Commits::AtOnce);
        let (arrivals, early_replies) = (Mutex::default(), Mutex::default());
        Arc::new(Self {
            batches: Mutex::default(),
            fails: Mutex::default(),
            permits,
            commits,
            arrivals,
            early_replies,
            open_transactions: Mutex::default(),
        })
    }

    fn len(&self) -> usize {
        self.batches.lock().unwrap().len()
    }

    fn end(&self) -> Offset {
        self.batches.lock().unwrap().last().map_or(Offset::ZERO, |(batch, _)| batch.header().next_offset())
    }

    fn stall(&self) {
        self.permits.forget_permits(Semaphore::MAX_PERMITS);
    }

    async fn committed(&self, upto: Offset) -> Result<(), LogFailure> {
        let mut commits = self.commits.subscribe();
        loop {
            let mode = *commits.borrow_and_update();
            match mode {
                Commits::AtOnce => return Ok(()),
                Commits::Fail(failure) => return Err(failure),
                Commits::Upto(end) if upto.get() <= end => return Ok(()),
                Commits::Upto(_) => commits.changed().await.unwrap(),
                Commits::After(delay) => {
                    let appended = {
                        let batches = self.batches.lock().unwrap();
                        batches.iter().find(|(batch, _)| batch.header().next_offset() >= upto).map(|(_, at)| *at)
                    };
                    let at = appended.unwrap() + delay;
                    if Instant::now() < at {
                        tokio::time::sleep_until(at).await;
                    }
                    return Ok(());
                }
            }
        }
    }
}

#[derive(Debug)]
struct PaperLog(Arc<Paper>);

impl ShardLog for PaperLog {
    fn append(&self, batch: Batch, _: AppendCondition) -> BoxFuture<'static, Result<Range<Offset>, LogFailure>> {
        let paper = Arc::clone(&self.0);
        if let Some((shard, requests)) = self.0.arrivals.lock().unwrap().take() {
            let replies = requests.into_iter().map(|request| shard.ask(request).now_or_never()).collect();
            *self.0.early_replies.lock().unwrap() = replies;
        }
        async move {
            paper.permits.acquire().await.unwrap().forget();
            if let Some(failure) = *paper.fails.lock().unwrap() {
                return Err(failure);
            }
            let base = paper.end();
            let mut bytes = batch.bytes().to_vec();
            bytes[..8].copy_from_slice(&base.get().to_be_bytes());
            let batch = Batch::split_from(&mut bytes.into()).unwrap();
            paper.batches.lock().unwrap().push((batch, Instant::now()));
            Ok(base..paper.end())
        }
        .boxed()
    }

    fn committed(&self, upto: Offset) -> BoxFuture<'static, Result<(), LogFailure>> {
        let paper = Arc::clone(&self.0);
        async move { paper.committed(upto).await }.boxed()
    }

    fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch::new(0)
    }

    fn start(&self) -> Offset {
        Offset::ZERO
    }

    fn end(&self) -> Offset {
        self.0.end()
    }

    fn open_transactions(&self) -> Option<Vec<ProducerId>> {
        Some(self.0.open_transactions.lock().unwrap().clone())
    }

    fn read(&self, from: Offset, _upto: Offset) -> BoxFuture<'static, Result<Bytes, ReadError>> {
        let batches = self.0.batches.lock().unwrap();
        let found = batches.iter().find(|(batch, _)| batch.header().next_offset() > from);
        let mut bytes = found.map(|(batch, _)| batch.bytes().to_vec()).unwrap_or_default();
        bytes.extend_from_slice(&[0; 30]); // The next batch, cut short.
        async move { Ok(bytes.into()) }.boxed()
    }
}

#[derive(Debug)]
struct NoTopics;

impl Images for NoTopics {
    fn image(&self) -> Arc<millrace_metadata::Image> {
        Arc::default()
    }
}

#[derive(Debug)]
struct StillClock;

impl Clock for StillClock {
    fn now(&self) -> Timestamp {
        Timestamp::new(1_700_000_000_000)
    }

    fn monotonic_ns(&self) -> u64 {
        0
    }
}

fn start(paper: &Arc<Paper>) -> (Shard<GroupMachine>, AbortHandle) {
    let (shard, task) = Shard::new(ShardContext {
        name: "__consumer_offsets-0".into(),
        log: Arc::new(PaperLog(Arc::clone(paper))),
        options: GroupSetup { options: GroupOptions::default(), images: Arc::new(NoTopics) },
        append_timeout: Duration::from_millis(200),
        work: None,
        clock: Arc::new(StillClock),
    });
    (shard, tokio::spawn(task).abort_handle())
}

fn commit_of(group: &str, offset: i64) -> Request {
    let partition =
        CommitPartition { partition: 0, offset: Offset::new(offset), leader_epoch: LeaderEpoch::NONE, metadata: None };
    Request::Commit(OffsetCommit {
        group: group.into(),
        generation: -1,
        member_id: String::new(),
        instance_id: None,
        retention_time_ms: -1,
        knows_group_id_not_found: true,
        topics: vec![CommitTopic { name: "t".into(), id: TopicId::NIL, partitions: vec![partition] }],
    })
}

fn commit(offset: i64) -> Request {
    commit_of("g", offset)
}

async fn stored(shard: &Shard<GroupMachine>) -> Result<i64, GroupError> {
    stored_in(shard, "g").await
}

async fn stored_in(shard: &Shard<GroupMachine>, group: &str) -> Result<i64, GroupError> {
    let fetch =
        OffsetFetch { group: group.into(), member_id: None, member_epoch: -1, topics: None, require_stable: false };
    match shard.ask(Request::Fetch(fetch)).await {
        Reply::Fetch(topics) => topics.map(|topics| topics.first().map_or(-1, |t| t.partitions[0].offset.get())),
        other => panic!("{other:?}"),
    }
}

/// Repeats the question until the shard serves again.
async fn stored_later(shard: &Shard<GroupMachine>) -> i64 {
    for _ in 0..1_000 {
        if let Ok(offset) = stored(shard).await {
            return offset;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("the shard does not serve");
}

fn is_ok(reply: &Reply) -> bool {
    matches!(reply, Reply::Commit(Ok(_)))
}

/// Sends a request and lets the shard handle it, without waiting for the reply.
async fn send<'a, T>(request: impl Future<Output = T> + Send + 'a) -> BoxFuture<'a, T> {
    let mut request = request.boxed();
    assert!(request.as_mut().now_or_never().is_none());
    for _ in 0..3 {
        tokio::task::yield_now().await;
    }
    request
}

const REFUSED: Reply = Reply::Commit(Err(GroupError::NotCoordinator));

#[tokio::test]
async fn a_commit_succeeds_when_it_is_stored_and_a_new_shard_replays_it() {
    let paper = Paper::new();
    let (shard, _) = start(&paper);
    assert!(is_ok(&shard.ask(commit(7)).await));
    assert_eq!((stored(&shard).await, paper.len()), (Ok(7), 1));
    let (again, _) = start(&paper);
    // The first request may find it loading.
    assert_eq!(stored_later(&again).await, 7);
}

#[tokio::test]
async fn offsets_without_a_marker_are_pending_only_while_the_log_has_their_transaction_open() {
    let paper = Paper::new();
    let (shard, _) = start(&paper);
    assert!(is_ok(&shard.ask(commit(7)).await));
    let Request::Commit(commit) = commit(9) else { unreachable!() };
    let producer_id = ProducerId::new(1);
    let pending = TxnOffsetCommit { commit, producer_id, producer_epoch: ProducerEpoch::new(0), guard: None };
    assert!(is_ok(&shard.ask(Request::CommitInTransaction(pending)).await));
    for (open, expected) in [(vec![producer_id], -1), (Vec::new(), 7)] {
        *paper.open_transactions.lock().unwrap() = open;
        let (again, _) = start(&paper);
        assert_eq!(stored_later(&again).await, 7);
        let fetch =
            OffsetFetch { group: "g".into(), member_id: None, member_epoch: -1, topics: None, require_stable: true };
        let Reply::Fetch(Ok(topics)) = again.ask(Request::Fetch(fetch)).await else { panic!("no offsets") };
        assert_eq!(topics[0].partitions[0].offset.get(), expected);
    }
}

#[tokio::test]
async fn commits_that_wait_for_an_append_share_the_next_one() {
    let paper = Paper::new();
    let (shard, _) = start(&paper);
    assert_eq!(stored(&shard).await, Ok(-1));
    paper.stall();
    let mut asked: Vec<_> = (0..100).map(|n| Box::pin(shard.ask(commit(n)))).collect();
    for one in &mut asked {
        assert!(one.as_mut().now_or_never().is_none());
        tokio::task::yield_now().await;
    }
    paper.permits.add_permits(2);
    assert!(join_all(asked).await.iter().all(is_ok));
    assert_eq!((paper.len(), stored(&shard).await), (2, Ok(99)));
}

#[tokio::test]
async fn a_failed_append_changes_nothing() {
    let paper = Paper::new();
    let (shard, _) = start(&paper);
    assert!(is_ok(&shard.ask(commit(1)).await));
    *paper.fails.lock().unwrap() = Some(LogFailure::Refused(CoordinatorError::NotCoordinator));
    assert_eq!(shard.ask(commit(2)).await, REFUSED);
    assert_eq!(stored(&shard).await, Ok(1));
    *paper.fails.lock().unwrap() = None;
    assert!(is_ok(&shard.ask(commit(3)).await));
    assert_eq!(stored(&shard).await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn after_an_append_times_out_requests_are_refused_until_its_outcome_is_known() {
    let paper = Paper::new();
    let (shard, _) = start(&paper);
    assert!(is_ok(&shard.ask(commit(1)).await));
    paper.stall();
    let asked = Instant::now();
    assert_eq!(shard.ask(commit(2)).await, REFUSED);
    assert!(asked.elapsed() >= Duration::from_millis(200));
    assert_eq!(stored(&shard).await, Err(GroupError::NotAvailable));
    paper.permits.add_permits(1);
    assert_eq!(stored_later(&shard).await, 2, "it was stored after all");
}

#[tokio::test]
async fn a_shard_refuses_requests_after_it_was_stopped_or_lost_its_partition() {
    let paper = Paper::new();
    let (shard, _) = start(&paper);
    *paper.fails.lock().unwrap() = Some(LogFailure::NotLeader);
    assert_eq!(shard.ask(commit(2)).await, REFUSED);
    assert_eq!(stored(&shard).await, Err(GroupError::NotCoordinator));
    assert!(shard.is_over());

    let (shard, task) = start(&Paper::new());
    assert_eq!(stored(&shard).await, Ok(-1));
    task.abort();
    assert_eq!(stored(&shard).await, Err(GroupError::NotCoordinator));
}

#[tokio::test(start_paused = true)]
async fn replies_are_sent_in_order_when_the_records_before_them_are_committed() {
    let paper = Paper::new();
    let (shard, _) = start(&paper);
    assert_eq!(stored(&shard).await, Ok(-1));
    paper.commits.send_replace(Commits::Upto(0));
    let mut first = send(shard.ask(commit(1))).await;
    let mut second = send(shard.ask(commit(2))).await;
    let mut read = send(stored(&shard)).await;
    let mut third = send(shard.ask(commit_of("other", 3))).await;
    assert_eq!(paper.len(), 3, "appends do not wait for commits");

    paper.commits.send_replace(Commits::Upto(1));
    assert!(is_ok(&first.as_mut().await));
    assert!(second.as_mut().now_or_never().is_none());
    paper.commits.send_replace(Commits::Upto(2));
    assert!(is_ok(&second.as_mut().await));
    assert_eq!(read.as_mut().await, Ok(2), "it saw the second commit");
    assert!(third.as_mut().now_or_never().is_none());
    paper.commits.send_replace(Commits::AtOnce);
    assert!(is_ok(&third.await));
}

#[tokio::test(start_paused = true)]
async fn a_thousand_commits_wait_for_the_followers_together() {
    let paper = Paper::new();
    let (shard, _) = start(&paper);
    assert_eq!(stored(&shard).await, Ok(-1));
    paper.commits.send_replace(Commits::After(Duration::from_millis(1)));
    let begun = Instant::now();
    let mut asked = Vec::new();
    for n in 0..1_000 {
        asked.push(send(shard.ask(commit_of(&format!("g{n}"), n))).await);
    }
    assert!(join_all(asked).await.iter().all(is_ok));
    assert_eq!(paper.len(), 1_000, "each has an append of its own");
    assert!(begun.elapsed() <= Duration::from_millis(20), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_failed_commit_takes_back_everything_that_ran_ahead_of_it() {
    let paper = Paper::new();
    let (shard, _) = start(&paper);
    assert!(is_ok(&shard.ask(commit(1)).await));
    paper.commits.send_replace(Commits::Upto(1));
    let second = send(shard.ask(commit(2))).await;
    let third = send(shard.ask(commit(3))).await;
    let read = send(stored(&shard)).await;
    paper.batches.lock().unwrap().truncate(1);
    paper.commits.send_replace(Commits::Fail(LogFailure::Refused(CoordinatorError::NotAvailable)));
    assert_eq!((second.await, third.await, read.await), (REFUSED, REFUSED, Err(GroupError::NotCoordinator)));
    paper.commits.send_replace(Commits::AtOnce);
    assert_eq!(stored_later(&shard).await, 1);
    assert!(is_ok(&shard.ask(commit(4)).await));
    assert_eq!(stored(&shard).await, Ok(4));
}

#[tokio::test(start_paused = true)]
async fn everything_that_waits_is_refused_when_the_leadership_ends() {
    let paper = Paper::new();
    let (shard, _) = start(&paper);
    assert_eq!(stored(&shard).await, Ok(-1));
    paper.commits.send_replace(Commits::Upto(0));
    let waiting = send(shard.ask(commit(2))).await;
    paper.commits.send_replace(Commits::Fail(LogFailure::NotLeader));
    assert_eq!(waiting.await, REFUSED);
    assert!(shard.is_over());
}

#[tokio::test(start_paused = true)]
async fn requests_are_refused_when_a_commit_takes_too_long_and_their_records_stay() {
    let paper = Paper::new();
    let (shard, _) = start(&paper);
    assert_eq!(stored(&shard).await, Ok(-1));
    paper.commits.send_replace(Commits::Upto(0));
    let asked = Instant::now();
    assert_eq!(shard.ask(commit(2)).await, REFUSED);
    assert!((200..300).contains(&asked.elapsed().as_millis()));
    paper.commits.send_replace(Commits::AtOnce);
    assert_eq!((stored(&shard).await, paper.len()), (Ok(2), 1));
}

#[tokio::test(start_paused = true)]
async fn a_new_shard_refuses_requests_until_all_records_of_the_former_one_are_committed() {
    let paper = Paper::new();
    let (former, task) = start(&paper);
    assert!(is_ok(&former.ask(commit(1)).await));
    paper.commits.send_replace(Commits::Upto(1));
    let unanswered = send(former.ask(commit(2))).await;
    task.abort();
    assert_eq!(unanswered.await, REFUSED);

    let (shard, _) = start(&paper);
    for _ in 0..10 {
        assert_eq!(stored(&shard).await, Err(GroupError::Loading));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    paper.commits.send_replace(Commits::Upto(2));
    assert_eq!(stored_later(&shard).await, 2);
}

fn roll(state: &mut u64, sides: i64) -> i64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    i64::try_from(*state >> 33).unwrap() % sides
}

/// Sends commits and reads to a shard while the followers advance at random. Then the leadership ends, and the next leader has all
/// committed records and perhaps some more. Returns its log, and what each client was told.
async fn leadership(
    dice: &mut u64,
    batches: Vec<(Batch, Instant)>,
    told: &mut BTreeMap<String, i64>,
) -> Vec<(Batch, Instant)> {
    let paper = Paper::new();
    *paper.batches.lock().unwrap() = batches;
    let (shard, _) = start(&paper);
    stored_later(&shard).await;
    for (group, offset) in &*told {
        assert!(stored_in(&shard, group).await.unwrap() >= *offset, "{group}");
    }
    let mut committed = paper.end().get();
    paper.commits.send_replace(Commits::Upto(committed));
    let mut asked = Vec::new();
    for _ in 0..30 {
        let group = format!("g{}", roll(dice, 3));
        let shard = shard.clone();
        match roll(dice, 4) {
            0 => {
                committed += roll(dice, paper.end().get() - committed + 1);
                paper.commits.send_replace(Commits::Upto(committed));
                tokio::task::yield_now().await;
            }
            1 => asked.push(tokio::spawn(async move { (stored_in(&shard, &group).await.unwrap_or(-1), group) })),
            _ => {
                // Later commits of a group have larger offsets.
                let offset = paper.end().get();
                asked.push(tokio::spawn(async move {
                    let is_stored = is_ok(&shard.ask(commit_of(&group, offset)).await);
                    (if is_stored { offset } else { -1 }, group)
                }));
                while paper.end().get() == offset {
                    tokio::task::yield_now().await;
                }
            }
        }
    }
    paper.commits.send_replace(Commits::Fail(LogFailure::NotLeader));
    for answer in join_all(asked).await {
        let (offset, group) = answer.unwrap();
        let known = told.entry(group).or_insert(-1);
        *known = offset.max(*known);
    }
    let mut batches = std::mem::take(&mut *paper.batches.lock().unwrap());
    let kept = committed + roll(dice, i64::try_from(batches.len()).unwrap() - committed + 1);
    batches.truncate(usize::try_from(kept).unwrap());
    batches
}

#[tokio::test(start_paused = true)]
async fn what_clients_were_told_survives_every_change_of_the_leader() {
    for seed in 0..crate::extent::pick(10, 50) {
        println!("seed {seed}");
        let (mut dice, mut batches, mut told) = (seed, Vec::new(), BTreeMap::new());
        for _ in 0..6 {
            batches = leadership(&mut dice, batches, &mut told).await;
        }
        assert!(told.values().any(|offset| *offset > 0), "no client was told anything");
    }
}

//! Tests of the cache, with a pipeline that answers when the test says so.

use super::*;
use futures::future::{BoxFuture, FutureExt, join, pending};
use millrace_access::{Caller, Identity, Proof};
use millrace_model::record::encode::HeaderSource;
use millrace_model::{BatchBuilder, NodeId, Timestamp, TopicId};
use millrace_partition::{BatchStage, View};
use millrace_storage::FileSlice;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// The beginning of the first partition.
const START: (PartitionId, Offset) = (PartitionId::new(0), Offset::ZERO);

/// The time that a test sets.
#[derive(Debug, Default)]
struct Time(AtomicU64);

impl Clock for Time {
    fn now(&self) -> Timestamp {
        Timestamp::new(0)
    }

    fn monotonic_ns(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug)]
struct Pipeline {
    runs: AtomicUsize,
    /// The time that each run takes.
    time: Duration,
    outcome: Option<StageOutcome>,
}

impl BatchStage for Pipeline {
    fn run(&self, _: Batch, _: StageContext) -> BoxFuture<'static, StageOutcome> {
        self.runs.fetch_add(1, Ordering::Relaxed);
        let done = tokio::time::sleep(self.time);
        match self.outcome.clone() {
            // Later than the first poll, as from a guest thread.
            Some(outcome) => async { join(done, tokio::task::yield_now()).await }.map(|_| outcome).boxed(),
            None => pending().boxed(),
        }
    }
}

fn view(outcome: Option<StageOutcome>) -> (View, Arc<Pipeline>) {
    let pipeline = Arc::new(Pipeline { runs: AtomicUsize::new(0), time: Duration::ZERO, outcome });
    let id = TopicId::new(uuid::Uuid::from_u128(1));
    let view = View { id, name: "public".into(), source: id, stage: pipeline.clone(), generation: 1 };
    (view, pipeline)
}

fn batch(value: &[u8]) -> Batch {
    let mut builder = BatchBuilder::new();
    builder.append(Timestamp::new(0), None, Some(value), HeaderSource::None).unwrap();
    builder.build().unwrap()
}

fn stored(batches: Bytes) -> impl Iterator<Item = StoredBatch> {
    Batch::all(batches).map(|batch| StoredBatch::Read(batch.unwrap()))
}

fn reading(view: &View) -> Reading<'_> {
    Reading::new(view, &Caller::anonymous([127, 0, 0, 1].into()))
}

async fn show(views: &Views, view: &View, batch: &Batch) -> Result<ShownBatches, ViewError> {
    let until = Instant::now() + Duration::from_secs(60);
    views.show(&reading(view), START, stored(batch.bytes().clone()), usize::MAX, until).await
}

#[tokio::test]
async fn consumers_share_a_run_and_a_new_generation_of_plugins_runs_again() {
    let (views, (view, pipeline)) = (Views::new(Arc::<Time>::default()), view(Some(StageOutcome::Unchanged)));
    let batch = batch(b"a");
    let (one, other) = join(show(&views, &view, &batch), show(&views, &view, &batch)).await;
    assert_eq!((one.as_ref().map(|shown| &shown.parts[0]), &one), (Ok(batch.bytes()), &other));
    assert_eq!(pipeline.runs.load(Ordering::Relaxed), 1);
    show(&views, &View { generation: 2, ..view }, &batch).await.unwrap();
    assert_eq!(pipeline.runs.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_batch_without_a_result_runs_again_a_second_after_a_consumer_has_found_that() {
    let time = Arc::<Time>::default();
    let unavailable = StageOutcome::Unavailable { message: "".into() };
    let (views, (view, pipeline)) = (Views::new(time.clone()), view(Some(unavailable)));
    let batch = batch(b"a");
    for (now, runs) in [(0, 1), (5_000_000_000, 1), (5_999_999_999, 1), (6_000_000_000, 2), (8_000_000_000, 2)] {
        time.0.store(now, Ordering::Relaxed);
        assert_eq!(show(&views, &view, &batch).await, Err(ViewError::Unavailable));
        assert_eq!(pipeline.runs.load(Ordering::Relaxed), runs, "at {now} ns");
    }
}

#[tokio::test]
async fn results_use_limited_memory() {
    const LIMIT: usize = 100_000;
    let (large, clock) = (batch(&[7; 10_000]), Arc::<Time>::default());
    let views = Views { clock, cache: Cache::new(LIMIT), hidden: HiddenOffsets::default() };
    // Small batches, each of which the plugins replace by a large one.
    let (view, pipeline) = view(Some(StageOutcome::Replaced(large.clone())));
    for number in 0..200_u32 {
        let shown = show(&views, &view, &batch(&number.to_be_bytes())).await.unwrap();
        assert_eq!(shown.parts, [large.bytes()]);
        assert!(views.cache.size() <= LIMIT, "{views:?}");
    }
    show(&views, &view, &batch(&199_u32.to_be_bytes())).await.unwrap();
    assert_eq!(pipeline.runs.load(Ordering::Relaxed), 200, "the newest result is kept");
    show(&views, &view, &batch(&0_u32.to_be_bytes())).await.unwrap();
    assert_eq!(pipeline.runs.load(Ordering::Relaxed), 201, "the oldest one is not");
}

#[tokio::test(start_paused = true)]
async fn a_slow_batch_does_not_hold_up_those_before_it() {
    let (views, (view, _)) = (Views::new(Arc::<Time>::default()), view(None));
    let mut emptied = *batch(b"a").header();
    emptied.base_timestamp = Timestamp::NONE;
    let emptied = millrace_model::rewrite::replace_records(
        &emptied,
        millrace_model::builder::Section::default(),
        millrace_model::codec::Compression::None,
        None,
    );
    let batches = [emptied.unwrap().bytes().clone(), batch(b"slow").bytes().clone()].concat();
    let until = Instant::now() + Duration::from_secs(1);
    let shown = views.show(&reading(&view), START, stored(batches.into()), usize::MAX, until).await.unwrap();
    assert_eq!((shown.end, shown.emptied), (Offset::new(1), Some(Offset::ZERO)));
    assert_eq!(views.skip_hidden(&reading(&view), START.0, START.1), Offset::new(1));
    let changed = View { generation: 2, ..view };
    assert_eq!(views.skip_hidden(&reading(&changed), START.0, START.1), START.1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_batch_is_shown_when_it_is_done_and_does_not_run_again() {
    let (views, (view, _)) = (Views::new(Arc::<Time>::default()), view(None));
    let time = Duration::from_millis(2500);
    let slow = Arc::new(Pipeline { runs: AtomicUsize::new(0), time, outcome: Some(StageOutcome::Unchanged) });
    let view = View { stage: slow.clone(), ..view };
    let batch = batch(b"slow");
    let mut late = 0;
    let shown = loop {
        let until = Instant::now() + Duration::from_secs(1);
        match views.show(&reading(&view), START, stored(batch.bytes().clone()), usize::MAX, until).await {
            Err(ViewError::Late) => late += 1,
            shown => break shown.unwrap(),
        }
    };
    assert_eq!((shown.parts, late, slow.runs.load(Ordering::Relaxed)), (vec![batch.into_bytes()], 2, 1));
}

#[tokio::test(start_paused = true)]
async fn results_that_are_larger_than_their_source_end_at_the_limit_of_the_request() {
    let large = batch(&[0; 1000]);
    let (views, (view, _)) = (Views::new(Arc::<Time>::default()), view(Some(StageOutcome::Replaced(large.clone()))));
    let (batches, until) = (Bytes::from(batch(b"a").bytes().repeat(5)), Instant::now() + Duration::from_secs(1));
    for (most, count) in [(10, 1), (2500, 2)] {
        let shown = views.show(&reading(&view), START, stored(batches.clone()), most, until).await.unwrap();
        assert_eq!(shown.parts, [large.bytes().repeat(count)]);
    }
}

#[tokio::test]
async fn a_cached_result_is_shown_without_reading_or_copying_records() {
    let large = batch(&[0; 2 * JOINED]);
    let (views, (view, _)) = (Views::new(Arc::<Time>::default()), view(Some(StageOutcome::Replaced(large.clone()))));
    let (source, until) = (batch(b"a"), Instant::now() + Duration::from_secs(60));
    let unreadable = || std::iter::repeat_n(StoredBatch::InFile(*source.header(), FileSlice::empty()), 2);
    let reading = reading(&view);
    let shown = || views.show(&reading, START, unreadable(), usize::MAX, until);
    assert_eq!(shown().await, Err(ViewError::Unavailable));
    show(&views, &view, &source).await.unwrap();
    let parts = shown().await.unwrap().parts;
    assert_eq!(Vec::from_iter(parts.iter().map(|part| part.as_ptr())), [large.bytes().as_ptr(); 2]);
}

/// Answers with the principals of its caller, and halts for the group `halted`.
#[derive(Debug, Default)]
struct NamesItsCaller {
    runs: AtomicUsize,
    uses_caller: bool,
}

impl BatchStage for NamesItsCaller {
    fn run(&self, _: Batch, context: StageContext) -> BoxFuture<'static, StageOutcome> {
        self.runs.fetch_add(1, Ordering::Relaxed);
        let names = Vec::from_iter(context.caller.iter().flat_map(|it| it.principals())).join(" ");
        let outcome = match names.ends_with("halted") {
            true => StageOutcome::Rejected { records: Vec::new(), message: "".into() },
            false => StageOutcome::Replaced(batch(names.as_bytes())),
        };
        tokio::task::yield_now().map(|()| outcome).boxed()
    }

    fn may_use_caller(&self) -> bool {
        self.uses_caller
    }
}

#[tokio::test]
async fn only_consumers_with_the_same_principal_and_groups_share_the_results_of_plugins_that_use_the_caller() {
    let client = |name, groups: &[&str], host: u8| {
        let groups = groups.iter().map(|group| (*group).to_owned()).collect();
        Caller::from(Identity { groups, ..Identity::user(name, [127, 0, 0, host].into(), Proof::Password) })
    };
    let cases = [
        (client("alice", &["halted"], 1), None),
        (client("alice", &[], 1), Some("User:alice")),
        (client("alice", &[], 2), Some("User:alice")),
        (client("alice", &["ab"], 1), Some("User:alice ab")),
        (client("alice", &["a", "b"], 1), Some("User:alice a b")),
        (client("bob", &[], 1), Some("User:bob")),
        (Caller::Node(NodeId::new(1)), Some("")),
    ];
    for (uses_caller, runs) in [(true, cases.len() - 1), (false, 1)] {
        let stage = Arc::new(NamesItsCaller { uses_caller, ..NamesItsCaller::default() });
        let (views, view) = (Views::new(Arc::<Time>::default()), View { stage: stage.clone(), ..view(None).0 });
        let check = async |(caller, names): &(Caller, Option<&str>)| {
            let shown = views.outcome(&Reading::new(&view, caller), START, StoredBatch::Read(batch(b"a"))).await;
            let names = if uses_caller { names.ok_or(ViewError::Halted) } else { Ok("") };
            assert_eq!(shown, names.map(|names| batch(names.as_bytes())), "{caller:?}");
        };
        // First they meet in the runs, and then in the cache.
        for _ in 0..2 {
            futures::future::join_all(cases.iter().map(check)).await;
        }
        assert_eq!(stage.runs.load(Ordering::Relaxed), runs);
    }
}

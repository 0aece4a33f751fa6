//! Batches that are much larger when decompressed.

use super::*;
use millrace_model::batch::{Attributes, BatchHeader, HEADER_LEN, crc};
use millrace_model::codec::{self, Compression};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

type Job = Box<dyn FnOnce() + Send>;

/// Holds jobs back when it is told to, until they are released.
#[derive(Default)]
struct Held {
    holds: AtomicBool,
    jobs: Mutex<Vec<Job>>,
}

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Held")
    }
}

impl Offload for Held {
    fn run(&self, job: Job) {
        match self.holds.load(Ordering::Relaxed) {
            true => self.jobs.lock().unwrap().push(job),
            false => job(),
        }
    }
}

/// Provides a stage that changes nothing, or none.
#[derive(Clone, Copy, Debug)]
struct Passing(bool);

impl BatchStage for Passing {
    fn run(&self, _: Batch, _: StageContext) -> BoxFuture<'static, StageOutcome> {
        Box::pin(std::future::ready(StageOutcome::Unchanged))
    }
}

impl StageProvider for Passing {
    fn batch_stage(&self, _: &Topic) -> Option<Arc<dyn BatchStage>> {
        self.0.then(|| Arc::new(*self) as Arc<dyn BatchStage>)
    }
}

async fn bench(held: &Arc<Held>, stage: Passing, configs: &[(&str, &str)]) -> Bench {
    let mut bench = Bench::new(None, configs).await;
    let options = Options { offload: Arc::clone(held) as _, ..bench.partitions.options().clone() };
    bench.partitions = Partitions::new(NODE, options, Arc::new(stage));
    bench.follow().await;
    bench
}

fn compressed(value: &str, sequence: i32) -> Batch {
    let large = value.repeat(200_000);
    rewrite::recompress(&batch(&[&large], Some(sequence)), Compression::Gzip, None, usize::MAX).unwrap()
}

#[tokio::test]
async fn a_batch_that_unfolds_to_much_is_opened_by_another_thread_and_keeps_its_place() {
    for stage in [Passing(false), Passing(true)] {
        let held = Arc::new(Held::default());
        let bench = bench(&held, stage, &[("compression.type", "zstd")]).await;
        let partition = bench.partition();
        held.holds.store(true, Ordering::Relaxed);
        let large = compressed("x", 0);
        assert!(large.bytes().len() < 10_000, "its size alone does not show it");
        let mut appends = vec![partition.append(large, Origin::Client)];
        assert_eq!(held.jobs.lock().unwrap().len(), 1);
        appends.push(partition.append(batch(&["small"], Some(1)), Origin::Client));
        appends.extend(partition.append_together(None, vec![batch(&["c"], Some(2)), compressed("d", 3)]));
        assert!(appends.iter().all(|append| matches!(append, Append::Pending(_))), "{appends:?}");
        held.holds.store(false, Ordering::Relaxed);
        let jobs = std::mem::take(&mut *held.jobs.lock().unwrap());
        jobs.into_iter().for_each(|job| job());
        for (offset, appended) in futures::future::join_all(appends).await.into_iter().enumerate() {
            assert_eq!(appended.unwrap().base_offset, Offset::new(offset as i64));
        }
        assert!(stored(&partition).iter().all(|batch| batch.header().attributes.codec() == Compression::Zstd.id()));
    }
}

#[tokio::test]
async fn a_large_batch_in_the_codec_of_its_topic_is_appended_at_once() {
    let held = Arc::new(Held::default());
    let bench = bench(&held, Passing(false), &[("compression.type", "gzip"), UNSYNCED]).await;
    held.holds.store(true, Ordering::Relaxed);
    bench.partition().append(compressed("x", 0), Origin::Client).now().unwrap().unwrap();
}

/// Returns a batch with a valid frame and checksum, but without the records that its header announces.
fn malformed() -> Batch {
    let mut section = Vec::new();
    codec::compress(Compression::Gzip, None, b"xx", &mut section).unwrap();
    let mut header = BatchHeader { attributes: Attributes::new(1), ..*batch(&["a"], None).header() };
    header.batch_length = i32::try_from(HEADER_LEN - 12 + section.len()).unwrap();
    let with = |header: &BatchHeader| [&header.encode()[..], &section].concat();
    header.crc = crc(&with(&header)[21..]);
    Batch::split_from(&mut Bytes::from(with(&header))).unwrap()
}

#[tokio::test]
async fn a_search_by_time_skips_a_batch_that_nobody_can_read() {
    let bench = Bench::new(None, &[]).await;
    let partition = bench.partition();
    partition.append(malformed(), Origin::Client).await.unwrap();
    bench.append("readable").await;
    let found = partition.reader().offset_for_timestamp(Timestamp::new(0)).unwrap();
    assert_eq!(found, Some((Offset::new(1), Timestamp::new(1000))));
}

#[tokio::test]
async fn more_batches_than_are_written_together_keep_their_order_beside_refused_ones() {
    let bench = Bench::new(None, &[]).await;
    let damaged = |at: usize| at % 3 == 1;
    let batches = (0..200).map(|at| if damaged(at) { empty() } else { batch(&["a"], None) });
    let appends = bench.partition().append_together(None, batches.collect());
    let outcomes = futures::future::join_all(appends).await;
    let mut next = 0;
    for (at, outcome) in outcomes.iter().enumerate() {
        assert_eq!(outcome.is_err(), damaged(at), "{at}: {outcome:?}");
        if let Ok(appended) = outcome {
            assert_eq!(appended.base_offset, Offset::new(next));
            next += 1;
        }
    }
    assert_eq!((outcomes.len(), next), (200, 133));
}

/// Returns a batch without records, which producers must not send.
fn empty() -> Batch {
    let none = millrace_model::builder::Section::with_capacity(0);
    rewrite::replace_records(batch(&["a"], None).header(), none, Default::default(), None).unwrap()
}

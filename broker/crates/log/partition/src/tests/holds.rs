//! Queues that hold back retention.

use super::*;
use millrace_metadata::{HOLD_RETENTION, MetadataVersion};

/// Gives the queue `workers` a hold on the topic.
async fn hold(bench: &mut Bench, bytes: u64) {
    let topic = bench.partition().topic().to_string();
    let set = [("millrace.topics", topic), (HOLD_RETENTION, bytes.to_string())];
    let set = set.map(|(key, value)| (key.to_owned(), Some(value))).into();
    bench.apply(Command::Upgrade(MetadataVersion::OLDEST));
    bench.apply(Command::SetGroupConfig { group: "workers".to_owned(), set, replace: false });
    bench.follow().await;
}

async fn start_after_retention(bench: &Bench) -> i64 {
    bench.partition().apply_retention().await;
    bench.partition().log_start().get()
}

#[tokio::test]
async fn retention_waits_for_a_queue_also_while_that_does_not_run() {
    let mut bench = Bench::new(None, &[("retention.ms", "1")]).await;
    hold(&mut bench, 1 << 20).await;
    bench.append("a").await;
    assert_eq!(start_after_retention(&bench).await, 0);
    let progress = |group: &str| bench.partition().queue_progress(group.into(), bench.topic);
    let (workers, others) = (progress("workers"), progress("others"));
    assert_eq!([&workers, &others].map(|it| bench.partition().retention_ms_for(it)), [None, Some(1)]);
    others.set_finished(Offset::new(2));
    workers.set_finished(Offset::new(1));
    assert_eq!(start_after_retention(&bench).await, 0);
    workers.set_finished(Offset::new(2));
    assert_eq!(start_after_retention(&bench).await, 2);
}

#[tokio::test]
async fn a_hold_ends_at_its_size_and_with_its_config() {
    let mut bench = Bench::new(None, &[("retention.ms", "1"), ("segment.bytes", "1048576")]).await;
    hold(&mut bench, 1_000_000).await;
    // Each batch has two records, and a segment of its own.
    for _ in 0..4 {
        bench.append(&"x".repeat(300_000)).await;
    }
    assert_eq!(start_after_retention(&bench).await, 4);
    hold(&mut bench, 0).await;
    assert_eq!(start_after_retention(&bench).await, 8);
}

#[tokio::test]
async fn the_progress_of_a_queue_that_has_ended_does_not_count() {
    let mut bench = Bench::new(None, &[("retention.ms", "1")]).await;
    hold(&mut bench, 1 << 20).await;
    bench.append("a").await;
    let progress = |finished| {
        let progress = bench.partition().queue_progress("workers".into(), bench.topic);
        progress.set_finished(Offset::new(finished));
        progress
    };
    let ended = [progress(2), progress(0)];
    ended[0].end();
    ended[1].end();
    assert_eq!(start_after_retention(&bench).await, 0);
    let _running = progress(2);
    assert_eq!(start_after_retention(&bench).await, 2);
}

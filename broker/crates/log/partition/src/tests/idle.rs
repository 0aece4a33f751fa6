//! What partitions cost while nothing happens to them.

use super::*;

/// Lets as many ticks of housekeeping pass as an idle partition needs to become inactive. Returns how many stay active.
pub(super) fn active_after_ticks(partitions: &Partitions) -> usize {
    partitions.deactivate_idle();
    partitions.deactivate_idle();
    partitions.active().len()
}

/// Adds a topic whose partitions have one record each.
async fn add_written(bench: &mut Bench, partitions: i32) {
    bench.create(TopicId::new(uuid::Uuid::from_u128(8)), "many", partitions, &[("retention.ms", "-1")]);
    bench.follow().await;
    let topic = bench.partitions.topic_named("many").unwrap();
    for partition in topic.iter() {
        partition.append(batch(&["a"], Some(0)), Origin::Client).await.unwrap();
    }
}

/// Returns the names of the files that are created from now on.
fn created_files(disk: &SimDisk) -> Arc<Mutex<Vec<String>>> {
    let created = Arc::<Mutex<Vec<String>>>::default();
    let names = Arc::clone(&created);
    disk.set_hook(move |operation: &Operation<'_>| {
        if operation.what == "create" {
            names.lock().unwrap().push(operation.path.file_name().unwrap().to_string_lossy().into_owned());
        }
        Verdict::Proceed
    });
    created
}

#[tokio::test]
async fn only_partitions_that_are_used_or_locked_are_active() {
    let mut bench = Bench::new(None, &[]).await;
    add_written(&mut bench, 20).await;
    assert_eq!(bench.partitions.active().len(), 21);
    assert_eq!(active_after_ticks(&bench.partitions), 0);
    assert!(!bench.partitions.deactivate_idle());

    bench.append("a").await;
    let partition = bench.partition();
    assert_eq!(Vec::from_iter(bench.partitions.active().iter().map(PartitionHandle::id)), [partition.id()]);
    assert_eq!(active_after_ticks(&bench.partitions), 0);

    let _writer = partition.inner().lock();
    assert_eq!(active_after_ticks(&bench.partitions), 1, "the stall detector must see it");
}

#[tokio::test]
async fn a_log_stays_active_while_it_waits_for_flush_ms_and_after_it_has_failed() {
    let bench = Bench::new(None, &[("flush.ms", "60000"), UNSYNCED]).await;
    bench.append("a").await;
    assert_eq!(active_after_ticks(&bench.partitions), 1);
    bench.partition().flush().await.unwrap();
    assert_eq!(active_after_ticks(&bench.partitions), 0);

    let bench = Bench::new(None, &[UNSYNCED]).await;
    bench.append("a").await;
    assert_eq!(active_after_ticks(&bench.partitions), 0);
    bench.disk.set_hook(|operation: &Operation<'_>| match operation.what {
        "sync" => Verdict::Fail(std::io::ErrorKind::Other),
        _ => Verdict::Proceed,
    });
    assert!(bench.partition().flush().await.is_err());
    assert_eq!(active_after_ticks(&bench.partitions), 1);
    assert_eq!(bench.partitions.unusable(&[]).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_idle_node_does_not_write_its_offsets_again() {
    let bench = Bench::new(None, &[]).await;
    let intervals = Intervals { retention_check: DAY, checkpoint: Duration::from_secs(10), high_watermarks: DAY };
    tokio::spawn(bench.partitions.clone().keep_house(intervals));
    tokio::time::sleep(Duration::from_secs(15)).await;
    let created = created_files(&bench.disk);
    let count = |prefix: &str| {
        created.lock().unwrap().iter().filter(|name| name.starts_with(prefix) && !name.contains(".copy")).count()
    };
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!((count("recovery-point"), count("cleaner-offset")), (0, 3));
    bench.append("a").await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(count("recovery-point"), 1);
}

#[tokio::test(start_paused = true)]
async fn retention_wakes_only_the_partitions_that_have_something_to_delete() {
    let mut bench = Bench::new(None, &[("retention.ms", "1")]).await;
    add_written(&mut bench, 20).await;
    bench.append("a").await;
    assert_eq!(active_after_ticks(&bench.partitions), 0);
    let mut tasks = housekeeping::PartitionTasks::default();
    bench.partitions.retain_each(bench.partitions.all(), &mut tasks).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!((bench.partitions.active().len(), bench.partition().log_start()), (1, Offset::new(2)));
}

#[tokio::test]
async fn many_small_logs_are_closed_without_a_file_or_a_sync_for_each() {
    let mut bench = Bench::new(None, &[]).await;
    add_written(&mut bench, 300).await;
    bench.append(&"x".repeat(10_000)).await;
    let (before, created) = (bench.disk.operations(), created_files(&bench.disk));
    bench.partitions.close(DirIndex::FIRST).await.unwrap();
    bench.partitions.options().dirs.first().mark_clean().unwrap();
    let snapshots = created.lock().unwrap().iter().filter(|name| name.contains(".snapshot")).count();
    assert_eq!(snapshots, 1, "only the log with many bytes has one");
    assert!(bench.disk.operations() - before < 100, "{:?}", created.lock().unwrap());

    bench.disk.clear_hook();
    bench.restart(Crash::Power, Arc::new(Stages(None))).await;
    let topic = bench.partitions.topic_named("many").unwrap();
    assert_eq!(topic.iter().count(), 300);
    for partition in topic.iter() {
        assert_eq!((partition.log_end().get(), partition.latest_stored_epoch().get()), (1, 0));
        assert!(partition.append(batch(&["a"], Some(0)), Origin::Client).await.unwrap().duplicate);
    }
}

//! A node with two data directories, slow disks and sustained loads.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_hung_disk_does_not_stop_retention_on_another_one() {
    let mut bench = Bench::new(None, &[]).await;
    let disk = Arc::new(SimDisk::new(2));
    let dirs = Arc::new(DataDirs::open(Arc::clone(&disk) as _, "/first".into(), &["/second".into()]).unwrap());
    bench.partitions =
        Partitions::new(NODE, Options { disk, dirs, ..bench.partitions.options().clone() }, Arc::new(Stages(None)));
    bench.create(TopicId::new(uuid::Uuid::from_u128(8)), "expiring", 4, &[("retention.ms", "1"), UNSYNCED]);
    bench.follow().await;
    let all: Vec<_> = bench.partitions.topic_named("expiring").unwrap().iter().cloned().collect();
    let (sound, hung): (Vec<_>, Vec<_>) = all.iter().partition(|it| it.location().dir == DirIndex::FIRST);
    assert_eq!((sound.len(), hung.len()), (2, 2));
    // A sync that never returns holds this guard.
    let syncs = futures::future::join_all(hung.iter().map(|it| it.inner().flusher.files())).await;
    let intervals = Intervals { retention_check: Duration::from_secs(1), checkpoint: DAY, high_watermarks: DAY };
    tokio::spawn(bench.partitions.clone().keep_house(intervals));
    let starts = |of: &[&PartitionHandle]| Vec::from_iter(of.iter().map(|it| it.log_start().get()));

    // The directory counts as hung in the second round.
    for (end, seconds) in [(1, 35), (2, 3)] {
        for partition in &all {
            partition.append(batch(&["a"], None), Origin::Client).await.unwrap();
        }
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        assert_eq!((starts(&sound), starts(&hung)), (vec![end; 2], vec![0; 2]));
    }
    assert!(!bench.partitions.directories().await[1].is_writable());
    drop(syncs);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(starts(&hung), [2, 2]);
    assert!(bench.partitions.directories().await[1].is_writable());
}

#[tokio::test(start_paused = true)]
async fn a_slow_log_delays_no_flush_retention_or_checkpoint_of_others_on_its_disk() {
    let mut bench = Bench::on_tokio_clock(&[("flush.ms", "1"), ("retention.ms", "1"), UNSYNCED]).await;
    let id = |number| TopicId::new(uuid::Uuid::from_u128(number));
    bench.create(id(8), "flushed", 1, &[("flush.ms", "1"), ("retention.ms", "-1"), UNSYNCED]);
    bench.create(id(9), "expiring", 1, &[("retention.ms", "1")]);
    bench.follow().await;
    let first = |topic| bench.partitions.get(TopicPartition { topic, partition: PartitionId::new(0) }).unwrap();
    let [slow, flushed, expiring] = [bench.topic, id(8), id(9)].map(first);
    for partition in [&slow, &flushed, &expiring] {
        partition.append(batch(&["a"], None), Origin::Client).await.unwrap();
    }
    let checkpoints = Arc::<AtomicU64>::default();
    let count = Arc::clone(&checkpoints);
    bench.disk.set_hook(move |operation| {
        count.fetch_add(u64::from(operation.path.to_string_lossy().contains("recovery-point")), Relaxed);
        Verdict::Proceed
    });
    // A sync that does not return holds this guard.
    let sync = slow.inner().flusher.files().await;
    let intervals = Intervals { retention_check: Duration::from_secs(1), checkpoint: DAY, high_watermarks: DAY };
    tokio::spawn(bench.partitions.clone().keep_house(intervals));

    tokio::time::sleep(Duration::from_millis(2_500)).await;
    assert_eq!((flushed.inner().flushed().get(), expiring.log_start().get()), (1, 1));
    assert!(checkpoints.load(Relaxed) > 0);
    // Further tasks of the slow log would take all permits of the directory.
    tokio::time::sleep(Duration::from_secs(100)).await;
    for partition in [&flushed, &expiring] {
        partition.append(batch(&["b"], None), Origin::Client).await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!((flushed.inner().flushed().get(), expiring.log_start().get()), (2, 2));

    assert_eq!((slow.inner().flushed().get(), slow.log_start().get()), (0, 0));
    drop(sync);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!((slow.inner().flushed().get(), slow.log_start().get()), (1, 1));
}

/// Runs jobs at once until the test makes the disks slow.
#[derive(Debug, Default)]
struct Switched {
    is_slow: std::sync::atomic::AtomicBool,
    held: Held,
}

impl Offload for Switched {
    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        if self.is_slow.load(Relaxed) { self.held.run(job) } else { job() }
    }
}

/// Returns all partitions, those of a topic in the first directory, and those in the second.
async fn on_two_disks(offload: Arc<Switched>, each: usize) -> (Partitions, Vec<PartitionHandle>, Vec<PartitionHandle>) {
    let mut bench = Bench::new(None, &[]).await;
    let disk = Arc::new(SimDisk::new(2));
    let dirs = Arc::new(DataDirs::open(Arc::clone(&disk) as _, "/first".into(), &["/second".into()]).unwrap());
    let options = Options { disk, dirs, offload, ..bench.partitions.options().clone() };
    bench.partitions = Partitions::new(NODE, options, Arc::new(Stages(None)));
    let count = i32::try_from(2 * each).unwrap();
    bench.create(TopicId::new(uuid::Uuid::from_u128(8)), "synced", count, &[("flush.messages", "1")]);
    bench.follow().await;
    let topic = bench.partitions.topic_named("synced").unwrap();
    let (first, second): (Vec<_>, Vec<_>) = topic.iter().cloned().partition(|it| it.location().dir == DirIndex::FIRST);
    (bench.partitions, first, second)
}

#[tokio::test(start_paused = true)]
async fn deletions_of_records_share_the_checkpoints_of_their_disk_and_wait_for_no_other() {
    let offload = Arc::<Switched>::default();
    let (partitions, slow, sound) = on_two_disks(Arc::clone(&offload), 4).await;
    for partition in slow.iter().chain(&sound) {
        partition.append(batch(&["a"], None), Origin::Client).await.unwrap();
    }
    let delete = |of: &[PartitionHandle]| {
        let (partitions, wanted) = (partitions.clone(), Vec::from_iter(of.iter().map(|it| (it.clone(), 1))));
        drop(tokio::spawn(async move { partitions.delete_records(wanted).await }));
        // The paused clock advances when all tasks wait.
        tokio::time::sleep(Duration::from_secs(1))
    };
    let starts = |of: &[PartitionHandle]| Vec::from_iter(of.iter().map(|it| it.log_start().get()));

    offload.is_slow.store(true, Relaxed);
    for request in [&slow[..2], &slow[2..3], &slow[3..]] {
        delete(request).await;
    }
    offload.is_slow.store(false, Relaxed);
    delete(&sound).await;
    assert_eq!((starts(&slow), starts(&sound)), (vec![0; 4], vec![1; 4]));

    // The first write began before the later requests, so they need a second one.
    offload.is_slow.store(true, Relaxed);
    for expected in [[1, 1, 0, 0], [1, 1, 1, 1]] {
        let writes = offload.held.take();
        assert_eq!(writes.len(), 1);
        writes.into_iter().for_each(|job| job());
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(starts(&slow), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_syncs_of_a_slow_disk_take_a_bounded_number_of_threads_and_leave_the_other_disk_its_own() {
    let offload = Arc::<Switched>::default();
    let (_, slow, sound) = on_two_disks(Arc::clone(&offload), lanes::SYNCS + 10).await;
    offload.is_slow.store(true, Relaxed);
    let waiting = Vec::from_iter(slow.iter().map(|it| it.append(batch(&["a"], None), Origin::Client)));
    let running = offload.held.take();
    assert_eq!(running.len(), lanes::SYNCS);
    offload.is_slow.store(false, Relaxed);
    assert!(matches!(sound[0].append(batch(&["a"], None), Origin::Client).now(), Ok(Ok(_))));
    running.into_iter().for_each(|job| job());
    assert!(futures::future::join_all(waiting).await.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn appends_wait_in_order_and_without_a_thread_while_too_many_are_blocked_on_their_disk() {
    let (_, slow, sound) = on_two_disks(Arc::default(), 1).await;
    let blocked = slow[0].inner().lanes().appends.try_acquire_many(lanes::APPENDS.try_into().unwrap()).unwrap();
    let mut waiting = vec![slow[0].append(batch(&["a"], None), Origin::Client)];
    waiting.extend(slow[0].append_together(None, vec![batch(&["b"], None), batch(&["c"], None)]));
    assert!(matches!(sound[0].append(batch(&["a"], None), Origin::Client).now(), Ok(Ok(_))));
    assert_eq!(slow[0].log_end(), Offset::ZERO);
    drop(blocked);
    let appended = futures::future::join_all(waiting).await;
    assert_eq!(Vec::from_iter(appended.into_iter().map(|it| it.unwrap().base_offset.get())), [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_sustained_load_goes_to_the_disk_as_it_arrives_and_does_not_count_as_synced() {
    let bench = Bench::on_tokio_clock(&[("segment.bytes", "50000000"), UNSYNCED]).await;
    let value = "x".repeat(500_000);
    for tenth in 0..80 {
        bench.partition().append(batch(&[&value], None), Origin::Client).await.unwrap();
        assert!(tenth > 30 || bench.disk.written_back() == 0);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(bench.disk.written_back(), bench.partition().log_size() >> 21 << 21);
    assert_eq!(bench.partition().inner().flushed(), Offset::ZERO);
}

/// Nodes have this format on their disks. The text must never change.
#[test]
fn the_frozen_list_of_the_directories_of_replicas_stays_readable() {
    let disk = Arc::new(SimDisk::new(1));
    disk.create_dir_all(Path::new("/first")).unwrap();
    let text = b"0\n1\nAAAAAAAAAAAAAAAAAAAABw 3 MkU3OEVBNTcwNTJENDM2Qg\n";
    disk.replace(Path::new("/first/replica-directories"), text).unwrap();
    let dirs = DataDirs::open(disk, "/first".into(), &[]).unwrap();
    let topic = TopicId::new(uuid::Uuid::from_u128(7));
    let is_gone = |partition| dirs.is_gone(TopicPartition { topic, partition: PartitionId::new(partition) });
    assert_eq!([is_gone(3), is_gone(2)], [true, false]);
}

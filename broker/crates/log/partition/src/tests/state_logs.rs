//! The size of the logs with the broker's own state, under a steady load.

use super::*;
use millrace_metadata::CONSUMER_OFFSETS;
use millrace_model::control::Marker;

const MIB: u64 = 1 << 20;
/// `offsets.topic.segment.bytes`.
const USUAL_SEGMENTS: &str = "104857600";
const PRODUCER: ProducerId = ProducerId::new(5);

/// Returns a bench whose cleaner runs with its default options, and the log of a compacted topic.
async fn start(name: &str, segment_bytes: &str) -> (Bench, PartitionHandle) {
    start_with(name, &[("cleanup.policy", "compact"), ("segment.bytes", segment_bytes), UNSYNCED]).await
}

async fn start_with(name: &str, config: &[(&str, &str)]) -> (Bench, PartitionHandle) {
    let mut bench = Bench::on_tokio_clock(&[]).await;
    bench.topic = TopicId::new(uuid::Uuid::from_u128(8));
    bench.create(bench.topic, name, 1, config);
    bench.follow().await;

    let backoff = Duration::from_secs(15);
    let options = CleanerOptions { enabled: true, backoff, bytes_per_second: None, rounds: <_>::default() };
    let (_, options) = tokio::sync::watch::channel(options);
    tokio::spawn(bench.partitions.clone().keep_clean(options, Arc::new(NoOtherReplicas)));
    let partition = bench.partition();
    (bench, partition)
}

/// Commits a transaction with twelve keys, as a group coordinator does. Each one has an epoch of its own.
async fn commit(partition: &PartitionHandle, number: i16, value_bytes: usize) {
    let now = partition.inner().options.clock.now();
    let epoch = ProducerEpoch::new(number);
    let mut builder = BatchBuilder::new().producer(PRODUCER, epoch, -1).transactional();
    for key in 0..12 {
        builder.append(now, Some(&[key]), Some(&vec![key; value_bytes]), HeaderSource::None).unwrap();
    }
    let Admission::Verify(guard) = partition.admission(PRODUCER, epoch) else { panic!("a transaction is open") };
    let verified = AppendCondition { guard: Some(guard), ..AppendCondition::default() };
    partition.append_with(builder.build().unwrap(), Origin::Coordinator, verified).await.unwrap();

    let producer_epoch = ProducerEpoch::new(number + 1);
    let marker = Marker { producer_id: PRODUCER, producer_epoch, committed: true, coordinator_epoch: 0 };
    partition.append(marker.batch(now).unwrap(), Origin::Coordinator).await.unwrap();
}

/// Returns the size of all files of a partition, also of those that wait for their removal.
fn bytes_on_disk(bench: &Bench, partition: &PartitionHandle) -> u64 {
    let dir = Path::new("/data").join(partition.name());
    let names = bench.disk.list(&dir).unwrap();
    names.iter().map(|name| bench.disk.stat(&dir.join(name)).unwrap().len).sum()
}

#[tokio::test(start_paused = true)]
async fn the_offsets_of_a_day_of_transactions_take_a_few_megabytes_at_any_moment() {
    const TRANSACTIONS: i16 = 4320;
    let (bench, offsets) = start(CONSUMER_OFFSETS, USUAL_SEGMENTS).await;
    // They write 53 MB.
    for number in 0..TRANSACTIONS {
        commit(&offsets, number, 1000).await;
        tokio::time::sleep(DAY / TRANSACTIONS as u32).await;
        let bytes = bytes_on_disk(&bench, &offsets);
        assert!(bytes < 5 * MIB, "{bytes} bytes after {number} transactions");
    }

    // The closed segments have the last offsets and their marker, and nothing of the transactions before.
    let closed_bytes = offsets.log_size() - offsets.reader().active_size();
    assert!((12_000..13_000).contains(&closed_bytes), "{closed_bytes}");
}

#[tokio::test(start_paused = true)]
async fn the_records_between_two_steps_leave_the_disk_soon_after_they_are_processed() {
    let config = [("retention.ms", "-1"), ("segment.bytes", "52428800"), UNSYNCED];
    let (bench, partition) = start_with("__repartition.t.count", &config).await;
    for number in 0..8 {
        commit(&partition, number, 50_000).await;
    }
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert!(partition.log_size() > 4 * MIB, "records that are not processed stay");

    bench.delete_records(partition.log_end().get()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(120)).await;
    let bytes = bytes_on_disk(&bench, &partition);
    assert!(bytes < MIB, "{bytes}");
}

#[tokio::test(start_paused = true)]
async fn segments_are_closed_early_only_for_the_state_of_the_broker_and_its_usual_size() {
    let cases = [
        ("__state.t.count", "16777216", true),
        ("__transaction_state", USUAL_SEGMENTS, true),
        (CONSUMER_OFFSETS, "50000000", false),
        ("table", USUAL_SEGMENTS, false),
    ];
    for (name, segment_bytes, is_closed) in cases {
        let (_bench, partition) = start(name, segment_bytes).await;
        for number in 0..8 {
            commit(&partition, number, 50_000).await;
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(partition.log_size() < MIB, is_closed, "{name}");
    }
}

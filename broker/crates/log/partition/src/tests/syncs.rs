//! Which logs sync their records before they commit them.

use super::*;
use millrace_metadata::{CONSUMER_OFFSETS, InternalTopic, MetadataVersion};

const CHANGELOG: &str = "__state.t.count";

fn id(number: u128) -> TopicId {
    TopicId::new(uuid::Uuid::from_u128(number))
}

fn first_partition(bench: &Bench, topic: TopicId) -> PartitionHandle {
    bench.partitions.replica(TopicPartition { topic, partition: PartitionId::new(0) }).unwrap()
}

#[tokio::test]
async fn a_sole_replica_keeps_what_it_has_acknowledged_through_a_power_loss() {
    for origin in [Origin::Client, Origin::Coordinator] {
        let mut bench = Bench::new(None, &[]).await;
        let partition = bench.partition();
        let appended = partition.append(batch(&["a", "b"], None), origin).await.unwrap();
        partition.committed(Offset::new(2), appended.leader_epoch).await.unwrap();
        assert_eq!(partition.inner().flushed(), Offset::new(2), "{origin:?}");

        bench.restart(Crash::Power, Arc::new(Stages(None))).await;
        assert_eq!(bench.partition().high_watermark(), Offset::new(2), "{origin:?}");
    }
}

#[tokio::test]
async fn an_explicit_flush_messages_has_kafkas_meaning() {
    for (config, synced) in [(UNSYNCED, [0, 0, 0]), (("flush.messages", "2"), [0, 2, 2])] {
        let bench = Bench::new(None, &[config]).await;
        let partition = bench.partition();
        for (end, synced) in (1..).zip(synced) {
            partition.append(batch(&["a"], None), Origin::Client).await.unwrap();
            assert_eq!((partition.high_watermark().get(), partition.inner().flushed().get()), (end, synced));
        }
    }
}

#[tokio::test]
async fn a_coordinator_goes_on_during_a_sync_and_its_batches_are_committed_after_it() {
    let mut bench = Bench::new(None, &[]).await;
    let held = Arc::new(Held::default());
    let options = Options { offload: held.clone(), ..bench.partitions.options().clone() };
    bench.partitions = Partitions::new(NODE, options, Arc::new(Stages(None)));
    let run_jobs = async || loop {
        held.take().into_iter().for_each(|job| job());
        tokio::task::yield_now().await;
    };
    tokio::select! { _ = bench.follow() => {}, () = run_jobs() => {} }

    let partition = bench.partition();
    for _ in 0..3 {
        assert!(partition.append(batch(&["a"], None), Origin::Coordinator).now().is_ok());
    }
    assert_eq!(partition.high_watermark(), Offset::ZERO);
    tokio::select! {
        committed = partition.committed(Offset::new(3), partition.leader_epoch()) => committed.unwrap(),
        () = run_jobs() => {}
    }
    assert_eq!(partition.inner().flushed(), Offset::new(3));
}

#[tokio::test]
async fn the_offsets_of_groups_are_synced_on_all_replicas_while_any_topic_is() {
    let mut bench = Bench::new(None, &[]).await;
    bench.create(id(8), CONSUMER_OFFSETS, 1, &[("cleanup.policy", "compact")]);
    bench.follow().await;
    let offsets = first_partition(&bench, id(8));
    assert_eq!(offsets.settings().flush_messages, None);

    bench.create(id(9), "synced", 1, &[("flush.messages", "1")]);
    bench.follow().await;
    assert_eq!(offsets.settings().flush_messages, Some(1));
    assert_eq!(bench.partition().settings().flush_messages, None);

    bench.apply(Command::DeleteTopics { topics: vec![id(9)] });
    bench.follow().await;
    assert_eq!(offsets.settings().flush_messages, None);
}

#[tokio::test]
async fn a_state_is_synced_with_its_offsets_although_its_source_is_not() {
    assert_eq!(InternalTopic::of(CHANGELOG), Some(InternalTopic::Changelog));
    let mut bench = Bench::new(None, &[UNSYNCED]).await;
    bench.create(id(8), CHANGELOG, 1, &[("cleanup.policy", "compact"), UNSYNCED]);
    bench.follow().await;
    assert!(first_partition(&bench, id(8)).inner().syncs_each_record());
    assert!(!bench.partition().inner().syncs_each_record());
}

/// Appends a batch to each of twelve partitions at once, three times. Returns the syncs of files in the last round.
async fn syncs_of_twelve_appends(bench: &mut Bench) -> u64 {
    bench.create(id(8), "wide", 12, &[]);
    bench.follow().await;
    let partitions = bench.partitions.select(|partition| partition.id().topic == id(8));
    let syncs = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&syncs);
    bench.disk.set_hook(move |operation| {
        counted.fetch_add(u64::from(operation.what == "sync"), Relaxed);
        Verdict::Proceed
    });
    for _ in 0..3 {
        syncs.store(0, Relaxed);
        let appends: Vec<_> = partitions.iter().map(|log| log.append(batch(&["a"], None), Origin::Client)).collect();
        for append in appends {
            append.await.unwrap();
        }
    }
    syncs.load(Relaxed)
}

#[tokio::test]
async fn small_batches_of_many_partitions_share_one_sync_and_survive_a_power_loss() {
    let mut bench = Bench::new(None, &[]).await;
    bench.apply(Command::Upgrade(MetadataVersion::V14));
    assert_eq!(syncs_of_twelve_appends(&mut bench).await, 1);

    bench.restart(Crash::Power, Arc::new(Stages(None))).await;
    let partitions = bench.partitions.select(|partition| partition.id().topic == id(8));
    assert_eq!(Vec::from_iter(partitions.iter().map(PartitionHandle::high_watermark)), [Offset::new(3); 12]);
}

#[tokio::test]
async fn a_node_that_can_still_be_downgraded_syncs_each_log() {
    let mut bench = Bench::new(None, &[]).await;
    bench.apply(Command::Upgrade(MetadataVersion::V13));
    assert_eq!(syncs_of_twelve_appends(&mut bench).await, 12);
}

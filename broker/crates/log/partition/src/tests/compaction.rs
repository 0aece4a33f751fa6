//! The cleaner beside the other replicas, and beside repairs.

use super::*;

const CONFIGS: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0"),
    ("delete.retention.ms", "1000"),
    ("segment.ms", "1"),
];

/// Other replicas that have cleaned up to this offset.
struct CleanedUpto(i64);

impl OtherReplicas for CleanedUpto {
    fn have_cleaned<'a>(&'a self, _: &'a PartitionHandle, upto: Offset) -> BoxFuture<'a, bool> {
        Box::pin(std::future::ready(upto.get() <= self.0))
    }

    fn finished_by_queues<'a>(&'a self, _: &'a PartitionHandle) -> BoxFuture<'a, Option<Offset>> {
        Box::pin(std::future::ready(None))
    }
}

impl Bench {
    /// Appends a record in a segment of its own, after the tombstones so far have expired.
    async fn append_later(&self, key: &str, value: Option<&str>) {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let mut builder = BatchBuilder::new();
        let now = self.partitions.options().clock.now();
        builder.append(now, Some(key.as_bytes()), value.map(str::as_bytes), HeaderSource::None).unwrap();
        self.partition().append(builder.build().unwrap(), Origin::Client).await.unwrap();
    }

    async fn clean_beside(&self, others: CleanedUpto) -> bool {
        let options =
            CleanerOptions { enabled: true, backoff: Duration::ZERO, bytes_per_second: None, rounds: <_>::default() };
        self.partitions.clean_one(&options, &others).await
    }

    fn has_record_at(&self, offset: i64) -> bool {
        let read = self.partition().reader().read(Offset::new(offset), Offset::new(offset + 1), 1, true).unwrap();
        let first = Batch::all(read.to_bytes().unwrap()).next();
        first.is_some_and(|batch| batch.unwrap().header().records_count > 0)
    }
}

#[tokio::test(start_paused = true)]
async fn an_expired_tombstone_stays_until_the_other_replicas_have_cleaned_as_far() {
    let bench = Bench::on_tokio_clock(&CONFIGS).await;
    bench.append_later("gone", Some("value")).await;
    bench.append_later("gone", None).await;
    for (cleaned, has_tombstone) in [(0, true), (1, true), (3, false)] {
        bench.append_later("other", Some("value")).await;
        assert!(bench.clean_beside(CleanedUpto(cleaned)).await);
        assert_eq!([bench.has_record_at(0), bench.has_record_at(1)], [false, has_tombstone], "{cleaned}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_that_gets_records_of_another_replica_is_cleaned_again_also_after_a_power_loss() {
    let mut bench = Bench::on_tokio_clock(&CONFIGS).await;
    for key in ["a", "b", "c"] {
        bench.append_later(key, Some("value")).await;
    }
    assert!(bench.clean_beside(CleanedUpto(0)).await);
    assert!(!bench.clean_beside(CleanedUpto(0)).await);

    let partition = bench.partition();
    bench.partitions.clean_again(&partition, Offset::new(1)).await.unwrap();
    assert_eq!([partition.first_dirty(), partition.cleaned_upto()].map(Offset::get), [1, 2]);
    drop(partition);
    bench.restart(Crash::Power, Arc::new(WhereAttached)).await;
    assert_eq!(bench.partition().first_dirty(), Offset::new(1));
}

//! The transactions that the tasks of a chain share under a steady load.

use super::*;
use millrace_client::{GroupOffset, PendingOffsets, Producer, Retry};
use millrace_model::{LeaderEpoch, Offset};
use std::collections::BTreeSet;

const PARTITIONS: usize = 6;
const GROUP: &str = "millrace-follow/orders/filter-fields";

/// Orders that arrive one by one in all partitions, and are copied to a single one.
struct SteadyLoad {
    bench: Bench,
    /// The number of records in each partition. The key of a record is its partition.
    sent: usize,
    deadline: tokio::time::Instant,
}

impl SteadyLoad {
    async fn start(dir: &Path, output_config: &str) -> Self {
        let bench = Bench::start(dir).await;
        let orders = filtered("beginning").replace("partitions = 2", &format!("partitions = {PARTITIONS}"));
        let output = format!("[topic]\nname = \"eu\"\npartitions = 1\n{output_config}");
        bench.apply(&[&orders, &output]).await;
        Self { bench, sent: 0, deadline: tokio::time::Instant::now() + Duration::from_secs(120) }
    }

    async fn send_to(&mut self, partitions: std::ops::Range<usize>) {
        assert!(tokio::time::Instant::now() < self.deadline);
        for partition in partitions {
            let batch = built(BatchBuilder::new(), &[(&partition.to_string(), &value("eu", self.sent))]);
            self.bench.produce(i32::try_from(partition).unwrap(), batch, None).await;
        }
        self.sent += 1;
    }

    /// Returns the number of stored batches with the records of several tasks.
    fn shared_batches(&self) -> usize {
        let at = self.bench.node.cluster().image().locate("eu", PartitionId::new(0)).unwrap();
        let log = self.bench.node.partitions().get(at).unwrap();
        let slice = log.reader().read(Offset::ZERO, log.last_stable_offset(), u32::MAX >> 1, true).unwrap();
        let has_several_keys = |batch: &Batch| {
            let plain = rewrite::plain_records(batch, 1 << 20).unwrap();
            let records = Records::new(&plain, batch.header().records_count).map(Result::unwrap);
            records.map(|record| record.key().map(<[u8]>::to_vec)).collect::<BTreeSet<_>>().len() > 1
        };
        Batch::all(slice.to_bytes().unwrap()).map(Result::unwrap).filter(has_several_keys).count()
    }

    /// Sends to these partitions until their tasks have shared another transaction.
    async fn await_shared_commit(&mut self, partitions: std::ops::Range<usize>) {
        let before = self.shared_batches();
        while self.shared_batches() == before {
            self.send_to(partitions.clone()).await;
        }
    }

    /// Checks that the output has this many records of each partition, once and in order.
    async fn check(&self, counts: [usize; PARTITIONS]) {
        let found = self.bench.records("eu", 0, counts.iter().sum()).await;
        for (partition, count) in counts.into_iter().enumerate() {
            let own = found.iter().filter(|(key, _)| *key == partition.to_string()).map(|(_, value)| value.clone());
            let expected = (0..count).map(|number| value("eu", number));
            assert_eq!(own.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "partition {partition}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_share_transactions_and_copy_each_record_once_although_their_producer_is_fenced() {
    let dir = tempfile::tempdir().unwrap();
    let mut load = SteadyLoad::start(dir.path(), "").await;
    let id = format!("{GROUP}/node-{}", load.bench.node.cluster().node_id());
    for _ in 0..3 {
        load.await_shared_commit(0..PARTITIONS).await;
        load.send_to(0..PARTITIONS).await;
        Producer::fence(&load.bench.node.io.client, &id).await.unwrap();
    }
    load.await_shared_commit(0..PARTITIONS).await;
    load.check([load.sent; PARTITIONS]).await;

    load.bench.node.shutdown().await.unwrap();
    load.bench = Bench::start(dir.path()).await;
    load.await_shared_commit(0..PARTITIONS).await;
    load.check([load.sent; PARTITIONS]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_the_output_refuses_stops_only_its_own_partition() {
    let dir = tempfile::tempdir().unwrap();
    let mut load = SteadyLoad::start(dir.path(), "[topic.config]\n\"cleanup.policy\" = \"compact\"\n").await;
    load.await_shared_commit(0..PARTITIONS).await;
    let before_fault = load.sent;
    let without_key = built(BatchBuilder::new(), &[("", &value("eu", 0))]);
    load.bench.produce(0, without_key, None).await;
    load.send_to(0..PARTITIONS).await;
    load.bench.refusals().await;

    load.await_shared_commit(1..PARTITIONS).await;
    let mut counts = [load.sent; PARTITIONS];
    counts[0] = before_fault;
    load.check(counts).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_fences_the_shared_producer_that_its_offset_names() {
    let dir = tempfile::tempdir().unwrap();
    let bench = Bench::start(dir.path()).await;
    bench.apply(&[ORDERS]).await;
    let io = &bench.node.io;
    // The coordinators are loading at first.
    let patiently = Retry::<FollowError>::within(Duration::from_secs(20));
    let take_over = || patiently.run(|| commit_as_leader(io, "orders", LeaderEpoch::new(0)));
    take_over().await.unwrap();

    // The second offset is that of an attachment which has been reset since.
    for metadata in ["1 shared=7", "0 shared=7"] {
        let offsets = [GroupOffset::new("orders", PartitionId::new(0), Offset::new(5), metadata.to_owned())];
        let mut shared = Producer::transactional(&io.client, "task/node-7").await.unwrap();
        shared.set_retry(Producer::DURING_FAILOVER);
        shared.commit_with("task", &offsets).await.unwrap();
        // The next transaction begins only when the markers of that one are written.
        shared.add_offsets("task", &offsets).await.unwrap();

        take_over().await.unwrap();
        assert!(shared.commit().await.is_err(), "{metadata}");
        let read = || io.client.group_offsets("task", None, PendingOffsets::Fail);
        assert_eq!(Producer::DURING_FAILOVER.run(read).await.unwrap()[0].offset, 0);
    }
}

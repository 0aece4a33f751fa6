//! The transactions that the tasks of a chain share under a steady load.

use super::*;
use millrace_client::{GroupOffset, PendingOffsets, Producer, Retry};
use millrace_coordinator::txn::{AddPartitions, TxnError, TxnState, TxnVersion};
use millrace_metadata::MetadataVersion;
use millrace_model::{LeaderEpoch, Offset};
use std::collections::BTreeSet;

const PARTITIONS: usize = 6;
const GROUP: &str = "millrace-follow/orders/filter-fields";
const COMPACTED: &str = "[topic.config]\n\"cleanup.policy\" = \"compact\"\n";

/// Orders that arrive one by one in all partitions, and are copied to a single one.
struct SteadyLoad {
    bench: Bench,
    /// The number of records in each partition. The key of a record is its partition.
    sent: usize,
    deadline: tokio::time::Instant,
}

impl SteadyLoad {
    /// Adds lines to the table of the plugin, and to the file of its output.
    async fn start(bench: Bench, plugin_keys: &str, output_config: &str) -> Self {
        let mut orders = filtered("beginning").replace("partitions = 2", &format!("partitions = {PARTITIONS}"));
        orders.push_str(plugin_keys);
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
    let mut load = SteadyLoad::start(Bench::start(dir.path()).await, "", "").await;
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
    let mut load = SteadyLoad::start(Bench::start(dir.path()).await, "", COMPACTED).await;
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
async fn a_task_returns_to_the_rounds_after_the_output_has_refused_a_record() {
    let dir = tempfile::tempdir().unwrap();
    let mut load = SteadyLoad::start(Bench::start(dir.path()).await, "on-fault = \"drop\"\n", COMPACTED).await;
    // With only two partitions, each shared batch has records of the first.
    load.await_shared_commit(0..2).await;
    let without_key = built(BatchBuilder::new(), &[("", &value("eu", 0))]);
    load.bench.produce(0, without_key, None).await;
    load.send_to(0..2).await;
    load.check([load.sent, load.sent, 0, 0, 0, 0]).await;

    load.await_shared_commit(0..2).await;
    load.check([load.sent, load.sent, 0, 0, 0, 0]).await;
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

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_fences_the_shared_producer_although_a_marker_cannot_reach_another_partition() {
    const ID: &str = "task/node-7";
    for is_committed in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let bench = Bench::start(dir.path()).await;
        // A file in the place of its directory keeps a partition from being opened.
        let obstacle = dir.path().join("data/eu-0");
        std::fs::write(&obstacle, "").unwrap();
        bench.apply(&[ORDERS, EU]).await;
        let io = &bench.node.io;
        let coordinator = &bench.node.transactions;
        let patiently = Retry::<FollowError>::within(Duration::from_secs(60));
        let take_over = || patiently.run(|| commit_as_leader(io, "orders", LeaderEpoch::new(0)));
        take_over().await.unwrap();

        let offsets =
            |offset| [GroupOffset::new("orders", PartitionId::new(0), Offset::new(offset), "1 shared=7".to_owned())];
        let mut shared = Producer::transactional(&io.client, ID).await.unwrap();
        shared.set_retry(Producer::DURING_FAILOVER);
        shared.commit_with("task", &offsets(5)).await.unwrap();
        shared.add_offsets("task", &offsets(6)).await.unwrap();
        let producer = coordinator.describe(ID.into()).await.unwrap().producer;
        let partitions = [("eu".into(), 0)].into();
        coordinator.add(AddPartitions { id: ID.into(), producer, partitions, version: TxnVersion::V2 }).await.unwrap();
        if is_committed {
            shared.commit().await.unwrap();
        }

        take_over().await.unwrap();
        let stuck = if is_committed { TxnState::PrepareCommit } else { TxnState::PrepareAbort };
        assert_eq!(coordinator.describe(ID.into()).await.unwrap().state, stuck);

        // The producer stays fenced when its transaction is complete.
        std::fs::remove_file(obstacle).unwrap();
        bench.node.partitions().open_failed();
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        while coordinator.describe(ID.into()).await.unwrap().state == stuck {
            assert!(tokio::time::Instant::now() < deadline);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        shared.set_retry(Retry::NEVER);
        let refusal = shared.add_offsets("task", &offsets(7)).await.unwrap_err();
        assert!(
            matches!(refusal.code(), Some(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch)),
            "{refusal}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_share_no_transaction_below_metadata_version_14() {
    let dir = tempfile::tempdir().unwrap();
    let for_nodes = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = for_nodes.local_addr().unwrap();
    let file =
        format!("node-id = 1\n[cluster]\nlisten = '{address}'\nseeds = ['{address}']\nmax-metadata-version = 13\n");
    let bench = Bench::start_with(dir.path(), &file, Some(for_nodes)).await;
    assert_eq!(bench.node.cluster().image().version(), MetadataVersion::V13);

    let mut load = SteadyLoad::start(bench, "", "").await;
    for _ in 0..20 {
        load.send_to(0..PARTITIONS).await;
        load.check([load.sent; PARTITIONS]).await;
    }
    assert_eq!(load.shared_batches(), 0);
    let described = load.bench.node.transactions.describe(format!("{GROUP}/node-1").into()).await;
    assert_eq!(described.err(), Some(TxnError::IdNotFound));
}

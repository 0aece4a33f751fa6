//! A read that waits for the disk does not delay other requests.

use super::node::{Machine, Node, PATIENCE, Stages, Threads};
use super::requests::{append, create, fetch, only, read};
use crate::net::Tcp;
use crate::service::{Answer, Call, Service};
use crate::{KafkaApi, Options, serve};
use millrace_access::Caller;
use millrace_model::{NodeId, Offload};
use millrace_peer::Peer;
use millrace_protocol::messages::fetch_request::ReplicaState;
use millrace_protocol::messages::{BrokerId, FetchResponse};
use millrace_storage::io::sim::SimDisk;
use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;

type Job = Box<dyn FnOnce() + Send>;

/// Holds the blocking jobs of partitions back until the test releases them. Before [`Held::begin`], it runs them.
#[derive(Default)]
struct Held(Mutex<Option<Vec<Job>>>);

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Held")
    }
}

impl Offload for Held {
    fn run(&self, job: Job) {
        match &mut *self.0.lock().unwrap() {
            Some(held) => held.push(job),
            None => Threads.run(job),
        }
    }
}

impl Held {
    fn begin(&self) {
        *self.0.lock().unwrap() = Some(Vec::new());
    }

    fn len(&self) -> usize {
        self.0.lock().unwrap().as_ref().map_or(0, Vec::len)
    }

    async fn wait_for_job(&self) {
        while self.len() == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    fn let_go(&self) {
        let jobs = self.0.lock().unwrap().replace(Vec::new());
        jobs.into_iter().flatten().for_each(|job| job());
    }
}

/// The test has only one thread, so a read that blocked it would delay all other requests.
#[tokio::test]
async fn cold_reads_do_not_stall_hot_ones() {
    let (disk, held) = (SimDisk::new(1), Arc::new(Held::default()));
    let machine =
        Machine { disk: Arc::new(disk.clone()), dir: "/".into(), offload: Arc::clone(&held) as Arc<dyn Offload> };
    // A sync would be held back with the read.
    let unsynced = [("log.flush.interval.messages", "9223372036854775807")];
    let node = Node::on(machine, &unsynced, Options::default(), Stages::default()).await;
    let (mut hot, mut cold) = (node.client().await, node.client().await);
    let id = create(&mut hot, "orders", 2).await;
    let long = "x".repeat(40);
    let values = vec![long.as_str(), long.as_str()];
    // More bytes and more batches than those that the writer considers recent.
    let many = vec![long.as_str(); 63];
    for _ in 0..500 {
        append(&mut hot, "orders", id, 0, &many).await;
    }
    held.begin();
    for isolation in [0, 1] {
        let waited = disk.waits();
        disk.drop_cached(Path::new("/data/orders-0"));
        let mut request = fetch("orders", id, &[(0, 1000)]);
        request.isolation_level = isolation;
        let sent = cold.send_version(12, &request).await.unwrap();
        tokio::time::timeout(PATIENCE, held.wait_for_job()).await.unwrap();
        for _ in 0..10 {
            append(&mut hot, "orders", id, 0, &values).await;
            let at = append(&mut hot, "orders", id, 1, &values).await;
            let answer = read(&mut hot, 12, &fetch("orders", id, &[(1, at)])).await;
            assert!(only(&answer).records.as_ref().is_some_and(|records| !records.is_empty()));
        }
        assert_eq!(disk.waits(), waited, "reads have waited where they must not");
        let answer = async {
            let answer: FetchResponse = cold.receive(sent).await.unwrap();
            answer
        };
        let letting_go = async {
            loop {
                held.let_go();
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let answer = tokio::select! { answer = answer => answer, () = letting_go => unreachable!() };
        assert!(disk.waits() > waited, "nothing was cold");
        let records = only(&answer).records.clone().unwrap();
        assert_eq!(records[..8], (1000_i64 / 63 * 63).to_be_bytes(), "isolation level {isolation}");
    }
}

#[tokio::test]
async fn a_consumer_reads_its_cold_partitions_with_one_thread() {
    let (disk, held) = (SimDisk::new(1), Arc::new(Held::default()));
    let machine =
        Machine { disk: Arc::new(disk.clone()), dir: "/".into(), offload: Arc::clone(&held) as Arc<dyn Offload> };
    let node = Node::on(machine, &[], Options::default(), Stages::default()).await;
    let mut client = node.client().await;
    let (id, long) = (create(&mut client, "orders", 3).await, "x".repeat(40));
    for partition in 0..3 {
        for _ in 0..500 {
            append(&mut client, "orders", id, partition, &[long.as_str(); 63]).await;
        }
        disk.drop_cached(Path::new(&format!("/data/orders-{partition}")));
    }
    held.begin();
    let mut request = fetch("orders", id, &[(0, 1000), (1, 1000), (2, 1000)]);
    request.topics[0].partitions.iter_mut().for_each(|partition| partition.partition_max_bytes = 10_000);
    let threads = async {
        loop {
            let waits = disk.waits();
            tokio::time::sleep(Duration::from_millis(1)).await;
            assert_eq!(disk.waits(), waits, "the I/O worker has waited");
            assert!(held.len() <= 1);
            held.let_go();
        }
    };
    let response =
        tokio::select! { response = read(&mut client, 12, &request) => response, () = threads => unreachable!() };
    assert!(disk.waits() >= 3);
    assert!(response.responses[0].partitions.iter().all(|it| !it.records.as_ref().unwrap().is_empty()));
}

/// Treats all clients as the node 2.
pub(super) struct AsFollower(pub(super) KafkaApi);

impl Service for AsFollower {
    fn call(&self, call: Call) -> Answer {
        self.0.call(Call { caller: Caller::Node(NodeId::new(2)), ..call })
    }
}

#[tokio::test]
async fn a_follower_gets_its_hot_partitions_while_a_cold_one_is_read_from_the_disk() {
    let (disk, held) = (SimDisk::new(1), Arc::new(Held::default()));
    let machine =
        Machine { disk: Arc::new(disk.clone()), dir: "/".into(), offload: Arc::clone(&held) as Arc<dyn Offload> };
    let node = Node::on(machine, &[], Options::default(), Stages::default()).await;
    let mut producer = node.client().await;
    let (id, long) = (create(&mut producer, "orders", 2).await, "x".repeat(40));
    for _ in 0..500 {
        append(&mut producer, "orders", id, 0, &[long.as_str(); 63]).await;
    }
    append(&mut producer, "orders", id, 1, &["hot"]).await;
    disk.drop_cached(Path::new("/data/orders-0"));
    held.begin();

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, (_stop, stopped)) = (listener.local_addr().unwrap(), watch::channel(false));
    let api = Arc::new(AsFollower(KafkaApi(Arc::clone(&node.context))));
    tokio::spawn(serve(vec![(Tcp::new(listener, None, None), Arc::default())], api, Options::default(), stopped));
    let mut follower = Peer::connect(address, "follower").await.unwrap();
    let request = |hot| {
        let replica = ReplicaState::default().with_replica_id(BrokerId(2));
        let mut request = fetch("orders", id, &[(0, 1000), (1, hot)]);
        request.topics[0].partitions.iter_mut().for_each(|partition| partition.log_start_offset = 0);
        request.with_replica_state(replica).with_max_wait_ms(600_000)
    };
    let have_records = |response: FetchResponse| {
        let partitions = response.responses[0].partitions.iter();
        Vec::from_iter(partitions.map(|it| it.records.as_ref().is_some_and(|records| !records.is_empty())))
    };
    let test = async {
        assert_eq!(have_records(follower.ask(&request(0)).await.unwrap()), [false, true]);
        assert_eq!(disk.waits(), 0);
        let received = node.next_fetches(1);
        let sent = follower.send(&request(1)).await.unwrap();
        received.await;
        held.wait_for_job().await;
        held.let_go();
        assert_eq!(have_records(follower.receive(sent).await.unwrap()), [true, false]);

        let waits = disk.waits();
        disk.drop_cached(Path::new("/data/orders-0"));
        let mut next = request(0);
        next.topics[0].partitions[0].fetch_offset = 2000;
        assert_eq!(have_records(follower.ask(&next).await.unwrap()), [false, true]);
        assert_eq!(disk.waits(), waits, "the next records are read by another thread, too");
    };
    tokio::time::timeout(PATIENCE, test).await.unwrap();
}

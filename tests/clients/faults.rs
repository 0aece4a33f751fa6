//! Nodes of a cluster are killed, shut down, paused and cut off from each other while exactly-once jobs copy a topic. No
//! record may be missing or duplicated, neither for a consumer that reads meanwhile nor for one that reads afterwards.
//!
//! Each job is a consumer group of two libraries whose members write in transactions. `.ci/campaign cluster` runs longer,
//! also with five nodes and full disks, and adds Kafka's verifiable clients, transactions of librdkafka, and a Streams application whose
//! input passes a plugin.
//! `MILLRACE_SEED` repeats the faults, but not the scheduling of the processes.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millrace_protocol::StrBytes;
use millrace_protocol::messages::describe_producers_request::TopicRequest;
use millrace_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use millrace_protocol::messages::{
    DescribeGroupsRequest, DescribeProducersRequest, DescribeTransactionsRequest, GroupId, OffsetFetchRequest,
    TopicName, TransactionalId,
};
use millrace_tests::broker::{Options, skipped_on_kafka};
use millrace_tests::client::{Client, Commands as _, Library, acks, seen};
use millrace_tests::cluster::{BOTH, Cluster, Layout};
use millrace_tests::delay;
use millrace_tests::librdkafka::config;
use millrace_tests::load::{Account, Ledger, scan};
use millrace_tests::network::Network;
use millrace_tests::patience::{self, Closing, until};
use millrace_tests::record::Record;
use millrace_tests::seed::Seed;
use millrace_tests::wire::ask;
use millrace_tests::{extent, flights, session};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::streams::{self, Counting, FLIGHTS};
use super::transactions::Transactions;
use super::verifiable::{self, Verifiable};

pub const PARTITIONS: i32 = 6;
pub const INPUT: &str = "input";
/// The time for the jobs to catch up after the last fault.
const PATIENCE: Duration = Duration::from_secs(120);
/// The protocols of the groups, which are also the names of the jobs.
const JOBS: [&str; 2] = ["classic", "consumer"];
/// The libraries of the members. librdkafka can wait forever for a group coordinator that was killed (issues 5456 and 5511).
const LIBRARIES: [Library; 2] = [Library::Java, Library::Go];
/// How franz-go and the Java client report that a transaction must be repeated because the group has rebalanced.
const REBALANCED: [&str; 2] = ["the session aborted", "consumer group metadata mismatch"];

/// franz-go asks any address that it knows for a coordinator, also a bootstrap address whose node has stopped or was removed. If two
/// such addresses follow each other, it fails at once with this error, and no broker was asked.
const NO_NODE: &str = "unable to dial";
/// How long franz-go repeats a request to a coordinator that a broker has named. [`NO_NODE`] is the broker's fault after that.
const RETRIES_END: Duration = Duration::from_secs(25);

/// A member of a group that copies records in transactions.
struct Copier {
    client: Box<dyn Client>,
    protocol: &'static str,
    id: String,
    transactions: u64,
    /// When the last producer or transaction began.
    began: Instant,
}

impl Copier {
    /// Copies records until `stop` is set. After an error, a new member and a new producer continue. Returns the errors
    /// other than [`REBALANCED`] and [`NO_NODE`].
    fn run(mut self, stop: &AtomicBool) -> Vec<String> {
        let (began, mut errors, mut failures) = (Instant::now(), 0, Vec::new());
        while !stop.load(Ordering::Relaxed) {
            let member = format!("{}-{errors}", self.id);
            let join = json!({
                "op": "join", "member": member, "group": self.protocol, "protocol": self.protocol, "topic": INPUT,
                "session_timeout_ms": 10_000, "committed": true, "transactional": self.id,
            });
            self.client.must(join);
            if let Err(error) = self.copy(&member, stop) {
                eprintln!("faults: {:.1?}: {member}: {error}", began.elapsed());
                errors += 1;
                let asked_no_broker = error.contains(NO_NODE) && self.began.elapsed() < RETRIES_END;
                if !asked_no_broker && !REBALANCED.iter().any(|text| error.contains(text)) {
                    failures.push(format!("{member}: {error}"));
                }
            }
            // The next producer aborts what this one has left.
            drop(self.client.call(&json!({"op": "close", "producer": self.id})));
            drop(self.client.call(&json!({"op": "leave", "member": member})));
        }
        eprintln!("faults: {} committed {} transactions, {errors} errors", self.id, self.transactions);
        failures
    }

    fn copy(&mut self, member: &str, stop: &AtomicBool) -> Result<(), String> {
        let (id, output) = (self.id.clone(), self.protocol);
        self.began = Instant::now();
        self.client.call(&json!({"op": "init", "producer": id, "transactional": id, "member": member}))?;
        while !stop.load(Ordering::Relaxed) {
            // Some libraries report that a connection was closed, and connect again.
            let polled = self.client.call(&json!({"op": "poll", "member": member, "timeout_ms": 200}));
            let records = polled.map_or_else(|_| Vec::new(), |polled| owned_records(&polled));
            if records.is_empty() {
                continue;
            }
            self.began = Instant::now();
            self.client.call(&json!({"op": "begin", "producer": id}))?;
            let sent = self.client.call(&json!({"op": "send", "producer": id, "topic": output, "records": records}))?;
            acks(&sent).into_iter().collect::<Result<Vec<_>, _>>()?;
            self.client.call(&json!({"op": "offsets", "producer": id, "member": member}))?;
            self.client.call(&json!({"op": "end", "producer": id, "commit": true}))?;
            self.transactions += 1;
        }
        Ok(())
    }
}

/// Returns the records of the partitions that the member still has at the end of the poll.
fn owned_records(polled: &Value) -> Vec<Value> {
    let assigned: BTreeSet<i64> =
        polled["assigned"].as_array().into_iter().flatten().filter_map(Value::as_i64).collect();
    let records = seen(polled).into_iter().map(|seen| seen.record);
    records
        .filter(|record| assigned.contains(&record.partition.into()))
        .map(|record: Record| record.to_json())
        .collect()
}

/// Reads the committed records of a job while they are written.
struct Follower {
    read: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Ledger>,
}

impl Follower {
    fn start(bootstrap: &str, topic: &'static str) -> Self {
        let (read, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let thread = std::thread::spawn({
            let (bootstrap, read, stop) = (bootstrap.to_owned(), Arc::clone(&read), Arc::clone(&stop));
            move || follow(&bootstrap, topic, &read, &stop)
        });
        Self { read, stop, thread }
    }

    /// Waits until this number of records is read, and then until the end of the topic, because there may be too many.
    fn finish(self, cluster: &Cluster, topic: &str, records: u64) -> Ledger {
        let read = || self.read.load(Ordering::Relaxed);
        if let Err(read) = patience::within(PATIENCE, read, |read| *read >= records || self.thread.is_finished()) {
            panic!("{topic}: only {read} of {records} records after {PATIENCE:?}\n{}", state_of(cluster, topic));
        }
        self.stop.store(true, Ordering::Relaxed);
        until(|| self.thread.is_finished(), |is_at_end| *is_at_end);
        self.thread.join().expect("every record comes once and in order")
    }
}

/// Returns the running operations, and what the nodes say about the group of a job, its transactions, and the producers of
/// its topic.
fn state_of(cluster: &Cluster, job: &str) -> String {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let ids = LIBRARIES.iter().map(|library| TransactionalId(text(&format!("{job}-{}", library.name())))).collect();
    let transactions = DescribeTransactionsRequest::default().with_transactional_ids(ids);
    let topic = TopicRequest::default().with_name(TopicName(text(job)));
    let topic = topic.with_partition_indexes((0..PARTITIONS).collect());
    let producers = DescribeProducersRequest::default().with_topics(vec![topic]);
    let group = OffsetFetchRequestGroup::default().with_group_id(GroupId(text(job))).with_topics(None);
    let offsets = OffsetFetchRequest::default().with_groups(vec![group]);
    let groups = DescribeGroupsRequest::default().with_groups(vec![GroupId(text(job))]);
    let each = cluster.ids().map(|id| {
        let address = cluster.address(id);
        format!(
            "--- node {id}\n{:?}\n{:?}\n{:?}\n{:?}\n",
            ask(address, &transactions),
            ask(address, &producers),
            ask(address, &offsets),
            ask(address, &groups)
        )
    });
    format!("under way: {:#?}\n{}", patience::under_way(), each.collect::<String>())
}

fn follow(bootstrap: &str, topic: &str, read: &AtomicU64, stop: &AtomicBool) -> Ledger {
    let mut settings = config(bootstrap);
    settings.set("group.id", "nobody").set("isolation.level", "read_committed").set("enable.auto.commit", "false");
    let consumer: Closing<BaseConsumer> = settings
        .set("auto.offset.reset", "error")
        .set("enable.partition.eof", "true")
        .create()
        .map(Closing::new)
        .expect("a consumer");
    let mut all = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        all.add_partition_offset(topic, partition, Offset::Offset(0)).expect("an offset");
    }
    consumer.assign(&all).expect("partitions");
    let (mut ledger, mut wrong) = (Ledger::new(topic, PARTITIONS), 0);
    // The partitions whose end has not been reported since their last record.
    let mut behind = BTreeSet::from_iter(0..PARTITIONS);
    while !stop.load(Ordering::Relaxed) || !behind.is_empty() {
        match consumer.poll(Duration::from_millis(100)) {
            Some(Err(KafkaError::PartitionEOF(partition))) => _ = behind.remove(&partition),
            Some(Ok(message)) => {
                behind.insert(message.partition());
                // Other tests measure pauses by this consumer, so a wrong record fails the test only at its end.
                let add = || ledger.add(message.partition(), message.offset(), message.payload().unwrap_or_default());
                wrong += u32::from(catch_unwind(AssertUnwindSafe(add)).is_err());
                read.fetch_add(1, Ordering::Relaxed);
            }
            Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::AutoOffsetReset))) => {
                panic!("{topic}: records that the consumer has read are gone")
            }
            // Errors of connections.
            Some(Err(_)) | None => {}
        }
    }
    assert_eq!(wrong, 0, "{topic}: records are duplicated or out of order");
    ledger
}

/// Idempotent producers, the jobs that copy their records, and consumers of the copies.
pub struct Workload {
    dir: tempfile::TempDir,
    producers: Vec<(&'static str, Box<dyn Client>)>,
    copiers: Vec<JoinHandle<Vec<String>>>,
    followers: Vec<(&'static str, Follower)>,
    stop: Arc<AtomicBool>,
}

impl Workload {
    /// Starts the clients. Each producer has a name, a library, the bytes of a record and the records per second.
    pub fn start(cluster: &Cluster, producers: &[(&'static str, Library, u32, u32)]) -> Self {
        let bootstrap = cluster.bootstrap();
        let mut admin = session::open(Library::Librdkafka, &bootstrap);
        for topic in [INPUT, JOBS[0], JOBS[1]] {
            admin.must(json!({"op": "create", "topic": topic, "partitions": PARTITIONS}));
        }
        let dir = tempfile::tempdir().expect("a temporary directory");
        let producers = producers.iter().map(|(producer, library, bytes, rate)| {
            let mut client = session::open(*library, &bootstrap);
            client.must(json!({
                "op": "load", "topic": INPUT, "partitions": PARTITIONS, "producer": producer, "bytes": bytes,
                "rate": rate, "codec": "none", "timeout_ms": 600_000, "path": dir.path().join(producer),
            }));
            (*producer, client)
        });
        let producers = producers.collect();
        let stop = Arc::new(AtomicBool::new(false));
        let (mut copiers, mut followers) = (Vec::new(), Vec::new());
        for protocol in JOBS {
            followers.push((protocol, Follower::start(&bootstrap, protocol)));
            for library in LIBRARIES {
                let mut client = session::open(library, &bootstrap);
                // This also waits until the driver has started.
                client.await_topic(INPUT, PARTITIONS);
                let id = format!("{protocol}-{}", library.name());
                let (copier, stop) =
                    (Copier { client, protocol, id, transactions: 0, began: Instant::now() }, Arc::clone(&stop));
                copiers.push(std::thread::spawn(move || copier.run(&stop)));
            }
        }
        Self { dir, producers, copiers, followers, stop }
    }

    /// Returns the number of records that the slower job has copied.
    pub fn copied(&self) -> u64 {
        self.followers.iter().map(|(_, follower)| follower.read.load(Ordering::Relaxed)).min().unwrap_or(0)
    }

    /// Stops the producers, and checks that they had no error and that each job has copied every record once. Returns the number of records, and
    /// the errors of the transactions that failed for another reason than a rebalance.
    pub fn finish(self, cluster: &Cluster) -> (u64, Vec<String>) {
        let (Self { dir, producers, copiers, followers, stop }, bootstrap) = (self, cluster.bootstrap());
        let accounts = producers.into_iter().map(|(producer, mut client)| {
            let (done, acks) = (client.must(json!({"op": "stop"})), dir.path().join(producer));
            assert!(done["failed"].is_null(), "{producer}: {}", done["failed"]);
            Account { producer: producer.to_owned(), sent: done["sent"].as_u64().expect("a count"), acks }
        });
        let accounts: Vec<_> = accounts.collect();
        let input = Ledger::read(&bootstrap, INPUT, PARTITIONS);
        let acked: u64 = accounts.iter().map(|account| input.settle(account)).sum();
        let followed = followers.into_iter().map(|(topic, follower)| (topic, follower.finish(cluster, topic, acked)));
        let followed: Vec<_> = followed.collect();
        stop.store(true, Ordering::Relaxed);
        let errors = copiers.into_iter().flat_map(|copier| copier.join().expect("a copier ends well")).collect();
        for (topic, on_the_way) in followed {
            let afterwards = Follower::start(&bootstrap, topic).finish(cluster, topic, acked);
            for Account { producer, sent, .. } in &accounts {
                assert_eq!(
                    (on_the_way.count(producer), afterwards.count(producer)),
                    (*sent, *sent),
                    "{topic}: {producer}"
                );
            }
        }
        (acked, errors)
    }
}

/// Harms the cluster until the time is over. Returns how often each kind of fault occurred.
fn harm(cluster: &mut Cluster, seed: &mut Seed, kinds: &str, seconds: u64) -> BTreeMap<String, u32> {
    let kinds: Vec<&str> = kinds.split(',').collect();
    let longest = (1_000 * seconds.max(25) / 8).min(30_000);
    let (began, mut counts) = (Instant::now(), BTreeMap::new());
    while began.elapsed() < Duration::from_secs(seconds) {
        delay::before_fault(Duration::from_millis(seed.between(200, 2_000)));
        let node = usize::try_from(seed.between(1, cluster.ids().count() as u64 + 1)).expect("a small number");
        let kind = kinds[usize::try_from(seed.between(0, kinds.len() as u64)).expect("a small number")];
        let time = Duration::from_millis(seed.between(0, longest));
        let is_controller = cluster.controller() == node;
        eprintln!("faults: {:.1?}: {kind} node {node} for {time:?}, controller: {is_controller}", began.elapsed());
        one_fault(cluster, seed, kind, node, time);
        *counts.entry(kind.to_owned()).or_default() += 1;
        // Sometimes the next fault begins while the node still catches up.
        if seed.between(0, 3) > 0 {
            let ended = Instant::now();
            cluster.wait_until_in_sync();
            eprintln!("faults: in sync again after {:.1?}", ended.elapsed());
        }
    }
    counts
}

fn one_fault(cluster: &mut Cluster, seed: &mut Seed, kind: &str, node: usize, time: Duration) {
    let others = cluster.ids().skip(node).chain(1..node).collect::<Vec<_>>();
    match kind {
        "kill" => {
            cluster.kill(node);
            if seed.between(0, 4) == 0 {
                cluster.kill(others[0]);
            }
            delay::during_fault(time.min(Duration::from_secs(3)));
            cluster.spawn_missing();
        }
        "stop" => {
            cluster.stop(node);
            delay::during_fault(time.min(Duration::from_secs(3)));
            cluster.spawn(node);
        }
        "pause" => {
            cluster.signal(node, Signal::STOP);
            delay::during_fault(time);
            cluster.signal(node, Signal::CONT);
        }
        "full" => {
            let _filled = cluster.volume(node).fill();
            delay::during_fault(time);
        }
        "cut" => {
            // One link or all, in one direction or both.
            let links = others.iter().flat_map(|other| [(node, *other), (*other, node)]);
            let cut = [0xff, 0xff, 0b11, 0b01, 0b0101_0101, 0b1010_1010]
                [usize::try_from(seed.between(0, 6)).expect("a small number")];
            let cut = links.enumerate().filter(|(at, _)| cut >> at & 1 == 1).map(|(_, link)| link);
            let cut: Vec<_> = cut.collect();
            cut.iter().for_each(|(from, to)| cluster.network().cut(*from, *to));
            delay::during_fault(time);
            cut.iter().for_each(|(from, to)| cluster.network().heal(*from, *to));
        }
        other => panic!("MILLRACE_FAULTS names an unknown fault: {other}"),
    }
}

#[needs(go, java, namespaces)]
#[test]
fn exactly_once_jobs_copy_every_record_though_nodes_are_killed_paused_and_cut_off() {
    if skipped_on_kafka("a cluster of three Kafka brokers is started otherwise") {
        return;
    }
    let campaign =
        std::env::var("MILLRACE_CLUSTER_SECONDS").ok().map(|text| text.parse().expect("a number of seconds"));
    let nodes = std::env::var("MILLRACE_CLUSTER_NODES").map_or(3, |text| text.parse().expect("a number of nodes"));
    let kinds = std::env::var("MILLRACE_FAULTS").unwrap_or_else(|_| "kill,stop,pause,cut".to_owned());
    let mut seed = Seed::from_environment("faults");
    // If a member ends without leaving the group, its partitions are assigned to another member after ten seconds
    // instead of 45.
    let sessions = [("group.consumer.min.session.timeout.ms", "6000"), ("group.consumer.session.timeout.ms", "10000")];
    let config = sessions.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
    let network = if kinds.contains("cut") || nodes > 3 { Network::with_links(nodes) } else { Network::Loopback };
    let (roles, has_volumes) = (vec![BOTH; nodes], kinds.contains("full"));
    let dir = tempfile::tempdir().expect("a temporary directory");
    let options = Options { config, topics: campaign.map(|_| masked_flights(dir.path())), ..Options::default() };
    let mut cluster = Cluster::launch(&options, Layout { roles, network, has_volumes, ..Layout::default() });
    let bootstrap = cluster.bootstrap();
    let mut admin = session::open(Library::Librdkafka, &bootstrap);
    if campaign.is_some() {
        cluster.wait(1, "the topic of the file", |response| !response.topics.is_empty());
    }
    admin.must(json!({"op": "create", "topic": verifiable::TOPIC, "partitions": PARTITIONS}));
    let counting = campaign.map(|_| Counting::start(&bootstrap, dir.path(), &mut seed));
    let verifiable = campaign.map(|_| Verifiable::start(&bootstrap, dir.path()));
    let transactions = campaign.map(|_| Transactions::start(&bootstrap, Duration::from_millis(200), &mut seed));
    let (small, large) = extent::pick((50, 8), (150, 20));
    let producers = [("small", Library::Librdkafka, 50, small), ("large", Library::Librdkafka, 3_000, large)];
    let work = Workload::start(&cluster, &producers);

    let counts = harm(&mut cluster, &mut seed, &kinds, campaign.unwrap_or_else(|| extent::pick(5, 25)));
    cluster.wait_until_in_sync();
    let (acked, _) = work.finish(&cluster);
    eprintln!("faults: {acked} records copied by each job through {counts:?}");
    drop(transactions.map(Transactions::finish));
    if let Some((counting, verifiable)) = counting.zip(verifiable) {
        let (counted, verified) = (counting.finish(), verifiable.finish());
        let mut masked = 0;
        for partition in 0..streams::PARTITIONS {
            scan(&bootstrap, FLIGHTS, partition, |_, value| {
                masked += u64::from(flights::field(&String::from_utf8_lossy(value), "origin").contains('*'));
            });
        }
        assert_eq!(masked, counted, "masked flights against those that were sent");
        eprintln!("faults: {counted} flights masked and counted, {verified} records of Kafka's verifiable clients");
    }
}

/// Writes the topic file for the input of the Streams application, and returns its directory.
fn masked_flights(dir: &Path) -> PathBuf {
    let (topics, partitions) = (dir.join("topics"), streams::PARTITIONS);
    let text = format!(
        "[topic]\nname = \"{FLIGHTS}\"\npartitions = {partitions}\n[[plugin]]\nuse = \"mask-fields\"\n\
         stage = \"produce\"\nconfig = {{ fields = [\"origin\"] }}\nlimits = {{ time = \"1s\" }}\n"
    );
    std::fs::create_dir(&topics)
        .and_then(|()| std::fs::write(topics.join("flights.toml"), text))
        .expect("a topic file");
    topics
}

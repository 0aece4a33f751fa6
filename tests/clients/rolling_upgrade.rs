//! Three nodes of the last release are replaced one by one, while clients, plugins, a query and a queue work.
//!
//! `MILLRACE_LAST_BIN` names the binary of that release. The clients of `faults.rs` bring idempotent and transactional
//! producers, and groups of both protocols. This file adds the topic `cards`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use millrace_metadata::MetadataVersion;
use millrace_tests::broker::{Options, millrace};
use millrace_tests::client::Library;
use millrace_tests::cluster::{Cluster, Layout};
use millrace_tests::librdkafka::config;
use millrace_tests::patience::{Closing, PATIENCE, until};
use millrace_tests::queue::{ACCEPT, Worker};
use millrace_tests::{delay, rest, tools};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use serde_json::{Value, json};

use crate::aggregates::{files, read, read_partition};
use crate::faults::Workload;
use crate::frozen::raise_the_metadata_version;
use crate::operate::options;

const PARTITIONS: i32 = 3;
/// The number that each record has before it is masked.
const CARD: &str = "4111-1111-1111-1111";
/// The time between two pairs of records.
const INTERVAL: Duration = Duration::from_millis(100);

const CARDS: &str = "partitions = 3\n\
    [[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nlimits.time = '10s'\nconfig.fields = ['card']\n\
    [[plugin]]\nuse = 'dedupe'\nstage = 'follow'\noutputs = ['once']\nstate = '16MiB'\nlimits.time = '10s'\n\
    config.within = '1d'\n\
    [[queue]]\ngroup = 'workers'\ndeliveries = 10";
const TOTAL: &str = "query = 'SELECT count(*) AS records, sum(id) AS ids FROM cards'";

/// Applies the files with the command of a binary, through a node.
fn apply(binary: &Path, cluster: &Cluster, node: usize) {
    let topics = files(&[("cards", CARDS), ("once", "partitions = 3"), ("total", TOTAL)]);
    let address = format!("127.0.0.1:{}", cluster.http(node));
    tools::stdout(Command::new(binary).env("MILLRACE_BROKER", address).arg("apply").arg(topics.path()));
}

/// Writes records until `stop` is set, and returns their ids. Each new id is followed by one from half the run ago,
/// which only the state of the plugin shows to be a duplicate.
fn produce(bootstrap: &str, stop: &AtomicBool) -> Vec<u64> {
    let mut settings = config(bootstrap);
    settings.set("enable.idempotence", "true").set("message.timeout.ms", "600000");
    let producer: Closing<ThreadedProducer<DefaultProducerContext>> = settings.create().map(Closing::new).unwrap();
    let mut sent = Vec::new();
    for newest in (0_u64..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        for id in [newest, newest / 2] {
            let key = id.to_string();
            let value = format!(r#"{{"id":{id},"card":"{CARD}"}}"#);
            producer.send(BaseRecord::<str, str>::to("cards").key(&key).payload(&value)).unwrap();
            sent.push(id);
        }
        delay::pace(INTERVAL);
    }
    producer.flush(PATIENCE).unwrap();
    sent
}

/// Takes the jobs of one partition until `stop` is set, and counts them in `taken`. Returns their values.
fn work(bootstrap: &str, partition: i32, taken: &AtomicUsize, stop: &AtomicBool) -> Vec<String> {
    let mut worker = Worker::join(bootstrap, "workers", "cards");
    worker.member.partition = partition;
    let mut values = BTreeMap::new();
    let mut accepted = BTreeSet::new();
    while !stop.load(Ordering::Relaxed) {
        let jobs = worker.fetch(20, 500).unwrap_or_default();
        if jobs.is_empty() {
            delay::pace(INTERVAL);
            continue;
        }
        for job in &jobs {
            assert!(!accepted.contains(&job.offset), "partition {partition} delivers {job:?} after its acceptance");
            if values.insert(job.offset, job.value.clone()).is_none() {
                taken.fetch_add(1, Ordering::Relaxed);
            }
        }
        if worker.settle(&jobs, ACCEPT).is_ok() {
            accepted.extend(jobs.iter().map(|job| job.offset));
        }
    }
    values.into_values().collect()
}

/// Returns the sorted ids of some values, and checks that their cards are masked.
fn masked_ids(values: impl Iterator<Item = String>) -> Vec<u64> {
    let mut ids = Vec::new();
    for text in values {
        let value: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(value["card"], "***", "{text}");
        ids.push(value["id"].as_u64().unwrap());
    }
    ids.sort_unstable();
    ids
}

fn ids_in(bootstrap: &str, topic: &str) -> Vec<u64> {
    let records = (0..PARTITIONS).flat_map(|partition| read_partition(bootstrap, topic, partition));
    masked_ids(records.map(|(_, value)| value))
}

/// Returns the newest result of the query.
fn total(bootstrap: &str) -> Value {
    read(bootstrap, "total").pop().map_or(Value::Null, |(_, value)| serde_json::from_str(&value).unwrap())
}

/// The producer and the workers of the topic `cards`.
struct Cards {
    bootstrap: String,
    producer: JoinHandle<Vec<u64>>,
    stop_producer: Arc<AtomicBool>,
    workers: Vec<JoinHandle<Vec<String>>>,
    stop_workers: Arc<AtomicBool>,
    /// The number of different jobs that the workers have got.
    taken: Arc<AtomicUsize>,
}

impl Cards {
    fn start(cluster: &Cluster) -> Self {
        let stop_producer = Arc::new(AtomicBool::new(false));
        let bootstrap = cluster.bootstrap();
        let stop = Arc::clone(&stop_producer);
        let producer = std::thread::spawn(move || produce(&bootstrap, &stop));

        let stop_workers = Arc::new(AtomicBool::new(false));
        let taken = Arc::new(AtomicUsize::new(0));
        let mut workers = Vec::new();
        for partition in 0..PARTITIONS {
            let bootstrap = cluster.bootstrap();
            let stop = Arc::clone(&stop_workers);
            let taken = Arc::clone(&taken);
            workers.push(std::thread::spawn(move || work(&bootstrap, partition, &taken, &stop)));
        }
        Self { bootstrap: cluster.bootstrap(), producer, stop_producer, workers, stop_workers, taken }
    }

    /// Waits until the queue, the plugin and the query have processed further records.
    fn await_progress(&self) {
        let progress = || {
            let counted = total(&self.bootstrap)["records"].as_u64().unwrap_or(0);
            [self.taken.load(Ordering::Relaxed) as u64, ids_in(&self.bootstrap, "once").len() as u64, counted]
        };
        let before = progress();
        until(progress, |now| now.iter().zip(&before).all(|(now, before)| now > before));
    }

    /// Stops the producer, and checks that each reader has got each record once. Returns their number.
    fn finish(self) -> usize {
        self.stop_producer.store(true, Ordering::Relaxed);
        let mut sent = self.producer.join().unwrap();
        sent.sort_unstable();
        assert_eq!(ids_in(&self.bootstrap, "cards"), sent);

        let expected = json!({"records": sent.len(), "ids": sent.iter().sum::<u64>()});
        until(|| total(&self.bootstrap), |found| *found == expected);

        let mut distinct = sent.clone();
        distinct.dedup();
        let once = until(|| ids_in(&self.bootstrap, "once"), |ids| ids.len() >= distinct.len());
        assert_eq!(once, distinct);

        let has_failed = || self.workers.iter().any(JoinHandle::is_finished);
        until(|| self.taken.load(Ordering::Relaxed), |taken| *taken >= sent.len() || has_failed());
        self.stop_workers.store(true, Ordering::Relaxed);
        let jobs = self.workers.into_iter().flat_map(|worker| worker.join().unwrap());
        assert_eq!(masked_ids(jobs), sent);
        sent.len()
    }
}

fn await_version(cluster: &Cluster, version: MetadataVersion) {
    for node in cluster.ids() {
        let level = || {
            let (_, answer) = rest::call(cluster.http(node), "GET", "/v1/versions", None)?;
            serde_json::from_str::<Value>(&answer).ok()?["metadata_version"].as_i64()
        };
        until(level, |level| *level == Some(version.level().into()));
    }
}

/// Checks that no file of a node has the number of a card.
fn check_disks(cluster: &Cluster) {
    for node in cluster.ids() {
        let mut grep = Command::new("grep");
        let found = grep.args(["-rlF", "--include=*.log", CARD]).arg(cluster.data_dir(node)).output().unwrap();
        assert_eq!(found.status.code(), Some(1), "{found:?}");
    }
}

#[needs(go, java)]
#[test]
#[ignore = "needs the binary of the last release: .ci/campaign upgrade"]
fn three_nodes_of_the_last_release_are_upgraded_under_load_and_lose_nothing() {
    let last = PathBuf::from(std::env::var_os("MILLRACE_LAST_BIN").expect("MILLRACE_LAST_BIN names a binary"));
    let mut cluster = Cluster::launch(&Options { binary: Some(last.clone()), ..options() }, Layout::default());
    await_version(&cluster, MetadataVersion::OLDEST);
    apply(&last, &cluster, 1);
    let jobs = Workload::start(&cluster, &[("producer", Library::Librdkafka, 200, 20)]);
    let cards = Cards::start(&cluster);
    let await_progress = || {
        let copied = jobs.copied();
        until(|| jobs.copied(), |now| *now > copied);
        cards.await_progress();
    };
    await_progress();

    // After each replaced node, these commands apply the files through these nodes.
    let applies =
        [vec![(last.as_path(), 3), (millrace(), 1)], vec![(millrace(), 3), (last.as_path(), 2)], vec![(millrace(), 3)]];
    cluster.use_the_binary_under_test();
    for (node, commands) in cluster.ids().zip(applies) {
        cluster.stop(node);
        cluster.spawn(node);
        cluster.wait_until_in_sync();
        await_version(&cluster, MetadataVersion::OLDEST);
        await_progress();
        for (binary, through) in commands {
            apply(binary, &cluster, through);
            await_progress();
        }
        eprintln!("upgrade: node {node} is replaced");
    }

    raise_the_metadata_version(cluster.address(1));
    await_version(&cluster, MetadataVersion::NEWEST);
    apply(millrace(), &cluster, 2);
    await_progress();

    let masked = cards.finish();
    let (copied, errors) = jobs.finish(&cluster);
    assert!(errors.is_empty(), "transactions have failed: {errors:?}");
    cluster.kill_all();
    check_disks(&cluster);
    eprintln!("upgrade: {masked} records were masked, and {copied} copied by each job");
}

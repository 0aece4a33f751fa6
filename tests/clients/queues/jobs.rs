//! The share consumers of Java, librdkafka and franz-go, alone and while they and the nodes fail.
//!
//! The value of a record says what a consumer does with it: `accept-N`, `reject-N`, `release-N` at each delivery, and `retry-N` only at
//! the first. A consumer prints these lines:
//!
//! ```text
//! got VALUE DELIVERY MILLISECONDS
//! accepts VALUE…                    before it sends the acknowledgements
//! confirmed MILLISECONDS VALUE…     when the broker has confirmed them
//! ```

use super::*;
use millrace_tests::application::Application;
use millrace_tests::cluster::{Cluster, Layout};
use millrace_tests::delay;
use millrace_tests::librdkafka::config;
use millrace_tests::patience::{Closing, PATIENCE, until};
use millrace_tests::queue::{ACCEPT, NOT_HELD, REJECT, RELEASE, ask_coordinator};
use millrace_tests::seed::Seed;
use millrace_tests::{extent, paths, tools};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const KINDS: [&str; 4] = ["accept", "reject", "release", "retry"];

type Producer = Closing<ThreadedProducer<DefaultProducerContext>>;

pub(super) fn consumer(library: &'static str, dir: &Path, arguments: [&str; 3]) -> Application {
    let mut command = match library {
        "java" => tools::java().application("Worker"),
        "franz-go" => Command::new(tools::go().join("worker")),
        _ => Command::new(tools::confluent()),
    };
    command
        .args((library == "librdkafka").then(|| paths::root().join("tests/clients/python/worker.py")))
        .args(arguments);
    Application::start(library, dir, command)
}

fn producer(bootstrap: &str, codec: &str) -> Producer {
    let mut config = config(bootstrap);
    config.set("enable.idempotence", "true").set("message.timeout.ms", "600000").set("compression.codec", codec);
    config.create().map(Closing::new).unwrap()
}

/// Returns the rest of the lines that begin with a word.
fn lines<'a>(log: &'a str, word: &str) -> Vec<Vec<&'a str>> {
    let words = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(|line| line.split(' '));
    words.filter_map(|mut words| (words.next() == Some(word)).then(|| words.collect())).collect()
}

/// Returns the number of records that a group is not done with, once it reads all these partitions.
pub(super) fn lag(bootstrap: &str, group: &str, partitions: usize) -> Option<i64> {
    use millrace_protocol::messages::describe_share_group_offsets_request::*;
    let wanted = DescribeShareGroupOffsetsRequestGroup { group_id: crate::probe::text(group).into(), topics: None };
    let response = ask_coordinator(bootstrap, group, &DescribeShareGroupOffsetsRequest { groups: vec![wanted] })?;
    let lags = response.groups.iter().flat_map(|it| &it.topics).flat_map(|it| &it.partitions).map(|it| it.lag);
    Some(lags.filter(|lag| *lag >= 0).collect::<Vec<_>>()).filter(|it| it.len() == partitions).map(|it| it.iter().sum())
}

fn works_through_a_queue(library: &'static str) {
    let (broker, dir) = (Broker::with(options()), tempfile::tempdir().unwrap());
    let bootstrap = broker.bootstrap();
    create(&format!("127.0.0.1:{}", broker.port()), (TOPIC, 3), GROUP, &[("share.delivery.count.limit", "3")]);
    let mut consumer = consumer(library, dir.path(), [&bootstrap, GROUP, TOPIC]);
    let mut expected = BTreeMap::new();
    for codec in ["none", "zstd"] {
        let producer = producer(&bootstrap, codec);
        for n in 0..extent::pick(120, 600) {
            let value = format!("{}-{codec}{n:040}", KINDS[n % 4]);
            producer.send(BaseRecord::<str, str>::to(TOPIC).partition((n % 3) as i32).payload(&value)).unwrap();
            expected.insert(value, ["1", "1", "1 2 3", "1 2"][n % 4].to_owned());
        }
        producer.flush(PATIENCE).unwrap();
    }
    consumer.wait("all records are done with", PATIENCE, || lag(&bootstrap, GROUP, 3).filter(|lag| *lag == 0));
    let (log, mut got) = (consumer.log(), BTreeMap::<_, Vec<_>>::new());
    lines(&log, "got").iter().for_each(|words| got.entry(words[0].to_owned()).or_default().push(words[1]));
    let differing = expected.iter().find(|(value, counts)| got.get(*value).is_none_or(|it| it.join(" ") != **counts));
    assert_eq!(differing.map(|(value, _)| (value, got.get(value))), None);
}

#[needs(java)]
#[test]
fn javas_share_consumer_accepts_releases_and_rejects() {
    works_through_a_queue("java");
}

#[needs(python)]
#[test]
fn the_share_consumer_of_librdkafka_accepts_releases_and_rejects() {
    works_through_a_queue("librdkafka");
}

#[needs(go)]
#[test]
fn the_share_consumer_of_franz_go_accepts_releases_and_rejects() {
    works_through_a_queue("franz-go");
}

/// What all consumers have done.
#[derive(Default)]
struct Ledger {
    /// The values that may have been accepted.
    accepted: BTreeSet<String>,
    /// When each was first confirmed.
    confirmed: BTreeMap<String, i64>,
    /// Each delivery with two times: before its request was sent, if that is known, and after it has arrived.
    deliveries: Vec<(String, Option<i64>, i64)>,
}

impl Ledger {
    fn confirm(&mut self, value: &str, at: i64) {
        self.confirmed.entry(value.to_owned()).and_modify(|first| *first = at.min(*first)).or_insert(at);
    }

    fn read(&mut self, log: &str) {
        let number = |word: &str| word.parse::<i64>().unwrap();
        self.deliveries.extend(lines(log, "got").iter().map(|words| (words[0].to_owned(), None, number(words[2]))));
        self.accepted.extend(lines(log, "accepts").into_iter().flatten().map(str::to_owned));
        for words in lines(log, "confirmed") {
            words[1..].iter().for_each(|value| self.confirm(value, number(words[0])));
        }
    }
}

/// Works like the other consumers, but sometimes stalls beyond its locks or drops its connection.
fn work(mut worker: Worker, mut seed: Seed, ledger: &Mutex<Ledger>, is_over: &AtomicBool) {
    while !is_over.load(Ordering::Relaxed) {
        let asked = now();
        let Ok(records) = worker.fetch(seed.between(1, 30) as i32, 200) else {
            delay::pace(Duration::from_millis(50));
            continue;
        };
        ledger.lock().unwrap().deliveries.extend(records.iter().map(|it| (it.value.clone(), Some(asked), now())));
        match seed.between(0, 60) {
            _ if records.is_empty() => continue,
            0 => delay::during_fault(Duration::from_millis(2_500)),
            1 => {
                worker.crash();
                continue;
            }
            _ => {}
        }
        let kind = |it: &Got| match it.value.split('-').next() {
            Some("reject") => [REJECT],
            Some("release") => [RELEASE],
            Some("retry") if it.count == 1 => [RELEASE],
            _ => [ACCEPT],
        };
        let kinds: Vec<_> = records.iter().map(kind).collect();
        let ranges: Vec<_> = records.iter().zip(&kinds).map(|(it, kind)| (it.offset, it.offset, &kind[..])).collect();
        let outcome = worker.acknowledge(&ranges);
        let mut ledger = ledger.lock().unwrap();
        for record in records.iter().filter(|it| kind(it) == [ACCEPT] && outcome != Err(NOT_HELD)) {
            ledger.accepted.insert(record.value.clone());
            outcome.iter().for_each(|()| ledger.confirm(&record.value, now()));
        }
        outcome.err().filter(|code| *code != NOT_HELD).iter().for_each(|_| worker.crash());
    }
}

/// Produces records until it is told to stop. Returns their values with the times before which they must not be delivered.
fn feed(bootstrap: &str, mut seed: Seed, is_over: &AtomicBool) -> BTreeMap<String, i64> {
    let (producer, mut sent) = (producer(bootstrap, "lz4"), BTreeMap::new());
    while !is_over.load(Ordering::Relaxed) {
        let value = format!("{}-{}", KINDS.get(seed.between(0, 10) as usize).unwrap_or(&KINDS[0]), sent.len());
        let due = if seed.between(0, 4) == 0 { now() + seed.between(0, 6_000).cast_signed() } else { 0 };
        let header = OwnedHeaders::new().insert(Header { key: "millrace.deliver-at", value: Some(&due.to_string()) });
        let record = BaseRecord::<str, str>::to(TOPIC).partition((sent.len() % 2) as i32).payload(&value);
        producer.send(if due > 0 { record.headers(header) } else { record }).unwrap();
        sent.insert(value, due);
        delay::pace(Duration::from_millis(extent::pick(16, 4)));
    }
    producer.flush(PATIENCE).unwrap();
    sent
}

/// Tells the threads of a test to end, also if it fails.
pub(super) struct Ending<'a>(pub &'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[needs(go, java)]
#[test]
fn every_record_ends_accepted_or_as_a_letter_while_consumers_and_nodes_fail() {
    if skipped_on_kafka("it has no delays, and loses letters") {
        return;
    }
    let seconds = extent::variable("MILLRACE_CLUSTER_SECONDS", 5, 15);
    let (mut seed, dir) = (Seed::from_environment("queues"), tempfile::tempdir().unwrap());
    let mut cluster = Cluster::launch(&options(), Layout::default());
    let file = "partitions = 2\nreplication-factor = 3\n[[queue]]\ngroup = 'workers'\nlock = '2s'\ndeliveries = 4\n\
                backoff = '50ms'\nmax-backoff = '1s'\ndead-letter-topic = 'dlq.jobs'";
    crate::cluster_admin::run(
        &cluster,
        1,
        &["apply", crate::aggregates::files(&[(TOPIC, file)]).path().to_str().unwrap()],
    );
    let bootstrap = cluster.bootstrap();
    let libraries = ["java", "franz-go"].into_iter().skip(extent::pick(1, 0));
    let mut consumers = Vec::from_iter(libraries.map(|it| consumer(it, dir.path(), [&bootstrap, GROUP, TOPIC])));
    let (ledger, [is_fed, is_over], mut kills) = (Mutex::default(), [const { AtomicBool::new(false) }; 2], 0);
    let sent = std::thread::scope(|scope| {
        let (ledger, is_over, _ending, feeding) = (&ledger, &is_over, Ending(&is_over), Ending(&is_fed));
        for partition in [0, 1, 0, 1] {
            let (mut worker, seed) = (Worker::join(&bootstrap, GROUP, TOPIC), Seed::new(seed.number()));
            worker.member.partition = partition;
            scope.spawn(move || work(worker, seed, ledger, is_over));
        }
        let (began, own, bootstrap, is_fed) = (Instant::now(), Seed::new(seed.number()), &bootstrap, &is_fed);
        let feeder = scope.spawn(move || feed(bootstrap, own, is_fed));
        while began.elapsed().as_secs() < seconds || kills < extent::pick(2, 3) {
            delay::before_fault(Duration::from_millis(seed.between(500, 2_500)));
            cluster.kill(kills % 3 + 1);
            if let Some(consumer) = consumers.get_mut(seed.between(0, 4) as usize) {
                consumer.kill();
                consumer.restart();
            }
            delay::during_fault(Duration::from_millis(seed.between(0, 2_000)));
            cluster.spawn_missing();
            cluster.wait_until_in_sync();
            kills += 1;
        }
        drop(feeding);
        let sent = feeder.join().unwrap();
        until(|| lag(bootstrap, GROUP, 2), |lag| *lag == Some(0));
        sent
    });
    let mut ledger: Ledger = ledger.into_inner().unwrap();
    consumers.iter().for_each(|consumer| ledger.read(&consumer.log()));
    let letters = crate::cluster_admin::run(&cluster, 1, &["consume", "dlq.jobs", "--values"]);
    let letters = BTreeSet::from_iter(letters.lines());
    let lost = sent.keys().find(|value| !ledger.accepted.contains(*value) && !letters.contains(value.as_str()));
    assert_eq!(lost, None, "it was neither accepted nor has it a letter");
    for (value, asked, arrived) in &ledger.deliveries {
        assert!(*arrived >= sent[value], "{value} came {} ms before its time", sent[value] - arrived);
        let confirmed = ledger.confirmed.get(value).zip(*asked).filter(|(confirmed, asked)| *confirmed < asked);
        assert_eq!(confirmed, None, "{value} was delivered after it was confirmed");
    }
    let (records, deliveries, confirmed) = (sent.len(), ledger.deliveries.len(), ledger.confirmed.len());
    assert!(confirmed > records / 2, "{confirmed} of {records} were confirmed");
    eprintln!(
        "queues: {kills} kills, {records} records, {deliveries} deliveries, {confirmed} confirmed, {} letters",
        letters.len()
    );
}

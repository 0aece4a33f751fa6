//! Kills the broker under transactions: committed ones are read once and completely, aborted ones never.
//!
//! Producers commit and abort transactions, and sometimes a new instance fences the old one in the middle of a
//! transaction. Meanwhile the broker is killed and restarted. One consumer reads committed records all the time, and
//! another one reads everything in the end; the results must be equal. The tests include a short run; `.ci/campaign kills transactions
//! --seconds N` runs longer. `MILLRACE_SEED` repeats the random choices, but not the scheduling of the processes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millrace_tests::broker::{Broker, Options};
use millrace_tests::client::{Commands as _, Library};
use millrace_tests::delay;
use millrace_tests::librdkafka::config;
use millrace_tests::patience::{Closing, within};
use millrace_tests::seed::Seed;
use millrace_tests::{extent, segments, session};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaError};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use serde_json::json;

const TOPIC: &str = "txn";
const WORKERS: usize = 4;
const PARTITIONS: i32 = 3;
/// librdkafka waits a minute for the response of a paused node.
const PATIENCE: Duration = Duration::from_secs(180);

/// The results of the transactions of a producer, by their names.
#[derive(Debug, Default)]
struct Outcomes {
    committed: BTreeSet<String>,
    aborted: BTreeSet<String>,
    /// The library gave up before it knew the result.
    unknown: BTreeSet<String>,
}

/// The result of a transactional call after its retries.
enum Verdict {
    Done,
    MustAbort,
    Lost,
}

fn insist(what: &str, mut call: impl FnMut() -> Result<(), KafkaError>) -> Verdict {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let error: RDKafkaError = match call() {
            Ok(()) => return Verdict::Done,
            Err(KafkaError::Transaction(error)) => error,
            // A commit first flushes the producer, which fails with a timeout while the broker is down.
            Err(KafkaError::Flush(error)) => {
                assert!(Instant::now() < deadline, "{what}: still {error} after {PATIENCE:?}");
                continue;
            }
            Err(other) => panic!("{what}: {other}"),
        };
        if error.txn_requires_abort() {
            return Verdict::MustAbort;
        }
        if error.is_fatal() || !error.is_retriable() {
            return Verdict::Lost;
        }
        assert!(Instant::now() < deadline, "{what}: still {error:?} after {PATIENCE:?}");
    }
}

/// The producer handles delivery reports in its own thread.
type Producer = Closing<ThreadedProducer<DefaultProducerContext>>;

fn commit(producer: &Producer) -> Result<(), KafkaError> {
    // The crate rdkafka would wait for these records in a busy loop.
    _ = within(PATIENCE / 2, || producer.in_flight_count(), |count| *count == 0);
    producer.commit_transaction(Duration::from_secs(5))
}

struct Worker {
    bootstrap: String,
    id: String,
    seed: Seed,
    outcomes: Outcomes,
}

impl Worker {
    /// Starts a producer. This fences the previous one with the same transactional id and aborts its open transaction.
    fn take_over(&self) -> Producer {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let producer: Producer = config(&self.bootstrap)
                .set("transactional.id", &self.id)
                .set("transaction.timeout.ms", "20000")
                .set("message.timeout.ms", "20000")
                .set("linger.ms", "1")
                .create()
                .map(Closing::new)
                .expect("a producer");
            if matches!(insist("init", || producer.init_transactions(Duration::from_secs(5))), Verdict::Done) {
                return producer;
            }
            assert!(Instant::now() < deadline, "{}: no producer id after {PATIENCE:?}", self.id);
        }
    }

    fn run(mut self, pause: Duration, stop: &AtomicBool) -> Outcomes {
        let mut producer = self.take_over();
        let mut number = 0;
        while !stop.load(Ordering::Relaxed) {
            number += 1;
            let name = format!("{}-{number}", self.id);
            if !self.transaction(&producer, &name) {
                producer = self.take_over();
            }
            delay::pace(pause);
        }
        // The next producer aborts the transaction that may still be open.
        drop(self.take_over());
        self.outcomes
    }

    /// Returns true if the producer can continue.
    fn transaction(&mut self, producer: &Producer, name: &str) -> bool {
        producer.begin_transaction().expect("nothing is open");
        let count = self.seed.between(1, 10);
        for i in 0..count {
            let value = format!("{name} {i} {count}");
            let partition = i32::try_from(i).expect("few") % PARTITIONS;
            let record = BaseRecord::<(), _>::to(TOPIC).partition(partition).payload(&value);
            if producer.send(record).is_err() {
                return self.abort(producer, name);
            }
        }
        match self.seed.between(0, 12) {
            0..3 => self.abort(producer, name),
            // Another instance starts before this one has ended its transaction.
            3 => {
                delay::before_fault(Duration::from_millis(20));
                self.outcomes.aborted.insert(name.to_owned());
                false
            }
            _ => match insist("commit", || commit(producer)) {
                Verdict::Done => self.outcomes.committed.insert(name.to_owned()),
                Verdict::MustAbort => self.abort(producer, name),
                Verdict::Lost => {
                    self.outcomes.unknown.insert(name.to_owned());
                    false
                }
            },
        }
    }

    fn abort(&mut self, producer: &Producer, name: &str) -> bool {
        self.outcomes.aborted.insert(name.to_owned());
        matches!(insist("abort", || producer.abort_transaction(Duration::from_secs(5))), Verdict::Done)
    }
}

/// Reads committed records from the beginning until `stop` is set and the end of every partition is reached.
fn read(bootstrap: &str, topic: &str, stop: &AtomicBool) -> Vec<String> {
    let consumer: Closing<BaseConsumer> = config(bootstrap)
        .set("group.id", "nobody")
        .set("isolation.level", "read_committed")
        .set("enable.partition.eof", "true")
        .set("enable.auto.commit", "false")
        .create()
        .map(Closing::new)
        .expect("a consumer");
    let mut all = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        all.add_partition_offset(topic, partition, Offset::Offset(0)).expect("an offset");
    }
    consumer.assign(&all).expect("partitions");
    let (mut values, mut ended) = (Vec::new(), BTreeSet::new());
    let (mut deadline, mut sought) = (None, Instant::now());
    while ended.len() < PARTITIONS as usize {
        if stop.load(Ordering::Relaxed) && deadline.is_none() {
            // The partitions may have grown since their last end was reported.
            ended.clear();
            deadline = Some(Instant::now() + PATIENCE);
        }
        assert!(
            deadline.is_none_or(|deadline| Instant::now() < deadline),
            "only the ends of the partitions {ended:?} were reached"
        );
        match consumer.poll(Duration::from_millis(100)) {
            Some(Ok(message)) => {
                ended.remove(&message.partition());
                values.push(String::from_utf8_lossy(message.payload().unwrap_or_default()).into_owned());
            }
            Some(Err(KafkaError::PartitionEOF(partition))) if deadline.is_some() => drop(ended.insert(partition)),
            Some(Err(_)) | None => {
                if deadline.is_some() && sought.elapsed() > Duration::from_secs(3) {
                    // A seek cancels the current fetch, so the next one must leave enough time for a response.
                    sought = Instant::now();
                    // The end is reported only once. A seek to the current position causes another report.
                    let missing = (0..PARTITIONS).filter(|partition| !ended.contains(partition));
                    for partition in missing.collect::<Vec<_>>() {
                        let position = consumer
                            .position()
                            .ok()
                            .and_then(|list| list.find_partition(topic, partition).and_then(|it| it.offset().to_raw()));
                        let position = Offset::Offset(position.filter(|position| *position >= 0).unwrap_or(0));
                        drop(consumer.seek(topic, partition, position, Duration::from_secs(5)));
                    }
                }
            }
        }
    }
    values
}

/// Checks that every committed transaction was read completely and once, no aborted one, and each unknown one
/// completely or not at all. Returns the number of transactions.
fn settle(values: &[String], outcomes: &[Outcomes]) -> usize {
    let mut seen: BTreeMap<&str, (BTreeSet<&str>, usize)> = BTreeMap::new();
    for value in values {
        let mut words = value.split(' ');
        let (name, i, count) = (words.next().unwrap(), words.next().unwrap(), words.next().unwrap());
        let entry = seen.entry(name).or_default();
        entry.1 = count.parse().expect("a count");
        assert!(entry.0.insert(i), "{value} was read twice");
    }
    for (name, (parts, count)) in &seen {
        assert_eq!(parts.len(), *count, "{name} was not read completely");
        let is_aborted = outcomes.iter().any(|of| of.aborted.contains(*name));
        assert!(!is_aborted, "the aborted transaction {name} was read");
        let is_known = outcomes.iter().any(|of| of.committed.contains(*name) || of.unknown.contains(*name));
        assert!(is_known, "no producer has written {name}");
    }
    for name in outcomes.iter().flat_map(|of| &of.committed) {
        assert!(seen.contains_key(name.as_str()), "the committed transaction {name} was not read");
    }
    seen.len()
}

/// Transactional producers of librdkafka, and a consumer that reads their records meanwhile.
pub struct Transactions {
    bootstrap: String,
    workers: Vec<JoinHandle<Outcomes>>,
    follower: JoinHandle<Vec<String>>,
    stop_writing: Arc<AtomicBool>,
    stop_reading: Arc<AtomicBool>,
}

impl Transactions {
    /// Creates the topic and starts the clients. Each producer waits for `pause` after a transaction.
    pub fn start(bootstrap: &str, pause: Duration, seed: &mut Seed) -> Self {
        let mut admin = session::open(Library::Librdkafka, bootstrap);
        admin.create(TOPIC, PARTITIONS, json!({"segment.bytes": "1048576"}));
        admin.await_topic(TOPIC, PARTITIONS);
        let (stop_writing, stop_reading) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let worker = |n| {
            let (bootstrap, seed, stop) = (bootstrap.to_owned(), Seed::new(seed.number()), Arc::clone(&stop_writing));
            let worker = Worker { bootstrap, id: format!("w{n}"), seed, outcomes: Outcomes::default() };
            std::thread::spawn(move || worker.run(pause, &stop))
        };
        let workers = (0..WORKERS).map(worker).collect();
        let follower = {
            let (bootstrap, stop) = (bootstrap.to_owned(), Arc::clone(&stop_reading));
            std::thread::spawn(move || read(&bootstrap, TOPIC, &stop))
        };
        Self { bootstrap: bootstrap.to_owned(), workers, follower, stop_writing, stop_reading }
    }

    /// Stops the clients, and checks what was read meanwhile and what is read now. Returns the committed values.
    pub fn finish(self) -> BTreeSet<String> {
        self.stop_writing.store(true, Ordering::Relaxed);
        let outcomes: Vec<_> = self.workers.into_iter().map(|it| it.join().expect("a worker ends well")).collect();
        self.stop_reading.store(true, Ordering::Relaxed);
        let followed = self.follower.join().expect("the follower ends well");
        let all = read(&self.bootstrap, TOPIC, &self.stop_reading);
        let transactions = settle(&all, &outcomes);
        settle(&followed, &outcomes);
        let all = BTreeSet::from_iter(all);
        assert_eq!(BTreeSet::from_iter(followed), all, "what was read on the way, and what is read in the end");
        let [committed, aborted, unknown] = [
            outcomes.iter().map(|of| of.committed.len()).sum::<usize>(),
            outcomes.iter().map(|of| of.aborted.len()).sum(),
            outcomes.iter().map(|of| of.unknown.len()).sum(),
        ];
        eprintln!("txn: {committed} committed, {aborted} aborted, {unknown} unknown, {transactions} read");
        assert!(committed > 0 && aborted > 0);
        all
    }
}

#[needs(java)]
#[test]
fn committed_transactions_are_read_once_and_whole_and_aborted_ones_never_though_the_broker_is_killed() {
    let seconds = extent::variable("MILLRACE_TXN_SECONDS", 8, 12);
    let mut seed = Seed::from_environment("txn");
    let mut broker = Broker::with(Options::default());
    let work = Transactions::start(&broker.bootstrap(), Duration::ZERO, &mut seed);

    let until = Instant::now() + Duration::from_secs(seconds);
    let mut kills = 0;
    while Instant::now() < until {
        delay::before_fault(Duration::from_millis(seed.between(300, 4_000)));
        broker.kill();
        kills += 1;
        delay::during_fault(Duration::from_millis(seed.between(0, 200)));
        broker.restart();
    }
    let all = work.finish();

    broker.kill();
    broker.restart();
    assert_eq!(
        BTreeSet::from_iter(read(&broker.bootstrap(), TOPIC, &AtomicBool::new(true))),
        all,
        "after one more kill"
    );
    broker.stop();
    let verdict = segments::check(&broker.data_dir(), TOPIC);
    // Kafka's tool reads the transaction log. The last record of each id must be a state without open transaction.
    let log = segments::transaction_state(&broker.data_dir());
    for n in 0..WORKERS {
        let id = format!("w{n}");
        let said = log.iter().filter(|(key, _)| key["data"]["transactionalId"] == id);
        let statuses: Vec<_> = said.map(|(_, payload)| payload["transactionStatus"].as_str()).collect();
        assert!(
            matches!(statuses.last(), Some(Some("Empty" | "CompleteCommit" | "CompleteAbort"))),
            "w{n}: {statuses:?}"
        );
    }
    eprintln!("txn: {kills} kills, {verdict:?}");
    assert!(kills > 0);
}

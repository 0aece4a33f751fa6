//! A Kafka Streams application with exactly-once processing, a state store and a repartition topic. Its counts must be
//! right although the application and its broker are killed.
//!
//! The application (`java/Counts.java`) counts flights by carrier while they are produced. It and the broker are killed
//! alternately, and after each kill it must catch up. The counts of a carrier must increase by one and end with the
//! right number. The tests include a short run; `.ci/campaign kills streams` uses ten kills. `MILLRACE_SEED` repeats the
//! random choices, but not the scheduling of the processes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millrace_protocol::messages::{GroupId, StreamsGroupDescribeRequest};
use millrace_tests::application::Application;
use millrace_tests::broker::{Broker, Options};
use millrace_tests::client::{Commands as _, Library};
use millrace_tests::delay;
use millrace_tests::librdkafka::{Context, Reports, config};
use millrace_tests::patience::{Closing, PATIENCE, until};
use millrace_tests::queue::ask_coordinator;
use millrace_tests::seed::Seed;
use millrace_tests::{extent, flights, segments, session, tools};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::producer::{BaseRecord, Producer as _, ThreadedProducer};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use serde_json::json;

pub const PARTITIONS: i32 = 3;
pub const FLIGHTS: &str = "flights";
const COUNTS: &str = "flights-by-carrier";
const REPARTITION: &str = "flight-counts-by-carrier-repartition";
const CHANGELOG: &str = "flight-counts-counts-changelog";

/// The number of flights of each carrier.
type Model = BTreeMap<String, u64>;

#[derive(Default)]
struct Acks {
    good: AtomicU64,
    bad: AtomicU64,
}

impl Reports for Acks {
    fn report(&self, _index: u64, ack: Result<(i32, i64), String>) {
        let count = if ack.is_ok() { &self.good } else { &self.bad };
        count.fetch_add(1, Ordering::Relaxed);
    }
}

/// An idempotent producer that sends flights until it is stopped.
struct Source {
    sent: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Model>,
}

impl Source {
    fn start(bootstrap: &str, seed: Seed) -> Self {
        let (sent, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let thread = std::thread::spawn({
            let (bootstrap, sent, stop) = (bootstrap.to_owned(), Arc::clone(&sent), Arc::clone(&stop));
            move || produce(&bootstrap, seed, &sent, &stop)
        });
        Self { sent, stop, thread }
    }

    fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    fn stop(self) -> Model {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the source comes to its end")
    }
}

fn produce(bootstrap: &str, mut seed: Seed, sent: &AtomicU64, stop: &AtomicBool) -> Model {
    let acks = Arc::new(Acks::default());
    let producer: ThreadedProducer<Context<Acks>> = config(bootstrap)
        .set("enable.idempotence", "true")
        .set("message.timeout.ms", "600000")
        .set("linger.ms", "5")
        .create_with_context(Context(Arc::clone(&acks)))
        .expect("a producer");
    let mut model = Model::new();
    for flight in flights::lines().iter().cycle() {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let partition = i32::try_from(seed.between(0, PARTITIONS as u64)).expect("few");
        let index = Box::new(sent.load(Ordering::Relaxed));
        let record = BaseRecord::<(), _, _>::with_opaque_to(FLIGHTS, index).partition(partition).payload(flight);
        producer.send(record).expect("the queue has room for every flight");
        *model.entry(flights::field(flight, "carrier").trim_matches('"').to_owned()).or_default() += 1;
        sent.fetch_add(1, Ordering::Relaxed);
        delay::pace(Duration::from_millis(extent::pick(12, 3)));
    }
    producer.flush(PATIENCE).expect("every flight is sent");
    assert_eq!(acks.bad.load(Ordering::Relaxed), 0, "flights that were refused");
    assert_eq!(acks.good.load(Ordering::Relaxed), sent.load(Ordering::Relaxed), "acks against flights");
    model
}

/// Reads committed counts, and checks that each is one more than the last one of the same carrier.
struct Follower {
    read: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Model>,
}

impl Follower {
    fn start(bootstrap: &str) -> Self {
        let (read, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let thread = std::thread::spawn({
            let (bootstrap, read, stop) = (bootstrap.to_owned(), Arc::clone(&read), Arc::clone(&stop));
            move || follow(&bootstrap, &read, &stop)
        });
        Self { read, stop, thread }
    }

    /// Waits until the counts include this number of flights.
    fn reaches(&self, flights: u64, application: &mut Application) {
        let what = format!("counts of {flights} flights");
        application.wait(&what, PATIENCE, || {
            assert!(!self.thread.is_finished(), "the consumer of the counts has failed");
            (self.read.load(Ordering::Relaxed) >= flights).then_some(())
        });
    }

    fn stop(self) -> Model {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("counts rise by one")
    }
}

fn follow(bootstrap: &str, read: &AtomicU64, stop: &AtomicBool) -> Model {
    let consumer: Closing<BaseConsumer> = config(bootstrap)
        .set("group.id", "nobody")
        .set("isolation.level", "read_committed")
        .set("enable.auto.commit", "false")
        .create()
        .map(Closing::new)
        .expect("a consumer");
    let mut all = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        all.add_partition_offset(COUNTS, partition, Offset::Offset(0)).expect("an offset");
    }
    consumer.assign(&all).expect("partitions");
    let mut counts = Model::new();
    while !stop.load(Ordering::Relaxed) {
        // The consumer may return errors while the broker is down.
        let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) else { continue };
        let carrier = String::from_utf8_lossy(message.key().expect("a carrier")).into_owned();
        let count: u64 = String::from_utf8_lossy(message.payload().expect("a count")).parse().expect("a number");
        let last = counts.entry(carrier.clone()).or_default();
        let at = (message.partition(), message.offset());
        assert_eq!(count, *last + 1, "{carrier}, partition and offset {at:?}: a count follows {last}");
        *last = count;
        read.fetch_add(1, Ordering::Relaxed);
    }
    counts
}

fn application(bootstrap: &str, dir: &Path, protocol: &str) -> Application {
    let mut command = tools::java().application("Counts");
    command.arg(bootstrap).arg(dir.join("state")).arg(protocol);
    Application::start("the Streams application", dir, command)
}

/// The application with its input and a consumer of its counts.
pub struct Counting {
    application: Application,
    source: Source,
    follower: Follower,
}

impl Counting {
    /// Returns when the first flights are counted. The topic [`FLIGHTS`] must exist.
    pub fn start(bootstrap: &str, dir: &Path, seed: &mut Seed) -> Self {
        Self::with_protocol(bootstrap, dir, seed, "classic")
    }

    fn with_protocol(bootstrap: &str, dir: &Path, seed: &mut Seed, protocol: &str) -> Self {
        session::open(Library::Librdkafka, bootstrap)
            .must(json!({"op": "create", "topic": COUNTS, "partitions": PARTITIONS}));
        let mut application = application(bootstrap, dir, protocol);
        let (source, follower) = (Source::start(bootstrap, Seed::new(seed.number())), Follower::start(bootstrap));
        follower.reaches(100, &mut application);
        Self { application, source, follower }
    }

    /// Checks that every flight was counted once, and returns their number.
    pub fn finish(mut self) -> u64 {
        let model = self.source.stop();
        let flights = model.values().sum();
        self.follower.reaches(flights, &mut self.application);
        assert_eq!(self.follower.stop(), model, "counts against flights");
        flights
    }
}

/// Kills the application (even numbers), the broker (odd ones) or both, and waits each time until the application has
/// caught up.
fn kill_in_turn(
    kills: Range<u64>,
    seed: &mut Seed,
    broker: &mut Broker,
    application: &mut Application,
    (source, follower): (&Source, &Follower),
) {
    let end = kills.end;
    for kill in kills {
        delay::before_fault(Duration::from_millis(seed.between(300, extent::pick(1_000, 3_000))));
        let both = kill > 1 && seed.between(0, 4) == 0;
        let began = Instant::now();
        if both || kill % 2 == 0 {
            application.kill();
        }
        if both || kill % 2 == 1 {
            broker.kill();
            delay::during_fault(Duration::from_millis(seed.between(0, 300)));
            broker.restart();
        }
        if both || kill % 2 == 0 {
            application.restart();
        }
        follower.reaches(source.sent(), application);
        eprintln!("streams: kill {} of {end}, caught up after {:?}", kill + 1, began.elapsed());
    }
}

fn kills() -> u64 {
    std::env::var("MILLRACE_STREAMS_KILLS").map_or(2, |text| text.parse().expect("a number of kills"))
}

#[needs(java)]
#[test]
fn a_streams_group_counts_every_flight_once_through_kills_and_moves_its_tasks_to_a_second_process() {
    let times = [("session.timeout.ms", "6000"), ("heartbeat.interval.ms", "500")];
    let times = times
        .iter()
        .flat_map(|(key, value)| ["", "min."].map(|it| (format!("group.streams.{it}{key}"), (*value).to_owned())));
    let standbys = ("group.streams.num.standby.replicas".to_owned(), "1".to_owned());
    let mut broker = Broker::with(Options { config: times.chain([standbys]).collect(), ..Options::default() });
    let (mut seed, [dir, other], bootstrap) =
        (Seed::from_environment("streams"), [(); 2].map(|()| tempfile::tempdir().unwrap()), broker.bootstrap());
    let mut client = session::open(Library::Librdkafka, &bootstrap);
    client.create(FLIGHTS, PARTITIONS, json!({}));
    let mut counting = Counting::with_protocol(&bootstrap, dir.path(), &mut seed, "streams");
    // The first kill is one of the application, which is also killed below.
    let kills = extent::pick(1, 0)..kills();
    kill_in_turn(
        kills.clone(),
        &mut seed,
        &mut broker,
        &mut counting.application,
        (&counting.source, &counting.follower),
    );
    assert_eq!(client.must(json!({"op": "configs", "topic": CHANGELOG}))["configs"]["cleanup.policy"], "compact");

    let tool = |line: &str| {
        let mut command = tools::java().tool("org.apache.kafka.tools.streams.StreamsGroupCommand");
        tools::stdout(command.args(["--bootstrap-server", &bootstrap]).args(line.split(' ')))
    };
    let mut second = application(&bootstrap, other.path(), "streams");
    second.wait("each of the four members has tasks", PATIENCE, || {
        let request = StreamsGroupDescribeRequest::default().with_group_ids(vec![GroupId("flight-counts".into())]);
        let group = ask_coordinator(&bootstrap, "flight-counts", &request)?.groups.pop()?;
        let tasks = || group.members.iter().map(|member| &member.assignment);
        let standbys: usize = tasks().flat_map(|it| &it.standby_tasks).map(|it| it.partitions.len()).sum();
        let is_spread = tasks().filter(|it| !it.active_tasks.is_empty() && it.warmup_tasks.is_empty()).count() == 4;
        (is_spread && standbys == 3 && group.group_state.as_str() == "Stable").then_some(())
    });
    let members = tool("--describe --group flight-counts --members");
    assert!(members.matches("ACTIVE").count() == 4 && members.contains("STANDBY"), "{members}");
    // Each call of the tool starts a JVM.
    if extent::is_full() {
        assert!(tool("--describe --group flight-counts --offsets").contains(REPARTITION));
    }
    std::mem::replace(&mut counting.application, second).kill();
    let flights = counting.finish();
    if extent::is_full() {
        until(|| tool("--list --state"), |listed| listed.contains("Empty"));
        let deleted = tool("--delete --group flight-counts --delete-all-internal-topics");
        assert!(deleted.contains("was successful"), "{deleted}");
    }
    eprintln!("streams group: {} kills, {flights} flights", kills.count() + 1);
}

#[needs(java)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_streams_application_counts_every_flight_once_though_it_and_its_broker_are_killed() {
    let kills = kills();
    let mut seed = Seed::from_environment("streams");
    let mut broker = Broker::start();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut client = session::open(Library::Librdkafka, &broker.bootstrap());
    client.create(FLIGHTS, PARTITIONS, json!({}));
    let counting = Counting::start(&broker.bootstrap(), dir.path(), &mut seed);
    let Counting { mut application, source, follower } = counting;
    kill_in_turn(0..kills, &mut seed, &mut broker, &mut application, (&source, &follower));
    let first = |at| json!({"op": "times", "topic": REPARTITION, "partition": at, "timestamps": [-2]});
    application.wait("what was read of the repartition topic is deleted", PATIENCE, || {
        let deleted = (0..PARTITIONS).any(|at| client.must(first(at))["offsets"][0].as_i64() > Some(0));
        deleted.then_some(())
    });
    let sent = Arc::clone(&source.sent);
    let model = source.stop();
    let sent = sent.load(Ordering::Relaxed);
    follower.reaches(sent, &mut application);
    application.stop();
    assert_eq!(follower.stop(), model, "counts against flights, as they came");

    assert_eq!(client.must(json!({"op": "configs", "topic": CHANGELOG}))["configs"]["cleanup.policy"], "compact");

    broker.kill();
    broker.restart();
    let follower = Follower::start(&broker.bootstrap());
    until(|| follower.read.load(Ordering::Relaxed), |read| *read >= sent);
    assert_eq!(follower.stop(), model, "counts against flights, after one more kill");
    broker.stop();
    let verdicts = [COUNTS, REPARTITION, CHANGELOG].map(|topic| segments::check_compacted(&broker.data_dir(), topic));
    // Streams ends a thread when a call takes too long, and replaces it.
    let replaced = application.log().matches("replaced a thread").count();
    eprintln!(
        "streams: {kills} kills, {sent} flights, {} carriers, {replaced} threads replaced, {verdicts:?}",
        model.len()
    );
}
